//! Computes the facts that a plan promises. A sentence that this file does not know fails the test.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::Name;
use acp_wire_api::{
    backup::{DiskAction, PlannedDisk},
    cluster::{ObjectPlan, PlanAction},
};
use acp_wire_model::system::{DiskSpec, SystemState};
use anyhow::{Context as _, Result, bail};
use serde_json::Value;

use super::{
    facts::{COPY, Facts, Mark, System, comparable, volumes_of, without_time},
    plans::AcceptedPlan,
    spec::PlannedSpec,
};

/// Marks by the names of the disks.
type Content = BTreeMap<String, Mark>;

/// Mark of the disks in the snapshot `old`: the first one that is written.
const OLD_MARK: Mark = 1;

pub(super) struct Model {
    pub(super) facts: Facts,
    /// Name of the system on which the matrix works.
    subject: &'static str,
    /// Content of its snapshots, by their names.
    snapshots: BTreeMap<String, Content>,
    last_backup: Content,
    archive: Content,
    /// The system, while it is in the recycle bin.
    deleted: Option<System>,
}

impl Model {
    pub(super) fn new(subject: &'static str) -> Self {
        Self {
            facts: Facts::default(),
            subject,
            snapshots: BTreeMap::new(),
            last_backup: Content::new(),
            archive: Content::new(),
            deleted: None,
        }
    }

    /// Notes that a snapshot has the present content, although no plan has named it.
    pub(super) fn note_snapshot(&mut self, snapshot: &str) {
        self.snapshots.insert(snapshot.to_owned(), self.content());
    }

    /// Notes what an archive of the system contains.
    pub(super) fn note_export(&mut self) {
        self.archive = self.content();
    }

    pub(super) fn apply(&mut self, AcceptedPlan { plan, disks }: &AcceptedPlan) -> Result<()> {
        let before = self.content();
        for change in &plan.changes {
            self.change(change)?;
        }
        for sentence in &plan.effects {
            self.effect(sentence, &before, disks, &plan.warnings)?;
        }
        for warning in &plan.warnings {
            if let ["the", "disks", "of", .., "the", "snapshot", kept, "keeps", "it", "for", _, _] = words(warning)[..]
            {
                self.add_snapshot(self.subject, kept, &before)?;
            }
        }
        Ok(())
    }

    fn change(&mut self, change: &ObjectPlan) -> Result<()> {
        let name = change.name.as_str();
        let after = change.after.as_ref().unwrap_or(&Value::Null);
        match change.action {
            PlanAction::Create => self.create_copy(PlannedSpec::read(after)),
            PlanAction::Update | PlanAction::Replace => {
                let system = self.system(name)?;
                system.spec = comparable(name, after);
                system.pending.extend(change.restart.iter().cloned());
                for warning in &change.warnings {
                    if let ["disk", disk, "grows", "with", "the", "next", "start", ..] = words(warning)[..] {
                        system.pending.insert(format!("disk {disk}"));
                    }
                }
                for volume in volumes_of(after).into_values() {
                    self.facts.volumes.entry(volume).or_default();
                }
            }
            PlanAction::Rename => {
                let to = change.changes.iter().find(|field| field.path == "name").and_then(|field| field.new.as_ref());
                let system = self.facts.systems.remove(name).context("there is no such system")?;
                self.facts.systems.insert(to.and_then(Value::as_str).context("it has no new name")?.to_owned(), system);
            }
            PlanAction::Delete => {
                self.facts.recycle_bin.remove(name);
                self.deleted = self.facts.systems.remove(name).or(self.deleted.take());
                let system = self.deleted.as_ref().context("there is no such system")?;
                for volume in system.spec.volumes().values().filter(|_volume| !change.data_loss.is_empty()) {
                    self.facts.volumes.remove(volume);
                }
            }
        }
        Ok(())
    }

    /// Adds a clone, whose disks name their snapshot, or an import.
    fn create_copy(&mut self, spec: PlannedSpec) {
        for (name, disk) in &spec.disks {
            let Some((pool, volume)) = disk.place() else { continue };
            let source = disk.snapshot.as_ref().map(|frozen| frozen.snapshot.as_str());
            let content = source.map_or_else(|| self.archive.clone(), |snapshot| self.content_of(snapshot));
            self.facts
                .volumes
                .insert(format!("{pool}/{volume}"), content.get(name.as_str()).copied().unwrap_or_default());
        }
        let copy = System {
            spec: spec.of_copy(),
            state: SystemState::Stopped,
            starts: 0,
            pending: BTreeSet::new(),
            is_protected: false,
            snapshots: BTreeSet::new(),
        };
        self.facts.systems.insert(COPY.to_owned(), copy);
    }

    /// Applies one sentence. `before` is the content of the disks before the command.
    fn effect(&mut self, sentence: &str, before: &Content, disks: &[PlannedDisk], warnings: &[String]) -> Result<()> {
        match words(sentence)[..] {
            ["system" | "container", name, "is", "started" | "restarted"]
            | ["system", name, "is", "powered", "off", "and", "started", "again"]
            | ["container", name, "is", "stopped", "and", "started", "again"] => {
                let system = self.system(name)?;
                system.state = SystemState::Running;
                system.starts += 1;
                system.pending.clear();
            }
            ["system", name, "is", "powered", "off", ..] | ["system", name, "is", "asked", "to", "shut", "down"] => {
                let system =
                    self.facts.systems.get_mut(name).or(self.deleted.as_mut()).context("there is no such system")?;
                system.state = SystemState::Stopped;
                system.pending.clear();
            }
            ["system", name, "is", "paused"] => self.system(name)?.state = SystemState::Paused,
            ["system", name, "is", "resumed"] => self.system(name)?.state = SystemState::Running,
            // The guest begins again in the same process.
            ["system", _, "is", "reset"] => {}

            ["system", name, "is", "protected", ..] => self.system(name)?.is_protected = true,
            ["system", name, "can", "be", "deleted", "again"] => self.system(name)?.is_protected = false,
            ["system", name, "is", "moved", "to", "the", "recycle", "bin", ..] => {
                self.facts.recycle_bin.insert(name.to_owned());
            }
            ["system", name, "is", "taken", "out", "of", "the", "recycle", "bin"] => {
                self.facts.recycle_bin.remove(name);
                self.facts.systems.insert(name.to_owned(), self.deleted.take().context("nothing was deleted")?);
            }

            ["snapshot", path, "is", verb @ ("taken" | "deleted")] => {
                let (name, snapshot) = path.split_once('/').context("a snapshot has a system")?;
                match verb {
                    "taken" => self.add_snapshot(name, snapshot, before)?,
                    _deleted => drop(self.system(name)?.snapshots.remove(snapshot)),
                }
            }
            ["system", name, "is", "reverted", "to", "snapshot", snapshot, .., kept] => {
                self.restore(&self.content_of(snapshot), |_disk, _volume| true);
                self.add_snapshot(name, kept, before)?;
            }
            ["disk", only, "of", "system", name, "is", "reverted", "to", "snapshot", snapshot, .., kept] => {
                self.restore(&self.content_of(snapshot), |disk, _volume| disk == only);
                self.add_snapshot(name, kept, before)?;
            }
            ["the", "present", "data", "is", "kept", .., "snapshot", kept] => {
                self.add_snapshot(self.subject, kept, before)?;
            }
            ["snapshot", path, "keeps", "the", state @ ("present" | "restored"), "state", ..] => {
                let (name, snapshot) = path.split_once('/').context("a snapshot has a system")?;
                let content = if state == "present" { before.clone() } else { self.last_backup.clone() };
                self.add_snapshot(name, &without_time(snapshot), &content)?;
            }

            ["backup", series, "is", "created"] => self.add_backup(series),
            ["back", "up", path] => self.add_backup(&format!("nas/{path}")),
            ["backup", _, "of", "system", name, "is", "deleted"] => {
                let series = format!("nas/{name}");
                *self.facts.backups.get_mut(&series).context("it has no backup")? -= 1;
                self.facts.backups.retain(|_series, count| *count > 0);
            }
            ["system", _, "is", "restored", "from", "its", "backup", ..] => {
                let is_restored =
                    |name: &str| disks.iter().any(|it| it.disk.as_str() == name && it.action == DiskAction::Restore);
                self.restore(&self.last_backup.clone(), |disk, _volume| is_restored(disk));
            }
            ["system", COPY, "is", "created", "from", "its", "backup", ..] => self.restore_copy(disks, warnings)?,
            [name, "gets", "the", "data", "of", _time] if name == self.subject => {
                self.restore(&self.last_backup.clone(), |_disk, _volume| true);
            }
            [ref volumes @ .., "gets", "the", "data", "of", path] => {
                let (_system, snapshot) = path.split_once('/').context("a snapshot has a system")?;
                self.restore(&self.content_of(snapshot), |_disk, volume| volumes.contains(&volume));
            }

            ["disk", disk, "of", "system", name, "is", "moved", "to", "pool", pool] => {
                self.move_disk(name, disk, pool)?
            }
            ["container", name, "gets", "image", image, "again"]
            | ["container", name, "returns", "from", "image", _, "to", "image", image] => {
                self.system(name)?.spec.disk_mut("root")?.image = Some(image.parse()?);
            }
            ["image", image, "is", "made", "of", ..] => drop(self.facts.images.insert(image.to_owned())),
            // The changes of the plan have this system.
            ["system", COPY, "is", "created", ..] => {}
            // These apply during an update, or after one that has failed.
            ["clients", "cannot", "connect", ..] | ["if", "it", "does", "not", "work", ..] => {}
            _ => bail!("the matrix does not know the effect {sentence:?}"),
        }
        Ok(())
    }

    fn system(&mut self, name: &str) -> Result<&mut System> {
        self.facts.systems.get_mut(name).with_context(|| format!("the plan names system {name}, which does not exist"))
    }

    /// Returns the volumes of the subject by its disks.
    fn volumes(&self) -> BTreeMap<String, String> {
        self.facts.systems.get(self.subject).map(|system| system.spec.volumes()).unwrap_or_default()
    }

    fn content(&self) -> Content {
        self.volumes().into_iter().map(|(disk, volume)| (disk, self.facts.volumes[&volume])).collect()
    }

    /// Returns the content of a snapshot. One that no plan has named is taken by the present command.
    fn content_of(&self, snapshot: &str) -> Content {
        match snapshot {
            "old" => self.volumes().into_keys().map(|disk| (disk, OLD_MARK)).collect(),
            _ => self.snapshots.get(snapshot).cloned().unwrap_or_else(|| self.content()),
        }
    }

    fn add_snapshot(&mut self, system: &str, snapshot: &str, content: &Content) -> Result<()> {
        self.snapshots.insert(snapshot.to_owned(), content.clone());
        self.system(system)?.snapshots.insert(snapshot.to_owned());
        Ok(())
    }

    fn add_backup(&mut self, series: &str) {
        *self.facts.backups.entry(series.to_owned()).or_default() += 1;
        self.last_backup = self.content();
    }

    /// Gives the chosen disks of the subject this content.
    fn restore(&mut self, content: &Content, is_chosen: impl Fn(&str, &str) -> bool) {
        for (disk, volume) in self.volumes().into_iter().filter(|(disk, volume)| is_chosen(disk, volume)) {
            self.facts.volumes.insert(volume, content[&disk]);
        }
    }

    /// Adds the copy of a backup. It has the shares of the original, except those of which the plan warns, and those
    /// that are its own disks.
    fn restore_copy(&mut self, disks: &[PlannedDisk], warnings: &[String]) -> Result<()> {
        let own = self.volumes();
        let disks: Vec<&PlannedDisk> = disks.iter().filter(|row| own.contains_key(row.disk.as_str())).collect();
        let mut shares = self.system(self.subject)?.spec.shares.clone();
        let is_left_out = |share: &str| {
            warnings.iter().any(|warning| warning.starts_with("the copy lacks") && warning.contains(share))
        };
        shares.retain(|share| !own.contains_key(share.as_str()) && !is_left_out(share.as_str()));
        let mut places = BTreeMap::new();
        for row in &disks {
            let volume: Name = format!("{COPY}-{}", row.disk).parse()?;
            let place = DiskSpec { pool: Some("default".parse()?), volume: Some(volume), ..DiskSpec::default() };
            places.insert(row.disk.clone(), place);
        }
        self.create_copy(PlannedSpec { disks: places, shares, settings: None });
        for row in disks {
            let mark = if row.reason.ends_with("created empty") { 0 } else { self.last_backup[row.disk.as_str()] };
            self.facts.volumes.insert(format!("default/{COPY}-{}", row.disk), mark);
        }
        Ok(())
    }

    fn move_disk(&mut self, name: &str, disk: &str, pool: &str) -> Result<()> {
        let from = self.volumes().remove(disk).context("there is no such disk")?;
        let mark = self.facts.volumes.remove(&from).context("there is no such volume")?;
        self.system(name)?.spec.disk_mut(disk)?.pool = Some(pool.parse()?);
        self.facts.volumes.insert(self.volumes()[disk].clone(), mark);
        Ok(())
    }
}

fn words(sentence: &str) -> Vec<&str> {
    sentence.split([' ', ',', ';']).filter(|word| !word.is_empty()).collect()
}
