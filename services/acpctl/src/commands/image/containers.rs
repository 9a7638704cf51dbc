//! `acpctl image build` and `acpctl image prune`.

use acp_base::{Code, Failure};
use acp_wire_api::{
    Empty,
    orchestrator::{BuildImage, BuildImageRequest, DiscardUpload, ORCHESTRATOR, PruneImages, import::UploadRequest},
    plan::Plan,
};
use acp_wire_model::Kind;

use crate::{
    args::{ImageBuild, Wait},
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
    let plan = session.patient().service(ORCHESTRATOR)?.plan::<PruneImages>(Empty {}).await?;
    if session.is_plan() {
        return Err(plan.into_interruption());
    } else if plan.effects.is_empty() {
        plan.warnings.iter().for_each(|warning| crate::error::say(&format!("note: {warning}")));
        return session.out.done("there is no container image to prune", &plan).map(|()| crate::DONE);
    } else if !session.is_agreed() {
        plan.effects.iter().for_each(|effect| crate::error::say(effect));
        session.confirm("delete these unused images")?;
    }
    procedure::run::<PruneImages>(session, &session.acp().clone(), Empty {}, Wait::default()).await
}
