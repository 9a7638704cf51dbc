//! Systems that have replicas on other nodes: which data a migration can skip, and what happens here after a failover.
//!
//! The backup service transfers replicas, and the storage service keeps them.

use std::time::Duration;

use acp_base::{Code, Failure, Name, Uid};
use acp_client::conditions;
use acp_io_rpc::{Client, while_passing};
use acp_wire_api::{
    Empty,
    backup::{CheckNotTakenOver, CheckNotTakenOverRequest},
    cluster::{Get, GetRequest, GetStatus, ListRequest},
    hub::GetQuorum,
    storage::{FrozenLayer, LeaveReplica, LeaveReplicaRequest, VolumeRequest},
};
use acp_wire_model::{
    Kind,
    replica::ReplicaPart,
    schedule::ScheduleSpec,
    snapshot::Label,
    system::{DiskSpec, SystemSpec},
};
use tokio::time::{Instant, timeout};

use crate::guest::{disks, opening::OpenDisk, subject::Subject};

/// Time for which superseded disks are tried to be renamed, and the pause between two attempts. The node has just started.
const SUPERSEDE_MAX: Duration = Duration::from_secs(600);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Maximum time that a start waits for the list of schedules.
const SCHEDULES_MAX: Duration = Duration::from_secs(2);

/// Stands for the backups of a system in the list of the nodes with its replicas. Any node can continue from them.
pub(crate) const BACKUPS: Uid = Uid::from_u128(0);

/// The copies of a system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Copies {
    OnlyBackups,
    /// Replicas, and perhaps also backups.
    Replicas,
}

/// Returns the copies that a start has to consider. Backups only count until the system has run, because a takeover needs
/// this node to be off. So a guest that crashes is restarted without a quorum.
pub(crate) fn to_check(copies: &[Uid], was_running: bool) -> Vec<Uid> {
    copies.iter().copied().filter(|copy| !was_running || *copy != BACKUPS).collect()
}

/// Lets a system with a replica or a backup start by itself only if it is still on this node. While this node was off, an
/// operator may have started it from that copy. A quorum can confirm that; for backups, so can their repositories.
pub(crate) async fn check_not_promoted(client: &Client, system: &Subject, disks: &[OpenDisk]) -> Result<(), Failure> {
    let name = &system.name;
    let in_doubt = |place: &str, reason: &str| {
        Failure::unavailable(format!(
            "it may be running {place}, and {reason}; if it is not: acpctl system start {name}"
        ))
    };
    let unconfirmed =
        |place: &str, failure: Failure| in_doubt(place, &format!("the cluster cannot be asked ({})", failure.message));
    if system.spec.floating {
        // The lease says where it runs, if the log that has granted the lease is still the cluster's.
        return check_no_takeover(client).await.map_err(|failure| unconfirmed("on another node", failure));
    }
    let from_copy = "from its replica or backup on another node";
    let Some(copies) = copies(client, system, disks).await.map_err(|failure| unconfirmed(from_copy, failure))? else {
        return Ok(());
    };
    let has_left = async {
        check_no_takeover(client).await?;
        disks::are_others(client, system.uid).await
    };
    match has_left.await {
        Ok(false) => Ok(()),
        Ok(true) => Err(Failure::unavailable(format!("system {name} is on another node by now"))),
        // The takeover of a system without volumes fetches nothing, and so leaves no record in a repository.
        Err(failure) if copies == Copies::Replicas || !system.spec.has_volumes() => {
            Err(unconfirmed(from_copy, failure))
        }
        Err(_no_quorum) => {
            let request = CheckNotTakenOverRequest { system: system.uid };
            let checked = client.service("backup").call::<CheckNotTakenOver>(request).await;
            let reason = |failure: Failure| format!("no quorum can confirm its node: {}", failure.message);
            checked.map(drop).map_err(|failure| in_doubt("on another node", &reason(failure)))
        }
    }
}

/// Checks that the learner of a cluster with one voter has not taken over. The voter is a quorum by itself, so after its
/// boot it would confirm an obsolete log. A learner answers the voter only in the same epoch.
async fn check_no_takeover(client: &Client) -> Result<(), Failure> {
    let database = client.service("cluster").call::<GetStatus>(Empty {}).await?;
    let Some(learner) = database.learner else { return Ok(()) };
    let quorum = client.own("hub").call::<GetQuorum>(Empty {}).await?;
    let has_answered =
        quorum.voters.iter().any(|voter| voter.name == learner.as_str() && voter.contact_age_ms.is_some());
    if has_answered && quorum.epoch == database.epoch {
        return Ok(());
    }
    Err(Failure::unavailable(format!("{learner} may have taken over, and has not answered since this node started")))
}

/// Lists the nodes that may have a replica after a migration. If the target has one, the source keeps one in its place.
pub(crate) fn after_migration(system: &Subject, source: Option<Uid>, target: Option<Uid>) -> Vec<Uid> {
    let mut nodes = system.replicas.clone();
    nodes.retain(|node| Some(*node) != target);
    // A migration removes the mark of a promotion from the spec.
    let source_keeps_one = nodes.len() < system.replicas.len() || is_promoted(&system.spec);
    nodes.extend(source.filter(|_source| source_keeps_one));
    nodes
}

/// Whether the system has continued from a replica. Its old node had the list of other replicas, and keeps one itself.
fn is_promoted(spec: &SystemSpec) -> bool {
    spec.disks.0.values().any(|disk| {
        let origin = disk.snapshot.as_ref().filter(|origin| origin.replica().is_some());
        origin.is_some_and(|origin| Some(&origin.volume) == disk.volume.as_ref())
    })
}

/// Returns the copies from which another node may continue a system.
async fn copies(client: &Client, system: &Subject, disks: &[OpenDisk]) -> Result<Option<Copies>, Failure> {
    if may_have_replica(client, system, disks).await? {
        return Ok(Some(Copies::Replicas));
    }
    let request =
        ListRequest { kind: Some(Kind::Repository), selectors: Vec::new(), min_index: None, local: Some(true) };
    let has_backups = system.replicas.contains(&BACKUPS) && !client.service("cluster").list(request).await?.is_empty();
    Ok(has_backups.then_some(Copies::OnlyBackups))
}

/// Returns whether another node may have a replica: by the record, the restore points, a promotion, or a schedule.
async fn may_have_replica(client: &Client, system: &Subject, disks: &[OpenDisk]) -> Result<bool, Failure> {
    if is_promoted(&system.spec) {
        return Ok(true);
    }
    let cluster = client.service("cluster");
    let list =
        |kind, selectors| cluster.list(ListRequest { kind: Some(kind), selectors, min_index: None, local: Some(true) });
    let nodes = system.replicas.iter().filter(|node| **node != BACKUPS);
    for base in nodes.chain(disks.iter().flat_map(|disk| &disk.bases)) {
        match cluster.call::<Get>(GetRequest { local: Some(true), ..GetRequest::of(Kind::Node, *base) }).await {
            Ok(_node) => return Ok(true),
            Err(failure) if failure.code == Code::NotFound => {}
            Err(failure) => return Err(failure),
        }
    }
    // Other systems must be able to start while the cluster service restarts.
    let schedules =
        timeout(SCHEDULES_MAX, list(Kind::Schedule, Vec::new())).await.ok().and_then(Result::ok).unwrap_or_default();
    let specs = schedules.iter().filter_map(|schedule| schedule.spec_as::<ScheduleSpec>().ok());
    for spec in specs.filter(|spec| spec.replicate.is_some() && !system.spec.is_container()) {
        let mut selectors = conditions(Kind::System, &spec.filter())?;
        selectors.extend(conditions(Kind::System, system.name.as_str())?);
        if !list(Kind::System, selectors).await?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Renames the volumes of a pinned system that continues from a replica on another node, so that it can return later. Does
/// nothing if the system was deleted.
pub(crate) async fn supersede(client: Client, system: Uid, spec: SystemSpec) {
    let places = spec.disks.0.values().filter_map(DiskSpec::place);
    let superseded: Vec<_> =
        places.map(|(pool, volume)| VolumeRequest { pool: pool.clone(), volume: volume.clone() }).collect();
    let storage = client.service("storage");
    let leave = || async {
        let request = GetRequest { local: Some(true), ..GetRequest::of(Kind::System, system) };
        client.service("cluster").call::<Get>(request).await?;
        let left = storage.call::<LeaveReplica>(LeaveReplicaRequest { system, superseded: superseded.clone() }).await;
        // A pool may not be ready yet.
        left.map_err(|failure| Failure::unavailable(failure.message))
    };
    match while_passing(Instant::now() + SUPERSEDE_MAX, RETRY_PAUSE, "storage to rename superseded disks", leave).await
    {
        Err(failure) if failure.code != Code::NotFound => {
            tracing::warn!(%system, %failure, "cannot rename the disks of a system that continues on another node");
        }
        Ok(_) | Err(_) => {}
    }
}

/// Returns the position of the layer from which a migration can continue: the state of the replica on the target, if that also
/// has all older snapshots. `labels` describes the layers of the disk from the top down.
pub(crate) fn base(labels: &[Option<Label>], volume: &Name, there: &[FrozenLayer]) -> Option<usize> {
    let part = |label: &Label| {
        let is_it = |layer: &&FrozenLayer| layer.volume == *volume && layer.label.restore_point == label.restore_point;
        there.iter().find(is_it).and_then(|layer| layer.label.replica)
    };
    let at = labels.iter().position(|label| label.as_ref().and_then(part) == Some(ReplicaPart::Newest))?;
    let mut snapshots = labels[at..].iter().flatten().filter(|label| label.snapshot.is_some());
    snapshots.all(|label| part(label).is_some()).then_some(at)
}

#[cfg(test)]
mod tests {
    use acp_base::ByteSize;

    use super::*;

    #[test]
    fn a_migration_continues_from_the_replica_only_if_no_snapshot_is_lost() {
        let volume: Name = "web-root".parse().expect("a name");
        let layer = |name: &str, part| {
            let label = Label { replica: Some(part), ..Label::for_test(name) };
            FrozenLayer { pool: Uid::from_u128(1), volume: volume.clone(), size_bytes: ByteSize(1), label, depth: None }
        };
        let labels = [None, Some("later"), Some("base"), None, Some("early")].map(|name| name.map(Label::for_test));
        let (newest, early) = (layer("base", ReplicaPart::Newest), layer("early", ReplicaPart::Older));
        assert_eq!(base(&labels, &volume, &[newest.clone(), early.clone()]), Some(2));
        assert_eq!(base(&labels, &volume, &[newest]), None, "the target lacks a snapshot");
        assert_eq!(base(&labels, &volume, &[layer("base", ReplicaPart::Incomplete), early]), None);
    }
}
