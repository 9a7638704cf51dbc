#![doc = include_str!("../README.md")]

mod exec;
mod growth;
mod guard;
mod guest_resources;
mod host_paths;
mod joined;
mod log;
mod mode;
mod namespaces;
mod receive;
mod sandbox;
mod signals;
mod supervisor;
mod watchdog;

use std::{
    ffi::OsString,
    io::{self, Write as _},
    process::ExitCode,
};

use mode::Mode;

/// Exit status for invalid arguments (`sysexits.h`, EX_USAGE).
const USAGE: u8 = 64;

fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let result = match Mode::parse(arguments) {
        Ok(Mode::Run) => supervisor::run(),
        Ok(Mode::Exec) => Err(exec::run().to_string()),
        Ok(Mode::Map { pid, first }) => {
            let mapped = namespaces::map(pid, first).map(|()| ExitCode::SUCCESS);
            mapped.map_err(|error| format!("cannot map user ids into the namespace of process {pid}: {error}"))
        }
        Ok(Mode::Guard { log, notify, program }) => guard::run(log.as_deref(), notify.as_deref(), &program),
        Ok(Mode::Guarded { program }) => Err(guard::exec_guarded(&program)),
        Err(usage) => {
            say(&usage);
            return ExitCode::from(USAGE);
        }
    };
    result.unwrap_or_else(|sentence| {
        say(&sentence);
        ExitCode::FAILURE
    })
}

/// Prints a message. Errors are ignored, because standard error may be closed.
fn say(sentence: &str) {
    drop(io::stderr().write_all(format!("acp-shim: {sentence}\n").as_bytes()));
}
