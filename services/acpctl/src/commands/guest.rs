//! Commands that work inside a system: `shell`, `exec` and `tunnel`.

use std::{io, os::unix::net::UnixStream, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    network::{OpenTunnel, OpenTunnelRequest},
    vmm::NO_AGENT,
};
use acp_wire_model::{Kind, Object, program::Program, system::SystemSpec};
use serde_json::json;
use tokio::io::{AsyncWriteExt, BufReader};

use crate::{console, error, session::Session};

pub(super) mod copy;
pub(super) mod ssh;

/// Default timeout for programs in a guest.
const PROGRAM_LIMIT: Duration = Duration::from_secs(3600);

/// Starts the best shell of a container.
const SHELL: &str = "command -v bash >/dev/null && exec bash || exec sh";

/// Size of the buffer for each direction of a tunnel.
const BUFFER_BYTES: usize = 128 << 10;

pub(super) fn spec_of(system: &Object) -> Result<SystemSpec, Failure> {
    system.spec_as().map_err(|error| Failure::internal(format!("system {}: {error}", system.name)))
}

/// Returns whether ACP has given the guest a way to log in with SSH.
pub(super) fn has_ssh_key(spec: &SystemSpec) -> bool {
    spec.vm.cloud_init.as_ref().is_some_and(|cloud| !cloud.keys.is_empty())
}

/// Returns whether SSH should replace the guest agent after this failure.
fn needs_ssh(failure: &Failure, spec: &SystemSpec) -> bool {
    failure.message.ends_with(NO_AGENT) && has_ssh_key(spec) && !spec.nics.is_empty()
}

/// Reads a system on its node.
async fn find(session: &mut Session, name: &Name) -> Result<(Object, SystemSpec), Failure> {
    session.go_to_system(name).await?;
    let system = session.get(Kind::System, name.as_str()).await?;
    spec_of(&system).map(|spec| (system, spec))
}

pub(super) async fn shell(session: &mut Session, name: &Name) -> Result<u8, Failure> {
    let (system, spec) = find(session, name).await?;
    if spec.is_container() {
        let command = ["sh", "-c", SHELL].map(str::to_owned).into();
        return console::program::run(session, name, Program { command, ..Program::default() }).await;
    }
    console::monitor(session, &system)?;
    match ssh::Login::wait(session, &system, None).await {
        Ok(login) => login.interact(&[]),
        Err(failure) if failure.code == Code::Cancelled => Err(failure),
        Err(failure) => {
            error::say(&format!("{failure}\nOpening the console instead."));
            console::run(session, name, 0).await
        }
    }
}

/// Runs a program and passes on its output and exit status.
pub(super) async fn execute(
    session: &mut Session,
    name: &Name,
    program: Program,
    within: Option<Duration>,
) -> Result<u8, Failure> {
    let (system, spec) = find(session, name).await?;
    if spec.is_container() {
        return console::program::run(session, name, program).await;
    }
    if program.user.is_some() || program.workdir.is_some() {
        return Err(Failure::invalid(format!("{name} is a virtual machine, so --user and --workdir cannot be used")));
    }
    let (within, mut arguments) = (within.unwrap_or(PROGRAM_LIMIT), program.command.clone());
    let ended = match session.acp().systems().execute(name, arguments.remove(0), arguments, within).await {
        Err(failure) if needs_ssh(&failure, &spec) => {
            let mut ssh = ssh::Login::wait(session, &system, None).await?.as_root(&program.command);
            let late = |_elapsed| {
                Failure::new(Code::DeadlineExceeded, format!("the program has not ended within {} s", within.as_secs()))
            };
            if session.out.is_for_people() {
                return tokio::time::timeout(within, ssh.status())
                    .await
                    .map_err(late)?
                    .map(ssh::status)
                    .map_err(ssh::not_started);
            }
            let ended = tokio::time::timeout(within, ssh.output()).await.map_err(late)?.map_err(ssh::not_started)?;
            acp_client::ProgramOutput {
                status: ssh::status(ended.status).into(),
                output: ended.stdout,
                errors: ended.stderr,
                is_cut: false,
            }
        }
        ended => ended?,
    };
    if session.out.is_for_people() {
        session.out.writer().bytes(&ended.output)?;
        error::pass_on(&ended.errors);
    } else {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let fields = json!({ "status": ended.status, "output": text(&ended.output), "errors": text(&ended.errors) });
        session.out.done("", &fields)?;
    }
    if ended.is_cut {
        error::say("[acp: the output was cut off after 16 MiB, the limit of the guest agent]");
    }
    Ok(u8::try_from(ended.status).unwrap_or(u8::MAX))
}

async fn connect(session: &Session, name: &Name, port: u16) -> Result<UpgradedStream, Failure> {
    let request = OpenTunnelRequest { name: name.clone(), port };
    let open = async |acp: &acp_client::Connection| {
        acp.service("network")?.bulk().upgrade::<OpenTunnel>(request.clone()).await
    };
    session.at_home(name, open).await.map(|(_acp, (_empty, stream))| stream)
}

/// Copies a stream with plain reads and writes. `io::copy` would use splice(2), which locks a pipe while it waits for a socket,
/// so that the program at the other end of the pipe hangs.
pub(super) fn pump(mut from: impl io::Read, mut to: impl io::Write) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return to.flush(),
            Ok(count) => to.write_all(&buffer[..count])?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Connects standard input and output to a port. Ends when the guest closes the connection.
pub(super) async fn tunnel(session: &Session, name: &Name, port: u16) -> Result<u8, Failure> {
    let (from_guest, mut to_guest) = tokio::io::split(connect(session, name, port).await?);
    let broken = |error: io::Error| Failure::unavailable(format!("the tunnel has ended: {error}"));
    // Standard input and output may be files, which only threads can wait for.
    let (near, far) = UnixStream::pair().map_err(broken)?;
    let (mut input, mut output) = (far.try_clone().map_err(broken)?, far);
    let mut near = near.set_nonblocking(true).and_then(|()| tokio::net::UnixStream::from_std(near)).map_err(broken)?;
    std::thread::spawn(move || {
        drop(pump(io::stdin().lock(), &mut input));
        drop(input.shutdown(std::net::Shutdown::Write));
    });
    let mut stdout = std::fs::File::from(std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned().map_err(broken)?);
    let printing = tokio::task::spawn_blocking(move || {
        let copied = pump(&mut output, &mut stdout);
        drop(output.shutdown(std::net::Shutdown::Read));
        copied
    });
    let (from_input, mut to_output) = near.split();
    let sending = async {
        // The guest may still answer after the end of the input, or after it has stopped reading.
        drop(tokio::io::copy_buf(&mut BufReader::with_capacity(BUFFER_BYTES, from_input), &mut to_guest).await);
        drop(to_guest.shutdown().await);
        std::future::pending().await
    };
    let mut from_guest = BufReader::with_capacity(BUFFER_BYTES, from_guest);
    let received: io::Result<u64> = tokio::select! {
        received = tokio::io::copy_buf(&mut from_guest, &mut to_output) => received,
        never = sending => never,
    };
    drop(to_output.shutdown().await);
    match printing.await.unwrap_or_else(|error| Err(io::Error::other(error))).and(received) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(broken(error)),
        Ok(_) | Err(_) => Ok(crate::DONE),
    }
}
