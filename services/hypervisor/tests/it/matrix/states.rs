//! The states of the matrix, and the steps that bring a system into them.

use acp_base::{Name, Uid};
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::hypervisor::{PauseSystem, ResumeSystem, StartSystem, StopSystem};
use acp_wire_model::{Kind, deletion::DeletionChange, entry::Action, merge, object::Facet, system::SystemState};
use serde_json::json;

use crate::{
    LIMIT,
    node::{Node, other_spec},
};

/// Name of the pool to which disks move.
pub(super) const OTHER_POOL: &str = "shelf";

/// Properties that a system has besides its two disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    Plain,
    /// Protection against deletion, and two snapshots: `both` has both disks, and `only-root` has one.
    Protected,
    /// The same snapshots, and a share that the system writes to.
    Share,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Power {
    Stopped,
    Running,
    Paused,
    InRecycleBin,
}

impl Power {
    pub(super) const ALL: [Self; 4] = [Self::Stopped, Self::Running, Self::Paused, Self::InRecycleBin];
}

#[derive(Clone, Copy, Debug)]
pub(super) struct State {
    pub(super) setup: Setup,
    pub(super) power: Power,
}

impl State {
    pub(super) fn exists(self) -> bool {
        self.power != Power::InRecycleBin
    }

    pub(super) fn has_guest(self) -> bool {
        matches!(self.power, Power::Running | Power::Paused)
    }

    pub(super) fn has_snapshots(self) -> bool {
        self.exists() && self.setup != Setup::Plain
    }

    pub(super) fn can_be_deleted(self) -> bool {
        self.exists() && self.setup != Setup::Protected
    }

    /// Creates a system that is off.
    pub(super) async fn create(self, node: &Node, name: &str) -> Uid {
        let volumes = [format!("{name}-root"), format!("{name}-data")];
        let mut spec = other_spec(name);
        let data = json!({ "slot": 2, "pool": "default", "volume": volumes[1], "size_bytes": 64 << 20 });
        merge(&mut spec, &json!({ "disks": { "data": data } }));
        if self.setup == Setup::Share {
            merge(&mut spec, &json!({ "shares": { "docs": {} } }));
        }
        let uid = node.declare(name.parse().expect("a name"), spec);
        node.wait_for_spec_and(uid, |status| status.state == SystemState::Stopped).await;
        if self.has_snapshots() {
            node.add_snapshot(uid, "both", &[&volumes[0], &volumes[1]], None);
            node.add_snapshot(uid, "only-root", &[&volumes[0]], None);
        }
        if !self.exists() {
            order_deletion(node, uid, DeletionChange::Trash);
        } else if self.setup == Setup::Protected {
            order_deletion(node, uid, DeletionChange::Protect);
        }
        uid
    }

    /// Brings a system into the power state, unless an earlier round has deleted it or moved it away.
    pub(super) async fn enter(self, node: &Node, uid: Uid) {
        let Some(record) = node.world.cluster.save().get(uid).cloned() else { return };
        if let Some(deletion) = &record.runtime.deleted {
            return wait_until_unknown(node, &deletion.name).await;
        }
        if !node.has_report(uid, Facet::Status) {
            return;
        }
        let name = record.name.clone();
        report_snapshots(node, uid, &name);
        let started = match self.has_guest() {
            true => node.call::<StartSystem>(name.clone().into()).await,
            false => node.call::<StopSystem>(name.clone().into()).await,
        };
        if let Some(job) = started.expect("it is accepted").job {
            node.wait_for_job(job).await.expect("it succeeds");
        }
        let wanted = match self.power {
            Power::Running => {
                node.call::<ResumeSystem>(name.into()).await.expect("it has a guest");
                SystemState::Running
            }
            Power::Paused => {
                node.call::<PauseSystem>(name.into()).await.expect("it has a guest");
                SystemState::Paused
            }
            Power::Stopped | Power::InRecycleBin => SystemState::Stopped,
        };
        node.wait_for_spec_and(uid, |status| status.state == wanted && status.job.is_none()).await;
    }
}

/// Starts a node with a second pool, and a share that other nodes have too.
pub(super) async fn start_node() -> Node {
    let node = Node::start().await;
    node.world.change(|state| state.guests_listen = true);
    node.world.cluster.declare(Kind::Pool, OTHER_POOL, json!({ "driver": "directory", "source": "/srv/shelf" }));
    node.world.cluster.declare(
        Kind::Pool,
        "nas",
        json!({ "driver": "directory", "source": "/srv/nas", "shared": true }),
    );
    node.world.cluster.declare(Kind::Share, "docs", json!({ "pool": "nas" }));
    node.wait_for_accelerator().await;
    node
}

/// Powers a system off, so that the next one has its memory.
pub(super) async fn release(node: &Node, uid: Uid) {
    State { setup: Setup::Plain, power: Power::Stopped }.enter(node, uid).await;
}

/// Waits until the hypervisor has learned that a system is in the recycle bin.
async fn wait_until_unknown(node: &Node, name: &Name) {
    let hypervisor = node.client.service("hypervisor");
    let look = async || seen(hypervisor.plan::<StopSystem>(name.clone().into()).await, Result::is_err);
    drop(wait_for_async("the deletion to arrive", LIMIT, look).await.expect("it arrives"));
}

/// Reports the snapshots that earlier rounds have taken, as the storage service does.
fn report_snapshots(node: &Node, uid: Uid, name: &Name) {
    let taken = node.world.lock().snapshots.clone();
    for (_system, snapshot) in taken.iter().filter(|(system, _snapshot)| *system == uid) {
        if node.world.cluster.find(Kind::Snapshot, &format!("{name}/{snapshot}")).is_none() {
            node.add_snapshot(uid, snapshot, &[&format!("{name}-root"), &format!("{name}-data")], None);
        }
    }
}

fn order_deletion(node: &Node, uid: Uid, change: DeletionChange) {
    node.world.cluster.order(Action::Deletion { kind: Kind::System, uid, volume: None, change }).expect("it is off");
}
