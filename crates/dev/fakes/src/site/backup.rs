//! The backup service, with the one repository `nas`.

use std::collections::BTreeMap;

use acp_base::{Code, Failure, Name, Uid};
use acp_core_cdb::Record;
use acp_io_daemon::new_uid;
use acp_wire_api::{
    Method as _,
    backup::{
        CreateBackup, FetchBackup, ListBackups, ListSeries, RestoreBackup, RestoreBackupRequest, RunScheduleHere,
    },
    cluster::CreateRequest,
    plan::Plan,
};
use acp_wire_model::{
    Kind,
    notes::{NOTES, Notes},
    repository::BackupKind,
    share::ShareLoss,
    system::SystemSpec,
};
use serde_json::{Value, json};

use super::{
    Call, Data, Site,
    cluster::{share_spec_of, spec_of},
    storage::{Origin, Volume, VolumeId, disks_of},
};
use crate::name;

/// Name of the only part in the backup of a share or a volume.
const FILES: &str = "files";

#[derive(Clone, Debug)]
pub(super) struct Backup {
    pub(super) id: String,
    pub(super) kind: BackupKind,
    pub(super) name: Name,
    /// The data of each disk.
    pub(super) parts: BTreeMap<Name, Data>,
    /// Whether a restore has made it of the files that it replaces.
    pub(super) is_before_restore: bool,
    pub(super) of: Uid,
    node: Name,
    taken_ms: u64,
    /// Absent unless it is the backup of a system.
    spec: Option<SystemSpec>,
    notes: Notes,
    image: Option<Uid>,
    snapshot: Option<Name>,
    was_running: bool,
}

impl Backup {
    fn listed(&self) -> Value {
        let state = json!({
            "cluster": Site::CLUSTER, "system": self.of, "system_name": self.name, "restore_point": self.of,
            "taken_ms": self.taken_ms, "kind": self.kind, "was_running": self.was_running,
            "stack_snapshot": self.snapshot, "is_before_restore": self.is_before_restore,
        });
        let statistics = json!({ "read_bytes": 1, "stored_bytes": 1, "duration_ms": 1, "data_bytes": 1 });
        json!({ "id": self.id, "state": state, "disks": {}, "node": self.node, "statistics": statistics })
    }

    fn files(&self) -> Data {
        self.parts[&name(FILES)].clone()
    }
}

impl Site {
    pub(super) fn answer_backup(&mut self, call: &Call) -> Result<Value, Failure> {
        let node = call.node.clone();
        match call.method.as_str() {
            ListBackups::NAME => {
                let request = call.request::<ListBackups>()?;
                let backups = self.series(request.kind.unwrap_or_default(), &request.system).map(Backup::listed);
                Ok(json!({ "backups": Vec::from_iter(backups) }))
            }
            ListSeries::NAME => {
                let summary = |one: &Backup| json!({ "kind": one.kind, "name": one.name, "first_sequence": 0 });
                Ok(json!({ "series": Vec::from_iter(self.backups.iter().map(summary)) }))
            }
            CreateBackup::NAME => {
                let request = call.request::<CreateBackup>()?;
                let kind = request.kind.unwrap_or_default();
                let object = (Kind::Backup, format!("{}/{}", request.repository, kind.path(&request.system)));
                self.start_job(call, "backup-create", object, move |site| {
                    match kind {
                        BackupKind::Share => site.back_up_share(&node, &request.system, false)?,
                        _ => site.back_up_system(&request.system, request.snapshot.clone())?,
                    }
                    Ok(json!({}))
                })
            }
            RunScheduleHere::NAME => {
                let object = (Kind::Schedule, call.request::<RunScheduleHere>()?.name.to_string());
                self.start_job(call, "schedule-run", object, move |site| site.back_up_node(&node))
            }
            FetchBackup::NAME => {
                let request = call.request::<FetchBackup>()?;
                let object = (Kind::Backup, format!("{}/{}", request.repository, request.system));
                self.start_job(call, "backup-fetch", object, move |site| {
                    site.fetched.insert(request.backup.clone());
                    Ok(json!({}))
                })
            }
            RestoreBackup::NAME => self.restore(call),
            _ => Err(self.unknown(call)),
        }
    }

    /// Returns the plan if the call is a restore. Its details name the backup.
    pub(super) fn plan_restore(&self, call: &Call) -> Result<Option<Plan>, Failure> {
        if call.method != RestoreBackup::NAME {
            return Ok(None);
        }
        let backup = self.select(&call.request::<RestoreBackup>()?)?;
        let is_it =
            |(id, volume): (&VolumeId, &Volume)| id.node == call.node && volume.origin == Origin::Backup(backup.of);
        let details = json!({
            "backup": backup.id, "taken_ms": backup.taken_ms, "system": backup.name, "disks": [],
            "is_new": !self.volumes.iter().any(is_it),
        });
        Ok(Some(Plan { details: Some(details), ..Plan::default() }))
    }

    /// Lists the backups of the object with this name or ID, the oldest first.
    pub(super) fn series<'a>(&'a self, kind: BackupKind, key: &'a Name) -> impl Iterator<Item = &'a Backup> {
        let is_it = |one: &Backup| one.name == *key || one.of.to_string() == key.as_str();
        self.backups.iter().filter(move |one| one.kind == kind && is_it(one))
    }

    pub(super) fn back_up_system(&mut self, system: &Name, snapshot: Option<Name>) -> Result<(), Failure> {
        let system = self.find(Kind::System, system)?;
        let spec = spec_of(&system);
        let volumes = match &snapshot {
            Some(snapshot) => {
                let found = self.snapshots.get(&(system.uid, snapshot.clone()));
                found.ok_or_else(|| Failure::not_found("the snapshot is gone"))?.volumes.clone()
            }
            None => self.disk_data(&system)?,
        };
        let backup = Backup {
            parts: disks_of(spec).map(|(disk, id)| (disk.clone(), volumes[&id].clone())).collect(),
            spec: Some(spec.clone()),
            notes: Notes::of(&system.value),
            image: self.container_image(spec)?.map(|image| image.uid),
            snapshot,
            was_running: self.guests[&system.uid].running.is_some(),
            ..self.new_backup(BackupKind::System, (&system.name, system.uid), &spec.node, Data::new())
        };
        self.backups.push(backup);
        Ok(())
    }

    pub(super) fn back_up_share(&mut self, node: &Name, share: &Name, is_before_restore: bool) -> Result<(), Failure> {
        let share = self.find(Kind::Share, share)?;
        let files = self.directories.get(&directory(node, &share)).cloned().unwrap_or_default();
        let backup = self.new_backup(BackupKind::Share, (&share.name, share.uid), node, files);
        self.backups.push(Backup { is_before_restore, ..backup });
        Ok(())
    }

    pub(super) fn new_backup(
        &mut self,
        kind: BackupKind,
        (called, of): (&Name, Uid),
        node: &Name,
        files: Data,
    ) -> Backup {
        Backup {
            id: new_uid().simple().chars().rev().collect(),
            kind,
            name: called.clone(),
            parts: BTreeMap::from([(name(FILES), files)]),
            is_before_restore: false,
            of,
            node: node.clone(),
            taken_ms: self.next_ms(),
            spec: None,
            notes: Notes::default(),
            image: None,
            snapshot: None,
            was_running: false,
        }
    }

    fn back_up_node(&mut self, node: &Name) -> Result<Value, Failure> {
        let local = self.state.objects(Kind::System).filter(|system| spec_of(system).node == *node);
        let names: Vec<Name> = local.map(|system| system.name.clone()).collect();
        names.iter().try_for_each(|system| self.back_up_system(system, None))?;
        Ok(json!({ "done": names }))
    }

    fn select(&self, request: &RestoreBackupRequest) -> Result<Backup, Failure> {
        let series = self.series(request.kind.unwrap_or_default(), &request.system);
        let found = series.filter(|one| request.at.as_ref().is_none_or(|id| *id == one.id)).last();
        found.cloned().ok_or_else(|| Failure::not_found(format!("there is no such backup of {}", request.system)))
    }

    fn restore(&mut self, call: &Call) -> Result<Value, Failure> {
        let request = call.request::<RestoreBackup>()?;
        let backup = self.select(&request)?;
        let target = request.r#as.clone().unwrap_or_else(|| backup.name.clone());
        let node = call.node.clone();
        let object = match backup.kind {
            BackupKind::System if request.r#as.is_some() => (Kind::System, target.to_string()),
            BackupKind::System => (Kind::Backup, format!("{}/{target}", request.repository)),
            kind => (Kind::Backup, format!("{}/{} (restore)", request.repository, kind.path(&target))),
        };
        self.start_job(call, "backup-restore", object, move |site| {
            match backup.kind {
                BackupKind::System if request.r#as.is_some() => site.restore_copy(&backup, &target, &request)?,
                BackupKind::System => site.restore_in_place(&backup, &request)?,
                BackupKind::Share => site.restore_share(&backup, (&node, &target), request.if_empty)?,
                BackupKind::Image => site.lost_images.retain(|(home, image)| *home != node || *image != target),
                _ => site.restore_volume(&backup, (&node, &target))?,
            }
            Ok(json!({}))
        })
    }

    fn restore_copy(&mut self, backup: &Backup, copy: &Name, request: &RestoreBackupRequest) -> Result<(), Failure> {
        let mut spec = backup.spec.clone().expect("the backup of a system");
        spec.nics.0.clear();
        for (called, disk) in spec.disks.0.iter_mut().filter(|(called, _disk)| backup.parts.contains_key(*called)) {
            disk.volume = Some(name(&format!("{copy}-{called}")));
        }
        let mut spec = json!(spec);
        acp_wire_model::merge(&mut spec, &json!({ NOTES: backup.notes }));
        self.create(CreateRequest::new(Kind::System, copy.clone(), request.uid, spec))?;
        let copy = self.find(Kind::System, copy)?;
        self.put_disks(&copy, &spec_of(&copy).node, &backup.parts);
        if request.start { self.start_guest(&copy) } else { Ok(()) }
    }

    fn restore_in_place(&mut self, backup: &Backup, request: &RestoreBackupRequest) -> Result<(), Failure> {
        let system = self.find(Kind::System, &backup.name)?;
        let mut parts = backup.parts.clone();
        parts.retain(|disk, _data| request.disk.iter().all(|only| only == disk));
        if request.if_empty {
            for (disk, _id) in disks_of(spec_of(&system)).filter(|(_disk, id)| self.volumes.contains_key(id)) {
                parts.remove(disk);
            }
        } else {
            self.check_off(&system)?;
            self.keep_present_state(&system)?;
            self.return_to_image(&system, backup.image.filter(|_image| request.disk.is_none()))?;
        }
        self.put_disks(&system, &spec_of(&system).node, &parts);
        Ok(())
    }

    /// Replaces the volumes of these disks on a node.
    pub(super) fn put_disks(&mut self, system: &Record, node: &Name, disks: &BTreeMap<Name, Data>) {
        for (disk, id) in disks_of(spec_of(system)) {
            if let Some(data) = disks.get(disk) {
                self.volumes.insert(VolumeId { node: node.clone(), ..id }, Volume::new(data.clone(), Origin::Other));
            }
        }
    }

    fn restore_share(&mut self, backup: &Backup, (node, share): (&Name, &Name), if_empty: bool) -> Result<(), Failure> {
        let share = self.find(Kind::Share, share)?;
        let directory = directory(node, &share);
        match self.directories.get(&directory) {
            Some(files) if if_empty && *files != backup.files() => {
                return Err(Failure::new(Code::AlreadyExists, format!("share {} has files", share.name)));
            }
            Some(_files) if !if_empty => self.back_up_share(node, &share.name, true)?,
            Some(_) | None => {}
        }
        self.directories.insert(directory, backup.files());
        let loss = ShareLoss::of(&share.value);
        if loss.includes(node) { self.patch(&share, loss.without(node).patch()) } else { Ok(()) }
    }

    fn restore_volume(&mut self, backup: &Backup, (node, volume): (&Name, &Name)) -> Result<(), Failure> {
        let id = VolumeId { node: node.clone(), pool: name("default"), name: volume.clone() };
        if self.volumes.contains_key(&id) {
            return Err(Failure::new(Code::AlreadyExists, format!("volume {volume} already exists")));
        }
        self.volumes.insert(id, Volume::new(backup.files(), Origin::Backup(backup.of)));
        Ok(())
    }
}

/// Returns the place of the files that a node has in a share.
pub(super) fn directory(node: &Name, share: &Record) -> (Name, String) {
    (node.clone(), share_spec_of(share).path.clone().unwrap_or_else(|| share.name.to_string()))
}
