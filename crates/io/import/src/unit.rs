//! The program of the unit `import@`, which reads an uploaded file for the orchestrator.
//!
//! The unit has a user of its own, and no access to the cluster. It reads a [`ReaderOrder`] from standard input, and writes
//! [`ReaderMessage`]s to standard output.

use std::{
    fs::File,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
};

use acp_base::Failure;
use acp_core_import::{
    base_name,
    reader::{ReaderMessage, ReaderOrder},
};

use crate::{
    files::{Part, Scratch, unreadable},
    reading::{OpenMachine, describe_beginning},
    source::Source,
};

/// Entry point of `acp-import FILE [DISK]...`, which reads a file and converts its disks into the others.
pub fn main() -> ExitCode {
    let paths: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let written = match paths.split_first() {
        Some((first, [])) if first.as_os_str() == "--version" => {
            writeln!(io::stdout(), "acp-import {}", env!("CARGO_PKG_VERSION"))
        }
        Some((file, disks)) => tokio::runtime::Builder::new_current_thread().enable_all().build().and_then(|runtime| {
            say(&runtime.block_on(work(file, disks)).unwrap_or_else(|failure| ReaderMessage::Failed((&failure).into())))
        }),
        None => Err(io::Error::other("usage: acp-import FILE [DISK]...")),
    };
    // Nothing can be done about an output that is closed.
    written
        .inspect_err(|error| drop(writeln!(io::stderr(), "{error}")))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// The output of the unit is limited, so it only names its steps.
#[derive(Debug)]
struct NoProgress;

impl crate::Progress for NoProgress {
    fn say(&self, _text: &str) {}

    fn count(&self, _step: &str, _done: u64, _total: u64) {}
}

fn say(message: &ReaderMessage) -> io::Result<()> {
    writeln!(io::stdout(), "{}", serde_json::to_string(message)?)
}

async fn work(file: &Path, disks: &[PathBuf]) -> Result<ReaderMessage, Failure> {
    let order = io::stdin().lines().next().and_then(Result::ok).unwrap_or_default();
    let order: ReaderOrder =
        serde_json::from_str(&order).map_err(|error| Failure::internal(format!("the order: {error}")))?;
    let part = Part { name: base_name(&order.file_name).to_owned(), ..Part::open(file)? };
    let scratch = Scratch::open(&std::env::temp_dir(), Box::new(NoProgress))?;
    let source = Source::open_upload(part, order.is_complete, &scratch)?.select(order.only.as_deref())?;
    if !order.is_complete {
        return Ok(ReaderMessage::Surveyed(describe_beginning(&source)?));
    }
    let given: Vec<_> = order.without_disks.into_iter().map(|id| (id, None)).collect();
    let machine = OpenMachine::survey(source, &given, &scratch).await?;
    let Some(guest) = order.convert else { return Ok(ReaderMessage::Surveyed(machine.survey)) };
    let open =
        |path| File::options().read(true).write(true).open(path).map_err(|error| unreadable("a new disk", &error));
    let files = disks.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    let on_step = |step: &str| drop(say(&ReaderMessage::Step(step.to_owned())));
    machine.convert(&files, &guest, &scratch, on_step).await.map(ReaderMessage::Converted)
}
