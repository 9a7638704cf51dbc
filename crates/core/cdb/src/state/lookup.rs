//! Queries by name and by ID.

use std::sync::Arc;

use acp_base::{Name, Uid};
use acp_wire_model::Kind;
use serde_json::Value;

use super::{Record, State};
use crate::{claims::Claims, refusal::Refusal, spec::Spec};

impl State {
    /// Returns the object with this ID.
    pub fn get(&self, uid: Uid) -> Option<&Arc<Record>> {
        self.objects.get(uid)
    }

    /// Returns the object with this name, or with this ID if the text is one.
    pub fn find(&self, kind: Kind, name: &str) -> Option<&Arc<Record>> {
        let by_uid = || self.get(name.parse().ok()?).filter(|record| record.kind == kind);
        name.parse().ok().and_then(|name| self.objects.named(kind, &name)).or_else(by_uid)
    }

    /// Parses the spec of an object. References can be names or IDs; the result contains names.
    ///
    /// # Errors
    /// As [`Spec::read`].
    pub(crate) fn read(&self, kind: Kind, asked: &Value) -> Result<Spec, Refusal> {
        let mut spec = Spec::read(kind, asked)?;
        spec.refer(|kind, name| self.find(kind, name.as_str()).map(|record| record.name.clone()));
        Ok(spec)
    }

    /// Returns the object as services need it that store specs: references to pools, networks, firewalls, images and
    /// mappings are IDs. Nodes are compared by [`crate::View`]s that come with the node's name, and a guest mounts shares by name.
    pub(crate) fn with_uids(&self, record: &Record) -> Record {
        let is_stored =
            |kind| matches!(kind, Kind::Pool | Kind::Network | Kind::Firewall | Kind::Image | Kind::Mapping);
        let uid = |kind, name: &Name| {
            let named = self.objects.named(kind, name).filter(|_| is_stored(kind));
            named.and_then(|named| named.uid.to_string().parse().ok())
        };
        record.changed(record.version, |spec| spec.refer(uid)).refer_in_runtime(uid)
    }

    /// Returns the objects of a kind that are not in the recycle bin, sorted by name.
    pub fn objects(&self, kind: Kind) -> impl Iterator<Item = &Arc<Record>> {
        self.all_objects(kind).filter(|record| !record.is_deleted())
    }

    /// Returns all objects of a kind, sorted by name.
    pub fn all_objects(&self, kind: Kind) -> impl Iterator<Item = &Arc<Record>> {
        self.objects.of_kind(kind)
    }

    /// Returns the number of objects of a kind.
    pub fn count(&self, kind: Kind) -> usize {
        self.objects.count(kind)
    }

    /// Returns the number of declared objects.
    pub fn len(&self) -> usize {
        self.objects.len()
    }

    /// Whether there are no declared objects.
    pub fn is_empty(&self) -> bool {
        self.objects.len() == 0
    }

    /// Whether the ID belongs or belonged to a declared object.
    pub fn is_spent(&self, uid: Uid) -> bool {
        self.get(uid).is_some() || self.header.tombstones.contains(&uid)
    }

    /// Returns the IDs of deleted objects in ascending order.
    pub fn tombstones(&self) -> impl Iterator<Item = Uid> {
        self.header.tombstones.iter().copied()
    }

    pub(crate) const fn claims(&self) -> &Claims {
        self.objects.claims()
    }

    pub(crate) fn cluster(&self) -> Uid {
        self.header.identity.as_ref().map_or(Uid::from_u128(0), |identity| identity.cluster)
    }

    /// Returns the kind and name of an object for messages, such as `system "a"`.
    pub(crate) fn describe(&self, uid: Uid) -> String {
        match self.get(uid) {
            Some(record) if record.is_deleted() => {
                format!("{} {:?} in the recycle bin", record.kind, record.known_name().as_str())
            }
            Some(record) => format!("{} {:?}", record.kind, record.name.as_str()),
            None => format!("the object {uid}"),
        }
    }

    pub(crate) fn require(&self, kind: Kind, name: &Name) -> Result<&Record, Refusal> {
        let found = self.objects.named(kind, name).map(Arc::as_ref);
        found.ok_or_else(|| self.missing(kind, name.as_str()))
    }

    /// Returns the error for a name that no object has. It mentions a deleted object that had the name.
    pub(crate) fn missing(&self, kind: Kind, name: &str) -> Refusal {
        let mut refusal = Refusal::not_found(kind, name);
        let mut deletions = self.all_objects(kind).filter_map(|record| record.runtime.deleted.as_ref());
        if deletions.any(|deletion| !deletion.is_purging && deletion.name.as_str() == name) {
            refusal.message.push_str(&format!("; it is in the recycle bin; to get it back: acpctl undelete {name}"));
        }
        refusal
    }
}
