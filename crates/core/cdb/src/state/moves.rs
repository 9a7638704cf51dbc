//! The entry `Move`, which assigns a system to another node.
//!
//! **Invariant**: one entry changes both the node and the lease of a system, and only if neither has changed since the
//! move was decided.

use std::sync::Arc;

use acp_base::{Code, Name, Uid};
use acp_wire_model::{Kind, entry::NodeVerdict, snapshot::FrozenVolume};
use serde_json::{Value, json};

use super::{EntryEffects, Record, State};
use crate::{
    admit::{self, Subject},
    patch::keep_unknown,
    refusal::Refusal,
    spec::Spec,
};

impl State {
    pub(super) fn move_system(
        &mut self,
        system: Uid,
        (from, to): (Uid, Uid),
        version: u64,
        term: Option<u64>,
        replica: Option<Uid>,
        is_migration: bool,
    ) -> Result<EntryEffects, Refusal> {
        let old = Arc::clone(self.present(Kind::System, system)?);
        let (source, target) = (self.node_of(from)?.name.clone(), self.node_of(to)?.name.clone());
        if old.version != version {
            let (object, now) = (self.describe(system), old.version);
            return Err(Refusal::new(
                Code::Conflict,
                format!("{object} is at version {now}, not {version}: read it again"),
            ));
        }
        if !old.nodes.is_only(&source) {
            let (object, there) = (self.describe(system), &old.nodes);
            return Err(Refusal::precondition(format!("{object} is on node {there}, not on {source}")));
        }
        let is_leased = self.gives_lease(system, from, term)?;
        let mut asked = self.moved(&old, &target);
        if let Some(restore_point) = replica {
            self.check_promotion(system, (from, to), (&source, &target))?;
            use_replica(&mut asked, restore_point);
        }
        let spec = Spec::read(Kind::System, &asked)?;
        let moved = |value, spec| Record {
            runtime: old.runtime.clone(),
            ..Record::new(Kind::System, old.name.clone(), system, version, value, spec)
        };
        if from == to {
            // The spec stays valid even if the objects that it refers to have changed. A guest may be waiting for this
            // entry.
            return Ok(self.put(moved(asked, spec)));
        }
        // Only the node changes; addresses and slots are kept.
        let mut new = self.admitted(&super::judge::Request::change(&old, None), |state| {
            let spec = admit::admit(state, Subject { uid: system, name: &old.name, old: Some(&spec) }, spec.clone())?;
            let mut new = moved(keep_unknown(asked, spec.to_value()), spec);
            if let Spec::System(before) = &old.spec {
                admit::mirror::follow_move(state, before, &mut new, is_migration)?;
            }
            Ok(new)
        })?;
        if is_leased {
            self.give_lease(system, to);
        } else if old.runtime.is_on() {
            self.note_start_elsewhere(system);
        }
        if replica.is_some() && matches!(&old.spec, Spec::System(spec) if !spec.is_container()) {
            // The disks go back in time. The step is larger than the number of reverts that the lost node may not have reported.
            new.runtime.disk_generation = Some(new.runtime.disk_generation.unwrap_or_default() + (1 << 32));
        }
        if !is_migration {
            new.runtime.power = new.runtime.power.map(|power| self.in_epoch(power.after_failover()));
        }
        Ok(self.put(new))
    }

    /// Checks that a system may continue from a replica: it is pinned, and its node does not respond.
    fn check_promotion(&self, system: Uid, (from, to): (Uid, Uid), names: (&Name, &Name)) -> Result<(), Refusal> {
        let ((source, target), object) = (names, self.describe(system));
        let reason = if from == to {
            format!("{object} is on {target} already")
        } else if self.floats(system) {
            format!("{object} is floating, and fails over by itself")
        } else if matches!(self.verdict(from), NodeVerdict::Online | NodeVerdict::Isolated) {
            let name = self.get(system).map(|record| record.name.to_string()).unwrap_or_default();
            format!("node {source} is online; to switch over without losing data: acpctl system move {name} {target}")
        } else {
            return Ok(());
        };
        Err(Refusal::precondition(reason))
    }

    /// Returns the version of the spec with which a system left its previous node, or 0 if it has always been on the
    /// same one. A `Move` is valid for one version, so this tells which `Move` brought the system to its node, and
    /// whether it has been elsewhere since some version.
    pub fn moved_at_version(&self, system: Uid) -> u64 {
        self.header.left.get(&system).copied().unwrap_or_default()
    }

    /// Records that a system leaves its node, if its new spec names another one. When a node is renamed, the specs of
    /// its systems change as well, but the systems do not leave. Those specs are inserted without [`Self::put`].
    pub(super) fn note_departure(&mut self, system: Uid, new: &Spec) {
        let Some(old) = self.get(system) else { return };
        if let (Spec::System(before), Spec::System(after)) = (&old.spec, new)
            && before.node != after.node
        {
            let version = old.version;
            self.header.left.insert(system, version);
        }
    }

    /// Whether a system is floating. It needs a lease to run then.
    pub(super) fn floats(&self, system: Uid) -> bool {
        self.get(system).is_some_and(|record| matches!(&record.spec, Spec::System(spec) if spec.floating))
    }

    /// Whether the node `from` holds the lease and hands it over. Fails if the lease was granted to another node or has
    /// a new term since the move was decided.
    fn gives_lease(&self, system: Uid, from: Uid, term: Option<u64>) -> Result<bool, Refusal> {
        let Some(lease) = self.lease(system).filter(|_| self.floats(system)) else { return Ok(false) };
        let is_as_known = term == Some(lease.term) && lease.holder.is_none_or(|holder| holder == from);
        if !is_as_known {
            let (object, term) = (self.describe(system), lease.term);
            let who = lease.holder.map_or_else(|| "nobody".to_owned(), |holder| self.describe(holder));
            return Err(Refusal::new(
                Code::Conflict,
                format!("{who} has the lease of {object} with term {term}: read it again"),
            ));
        }
        Ok(lease.holder.is_some())
    }

    /// Returns the spec for the target node. Disks are copied completely, so they no longer depend on the snapshot they
    /// were cloned from, nor on an image that is not on the target.
    fn moved(&self, old: &Record, target: &Name) -> Value {
        let mut spec = Value::clone(&old.value);
        if old.nodes.is_on(target) {
            return spec;
        }
        if spec["partner"] == json!(target) {
            spec["partner"] = spec["node"].take();
        }
        spec["node"] = json!(target);
        let mut is_of_image = false;
        let is_there = |image: &Value| {
            let found = image.as_str().and_then(|name| self.find(Kind::Image, name));
            found.is_some_and(|image| image.nodes.is_on(target))
        };
        if matches!(&old.spec, Spec::System(old) if old.is_container()) {
            // A container only needs its image, which the target node downloads.
            return spec;
        }
        for disk in spec["disks"].as_object_mut().into_iter().flat_map(|disks| disks.values_mut()) {
            let Some(disk) = disk.as_object_mut() else { continue };
            disk.remove("snapshot");
            if disk.get("image").is_some_and(|image| !is_there(image)) {
                disk.remove("image");
                is_of_image = true;
            }
        }
        // Keep the cloud-init disk. Without it, a guest created from an image would run its first-boot setup again at
        // the next start.
        let is_seeded = matches!(&old.spec, Spec::System(old) if old.is_seeded());
        if is_of_image && is_seeded && spec["vm"]["cloud_init"].is_null() {
            spec["vm"]["cloud_init"] = json!({});
        }
        spec
    }
}

/// Makes a restore point of a replica the source of all disks.
fn use_replica(spec: &mut Value, restore_point: Uid) {
    for disk in spec["disks"].as_object_mut().into_iter().flat_map(|disks| disks.values_mut()) {
        if let Some(volume) = disk["volume"].as_str().and_then(|volume| volume.parse().ok()) {
            disk["snapshot"] = json!(FrozenVolume::of_replica(volume, restore_point));
        }
    }
}
