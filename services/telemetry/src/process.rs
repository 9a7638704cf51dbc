//! Client of a pipeline's process on this node: starts it when necessary, configures it, and calls it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use acp_base::{Code, Failure, Mutex as StdMutex, Uid};
use acp_io_rpc::{Client, ServiceClient, Unit};
use acp_wire_api::{
    Empty,
    framework::{Limits, ListUnits, SpawnUnitRequest},
    pipeline::{Configure, ConfigureRequest, Fetch, FetchReply, FetchRequest, Take, TakeRequest},
};
use acp_wire_model::{message::Message, pipeline::PipelineState};
use tokio::sync::{Mutex, RwLock};

use crate::{
    pipelines::Pipeline,
    report::{Part, Report},
};

/// Template of the units, and name of their sockets.
const TEMPLATE: &str = "pipeline";

/// Time limit for a new process to accept its configuration.
const CONFIGURE_LIMIT: Duration = Duration::from_secs(20);

/// Additional time for an answer, beyond the time limit in the request.
const SLACK: Duration = Duration::from_secs(10);

/// Default memory limit of a pipeline, in bytes.
const MEMORY_BYTES: u64 = 256 << 20;

/// Process of one pipeline.
#[derive(Debug)]
pub(crate) struct Process {
    client: Client,
    pipeline: Arc<Pipeline>,
    /// Status of the pipeline; `None` for the test of an address.
    report: Option<Report>,
    /// Whether the process runs and is configured, as far as this service knows.
    is_ready: Mutex<bool>,
    /// Whether the process may have been replaced since the last fetch. A new process counts its lines from one again.
    is_new: AtomicBool,
    /// Held for reading by each batch that is being delivered, including batches from other nodes and from the monitor.
    batches: RwLock<()>,
    /// Time when the last batch started.
    used: StdMutex<Instant>,
}

impl Process {
    pub(crate) fn new(client: Client, pipeline: Arc<Pipeline>, report: Option<Report>) -> Self {
        let (is_ready, is_new, used) = (Mutex::new(false), AtomicBool::new(true), StdMutex::new(Instant::now()));
        Self { client, pipeline, report, is_ready, is_new, batches: RwLock::default(), used }
    }

    /// Returns the program's output after the line `kept`, which is already on disk. Waits for new output for at most
    /// `wait`.
    pub(crate) async fn fetch(&self, stored: u64, wait: Duration) -> Result<FetchReply, Failure> {
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        let service = self.ready().await?.deadline(wait + SLACK);
        let stored = if self.is_new.swap(false, Ordering::Relaxed) { 0 } else { stored };
        self.noted(service.call::<Fetch>(FetchRequest { stored, wait_ms }).await).await
    }

    /// Delivers messages. Returns when they were accepted, with the problem if some recipients of a mail were refused. That is
    /// no error, because a retry would send the mail to the others again.
    pub(crate) async fn take(&self, messages: Vec<Message>, within: Duration) -> Result<Option<String>, Failure> {
        let _on_its_way = self.batches.read().await;
        *self.used.lock() = Instant::now();
        let service = self.ready().await?.deadline(within);
        let refused = self.noted(service.call::<Take>(TakeRequest { messages }).await).await?.refused;
        let problem = (!refused.is_empty()).then(|| {
            format!("the mail server refuses {}, so only the other recipients get the messages", refused.join(", "))
        });
        match (&self.report, &problem) {
            (Some(report), Some(problem)) => report.set_state(Part::Recipients, PipelineState::Failed, problem),
            (Some(report), None) if report.recipients_problem().is_some() => {
                report.set_state(Part::Recipients, PipelineState::Idle, "");
            }
            _ => {}
        }
        Ok(problem)
    }

    /// Stops the process if it has received no messages for this time. The next message starts it again.
    pub(crate) async fn rest(&self, idle: Duration) -> Result<(), Failure> {
        let Ok(_alone) = self.batches.try_write() else { return Ok(()) };
        if self.used.lock().elapsed() < idle {
            return Ok(());
        }
        let mut is_ready = self.is_ready.lock().await;
        *is_ready = false;
        unit(&self.client, self.pipeline.uid).remove().await
    }

    async fn ready(&self) -> Result<ServiceClient, Failure> {
        let service = self.client.instance(TEMPLATE, &self.pipeline.uid.simple());
        let mut is_ready = self.is_ready.lock().await;
        if !*is_ready {
            self.spawn().await.map_err(|failure| failure.context("its process cannot be started"))?;
            let request = ConfigureRequest { name: self.pipeline.name.clone(), spec: self.pipeline.spec.clone() };
            service.clone().deadline(CONFIGURE_LIMIT).call::<Configure>(request).await?;
            *is_ready = true;
            self.is_new.store(true, Ordering::Relaxed);
        }
        Ok(service)
    }

    /// Marks the process as not configured after a failure, since it may have been restarted. A refusal by the receiver
    /// itself does not count.
    async fn noted<T>(&self, answer: Result<T, Failure>) -> Result<T, Failure> {
        if answer.as_ref().is_err_and(|failure| failure.code != Code::FailedPrecondition) {
            *self.is_ready.lock().await = false;
        }
        answer
    }

    /// Starts the unit if it does not run yet. Replaces it if its resource limits have changed.
    async fn spawn(&self) -> Result<(), Failure> {
        let spec = &self.pipeline.spec;
        let limits = Limits {
            memory_bytes: Some(spec.memory_bytes.unwrap_or(MEMORY_BYTES)),
            cpu_percent: spec.cpu_percent.map(|percent| percent.get()),
            tasks: None,
        };
        let parameters = SpawnUnitRequest { limits, ..SpawnUnitRequest::default() };
        unit(&self.client, self.pipeline.uid).ensure(parameters).await.map(drop)
    }
}

/// Returns the unit of a pipeline.
pub(crate) fn unit(client: &Client, pipeline: Uid) -> Unit {
    Unit::new(client, TEMPLATE, pipeline.simple())
}

/// Lists the pipelines that have a unit.
pub(crate) async fn units(client: &Client) -> Result<Vec<Uid>, Failure> {
    let reply = client.service("framework").call::<ListUnits>(Empty {}).await?;
    let instance = |name: &str| name.strip_prefix(TEMPLATE)?.strip_prefix('@')?.parse().ok();
    Ok(reply.units.iter().filter_map(|unit| instance(&unit.name)).collect())
}
