//! Test environment: a node with simulated daemons, and calls of the program.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::{Output, Stdio},
    sync::{Arc, Mutex},
    time::Duration,
};

use acp_base::{Failure, Uid};
use acp_dev_fakes::Nodes;
use acp_io_daemon::{Context, Router};
use acp_wire_api::{
    Interface, Method,
    cluster::{
        Create, CreateRequest, Get, GetReply, GetStatus, List, ListReply, Status, Watch, WatchChange, WatchEvent,
        WatchReply, WriteReply,
    },
};
use acp_wire_model::{
    Kind, Object,
    object::{Facet, Slot},
};
use serde_json::{Value, json};
use tokio::{process::Command, time::timeout};

pub(crate) const LIMIT: Duration = Duration::from_secs(30);

/// A run directory with the sockets of simulated daemons.
pub(crate) struct Node {
    folder: PathBuf,
    name: &'static str,
    daemons: Vec<Context>,
    /// Temporary directory, which is deleted on drop.
    _temporary: Option<tempfile::TempDir>,
}

impl Node {
    pub(crate) fn new() -> Self {
        let temporary = tempfile::tempdir().expect("a folder");
        let folder = temporary.path().to_owned();
        Self { folder, name: "n1", daemons: Vec::new(), _temporary: Some(temporary) }
    }

    /// Creates one of two nodes with an agent between them.
    pub(crate) fn of(nodes: &Nodes, name: &'static str) -> Self {
        Self { folder: nodes.run(name), name, daemons: Vec::new(), _temporary: None }
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Adds a daemon that only supports these methods.
    pub(crate) fn add(&mut self, noun: &'static str, interface: Interface, methods: &[&str], router: Router) {
        self.add_instance(noun, None, vec![only(interface, methods)], router);
    }

    pub(crate) fn add_instance(
        &mut self,
        noun: &'static str,
        instance: Option<String>,
        interfaces: Vec<Interface>,
        router: Router,
    ) {
        let mut context = Context::for_test(noun, &self.folder, interfaces);
        context.node_file =
            acp_io_daemon::NodeFile::for_test(acp_io_daemon::new_uid(), self.name.parse().expect("a name"));
        if instance.is_some() {
            std::fs::create_dir_all(self.folder.join(noun)).expect("a folder");
        }
        context.instance = instance;
        context.serve(router).expect("the fake daemon serves");
        context.ready();
        self.daemons.push(context);
    }

    /// Adds a cluster service with these objects.
    pub(crate) fn add_cluster(&mut self, objects: Vec<Object>) -> Objects {
        let objects: Objects = Arc::new(Mutex::new(objects));
        let mut router = Router::new();
        let mut routes = router.with(&objects);
        routes.stream::<List, _>(|held, call, _sink| {
            let objects = held.lock().expect("no panic");
            let wanted = objects.iter().filter(|object| Some(object.kind) == call.request.kind).cloned().collect();
            std::future::ready(Ok(ListReply { objects: wanted, index: 1 }))
        });
        routes.once::<Get, _>(|held, call| {
            let objects = held.lock().expect("no panic");
            let name = call.request.name.unwrap_or_default();
            let found = objects.iter().find(|object| object.kind == call.request.kind && object.name == name).cloned();
            let reply = found.map(|object| GetReply::new(object, 1));
            std::future::ready(
                reply.ok_or_else(|| Failure::not_found(format!("there is no {} {name:?}", call.request.kind))),
            )
        });
        routes.once::<Create, _>(|held, call| {
            let object = declared(call.request);
            let reply = WriteReply { uid: object.uid, index: object.version, spec: object.spec.clone() };
            held.lock().expect("no panic").push(object);
            std::future::ready(Ok(reply))
        });
        routes.stream::<Watch, _>(|held, call, sink| {
            let objects = held.lock().expect("no panic").clone();
            let wanted = objects.into_iter().filter(move |object| call.request.kinds.contains(&object.kind));
            let put = |object| WatchEvent { change: WatchChange::Put, object: Some(object) };
            let events = wanted.map(put).collect();
            async move {
                sink.send(WatchReply { events, cursor: String::new(), node: None }).await?;
                std::future::pending().await
            }
        });
        let status = database(self.name);
        router.once::<GetStatus, _, _>(move |_call| std::future::ready(Ok(status.clone())));
        let played = [List::NAME, Get::NAME, GetStatus::NAME, Create::NAME, Watch::NAME];
        self.add("cluster", acp_wire_api::cluster::interface(), &played, router);
        objects
    }

    /// Returns the command with these arguments and without a terminal.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_acpctl"));
        command.args(line.split(' ')).env("ACP_RUN_DIR", &self.folder).stdin(Stdio::null()).kill_on_drop(true);
        // Hide the SSH keys of the user who runs the tests, because they would be added to new systems.
        command.env("HOME", &self.folder);
        command
    }

    pub(crate) async fn run(&self, line: &str) -> Run {
        let output = timeout(LIMIT, self.command(line).output()).await;
        Run::of(output.unwrap_or_else(|_elapsed| panic!("acpctl {line} does not end")).expect("acpctl runs"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        for daemon in &self.daemons {
            daemon.drain.cancel();
        }
    }
}

pub(crate) type Objects = Arc<Mutex<Vec<Object>>>;

/// Returns the interface description with only the given methods.
pub(crate) fn only(mut interface: Interface, methods: &[&str]) -> Interface {
    interface.methods.retain(|method| methods.contains(&method.name));
    interface
}

/// Result of a run of the program.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) status: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl Run {
    pub(crate) fn of(output: Output) -> Self {
        let text = |bytes| String::from_utf8(bytes).expect("text");
        Self { status: output.status.code(), out: text(output.stdout), err: text(output.stderr) }
    }

    /// Returns the output of a successful run.
    pub(crate) fn success(self) -> String {
        assert_eq!((self.status, self.err.as_str()), (Some(0), ""), "{self:?}");
        self.out
    }

    pub(crate) fn json(self) -> Value {
        serde_json::from_str(&self.success()).expect("JSON")
    }
}

/// Returns the status of a node's cluster service.
pub(crate) fn database(node: &str) -> Status {
    Status {
        cluster: Uid::from_u128(9),
        node_uid: Uid::from_u128(1),
        node: node.parse().expect("a name"),
        epoch: "2-0a".into(),
        index: 42,
        hash: String::new(),
        objects: 1,
        slots: 1,
        watches: 0,
        store_bytes: 0,
        stalled: String::new(),
        source: "hub".into(),
        contact_age_ms: Some(100),
        degraded: String::new(),
        feature_level: 0,
        anchor: 1,
        learner: None,
    }
}

/// Returns a declared object with a status from n1: applied, and healthy unless its name is `bad`.
fn declared(request: CreateRequest) -> Object {
    let CreateRequest { kind, name, spec, .. } = request;
    let reason = if name.as_str() == "bad" { "there is no such directory" } else { "" };
    let data = json!({ "state": "up", "reason": reason, "observed": 7 });
    let reporter = format!("{}@n1", kind.owner().expect("it is declared"));
    let slot = Slot { reporter, ..slot(Facet::Status, 0, data) };
    Object {
        kind,
        name: name.to_string(),
        uid: Uid::from_u128(70),
        version: 7,
        spec,
        runtime: Default::default(),
        slots: vec![slot],
    }
}

/// Returns a node as stored in the cluster.
pub(crate) fn member(name: &str) -> Object {
    let (kind, uid, spec) = (Kind::Node, Uid::from_u128(1), json!({}));
    Object { kind, name: name.into(), uid, version: 1, spec, runtime: Default::default(), slots: vec![] }
}

/// Returns a system as reported by its own node.
pub(crate) fn system_on(node: &str, number: u128, name: &str, state: &str) -> Object {
    let mut object = system(number, name, state);
    object.spec["node"] = node.into();
    object
}

/// Returns a system as seen by another node.
pub(crate) fn unseen(mut object: Object) -> Object {
    object.slots.clear();
    object
}

/// Returns a system as stored in the cluster.
pub(crate) fn system(number: u128, name: &str, state: &str) -> Object {
    let status = json!({"state": state, "intent": "on", "reason": "", "node": "n1", "since_ms": 0});
    Object {
        kind: Kind::System,
        name: name.into(),
        uid: Uid::from_u128(number),
        version: 5,
        spec: json!({"node": "n1", "cpus": 2, "memory_bytes": 268_435_456, "nics": {"default": {"network": "default", "address": "10.77.0.5"}}}),
        runtime: Default::default(),
        slots: vec![
            slot(Facet::Status, 90_000, status),
            slot(Facet::Stats, 1_000, json!({"cpu_percent": 3.0, "memory_bytes": 1})),
        ],
    }
}

fn slot(facet: Facet, age_ms: u64, data: Value) -> Slot {
    Slot { reporter: "hypervisor@n1".into(), facet, incarnation: 1, sequence: 1, age_ms, data }
}

/// Counts calls by name.
pub(crate) type Counts = Arc<Mutex<BTreeMap<&'static str, u32>>>;
