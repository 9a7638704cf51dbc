//! The objects of the site with the status that their nodes report.

use acp_base::{Failure, Name};
use acp_core_cdb::Record;
use acp_wire_model::{Kind, Object, Slot, object::Facet};
use serde_json::{Value, json};

use super::{Site, cluster::spec_of};

impl Site {
    /// Finds an object by its name or its ID, as this node sees it.
    pub(super) fn object(&self, node: &Name, kind: Kind, key: &str) -> Result<Object, Failure> {
        if kind.is_declared() {
            return self.find(kind, &key).map(|record| self.declared(&record));
        }
        let found = self.objects(Some(node), kind).into_iter().find(|object| object.name == key);
        found.ok_or_else(|| Failure::not_found(format!("there is no {kind} {key}")))
    }

    /// Lists the objects of a kind. With a node, only its volumes count.
    pub(super) fn objects(&self, node: Option<&Name>, kind: Kind) -> Vec<Object> {
        match kind {
            Kind::Volume => self.volume_objects(node),
            Kind::Snapshot => self.snapshot_objects(),
            _ => self.state.objects(kind).map(|record| self.declared(record)).collect(),
        }
    }

    pub(super) fn declared(&self, record: &Record) -> Object {
        let nodes = self.state.objects(Kind::Node).filter(|node| record.nodes.is_on(&node.name));
        let owner = record.kind.owner().unwrap_or_default();
        Object {
            kind: record.kind,
            name: record.name.to_string(),
            uid: record.uid,
            version: record.version,
            spec: Value::clone(&record.value),
            runtime: record.runtime.clone(),
            slots: nodes.map(|node| slot(owner, &node.name, self.status(record, &node.name))).collect(),
        }
    }

    fn status(&self, record: &Record, node: &Name) -> Value {
        let mut status = match record.kind {
            Kind::System => self.guests[&record.uid].status(spec_of(record)),
            Kind::Pool if self.failed_pools.contains(&(node.clone(), record.name.clone())) => {
                json!({ "state": "failed", "path": "" })
            }
            Kind::Pool => json!({ "state": "ready", "path": "" }),
            Kind::Repository => json!({ "state": "ready" }),
            Kind::Image => json!({ "present": !self.lost_images.contains(&(node.clone(), record.name.clone())) }),
            _ => json!({}),
        };
        status["observed"] = json!(record.version);
        status
    }

    fn volume_objects(&self, node: Option<&Name>) -> Vec<Object> {
        let volumes = self.volumes.iter().filter(|(id, _volume)| node.is_none_or(|node| *node == id.node));
        let object = volumes.map(|(id, volume)| {
            let system = self.holder(id).map(|system| system.name.clone());
            let status = json!({
                "pool": id.pool, "volume": id.name, "node": id.node, "format": "qcow2", "size_bytes": 1,
                "allocated_bytes": 1, "system": system, "unused_ms": system.is_none().then_some(1),
            });
            Object { uid: volume.uid, ..reported(Kind::Volume, id.path(), slot("storage", &id.node, status)) }
        });
        object.collect()
    }

    fn snapshot_objects(&self) -> Vec<Object> {
        let objects = self.snapshots.iter().filter_map(|((uid, name), snapshot)| {
            let system = self.state.get(*uid)?;
            let status = json!({
                "system": system.name, "system_uid": uid, "snapshot": name, "taken_ms": snapshot.taken_ms,
                "volumes": Vec::from_iter(snapshot.volumes.keys().map(|volume| volume.path())), "volume_ids": [],
                "image": snapshot.image, "allocated_bytes": 1,
            });
            let slot = slot("storage", &spec_of(system).node, status);
            Some(reported(Kind::Snapshot, format!("{}/{name}", system.name), slot))
        });
        objects.collect()
    }
}

fn slot(service: &str, node: &Name, data: Value) -> Slot {
    Slot { reporter: format!("{service}@{node}"), facet: Facet::Status, incarnation: 1, sequence: 1, age_ms: 0, data }
}

fn reported(kind: Kind, name: String, slot: Slot) -> Object {
    let uid = acp_io_daemon::new_uid();
    Object { kind, name, uid, version: 0, spec: Value::Null, runtime: Default::default(), slots: vec![slot] }
}
