//! Runs the program `host`, which reboots and powers off the host in the way of its distribution.
//!
//! **Invariant**: only the program next to the daemons is run, and only packages install one. So a node that was started
//! from a source tree never reboots the computer of its developer.

use acp_base::{Failure, sentence};
use acp_io_process::Command;

use crate::unit_environment::UnitEnvironment;

/// Runs the program with one argument, and returns its output.
pub(crate) async fn run(site: &UnitEnvironment, verb: &str) -> Result<String, Failure> {
    let program = site.paths.bin.join("host");
    if !program.exists() {
        return Err(Failure::precondition(format!(
            "{} does not exist: ACP controls only hosts on which it is installed as a package",
            program.display()
        )));
    }
    let output = Command::new(program).arg(verb).env("ACP_RUN_DIR", &site.paths.run).run_ok().await;
    output.map(|output| output.text().trim().to_owned()).map_err(|error| Failure::precondition(sentence(&error)))
}
