//! Procedures for stacks. This module starts their containers in the order of their dependencies, and stops them in the
//! opposite one. A failure stops nothing, and keeps only the containers from starting that depend on the failed one.

pub(crate) mod backup;
pub(crate) mod down;
pub(crate) mod snapshot;
pub(crate) mod up;
pub(crate) mod update;

use std::{collections::BTreeMap, fmt, net::UdpSocket};

use acp_base::{Code, Failure, Name, Retry, Uid};
use acp_client::Connection;
use acp_core_compose::SERVICE_TAG;
use acp_core_system::dependency::is_completed;
use acp_io_jobs::steps::Flow;
use acp_wire_api::{orchestrator::stack::StackRequest, plan::Plan};
use acp_wire_model::{
    Kind, Object,
    forward::Forward,
    notes::NOTES,
    share::{disk_with, mounts_disk_of},
    stack::STACK_TAG,
    system::SystemSpec,
};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Procedure, update::Update};
use crate::{
    calls::{StepCalls, System, optional, spec_of, to_name},
    steps::Step,
};

/// Ports on which programs usually speak HTTP.
const HTTP_PORTS: [u16; 5] = [80, 3000, 5000, 8000, 8080];

/// A step of a procedure for a stack.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StackStep {
    Start(Containers),
    Stop(Containers),
    Declare(Vec<up::Declaration>),
    Remove(down::Removal),
    CheckUpdate(Name, Vec<Update>),
    /// Its undo starts them again.
    StopForUpdate(Containers),
    TryUpdate(update::FirstStart),
    Transfer(backup::Transfer),
    TakeSnapshots(snapshot::Snapshots),
    DeleteSnapshots(snapshot::Snapshots),
    Revert(snapshot::Revert),
}

impl fmt::Display for StackStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Start(_) | Self::TryUpdate(_) => "start",
            Self::Stop(_) | Self::StopForUpdate(_) => "stop",
            Self::Declare(_) => "declare objects",
            Self::Remove(_) => "remove",
            Self::CheckUpdate(..) => "check",
            Self::TakeSnapshots(_) => "snapshot",
            Self::DeleteSnapshots(_) => "delete snapshots",
            Self::Revert(_) => "revert",
            Self::Transfer(transfer) => return transfer.fmt(f),
        })
    }
}

impl StackStep {
    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<Flow, Failure> {
        match self {
            Self::Start(containers) => containers.start(calls, "started").await,
            Self::Stop(containers) | Self::StopForUpdate(containers) => containers.stop(calls).await,
            Self::Declare(all) => up::declare(calls, all).await,
            Self::Remove(removal) => removal.run(calls).await,
            Self::CheckUpdate(name, updates) => return update::check(calls, name, updates).await,
            Self::TryUpdate(start) => start.run(calls).await,
            Self::Transfer(transfer) => transfer.run(calls).await,
            Self::TakeSnapshots(snapshots) => snapshots.take(calls).await,
            // They expire by themselves.
            Self::DeleteSnapshots(snapshots) => snapshots.delete(calls).await.or(Ok(())),
            Self::Revert(revert) => revert.run(calls).await,
        }
        .map(|()| Flow::Continue)
    }

    /// Undoes the step. Returns `false` if its changes stay.
    pub(crate) async fn undo(&self, calls: &StepCalls<'_>) -> Result<bool, Failure> {
        match self {
            Self::StopForUpdate(containers) => update::start_again(calls, containers).await,
            Self::TryUpdate(start) => start.undo(calls).await,
            Self::Transfer(transfer) => transfer.cancel(calls).await.map(|()| false),
            Self::Revert(revert) => revert.undo(calls).await.map(|()| true),
            Self::TakeSnapshots(snapshots) => snapshots.undo(calls).await.map(|()| true),
            Self::Start(_)
            | Self::Stop(_)
            | Self::Declare(_)
            | Self::Remove(_)
            | Self::CheckUpdate(..)
            | Self::DeleteSnapshots(_) => Ok(false),
        }
    }
}

pub(super) fn is_member(object: &Object, stack: &Name) -> bool {
    object.spec[NOTES]["tags"][STACK_TAG] == stack.as_str()
}

/// A stack as the cluster has it.
#[derive(Clone)]
pub(super) struct Stack {
    /// Absent: its containers were restored without it.
    object: Option<Object>,
    name: Name,
    members: Vec<Object>,
    /// All shares of the cluster.
    shares: Vec<Object>,
}

impl Stack {
    async fn read(acp: &Connection, name: &Name) -> Result<Self, Failure> {
        let object = optional(acp.objects().get_consistent(Kind::Stack, name.as_str()).await)?;
        let mut members = acp.systems().list().await?;
        members.retain(|system| is_member(system, name) && system.spec["type"] == "container");
        if object.is_none() && members.is_empty() {
            return Err(Failure::not_found(format!("there is no stack {name}; see: acpctl stack list")));
        }
        Ok(Self { object, name: name.clone(), members, shares: acp.objects().list(Kind::Share, Vec::new()).await? })
    }

    /// Reads a stack that has containers.
    async fn with_members(acp: &Connection, name: &Name) -> Result<Self, Failure> {
        Some(Self::read(acp, name).await?).filter(|stack| !stack.members.is_empty()).ok_or_else(|| {
            Failure::precondition(format!(
                "stack {name} has no containers; in the directory of its file: acpctl stack up"
            ))
        })
    }

    /// Returns the containers that run or have completed, or none if none runs.
    async fn active(&self, acp: &Connection, timeout_ms: Option<u64>) -> Result<Containers, Failure> {
        let (mut active, mut is_on) = (Vec::new(), false);
        for member in &self.members {
            let system = System::read(acp, &member.uid).await?;
            is_on |= system.is_on();
            active.extend((system.is_on() || system.status.as_ref().is_some_and(is_completed)).then_some(member));
        }
        Containers::of(active.into_iter().filter(|_| is_on), timeout_ms)
    }

    /// Returns the shares to which a container writes.
    fn written_by(&self, member: &Object) -> Result<Vec<&Object>, Failure> {
        let SystemSpec { shares: mut own, .. } = spec_of(member)?;
        own.0.retain(|_name, share| share.mounts().iter().any(|mount| !mount.read_only));
        let is_written =
            |share: &&Object| share.spec["read_only"] != true && own.0.keys().any(|name| name.as_str() == share.name);
        Ok(self.shares.iter().filter(is_written).collect())
    }

    /// Returns the container that has the volume of a share, and the name of that disk.
    fn holder(&self, share: &Object) -> Option<(&Object, &String)> {
        self.members.iter().find_map(|member| Some((member, disk_with(member, share)?)))
    }

    /// Returns the shares to which these containers write and that no snapshot of the stack has, each with one of its writers.
    fn directories<'a>(
        &'a self,
        members: impl IntoIterator<Item = &'a Object>,
    ) -> Result<Vec<(&'a Object, &'a Object)>, Failure> {
        let mut all = BTreeMap::new();
        for member in members {
            let written = self.written_by(member)?.into_iter().filter(|share| self.holder(share).is_none());
            all.extend(written.map(|share| (&share.name, (share, member))));
        }
        Ok(all.into_values().collect())
    }

    /// Refuses to replace the disks of these containers while one outside the stack has one mounted.
    async fn check_outsiders(&self, acp: &Connection, holders: &[&Object]) -> Result<(), Failure> {
        let is_outsider = |user: &&Object| {
            !is_member(user, &self.name) && holders.iter().any(|holder| mounts_disk_of(user, holder, &self.shares))
        };
        for user in acp.systems().list().await?.iter().filter(is_outsider) {
            if System::read(acp, &user.uid).await?.is_on() {
                let (user, stack) = (&user.name, &self.name);
                return Err(Failure::precondition(format!(
                    "{user} mounts a volume of stack {stack}; first: acpctl stop {user}"
                )));
            }
        }
        Ok(())
    }

    fn procedure(&self, verb: &'static str, steps: Vec<Step>, plan: Plan) -> Procedure {
        let objects = self.members.iter().chain(&self.object).map(|object| object.uid).collect();
        Procedure { verb, object: (Kind::Stack, self.name.to_string()), objects, steps, undone: None, plan }
    }
}

async fn prepare(
    acp: Connection,
    request: StackRequest,
    verb: &'static str,
    steps: &[fn(Containers) -> StackStep],
) -> Result<Procedure, Failure> {
    let stack = Stack::with_members(&acp, &request.name).await?;
    let containers = Containers::of(&stack.members, request.timeout_ms)?;
    let deed = verb.trim_start_matches("stack-");
    let effects = containers.groups.iter().flatten().map(|(name, _uid)| format!("{deed} container {name}")).collect();
    let steps = steps.iter().map(|step| Step::Stack(step(containers.clone()))).collect();
    Ok(stack.procedure(verb, steps, Plan { effects, ..Plan::default() }))
}

pub(crate) async fn prepare_start(acp: Connection, request: StackRequest) -> Result<Procedure, Failure> {
    prepare(acp, request, "stack-start", &[StackStep::Start]).await
}

pub(crate) async fn prepare_stop(acp: Connection, request: StackRequest) -> Result<Procedure, Failure> {
    prepare(acp, request, "stack-stop", &[StackStep::Stop]).await
}

pub(crate) async fn prepare_restart(acp: Connection, request: StackRequest) -> Result<Procedure, Failure> {
    prepare(acp, request, "stack-restart", &[StackStep::Stop, StackStep::Start]).await
}

/// Groups containers so that each one comes after those that it depends on. A cycle becomes one group.
fn in_order(mut waiting: BTreeMap<Name, (Uid, Vec<Name>)>) -> Vec<Vec<(Name, Uid)>> {
    let mut groups = Vec::new();
    while !waiting.is_empty() {
        let is_free = |others: &[Name]| others.iter().all(|other| !waiting.contains_key(other));
        let is_cycle = !waiting.values().any(|(_uid, others)| is_free(others));
        let free = waiting.iter().filter(|(_name, (_uid, others))| is_cycle || is_free(others));
        let group: Vec<_> = free.map(|(name, (uid, _others))| (name.clone(), *uid)).collect();
        waiting.retain(|name, _system| group.iter().all(|(started, _uid)| started != name));
        groups.push(group);
    }
    groups
}

/// Containers of a stack.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Containers {
    /// Containers that can start at the same time.
    groups: Vec<Vec<(Name, Uid)>>,
    timeout_ms: Option<u64>,
}

impl Containers {
    fn of<'a>(systems: impl IntoIterator<Item = &'a Object>, timeout_ms: Option<u64>) -> Result<Self, Failure> {
        let entry = |system: &Object| {
            let others = system.spec["container"]["depends_on"].as_object().into_iter().flat_map(|all| all.keys());
            Ok((to_name(&system.name)?, (system.uid, others.filter_map(|other| other.parse().ok()).collect())))
        };
        Ok(Self { groups: in_order(systems.into_iter().map(entry).collect::<Result<_, Failure>>()?), timeout_ms })
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &Name> {
        self.groups.iter().flatten().map(|(name, _uid)| name)
    }

    async fn stop(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        for group in self.groups.iter().rev() {
            join_all(group.iter().map(|(_name, uid)| calls.stop(*uid)))
                .await
                .into_iter()
                .try_for_each(|stopped| optional(stopped).map(drop))?;
        }
        Ok(())
    }

    /// Starts them, and waits until they work. The output `round` of the job lists those that were started.
    async fn start(&self, calls: &StepCalls<'_>, round: &str) -> Result<(), Failure> {
        let (mut started, mut skipped, mut failures) = (Vec::new(), Vec::new(), Vec::new());
        for group in &self.groups {
            let results = join_all(group.iter().map(|(_name, uid)| self.bring_up(calls, *uid, &skipped, round))).await;
            for ((name, uid), result) in group.iter().zip(results) {
                match result {
                    Ok(()) => started.push((name, *uid)),
                    Err(failure) if ends_step(&failure) => return Err(failure),
                    Err(failure) => {
                        skipped.push(name);
                        failures.push(failure.context(format!("{name} was not started")));
                    }
                }
            }
        }
        let states = join_all(started.iter().map(|(_name, uid)| calls.wait_until_ready(*uid, self.timeout_ms))).await;
        let mut lines = Vec::new();
        for ((_name, uid), state) in started.iter().zip(states) {
            match state {
                Ok(_state) => lines.push(describe(&calls.system(*uid).await?, &calls.uploads.context.node())),
                Err(failure) if ends_step(&failure) => return Err(failure),
                // The failure of a dependency has been reported with the container that needs it.
                Err(failure) if failures.iter().any(|known| known.message.contains(&failure.message)) => {}
                Err(failure) => failures.push(failure),
            }
        }
        let width = lines.iter().map(|(service, _state)| service.len()).max().unwrap_or_default();
        calls.summarize(
            lines.iter().map(|(service, state)| format!("{service:width$}  {state}")).collect::<Vec<_>>().join("\n"),
        );
        let Some(last) = failures.last() else { return Ok(()) };
        let all: Vec<&str> = failures.iter().map(|failure| failure.message.as_str()).collect();
        Err(Failure { retry: Retry::Never, ..Failure::new(last.code, all.join("\n")) })
    }

    /// Waits for the dependencies of a container. Then starts it, or restarts it if it has pending changes. The status of
    /// the `skipped` ones is that of an earlier run.
    async fn bring_up(&self, calls: &StepCalls<'_>, uid: Uid, skipped: &[&Name], round: &str) -> Result<(), Failure> {
        // An earlier attempt has started it. Another start would run a finished migration again.
        if calls.run.output(round).as_array().is_some_and(|started| started.contains(&json!(uid))) {
            return Ok(());
        }
        let system = calls.system(uid).await?;
        let is_held = !system.object.spec[NOTES]["tags"][acp_wire_model::container::UNFILLED].is_null();
        for (other, wanted) in system.spec.container.depends_on.0.iter().filter(|_| !is_held) {
            let met = async {
                if skipped.contains(&other) {
                    return Err(Failure::precondition(format!("it depends on {other}, which was not started")));
                }
                calls.wait_for(calls.acp.systems().get(other).await?.uid, wanted.condition, self.timeout_ms).await
            };
            match met.await {
                Err(failure) if wanted.optional && !ends_step(&failure) => {
                    calls.run.push_output("notes", format!("{} starts anyway: {}", system.name, failure.message));
                }
                met => met?,
            }
        }
        if calls.system(uid).await?.status.is_some_and(|status| !status.pending.is_empty()) {
            calls.stop(uid).await?;
        }
        // The job that has closed it has ended, or this one could not work on it.
        if system.object.runtime.trial.as_ref().is_some_and(|trial| trial.job != calls.run.job.id()) {
            super::update::trial::open(&calls.acp, &system.object).await?;
        }
        calls.mark(&format!("tried {uid}"))?;
        calls.start(uid).await?;
        calls.run.push_output(round, uid);
        calls.run.store_outputs()
    }
}

/// Returns the service of a container that works, and its state with the places where it answers.
fn describe(System { name, object, spec, status, .. }: &System, here: &Name) -> (String, String) {
    let host = || (spec.node == *here).then(own_address).flatten().unwrap_or_else(|| spec.node.to_string());
    let place = |forward: &Forward| {
        let is_http = !forward.is_udp && HTTP_PORTS.contains(&forward.to);
        let outside =
            if forward.address.is_some() { forward.outside() } else { format!("{}:{}", host(), forward.outside()) };
        format!("{}{outside}{}", if is_http { "http://" } else { "" }, if forward.is_udp { "/udp" } else { "" })
    };
    let places: Vec<String> = spec.nics.0.values().flat_map(|nic| nic.forwards.0.values()).map(place).collect();
    let state = match (status.as_ref().is_some_and(is_completed), places.is_empty()) {
        _ if status.as_ref().is_some_and(|status| status.is_held) => {
            "waits for its files; repeat: acpctl stack up".to_owned()
        }
        (true, _) => "completed".to_owned(),
        (false, true) => "ready".to_owned(),
        (false, false) => format!("ready: {}", places.join(", ")),
    };
    (object.spec[NOTES]["tags"][SERVICE_TAG].as_str().unwrap_or(name.as_str()).to_owned(), state)
}

/// Returns the address of the default route. Connecting a datagram socket sends nothing.
fn own_address() -> Option<String> {
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    socket.connect("192.0.2.1:9").ok()?;
    Some(socket.local_addr().ok()?.ip().to_string())
}

/// Whether a failure concerns the job, and not one container.
fn ends_step(failure: &Failure) -> bool {
    failure.code == Code::Cancelled || failure.retry == Retry::Later && failure.code != Code::ResourceExhausted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_start_after_their_dependencies_and_a_cycle_starts_together() {
        let name = |text: &str| to_name(text).expect("a name");
        let all = [("web", "migrate db"), ("migrate", "db"), ("db", "elsewhere"), ("a", "b"), ("b", "a")];
        let waiting = all.map(|(one, others)| (name(one), (Uid::from_u128(0), others.split(' ').map(name).collect())));
        let groups = in_order(waiting.into());
        let names: Vec<Vec<_>> =
            groups.iter().map(|group| group.iter().map(|(name, _uid)| name.as_str()).collect()).collect();
        assert_eq!(names, [vec!["db"], vec!["migrate"], vec!["web"], vec!["a", "b"]]);
    }
}
