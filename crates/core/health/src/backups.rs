//! Backups that exist, and those that schedules should have created: input of the rules about backups.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use acp_base::{Name, Uid};
use acp_wire_model::{
    Kind, Object,
    image::is_downloadable,
    notes::NOTES,
    object::Facet,
    repository::{BackupTestResult, KIT_EXPORTED, NO_BACKUP},
    system::SystemSpec,
    volume::VolumeStatus,
};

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
    /// All repositories.
    pub(crate) repositories: BTreeMap<Uid, Repository>,
    /// All systems, shares, images and detached volumes.
    pub(crate) data: BTreeMap<Uid, Data>,
    /// Nodes of format 2. They skip every stopped system, and back up no detached volumes.
    pub(crate) outdated: BTreeSet<Name>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Repository {
    pub(crate) name: String,
    pub(crate) has_kit: bool,
    /// Whether it is on a disk of each node that reports it.
    pub(crate) is_local: bool,
    pub(crate) is_superseded: bool,
    /// Whether nothing is written there, as during a drill.
    pub(crate) is_read_only: bool,
}

/// An object with data.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Data {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    /// Whether it lacks the tag `no-backup`.
    pub(crate) needs_backup: bool,
    /// Whether it is an image with a URL.
    pub(crate) is_downloadable: bool,
    /// Whether it is a container that writes files outside its disks, where no backup finds them.
    pub(crate) has_loose_files: bool,
    /// The shares and images that a system needs to start.
    pub(crate) needs: Vec<(Kind, String)>,
    /// Time since which the data has not changed; absent: it can change now.
    pub(crate) unchanged_ms: Option<u64>,
    /// Time since which a system has been stopped, if it is.
    pub(crate) stopped_ms: Option<u64>,
    /// The node that reports it.
    pub(crate) node: Option<Name>,
}

impl Data {
    fn of(object: &Object) -> Self {
        let spec = &object.spec;
        let disks = || spec["disks"].as_object().into_iter().flat_map(|disks| disks.values());
        let images = disks()
            .map(|disk| &disk["image"])
            .filter(|_| spec["type"] == "container")
            .chain(spec["vm"]["cd"].as_array().into_iter().flatten());
        let images = images.filter_map(|image| Some((Kind::Image, image.as_str()?.to_owned())));
        let shares = spec["shares"]
            .as_object()
            .into_iter()
            .flat_map(|shares| shares.keys())
            .map(|share| (Kind::Share, share.clone()));
        let status = object.status().map(|slot| &slot.data);
        Self {
            kind: object.kind,
            name: object.name.clone(),
            needs_backup: spec[NOTES]["tags"][NO_BACKUP].is_null(),
            is_downloadable: spec["source"].as_str().is_some_and(is_downloadable),
            has_loose_files: object.kind == Kind::System
                && object
                    .spec_as::<SystemSpec>()
                    .is_ok_and(|spec| spec.is_container() && !spec.container.read_only && !spec.has_own_disk()),
            needs: images.chain(shares).collect(),
            unchanged_ms: status.and_then(|status| status["unchanged_since_ms"].as_u64()),
            stopped_ms: status
                .filter(|status| status["state"] == "stopped")
                .and_then(|status| status["since_ms"].as_u64()),
            node: object.status().and_then(|slot| slot.node()?.parse().ok()),
        }
    }

    /// Returns `None` unless the volume is detached. The backups of its system contain any other one.
    fn of_volume(object: &Object) -> Option<Self> {
        let status: VolumeStatus = object.status_as()?;
        Some(Self {
            unchanged_ms: Some(status.detached_since_ms()?),
            name: status.volume.to_string(),
            ..Self::of(object)
        })
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct System {
    /// Floating systems and containers have no replicas.
    pub(crate) can_replicate: bool,
    /// Its node.
    pub(crate) home: String,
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
    /// Interval of its tests.
    pub(crate) test_every_ms: Option<u64>,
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
    /// Number of attempts in a row that have failed.
    pub(crate) failures: u64,
    /// The first files that the last backup lacks.
    pub(crate) unreadable: Vec<String>,
    pub(crate) verified_ms: Option<u64>,
    pub(crate) test: Option<BackupTestResult>,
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
        // The volume of a share is in the backups of a container.
        let is_disk = object.kind == Kind::Share && has_volume(&object.spec);
        if matches!(object.kind, Kind::System | Kind::Share | Kind::Image) && !is_disk {
            self.data.insert(object.uid, Data::of(object));
        }
        match object.kind {
            Kind::Volume => self.data.extend(Data::of_volume(object).map(|data| (object.uid, data))),
            Kind::System if object.spec["disks"].as_object().is_some_and(|disks| disks.values().any(has_volume)) => {
                let can_replicate = object.spec["floating"] != true && object.spec["type"] != "container";
                self.systems.insert(object.uid, System { can_replicate, home: text(&object.spec["node"]) });
            }
            Kind::Schedule if object.spec["backup"].is_string() || object.spec["replicate"].is_array() => {
                let schedule = Schedule {
                    name: object.name.clone(),
                    filter: object.spec_as().map_or_else(
                        |_| text(&object.spec["systems"]),
                        |spec: acp_wire_model::schedule::ScheduleSpec| spec.filter(),
                    ),
                    repository: text(&object.spec["backup"]),
                    nodes: object.spec["replicate"].as_array().into_iter().flatten().map(text).collect(),
                    every_ms: object.spec["every_s"].as_u64().unwrap_or_default().saturating_mul(1_000),
                    test_every_ms: object
                        .spec_as::<acp_wire_model::schedule::ScheduleSpec>()
                        .ok()
                        .and_then(|spec| spec.test_every_ms()),
                    systems: BTreeSet::new(),
                };
                self.schedules.insert(object.uid, schedule);
            }
            Kind::Backup => object
                .slots
                .iter()
                .filter(|slot| slot.facet == Facet::Status)
                .for_each(|slot| self.take_series(object.uid, slot)),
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
                let mut ready = object.slots.iter().filter(|slot| slot.data["state"] == "ready");
                let repository = Repository {
                    name: object.name.clone(),
                    has_kit: !tags[KIT_EXPORTED].is_null(),
                    is_superseded: ready.clone().any(|slot| slot.data["is_superseded"] == true),
                    is_local: ready.any(|slot| slot.data["is_local"] == true),
                    is_read_only: object.spec["read_only"] == true,
                };
                self.repositories.insert(object.uid, repository);
            }
            _other => {}
        }
    }
}

impl Backups {
    /// Returns the nodes on which a schedule should keep a replica of a system, or `None` if the system can have none.
    pub(crate) fn replica_nodes<'a>(&'a self, schedule: &'a Schedule, system: Uid, name: &str) -> Option<Vec<&'a str>> {
        let home = &self.systems.get(&system).filter(|about| about.can_replicate)?.home;
        let is_other = |node: &&str| node != home;
        let mut nodes: Vec<&str> = schedule.nodes.iter().map(String::as_str).filter(is_other).collect();
        if nodes.is_empty() {
            let suffix = format!("/{name}");
            nodes.extend(self.replicas.keys().filter_map(|name| name.strip_suffix(&suffix)).filter(is_other));
        }
        Some(nodes)
    }

    /// Adds what one node reports about some backups.
    fn take_series(&mut self, uid: Uid, slot: &acp_wire_model::object::Slot) {
        let (data, text) = (&slot.data, |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned());
        let Ok(object) = text(&data["system_uid"]).parse() else { return };
        // Backups of another cluster say nothing about an object of this one that has the same id.
        let object = if !data["from"].is_null() {
            uid
        } else if data["kind"] == "cluster" {
            crate::coverage::CONFIGURATION
        } else {
            object
        };
        let new = Newest {
            order: (data["sequence"].as_u64().unwrap_or_default(), Reverse(slot.age_ms)),
            taken_ms: data["taken_ms"].as_u64(),
            reason: text(&data["reason"]),
            failures: data["failures"].as_u64().unwrap_or_default(),
            unreadable: data["unreadable"].as_array().into_iter().flatten().map(text).collect(),
            verified_ms: data["verified_ms"].as_u64(),
            test: serde_json::from_value(data["test"].clone()).ok(),
            damaged: data["damaged"].as_u64().unwrap_or_default(),
            uid: Some(uid),
        };
        // After a migration, two nodes can report the backups of a system. Of a share, each node has files of its own.
        let newest = self.newest.entry((text(&data["repository"]), object)).or_default();
        let problems = |one: &Newest| (one.damaged, one.failures, one.unreadable.len(), Reverse(one.taken_ms));
        if newest.uid.is_none()
            || if data["kind"] == "share" { problems(&new) > problems(newest) } else { new.order >= newest.order }
        {
            *newest = new;
        }
    }
}
