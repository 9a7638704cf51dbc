//! Plans the recovery of a pool whose disk was replaced: it begins empty, and gets its data from the backups.
//!
//! **Invariants**: only lost data is restored, so the job can be repeated. No system is stopped before the pool works again.

mod marks;
pub(crate) mod steps;

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{Failure, Name, WallTime, listed};
use acp_client::Connection;
use acp_wire_api::{
    cluster::{RecoveredSystem, RecoveryPlan, RecoverySource},
    orchestrator::{RecoverPool, pool::RecoverPoolRequest},
    plan::Plan,
    storage::{PoolRequest, ResetPool},
};
use acp_wire_model::{
    Kind, Object,
    image::{ImageSpec, ImageStatus},
    job::{PowerRequest, procedure_of},
    notes::Notes,
    object::Facet,
    pool::{PoolSpec, PoolState, PoolStatus},
    replica::ReplicaStatus,
    repository::{BackupKind, NO_BACKUP},
    share::ShareSpec,
    system::{Phase, PowerIntent, SystemSpec, SystemState, SystemStatus},
};

use self::{
    marks::{LossMark, is_lost_on},
    steps::{PoolStep, PoolUser},
};
use super::{
    Procedure,
    copies::{Copies, Source},
    recover::{lost_shares, volumes},
    update::snapshots::PlannedSnapshots,
};
use crate::{
    calls::{STORAGE, System, optional, spec_of, to_name},
    steps::Step,
};

/// Maximum number of names in a message.
const NAMES_MAX: usize = 10;

pub(crate) async fn prepare(acp: Connection, request: RecoverPoolRequest) -> Result<Procedure, Failure> {
    let pool = acp.objects().get(Kind::Pool, request.name.as_str()).await?;
    let (name, offline) = (to_name(&pool.name)?, acp.nodes().offline().await);
    let statuses = pool.slots.iter().filter(|slot| slot.facet == Facet::Status).filter_map(|slot| {
        let status: PoolStatus = serde_json::from_value(slot.data.clone()).ok()?;
        Some((slot.node()?.parse().ok().filter(|node| !offline.contains(node))?, status.state == PoolState::Failed))
    });
    let is_shared = pool.spec_as::<PoolSpec>().is_ok_and(|spec| spec.shared);
    let (statuses, systems): (BTreeMap<Name, bool>, _) = (statuses.collect(), acp.systems().list().await?);
    let mut users = Vec::new();
    for spec in systems.iter().map(spec_of) {
        let spec = spec?;
        let has_disk = spec.disks.0.values().any(|disk| disk.place().is_some_and(|(pool, _volume)| *pool == name));
        let is_meant = request.on.as_ref().is_none_or(|on| *on == spec.node) && !offline.contains(&spec.node);
        users.extend((has_disk && is_meant).then_some(spec.node));
    }
    check_reported(&name, &statuses, &users)?;
    let nodes = select_nodes(&name, is_shared, statuses, request.on.as_ref())?;
    let mut survey = Survey::new(Copies::new(&acp, None).await?, name.clone(), is_shared).await?;
    for (node, &has_failed) in &nodes {
        if has_failed {
            let request = PoolRequest { name: name.clone() };
            let reset = acp.on(Some(node)).service(STORAGE)?.plan::<ResetPool>(request).await?;
            survey.plan.effects.extend(reset.effects);
            survey.resets.push(node.clone());
        }
        survey.add_lost_shares(node, has_failed).await?;
        survey.add_volumes(&pool, node, has_failed).await?;
    }
    for system in systems {
        let spec = spec_of(&system)?;
        if let Some(has_failed) = nodes.get(&spec.node) {
            survey.add_system(&system, spec, *has_failed).await?;
        }
    }
    let on = request.on.map(|node| format!(" --on {node}")).unwrap_or_default();
    Ok(survey.finish(request.no_start, format!("to continue with what is still lost: acpctl recover pool {name}{on}")))
}

/// Fails if the state of the pool is unknown on all nodes, or on one with disks in it. Nothing would seem to be lost there.
fn check_reported(pool: &Name, statuses: &BTreeMap<Name, bool>, users: &[Name]) -> Result<(), Failure> {
    let silent = match users.iter().find(|node| !statuses.contains_key(*node)) {
        Some(node) => format!("{node} has not"),
        None if statuses.is_empty() => "no node that is online has".to_owned(),
        None => return Ok(()),
    };
    Err(Failure::unavailable(format!("{silent} reported the state of pool {pool} yet: try again")))
}

/// Selects the nodes to work on. `failed` and the result say for each node whether the pool has failed there.
fn select_nodes(
    pool: &Name,
    is_shared: bool,
    mut failed: BTreeMap<Name, bool>,
    on: Option<&Name>,
) -> Result<BTreeMap<Name, bool>, Failure> {
    let (broken, working): (Vec<Name>, Vec<Name>) = failed.keys().cloned().partition(|node| failed[node]);
    let chosen = match (on, broken.as_slice()) {
        (Some(node), _) if !failed.contains_key(node) => {
            return Err(Failure::precondition(format!("pool {pool} is not on {node}, or that node is offline")));
        }
        (_, [_, ..]) if is_shared && !working.is_empty() => {
            return Err(Failure::precondition(format!(
                "the shared pool {pool} works on {}, so its data is not lost; see: acpctl pool show {pool}",
                listed(&working, NAMES_MAX)
            )));
        }
        _ if is_shared => None,
        (None, []) => None,
        (Some(node), _) | (None, [node]) => Some(node),
        (None, several) => {
            let several = listed(several, NAMES_MAX);
            return Err(Failure::invalid(format!("pool {pool} has failed on {several}: choose one with --on NODE")));
        }
    };
    failed.retain(|node, _has_failed| chosen.is_none_or(|chosen| chosen == node));
    Ok(failed)
}

/// A system that has lost data.
struct AffectedSystem {
    user: PoolUser,
    spec: SystemSpec,
    row: RecoveredSystem,
    /// Its lost disks.
    disks: Vec<Name>,
    backup: Option<Source>,
    /// Sentences about the snapshots that its restore leaves.
    snapshots: Vec<String>,
}

/// Collects what the pool has lost, and the backups of it.
struct Survey<'a> {
    copies: Copies<'a>,
    pool: Name,
    is_shared: bool,
    /// The shares in the pool.
    shares: BTreeMap<Name, (Object, ShareSpec)>,
    replicas: Vec<ReplicaStatus>,
    plan: Plan,
    /// Nodes on which the pool begins empty.
    resets: Vec<Name>,
    /// Marks of the shares with which no system may start until their files are back, by their names.
    lost_shares: BTreeMap<Name, LossMark>,
    /// Marks of the pool for its detached volumes.
    lost_volumes: Vec<LossMark>,
    /// Restores of detached volumes.
    volumes: Vec<Step>,
    /// Backups of shares and images, by their paths and nodes.
    data: BTreeMap<(String, Name), Source>,
    systems: Vec<AffectedSystem>,
}

impl<'a> Survey<'a> {
    async fn new(copies: Copies<'a>, pool: Name, is_shared: bool) -> Result<Self, Failure> {
        let objects = copies.acp.objects();
        let shares = objects.list(Kind::Share, Vec::new()).await?.into_iter().filter_map(|share| {
            let spec = share.spec_as::<ShareSpec>().ok().filter(|spec| spec.pool == pool && spec.path.is_none())?;
            Some((share.name.parse().ok()?, (share, spec)))
        });
        let shares = shares.collect();
        let replicas = objects.list(Kind::Replica, Vec::new()).await?.iter().filter_map(Object::status_as).collect();
        let (plan, resets, lost_shares, lost_volumes, volumes, data, systems) = Default::default();
        Ok(Self {
            copies,
            pool,
            is_shared,
            shares,
            replicas,
            plan,
            resets,
            lost_shares,
            lost_volumes,
            volumes,
            data,
            systems,
        })
    }

    /// Adds all shares of a node where the pool has failed, and elsewhere those that an earlier recovery has not restored.
    async fn add_lost_shares(&mut self, node: &Name, has_failed: bool) -> Result<(), Failure> {
        let lost = self.shares.iter().filter(|(_name, (share, _spec))| has_failed || is_lost_on(share, node));
        let names: Vec<Name> = lost.map(|(name, _share)| name.clone()).collect();
        for name in names {
            self.add_share(node, &name).await?;
            // Its restore can fail.
            if has_failed && self.share_backup(node, &name).is_some_and(|backup| !backup.is_empty) {
                self.mark_share(node, &name);
            }
        }
        Ok(())
    }

    /// Returns the backup from which the job restores the files that a node has in a share.
    fn share_backup(&self, node: &Name, share: &Name) -> Option<&Source> {
        let path = BackupKind::Share.path(share);
        let found =
            self.data.iter().find(|((known, there), _source)| *known == path && (self.is_shared || there == node));
        found.map(|(_place, source)| source)
    }

    fn mark_share(&mut self, node: &Name, name: &Name) {
        let mark = LossMark::of_share(&self.shares[name].0, (!self.is_shared).then_some(node));
        self.lost_shares.insert(name.clone(), mark);
    }

    /// Adds the detached volumes of a node where the pool has failed, or where an earlier recovery has not restored them all.
    async fn add_volumes(&mut self, pool: &Object, node: &Name, has_failed: bool) -> Result<(), Failure> {
        let objects = self.copies.acp.objects();
        let mark = LossMark::of_volumes(pool, &objects.get(Kind::Node, node.as_str()).await?);
        if !has_failed && !mark.was_set {
            return Ok(());
        }
        let targets = std::slice::from_ref(node);
        let loss =
            volumes::Loss { node, former_name: node.as_str(), pool: Some(&self.pool), is_reset: !has_failed, targets };
        let restores = volumes::plan(&self.copies, &loss, &mut self.plan).await?;
        // A repository that is not ready may have further volumes.
        let is_complete = objects.list(Kind::Repository, Vec::new()).await?.len() == self.copies.repositories.len();
        if restores.is_empty() && is_complete {
            if !mark.was_set {
                return Ok(());
            }
            self.plan.effects.push(format!("pool {} is no longer marked as lacking volumes of {node}", self.pool));
        }
        self.lost_volumes.extend((!mark.was_set).then(|| mark.clone()));
        self.volumes.extend(restores);
        self.volumes.extend(is_complete.then_some(Step::RecoverPool(PoolStep::FinishVolumes(mark))));
        Ok(())
    }

    /// Adds the files of a share on a node. Returns whether they are lost, although the share should have had a backup.
    async fn add_share(&mut self, node: &Name, name: &Name) -> Result<bool, Failure> {
        let is_here = |spec: &ShareSpec| spec.nodes.as_ref().is_none_or(|nodes| nodes.contains(node));
        let found = self.shares.get(name).filter(|(_share, spec)| spec.volume.is_none() && is_here(spec));
        let (Some((share, _spec)), path) = (found, BackupKind::Share.path(name)) else { return Ok(false) };
        if self.share_backup(node, name).is_some() {
            return Ok(false);
        }
        if let Some(source) = self.copies.of_share(node, share, node).await? {
            self.data.insert((path, node.clone()), source);
            return Ok(false);
        }
        let warning = format!("share {name} has no backup, and is empty on {node}");
        self.plan.warnings.extend((!self.plan.warnings.contains(&warning)).then_some(warning));
        Ok(!Notes::of(&share.spec).tags.0.keys().any(|tag| tag.as_str() == NO_BACKUP))
    }

    /// Adds the images that a system needs from the pool: all of them, or only those that its node reports as missing.
    async fn add_images(&mut self, spec: &SystemSpec, only_missing: bool) -> Result<(), Failure> {
        for name in spec.images_to_start() {
            let image = self.copies.acp.objects().get(Kind::Image, name.as_str()).await?;
            if image.spec_as::<ImageSpec>().is_ok_and(|image| image.pool == self.pool)
                && (!only_missing || is_missing_on(&image, &spec.node))
                && let Some(source) = self.copies.of(&spec.node, BackupKind::Image, &name).await?.into_iter().next()
            {
                self.data.insert((source.path(), spec.node.clone()), source);
            }
        }
        Ok(())
    }

    /// Lists the disks of a system whose volumes the pool lacks, or will lack after its reset.
    async fn lost_disks(&self, spec: &SystemSpec, has_failed: bool) -> Result<Vec<Name>, Failure> {
        let (mut lost, home) = (Vec::new(), self.copies.acp.on(Some(&spec.node)));
        for (name, (pool, volume)) in spec.disks.0.iter().filter_map(|(name, disk)| Some((name, disk.place()?))) {
            let path = format!("{pool}/{volume}");
            if *pool == self.pool && (has_failed || optional(home.objects().get(Kind::Volume, &path).await)?.is_none())
            {
                lost.push(name.clone());
            }
        }
        Ok(lost)
    }

    async fn add_system(&mut self, system: &Object, spec: SystemSpec, has_failed: bool) -> Result<(), Failure> {
        let (name, status) = (to_name(&system.name)?, system.status_as::<SystemStatus>());
        if status.as_ref().is_some_and(|status| status.state == SystemState::Deleting) {
            return Ok(());
        }
        let disks = self.lost_disks(&spec, has_failed).await?;
        let shares: Vec<Name> =
            spec.shares.0.keys().filter(|share| self.shares.contains_key(*share)).cloned().collect();
        self.add_images(&spec, !has_failed && disks.is_empty()).await?;
        // A share is only restored while none of its systems runs.
        let is_on =
            status.as_ref().is_some_and(|status| !matches!(status.state, SystemState::Stopped | SystemState::Failed));
        let is_in_the_way = |share: &Name| has_failed || (is_on && self.share_backup(&spec.node, share).is_some());
        if disks.is_empty() && !shares.iter().any(is_in_the_way) {
            return Ok(());
        }
        let (backup, mut problem) = match disks.is_empty() {
            true => (None, String::new()),
            false => self.choose_backup(system, &spec.node).await?,
        };
        for share in &shares {
            let lacks_backup = self.add_share(&spec.node, share).await?;
            if lacks_backup && problem.is_empty() {
                problem = lost_shares::without_backup(share.as_str(), true, &name);
            }
            if has_failed && lacks_backup {
                self.mark_share(&spec.node, share);
            }
        }
        let start = problem.is_empty() && status.as_ref().is_some_and(should_run);
        let source = backup.as_ref().map(|backup| RecoverySource {
            repository: Some(backup.repository.clone()),
            taken_ms: backup.taken_ms,
            restore_point: None,
        });
        let target = (disks.is_empty() || backup.is_some()).then(|| spec.node.clone());
        let row = RecoveredSystem { name: name.clone(), source, target, start, problem };
        let user = PoolUser { system: system.uid, name, node: spec.node.clone(), shares };
        let mut snapshots = Vec::new();
        if let Some(Source { repository, taken_ms, id, .. }) = &backup {
            let restored = System::read(self.copies.acp, &system.uid).await?;
            snapshots = PlannedSnapshots::default().add_restore(&restored, repository, *taken_ms, id).await?;
        }
        self.systems.push(AffectedSystem { user, spec, row, disks, backup, snapshots });
        Ok(())
    }

    /// Returns the newest backup of a system, or the reason why none is restored.
    async fn choose_backup(&self, system: &Object, node: &Name) -> Result<(Option<Source>, String), Failure> {
        let name = to_name(&system.name)?;
        let backup = self.copies.of(node, BackupKind::System, &name).await?.into_iter().next();
        let own = self.replicas.iter().filter(|replica| replica.system_uid == system.uid);
        let replica = own.filter_map(|replica| Some((replica.taken_ms?, &replica.node))).max();
        // The next transfer would replace the replica by the older data.
        let newer =
            replica.filter(|(taken_ms, _node)| backup.as_ref().is_none_or(|backup| backup.taken_ms < *taken_ms));
        let problem = match (newer, &backup) {
            (None, Some(_backup)) => return Ok((backup, String::new())),
            (None, None) => format!("it has no backup; to give it up: acpctl system delete {name}"),
            (Some((_taken_ms, holder)), _) => {
                let older = backup
                    .iter()
                    .map(|one| format!("; for the older backup: acpctl backup restore {}/{name}", one.repository));
                format!(
                    "its newest copy is the replica on {holder}; to continue from it, power off {node}, and then: acpctl \
                     recover node {node} --systems {name}{}",
                    older.collect::<String>()
                )
            }
        };
        Ok((None, problem))
    }

    fn finish(self, no_start: bool, advice: String) -> Procedure {
        let Self { pool, mut plan, resets, lost_shares, lost_volumes, volumes, data, mut systems, .. } = self;
        let mut marks: Vec<LossMark> = lost_shares.into_values().chain(lost_volumes).collect();
        let mut steps: Vec<PoolStep> = marks.iter().cloned().map(PoolStep::Mark).collect();
        marks.retain(|mark| !mark.was_set);
        for node in resets {
            // After the first reset, the marks are right in any case.
            steps.push(PoolStep::Reset { pool: pool.clone(), node, marks: std::mem::take(&mut marks) });
        }
        steps.extend(systems.iter().map(|one| PoolStep::Stop(one.user.clone())));
        for ((path, node), source) in data {
            plan.effects.push(format!("{path} gets the data of {} on {node}", WallTime(source.taken_ms)));
            steps.push(PoolStep::RestoreData { node, source });
        }
        for AffectedSystem { user, row, disks, backup, snapshots, .. } in &mut systems {
            row.start &= !no_start;
            let restored = backup.as_ref().map(|backup| {
                format!(", and gets the data of {} for disk {}", WallTime(backup.taken_ms), listed(disks, NAMES_MAX))
            });
            let start = if row.start { "; then it is started" } else { "" };
            plan.effects.push(format!("system {} is shut down{}{start}", row.name, restored.unwrap_or_default()));
            plan.effects.append(snapshots);
            plan.warnings.extend((!row.problem.is_empty()).then(|| format!("system {}: {}", row.name, row.problem)));
            steps.push(PoolStep::RestoreDisks {
                user: user.clone(),
                backup: backup.clone(),
                problem: row.problem.clone(),
            });
        }
        steps.extend(start_order(&systems).into_iter().map(PoolStep::Start));
        let mut steps: Vec<Step> = steps.into_iter().map(Step::RecoverPool).chain(volumes).collect();
        steps.extend((!steps.is_empty()).then_some(Step::FinishRecovery(advice)));
        let objects = systems.iter().map(|one| one.user.system).collect();
        let details = RecoveryPlan { systems: systems.into_iter().map(|one| one.row).collect() };
        let plan =
            plan.with_details::<RecoverPool>(&details).without_checking("the new disk, and the data in the backups");
        Procedure { verb: "pool-recover", object: (Kind::Pool, pool.to_string()), objects, steps, undone: None, plan }
    }
}

/// Returns whether a system is meant to run, or an earlier recovery has left it off.
fn should_run(status: &SystemStatus) -> bool {
    let is_of_a_job =
        |request: &PowerRequest| request.intent == PowerIntent::On && procedure_of(&request.request_id).is_some();
    let is_left_off = status.phase != Some(Phase::Completed) && status.last_request.as_ref().is_some_and(is_of_a_job);
    status.intent == PowerIntent::On || is_left_off
}

/// Returns whether a node reports that it lacks the file of an image.
fn is_missing_on(image: &Object, node: &Name) -> bool {
    let own = image.slots.iter().filter(|slot| slot.facet == Facet::Status && slot.node() == Some(node.as_str()));
    own.filter_map(|slot| serde_json::from_value::<ImageStatus>(slot.data.clone()).ok()).any(|status| !status.present)
}

/// Lists the systems to start, each after its dependencies.
fn start_order(systems: &[AffectedSystem]) -> Vec<PoolUser> {
    let (mut open, mut order) = (Vec::from_iter(systems.iter().filter(|one| one.row.start)), Vec::new());
    while !open.is_empty() {
        let waiting: BTreeSet<&Name> = open.iter().map(|one| &one.row.name).collect();
        let is_free =
            |one: &&AffectedSystem| one.spec.container.depends_on.0.keys().all(|other| !waiting.contains(other));
        let next = open.iter().position(is_free).unwrap_or_default();
        order.push(open.remove(next).user.clone());
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_whose_state_is_unknown_does_not_count_as_complete() {
        let [pool, n1, n2] = ["bulk", "n1", "n2"].map(|text| text.parse::<Name>().expect("a name"));
        let reported = BTreeMap::from([(n1.clone(), false)]);
        assert!(check_reported(&pool, &BTreeMap::new(), &[]).is_err());
        assert!(
            check_reported(&pool, &reported, &[n2]).is_err_and(|failure| failure.message.starts_with("n2 has not"))
        );
        assert!(check_reported(&pool, &reported, &[n1]).is_ok());
    }

    #[test]
    fn only_a_node_that_is_meant_gives_up_its_data() {
        let name = |text: &str| -> Name { text.parse().expect("a name") };
        let select = |is_shared, failed: [bool; 2], on: Option<&str>| {
            let states = [name("n1"), name("n2")].into_iter().zip(failed).collect();
            let nodes = select_nodes(&name("bulk"), is_shared, states, on.map(name).as_ref()).ok()?;
            Some(
                nodes
                    .into_iter()
                    .filter(|(_node, has_failed)| *has_failed)
                    .map(|(node, _)| node.to_string())
                    .collect::<String>(),
            )
        };
        assert_eq!(select(false, [false, true], None).as_deref(), Some("n2"));
        assert_eq!(select(false, [false, true], Some("n1")).as_deref(), Some(""));
        assert_eq!(select(false, [true, true], None), None);
        assert_eq!(select(false, [true, true], Some("n1")).as_deref(), Some("n1"));
        assert_eq!(select(false, [true, true], Some("n9")), None);
        assert_eq!(select(true, [false, true], Some("n2")), None, "n1 still has the data");
        assert_eq!(select(true, [true, true], Some("n2")).as_deref(), Some("n1n2"));
    }
}
