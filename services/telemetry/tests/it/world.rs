//! Node with only the telemetry service. The test declares the pipelines, and their processes run inside the test.

use std::{path::Path, time::Duration};

use acp_base::Failure;
use acp_dev_fakes::{ClusterStandIn, FrameworkStandIn};
use acp_dev_wait::wait_for_async;
use acp_io_daemon::{Context, Daemon as _};
use acp_telemetry::{Config, Telemetry, worker::Pipeline};
use acp_wire_api::telemetry::{Send, SendReply, SendRequest};
use acp_wire_model::{Kind, message::Message, object::Facet};
use serde_json::Value;

/// Time limit for everything in these tests.
const LIMIT: Duration = Duration::from_secs(20);

/// Node with only the telemetry service.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) directory: tempfile::TempDir,
    cluster: ClusterStandIn,
    framework: FrameworkStandIn,
    pub(crate) telemetry: Context,
}

impl World {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let cluster = ClusterStandIn::start(directory.path(), "telemetry");
        let run = directory.path().to_owned();
        let framework = FrameworkStandIn::start(directory.path(), move |request| {
            Some(start_process(&run, request.instance.clone()))
        });
        let telemetry = Self::start(directory.path());
        Self { directory, cluster, framework, telemetry }
    }

    fn start(directory: &Path) -> Context {
        let context = Context::for_test("telemetry", directory, (Telemetry::INTERFACES)());
        std::fs::create_dir_all(&context.paths.state).expect("a directory");
        acp_telemetry::start(Config::default(), &context).expect("it starts");
        context
    }

    /// Restarts the daemon. The processes of the pipelines keep running.
    pub(crate) async fn restart(&mut self) {
        self.telemetry.drain.cancel();
        assert!(self.telemetry.tasks.join(LIMIT).await, "tasks are left");
        self.telemetry = Self::start(self.directory.path());
    }

    pub(crate) async fn stop(self) {
        self.telemetry.drain.cancel();
        assert!(self.telemetry.tasks.join(LIMIT).await, "tasks are left");
        self.framework.stop().await;
        self.cluster.stop().await;
    }

    /// Declares a pipeline, or replaces its spec.
    pub(crate) fn declare(&self, name: &str, spec: Value) {
        self.cluster.declare(Kind::Pipeline, name, spec);
    }

    /// Waits until the status or the stats of a pipeline fulfil the condition.
    pub(crate) async fn until(&self, name: &str, facet: Facet, wanted: impl Fn(&Value) -> bool) -> Value {
        let look = async || {
            let said = self.cluster.slot(Kind::Pipeline, name, facet);
            if wanted(&said) { Ok(said) } else { Err(said.to_string()) }
        };
        wait_for_async(&format!("{name} to be as wanted"), LIMIT, look).await.expect("in time")
    }

    /// Waits until the published data of all objects fulfil the condition.
    pub(crate) async fn until_slots(&self, wanted: impl Fn(&[Value]) -> bool) -> Vec<Value> {
        let look = async || {
            let said = self.cluster.slots();
            if wanted(&said) { Ok(said) } else { Err(format!("{said:?}")) }
        };
        wait_for_async("what is said to be as wanted", LIMIT, look).await.expect("in time")
    }

    pub(crate) async fn send(&self, messages: Vec<Message>) -> Result<SendReply, Failure> {
        self.telemetry.client.service("telemetry").call::<Send>(SendRequest { messages }).await
    }
}

/// Starts the process of a pipeline inside the test.
fn start_process(run: &Path, instance: String) -> Context {
    let mut context = Context::for_test("pipeline", run, (Pipeline::INTERFACES)());
    context.paths.state = context.paths.state.join(&instance);
    context.instance = Some(instance);
    std::fs::create_dir_all(&context.paths.state).expect("a directory");
    std::fs::create_dir_all(run.join("pipeline")).expect("a directory");
    acp_telemetry::worker::start(&context).expect("it starts");
    context
}
