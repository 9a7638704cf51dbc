#![doc = include_str!("../README.md")]

mod daemons;
mod link;

use std::{ffi::OsStr, io, path::Path, process::ExitCode};

use daemons::DAEMONS;

/// Exit status for a usage error.
const USAGE: u8 = 64;

fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    let called = arguments.next().unwrap_or_default();
    let name = Path::new(&called).file_name().and_then(OsStr::to_str).unwrap_or_default();
    if let Some((_name, become_it)) = DAEMONS.iter().find(|(known, _main)| *known == name) {
        return become_it();
    }
    let names: Vec<&str> = DAEMONS.iter().map(|(name, _main)| *name).collect();
    match (arguments.next().as_deref().and_then(OsStr::to_str), arguments.next()) {
        (Some("link"), None) => link::link(&names).map_or_else(|reason| refuse(&reason, 1), |()| ExitCode::SUCCESS),
        _other => {
            let known = names.join(", ");
            refuse(
                &format!("usage: {name} link\nPuts the names of the daemons that this program is beside it: {known}"),
                USAGE,
            )
        }
    }
}

fn refuse(reason: &str, status: u8) -> ExitCode {
    // Nothing can be done about an output that is closed.
    drop(io::Write::write_all(&mut io::stderr(), format!("{reason}\n").as_bytes()));
    ExitCode::from(status)
}
