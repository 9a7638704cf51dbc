//! `acpctl image build` and `acpctl image prune`.

use acp_base::{ByteSize, Change, Code, Failure, Name};
use acp_wire_api::{
    orchestrator::{BuildImage, BuildImageRequest, DiscardUpload, ORCHESTRATOR, import::UploadRequest},
    plan::Plan,
    storage::{DeleteImage, ImageRequest},
};
use acp_wire_model::Kind;
use serde_json::json;

use crate::{
    args::ImageBuild,
    build_context,
    commands::{procedure, summary},
    session::Session,
};

pub(super) async fn build(session: &mut Session, build: ImageBuild) -> Result<u8, Failure> {
    let ImageBuild { name, directory, file, build_arg, target, network, pool, wait } = build;
    if session.get(Kind::Image, name.as_str()).await.is_ok() {
        return Err(Failure::new(
            Code::AlreadyExists,
            format!("there is already an image {name}: choose another name"),
        ));
    }
    let file = file.map(|file| std::path::absolute(&file).unwrap_or(file).display().to_string());
    let packed = build_context::pack(&directory, file.as_deref())?;
    if session.is_plan() {
        let plan = Plan::effect(format!(
            "{} are sent to the node, and image {name} is built",
            summary::size(packed.file_bytes.0)
        ));
        return Err(plan.without_checking("the Dockerfile").into_interruption());
    }
    let (upload, acp) = (build_context::upload(session, &packed).await?, session.acp().clone());
    let request = BuildImageRequest {
        name,
        upload: upload.clone(),
        file_bytes: packed.file_bytes,
        dockerfile: packed.dockerfile,
        dockerfile_inline: None,
        args: build_arg.into_iter().collect(),
        target,
        network,
        pool,
    };
    let is_waiting = !wait.no_wait;
    let result = procedure::run::<BuildImage>(session, &acp, request, wait).await;
    if result.as_ref().map_or_else(|failure| !procedure::is_interrupted(failure), |_status| is_waiting) {
        // Otherwise the node deletes it after a day.
        drop(session.call::<DiscardUpload>(ORCHESTRATOR, UploadRequest { upload }).await);
    }
    result
}

pub(super) async fn prune(session: &mut Session) -> Result<u8, Failure> {
    let systems = session.list(Kind::System, Vec::new()).await?;
    let (mut unused, mut bytes) = (Vec::<Name>::new(), ByteSize(0));
    for image in session.list(Kind::Image, Vec::new()).await?.iter().filter(|image| image.spec["format"] == "oci") {
        let Ok(name) = image.name.parse::<Name>() else { continue };
        if image.runtime.protected || systems.iter().any(|system| system.runtime.previous_image.as_ref() == Some(&name))
        {
            continue;
        }
        // The cluster knows all other users, and checks again at the deletion.
        match session.service("storage")?.plan::<DeleteImage>(ImageRequest { name: name.clone() }).await {
            Err(failure) if [Code::FailedPrecondition, Code::NotFound].contains(&failure.code) => continue,
            planned => planned?,
        };
        unused.push(name);
        bytes.0 += image.spec["size_bytes"].as_u64().unwrap_or_default();
    }
    let names = unused.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
    let (size, fields) = (summary::size(bytes.0), json!({ "deleted": unused, "size_bytes": bytes }));
    if session.is_plan() {
        return Err(Plan {
            effects: unused.iter().map(|name| format!("image {name} is deleted")).collect(),
            ..Plan::default()
        }
        .into_interruption());
    } else if unused.is_empty() {
        return session.out.done("there is no unused container image", &fields).map(|()| crate::DONE);
    }
    session.confirm(&format!("delete the unused images {names} ({size})"))?;
    for (done, name) in unused.into_iter().enumerate() {
        let deleted = session.call::<DeleteImage>("storage", ImageRequest { name }).await;
        deleted.map_err(|failure| if done == 0 { failure } else { failure.changed(Change::Partial) })?;
    }
    session.out.done(&format!("deleted the images {names} ({size})"), &fields).map(|()| crate::DONE)
}
