//! Housekeeping for projects, while this node leads the log: records the space that no spec has, and deletes old proposals.

use std::collections::BTreeMap;

use acp_base::{Failure, Name};
use acp_core_cdb::{Spec, State, View};
use acp_io_daemon::wall_now;
use acp_wire_model::{Kind, entry::Action};

use crate::{failover::order, tenancy::place, upgrade::Upgrader};

/// Time for which space stays reserved for a volume that no node reports and no job writes, in milliseconds.
const RESERVED_MS: u64 = 60_000;

/// Step in which snapshots and replicas are counted. They grow all the time, and each change is an entry of the log.
const STEP_BYTES: u64 = 256 << 20;

/// Makes the entries that are due.
pub(crate) async fn round(leader: &Upgrader) -> Result<(), Failure> {
    let (node, now_ms) = (&leader.node, wall_now().0);
    let has_quota = |state: &State| state.objects(Kind::Project).any(|project| project.value["disk_bytes"].is_u64());
    let views = match node.database.look(has_quota).await? {
        true => node.database.list(vec![Kind::Volume, Kind::Snapshot, Kind::Replica, Kind::Job]).await?.0,
        false => Vec::new(),
    };
    let due = node.database.look(move |state| due(state, &views, now_ms)).await?;
    if due.is_empty() || !leader.leads().await {
        return Ok(());
    }
    for action in due {
        order(&node.specs.proposals, &node.database, (format!("cluster@{}", node.here()), String::new()), &action)
            .await?;
    }
    Ok(())
}

fn due(state: &State, views: &[View], now_ms: u64) -> Vec<Action> {
    let old = state
        .objects(Kind::Proposal)
        .filter(|one| matches!(&one.spec, Spec::Proposal(spec) if spec.until_ms <= now_ms));
    let mut due: Vec<Action> = old.map(|one| Action::Delete { kind: Kind::Proposal, uid: one.uid }).collect();
    let (mut measured, mut busy) = (BTreeMap::<(String, String), u64>::new(), Vec::new());
    for (view, status) in views.iter().filter_map(|view| Some((view, view.status()?.data.to_value()))) {
        let Some(place) = place(state, view.kind, &view.name) else {
            busy.extend(status["object_name"].as_str().filter(|_| status["state"] == "running").map(str::to_owned));
            continue;
        };
        let (key, bytes) = match view.kind {
            Kind::Volume => {
                let disks = place
                    .owner
                    .and_then(|system| system.value["disks"].as_object())
                    .into_iter()
                    .flat_map(|disks| disks.values());
                let declared = disks
                    .filter(|disk| disk["volume"] == status["volume"])
                    .find_map(|disk| disk["size_bytes"].as_u64());
                (
                    view.name.to_string(),
                    status["size_bytes"].as_u64().unwrap_or_default().saturating_sub(declared.unwrap_or_default()),
                )
            }
            kind => (kind.to_string(), status["allocated_bytes"].as_u64().unwrap_or_default()),
        };
        *measured.entry((place.project, key)).or_default() += bytes;
    }
    measured
        .iter_mut()
        .filter(|((_project, key), _bytes)| !key.contains('/'))
        .for_each(|(_key, bytes)| *bytes -= *bytes % STEP_BYTES);
    let bin = state.trash();
    for project in state.objects(Kind::Project) {
        let (name, quota): (&Name, _) = (&project.name, project.value["disk_bytes"].as_u64());
        let own = measured.iter().filter(|((project, _key), _bytes)| quota.is_some() && project == name.as_str());
        let mut volumes: BTreeMap<String, u64> = own.map(|((_project, key), bytes)| (key.clone(), *bytes)).collect();
        let known: BTreeMap<_, _> = state.reservations(name.as_str()).collect();
        for (key, one) in &known {
            let is_awaited = one.requested_ms.is_some_and(|at_ms| now_ms < at_ms + RESERVED_MS || busy.contains(key));
            match volumes.get(*key) {
                // An enlargement may not be reported yet.
                reported if is_awaited && reported.is_none_or(|bytes| (1..one.bytes).contains(bytes)) => {
                    volumes.remove(*key)
                }
                Some(_bytes) => None,
                None if bin.iter().any(|entry| entry.name == **key) => None,
                None => volumes.insert((*key).clone(), 0),
            };
        }
        volumes.retain(|key, bytes| {
            known.get(key).map_or(*bytes > 0, |one| one.bytes != *bytes || one.requested_ms.is_some())
        });
        due.extend((!volumes.is_empty()).then(|| Action::Reserve {
            project: name.clone(),
            volumes,
            is_measured: true,
        }));
    }
    due
}
