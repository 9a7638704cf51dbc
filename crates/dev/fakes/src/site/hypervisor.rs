//! The hypervisors: guests, their disks and their snapshots.
//!
//! A container that starts adds the record `by IMAGE` to its volumes. So the data shows which programs have changed it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use acp_base::{Code, Failure, Name, Uid};
use acp_core_cdb::Record;
use acp_core_system::revert::kept_state_names;
use acp_wire_api::{
    Method as _,
    hypervisor::{
        DeleteSystem, DeleteSystemRequest, GetNode, MoveSystem, PauseSystem, ReadOutput, ResumeSystem, RevertSystem,
        RevertSystemRequest, ShutdownSystem, StartSystem, StopSystem, TakeSnapshot,
    },
};
use acp_wire_model::{
    Kind,
    deletion::DeletionChange,
    entry::Action,
    job::{PowerRequest, SYSTEM_MOVE},
    snapshot::FrozenVolume,
    system::{PowerIntent, SystemSpec, SystemState},
};
use serde_json::{Value, json};

use super::{
    Call, Data, Rights, Site,
    cluster::spec_of,
    storage::{Origin, Volume, VolumeId, digest, disks_of},
};

#[derive(Clone, Debug)]
pub(super) struct Guest {
    pub(super) state: SystemState,
    /// The spec with which it was started; absent while it is off.
    pub(super) running: Option<Arc<SystemSpec>>,
    is_healthy: bool,
    pub(super) since_ms: u64,
    pub(super) last_request: Option<PowerRequest>,
    /// Volumes that it has had. One that is lost is not created again.
    created: BTreeSet<VolumeId>,
}

impl Guest {
    pub(super) fn status(&self, spec: &SystemSpec) -> Value {
        let intent = if self.running.is_some() { PowerIntent::On } else { PowerIntent::Off };
        let mut status = json!({
            "state": self.state, "intent": intent, "node": spec.node, "since_ms": self.since_ms,
            "pending": self.pending(spec), "last_request": self.last_request,
        });
        if self.running.is_some() && spec.is_container() {
            status["healthy"] = json!(self.is_healthy);
            status["phase"] = json!(if self.is_healthy { "ready" } else { "unhealthy" });
        }
        status
    }

    pub(super) fn pending(&self, spec: &SystemSpec) -> Vec<String> {
        self.running.as_ref().map(|running| spec.restart_reasons(running)).unwrap_or_default()
    }

    /// Returns whether a job should have started it, which `health` reports.
    pub(super) fn is_left_off(&self) -> bool {
        self.running.is_none() && self.last_request.as_ref().is_some_and(|request| request.intent == PowerIntent::On)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    pub(super) volumes: BTreeMap<VolumeId, Data>,
    /// The image of a container.
    pub(super) image: Option<Uid>,
    pub(super) taken_ms: u64,
    pub(super) was_running: bool,
}

impl Site {
    pub(super) fn answer_hypervisor(&mut self, call: &Call) -> Result<Value, Failure> {
        if call.method == GetNode::NAME {
            return Ok(node_report());
        }
        let system = self.local_system(call)?;
        match call.method.as_str() {
            StartSystem::NAME => {
                self.note_request(&system, call, PowerIntent::On);
                self.start_guest(&system)?;
            }
            ShutdownSystem::NAME if self.guests[&system.uid].state == SystemState::Starting => {
                return Err(Failure::precondition(format!("system {} has not begun to run", system.name)));
            }
            StopSystem::NAME if call.rights != Rights::Own && self.is_old(&call.node) => {
                return Err(Failure::new(Code::PermissionDenied, format!("a job may not call {}", call.method)));
            }
            ShutdownSystem::NAME | StopSystem::NAME => {
                if self.guests[&system.uid].running.is_some() {
                    self.note_request(&system, call, PowerIntent::Off);
                }
                self.stop_guest(system.uid);
            }
            PauseSystem::NAME => self.press(&system, SystemState::Paused)?,
            ResumeSystem::NAME => self.press(&system, SystemState::Running)?,
            DeleteSystem::NAME => self.delete_system(&system, &call.request::<DeleteSystem>()?)?,
            TakeSnapshot::NAME => {
                let request = call.request::<TakeSnapshot>()?;
                self.take_snapshot(&system, request.snapshot)?;
            }
            RevertSystem::NAME => self.revert(&system, call.request::<RevertSystem>()?)?,
            MoveSystem::NAME => {
                let to = call.request::<MoveSystem>()?.to;
                let object = (Kind::System, system.name.to_string());
                return self.start_job(call, SYSTEM_MOVE, object, move |site| site.migrate(&system, &to));
            }
            ReadOutput::NAME => return Ok(json!({ "records": [] })),
            _ => return Err(self.unknown(call)),
        }
        Ok(json!({}))
    }

    /// Takes note of a start that a failed job plans instead of making it.
    pub(super) fn note_planned_start(&mut self, call: &Call) -> Result<(), Failure> {
        if call.method == StartSystem::NAME && call.rights == Rights::Job {
            self.note_request(&*self.local_system(call)?, call, PowerIntent::On);
        }
        Ok(())
    }

    /// Creates the guests and the volumes that the specs ask for.
    pub(super) fn apply_specs(&mut self) -> Result<(), Failure> {
        for system in Vec::from_iter(self.state.objects(Kind::System).cloned()) {
            let since_ms = self.clock_ms;
            self.guests.entry(system.uid).or_insert_with(|| Guest {
                state: SystemState::Stopped,
                running: None,
                is_healthy: false,
                since_ms,
                last_request: None,
                created: BTreeSet::new(),
            });
            for (disk, id) in disks_of(spec_of(&system)) {
                if self.guest(system.uid).created.insert(id.clone()) && !self.volumes.contains_key(&id) {
                    let volume = self.new_volume(&system, disk)?;
                    self.volumes.insert(id, volume);
                }
            }
        }
        Ok(())
    }

    pub(super) fn start_guest(&mut self, system: &Record) -> Result<(), Failure> {
        let spec = spec_of(system);
        if self.guests[&system.uid].running.is_some() {
            return Ok(());
        }
        self.disk_data(system)?;
        let image = self.container_image(spec)?;
        if let Some(image) = &image {
            for (_disk, id) in disks_of(spec) {
                self.volumes.get_mut(&id).expect("it was read").data.insert(format!("by {}", image.name));
            }
        }
        let since_ms = self.next_ms();
        let guest = self.guest(system.uid);
        guest.state = SystemState::Running;
        guest.running = Some(Arc::new(spec.clone()));
        guest.is_healthy = image.is_none_or(|image| image.value["sha256"] != digest(Self::BROKEN));
        guest.since_ms = since_ms;
        Ok(())
    }

    /// Leaves a system in a start that waits for ever, as for a lost disk.
    pub(super) fn stall_start(&mut self, system: &Record) {
        let guest = self.guest(system.uid);
        guest.state = SystemState::Starting;
        guest.running = Some(Arc::new(spec_of(system).clone()));
    }

    pub(super) fn stop_guest(&mut self, system: Uid) {
        let since_ms = self.next_ms();
        let guest = self.guest(system);
        if guest.running.take().is_some() {
            guest.state = SystemState::Stopped;
            guest.since_ms = since_ms;
        }
    }

    pub(super) fn check_off(&self, system: &Record) -> Result<(), Failure> {
        match self.guests[&system.uid].running {
            Some(_) => Err(Failure::precondition(format!("system {} is running", system.name))),
            None => Ok(()),
        }
    }

    /// Returns the data of all disks of a system. Fails if a volume is lost.
    pub(super) fn disk_data(&self, system: &Record) -> Result<BTreeMap<VolumeId, Data>, Failure> {
        let read = |(_disk, id): (&Name, VolumeId)| match self.volumes.get(&id) {
            Some(volume) => Ok((id, volume.data.clone())),
            None => Err(Failure::precondition(format!("volume {} is lost", id.path()))),
        };
        disks_of(spec_of(system)).map(read).collect()
    }

    pub(super) fn frozen_data(&self, frozen: &FrozenVolume) -> Result<Data, Failure> {
        let named = self.snapshots.iter().filter(|((_system, name), _snapshot)| *name == frozen.snapshot);
        let found = named.flat_map(|(_key, snapshot)| &snapshot.volumes).find(|(id, _data)| id.name == frozen.volume);
        found.map(|(_id, data)| data.clone()).ok_or_else(|| Failure::not_found("the snapshot is gone"))
    }

    pub(super) fn take_snapshot(&mut self, system: &Record, name: Name) -> Result<(), Failure> {
        let key = (system.uid, name);
        if self.snapshots.contains_key(&key) {
            return Err(Failure::new(Code::AlreadyExists, format!("snapshot {}/{} exists", system.name, key.1)));
        }
        let snapshot = Snapshot {
            volumes: self.disk_data(system)?,
            image: self.container_image(spec_of(system))?.map(|image| image.uid),
            taken_ms: self.next_ms(),
            was_running: self.guests[&system.uid].state == SystemState::Running,
        };
        self.snapshots.insert(key, snapshot);
        Ok(())
    }

    /// Takes the snapshot that precedes a revert or a restore.
    pub(super) fn keep_present_state(&mut self, system: &Record) -> Result<(), Failure> {
        let free = kept_state_names().find(|name| !self.snapshots.contains_key(&(system.uid, name.clone())));
        let name = free.ok_or_else(|| Failure::precondition("there are too many snapshots from reverts"))?;
        self.take_snapshot(system, name)
    }

    /// Gives a container the image that belongs to its earlier data.
    pub(super) fn return_to_image(&mut self, system: &Record, image: Option<Uid>) -> Result<(), Failure> {
        let Some(image) = image.map(|image| self.find(Kind::Image, &image)).transpose()? else { return Ok(()) };
        if spec_of(system).image() == Some(&image.name) {
            return Ok(());
        }
        self.patch(system, json!({ "disks": { "root": { "image": image.name } } }))
    }

    pub(super) fn container_image(&self, spec: &SystemSpec) -> Result<Option<Arc<Record>>, Failure> {
        let image = spec.image().filter(|_image| spec.is_container());
        image.map(|image| self.find(Kind::Image, image)).transpose()
    }

    /// Assigns a system to another node, which has its volumes.
    pub(super) fn assign(&mut self, system: &Record, to: &Name, is_migration: bool) -> Result<(), Failure> {
        self.order(Action::Move {
            system: system.uid,
            from: self.find(Kind::Node, &spec_of(system).node)?.uid,
            to: self.find(Kind::Node, to)?.uid,
            version: system.version,
            term: None,
            replica: None,
            is_migration,
            reason: "test".to_owned(),
        })
    }

    fn guest(&mut self, system: Uid) -> &mut Guest {
        self.guests.get_mut(&system).expect("each system has a guest")
    }

    fn local_system(&self, call: &Call) -> Result<Arc<Record>, Failure> {
        let system = self.find(Kind::System, &call.parameters["name"].as_str().unwrap_or_default())?;
        let elsewhere = Failure::not_found(format!("system {} is not on {}", system.name, call.node));
        if spec_of(&system).node == call.node { Ok(system) } else { Err(elsewhere) }
    }

    fn note_request(&mut self, system: &Record, call: &Call, intent: PowerIntent) {
        self.guest(system.uid).last_request = Some(PowerRequest { request_id: call.request_id.clone(), intent });
    }

    fn new_volume(&self, system: &Record, disk: &Name) -> Result<Volume, Failure> {
        let disk = &spec_of(system).disks.0[disk];
        let image = disk.image.as_ref().map(|image| self.find(Kind::Image, image)).transpose()?;
        let data = match &disk.snapshot {
            // The plan of a clone comes before its snapshot.
            Some(frozen) => self.frozen_data(frozen).unwrap_or_else(|_gone| Data::from(["from nothing".to_owned()])),
            None => image.iter().map(|image| format!("from {}", image.name)).collect(),
        };
        Ok(Volume::new(data, Origin::System { system: system.uid, image: image.map(|image| image.uid) }))
    }

    fn press(&mut self, system: &Record, state: SystemState) -> Result<(), Failure> {
        let guest = self.guest(system.uid);
        if guest.running.is_none() {
            return Err(Failure::precondition(format!("system {} is not running", system.name)));
        }
        guest.state = state;
        Ok(())
    }

    fn delete_system(&mut self, system: &Record, request: &DeleteSystemRequest) -> Result<(), Failure> {
        if !request.force {
            self.check_off(system)?;
        }
        let uid = system.uid;
        let change = match request.purge {
            true => DeletionChange::Purge { full_pool: None, is_from_bin: false },
            false => DeletionChange::Trash,
        };
        self.order(Action::Deletion { kind: Kind::System, uid, volume: None, change })?;
        self.stop_guest(uid);
        if request.purge {
            for (_disk, id) in disks_of(spec_of(system)) {
                self.volumes.remove(&id);
            }
            self.snapshots.retain(|(system, _name), _snapshot| *system != uid);
            self.guests.remove(&uid);
            self.order(Action::Delete { kind: Kind::System, uid })?;
        }
        Ok(())
    }

    fn revert(&mut self, system: &Record, request: RevertSystemRequest) -> Result<(), Failure> {
        self.check_off(system)?;
        let snapshot = self.snapshots.get(&(system.uid, request.snapshot)).cloned();
        let snapshot = snapshot.ok_or_else(|| Failure::precondition("there is no such snapshot"))?;
        self.keep_present_state(system)?;
        for (disk, id) in disks_of(spec_of(system)) {
            if let Some(data) = snapshot.volumes.get(&id).filter(|_| request.disk.iter().all(|only| only == disk)) {
                self.volumes.get_mut(&id).expect("it is in the new snapshot").data.clone_from(data);
            }
        }
        self.return_to_image(system, snapshot.image.filter(|_image| request.disk.is_none()))
    }

    fn migrate(&mut self, system: &Record, to: &Name) -> Result<Value, Failure> {
        for (_disk, id) in disks_of(spec_of(system)) {
            let volume = self.volumes.remove(&id).ok_or_else(|| Failure::precondition("a volume is lost"))?;
            self.volumes.insert(VolumeId { node: to.clone(), ..id }, volume);
        }
        self.assign(system, to, true).map(|()| json!({}))
    }
}

fn node_report() -> Value {
    json!({
        "status": {
            "cpus": 1, "memory_bytes": 1, "accelerator": "tcg", "accelerator_reason": "", "kernel": "", "qemu": "",
            "cgroups": "",
        },
        "stats": {
            "cpu_percent": 0, "memory_available_bytes": 1, "memory_committed_bytes": 0, "memory_systems_bytes": 0,
            "load_1": 0, "uptime_s": 0,
        },
    })
}
