//! Simulated services of one node.

use std::{
    path::Path,
    sync::{Arc, Mutex, MutexGuard},
};

use acp_base::{Code, Failure, Uid};
use acp_io_daemon::{Context, Router, Sink};
use acp_wire_api::{
    cluster,
    cluster::{WatchChange, WatchEvent, WatchReply},
    framework, hub, hypervisor, jobs,
    jobs::{JobReply, StartedJob},
};
use acp_wire_model::{
    Kind, Object,
    job::{Job, JobState},
    object::{Facet, Slot},
};
use serde_json::json;
use tokio::sync::watch;

use super::{control, history, part};

/// State of the simulated services, and the requests that they received.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) objects: Vec<Object>,
    /// Systems that the API created.
    pub(crate) created: Vec<String>,
    /// Other requests that change something.
    pub(crate) asked: Vec<serde_json::Value>,
    /// Number of entries in the log.
    pub(crate) entries: u64,
    /// Request IDs that the cluster service received.
    pub(crate) request_ids: Vec<String>,
}

impl State {
    fn update(&mut self, request: &cluster::UpdateRequest) -> Result<cluster::WriteReply, Failure> {
        let found = self.objects.iter_mut().find(|object| object.uid == request.uid);
        let object = found.ok_or_else(|| Failure::not_found("there is no such object"))?;
        if request.if_version.is_some_and(|version| version != object.version) {
            return Err(Failure::new(Code::Conflict, format!("it is at version {}", object.version)));
        }
        acp_wire_model::merge(&mut object.spec, &request.patch);
        object.version += 1;
        Ok(cluster::WriteReply { uid: object.uid, index: object.version, spec: object.spec.clone() })
    }
}

/// Simulated services of one node.
#[derive(Clone)]
pub(crate) struct Node {
    state: Arc<Mutex<State>>,
    /// Number of the latest change, used as the cursor of watches.
    change: watch::Sender<u64>,
    /// Progress of the only job.
    job: watch::Sender<JobState>,
    /// Whether the hypervisor answers.
    pub(crate) answers: watch::Sender<bool>,
    contexts: Arc<Vec<Context>>,
}

const PLAYED_BY_CLUSTER: [&str; 12] = [
    "Create",
    "Get",
    "List",
    "Update",
    "Watch",
    "GetStatus",
    "ReadLog",
    "GetAt",
    "ListAt",
    "Undo",
    "VerifyLog",
    "ListLeases",
];
const PLAYED_BY_HUB: [&str; 9] =
    ["CreateKey", "ListNodes", "GetQuorum", "Transfer", "Park", "Rename", "ListRequests", "Approve", "SetRole"];

/// ID of the only job.
pub(crate) const JOB: Uid = Uid::from_u128(0xb0b);

pub(crate) fn job(state: JobState) -> Job {
    Job {
        id: JOB,
        verb: "system-start".to_owned(),
        owner: "hypervisor".to_owned(),
        object_kind: Kind::System,
        object_name: "web".to_owned(),
        state,
        step: String::new(),
        percent: None,
        cancellable: true,
        started_ms: 1,
        ended_ms: None,
        error: None,
        request_id: None,
        actor: None,
        steps: Vec::new(),
        result: None,
    }
}

impl Node {
    pub(crate) fn start(name: &str, folder: &Path) -> Self {
        std::fs::create_dir_all(folder).expect("a folder");
        let mut contexts = Vec::new();
        let mut context = |noun: &'static str, interfaces| {
            let mut context = Context::for_test(noun, folder, interfaces);
            context.node_file =
                acp_io_daemon::NodeFile::for_test(acp_io_daemon::new_uid(), name.parse().expect("a name"));
            contexts.push(context.clone());
            context
        };
        let cluster = context("cluster", vec![part(cluster::interface(), &PLAYED_BY_CLUSTER)]);
        let played = part(hypervisor::interface(), &["StartSystem", "ResetSystem", "DeleteSystem"]);
        let hypervisor = context("hypervisor", vec![played, jobs::interface()]);
        let without_jobs =
            ["storage", "backup", "orchestrator"].map(|noun| context(noun, vec![part(jobs::interface(), &["Get"])]));
        let framework = context("framework", vec![part(framework::interface(), &["ReadLog"])]);
        let hub = context("hub", vec![part(hub::interface(), &PLAYED_BY_HUB)]);
        let this = Self {
            state: Arc::default(),
            change: watch::channel(0).0,
            job: watch::channel(JobState::Running).0,
            answers: watch::channel(true).0,
            contexts: Arc::new(contexts),
        };
        this.serve_cluster(&cluster);
        this.serve_hypervisor(&hypervisor);
        serve_others(&without_jobs, &framework, &hub, &this.state);
        this.put("web");
        this
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no test panics while it holds this")
    }

    /// Creates a system on this node.
    pub(crate) fn put(&self, name: &str) {
        let object = system(name, self.state().objects.len());
        self.state().objects.push(object);
        self.change.send_modify(|number| *number += 1);
    }

    /// Creates a system on another node.
    pub(crate) fn put_of(&self, node: &str, name: &str) {
        self.put(name);
        if let Some(object) = self.state().objects.last_mut() {
            object.spec["node"] = node.into();
        }
    }

    /// Adds an entry to the log.
    pub(crate) fn log(&self) {
        self.state().entries += 1;
        self.change.send_modify(|number| *number += 1);
    }

    /// Finishes the job.
    pub(crate) fn end_job(&self) {
        self.job.send_replace(JobState::Succeeded);
    }

    /// Stops the cluster service and closes all its connections.
    pub(crate) async fn end_cluster(&self) {
        self.contexts[0].drain.cancel();
        assert!(self.contexts[0].tasks.join(crate::harness::LIMIT).await, "it ends");
    }

    fn serve_cluster(&self, context: &Context) {
        let mut router = Router::new();
        let mut routes = router.with(self);
        routes.once::<cluster::Get, _>(|this, call| {
            this.state().request_ids.push(call.context.id.clone());
            let wanted = |object: &&Object| {
                let by_uid = call.request.uid.is_some_and(|uid| uid == object.uid);
                object.kind == call.request.kind && (by_uid || call.request.name.as_ref() == Some(&object.name))
            };
            let found = this.state().objects.iter().find(wanted).cloned();
            let missing = || Failure::not_found(format!("there is no {} {:?}", call.request.kind, call.request.name));
            std::future::ready(found.map(|object| cluster::GetReply::new(object, 1)).ok_or_else(missing))
        });
        routes.once::<cluster::Create, _>(|this, call| {
            let (this, cluster::CreateRequest { kind, name, spec, .. }) = (this, call.request);
            async move {
                this.state().created.push(name.to_string());
                this.let_through().await?;
                match name.as_str() {
                    "taken" => return Err(Failure::new(Code::AlreadyExists, "a system taken exists")),
                    "busy" => return Err(Failure::unavailable("the cluster service is starting")),
                    _ => {}
                }
                let uid = Uid::from_u128(9);
                let object = Object {
                    kind,
                    name: name.to_string(),
                    uid,
                    version: 3,
                    spec: spec.clone(),
                    runtime: Default::default(),
                    slots: Vec::new(),
                };
                this.state().objects.push(object);
                Ok(cluster::WriteReply { uid, index: 3, spec })
            }
        });
        routes.once::<cluster::Update, _>(|this, call| std::future::ready(this.state().update(&call.request)));
        routes.stream::<cluster::List, _>(|this, call, sink| {
            let mut objects = this.state().objects.clone();
            objects.retain(|object| call.request.kind.is_none_or(|kind| kind == object.kind));
            for selector in call.request.selectors.iter().filter(|selector| selector.path == "name") {
                let is_from = |name: &String| selector.values.iter().any(|first| name >= first);
                assert_eq!(selector.op, cluster::SelectorOp::Ge, "only the position of a page is a name");
                objects.retain(|object| is_from(&object.name));
            }
            objects.sort_by(|one, other| one.name.cmp(&other.name));
            async move {
                let second = objects.split_off(objects.len().min(2));
                if !second.is_empty() {
                    sink.send(cluster::ListReply { objects, index: 1 }).await?;
                    objects = second;
                }
                Ok(cluster::ListReply { objects, index: 1 })
            }
        });
        routes.stream::<cluster::Watch, _>(|this, call, sink| this.watch(call.request.cursor, sink));
        history::add(&mut router, &self.state, &self.change);
        drop(context.serve(router).expect("the socket is free"));
    }

    /// Sends the state, or the changes after the cursor, and then each new change. An unknown cursor counts as too old.
    async fn watch(self, cursor: Option<String>, sink: Sink<cluster::Watch>) -> Result<WatchReply, Failure> {
        let mut changes = self.change.subscribe();
        let resumed = cursor.as_ref().and_then(|cursor| cursor.strip_prefix('c')?.parse::<usize>().ok());
        let bare = |change| WatchEvent { change, object: None };
        let mut events =
            if cursor.is_some() && resumed.is_none() { vec![bare(WatchChange::Resync)] } else { Vec::new() };
        let mut told = resumed.unwrap_or(0);
        let mut is_first = true;
        loop {
            let all = self.state().objects.clone();
            let put = |object: Object| WatchEvent { change: WatchChange::Put, object: Some(object) };
            events.extend(all.iter().skip(told).cloned().map(put));
            told = all.len();
            if std::mem::take(&mut is_first) {
                events.push(bare(WatchChange::Synced));
            }
            sink.send(WatchReply { events: std::mem::take(&mut events), cursor: format!("c{told}"), node: None })
                .await?;
            changes.changed().await.map_err(|error| Failure::internal(error.to_string()))?;
        }
    }

    fn serve_hypervisor(&self, context: &Context) {
        let mut router = Router::new();
        let mut routes = router.with(self);
        routes.once::<hypervisor::StartSystem, _>(|this, call| async move {
            this.state().asked.push(json!({ "start": call.request.name }));
            this.let_through().await?;
            Ok(StartedJob::new((call.request.name.as_str() == "web").then_some(JOB)))
        });
        routes.once::<hypervisor::ResetSystem, _>(|_this, _call| std::future::ready(Ok(StartedJob::default())));
        routes.once::<hypervisor::DeleteSystem, _>(|this, call| {
            this.state().asked.push(json!({ "delete": call.request.name, "force": call.request.force }));
            std::future::ready(Ok(StartedJob::new(JOB)))
        });
        self.add_jobs(&mut router);
        drop(context.serve(router).expect("the socket is free"));
    }

    async fn let_through(&self) -> Result<(), Failure> {
        let mut answers = self.answers.subscribe();
        answers.wait_for(|answers| *answers).await.map(drop).map_err(|error| Failure::internal(error.to_string()))
    }

    fn add_jobs(&self, router: &mut Router) {
        let this = self.clone();
        let find = move |id| match id {
            JOB => Ok(JobReply { job: job(*this.job.borrow()) }),
            other => Err(Failure::not_found(format!("there is no job {other}"))),
        };
        let mut routes = router.with(&find);
        routes.once::<jobs::Get, _>(|get, call| std::future::ready(get(call.request.id)));
        routes.once::<jobs::Cancel, _>(|cancel, call| std::future::ready(cancel(call.request.id)));
        router.once::<jobs::List, _, _>(|_call| std::future::ready(Ok(jobs::ListReply { jobs: Vec::new() })));
        let mut routes = router.with(self);
        routes.stream::<jobs::Watch, _>(move |this, call, sink| {
            let (mut states, first) = (this.job.subscribe(), find(call.request.id));
            async move {
                sink.send(first?).await?;
                states.changed().await.map_err(|error| Failure::internal(error.to_string()))?;
                let state = *states.borrow();
                Ok(JobReply { job: job(state) })
            }
        });
    }
}

fn serve_others(without_jobs: &[Context], framework: &Context, hub: &Context, state: &Arc<Mutex<State>>) {
    for context in without_jobs {
        let mut router = Router::new();
        router.once::<jobs::Get, _, _>(|call| {
            std::future::ready(Err(Failure::not_found(format!("there is no job {}", call.request.id))))
        });
        drop(context.serve(router).expect("the socket is free"));
    }
    let mut router = Router::new();
    router.stream::<framework::ReadLog, _, _>(|call, sink| async move {
        let line = |number| format!("{} {number}", call.request.name);
        sink.send(framework::ReadLogReply { lines: vec![line(1), line(2)] }).await?;
        Ok(framework::ReadLogReply { lines: vec![line(call.request.lines)] })
    });
    drop(framework.serve(router).expect("the socket is free"));
    let mut router = Router::new();
    router.once::<hub::ListNodes, _, _>(|_call| {
        std::future::ready(Err(Failure::unavailable("the control plane is away")))
    });
    router.once::<hub::CreateKey, _, _>(|call| {
        let hub::CreateKeyRequest { name, scope, .. } = call.request;
        let key = hub::Key {
            details: None,
            projects: Vec::new(),
            mode: None,
            owner: None,
            uid: JOB,
            name: name.to_string(),
            hash: "00".repeat(32),
            scope,
            created_ms: 1,
            expires_ms: None,
        };
        std::future::ready(Ok(hub::CreateKeyReply { key, secret: crate::harness::secret('5') }))
    });
    control::add(&mut router, state);
    drop(hub.serve(router).expect("the socket is free"));
}

fn system(name: &str, number: usize) -> Object {
    let status = json!({ "state": "running", "intent": "on", "node": "test", "since_ms": 1 });
    let slot = Slot {
        reporter: "hypervisor@test".to_owned(),
        facet: Facet::Status,
        incarnation: 1,
        sequence: 1,
        age_ms: 7,
        data: status,
    };
    let uid = Uid::from_u128(100 + u128::try_from(number).expect("few"));
    let spec = json!({ "node": "test", "cpus": 1, "memory_bytes": 67_108_864 });
    Object {
        kind: Kind::System,
        name: name.to_owned(),
        uid,
        version: 1,
        spec,
        runtime: Default::default(),
        slots: vec![slot],
    }
}
