//! Operations on systems, executed on the node of the system ([`crate::Connection::at_system`]).

use std::time::Duration;

use acp_base::{Change, Code, Failure, Name};
use acp_io_rpc::{ServiceClient, UpgradedStream, until};
use acp_wire_api::{
    Empty, Method,
    cluster::{Lease, ListLeases, RequestPower, RequestPowerRequest},
    hypervisor::{StartSystem, StopSystem},
    jobs::StartedJob,
    vmm::{Execute, ExecuteReply, ExecuteRequest, TakeScreenshot},
};
use acp_wire_model::{
    Kind, Object,
    system::{PowerIntent, SystemState, SystemStatus},
};
use tokio::{io::AsyncReadExt as _, time::Instant};

use crate::{Connection, home::CLUSTER};

pub(crate) const HYPERVISOR: &str = "hypervisor";
const VMM: &str = "vmm";

/// Maximum size of a screenshot: a display of 16 MiB that compresses badly.
const SCREENSHOT_BYTES_MAX: u64 = 32 << 20;

/// Interval at which the client checks whether a system has started on another node.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Maximum size of a program's output and error output, which is the most that the guest agent keeps.
const OUTPUT_BYTES_MAX: u64 = 32 << 20;

/// Operations on systems. Long operations start a job of the service `hypervisor`; wait for it with
/// [`crate::Jobs::follow`]. A reply without a job means that there was nothing to do.
#[derive(Clone, Copy, Debug)]
pub struct Systems<'a> {
    pub(crate) connection: &'a Connection,
}

/// Result of a program that was run in a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProgramOutput {
    /// Exit status, as a shell reports it.
    pub status: u32,
    /// Standard output.
    pub output: Vec<u8>,
    /// Standard error.
    pub errors: Vec<u8>,
}

/// Reads the data that follows a reply.
async fn read(io: UpgradedStream, length: u64, what: &str) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    match io.take(length).read_to_end(&mut bytes).await {
        Ok(count) if u64::try_from(count) == Ok(length) => Ok(bytes),
        _ => Err(Failure::unavailable(format!("{what} was not received completely"))),
    }
}

impl<'a> Systems<'a> {
    pub(crate) const fn new(connection: &'a Connection) -> Self {
        Self { connection }
    }

    /// Lists all systems of the cluster, sorted by name.
    pub async fn list(self) -> Result<Vec<Object>, Failure> {
        self.connection.objects().list(Kind::System, Vec::new()).await
    }

    /// Returns one system.
    pub async fn get(self, name: &Name) -> Result<Object, Failure> {
        self.connection.objects().get(Kind::System, name.as_str()).await
    }

    /// Lists the leases of floating systems with their holders, sorted by name.
    pub async fn leases(self) -> Result<Vec<Lease>, Failure> {
        self.connection.call::<ListLeases>(CLUSTER, Empty {}).await.map(|reply| reply.leases)
    }

    /// Starts, stops, resets, pauses or resumes a system, with the method for it.
    pub async fn act<M>(self, name: &Name) -> Result<StartedJob, Failure>
    where
        M: Method<Request: From<Name>, Reply = StartedJob>,
    {
        self.connection.call::<M>(HYPERVISOR, name.clone().into()).await
    }

    /// Starts or stops a floating system if its node does not answer: `failure` is the result of calling `method` there.
    /// Records the desired power state in the cluster log, so that the cluster starts the system on another node. Waits
    /// up to `within` for this.
    ///
    /// # Errors
    /// `failure` if it has another cause, if the system is pinned or its spec is not available, or for any other method;
    /// `DeadlineExceeded` if the system does not run yet.
    pub async fn request_power_in_log(
        self,
        name: &Name,
        method: &str,
        hold: bool,
        within: Duration,
        failure: Failure,
    ) -> Result<(), Failure> {
        let power = match method {
            _ if !matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded) => return Err(failure),
            StartSystem::NAME => PowerIntent::On,
            StopSystem::NAME => PowerIntent::Off,
            _ => return Err(failure),
        };
        let system = match self.get(name).await {
            // Only its node changes the hold of a container.
            Ok(system) if power == PowerIntent::On && system.runtime.hold != hold => return Err(failure),
            Ok(system) if system.spec["floating"] == true => system,
            // Return the original error, not the error of this lookup.
            Ok(_) | Err(_) => return Err(failure),
        };
        let request = RequestPowerRequest { name: system.uid.to_string(), intent: power };
        self.connection.objects().order::<RequestPower>(request).await?;
        let text = format!("system {name} should be running, but no node runs it yet: acpctl system show {name}");
        let late = Failure::new(Code::DeadlineExceeded, text).changed(Change::Partial);
        let look = || async {
            let is_done = power == PowerIntent::Off || self.runs(name).await?;
            if is_done { Ok(()) } else { Err(late.clone()) }
        };
        until(Instant::now() + within, LOOK_EVERY, "the start of a system on another node", look).await
    }

    /// Returns whether the node that holds the lease of a floating system reports that the system is running.
    async fn runs(self, name: &Name) -> Result<bool, Failure> {
        let lease = self.leases().await?.into_iter().find(|lease| lease.name == *name);
        let status = self.get(name).await?.status_as::<SystemStatus>();
        let is_running = |status: &SystemStatus| status.state == SystemState::Running;
        Ok(lease
            .and_then(|lease| lease.node)
            .is_some_and(|holder| status.as_ref().is_some_and(|status| is_running(status) && status.node == holder)))
    }

    /// Takes a screenshot of a system's display, as PNG.
    ///
    /// # Errors
    /// `FailedPrecondition` if the system does not run.
    pub async fn screenshot(self, name: &Name) -> Result<Vec<u8>, Failure> {
        let (reply, io) = self.monitor(name).await?.upgrade::<TakeScreenshot>(Empty {}).await?;
        read(io, reply.size_bytes.min(SCREENSHOT_BYTES_MAX), "the screenshot").await
    }

    /// Runs a program in the guest with the guest agent, and waits until it ends. After `within`, the call fails, but
    /// the program keeps running in the guest.
    ///
    /// # Errors
    /// `FailedPrecondition` if the system does not run, its guest has no agent, or the agent refuses.
    /// `ResourceExhausted` if the agent has dropped a part of the output.
    pub async fn execute(
        self,
        name: &Name,
        program: String,
        arguments: Vec<String>,
        within: Duration,
    ) -> Result<ProgramOutput, Failure> {
        let monitor = self.monitor(name).await?.deadline(within);
        let (reply, io) = monitor.upgrade::<Execute>(ExecuteRequest { program, arguments }).await?;
        let ExecuteReply { status, output_bytes, errors_bytes, is_truncated } = reply;
        if is_truncated {
            let text = format!(
                "the program has ended with status {status}, but its output is lost: the guest agent keeps at most 16 MiB; \
                 write the output to a file in the guest and copy that, or use: acpctl ssh {name} -- COMMAND"
            );
            return Err(Failure::new(Code::ResourceExhausted, text).changed(Change::Unknown));
        }
        let length = output_bytes.saturating_add(errors_bytes).min(OUTPUT_BYTES_MAX);
        let mut output = read(io, length, "the output of the program").await?;
        let errors = output.split_off(usize::try_from(output_bytes).unwrap_or(usize::MAX).min(output.len()));
        Ok(ProgramOutput { status, output, errors })
    }

    /// Returns a client for the monitor of a running system, which provides its console, screen and program execution.
    ///
    /// # Errors
    /// `FailedPrecondition` if the system does not run.
    pub async fn monitor(self, name: &Name) -> Result<ServiceClient, Failure> {
        let system = self.get(name).await?;
        let state = system.status_as::<SystemStatus>().map(|status| status.state);
        let has_monitor = |state: SystemState| {
            matches!(state, SystemState::Starting | SystemState::Running | SystemState::Paused | SystemState::Stopping)
        };
        if !state.is_some_and(has_monitor) {
            let text = format!("system {name} is not running; to start it: acpctl system start {name}");
            return Err(Failure::precondition(text));
        }
        self.connection.instance(VMM, &system.uid.simple())
    }
}
