//! `acpctl apply` with a compose file: declares its objects, fills new disks, and starts the services in their order.
//!
//! **Invariant**: a container whose disks still lack their first content has `hold` set, so its program cannot see them
//! half filled. After an interruption, the same command copies the content again.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use acp_base::{Change, Failure, Name};
use acp_wire_model::{Kind, container::UNFILLED};
use futures_util::future::join_all;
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
    start_all(session, &stack.services).await
}

/// Starts each service when its dependencies allow it, and then waits until all are ready. A failure stops nothing, and
/// keeps only the services from starting that depend on the failed one.
async fn start_all(session: &mut Session, services: &[Service]) -> Result<u8, Failure> {
    let mut groups = BTreeMap::<u32, Vec<&Name>>::new();
    services.iter().for_each(|service| groups.entry(service.depth).or_default().push(&service.system));
    let (mut started, mut skipped, mut failures) = (Vec::new(), BTreeSet::new(), Vec::new());
    for group in groups.into_values() {
        let results = join_all(group.iter().map(|name| bring_up(session, name, &skipped))).await;
        for (name, result) in group.into_iter().zip(results) {
            match result {
                Ok(()) => started.push(name),
                Err(failure) => {
                    skipped.insert(name);
                    failures.push(failure.context(format!("{name} was not started")));
                }
            }
        }
    }
    let states = join_all(started.iter().map(|name| container::wait_until_ready(session, name))).await;
    for (name, state) in started.iter().zip(states) {
        match state {
            Ok(state) if session.out.is_for_people() => {
                session.out.writer().text(&format!("system {name} {state}\n"))?
            }
            Ok(_state) => {}
            // The failure of a dependency has been reported with the service that needs it.
            Err(failure) if failures.iter().any(|known| known.message.contains(&failure.message)) => {}
            Err(failure) => failures.push(failure),
        }
    }
    let Some(last) = failures.pop() else { return Ok(crate::DONE) };
    failures.iter().for_each(|failure| error::say(&format!("error: {failure}")));
    error::say("note: the services that were started keep running; to start the others, repeat the command");
    Err(last.changed(Change::Partial))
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
    let patch = json!({ "notes": { "tags": { UNFILLED: null } } });
    declare::change(session, Kind::System, system, &patch, true).await.map(drop)
}

/// Waits for the dependencies of a container. Then starts it, or restarts it if it has pending changes. The status of
/// the `skipped` services is that of an earlier run.
async fn bring_up(session: &Session, name: &Name, skipped: &BTreeSet<&Name>) -> Result<(), Failure> {
    let (spec, _status) = container::look(session, name).await?;
    for (other, wanted) in &spec.container.depends_on.0 {
        let met = match skipped.contains(other) {
            true => Err(Failure::precondition(format!("it depends on {other}, which was not started"))),
            false => container::wait_for(session, other, wanted.condition).await,
        };
        match met {
            Err(failure) if wanted.optional => error::say(&format!("note: {name} starts anyway: {}", failure.message)),
            met => met?,
        }
    }
    if container::look(session, name).await?.1.is_some_and(|status| !status.pending.is_empty()) {
        container::stop(session, name).await?;
    }
    container::launch(session, name).await
}
