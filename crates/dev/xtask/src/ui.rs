//! `ui`: checks, tests and builds the web interface, and packs it into the archive that its server contains.
//!
//! The archive is checked in, so that only developers of the web interface need Node.js. Every version stays in the
//! history, so commit it only once, with the last commit of a change.

use anyhow::Result;

use crate::{
    command::{command, run, workspace},
    out, packages,
};

/// Arguments of the npm commands, in order.
const STEPS: [(&str, &[&str]); 6] = [
    ("packages", &["ci", "--no-audit", "--no-fund"]),
    ("format and lints", &["run", "lint"]),
    ("types", &["run", "types"]),
    ("tests", &["test"]),
    ("pages", &["run", "build"]),
    ("archive", &["run", "pack"]),
];

/// Rebuilds `services/webapi/ui.tar`.
pub(crate) fn make() -> Result<()> {
    let folder = workspace().join("services/webapi/ui");
    // The tests of components run in it.
    packages::install(&["chromium"])?;
    STEPS
        .iter()
        .try_for_each(|(name, words)| out::noisy_step(name, |_note| run(command("npm", words).current_dir(&folder))))
}
