//! Fake cluster service of a single node, with the real database: specs and slots follow the same rules as in a cluster.
//!
//! Permissions and the replication of the log are not simulated; they have their own tests. Other nodes exist only as
//! objects and slots. Wherever a method takes the name of an object, it also accepts the ID.

mod routes;

use std::{collections::BTreeMap, path::Path, sync::Arc};

use acp_base::{EpochId, Failure, Mutex, Uid, WallTime};
use acp_core_cdb::{Database, Key, Outcome, Publication, RemoteSlot, RemoteValue, SlotId, SlotReport, State, encode};
use acp_io_daemon::{Context, boot_now, new_uid};
use acp_wire_api::cluster::Report;
use acp_wire_model::{
    Kind, Object,
    entry::{Action, Entry, FEATURE_LEVEL},
    object::Facet,
};
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use crate::{hook::Hook, name, stop};

/// ID of the cluster.
const CLUSTER: Uid = Uid::from_u128(2);

/// Cluster service of the node `test`. It is cheap to clone.
#[derive(Clone, Debug)]
pub struct ClusterStandIn {
    database: Arc<Mutex<Database>>,
    extras: Arc<Mutex<Extras>>,
    /// Notified after each change.
    changed: watch::Sender<()>,
    hook: Hook,
    context: Context,
}

/// State that is not part of the database.
#[derive(Debug, Default)]
struct Extras {
    reports: BTreeMap<(Uid, Facet), Report>,
    notes: Vec<String>,
    injected: Vec<Object>,
    /// Copy of the database from the time when the node was cut off.
    stale: Option<Database>,
    /// Number of the last publication of another reporter.
    sequence: u64,
}

impl ClusterStandIn {
    /// ID of the node.
    pub const NODE: Uid = Uid::from_u128(1);

    /// Starts the service. All publications belong to the service `reporter`, which is tested.
    ///
    /// # Panics
    /// If its socket cannot be created.
    pub fn start(directory: &Path, reporter: &'static str) -> Self {
        let context = Context::for_test("cluster", directory, Vec::new());
        let (database, extras, changed, hook) = Default::default();
        let cluster = Self { database, extras, changed, hook, context };
        let genesis = Action::Genesis { cluster: CLUSTER, node: Self::NODE, node_name: name("test") };
        cluster.order(genesis).expect("a new log");
        cluster.order(Action::FeatureLevel { level: FEATURE_LEVEL }).expect("a new log");
        cluster.context.serve(cluster.router(reporter)).expect("a free socket");
        cluster
    }

    /// Stops the service.
    pub async fn stop(&self) {
        stop(&self.context).await;
    }

    /// Runs `hook` before each read of one object and before each write, with a label such as `Get system` or `Update`.
    /// If the hook fails, the call fails.
    pub fn intercept<F>(&self, hook: impl Fn(String) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        self.hook.set(hook);
    }

    /// Returns a receiver that is notified after each change.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Adds an entry to the log.
    ///
    /// # Errors
    /// The entry is rejected.
    pub fn order(&self, action: Action) -> Result<(), Failure> {
        let mut database = self.database.lock();
        let (index, epoch) = (database.state().index() + 1, EpochId { number: 1, id: Self::NODE });
        let (actor, request) = ("test".to_owned(), String::new());
        let entry = Entry { index, epoch, time: WallTime(index), actor, request, action, ruling: None };
        let outcome = database.apply(&encode(&entry));
        drop(database);
        self.changed.send_replace(());
        match outcome {
            Outcome::Done(_) => Ok(()),
            Outcome::Refused(refusal) => Err(refusal.into()),
            Outcome::Stalled(stall) => Err(stall.into()),
        }
    }

    /// Declares an object, or replaces the spec of the object with this name. Returns the object.
    ///
    /// # Panics
    /// If the spec is invalid.
    pub fn declare(&self, kind: Kind, called: &str, spec: Value) -> Object {
        self.declare_as(new_uid(), kind, called, spec)
    }

    /// Like [`Self::declare`], with the ID that a new object gets.
    ///
    /// # Panics
    /// If the spec is invalid.
    pub fn declare_as(&self, uid: Uid, kind: Kind, called: &str, spec: Value) -> Object {
        let action = match self.find(kind, called) {
            Some(old) => {
                Action::Update { kind, uid: old.uid, patch: patch(&old.spec, spec), runtime: None, if_version: None }
            }
            None => Action::Create { kind, name: name(called), uid, spec },
        };
        self.order(action).expect("a valid spec");
        self.object(kind, called)
    }

    /// Changes the spec of an object. Returns the new version.
    ///
    /// # Panics
    /// If the object does not exist, or if the spec is invalid.
    pub fn change(&self, kind: Kind, called: &str, change: impl FnOnce(&mut Value)) -> u64 {
        let mut spec = self.object(kind, called).spec;
        change(&mut spec);
        self.declare(kind, called, spec).version
    }

    /// Renames an object or a node.
    ///
    /// # Panics
    /// If it does not exist, or if the name is taken.
    pub fn rename(&self, kind: Kind, called: &str, to: &str) {
        let uid = self.object(kind, called).uid;
        let action = match kind {
            Kind::Node => Action::Membership { command: json!({ "type": "rename", "node": uid, "to": to }) },
            _ => Action::Rename { kind, uid, name: name(to) },
        };
        self.order(action).expect("a free name");
        let node = self.node();
        self.database.lock().rename_reporters(&node);
    }

    /// Deletes a declared object.
    ///
    /// # Panics
    /// If it does not exist, or if another object needs it.
    pub fn delete(&self, kind: Kind, called: &str) {
        self.order(Action::Delete { kind, uid: self.object(kind, called).uid }).expect("it is not needed");
    }

    /// Returns an object, if it exists.
    pub fn find(&self, kind: Kind, called: &str) -> Option<Object> {
        let view = self.database.lock().get(kind, &Key::Name(called.to_owned()));
        view.ok().map(|view| view.to_object(boot_now()))
    }

    /// Returns an object.
    ///
    /// # Panics
    /// If it does not exist.
    pub fn object(&self, kind: Kind, called: &str) -> Object {
        self.find(kind, called).unwrap_or_else(|| panic!("there is no {kind} {called}"))
    }

    /// Returns the names of all objects of a kind.
    pub fn names(&self, kind: Kind) -> Vec<String> {
        self.database.lock().list(&[kind]).iter().map(|view| view.name.to_string()).collect()
    }

    /// Returns the value of an object's slot, or null if it has none.
    pub fn slot(&self, kind: Kind, called: &str, facet: Facet) -> Value {
        let slots = self.find(kind, called).map(|object| object.slots).unwrap_or_default();
        slots.into_iter().find(|slot| slot.facet == facet).map(|slot| slot.data).unwrap_or_default()
    }

    /// Returns the values of all slots.
    pub fn slots(&self) -> Vec<Value> {
        let views = self.database.lock().list(&[]);
        views.iter().flat_map(|view| &view.slots).map(|slot| slot.data.to_value()).collect()
    }

    /// Returns the reports that the tested service has published and not withdrawn. Unlike slots, they outlive their
    /// objects, so a test can check that the service withdraws them.
    pub fn reports(&self) -> BTreeMap<(Uid, Facet), Report> {
        self.extras.lock().reports.clone()
    }

    /// Returns the value of one of the [`Self::reports`].
    pub fn report(&self, uid: Uid, facet: Facet) -> Option<Value> {
        self.extras.lock().reports.get(&(uid, facet))?.data.clone()
    }

    /// Clears the [`Self::reports`].
    pub fn forget_reports(&self) {
        self.extras.lock().reports.clear();
    }

    /// Returns the notes in the log, each as `USER: OBJECT TEXT`.
    pub fn notes(&self) -> Vec<String> {
        self.extras.lock().notes.clone()
    }

    /// Publishes a slot of another reporter, such as `storage@other`. The name is used for reported kinds only.
    ///
    /// # Panics
    /// If the reporter's node is not declared, or if the slot is invalid.
    pub fn publish_as(&self, reporter: &str, (kind, called, uid): (Kind, &str, Uid), facet: Facet, data: Value) {
        let origin = self.object(Kind::Node, reporter.rsplit('@').next().unwrap_or_default()).uid;
        let name = (!kind.is_declared()).then(|| called.to_owned());
        let mut extras = self.extras.lock();
        extras.sequence += 1;
        let (incarnation, sequence, now) = (1, extras.sequence, boot_now());
        drop(extras);
        if origin == Self::NODE {
            let reports = vec![SlotReport { kind, uid, name, facet, data: Some(data) }];
            let publication = Publication { incarnation, sequence, reports, replace: false };
            self.database.lock().publish(now, reporter, publication).expect("a valid slot");
        } else {
            let slot = SlotId { kind, uid, reporter: reporter.into(), facet };
            let value = Some(RemoteValue { incarnation, sequence, name, said: now, data });
            self.database.lock().hear(RemoteSlot { origin, slot, value }).expect("a valid slot");
        }
        self.changed.send_replace(());
    }

    /// Sends an object to all watches without storing it, for states that the database rejects or filters out.
    pub fn inject(&self, object: Object) {
        self.extras.lock().injected.push(object);
        self.changed.send_replace(());
    }

    /// Cuts the node off: lists lack later changes, unless the caller waits for a log entry.
    pub fn cut_off(&self) {
        let database = self.database.lock().clone();
        self.extras.lock().stale = Some(database);
    }

    /// Returns the state of the log, for [`Self::restore`].
    pub fn save(&self) -> State {
        self.database.lock().state().clone()
    }

    /// Replaces the state of the log, as if the node had joined another one. All watches start again.
    pub fn restore(&self, state: State) {
        self.database.lock().replace(state);
        self.changed.send_replace(());
    }
}

/// Returns the merge patch that turns one value into another. A patch removes a field only if it is null.
fn patch(old: &Value, new: Value) -> Value {
    match (old, new) {
        (Value::Object(before), Value::Object(after)) => {
            let mut fields: Map<String, Value> = before.keys().map(|key| (key.clone(), Value::Null)).collect();
            fields.extend(after.into_iter().map(|(key, value)| (key.clone(), patch(&old[&key], value))));
            fields.into()
        }
        (_, new) => new,
    }
}
