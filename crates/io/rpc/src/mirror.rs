//! Keeps a copy of the declared objects that a reconciler needs, from the cluster service of this node.
//!
//! **Invariant**: an object stays in the copy until the cluster service reports its deletion, or sends a complete list
//! without it. So a restart of the cluster service does not cause anything to be torn down.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use acp_base::{Failure, Name, Uid};
use acp_wire_api::cluster::{Watch, WatchChange, WatchEvent, WatchRequest};
use acp_wire_model::{
    Kind, Object,
    object::DeclaredObject,
    resource::{Resource, has_secrets},
};
use serde_json::Value;

use crate::{Client, Replies};

/// Delay before a lost watch is opened again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Change of the watched objects.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// An object is new or has changed.
    Put(Arc<Object>),
    /// An object was deleted, or is no longer on this node. Contains its last state.
    Ended(Arc<Object>),
    /// An object was missing from the complete list after an interruption. It may have been deleted in the meantime, or
    /// this node may have switched to a log without it.
    Missing(Arc<Object>),
    /// The list of objects is complete, at the start or after an interruption.
    Whole,
}

/// Copy of the objects of some kinds. It survives restarts of the cluster service.
#[derive(Debug)]
pub struct Mirror {
    client: Client,
    /// Request that opens the watch, also after each interruption.
    request: WatchRequest,
    replies: Option<Replies<Watch>>,
    objects: BTreeMap<Uid, Arc<Object>>,
    /// See [`Self::here`].
    here: Option<Name>,
    /// Whether only the name and version of each object are kept.
    is_brief: bool,
    /// Objects that were not reported again since the last interruption.
    unseen: BTreeSet<Uid>,
    is_whole: bool,
    /// Whether a name or a spec has changed since the last return of [`Self::changed`].
    is_changed: bool,
    /// Changes that are already applied to the copy, but were not returned by [`Self::next`] yet.
    changes: VecDeque<Change>,
}

impl Mirror {
    /// Watches all objects of these kinds, without their stats.
    pub fn new(client: Client, kinds: Vec<Kind>) -> Self {
        let request = WatchRequest {
            object: None,
            kinds,
            cursor: None,
            without_stats: true,
            local: Some(true),
            on_node: false,
            uids: false,
        };
        Self {
            client,
            request,
            replies: None,
            objects: BTreeMap::new(),
            here: None,
            is_brief: false,
            unseen: BTreeSet::new(),
            is_whole: false,
            is_changed: false,
            changes: VecDeque::new(),
        }
    }

    /// Restricts the watch to objects on this node.
    #[must_use]
    pub fn on_node(mut self) -> Self {
        self.request.on_node = true;
        self
    }

    /// Requests specs that refer to other objects by their ids, as described at [`WatchRequest::uids`].
    #[must_use]
    pub fn with_uids(mut self) -> Self {
        self.request.uids = true;
        self
    }

    /// Includes the slots from the services of all nodes.
    #[must_use]
    pub fn of_all_nodes(mut self) -> Self {
        self.request.local = Some(false);
        self
    }

    /// Saves memory by not keeping specs and slots. The caller has to take the data that it needs from each
    /// [`Change::Put`].
    #[must_use]
    pub fn brief(mut self) -> Self {
        self.is_brief = true;
        self
    }

    /// Returns whether the list of objects has been complete once. Before that, a missing object may exist.
    pub const fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// Returns the name that this node has in the specs of the objects. `None` only while there are no objects. Unlike
    /// the name from the daemon's context, it is always as new as the specs.
    pub const fn here(&self) -> Option<&Name> {
        self.here.as_ref()
    }

    /// Returns the last known state of an object.
    pub fn get(&self, uid: Uid) -> Option<&Arc<Object>> {
        self.objects.get(&uid)
    }

    /// Iterates over all objects, sorted by ID.
    pub fn objects(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.objects.values()
    }

    /// Returns one object of a declared kind.
    pub fn declared<K: Resource>(&self, uid: Uid) -> Option<DeclaredObject<K>> {
        debug_assert!(self.keeps_specs_of(K::KIND), "this copy has no specs of the kind {}", K::KIND);
        self.get(uid).filter(|object| object.kind == K::KIND).and_then(|object| DeclaredObject::read(object).ok())
    }

    /// Returns all objects of a declared kind, sorted by ID.
    pub fn all<K: Resource>(&self) -> Vec<DeclaredObject<K>> {
        debug_assert!(self.keeps_specs_of(K::KIND), "this copy has no specs of the kind {}", K::KIND);
        let objects = self.objects.values().filter(|object| object.kind == K::KIND);
        objects.filter_map(|object| DeclaredObject::read(object).ok()).collect()
    }

    fn keeps_specs_of(&self, kind: Kind) -> bool {
        !self.is_brief && self.request.kinds.contains(&kind)
    }

    /// Waits for the next change. The change is already applied to the copy. Cancel-safe.
    pub async fn next(&mut self) -> Change {
        loop {
            if let Some(change) = self.changes.pop_front() {
                return change;
            }
            if let Err(failure) = self.fill().await {
                tracing::debug!(%failure, "lost the watch of declared objects");
                self.replies = None;
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Waits until the list of objects is complete and a name or a spec has changed since this method last returned.
    /// Cancel-safe.
    pub async fn changed(&mut self) {
        while !(self.is_whole && self.is_changed) {
            self.next().await;
        }
        self.is_changed = false;
        self.changes.clear();
    }

    async fn fill(&mut self) -> Result<(), Failure> {
        if self.replies.is_none() {
            self.replies = Some(self.client.service("cluster").stream::<Watch>(self.request.clone()).await?);
            self.restart_fill();
        }
        let replies = self.replies.as_mut().expect("it was just asked for");
        let reply = replies.next().await.unwrap_or_else(|| Err(Failure::unavailable("the watch ended")))?;
        if reply.node.is_some() && reply.node != self.here {
            (self.here, self.is_changed) = (reply.node, true);
        }
        reply.events.into_iter().for_each(|event| self.take(event));
        Ok(())
    }

    fn restart_fill(&mut self) {
        self.unseen = self.objects.keys().copied().collect();
    }

    fn take(&mut self, event: WatchEvent) {
        match (event.change, event.object) {
            (WatchChange::Put, Some(object)) => self.put(object),
            (WatchChange::Delete, Some(object)) => {
                self.objects.remove(&object.uid);
                self.unseen.remove(&object.uid);
                self.is_changed = true;
                self.changes.push_back(Change::Ended(Arc::new(object)));
            }
            (WatchChange::Synced, _) => {
                let missing = std::mem::take(&mut self.unseen).into_iter().filter_map(|uid| self.objects.remove(&uid));
                let told = self.changes.len();
                self.changes.extend(missing.map(Change::Missing));
                self.is_changed |= !self.is_whole || self.changes.len() > told;
                self.is_whole = true;
                self.changes.push_back(Change::Whole);
            }
            (WatchChange::Resync, _) => self.restart_fill(),
            (WatchChange::Put | WatchChange::Delete, None) => {}
        }
    }

    fn put(&mut self, object: Object) {
        self.unseen.remove(&object.uid);
        // If the caller may not read secrets, they are missing from the spec, which therefore cannot be validated.
        if !has_secrets(object.kind, &object.spec)
            && let Err(reason) = object.kind.reads(&object.spec)
        {
            // Keep the last valid spec.
            tracing::error!(kind = %object.kind, name = %object.name, %reason, "cannot read the spec of an object");
            return;
        }
        let object = Arc::new(object);
        let Object { kind, uid, version, .. } = *object;
        let kept = if self.is_brief {
            Arc::new(Object {
                kind,
                name: object.name.clone(),
                uid,
                version,
                spec: Value::Null,
                runtime: Default::default(),
                slots: Vec::new(),
            })
        } else {
            Arc::clone(&object)
        };
        let before = self.objects.insert(uid, kept);
        self.is_changed |= before.is_none_or(|before| before.version != object.version || before.name != object.name);
        self.changes.push_back(Change::Put(object));
    }
}

#[cfg(test)]
mod tests {
    use acp_wire_model::network::NetworkSpec;
    use serde_json::json;

    use super::*;

    fn event(change: WatchChange, address: Option<Value>) -> WatchEvent {
        let object = address.map(|address| Object {
            kind: Kind::Network,
            name: "lan".to_owned(),
            uid: Uid::from_u128(1),
            version: 1,
            spec: json!({ "address": address }),
            runtime: Default::default(),
            slots: Vec::new(),
        });
        WatchEvent { change, object }
    }

    fn networks(mirror: &Mirror) -> Vec<String> {
        mirror.all::<NetworkSpec>().into_iter().filter_map(|network| network.spec.address).collect()
    }

    #[test]
    fn objects_are_kept_until_a_resync_completes_without_them() {
        let mut mirror = Mirror::new(Client::new("/nowhere"), vec![Kind::Network]);
        mirror.take(event(WatchChange::Put, Some(json!("10.77.0.1/24"))));
        assert!(!mirror.is_whole());
        mirror.take(event(WatchChange::Synced, None));
        assert!(mirror.is_whole());
        mirror.take(event(WatchChange::Put, Some(json!(7))));
        assert_eq!(networks(&mirror), ["10.77.0.1/24"], "a spec that cannot be read changes nothing");
        mirror.take(event(WatchChange::Resync, None));
        assert_eq!(networks(&mirror), ["10.77.0.1/24"]);
        mirror.take(event(WatchChange::Synced, None));
        assert_eq!(networks(&mirror), Vec::<String>::new());
        let said: Vec<&str> = mirror
            .changes
            .iter()
            .map(|change| match change {
                Change::Put(_) => "put",
                Change::Ended(_) => "ended",
                Change::Missing(_) => "missing",
                Change::Whole => "whole",
            })
            .collect();
        assert_eq!(said, ["put", "whole", "missing", "whole"]);
        mirror.take(event(WatchChange::Put, Some(json!("10.78.0.1/24"))));
        mirror.take(event(WatchChange::Delete, Some(json!("10.78.0.1/24"))));
        assert_eq!(networks(&mirror), Vec::<String>::new());
        assert!(matches!(mirror.changes.back(), Some(Change::Ended(_))));
    }
}
