//! `acpctl apply` with a compose file: declares its objects, fills new disks, and starts the services in their order.
//!
//! **Invariant**: a container whose disks still lack their first content has `hold` set, so its program cannot see them
//! half filled. After an interruption, the same command copies the content again.

use crate::{args::Wait, commands::procedure, wait};
use acp_wire_api::{
    hypervisor::{ShutdownSystem, ShutdownSystemRequest},
    orchestrator::{StartStack, StartStackRequest},
};
use acp_wire_model::job::Job;
use std::path::PathBuf;

use acp_base::{Change, Failure, Name};
use acp_wire_model::{Kind, container::UNFILLED};
use serde_json::json;

use super::{
    compose::{self, Cluster, Service},
    converge,
};
use crate::{
    args::ApplyArgs,
    commands::{container, declare},
    error,
    session::Session,
};

pub(super) async fn run(session: &mut Session, args: ApplyArgs, files: &[PathBuf]) -> Result<u8, Failure> {
    let project = compose::files::read(files, args.manifest.as_ref(), std::env::vars().collect())?;
    let mut objects = Vec::new();
    for kind in [Kind::System, Kind::Network, Kind::Share, Kind::Image] {
        objects.extend(session.list(kind, Vec::new()).await?);
    }
    objects.extend(session.acp().objects().list_everywhere(Kind::Volume, Vec::new()).await?);
    let node = match session.acp().node() {
        Some(node) => node.clone(),
        None => session.acp().here().await?,
    };
    let stack = compose::translate(&project, &Cluster { node, objects }, &args)?;
    stack.notes.iter().for_each(|note| error::say(&format!("note: {note}")));
    let args = ApplyArgs { manifest: Some(project.name.clone()), ..args };
    converge(session, &args, &stack.objects, &stack.images).await?;
    if args.plan {
        return Ok(crate::DONE);
    }
    for service in stack.services.iter().filter(|service| !service.content.is_empty()) {
        let place = session.place();
        let filled = fill(session, &project.name, service).await;
        session.return_to(&place);
        filled.map_err(|failure| {
            failure.context(format!("cannot copy the data of {}; repeat the command", service.system))
        })?;
    }
    let systems = stack.services.iter().map(|service| service.system.clone()).collect();
    let Some(job) = start(session, &project.name, systems, false).await? else { return Ok(crate::DONE) };
    if session.out.is_for_people() && !procedure::summary(&job).is_empty() {
        session.out.writer().text(&format!("{}\n", procedure::summary(&job)))?;
    }
    procedure::succeeded(job).map(|_job| crate::DONE).map_err(|failure| failure.changed(Change::Partial))
}

/// Starts containers of a stack, and returns the job whatever its result is.
async fn start(
    session: &mut Session,
    stack: &Name,
    systems: Vec<Name>,
    ignore_dependencies: bool,
) -> Result<Option<Job>, Failure> {
    let request = StartStackRequest {
        name: stack.clone(),
        systems: Some(systems),
        ignore_dependencies,
        timeout_ms: session.timeout_ms(),
    };
    procedure::until_halted::<StartStack>(session, &session.acp().clone(), request, Wait::default()).await
}

/// Shuts a container down if it runs.
async fn stop(session: &Session, name: &Name) -> Result<(), Failure> {
    let home = session.patiently(&session.home_of(name).await);
    let request = ShutdownSystemRequest { name: name.clone(), within_ms: None, force: true };
    let Some(job) = home.call::<ShutdownSystem>("hypervisor", request).await?.job else { return Ok(()) };
    wait::follow_there(session, &home, "hypervisor", job).await.map(drop)
}

/// Copies the first content to the disks of a container, and releases it.
async fn fill(session: &mut Session, stack: &Name, Service { system, content, .. }: &Service) -> Result<(), Failure> {
    stop(session, system).await?;
    start(session, stack, vec![system.clone()], true).await?.map(procedure::succeeded).transpose()?;
    for (from, path) in content {
        error::say(&format!("copying {} to {system}:{path}", from.display()));
        container::copy::upload(session, system, &from.join("."), path, true).await?;
    }
    stop(session, system).await?;
    let patch = json!({ "notes": { "tags": { UNFILLED: null } } });
    declare::change(session, Kind::System, system, &patch, true).await.map(drop)
}
