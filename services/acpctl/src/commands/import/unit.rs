//! The program of the unit `import@`, which reads an uploaded file for the orchestrator.
//!
//! The unit has a user of its own, and no access to the cluster. It reads a [`ReaderOrder`] from standard input, and writes
//! [`ReaderMessage`]s to standard output.

use std::{
    fs::File,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use acp_base::Failure;
use acp_core_import::{
    base_name,
    reader::{ReaderMessage, ReaderOrder},
};

use super::{
    files::{Part, Scratch, unreadable},
    reading::{OpenMachine, describe},
    source::Source,
};

/// Reads `file`, and converts its disks into `disks`.
pub(in crate::commands) async fn run(file: &Path, disks: &[PathBuf]) -> Result<u8, Failure> {
    let last = work(file, disks).await.unwrap_or_else(|failure| ReaderMessage::Failed((&failure).into()));
    say(&last).map(|()| crate::DONE).map_err(|error| Failure::unavailable(format!("cannot send the result: {error}")))
}

fn say(message: &ReaderMessage) -> io::Result<()> {
    writeln!(io::stdout(), "{}", serde_json::to_string(message)?)
}

async fn work(file: &Path, disks: &[PathBuf]) -> Result<ReaderMessage, Failure> {
    let order = io::stdin().lines().next().and_then(Result::ok).unwrap_or_default();
    let order: ReaderOrder =
        serde_json::from_str(&order).map_err(|error| Failure::internal(format!("the order: {error}")))?;
    let part = Part { name: base_name(&order.file_name).to_owned(), ..Part::open(file)? };
    let scratch = Scratch::open(&std::env::temp_dir())?;
    let source = Source::open_upload(part, order.is_complete, &scratch)?;
    if !order.is_complete {
        return Ok(ReaderMessage::Surveyed(describe(&source)));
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
