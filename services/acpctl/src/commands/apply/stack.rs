//! `acpctl apply` with a compose file: declares its objects, fills new disks, and starts the services in their order.
//!
//! **Invariant**: a container whose disks still lack their first content has `hold` set, so its program cannot see them
//! half filled. After an interruption, the same command copies the content again.

use std::{collections::BTreeMap, path::PathBuf};

use acp_base::{Failure, Name};
use acp_wire_model::Kind;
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
        let filled = fill(session, service).await;
        session.return_to(&place);
        filled.map_err(|failure| {
            failure.context(format!("cannot copy the data of {}; repeat the command", service.system))
        })?;
    }
    let mut groups = BTreeMap::<u32, Vec<&Name>>::new();
    stack.services.iter().for_each(|service| groups.entry(service.depth).or_default().push(&service.system));
    for group in groups.values() {
        let states = futures_util::future::join_all(group.iter().map(|name| bring_up(session, name))).await;
        let mut first = None;
        for (name, state) in group.iter().zip(states) {
            match state {
                Ok(state) if session.out.is_for_people() => {
                    session.out.writer().text(&format!("system {name} {state}\n"))?
                }
                Ok(_state) => {}
                Err(failure) if first.is_some() => error::say(&format!("error: {failure}")),
                Err(failure) => first = Some(failure),
            }
        }
        first.map_or(Ok(()), |failure| {
            Err(failure.context("the services that come later in the start order were left as they are"))
        })?;
    }
    Ok(crate::DONE)
}

/// Copies the first content to the disks of a container, and releases it.
async fn fill(session: &mut Session, Service { system, content, .. }: &Service) -> Result<(), Failure> {
    container::stop(session, system).await?;
    container::start(session, system).await?;
    for (from, path) in content {
        error::say(&format!("copying {} to {system}:{path}", from.display()));
        container::copy::upload(session, system, &from.join("."), path, true).await?;
    }
    container::stop(session, system).await?;
    let patch = json!({ "hold": null, "notes": { "tags": { compose::UNFILLED: null } } });
    declare::change(session, Kind::System, system, &patch, true).await.map(drop)
}

/// Starts a container, or restarts it if it has pending changes.
async fn bring_up(session: &Session, name: &Name) -> Result<&'static str, Failure> {
    let (_spec, status) = container::look(session, name).await?;
    if status.is_some_and(|status| !status.pending.is_empty()) {
        container::stop(session, name).await?;
    }
    container::start(session, name).await
}
