//! The changes with which a test prepares a site. They panic if the site refuses them.

use acp_base::{Name, Uid};
use acp_wire_api::cluster::{BatchPlan, CreateRequest, SystemSnapshot};
use acp_wire_model::{
    Kind,
    deletion::DeletionChange,
    entry::{Action, FEATURE_LEVEL},
    repository::BackupKind,
};
use serde_json::{Value, json};

use super::{
    Data, Site,
    backup::directory,
    cluster::spec_of,
    storage::{Origin, Volume, VolumeId, disks_of},
};
use crate::name;

impl Site {
    /// ID of `n1`.
    pub const NODE: Uid = Uid::from_u128(1);
    pub(super) const CLUSTER: Uid = Uid::from_u128(2);

    /// The version of a container image whose program never becomes healthy.
    pub const BROKEN: u8 = u8::MAX;

    /// Creates a site with the node `n1`, the pool `default` and the repository `nas`.
    pub fn new() -> Self {
        let mut site = Self::default();
        site.order(Action::Genesis { cluster: Self::CLUSTER, node: Self::NODE, node_name: Self::here() })
            .expect("a new log");
        site.order(Action::FeatureLevel { level: FEATURE_LEVEL }).expect("a new log");
        site.declare(Kind::Pool, "default", json!({}));
        site.declare(Kind::Repository, "nas", json!({ "location": "/srv/backups", "key": "a key for the tests" }));
        site
    }

    /// Returns the name of the node that runs the orchestrator.
    pub fn here() -> Name {
        name("n1")
    }

    /// Declares an object. A system without a node is on `n1`.
    pub fn declare(&mut self, kind: Kind, called: &str, spec: Value) {
        self.create(CreateRequest::new(kind, name(called), None, spec)).expect("a valid spec");
    }

    /// Patches the spec of an object. Returns the index of the log entry.
    pub fn change(&mut self, kind: Kind, called: &str, patch: Value) -> u64 {
        self.patch(&self.find(kind, &called).expect("it exists"), patch).expect("a valid patch");
        self.state.index()
    }

    /// Declares the image of a virtual machine.
    pub fn add_machine_image(&mut self, called: &str) {
        self.declare_image(&name(called), "qcow2", "a file", 1).expect("a free name");
    }

    /// Declares a container image with the present content of a tag in the registry.
    pub fn add_container_image(&mut self, called: &str, url: &str) {
        let version = *self.registry.entry(url.to_owned()).or_insert(1);
        self.declare_image(&name(called), "oci", url, version).expect("a free name");
    }

    /// Gives a tag in the registry this version.
    pub fn push_image(&mut self, url: &str, version: u8) {
        self.registry.insert(url.to_owned(), version);
    }

    /// Starts a system.
    pub fn start(&mut self, system: &str) {
        self.start_guest(&self.find(Kind::System, &system).expect("it exists")).expect("it has its disks");
    }

    /// Stops a system.
    pub fn stop(&mut self, system: &str) {
        self.stop_guest(self.find(Kind::System, &system).expect("it exists").uid);
    }

    /// Restarts a system with its present spec.
    pub fn restart(&mut self, system: &str) {
        self.stop(system);
        self.start(system);
    }

    /// Starts the systems that `health` reports as left off, as far as they can run.
    pub fn start_left_off(&mut self) {
        for system in Vec::from_iter(self.state.objects(Kind::System).cloned()) {
            if self.guests[&system.uid].is_left_off() {
                // The facts show one that stays off.
                drop(self.start_guest(&system));
            }
        }
    }

    /// Adds a record to all volumes of a system.
    pub fn write_disks(&mut self, system: &str, record: &str) {
        for (_disk, id) in disks_of(spec_of(&self.find(Kind::System, &system).expect("it exists"))) {
            self.volumes.get_mut(&id).expect("it is not lost").data.insert(record.to_owned());
        }
    }

    /// Adds a record to the files that a node has in a share.
    pub fn write_share(&mut self, node: &str, share: &str, record: &str) {
        let directory = directory(&name(node), &self.find(Kind::Share, &share).expect("it exists"));
        self.directories.entry(directory).or_default().insert(record.to_owned());
    }

    /// Creates a volume with one record that no system has.
    pub fn add_volume(&mut self, node: &str, volume: &str, record: &str) {
        self.volumes.insert(volume_id(node, volume), Volume::new(Data::from([record.to_owned()]), Origin::Other));
    }

    /// Writes a volume for a future system to `n1`, as the client of an import does.
    pub fn upload_volume(&mut self, volume: &str, system: Uid) {
        self.receive_volume(volume_id("n1", volume), Some(system)).expect("a free name");
    }

    /// Takes a snapshot of a system.
    pub fn snapshot(&mut self, system: &str, snapshot: &str) {
        let system = self.find(Kind::System, &system).expect("it exists");
        self.take_snapshot(&system, name(snapshot)).expect("a free name");
    }

    /// Backs up a system, or a share, an image or a volume of a node.
    pub fn back_up(&mut self, node: &str, kind: BackupKind, called: &str) {
        match kind {
            BackupKind::System => self.back_up_system(&name(called), None).expect("it has its disks"),
            BackupKind::Share => self.back_up_share(&name(node), &name(called), false).expect("it exists"),
            BackupKind::Image => {
                let uid = self.find(Kind::Image, &called).expect("it exists").uid;
                let backup = self.new_backup(kind, (&name(called), uid), &name(node), Data::new());
                self.backups.push(backup);
            }
            _ => {
                let Volume { uid, data, .. } = self.volumes[&volume_id(node, called)].clone();
                let backup = self.new_backup(kind, (&name(called), uid), &name(node), data);
                self.backups.push(backup);
            }
        }
    }

    /// Gives `n1` a replica of a system.
    pub fn replicate(&mut self, system: &str) {
        let system = self.find(Kind::System, &system).expect("it exists");
        let disks = disks_of(spec_of(&system)).map(|(disk, id)| (disk.clone(), self.volumes[&id].data.clone()));
        self.replicas.insert(system.uid, disks.collect());
    }

    /// Makes the cluster report the feature level of format 2, which these nodes still run.
    pub fn begin_upgrade(&mut self, old_nodes: &[&str]) {
        self.old_nodes = Some(old_nodes.iter().copied().map(name).collect());
    }

    /// Takes a node offline. Its last reports stay.
    pub fn lose_node(&mut self, node: &str) {
        self.offline.insert(name(node));
    }

    /// Lets the pool `default` of a node fail, with the loss of its volumes and shares.
    pub fn lose_pool(&mut self, node: &str) {
        self.failed_pools.insert((name(node), name("default")));
        self.volumes.retain(|id, _volume| id.node.as_str() != node);
        self.directories.retain(|(home, path), _files| home.as_str() != node || path.starts_with('/'));
    }

    /// Takes the file of an image from a node.
    pub fn lose_image(&mut self, node: &str, image: &str) {
        self.lost_images.insert((name(node), name(image)));
    }

    /// Deletes a volume that no system has.
    pub fn remove_volume(&mut self, node: &str, volume: &str) {
        self.volumes.remove(&volume_id(node, volume));
    }

    /// Begins a start of a system that never ends.
    pub fn begin_start(&mut self, system: &str) {
        self.stall_start(&self.find(Kind::System, &system).expect("it exists"));
    }

    /// Makes balancing move a system from `n1` to `n2`.
    pub fn unbalance(&mut self, system: &str) {
        self.unbalanced.push(name(system));
    }

    /// Prepares the result of an undo or an approval: it stops a system, patches it, may revert it, and starts it again.
    pub fn offer_change(&mut self, system: &str, patch: Value, revert_to: Option<&str>) {
        let uid = self.find(Kind::System, &system).expect("it exists").uid;
        let revert = revert_to.map(|snapshot| SystemSnapshot { system: uid, snapshot: name(snapshot) });
        let plan = BatchPlan {
            has_entry: true,
            stop: vec![uid],
            revert: revert.into_iter().collect(),
            start: vec![name(system)],
            ..BatchPlan::default()
        };
        let update = Action::Update { kind: Kind::System, uid, patch, runtime: None, if_version: None };
        self.batch = Some((plan, vec![update]));
    }

    /// Prepares the result of an undo or an approval that stops a system and deletes it.
    pub fn offer_deletion(&mut self, system: &str) {
        let uid = self.find(Kind::System, &system).expect("it exists").uid;
        let plan = BatchPlan { has_entry: true, stop: vec![uid], ..BatchPlan::default() };
        let deletion = Action::Deletion { kind: Kind::System, uid, volume: None, change: DeletionChange::Trash };
        self.batch = Some((plan, vec![deletion]));
    }

    /// Sets the line that a unit such as `compose@config` writes.
    pub fn set_unit_output(&mut self, unit: &str, line: &Value) {
        self.unit_outputs.insert(unit.to_owned(), format!("{line}\n"));
    }
}

fn volume_id(node: &str, volume: &str) -> VolumeId {
    VolumeId { node: name(node), pool: name("default"), name: name(volume) }
}
