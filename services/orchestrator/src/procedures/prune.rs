//! Deletes container images that nothing needs.

use acp_base::{ByteSize, Code, Failure, Name};
use acp_client::Connection;
use acp_wire_api::{
    Empty,
    plan::Plan,
    storage::{DeleteImage, ImageRequest},
};
use acp_wire_model::{
    Kind,
    image::{ImageSpec, is_downloadable},
};

use super::Procedure;
use crate::{
    calls::{STORAGE, StepCalls, to_name},
    steps::Step,
};

/// Returns whether the image is used, gone, or not the caller's. The cluster knows all users except rollbacks.
fn is_kept<T>(result: Result<T, Failure>) -> Result<bool, Failure> {
    match result {
        Err(failure) if [Code::FailedPrecondition, Code::NotFound, Code::PermissionDenied].contains(&failure.code) => {
            Ok(true)
        }
        result => result.map(|_reply| false),
    }
}

pub(crate) async fn prepare(acp: Connection, _all: Empty) -> Result<Procedure, Failure> {
    let (systems, mut unused, mut plan) = (acp.systems().list().await?, Vec::new(), Plan::default());
    for image in acp.objects().list(Kind::Image, Vec::new()).await?.iter().filter(|image| image.spec["format"] == "oci")
    {
        let name = to_name(&image.name)?;
        if !image.runtime.protected
            && systems.iter().all(|system| system.runtime.previous_image.as_ref() != Some(&name))
            && systems.iter().flat_map(|system| &system.runtime.rollbacks).all(|rollback| rollback.image != image.uid)
            && !is_kept(acp.service(STORAGE)?.plan::<DeleteImage>(ImageRequest { name: name.clone() }).await)?
        {
            let size = ByteSize::mib(image.spec["size_bytes"].as_u64().unwrap_or_default().div_ceil(1 << 20));
            let has_source = image.spec_as::<ImageSpec>().is_ok_and(|spec| is_downloadable(&spec.source));
            let loss = if has_source { "" } else { "; it was built or uploaded, and cannot be fetched again" };
            plan.effects.push(format!("image {name} is deleted ({size}){loss}"));
            unused.push(name);
        }
    }
    let steps = Vec::from_iter((!unused.is_empty()).then_some(Step::PruneImages(unused)));
    Ok(Procedure {
        verb: "image-prune",
        object: (Kind::Image, "unused".to_owned()),
        objects: Vec::new(),
        steps,
        undone: None,
        plan,
    })
}

pub(crate) async fn run(calls: &StepCalls<'_>, images: &[Name]) -> Result<(), Failure> {
    let mut deleted = Vec::new();
    for name in images {
        if !is_kept(calls.acp.call::<DeleteImage>(STORAGE, ImageRequest { name: name.clone() }).await)? {
            deleted.push(name.as_str());
            calls.summarize(format!("deleted the images {}", deleted.join(", ")));
        }
    }
    Ok(())
}
