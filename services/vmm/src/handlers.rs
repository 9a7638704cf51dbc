//! Handlers for the methods of `acp.vmm`.

use std::{path::PathBuf, pin::Pin};

use acp_base::Failure;
use acp_io_daemon::{Router, Sink};
use acp_io_qmp::{ErrorClass, ExecuteError};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    Access, Empty, Scope,
    vmm::{
        Apply, AttachConsole, AttachConsoleReply, AttachConsoleRequest, AttachDisplay, AttachProgram, Execute,
        ExecuteReply, ExecuteRequest, ExtendLease, ExtendLeaseRequest, GetProgress, Inspect, MachineState,
        MachineStatus, MeasureDirtyRate, Migrate, Pause, Powerdown, Quiesce, Quit, ReadConsole, ReadConsoleReply,
        ReadConsoleRequest, Reset, Resume, ScreenshotReply, SwitchDisks, TakeScreenshot, Watch,
    },
};
use acp_wire_model::program::Program;
use tokio::io::AsyncWriteExt as _;
use tracing::debug;

use crate::{
    agent::{Agent, ExecResult},
    console::{self, Console, Piece, StartPosition},
    display::Display,
    error::to_failure,
    hardware,
    lease::Lease,
    live_snapshot::DiskSwitcher,
    service::{ExecuteOrGone, Machine},
};

/// Maximum size in bytes of the part of the console log that one call returns.
const READ_BYTES_MAX: u32 = 1 << 20;

/// Future that serves a connected client.
type ClientFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Parts of the monitor that the methods use. It is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Handlers {
    pub(crate) machine: Machine,
    pub(crate) console: Console,
    pub(crate) lease: Lease,
    pub(crate) agent: Agent,
    pub(crate) switching: DiskSwitcher,
    pub(crate) display: Display,
    pub(crate) migration_socket: PathBuf,
}

/// Creates the router with every method of `acp.vmm`.
pub(crate) fn router(handlers: &Handlers) -> Router {
    let mut router = Router::new();
    let mut routes = router.with(handlers);
    routes.stream::<Watch, _>(|own, _call, sink| watch(own.machine, sink));
    routes.stream::<Quiesce, _>(|own, _call, sink| quiesce(own.switching, sink));
    routes.once::<Pause, _>(|own, _call| pause(own.machine, own.lease, own.switching));
    routes.once::<Resume, _>(|own, _call| resume(own.machine, own.lease, own.switching));
    routes.once::<SwitchDisks, _>(|own, call| own.switching.switch(call.request, call.fds));
    routes.once::<ExtendLease, _>(|own, call| extend(own.machine, own.lease, call.request));
    routes.once::<Powerdown, _>(|own, _call| press(own.machine, "system_powerdown"));
    routes.once::<Reset, _>(|own, _call| press(own.machine, "system_reset"));
    routes.once::<Inspect, _>(|own, _call| hardware::inspect(own.machine));
    routes.once::<MeasureDirtyRate, _>(|own, _call| hardware::dirty_rate(own.machine));
    routes.once::<GetProgress, _>(|own, _call| hardware::progress(own.machine.patient()));
    routes.once::<Apply, _>(|own, call| hardware::apply(own.machine.patient(), call.request, call.fds));
    routes.once_fds::<Migrate, _>(|own, call| crate::migration::begin(own.machine, own.migration_socket, call.request));
    routes.once::<Quit, _>(|own, _call| quit(own.machine));
    routes.upgrade::<AttachConsole, _, _, _>(|own, call| attach(own.machine, own.console, call.request));
    routes.upgrade::<AttachDisplay, _, _, _>(|own, _call| view(own.machine, own.display));
    routes.upgrade::<TakeScreenshot, _, _, _>(|own, _call| screenshot(own.display));
    routes.upgrade::<Execute, _, _, _>(|own, call| execute(own.agent, call.request));
    routes.upgrade::<acp_wire_api::vmm::TransferFile, _, _, _>(|own, call| async move {
        own.agent.listens().await?;
        Ok((Empty {}, move |io| -> ClientFuture { Box::pin(crate::files::transfer(own.agent, call.request, io)) }))
    });
    routes.upgrade::<AttachProgram, _, _, _>(|own, call| {
        let is_admin = call.caller.check("this", Access { scope: Scope::Admin, callers: &[] }).is_ok();
        attach_program(own.machine, call.request, is_admin)
    });
    routes.stream::<ReadConsole, _>(|own, call, sink| read(own.console, call.request, sink));
    router
}

async fn watch(machine: Machine, sink: Sink<Watch>) -> Result<MachineStatus, Failure> {
    let mut changes = machine.watch();
    loop {
        let status = changes.borrow_and_update().clone();
        sink.send(status.clone()).await?;
        if changes.changed().await.is_err() {
            return Ok(status);
        }
    }
}

/// Keeps a container paused until the caller ends the call.
async fn quiesce(switching: DiskSwitcher, sink: Sink<Quiesce>) -> Result<Empty, Failure> {
    let released = tokio_util::sync::CancellationToken::new();
    let _call = released.clone().drop_guard();
    switching.quiesce(released).await?;
    sink.send(Empty {}).await?;
    std::future::pending().await
}

async fn extend(machine: Machine, lease: Lease, request: ExtendLeaseRequest) -> Result<MachineStatus, Failure> {
    lease.extend(request).await?;
    let status = machine.watch().borrow().clone();
    Ok(status)
}

/// Pauses the machine. If its lease has already paused it, the request is refused: the next renewal would resume it.
async fn pause(machine: Machine, lease: Lease, switching: DiskSwitcher) -> Result<MachineStatus, Failure> {
    let _idle = switching.idle().await;
    lease.may_run()?;
    machine.execute("stop").await?;
    machine.ask().await
}

async fn resume(machine: Machine, lease: Lease, switching: DiskSwitcher) -> Result<MachineStatus, Failure> {
    let _idle = switching.idle().await;
    lease.may_run()?;
    let before = machine.watch().borrow().state;
    if before != MachineState::Running && hardware::has_placeholder(&machine).await? {
        return Err(Failure::precondition("its disks have not arrived from its previous node yet"));
    }
    // QEMU repeats a failed write, and reports the error again if it persists.
    if machine.has_disk_error() {
        machine.set_reason("");
    }
    machine.execute("cont").await?;
    let status = machine.ask().await?;
    match before {
        MachineState::Paused => switching.set_clock().await,
        MachineState::Running => machine.wake().await,
        _starts_or_ends => {}
    }
    let reason = machine.watch().borrow().reason.clone();
    Ok(MachineStatus { reason, ..status })
}

async fn press(machine: Machine, button: &'static str) -> Result<Empty, Failure> {
    machine.execute(button).await?;
    Ok(Empty {})
}

/// Ends QEMU. It also counts as success if QEMU has ended before, or ends without an answer.
async fn quit(machine: Machine) -> Result<Empty, Failure> {
    match machine.execute("quit").await {
        Ok(()) | Err(ExecuteOrGone::Gone) => Ok(Empty {}),
        Err(ExecuteOrGone::Execute(ExecuteError::Closed { .. })) => Ok(Empty {}),
        Err(ExecuteOrGone::Execute(error)) => Err(to_failure(&error)),
    }
}

async fn attach(
    machine: Machine,
    console: Console,
    request: AttachConsoleRequest,
) -> Result<(AttachConsoleReply, impl FnOnce(UpgradedStream) -> ClientFuture + Send), Failure> {
    let place = machine.add_reader()?;
    look(&console);
    let reply = match request.screen.filter(|_screen| request.position.is_none()) {
        Some(wanted) => {
            let (output, position) = console.held();
            // Rendering runs on another thread, because the guest's output determines how long it takes.
            let drawn = tokio::task::spawn_blocking(move || console::draw(&output, wanted)).await;
            let screen = drawn.map_err(|error| Failure::internal(format!("the screen cannot be drawn: {error}")))?;
            AttachConsoleReply { position, lost_bytes: 0, screen }
        }
        None => {
            let StartPosition { position, lost_bytes } = console.beginning(request.position, request.backlog_bytes);
            AttachConsoleReply { position, lost_bytes, screen: String::new() }
        }
    };
    let position = reply.position;
    let serve = move |io: UpgradedStream| -> ClientFuture {
        Box::pin(async move {
            console::serve(console, position, io).await;
            drop(place);
        })
    };
    Ok((reply, serve))
}

/// Connects a viewer to QEMU.
async fn view(
    machine: Machine,
    display: Display,
) -> Result<(Empty, impl FnOnce(UpgradedStream) -> ClientFuture + Send), Failure> {
    let place = machine.add_reader()?;
    let mut shown = display.connect().await?;
    let serve = move |mut io: UpgradedStream| -> ClientFuture {
        Box::pin(async move {
            if let Err(error) = tokio::io::copy_bidirectional(&mut io, &mut shown).await {
                debug!(%error, "a viewer has disconnected");
            }
            drop(place);
        })
    };
    Ok((Empty {}, serve))
}

/// Connects the client to a program in a container. The container's monitor gets the other end of a socket pair.
async fn attach_program(
    machine: Machine,
    program: Program,
    is_admin: bool,
) -> Result<(Empty, impl FnOnce(UpgradedStream) -> ClientFuture + Send), Failure> {
    let broken = |error: std::io::Error| Failure::internal(format!("there is no way to the program: {error}"));
    let (ours, theirs) = std::os::unix::net::UnixStream::pair().map_err(broken)?;
    ours.set_nonblocking(true).map_err(broken)?;
    let mut ours = tokio::net::UnixStream::from_std(ours).map_err(broken)?;
    let mut arguments = serde_json::to_value(program).map_err(|error| Failure::internal(error.to_string()))?;
    arguments["is_admin"] = is_admin.into();
    machine.run("exec", arguments, Some(theirs.into())).await.map_err(|error| match error {
        ExecuteOrGone::Execute(ExecuteError::Refused { class: ErrorClass::CommandNotFound, .. }) => {
            Failure::precondition("it is a virtual machine: the agent in its guest runs programs")
        }
        error => error.into(),
    })?;
    let serve = move |mut io: UpgradedStream| -> ClientFuture {
        Box::pin(async move {
            // Either side may close the connection at any time.
            drop(tokio::io::copy_bidirectional(&mut io, &mut ours).await);
        })
    };
    Ok((Empty {}, serve))
}

async fn screenshot(
    display: Display,
) -> Result<(ScreenshotReply, impl FnOnce(UpgradedStream) -> ClientFuture + Send), Failure> {
    let picture = display.picture().await?;
    Ok((ScreenshotReply { size_bytes: length(&picture) }, send(picture)))
}

async fn execute(
    agent: Agent,
    request: ExecuteRequest,
) -> Result<(ExecuteReply, impl FnOnce(UpgradedStream) -> ClientFuture + Send), Failure> {
    let ExecResult { status, output, errors, is_cut } = agent.execute(&request.program, &request.arguments).await?;
    let reply =
        ExecuteReply { status, output_bytes: length(&output), errors_bytes: length(&errors), is_truncated: is_cut };
    Ok((reply, send([output, errors].concat())))
}

fn length(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}

/// Sends data after a reply.
fn send(bytes: Vec<u8>) -> impl FnOnce(UpgradedStream) -> ClientFuture + Send {
    move |mut io| {
        Box::pin(async move {
            let sent = async {
                io.write_all(&bytes).await?;
                io.shutdown().await
            };
            if let Err(error) = sent.await {
                debug!(%error, "the client disconnected before it received all data");
            }
        })
    }
}

async fn read(
    console: Console,
    request: ReadConsoleRequest,
    sink: Sink<ReadConsole>,
) -> Result<ReadConsoleReply, Failure> {
    let wanted = request.bytes;
    if wanted > READ_BYTES_MAX {
        return Err(Failure::invalid(format!(
            "{wanted} bytes are more than the {READ_BYTES_MAX} that one call answers"
        )));
    }
    look(&console);
    let end = console.end();
    let mut position = end.saturating_sub(u64::from(wanted)).max(console.oldest());
    let mut pending = collect(&console, &mut position, end)?;
    if !request.follow {
        return Ok(ReadConsoleReply { text: String::from_utf8_lossy(&pending).into_owned() });
    }
    let mut progress = console.watch();
    loop {
        sink.send(ReadConsoleReply { text: console::take_text(&mut pending) }).await?;
        let seen = position;
        let now = loop {
            let now = *progress.borrow_and_update();
            if now.end > seen || now.is_over {
                break now;
            }
            progress.changed().await.map_err(|_closed| Failure::unavailable("the console ended"))?;
        };
        let end = now.end.min(position + u64::from(READ_BYTES_MAX));
        pending.extend(collect(&console, &mut position, end)?);
        if now.is_over && position >= now.end {
            return Ok(ReadConsoleReply { text: String::from_utf8_lossy(&pending).into_owned() });
        }
    }
}

/// Returns the output from `position` to `end`, and advances `position`.
fn collect(console: &Console, position: &mut u64, end: u64) -> Result<Vec<u8>, Failure> {
    let mut collected = Vec::new();
    while *position < end {
        let piece = console.recorded(*position);
        match piece.map_err(|error| Failure::internal(format!("the console's log cannot be read: {error}")))? {
            Piece::Skip(next) => *position = next,
            Piece::Bytes(bytes) if bytes.is_empty() => break,
            Piece::Bytes(bytes) => {
                *position += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
                collected.extend_from_slice(&bytes);
            }
        }
    }
    Ok(collected)
}

/// Reads new output from the log. Errors are ignored, since a later attempt reads the same output.
fn look(console: &Console) {
    if let Err(error) = console.read_log() {
        debug!(%error, "cannot read the console log");
    }
}
