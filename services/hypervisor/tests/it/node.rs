//! Test node: a hypervisor with fakes, which can be stopped and started again.

use std::path::PathBuf;

use acp_base::{Failure, Name, Uid};
use acp_dev_wait::{seen, wait_for_async};
use acp_hypervisor::{AcceleratorChoice, Config, Hypervisor};
use acp_io_daemon::{Context, Daemon, NodeFile, new_uid};
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty, Method,
    hypervisor::{DeleteSystemRequest, GetNode, SystemRequest},
    jobs::{self, JobRequest, StartedJob},
};
use acp_wire_model::{
    Kind, Object,
    entry::Action,
    job::{Job, JobState},
    object::Facet,
    system::{PowerIntent, SystemState, SystemStatus},
};
use serde_json::{Value, json};

use crate::{
    LIMIT,
    fakes::{HERE, IMAGE, NETWORK, POOL, World},
};

/// Test node.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) world: World,
    pub(crate) client: Client,
    /// Time that guests have to power off when the node is stopped.
    pub(crate) shutdown_ms: u64,
    directory: tempfile::TempDir,
    context: Option<Context>,
}

pub(crate) fn name() -> Name {
    "demo".parse().expect("a name")
}

pub(crate) fn request() -> SystemRequest {
    SystemRequest { name: name() }
}

pub(crate) fn deletion() -> DeleteSystemRequest {
    DeleteSystemRequest { purge: true, name: name(), force: false }
}

/// Returns a spec with all fields that the cluster fills in.
pub(crate) fn spec() -> Value {
    json!({
        "node": "test", "cpus": 1, "memory_bytes": 256 << 20,
        "disks": {"root": {"slot": 1, "pool": POOL, "volume": "demo-root", "size_bytes": 64 << 20, "image": IMAGE}},
        "nics": {"default": {"slot": 1, "network": NETWORK, "mac": "52:54:00:00:00:01"}},
    })
}

/// Returns the spec of a further system, with its own volume and MAC address.
pub(crate) fn other_spec(called: &str) -> Value {
    let mut spec = spec();
    spec["disks"]["root"]["volume"] = json!(format!("{called}-root"));
    spec["nics"]["default"]["mac"] = Value::Null;
    spec
}

impl Node {
    /// Starts a node without any systems.
    pub(crate) async fn start() -> Self {
        Self::with_pool(false).await
    }

    /// Starts a node that can run floating systems.
    pub(crate) async fn with_shared_pool() -> Self {
        Self::with_pool(true).await
    }

    async fn with_pool(is_shared: bool) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let world = World::start(directory.path(), is_shared);
        let client = Client::new(directory.path());
        let mut node = Self { world, client, shutdown_ms: 10_000, directory, context: None };
        node.revive().await;
        node
    }

    /// Starts the hypervisor and waits until it is ready.
    pub(crate) async fn revive(&mut self) {
        let mut context = Context::for_test("hypervisor", self.directory.path(), Hypervisor::INTERFACES());
        context.node_file = NodeFile::for_test(HERE, context.node());
        std::fs::create_dir_all(&context.paths.state).expect("a writable directory");
        let config =
            Config { accelerator: AcceleratorChoice::Tcg, shutdown_ms: Some(self.shutdown_ms), ..Config::default() };
        let running = context.clone();
        context.tasks.spawn("hypervisor", async move {
            Hypervisor::run(config, running).await.expect("it runs until it is told to end");
        });
        self.wait_until("it is ready", || context.health.is_announced()).await;
        self.context = Some(context);
    }

    /// Stops the hypervisor at its current point. It writes nothing when it drains, so the files are the same as after
    /// a kill.
    pub(crate) async fn die(&mut self) {
        let context = self.context.take().expect("it lives");
        context.drain.cancel();
        assert!(context.tasks.join(LIMIT).await, "it does not end: {} tasks", context.tasks.count());
    }

    /// Cuts the power of the host, which ends the guests of these systems, and boots it again.
    pub(crate) async fn reboot_host(&mut self, systems: &[Uid]) {
        self.die().await;
        for (uid, template) in systems.iter().flat_map(|uid| [(uid, "vmm"), (uid, "qemu")]) {
            acp_io_rpc::Unit::new(&self.client, template, uid.simple()).remove().await.expect("it is removed");
        }
        std::fs::remove_file(self.directory.path().join("state/hypervisor/boot")).expect("the boot was noted");
        self.revive().await;
    }

    /// Returns the reason why the health of the hypervisor is degraded.
    pub(crate) fn reason(&self) -> String {
        self.context.as_ref().expect("it lives").health.reason()
    }

    /// Returns whether a system has a record.
    pub(crate) fn has_record(&self, instance: &str) -> bool {
        self.record(instance.parse().expect("a uid")).exists()
    }

    /// Returns the path of a system's record.
    pub(crate) fn record(&self, uid: Uid) -> PathBuf {
        self.directory.path().join(format!("state/hypervisor/systems/{uid}.json"))
    }

    /// Reads the record of a system.
    pub(crate) fn read_record(&self, uid: Uid) -> Value {
        serde_json::from_slice(&std::fs::read(self.record(uid)).expect("there is one")).expect("it is JSON")
    }

    pub(crate) async fn call<M: Method>(&self, request: M::Request) -> Result<M::Reply, Failure> {
        self.client.service("hypervisor").deadline(LIMIT).call::<M>(request).await
    }

    /// Declares a system.
    pub(crate) fn declare(&self, name: Name, spec: Value) -> Uid {
        self.world.cluster.declare(Kind::System, name.as_str(), spec).uid
    }

    /// Returns the declaration of a system.
    pub(crate) fn system(&self, uid: Uid) -> Object {
        self.world.cluster.object(Kind::System, &uid.to_string())
    }

    /// Changes the spec of a system.
    pub(crate) fn change(&self, uid: Uid, change: impl FnOnce(&mut Value)) {
        self.world.cluster.change(Kind::System, &uid.to_string(), change);
    }

    /// Adds a request for a floating system to the log, as another node would.
    pub(crate) fn request_power(&self, system: Uid, intent: PowerIntent) {
        self.world.cluster.order(Action::Power { system, intent, report: None }).expect("it is floating");
    }

    /// Adds a `Move` entry to the log. If both nodes are the same, only the version of the spec changes.
    pub(crate) fn assign(&self, system: Uid, from: Uid, to: Uid) {
        let (version, reason) = (self.system(system).version, "a test".to_owned());
        self.world
            .cluster
            .order(Action::Move { system, from, to, version, term: None, replica: None, is_migration: true, reason })
            .expect("it can move");
    }

    /// Reports a snapshot of a system with these volumes of the pool `default`.
    pub(crate) fn add_snapshot(&self, system: Uid, snapshot: &str, volumes: &[&str], schedule: Option<Uid>) {
        let places = |pool: &str| volumes.iter().map(|volume| format!("{pool}/{volume}")).collect::<Vec<_>>();
        let name = self.system(system).name;
        let data = json!({
            "system": name, "snapshot": snapshot, "taken_ms": 1, "volumes": places("default"),
            "volume_ids": places(&POOL.to_string()), "system_uid": system, "allocated_bytes": 0, "schedule": schedule,
        });
        let object = (Kind::Snapshot, &*format!("{name}/{snapshot}"), new_uid());
        self.world.cluster.publish_as("storage@test", object, Facet::Status, data);
    }

    /// Returns whether the hypervisor has published a slot and not withdrawn it.
    pub(crate) fn has_report(&self, uid: Uid, facet: Facet) -> bool {
        self.world.cluster.report(uid, facet).is_some()
    }

    /// Declares a system and waits until its disk is created.
    pub(crate) async fn create(&self) -> Uid {
        let uid = self.declare(name(), spec());
        self.wait_for_spec_and(uid, |status| status.state == SystemState::Stopped).await;
        uid
    }

    pub(crate) async fn begin<M: Method<Request: From<Name>, Reply = StartedJob>>(
        &self,
    ) -> Result<StartedJob, Failure> {
        self.call::<M>(request().name.into()).await
    }

    /// Starts or stops the system `demo`, and waits for the job to end.
    pub(crate) async fn act<M: Method<Request: From<Name>, Reply = StartedJob>>(&self) -> Result<(), Failure> {
        self.run_job::<M>(request().name.into()).await
    }

    /// Starts or stops another system.
    pub(crate) async fn act_on<M>(&self, system: &str) -> Result<(), Failure>
    where
        M: Method<Request: From<Name>, Reply = StartedJob>,
    {
        self.run_job::<M>(system.parse::<Name>().expect("a name").into()).await
    }

    /// Calls a method that starts a job, and waits for the job to end.
    pub(crate) async fn run_job<M: Method<Reply = StartedJob>>(&self, request: M::Request) -> Result<(), Failure> {
        let started = self.call::<M>(request).await?;
        self.wait_for_job(started.job.expect("there is something to do")).await
    }

    pub(crate) async fn job(&self, id: Uid) -> Job {
        self.call::<jobs::Get>(JobRequest { id }).await.expect("a known job").job
    }

    pub(crate) async fn cancel(&self, id: Uid) {
        self.call::<jobs::Cancel>(JobRequest { id }).await.expect("it can be cancelled");
    }

    pub(crate) async fn wait_for_job(&self, id: Uid) -> Result<(), Failure> {
        let mut replies = self.client.service("hypervisor").stream::<jobs::Watch>(JobRequest { id }).await?;
        let last = async {
            let mut last = None;
            while let Some(reply) = replies.next().await {
                last = Some(reply?.job);
            }
            Ok::<_, Failure>(last.expect("a job is said at least once"))
        };
        let job = tokio::time::timeout(LIMIT, last).await;
        let job = match job {
            Ok(job) => job?,
            Err(_elapsed) => {
                panic!("the job does not end: {:?}, calls: {:?}", self.job(id).await, self.world.lock().calls)
            }
        };
        match (job.state, job.error) {
            (JobState::Succeeded, None) => Ok(()),
            (_, Some(error)) => Err(error.to_failure()),
            (state, None) => panic!("a job ended {state:?} without an error"),
        }
    }

    /// Waits until the system has this state and no job.
    pub(crate) async fn wait_for_state(&self, uid: Uid, state: SystemState) -> SystemStatus {
        self.wait_for_status(uid, |status| status.state == state && status.job.is_none()).await
    }

    /// Waits until the hypervisor has applied the current spec of the system.
    pub(crate) async fn wait_for_spec(&self, uid: Uid) -> SystemStatus {
        self.wait_for_spec_and(uid, |_status| true).await
    }

    /// Does the same, and waits until the status also meets a condition.
    pub(crate) async fn wait_for_spec_and(&self, uid: Uid, wanted: impl Fn(&SystemStatus) -> bool) -> SystemStatus {
        let version = self.system(uid).version;
        self.wait_for_status(uid, |status| status.observed == version && wanted(status)).await
    }

    /// Waits until the published status of the system meets a condition.
    pub(crate) async fn wait_for_status(&self, uid: Uid, wanted: impl Fn(&SystemStatus) -> bool) -> SystemStatus {
        let status = || -> Option<SystemStatus> {
            let value = self.world.cluster.report(uid, Facet::Status)?;
            Some(serde_json::from_value(value).expect("a status reads as one"))
        };
        self.wait_until("what is published of the system", || status().is_some_and(|status| wanted(&status))).await;
        status().expect("it was there")
    }

    pub(crate) async fn wait_for_accelerator(&self) {
        let accelerator = async || self.call::<GetNode>(Empty {}).await.expect("an answer").status.accelerator;
        let look = async || seen(accelerator().await, |name| !name.is_empty());
        wait_for_async("an accelerator", LIMIT, look).await.expect("it is decided");
    }

    pub(crate) async fn wait(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        self.wait_until(what, || condition(self)).await;
    }

    pub(crate) async fn wait_until(&self, what: &str, condition: impl Fn() -> bool) {
        let look = async || condition().then_some(()).ok_or("the following state");
        if let Err(error) = wait_for_async(what, LIMIT, look).await {
            panic!("{error}\n{:#?}", (self.world.lock(), self.world.cluster.slots()));
        }
    }
}
