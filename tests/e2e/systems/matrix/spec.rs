//! The spec of a system, as far as a plan predicts it.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{Name, lenient};
use acp_wire_model::{
    merge,
    notes::{Notes, without_notes},
    system::{DiskSpec, SystemSpec},
};
use anyhow::{Context as _, Result};
use serde_json::{Value, json};

#[derive(Clone, Debug, PartialEq)]
pub(super) struct PlannedSpec {
    pub(super) disks: BTreeMap<Name, DiskSpec>,
    pub(super) shares: BTreeSet<Name>,
    /// The other fields; absent for a copy.
    pub(super) settings: Option<(SystemSpec, Notes)>,
}

impl PlannedSpec {
    pub(super) fn read(value: &Value) -> Self {
        // The plan of a new system omits a node that is still to be chosen.
        let mut whole = json!({ "node": "n1" });
        merge(&mut whole, &without_notes(value));
        let mut spec: SystemSpec = lenient::read(&whole).expect("the spec of a system");
        // Plans conceal the command of a container.
        spec.container = Default::default();
        Self {
            disks: std::mem::take(&mut spec.disks.0),
            shares: spec.shares.0.keys().cloned().collect(),
            settings: Some((spec, Notes::of(value))),
        }
    }

    /// Keeps only the places of the volumes, and the names of the shares.
    pub(super) fn of_copy(self) -> Self {
        let disks = self.disks.into_iter().filter(|(_name, disk)| disk.volume.is_some());
        let place = |disk: DiskSpec| DiskSpec { pool: disk.pool, volume: disk.volume, ..DiskSpec::default() };
        Self { disks: disks.map(|(name, disk)| (name, place(disk))).collect(), shares: self.shares, settings: None }
    }

    /// Returns the `POOL/VOLUME` of each disk that has a volume.
    pub(super) fn volumes(&self) -> BTreeMap<String, String> {
        let path = |disk: &DiskSpec| disk.place().map(|(pool, volume)| format!("{pool}/{volume}"));
        self.disks.iter().filter_map(|(name, disk)| Some((name.to_string(), path(disk)?))).collect()
    }

    pub(super) fn disk_mut(&mut self, name: &str) -> Result<&mut DiskSpec> {
        self.disks.get_mut(&name.parse::<Name>()?).with_context(|| format!("there is no disk {name}"))
    }
}
