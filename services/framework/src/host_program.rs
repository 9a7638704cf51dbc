//! Runs the program `host`, which installs packages, reboots and powers off in the way of the host's distribution.
//!
//! **Invariant**: only the program next to the daemons is run, and only packages install one. So a node that was started
//! from a source tree never changes or reboots the computer of its developer.

use std::{path::PathBuf, time::Duration};

use acp_base::{Failure, sentence};
use acp_io_command::Command;

use crate::unit_environment::UnitEnvironment;

/// Time limit of the program. The longest verb downloads the package lists and ACP's package.
const TIME_LIMIT: Duration = Duration::from_secs(600);

/// Returns the directory in which the program keeps packages.
pub(crate) fn package_dir(site: &UnitEnvironment) -> PathBuf {
    site.paths.state.join("packages")
}

/// Runs the program, and returns its output. If it fails, the last line of its standard error is the reason.
pub(crate) async fn run(site: &UnitEnvironment, arguments: &[&str]) -> Result<String, Failure> {
    let program = site.paths.bin.join("host");
    if !program.exists() {
        return Err(Failure::precondition(format!(
            "{} does not exist: ACP controls only hosts on which it is installed as a package",
            program.display()
        )));
    }
    let command = Command::new(program).args(arguments.iter().copied()).time_limit(TIME_LIMIT);
    let output = command.env("ACP_RUN_DIR", &site.paths.run).env("ACP_PACKAGE_DIR", package_dir(site)).run().await;
    let output = output.map_err(|error| Failure::precondition(sentence(&error)))?;
    match output.stderr.lines().next_back().filter(|_| !output.status.success()) {
        Some(reason) => Err(Failure::precondition(reason)),
        None => match output.success() {
            Ok(output) => Ok(output.text().trim().to_owned()),
            Err(error) => Err(Failure::precondition(sentence(&error))),
        },
    }
}
