//! Commands that work inside a system: `shell` and `exec`.

use std::{io, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_wire_api::vmm::NO_AGENT;
use acp_wire_model::{Kind, Object, program::Program, system::SystemSpec};
use serde_json::json;

use crate::{console, error, session::Session};

pub(super) mod copy;
mod input;
pub(super) mod ssh;
pub(super) mod tunnel;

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
    let within = within.unwrap_or(PROGRAM_LIMIT);
    let guest = input::AgentGuest { session, system: &system, name, is_windows: spec.is_windows(), within };
    let ended = match guest.run(&program.command).await {
        Err(failure) if needs_ssh(&failure, &spec) => {
            let mut ssh = ssh::Login::wait(session, &system, None).await?.as_root(&program.command);
            let late = |_elapsed| {
                Failure::new(Code::DeadlineExceeded, format!("the program has not ended within {} s", within.as_secs()))
            };
            if session.out.is_for_people() {
                return tokio::time::timeout(within, ssh.status())
                    .await
                    .map_err(late)?
                    .map(acp_io_platform::exit_code)
                    .map_err(ssh::not_started);
            }
            let ended = tokio::time::timeout(within, ssh.output()).await.map_err(late)?.map_err(ssh::not_started)?;
            acp_client::ProgramOutput {
                status: acp_io_platform::exit_code(ended.status).into(),
                output: ended.stdout,
                errors: ended.stderr,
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
    Ok(u8::try_from(ended.status).unwrap_or(u8::MAX))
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
