//! Deletes container images that nothing needs, and that can be downloaded again.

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

/// Returns the unused images to delete, and the plan. The cluster may have the only copy of a built or uploaded image.
fn choose(unused: Vec<(Name, ImageSpec)>) -> (Vec<Name>, Plan) {
    let (mut deleted, mut plan) = (Vec::new(), Plan::default());
    for (name, spec) in unused {
        if is_downloadable(&spec.source) {
            let size = ByteSize::mib(spec.size_bytes.0.div_ceil(1 << 20));
            plan.effects.push(format!("image {name} is deleted ({size})"));
            deleted.push(name);
        } else {
            plan.warnings.push(format!(
                "image {name} is unused but stays, because it was built or uploaded and cannot be downloaded again; to \
                 delete it: acpctl image delete {name}"
            ));
        }
    }
    (deleted, plan)
}

pub(crate) async fn prepare(acp: Connection, _all: Empty) -> Result<Procedure, Failure> {
    let (systems, mut unused) = (acp.systems().list().await?, Vec::new());
    for image in acp.objects().list(Kind::Image, Vec::new()).await?.iter().filter(|image| image.spec["format"] == "oci")
    {
        let name = to_name(&image.name)?;
        if !image.runtime.protected
            && systems.iter().all(|system| system.runtime.previous_image.as_ref() != Some(&name))
            && systems.iter().flat_map(|system| &system.runtime.rollbacks).all(|rollback| rollback.image != image.uid)
            && !is_kept(acp.service(STORAGE)?.plan::<DeleteImage>(ImageRequest { name: name.clone() }).await)?
        {
            unused.extend(image.spec_as::<ImageSpec>().ok().map(|spec| (name, spec)));
        }
    }
    let (deleted, plan) = choose(unused);
    let steps = Vec::from_iter((!deleted.is_empty()).then_some(Step::PruneImages(deleted)));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_and_uploaded_images_stay() {
        let image = |(name, source): (&str, &str)| {
            let spec = serde_json::json!({
                "pool": "default", "format": "oci", "size_bytes": 1, "virtual_size_bytes": 1, "sha256": "", "source": source,
            });
            (to_name(name).expect("a name"), serde_json::from_value(spec).expect("a spec"))
        };
        let all =
            [("built", "build 1"), ("uploaded", "app.tar"), ("local", "file:///app.tar"), ("db", "docker://db:1")];
        let (deleted, plan) = choose(all.map(image).into());
        assert_eq!(deleted, [to_name("db").expect("a name")]);
        assert_eq!((plan.effects.len(), plan.warnings.len()), (1, 3), "{plan:?}");
    }
}
