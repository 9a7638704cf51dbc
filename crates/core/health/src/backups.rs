//! Backups that exist, and those that schedules should have created: input of the rules about backups.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use acp_base::Uid;
use acp_wire_model::{
    Kind, Object,
    image::is_downloadable,
    notes::NOTES,
    object::Facet,
    repository::{CONFIGURATION_SAVED, NO_BACKUP},
};

/// Tag of a repository whose key somebody has exported. `acpctl repository key` sets it.
const EXPORTED: &str = "key-exported";

/// Systems, schedules and backups of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Backups {
    /// Systems with volumes.
    pub(crate) systems: BTreeMap<Uid, System>,
    /// Schedules that create backups or replicas.
    pub(crate) schedules: BTreeMap<Uid, Schedule>,
    /// Newest complete backup, by the name of the repository and the system.
    pub(crate) newest: BTreeMap<(String, Uid), Newest>,
    /// Replicas, by their names: `NODE/SYSTEM`.
    pub(crate) replicas: BTreeMap<String, Newest>,
    /// Repositories whose keys nobody has exported.
    pub(crate) unexported: BTreeSet<Uid>,
    /// All repositories, each with the day on which the configuration was last saved; empty: never.
    pub(crate) repositories: BTreeMap<Uid, String>,
    /// Objects that backups cannot contain: shares, systems without volumes, and images that cannot be downloaded again.
    pub(crate) omitted: BTreeSet<Uid>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct System {
    /// Floating systems and containers have no replicas.
    pub(crate) can_replicate: bool,
    /// Whether it lacks the tag `no-backup`.
    pub(crate) needs_backup: bool,
    /// Time since which it has been off, if it is.
    pub(crate) off_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Schedule {
    pub(crate) name: String,
    /// Filter for the systems.
    pub(crate) filter: String,
    /// Repository for backups; empty for a schedule of replicas.
    pub(crate) repository: String,
    /// Nodes for replicas.
    pub(crate) nodes: Vec<String>,
    pub(crate) every_ms: u64,
    /// Systems that match the filter.
    pub(crate) systems: BTreeSet<Uid>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Newest {
    /// Sequence number of the backup that was made last, and the age of its report.
    order: (u64, Reverse<u64>),
    /// Time of that backup.
    pub(crate) taken_ms: Option<u64>,
    /// Why the last attempt failed.
    pub(crate) reason: String,
    /// Number of damaged backups.
    pub(crate) damaged: u64,
    /// ID of the reported object.
    pub(crate) uid: Option<Uid>,
}

impl Backups {
    /// Adds an object. Reads only a few fields, because there can be many systems.
    pub(crate) fn take(&mut self, object: &Object) {
        let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
        let has_volume = |disk: &serde_json::Value| disk["volume"].is_string();
        let tags = &object.spec[NOTES]["tags"];
        let needs_backup = tags[NO_BACKUP].is_null();
        match object.kind {
            Kind::System if object.spec["disks"].as_object().is_some_and(|disks| disks.values().any(has_volume)) => {
                let off = object.status().filter(|slot| slot.data["state"] == "stopped");
                let system = System {
                    can_replicate: object.spec["floating"] != true && object.spec["type"] != "container",
                    needs_backup,
                    off_ms: off.and_then(|slot| slot.data["since_ms"].as_u64()),
                };
                self.systems.insert(object.uid, system);
            }
            Kind::Image if object.spec["source"].as_str().is_some_and(is_downloadable) => {}
            Kind::System | Kind::Share | Kind::Image if needs_backup => {
                self.omitted.insert(object.uid);
            }
            Kind::Schedule if object.spec["backup"].is_string() || object.spec["replicate"].is_array() => {
                let schedule = Schedule {
                    name: object.name.clone(),
                    filter: text(&object.spec["systems"]),
                    repository: text(&object.spec["backup"]),
                    nodes: object.spec["replicate"].as_array().into_iter().flatten().map(text).collect(),
                    every_ms: object.spec["every_s"].as_u64().unwrap_or_default().saturating_mul(1_000),
                    systems: BTreeSet::new(),
                };
                self.schedules.insert(object.uid, schedule);
            }
            Kind::Backup => {
                // After a migration, two nodes can report the backups of a system.
                for slot in object.slots.iter().filter(|slot| slot.facet == Facet::Status) {
                    let Ok(system) = text(&slot.data["system_uid"]).parse() else { continue };
                    // Backups of another cluster say nothing about a system of this one that has the same id.
                    let system = if slot.data["from"].is_null() { system } else { object.uid };
                    let newest = self.newest.entry((text(&slot.data["repository"]), system)).or_default();
                    let order = (slot.data["sequence"].as_u64().unwrap_or_default(), Reverse(slot.age_ms));
                    if newest.uid.is_none() || order >= newest.order {
                        *newest = Newest {
                            order,
                            taken_ms: slot.data["taken_ms"].as_u64(),
                            reason: text(&slot.data["reason"]),
                            damaged: slot.data["damaged"].as_u64().unwrap_or_default(),
                            uid: Some(object.uid),
                        };
                    }
                }
            }
            Kind::Replica => {
                let field = |facet, name: &str| {
                    let slots = object.slots.iter().filter(|slot| slot.facet == facet);
                    slots.min_by_key(|slot| slot.age_ms).map(|slot| slot.data[name].clone()).unwrap_or_default()
                };
                let (taken_ms, reason) =
                    (field(Facet::Status, "taken_ms").as_u64(), text(&field(Facet::Stats, "error")));
                self.replicas.insert(object.name.clone(), Newest { taken_ms, reason, ..Newest::default() });
            }
            Kind::Repository => {
                self.repositories.insert(object.uid, text(&tags[CONFIGURATION_SAVED]));
                self.unexported.extend(tags[EXPORTED].is_null().then_some(object.uid));
            }
            _other => {}
        }
    }
}
