//! Execution of programs in a system. They get no input, and the response contains their complete output.

use acp_base::{Code, Failure, Name};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::vmm::{AttachProgram, Execute};
use acp_wire_model::{
    program::{Frame, Program},
    system::SystemSpec,
};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{Instant, timeout_at},
};
use utoipa::ToSchema;

use crate::{call::Call, operation::Operation, response::OkResponse};

/// Maximum size of the output in bytes. It is kept in memory until the program has ended.
const OUTPUT_BYTES_MAX: usize = 1 << 20;

/// A program to run.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ProgramStart {
    /// The program and its arguments.
    #[schema(min_items = 1)]
    command: Vec<String>,
}

/// Result of a program.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(super) struct ProgramEnd {
    /// Exit status, as a shell reports it: 0 means success.
    status: u32,
    /// Standard output. Invalid UTF-8 is replaced.
    output: String,
    /// Standard error. Invalid UTF-8 is replaced.
    errors: String,
}

impl ProgramEnd {
    fn new(status: u32, output: &[u8], errors: &[u8]) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self { status, output: text(output), errors: text(errors) }
    }
}

pub(super) fn operation() -> Operation {
    let about = "Runs a program in a container, or in a virtual machine with a guest agent, and returns its output \
        when it has exited. In a container, the program is killed if the request ends first.";
    Operation::post("/systems/{name}/exec", "runProgram", about, run).calls::<Execute>()
}

async fn run(call: Call, ProgramStart { mut command }: ProgramStart) -> Result<OkResponse<ProgramEnd>, Failure> {
    if command.is_empty() {
        return Err(Failure::invalid("command: the list is empty"));
    }
    let (call, system) = super::systems::at_home(call).await?;
    let object = call.acp().systems().get(&system.name).await?;
    if object.spec_as::<SystemSpec>().is_ok_and(|spec| spec.is_container()) {
        return run_in_container(&call, &system.name, command).await.map(OkResponse);
    }
    let program = command.remove(0);
    let within = call.until.saturating_duration_since(Instant::now());
    let ended = call.acp().systems().execute(&system.name, program, command, within).await?;
    Ok(OkResponse(ProgramEnd::new(ended.status, &ended.output, &ended.errors)))
}

async fn run_in_container(call: &Call, system: &Name, command: Vec<String>) -> Result<ProgramEnd, Failure> {
    let monitor = call.acp().systems().monitor(system).await?;
    let (_empty, io) = monitor.upgrade::<AttachProgram>(Program { command, ..Program::default() }).await?;
    let ran = timeout_at(call.until, listen(io)).await;
    let late = |_elapsed| Failure::new(Code::DeadlineExceeded, "the program did not exit in time and was killed");
    ran.map_err(late)?
}

async fn listen(mut io: UpgradedStream) -> Result<ProgramEnd, Failure> {
    let lost = |_error| Failure::unavailable("the connection to the program was lost, and the program was killed");
    io.write_all(&Frame::InputEnds.encode()).await.map_err(lost)?;
    let (mut buffer, mut chunk) = (Vec::new(), vec![0; 8192]);
    let (mut output, mut errors) = (Vec::new(), Vec::new());
    loop {
        let count = io.read(&mut chunk).await.map_err(lost)?;
        if count == 0 {
            return Err(Failure::unavailable("the system has stopped, and the program with it"));
        }
        buffer.extend_from_slice(&chunk[..count]);
        while let Some(frame) = Frame::take(&mut buffer).map_err(|error| Failure::internal(error.to_string()))? {
            match frame {
                Frame::Bytes(bytes) => output.extend(bytes),
                Frame::Errors(bytes) => errors.extend(bytes),
                Frame::Ended(status) => {
                    return Ok(ProgramEnd::new(status.into(), &output, &errors));
                }
                Frame::InputEnds | Frame::Size(_) => {}
            }
        }
        if output.len() + errors.len() > OUTPUT_BYTES_MAX {
            let text = format!("the program wrote more than {OUTPUT_BYTES_MAX} bytes and was killed");
            return Err(Failure::new(Code::ResourceExhausted, text));
        }
    }
}
