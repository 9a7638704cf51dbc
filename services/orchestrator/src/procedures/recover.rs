//! Continues the systems of a lost node on other nodes, one after the other.
//!
//! **Invariants**: a recovery is never undone. A system that fails does not stop the others; the last step names it.

pub(super) mod lost_shares;
pub(crate) mod shares;
pub(crate) mod stacks;
mod start;
pub(crate) mod volumes;

use self::shares::{Share, tag};
use crate::calls::spec_of;
use acp_base::WallTime;
use acp_wire_api::cluster::RecoveryPlan;
use acp_wire_model::{
    image::{ImageSpec, is_downloadable},
    object::Slot,
    repository::{BackupKind, NO_BACKUP},
    system::SystemSpec,
};
use std::{collections::BTreeMap, time::Duration};

use acp_base::{Code, Failure, Name, Retry, Uid};
use acp_client::{Connection, conditions};
use acp_core_compose::recovery::{awaited, follow_dependencies};
use acp_core_system::coverage::include_container_disks;
use acp_io_daemon::wall_now;
use acp_io_rpc::Backoff;
use acp_wire_api::{
    Empty,
    backup::{FetchBackup, FetchBackupRequest},
    cluster::{
        FindCopies, FindCopiesRequest, GetStatus, PromoteReplica, PromoteReplicaRequest, RecoverNodeRequest,
        RecoveredSystem, TakeOverSystem, TakeOverSystemRequest,
    },
    orchestrator::RecoverNode,
    plan::Plan,
};
use acp_wire_model::{
    Kind, Object,
    share::mounts_disk_of,
    stack::STACK_TAG,
    system::{PowerIntent, SystemStatus},
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    Procedure,
    copies::{Copies, Source, run_job},
};
use crate::{
    calls::{StepCalls, optional, to_name},
    steps::Step,
};

const BACKUP: &str = "backup";

/// Time for which a system is tried again after a temporary error, while the others wait, and the pause between attempts.
const RETRY_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Number of backups that are tried for a system.
const ATTEMPTS_MAX: usize = 5;

pub(crate) async fn prepare(acp: Connection, request: RecoverNodeRequest) -> Result<Procedure, Failure> {
    let RecoverNodeRequest { name: node, systems: filter, on, no_start } = request;
    let selectors = filter.as_deref().map(|filter| conditions(Kind::System, filter)).transpose()?;
    let (mut systems, mut mirrored, mut floating) = (Vec::new(), Vec::new(), Vec::new());
    for system in acp.objects().list(Kind::System, selectors.unwrap_or_default()).await? {
        let spec = spec_of(&system)?;
        let has_mirror = system.runtime.mirror.is_some();
        if has_mirror && (spec.node == node || spec.partner.as_ref() == Some(&node)) {
            mirrored.push(system.clone());
        }
        if spec.node == node {
            floating.extend((spec.floating && !has_mirror).then(|| system.name.clone()));
            systems.push(system);
        }
    }
    let (has_target, is_whole) = (on.is_some(), filter.is_none());
    let mut found = find_copies(&acp, vec![node.clone()], &systems, on.clone()).await?;
    if !acp.nodes().offline().await.contains(&node) {
        return Err(Failure::precondition(format!(
            "node {node} is not known to be offline; to move its systems without losing data: acpctl node drain {node}; to see what a \
             recovery would do: acpctl what-if lose {node}"
        )));
    } else if let Some(filter) = filter.filter(|_| systems.is_empty() && mirrored.is_empty()) {
        return Err(Failure::not_found(format!("no system of node {node} matches {filter}")));
    }
    let (mut plan, mut steps) = (Plan::default(), Vec::new());
    if !mirrored.is_empty() && (no_start || has_target) {
        return Err(Failure::invalid(format!(
            "{} has two copies, so it starts on its other node: leave it out with --systems, or omit --on and --no-start",
            mirrored[0].name
        )));
    }
    super::recover_mirrors::add_steps(&acp, &node, &mirrored, &mut plan, &mut steps).await?;
    let copies = Copies::new(&acp, None).await?;
    let objects = add_steps(&copies, &mut found, (&systems, no_start), &mut plan, &mut steps).await?;
    let targets = match on {
        Some(on) => vec![on],
        None => servers(&acp, found.systems.iter().find_map(|row| row.target.as_ref())).await?,
    };
    let loss =
        volumes::Loss { node: &node, former_name: node.as_str(), pool: None, is_reset: false, targets: &targets };
    if is_whole {
        steps.extend(stacks::left_behind(&acp, std::slice::from_ref(&node), &mut plan).await?);
        steps.extend(volumes::plan(&copies, &loss, &mut plan).await?);
    } else if !volumes::plan(&copies, &loss, &mut Plan::default()).await?.is_empty() {
        plan.warnings
            .push(format!("the detached volumes of {node} are left out; to restore them: acpctl recover node {node}"));
    }
    let status = acp.call::<GetStatus>("cluster", Empty {}).await?;
    plan.warnings.extend(
        (!status.degraded.is_empty()).then(|| format!("there is no quorum, so {} becomes the only voter", status.node)),
    );
    plan.warnings.extend(
        floating.iter().map(|name| format!("{name} is floating, and fails over by itself; see: acpctl ha status")),
    );
    steps.extend((!steps.is_empty()).then(|| {
        Step::FinishRecovery(format!("to continue with those that are still on {node}: acpctl recover node {node}"))
    }));
    let plan = plan.with_details::<RecoverNode>(&found).without_checking("the data in the copies");
    Ok(Procedure { verb: "node-recover", object: (Kind::Node, node.to_string()), objects, steps, undone: None, plan })
}

/// Lists the servers that are online, beginning with the preferred one.
pub(super) async fn servers(acp: &Connection, preferred: Option<&Name>) -> Result<Vec<Name>, Failure> {
    let (nodes, offline) = (acp.objects().list(Kind::Node, Vec::new()).await?, acp.nodes().offline().await);
    let servers = nodes.iter().filter(|node| !node.runtime.is_witness).filter_map(|node| node.name.parse().ok());
    let mut online: Vec<Name> = servers.filter(|node| !offline.contains(node)).collect();
    online.sort_by_key(|node| Some(node) != preferred);
    Ok(online)
}

pub(super) async fn find_copies(
    acp: &Connection,
    nodes: Vec<Name>,
    systems: &[Object],
    on: Option<Name>,
) -> Result<RecoveryPlan, Failure> {
    let systems = systems.iter().map(|system| to_name(&system.name)).collect::<Result<_, _>>()?;
    acp.call::<FindCopies>("cluster", FindCopiesRequest { nodes, systems, on }).await
}

/// Completes the rows of a plan, and adds a step for each. Returns the ids of their systems.
pub(super) async fn add_steps(
    copies: &Copies<'_>,
    found: &mut RecoveryPlan,
    (systems, no_start): (&[Object], bool),
    plan: &mut Plan,
    steps: &mut Vec<Step>,
) -> Result<Vec<Uid>, Failure> {
    let (shares, mut specs, mut all) = (Share::all(copies.acp).await?, BTreeMap::new(), Vec::new());
    for (at, row) in found.systems.iter_mut().enumerate() {
        let Some(system) = systems.iter().find(|system| system.name == row.name.as_str()) else { continue };
        row.start &=
            !no_start && system.status_as::<SystemStatus>().is_none_or(|status| status.intent == PowerIntent::On);
        let spec = spec_of(system)?;
        let found = sources(copies, row, &spec, &shares).await.unwrap_or_else(|failure| {
            (row.target, row.start, row.problem) = (None, false, failure.message);
            Sources::default()
        });
        all.push((at, system, spec.node.clone(), found));
        specs.insert(row.name.clone(), spec);
    }
    follow_dependencies(&mut found.systems, &specs);
    let mut stacks = stacks::plan(copies.acp, &found.systems, systems, plan).await?;
    let share_objects: Vec<Object> = shares.into_iter().map(|share| share.object).collect();
    let (mut objects, mut front, mut waiting) = (Vec::new(), steps.len(), Vec::new());
    for (at, system, lost, Sources { backups, data, around, lost_shares, effects }) in all {
        let row = found.systems[at].clone();
        plan.effects.extend(row.target.is_some().then(|| format!("system {} {}", row.name, describe(&row))));
        plan.effects.extend(effects);
        objects.push(system.uid);
        let after = awaited(&specs[&row.name], &found.systems);
        let (stack, is_waiting) = (stacks.remove(&row.name), row.start && !after.is_empty());
        let recovery =
            Recovery { system: system.uid, lost, row, backups, data, around, lost_shares, after, stack: None };
        let without_start =
            Recovery { row: RecoveredSystem { start: false, ..recovery.row.clone() }, ..recovery.clone() };
        // Its disks have to be there before another container starts with one of them.
        if recovery.row.target.is_some() && systems.iter().any(|user| mounts_disk_of(user, system, &share_objects)) {
            steps.insert(front, Step::Recover(without_start.clone()));
            front += 1;
        }
        // The other systems are not kept waiting for a health check or a job.
        waiting.extend(is_waiting.then(|| recovery.clone()));
        steps.push(Step::Recover(Recovery { stack, ..if is_waiting { without_start } else { recovery } }));
    }
    steps.extend(start::in_order(waiting).map(Step::Recover));
    Ok(objects)
}

/// The backups for one system.
#[derive(Default)]
struct Sources {
    backups: Vec<Source>,
    data: Vec<Source>,
    around: Vec<Source>,
    lost_shares: Vec<Name>,
    /// Sentences of the plan about its images and shares.
    effects: Vec<String>,
}

/// Returns the backups of a system, the best one first, and those of its images and shares. Its new node checks the first one.
async fn sources(
    copies: &Copies<'_>,
    row: &mut RecoveredSystem,
    spec: &SystemSpec,
    shares: &[Share],
) -> Result<Sources, Failure> {
    let Some(target) = row.target.clone() else { return Ok(Default::default()) };
    let (mut backups, mut data) = (Vec::new(), Vec::new());
    let is_used = |share: &&Share| spec.shares.0.keys().any(|name| name.as_str() == share.object.name);
    if let Some(source) = row.source.as_mut().filter(|source| source.repository.is_some()) {
        backups = copies.of(&target, BackupKind::System, &row.name).await?;
        backups.truncate(ATTEMPTS_MAX);
        let none = || Failure::not_found(format!("{target} finds no intact backup of it; see: acpctl backup coverage"));
        let Source { repository, id, taken_ms, .. } = backups.first().ok_or_else(none)?.clone();
        (source.repository, source.taken_ms) = (Some(repository.clone()), taken_ms);
        // The node would refuse it until the job has brought its shares.
        if spec.has_volumes() && shares.iter().filter(is_used).all(|share| share.is_on(&target)) {
            let request = FetchBackupRequest { repository, system: row.name.clone(), backup: id };
            copies.acp.on(Some(&target)).service(BACKUP)?.plan::<FetchBackup>(request).await?;
        }
    }
    let offline = copies.acp.nodes().offline().await;
    for name in spec.images_to_start() {
        let image = copies.acp.objects().get(Kind::Image, name.as_str()).await?;
        let is_online = |slot: &Slot| slot.node().is_some_and(|node| offline.iter().all(|one| one.as_str() != node));
        if !image.slots.iter().any(|slot| slot.data["present"] == true && is_online(slot)) {
            let source = copies.of(&target, BackupKind::Image, &name).await?.into_iter().next();
            let can_download = image.spec_as::<ImageSpec>().is_ok_and(|image| is_downloadable(&image.source));
            if source.is_none() && spec.is_container() && !can_download {
                let command = format!("acpctl --node {target} image import {name} FILE");
                return Err(Failure::precondition(format!(
                    "image {name} is lost; import the same file again: {command}"
                )));
            }
            data.extend(source);
        }
    }
    let effects = data.iter().map(|one| format!("{} is restored for it", one.path())).collect();
    let mut found = Sources { backups, data, effects, ..Sources::default() };
    let mut sorted: Vec<&Share> = shares.iter().collect();
    // A directory comes before the paths below it.
    sorted.sort_by_key(|share| &share.spec.path);
    for share in sorted {
        if is_used(&share) && share.has_own_files(copies.acp).await? {
            found.add_share(row, share, copies.of_share(&target, &share.object, &spec.node).await?);
        }
        if share.is_on(&spec.node) && shares.iter().filter(is_used).any(|inner| inner.is_inside(share)) {
            found.around.extend(copies.of_share(&target, &share.object, &spec.node).await?);
        }
    }
    Ok(found)
}

impl Sources {
    fn add_share(&mut self, row: &mut RecoveredSystem, share: &Share, source: Option<Source>) {
        let (name, path) = (&share.object.name, share.spec.path.as_ref());
        match source {
            Some(source) => {
                let place = path.map(|path| format!(" at {path}, unless NFS or SMB provides it")).unwrap_or_default();
                self.effects.push(format!("{} is restored for it{place}", source.path()));
                self.data.push(source);
            }
            None if tag(&share.object, NO_BACKUP).is_none() => {
                row.start = false;
                row.problem = lost_shares::without_backup(name, path.is_none(), &row.name);
                self.lost_shares.extend(name.parse::<Name>().ok().filter(|_name| path.is_none()));
            }
            None => self.effects.push(match path {
                Some(path) => format!("share {name} has no backup, so it only starts if its new node has {path}"),
                None => format!("share {name} has the tag {NO_BACKUP}, so its files do not return"),
            }),
        }
    }
}

fn describe(row: &RecoveredSystem) -> String {
    let source = row.source.as_ref().map(|source| format!(" from {}", source.describe(wall_now().0)));
    let (verb, target) = (if row.start { "runs" } else { "is" }, row.target.as_ref().map_or("", Name::as_str));
    format!("{verb} on {target}{}", source.unwrap_or_default())
}

/// The recovery of one system.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Recovery {
    system: Uid,
    lost: Name,
    pub(crate) row: RecoveredSystem,
    /// Its backups. The next one is used if one is damaged.
    backups: Vec<Source>,
    /// Backups of its images and shares.
    data: Vec<Source>,
    /// Backups of the directories that contain its shares. They are only restored while they are empty, so they come first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    around: Vec<Source>,
    /// Its shares in pools that have no backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    lost_shares: Vec<Name>,
    /// Its dependencies that this recovery starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    after: Vec<Name>,
    /// Its stack, if it is the last container of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stack: Option<stacks::StackRecovery>,
}

impl Recovery {
    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (mut pause, mut until) = (Backoff::new(RETRY_PAUSE, RETRY_PAUSE), None);
        let problem = loop {
            let Some(target) = &self.row.target else { break self.row.problem.clone() };
            let Err(failure) = self.attempt(calls, target).await else { break self.row.problem.clone() };
            if matches!(failure.code, Code::Cancelled | Code::PermissionDenied) {
                return Err(failure);
            }
            let is_temporary = matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded | Code::Conflict);
            let until = *until.get_or_insert_with(|| Instant::now() + RETRY_MAX);
            if !is_temporary
                || failure.retry == Retry::Never
                || !calls.run.wait(async { Ok(pause.until(until).await) }).await?
            {
                break failure.message;
            }
        };
        let remarks = calls.run.output(&self.system.to_string());
        let text = format!("{}{}", describe(&self.row), remarks.as_str().unwrap_or_default());
        record(calls, self.row.name.as_str(), if problem.is_empty() { Ok(text) } else { Err(problem) });
        if let Some(stack) = &self.stack { stack.run(calls).await } else { Ok(()) }
    }

    /// Finishes the changes of shares that a failure has interrupted. The next recovery would not find them.
    pub(crate) async fn clean_up(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        shares::revoke(calls).await?;
        match optional(calls.acp.objects().get_consistent(Kind::System, &self.system.to_string()).await)? {
            Some(system) if spec_of(&system)?.node != self.lost => self.leave_shares(calls, &system).await,
            _ => Ok(()),
        }
    }

    /// Adds a remark to the result of this system.
    fn remark(&self, calls: &StepCalls<'_>, text: &str) {
        let key = self.system.to_string();
        let known = calls.run.output(&key).as_str().unwrap_or_default().to_owned();
        calls.run.set_output(&key, if known.contains(text) { known } else { format!("{known}; {text}") });
    }

    /// Restores the images and shares of the system. If the target has other files in a share, the system gets a new share.
    async fn restore_data(&self, calls: &StepCalls<'_>, target: &Name) -> Result<(), Failure> {
        for share in &self.lost_shares {
            lost_shares::mark(calls, share.as_str(), Some(target)).await?;
        }
        for source in &self.around {
            match Share::read(&calls.acp, &source.name).await?.restore(calls, source, &self.lost, target).await {
                Err(failure) if failure.code == Code::AlreadyExists => {}
                restored => restored?,
            }
        }
        for source in &self.data {
            let system = calls.acp.objects().get_consistent(Kind::System, &self.system.to_string()).await?;
            let attached = spec_of(&system)?.shares.0.remove(&source.name);
            if source.kind == BackupKind::Share && attached.is_none() {
                continue;
            }
            if let Some(other) = source.restore(calls, target, &self.lost).await? {
                let patch = serde_json::json!({ "shares": { source.name.as_str(): null, other.as_str(): attached } });
                calls.acp.objects().change(Kind::System, self.system, patch, None).await?;
                self.remark(
                    calls,
                    &format!("{target} has other files in share {}, so it has share {other} instead", source.name),
                );
            }
            source.gap().inspect(|gap| self.remark(calls, gap));
        }
        let system = calls.acp.objects().get_consistent(Kind::System, &self.system.to_string()).await?;
        for name in spec_of(&system)?.shares.0.keys() {
            let has_files = self.data.iter().any(|source| source.kind == BackupKind::Share && source.name == *name);
            Share::read(&calls.acp, name).await?.bring(calls, &self.lost, target, has_files).await?;
        }
        Ok(())
    }

    async fn attempt(&self, calls: &StepCalls<'_>, target: &Name) -> Result<(), Failure> {
        let read = async || calls.acp.objects().get_consistent(Kind::System, &self.system.to_string()).await;
        let mut system = read().await?;
        if spec_of(&system)?.node == self.lost {
            // In a new epoch, the hub needs a moment to find out.
            if !self.backups.is_empty() && !calls.acp.nodes().offline().await.contains(&self.lost) {
                return Err(Failure::unavailable(format!("node {} is not known to be offline", self.lost)));
            }
            self.include_disks(calls, &system).await?;
            self.restore_data(calls, target).await?;
            self.take_over(calls, to_name(&system.name)?, target, spec_of(&system)?.has_volumes()).await?;
            system = read().await?;
        }
        self.leave_shares(calls, &system).await?;
        calls.applied(self.system, system.version).await?;
        if !self.row.start {
            return Ok(());
        }
        let command = tag(&system, STACK_TAG)
            .map_or_else(|| format!("start {}", system.name), |stack| format!("stack start {stack}"));
        self.start(calls).await.map_err(|failure| Failure {
            message: format!(
                "it is on {target}, but has not started: {}; to try again: acpctl {command}",
                failure.message
            ),
            ..failure
        })
    }

    /// Removes `backup=no` from the disks of a container, which could not get another node otherwise.
    async fn include_disks(&self, calls: &StepCalls<'_>, system: &Object) -> Result<(), Failure> {
        let included = include_container_disks(&mut spec_of(system)?);
        if included.is_empty() {
            return Ok(());
        }
        let changes = included.iter().map(|disk| (disk.to_string(), serde_json::json!({ "backup": null })));
        let patch = serde_json::json!({ "disks": changes.collect::<serde_json::Map<_, _>>() });
        calls.acp.objects().change(Kind::System, self.system, patch, None).await?;
        for disk in included {
            self.remark(calls, &format!("disk {disk} had backup=no, and is in its backups from now on"));
        }
        Ok(())
    }

    async fn leave_shares(&self, calls: &StepCalls<'_>, system: &Object) -> Result<(), Failure> {
        for name in spec_of(system)?.shares.0.keys() {
            let share = Share::read(&calls.acp, name).await?;
            if share.has_own_files(&calls.acp).await? {
                share.leave(calls, &self.lost).await?;
            }
        }
        Ok(())
    }

    async fn take_over(
        &self,
        calls: &StepCalls<'_>,
        name: Name,
        target: &Name,
        has_volumes: bool,
    ) -> Result<(), Failure> {
        let (source, target) = (self.row.source.as_ref(), target.clone());
        if let Some(restore_point) = source.and_then(|source| source.restore_point) {
            let powered_off = vec![self.lost.clone()];
            let request =
                PromoteReplicaRequest { target, system: name, restore_point: Some(restore_point), powered_off };
            return calls.acp.call::<PromoteReplica>("cluster", request).await.map(drop);
        }
        let (mut backups, there) = (self.backups.iter().peekable(), calls.acp.on(Some(&target)));
        while let Some(Source { repository, id, .. }) = backups.peek().filter(|_| has_volumes).copied() {
            let request =
                FetchBackupRequest { repository: repository.clone(), system: name.clone(), backup: id.clone() };
            match run_job::<FetchBackup>(calls, &there, &format!("{repository}/{name}"), request).await {
                Err(failure) if failure.code == Code::DataLoss => {
                    backups.next();
                    let older = backups.peek().ok_or(failure)?;
                    self.remark(
                        calls,
                        &format!("that one is damaged, so it has the one of {}", WallTime(older.taken_ms)),
                    );
                }
                fetched => {
                    fetched?;
                    break;
                }
            }
        }
        let request = TakeOverSystemRequest { name, target, backup: backups.peek().map(|source| source.id.clone()) };
        calls.acp.call::<TakeOverSystem>("cluster", request).await.map(drop)
    }
}

/// Records the result for a system, a share or an image.
pub(super) fn record(calls: &StepCalls<'_>, name: &str, result: Result<String, String>) {
    let (output, text) = result.map_or_else(|problem| ("failed", problem), |text| ("recovered", text));
    for list in ["failed", "recovered"] {
        let mut rows = calls.run.output(list).as_object().cloned().unwrap_or_default();
        // A later result replaces an earlier one.
        if rows.remove(name).is_some() || list == output {
            rows.extend((list == output).then(|| (name.to_owned(), text.as_str().into())));
            calls.run.set_output(list, rows);
        }
    }
}

/// Sums the recovery up. Fails if a system is left.
pub(crate) fn finish(calls: &StepCalls<'_>, next: &str) -> Result<(), Failure> {
    let lines = |output: &str, joint: &str| -> Vec<String> {
        let rows = calls.run.output(output).as_object().cloned().unwrap_or_default();
        rows.iter().map(|(name, text)| format!("{name}{joint}{}", text.as_str().unwrap_or_default())).collect()
    };
    let (recovered, failed) = (lines("recovered", " "), lines("failed", ": "));
    calls.summarize(recovered.join("\n"));
    if failed.is_empty() {
        return Ok(());
    }
    let (done, all) = (recovered.len(), recovered.len() + failed.len());
    let has = |prefix: &str| recovered.iter().chain(&failed).any(|line| line.starts_with(prefix));
    let has_data = has("share/") || has("image/");
    let others = [("stacks", has("stack/")), ("volumes", has("volume/")), ("shares", has_data), ("images", has_data)];
    let mut others: Vec<&str> = others.into_iter().filter_map(|(noun, is_there)| is_there.then_some(noun)).collect();
    let last = others.pop().map(|noun| format!(" and {noun}")).unwrap_or_default();
    let noun = [&["systems"], &others[..]].concat().join(", ") + &last;
    let text = format!("{done} of {all} {noun} are back; the others are not:\n  {}\n{next}", failed.join("\n  "));
    Err(Failure { retry: Retry::Never, ..Failure::precondition(text) })
}
