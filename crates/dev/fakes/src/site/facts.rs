//! Describes a site in short sentences, without IDs and times.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{Name, Uid};
use acp_core_cdb::{Record, Spec};
use acp_wire_api::hypervisor::BEFORE_REVERT;
use acp_wire_model::{Kind, notes::Notes, system::SystemState};

use super::{
    Data, Site,
    cluster::{share_spec_of, spec_of},
};

/// Subjects such as `volume n1/db-data`, each with its state.
pub type Facts = BTreeMap<String, String>;

/// Beginnings of the records that come from images, programs and uploads. All others are data of users.
const REPRODUCIBLE: [&str; 2] = ["by ", "from "];

impl Site {
    /// Describes everything that a procedure can create, change or lose.
    ///
    /// The copies that each revert and each restore make have no fact, because they expire. Their data counts as kept.
    pub fn facts(&self) -> Facts {
        let mut facts = Facts::new();
        for record in Kind::ALL.iter().flat_map(|kind| self.state.all_objects(*kind)) {
            facts.extend(self.object_facts(record));
        }
        for (id, volume) in &self.volumes {
            facts.insert(format!("volume {}/{}", id.node, id.name), records(&volume.data));
        }
        for ((node, path), files) in &self.directories {
            facts.insert(format!("files {node}:{path}"), records(files));
        }
        for ((system, name), snapshot) in &self.snapshots {
            let system = self.state.get(*system).expect("a snapshot is deleted with its system").known_name();
            let moment = if snapshot.was_running { " while running" } else { "" };
            if !name.as_str().starts_with(BEFORE_REVERT) {
                facts.insert(format!("snapshot {system}/{name}"), disks(snapshot.volumes.values()) + moment);
            }
        }
        for backup in self.backups.iter().filter(|backup| !backup.is_before_restore) {
            let data = disks(backup.parts.values());
            let series = facts.entry(format!("backup {}", backup.kind.path(&backup.name)));
            series.and_modify(|earlier| *earlier = format!("{earlier}; {data}")).or_insert(data);
        }
        facts.extend(self.user_data().map(|record| (format!("data {record}"), "kept".to_owned())));
        facts.extend(self.failed_pools.iter().map(|(node, pool)| (format!("pool {node}/{pool}"), "failed".to_owned())));
        facts.extend(self.lost_images.iter().map(|(node, image)| (format!("image {node}/{image}"), "lost".to_owned())));
        for stack in self.state.objects(Kind::Stack) {
            if let Spec::Stack(spec) = &stack.spec
                && let Some(host) = spec.host.as_ref().filter(|host| self.offline.contains(*host))
            {
                facts.insert(format!("lost host of stack {}", stack.name), host.to_string());
            }
        }
        facts.extend(self.delegations.iter().map(|_job| ("delegation".to_owned(), "exists".to_owned())));
        facts.extend(self.rejected.iter().map(|reason| (format!("call {reason}"), "rejected".to_owned())));
        facts
    }

    /// Lists the names of all snapshots, each with the ID of its system.
    pub fn snapshot_names(&self) -> BTreeSet<(Uid, Name)> {
        self.snapshots.keys().cloned().collect()
    }

    /// Returns the whole specs of all objects, for a comparison of two sites with the same IDs.
    pub fn specs(&self) -> BTreeMap<String, String> {
        let records = Kind::ALL.iter().flat_map(|kind| self.state.objects(*kind));
        records.map(|record| (format!("{} {}", record.kind, record.name), record.json.text().to_owned())).collect()
    }

    /// Describes the state that has no facts, but that a later step can depend on: the jobs of the services, and the last
    /// requests for power.
    pub fn hidden_state(&self) -> String {
        let jobs = self.jobs.iter().map(|one| (&one.job.object_name, one.job.state));
        let requests = self.guests.values().map(|guest| guest.last_request.as_ref().map(|request| request.intent));
        format!("{:?} {:?}", Vec::from_iter(jobs), Vec::from_iter(requests))
    }

    /// Returns whether a number is the version of a system, or the time at which it got its present state.
    pub fn is_current(&self, number: u64) -> bool {
        self.guests.values().any(|guest| guest.since_ms == number)
            || self.state.objects(Kind::System).any(|system| system.version == number)
    }

    fn object_facts(&self, record: &Record) -> Vec<(String, String)> {
        let subject = format!("{} {}", record.kind, record.known_name());
        match record.kind {
            Kind::System if record.is_deleted() => vec![(format!("deleted {subject}"), "exists".to_owned())],
            Kind::System => {
                let details = self.system_details(record).into_iter().filter(|(_detail, text)| !text.is_empty());
                let details = details.map(|(detail, text)| (format!("{subject} {detail}"), text));
                details.chain([(subject.clone(), self.power(record))]).collect()
            }
            Kind::Share => {
                let nodes = share_spec_of(record).nodes.iter().flatten().map(Name::as_str);
                let tags = Notes::of(&record.value).tags.0;
                vec![(subject, list(["exists"].into_iter().chain(nodes).chain(tags.keys().map(Name::as_str))))]
            }
            _ => vec![(subject, "exists".to_owned())],
        }
    }

    fn power(&self, system: &Record) -> String {
        let guest = &self.guests[&system.uid];
        let spec = spec_of(system);
        let state = match guest.state {
            _ if guest.is_left_off() => "left off",
            _ if !guest.pending(spec).is_empty() => "running with an old spec",
            SystemState::Running => "running",
            SystemState::Paused => "paused",
            _ => "stopped",
        };
        format!("{state} on {}", spec.node)
    }

    fn system_details(&self, system: &Record) -> [(&'static str, String); 6] {
        let spec = spec_of(system);
        let runtime = &system.runtime;
        let disks = spec.disks.0.values().filter_map(|disk| disk.volume.as_ref().or(disk.image.as_ref()));
        let rollbacks = runtime.rollbacks.iter().map(|rollback| match rollback.is_outdated {
            true => format!("{} (outdated)", rollback.snapshot),
            false => rollback.snapshot.to_string(),
        });
        let flags = [("closed", runtime.trial.is_some()), ("protected", runtime.protected)];
        [
            ("disks", list(disks)),
            ("shares", list(spec.shares.0.keys())),
            ("cpus", if spec.cpus.get() > 1 { spec.cpus.get().to_string() } else { String::new() }),
            ("copies", if spec.wants_mirror() { "2".to_owned() } else { String::new() }),
            ("rollbacks", list(rollbacks)),
            ("flags", list(flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)))),
        ]
    }

    /// Lists the records of users that exist anywhere.
    fn user_data(&self) -> impl Iterator<Item = &String> {
        let volumes = self.volumes.values().map(|volume| &volume.data);
        let snapshots = self.snapshots.values().flat_map(|snapshot| snapshot.volumes.values());
        let backups = self.backups.iter().flat_map(|backup| backup.parts.values());
        let all = volumes.chain(snapshots).chain(backups).chain(self.directories.values()).flatten();
        all.filter(|record| REPRODUCIBLE.iter().all(|prefix| !record.starts_with(prefix)))
    }
}

fn list(items: impl IntoIterator<Item: ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", ")
}

fn records(data: &Data) -> String {
    format!("[{}]", list(data))
}

/// Describes several disks. Neighbours with the same records appear once.
fn disks<'a>(data: impl Iterator<Item = &'a Data>) -> String {
    let mut disks = Vec::from_iter(data.map(records));
    disks.dedup();
    disks.join(" ")
}
