//! The observable state of a system, and the state that a plan promises.

use std::collections::BTreeSet;

use acp_base::Uid;
use acp_wire_api::{cluster::Trash, plan::Plan};
use acp_wire_model::{
    object::Facet,
    system::{SystemSpec, SystemState, SystemStatus},
};

use crate::{fakes::target, node::Node};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Here,
    OtherNode,
    RecycleBin,
    Purged,
}

/// Everything that an operation can change, or leave behind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Facts {
    place: Place,
    /// Absent if the node reports nothing about the system.
    state: Option<SystemState>,
    has_job: bool,
    has_record: bool,
    /// Whether the framework has any unit of the system.
    has_units: bool,
    /// Number of QEMU processes that were started for the system.
    processes: usize,
    /// Number of resets.
    resets: usize,
    /// Volumes in the pools, as `POOL/VOLUME`.
    volumes: BTreeSet<String>,
    /// Snapshots that the hypervisor has taken.
    snapshots: BTreeSet<String>,
    /// Reverts in their order, as `POOL/VOLUME to SNAPSHOT`.
    reverts: Vec<String>,
}

impl Facts {
    pub(super) fn read(node: &Node, uid: Uid, name: &str) -> Self {
        let home = || node.system(uid).spec_as::<SystemSpec>().expect("the spec of a system").node;
        let place = match node.world.cluster.save().get(uid) {
            None => Place::Purged,
            Some(record) if record.is_deleted() => Place::RecycleBin,
            Some(_record) if home().as_str() == target::NODE => Place::OtherNode,
            Some(_record) => Place::Here,
        };
        let report = node.world.cluster.report(uid, Facet::Status);
        let status: Option<SystemStatus> = report.map(|value| serde_json::from_value(value).expect("a status"));
        let instance = uid.simple();
        let has_units = node.world.framework().units().keys().any(|unit| unit.contains(&instance));
        let own_prefix = format!("/{name}-");
        let world = node.world.lock();
        let reverts = world.calls.iter().filter_map(|call| call.strip_prefix("FreezeVolume "));
        Self {
            place,
            state: status.as_ref().map(|status| status.state),
            has_job: status.is_some_and(|status| status.job.is_some()),
            has_record: node.record(uid).exists(),
            has_units,
            processes: world.spawned.iter().filter(|unit| unit.template == "qemu" && unit.instance == instance).count(),
            resets: world.calls.iter().filter(|call| *call == "Reset").count(),
            volumes: world.volumes.iter().filter(|volume| volume.contains(&own_prefix)).cloned().collect(),
            snapshots: world.snapshots.iter().filter(|(of, _)| *of == uid).map(|(_, name)| name.clone()).collect(),
            reverts: reverts
                .filter(|call| call.contains(&own_prefix) && call.contains(" to "))
                .map(Into::into)
                .collect(),
        }
    }

    /// Returns the facts after all effects of a plan. Fails for a sentence that it does not know.
    pub(super) fn after(mut self, plan: &Plan, name: &str) -> Result<Self, String> {
        for sentence in &plan.effects {
            let words: Vec<&str> = sentence.split([' ', ';', ',']).filter(|word| !word.is_empty()).collect();
            match words[..] {
                ["system", _, "is", "started" | "restarted"]
                | ["system", _, "is", "powered", "off", "and", "started", "again"] => self.boot(),
                ["system", _, "is", "powered", "off", ..] | ["system", _, "is", "asked", "to", "shut", "down"] => {
                    self.power_off();
                }
                ["system", _, "is", "reset"] => self.resets += 1,
                ["system", _, "is", "paused"] => self.state = Some(SystemState::Paused),
                ["system", _, "is", "resumed"] => self.state = Some(SystemState::Running),
                ["snapshot", path, "is", "taken"] => {
                    self.snapshots.insert(path.replace(&format!("{name}/"), ""));
                }
                ["system", _, "is", "reverted", "to", "snapshot", snapshot, .., kept] => {
                    self.revert(plan, name, &["root", "data"], snapshot, kept);
                }
                ["disk", disk, "of", "system", _, "is", "reverted", "to", "snapshot", snapshot, .., kept] => {
                    self.revert(plan, name, &[disk], snapshot, kept);
                }
                ["disk", disk, "of", "system", _, "is", "moved", "to", "pool", pool] => {
                    let volume = format!("/{name}-{disk}");
                    self.volumes.retain(|other| !other.ends_with(&volume));
                    self.volumes.insert(format!("{pool}{volume}"));
                }
                ["system", _, "can", "go", "to", target::NODE, "as", "it", "is", "off", ..] => {
                    // A QEMU reads the disks, and does not run the guest.
                    self.processes += 1;
                    self.leave(Place::OtherNode);
                }
                ["system", _, "can", "go", "to", target::NODE, "while", "it", "runs", ..] => {
                    self.leave(Place::OtherNode)
                }
                _ => return Err(format!("the matrix does not know the effect {sentence:?}")),
            }
        }
        // The fake cluster describes a deletion only by its details.
        match plan.details::<Trash>().map(|retention| retention.keep_ms) {
            Ok(0) => self.leave(Place::Purged),
            Ok(_keep_ms) => self.place = Place::RecycleBin,
            Err(_other_method) => {}
        }
        Ok(self)
    }

    fn boot(&mut self) {
        self.state = Some(SystemState::Running);
        self.has_units = true;
        self.processes += 1;
    }

    fn power_off(&mut self) {
        self.state = Some(SystemState::Stopped);
        self.has_units = false;
    }

    /// Reverts these disks, except those of which the plan warns that they stay.
    fn revert(&mut self, plan: &Plan, name: &str, disks: &[&str], snapshot: &str, kept: &str) {
        for disk in ["data", "root"].iter().filter(|disk| disks.contains(disk)) {
            let volume = format!("default/{name}-{disk}");
            if !plan.warnings.iter().any(|warning| warning.starts_with(&format!("{volume} is not part of"))) {
                self.reverts.push(format!("{volume} to {snapshot}"));
            }
        }
        self.snapshots.insert(kept.to_owned());
    }

    fn leave(&mut self, place: Place) {
        self.place = place;
        self.state = None;
        self.has_record = false;
        self.has_units = false;
        self.volumes.clear();
    }
}
