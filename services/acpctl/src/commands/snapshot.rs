//! `acpctl snapshot`.

use acp_base::{Failure, Name, Uid};
use acp_wire_api::{
    MethodDescription,
    cluster::{Selector, SelectorOp},
    hypervisor::{BEFORE_REVERT, RevertSystem, TakeSnapshot, TakeSnapshotRequest},
    storage::DeleteSnapshot,
};
use acp_wire_model::{Kind, snapshot::SnapshotStatus};
use serde_json::{Map, json};

use super::method;
use crate::{
    args::{MethodCalls, SnapshotCreateArgs, SnapshotName, SnapshotRestoreArgs, SnapshotVerb, Wait},
    session::Session,
};

/// Maximum number of snapshots in a suggested command.
const NAMED_MAX: usize = 24;

/// Returns a note about the snapshots of a deleted schedule and how to delete them. It is the end of a sentence.
pub(super) async fn left_by(session: &Session, schedule: Uid) -> String {
    let its = Selector { path: "status.schedule".into(), op: SelectorOp::Eq, values: vec![schedule.to_string()] };
    let Ok(left) = session.list(Kind::Snapshot, vec![its]).await else {
        return "; the snapshots that it took stay; to see them: acpctl snapshot list".to_owned();
    };
    let names: Vec<&str> = left.iter().map(|snapshot| snapshot.name.as_str()).collect();
    match names.len() {
        0 => String::new(),
        1..=NAMED_MAX => format!("; its snapshots stay; to delete them: acpctl snapshot delete {}", names.join(" ")),
        count => format!("; its {count} snapshots stay; to see them: acpctl snapshot list --where schedule={schedule}"),
    }
}

/// Beginning of the default names.
const USUAL: &str = "snap";

pub(super) async fn run(session: &mut Session, verb: SnapshotVerb) -> Result<u8, Failure> {
    match verb {
        SnapshotVerb::Create(args) => create(session, args).await,
        SnapshotVerb::Restore(args) => restore(session, args).await,
        SnapshotVerb::List { system, mut which } => {
            if let Some(system) = system {
                which.conditions.push(format!("system={}", session.get(Kind::System, system.as_str()).await?.name));
            }
            super::list(session, Kind::Snapshot, &which).await
        }
        SnapshotVerb::Delete { names } => delete(session, &names).await,
    }
}

fn to_name(text: &str) -> Result<Name, Failure> {
    text.parse().map_err(|error| Failure::invalid(format!("{text:?}: {error}")))
}

/// Returns the system and the snapshot, whether they were given as one word or as two.
fn split(SnapshotName { system, snapshot }: SnapshotName) -> Result<(Name, Option<Name>), Failure> {
    match (system.split_once('/'), snapshot) {
        (Some((system, snapshot)), None) => Ok((to_name(system)?, Some(to_name(snapshot)?))),
        (_, snapshot) => Ok((to_name(&system)?, snapshot)),
    }
}

/// Returns the snapshots of a system as its node sees them, the oldest first.
pub(super) async fn of_system(session: &Session, system: &Name) -> Result<Vec<SnapshotStatus>, Failure> {
    let (home, uid) = (session.home_of(system).await, session.get(Kind::System, system.as_str()).await?.uid);
    let its = Selector { path: "status.system_uid".into(), op: SelectorOp::Eq, values: vec![uid.to_string()] };
    let mut all: Vec<SnapshotStatus> =
        home.objects().list(Kind::Snapshot, vec![its]).await?.iter().filter_map(|one| one.status_as()).collect();
    all.sort_by_key(|snapshot| snapshot.taken_ms);
    Ok(all)
}

pub(super) async fn create(
    session: &mut Session,
    SnapshotCreateArgs { name, keep, memory }: SnapshotCreateArgs,
) -> Result<u8, Failure> {
    let (name, snapshot) = match split(name)? {
        (name, Some(snapshot)) => (name, snapshot),
        (name, None) => {
            let all = of_system(session, &name).await?;
            let last =
                all.iter().filter_map(|one| one.snapshot.as_str().strip_prefix(USUAL)?.parse::<u32>().ok()).max();
            (name, to_name(&format!("{USUAL}{}", u64::from(last.unwrap_or_default()) + 1))?)
        }
    };
    let request = TakeSnapshotRequest {
        name: name.clone(),
        snapshot: snapshot.clone(),
        keep_ms: keep.map(|keep| keep.millis()),
        memory,
    };
    let take = async |acp: &acp_client::Connection| {
        session.patiently(acp).call::<TakeSnapshot>("hypervisor", request.clone()).await
    };
    if let Err(failure) = session.at_home(&name, take).await {
        return Err(session.acp().systems().explain(&name, failure).await);
    }
    session.out.done(&format!("Created snapshot {name}/{snapshot}."), &request).map(|()| crate::DONE)
}

pub(super) async fn restore(
    session: &mut Session,
    SnapshotRestoreArgs { name, disk, no_memory, wait }: SnapshotRestoreArgs,
) -> Result<u8, Failure> {
    let (name, snapshot) = match split(name)? {
        (name, Some(snapshot)) => (name, snapshot),
        (name, None) => {
            let mut all = of_system(session, &name).await?.into_iter().map(|one| one.snapshot);
            let none = || {
                Failure::not_found(format!("system {name} has no snapshot; to take one: acpctl snapshot create {name}"))
            };
            let latest = all.rfind(|snapshot| !snapshot.as_str().starts_with(BEFORE_REVERT)).ok_or_else(none)?;
            (name, latest)
        }
    };
    let fields = [
        ("snapshot", json!(snapshot)),
        ("disk", json!(disk)),
        ("no_memory", json!(no_memory)),
        ("restart", json!(true)),
    ];
    let fields: Map<_, _> = fields
        .into_iter()
        .filter(|(_field, value)| !value.is_null())
        .map(|(field, value)| (field.to_owned(), value))
        .collect();
    method::run(session, MethodCalls::of::<RevertSystem>(&[name], &fields, wait)).await
}

async fn delete(session: &mut Session, words: &[String]) -> Result<u8, Failure> {
    let names: Vec<String> = match words {
        [system, rest @ ..] if !system.contains('/') => {
            rest.iter().map(|snapshot| format!("{system}/{snapshot}")).collect()
        }
        _ => words.to_vec(),
    };
    let request = |name: &String| {
        let (system, snapshot) =
            name.split_once('/').ok_or_else(|| Failure::invalid(format!("{name}: use the form SYSTEM/NAME")))?;
        let fields = [("system", to_name(system)?), ("snapshot", to_name(snapshot)?)];
        Ok((name.clone(), fields.into_iter().map(|(field, name)| (field.to_owned(), json!(name))).collect()))
    };
    let requests = names.iter().map(request).collect::<Result<Vec<_>, Failure>>()?;
    if requests.is_empty() {
        return Err(Failure::invalid(format!(
            "name the snapshot; to list them: acpctl snapshot list {}",
            words.concat()
        )));
    }
    let method = MethodDescription::of::<DeleteSnapshot>();
    method::run(session, MethodCalls { method, requests, conditions: Vec::new(), wait: Wait::default() }).await
}
