//! `acpctl snapshot`.

use acp_base::{Failure, Name, Uid};
use acp_wire_api::{
    MethodDescription,
    cluster::{Selector, SelectorOp},
    hypervisor::{BEFORE_REVERT, RevertSystem, TakeSnapshot, TakeSnapshotRequest},
    orchestrator::{
        RevertStack, SnapshotStack,
        stack::{RevertStackRequest, SnapshotStackRequest},
    },
    storage::DeleteSnapshot,
};
use acp_wire_model::{Kind, Object, share::disk_with, snapshot::SnapshotStatus};
use serde_json::{Map, json};

use super::{method, stack};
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
                let names = match stack_in(session, &system).await? {
                    Some(stack) => {
                        systems_of(session, &stack).await?.iter().map(Name::to_string).collect::<Vec<_>>().join(",")
                    }
                    None => session.get(Kind::System, &system).await?.name,
                };
                which.conditions.push(format!("system={names}"));
            }
            super::list(session, Kind::Snapshot, &which).await
        }
        SnapshotVerb::Delete { names } => delete(session, &names).await,
    }
}

fn to_name(text: &str) -> Result<Name, Failure> {
    text.parse().map_err(|error| Failure::invalid(format!("{text:?}: {error}")))
}

/// Returns the stack in `stack/NAME`, unless that is the snapshot of a system with the name `stack`.
async fn stack_in(session: &Session, text: &str) -> Result<Option<Name>, Failure> {
    match text.strip_prefix("stack/") {
        Some(stack) if session.get(Kind::System, "stack").await.is_err() => to_name(stack).map(Some),
        Some(_) | None => Ok(None),
    }
}

async fn systems_of(session: &Session, stack: &Name) -> Result<Vec<Name>, Failure> {
    stack::members(session, stack, &[]).await?.iter().map(|system| to_name(&system.name)).collect()
}

/// A system or a stack, and one of its snapshots.
struct Target {
    name: String,
    /// Absent: the whole stack.
    system: Option<Name>,
    /// The stack, if the data is in more than one system.
    stack: Option<Name>,
    snapshot: Option<Name>,
}

impl Target {
    /// Reads one word or two.
    async fn of(session: &Session, SnapshotName { system, snapshot }: SnapshotName) -> Result<Self, Failure> {
        if let Some(stack) = stack_in(session, &system).await? {
            return Ok(Self { name: system, system: None, stack: Some(stack), snapshot });
        }
        let (name, snapshot) = match (system.split_once('/'), snapshot) {
            (Some((system, snapshot)), None) => (system.to_owned(), Some(to_name(snapshot)?)),
            (_, snapshot) => (system, snapshot),
        };
        let mut stack = stack::of_sharing(session, &name).await;
        if stack.is_some() {
            // Directories have no snapshots.
            let (system, shares) =
                (session.get(Kind::System, &name).await?, session.list(Kind::Share, Vec::new()).await?);
            let is_its =
                |share: &Object| !system.spec["shares"][&share.name].is_null() || disk_with(&system, share).is_some();
            stack = stack.filter(|_| shares.iter().any(|share| share.spec["volume"].is_string() && is_its(share)));
        }
        Ok(Self { system: Some(to_name(&name)?), stack, name, snapshot })
    }

    /// Returns the snapshots of its system or of its whole stack, the oldest first.
    async fn snapshots(&self, session: &Session, of_stack: bool) -> Result<Vec<SnapshotStatus>, Failure> {
        let (mut all, systems) = match self.stack.as_ref().filter(|_| of_stack || self.system.is_none()) {
            Some(stack) => (Vec::new(), systems_of(session, stack).await?),
            None => (Vec::new(), Vec::from_iter(self.system.clone())),
        };
        for system in systems {
            all.extend(of_system(session, &system).await?);
        }
        all.sort_by_key(|snapshot| snapshot.taken_ms);
        Ok(all)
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

async fn create(
    session: &mut Session,
    SnapshotCreateArgs { name, keep, memory }: SnapshotCreateArgs,
) -> Result<u8, Failure> {
    let target = Target::of(session, name).await?;
    let snapshot = match target.snapshot.clone() {
        Some(snapshot) => snapshot,
        None => {
            let all = target.snapshots(session, true).await?;
            let last =
                all.iter().filter_map(|one| one.snapshot.as_str().strip_prefix(USUAL)?.parse::<u32>().ok()).max();
            to_name(&format!("{USUAL}{}", u64::from(last.unwrap_or_default()) + 1))?
        }
    };
    let (done, keep_ms) = (format!("Created snapshot {}/{snapshot}.", target.name), keep.map(|keep| keep.millis()));
    let name = match (target.stack.filter(|_| !memory), target.system) {
        (Some(name), system) => {
            let request = SnapshotStackRequest { name, snapshot, system, keep_ms };
            return stack::perform::<SnapshotStack>(session, request, Wait::default(), &done).await;
        }
        (None, system) => system.ok_or_else(|| Failure::invalid("a stack has only containers: leave out --memory"))?,
    };
    let request = TakeSnapshotRequest { name: name.clone(), snapshot, keep_ms, memory };
    let take = async |acp: &acp_client::Connection| {
        session.patiently(acp).call::<TakeSnapshot>("hypervisor", request.clone()).await
    };
    if let Err(failure) = session.at_home(&name, take).await {
        return Err(session.acp().systems().explain(&name, failure).await);
    }
    session.out.done(&done, &request).map(|()| crate::DONE)
}

async fn restore(
    session: &mut Session,
    SnapshotRestoreArgs { name, disk, no_memory, wait }: SnapshotRestoreArgs,
) -> Result<u8, Failure> {
    let target = Target::of(session, name).await?;
    let snapshot = match target.snapshot.clone() {
        Some(snapshot) => snapshot,
        None => {
            let (taken, name) = (target.snapshots(session, false).await?, &target.name);
            // A snapshot of a stack is one that all its containers have.
            let is_whole = |snapshot: &Name| {
                taken.iter().all(|any| taken.iter().any(|one| one.system == any.system && one.snapshot == *snapshot))
            };
            let mut all = taken.iter().map(|one| one.snapshot.clone()).filter(is_whole);
            let is_automatic = |snapshot: &Name| {
                [BEFORE_REVERT, "before-restore"].iter().any(|start| snapshot.as_str().starts_with(start))
            };
            let none = || {
                Failure::not_found(format!("system {name} has no snapshot; to take one: acpctl snapshot create {name}"))
            };
            all.rfind(|snapshot| !is_automatic(snapshot)).ok_or_else(none)?
        }
    };
    let name = match (target.stack.filter(|_| disk.is_none()), target.system) {
        (Some(name), system) => {
            let (done, request) =
                (format!("{} is reverted to {snapshot}", target.name), RevertStackRequest { name, snapshot, system });
            stack::confirm::<RevertStack>(session, request.clone(), true).await?;
            return stack::perform::<RevertStack>(session, request, wait, &done).await;
        }
        (None, system) => system.ok_or_else(|| Failure::invalid("--disk: name the container that has the disk"))?,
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
        [first, rest @ ..] if stack_in(session, first).await?.is_some() => {
            let all = Target::of(session, SnapshotName { system: first.clone(), snapshot: None })
                .await?
                .snapshots(session, true)
                .await?;
            if let Some(unknown) = rest.iter().find(|name| all.iter().all(|one| one.snapshot.as_str() != *name)) {
                return Err(Failure::not_found(format!(
                    "there is no snapshot {unknown}; see: acpctl snapshot list {first}"
                )));
            }
            let named = all.iter().filter(|one| rest.contains(&one.snapshot.to_string()));
            named.map(|one| format!("{}/{}", one.system, one.snapshot)).collect()
        }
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
