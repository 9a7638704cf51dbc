//! The project's own commands: `cargo xtask ...`.
//!
//! xtask never does the work of a node. It starts the real daemons and calls them.
//!
//! **Invariant**: `test` and `check` do not change the sources; `fix` does. Everything is written to the workspace's
//! `target`, except for Debian packages, whose installation is reported.

mod backup_worker;
mod check;
mod command;
mod deny;
mod dist;
mod image;
mod lab;
mod layers;
mod metadata;
mod mutants;
mod new_service;
mod out;
mod packages;
mod peers;
mod programs;
mod soak;
mod test;
mod tidy;
mod ui;
mod up;
mod web;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

/// Exit status for missing root rights.
const EXIT_NEEDS_ROOT: u8 = 77;

/// Builds, runs and checks ACP.
#[derive(Parser, Debug)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", disable_help_subcommand = true)]
struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Builds ACP, boots a node under target/acp and a demo system on it.
    Up(up::Up),
    /// Stops everything that `up` started.
    Down(up::Down),
    /// Makes the web interface of a node available to this host's browser.
    Web(web::Web),
    /// Builds the optimised programs of a node in target/release.
    Build,
    /// Builds the backup worker, which `up` and `lab` do not build by themselves.
    BackupWorker(backup_worker::Options),
    /// Builds the Debian package target/dist/acp_VERSION_amd64.deb.
    Dist(dist::Dist),
    /// Runs the checks and tests that every change must pass: about 25 minutes on two cores, 5 less once everything is
    /// built.
    ///
    /// Needs root and Debian, and installs missing packages. Nodes run in network namespaces, which are removed
    /// afterwards. To run one test: `cargo nextest run WORD`, or end to end `cargo test --package acp-e2e -- WORD`.
    Test(test::Test),
    /// Runs the checks that need no tests: fmt, tidy, layers, deny, clippy.
    Check,
    /// Fixes formatting, simple lints and generated pages.
    Fix,
    /// Checks the direction of dependencies between the crates.
    Layers,
    /// Checks the house rules that the compiler does not know.
    Tidy,
    /// Checks and builds the web interface, and packs it for its server.
    Ui,
    /// Measures a promised figure, and compares it with another program where there is one.
    Bench {
        /// local-call, system-start, footprint, recover, watch, remote-call, tunnel, api, join, spec-write, failover-leader,
        /// linear-read, local-read, catch-up, lease-load, scale, propagate or detect
        name: String,
        /// Prints one line of JSON.
        #[arg(long)]
        json: bool,
    },
    /// Runs long tests: all end-to-end cases, random faults, and whole Debian machines.
    Soak(soak::Soak),
    /// Applies known defects to a copy of the sources, and checks that the tests detect them.
    Mutants {
        /// Only patches whose names contain one of these words
        words: Vec<String>,
    },
    /// Runs several nodes on this machine, and injects faults.
    Lab(lab::Arguments),
    /// Creates the folder of a new service.
    NewService {
        /// Noun of the service, in lowercase letters
        noun: String,
    },
    /// Builds the demo image in target/acp-image if it does not exist.
    Image,
}

/// Error: an operation needs root, and xtask runs as another user.
#[derive(Debug)]
struct NeedsRoot(String);

impl std::fmt::Display for NeedsRoot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} needs root; run it as root or with sudo", self.0)
    }
}

impl std::error::Error for NeedsRoot {}

/// Fails with this purpose unless xtask runs as root.
fn needs_root(purpose: &str) -> Result<()> {
    if rustix::process::geteuid().is_root() { Ok(()) } else { Err(NeedsRoot(purpose.to_owned()).into()) }
}

fn main() -> ExitCode {
    // The daemons run as other users, which must be able to read their programs whatever this shell's umask is.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    match dispatch(Arguments::parse().action) {
        Ok(code) => code,
        Err(error) => {
            out::line(format_args!("error: {error:#}"));
            let missing_rights = error.chain().any(|cause| cause.is::<NeedsRoot>());
            if missing_rights { ExitCode::from(EXIT_NEEDS_ROOT) } else { ExitCode::FAILURE }
        }
    }
}

fn dispatch(action: Action) -> Result<ExitCode> {
    let done = match action {
        Action::Up(options) => up::up(&options),
        Action::Down(options) => up::down(&options),
        Action::Web(options) => web::web(&options),
        Action::Build => programs::Build::Release.run(),
        Action::BackupWorker(options) => backup_worker::make(&options),
        Action::Dist(options) => dist::dist(&options),
        Action::Test(options) => test::test(&options),
        Action::Check => check::check(),
        Action::Fix => check::fix(),
        Action::Layers => out::step("layers", |_note| layers::check(&metadata::Metadata::load()?)),
        Action::Ui => ui::make(),
        Action::Tidy => out::step("tidy", |note| {
            *note = tidy::check()?;
            Ok(())
        }),
        Action::Bench { name, json } => test::bench(&name, json),
        Action::Soak(options) => soak::soak(&options),
        Action::Mutants { words } => mutants::mutants(&words),
        Action::Lab(arguments) => return lab::run(arguments),
        Action::NewService { noun } => new_service::make(&noun),
        Action::Image => image::step().map(drop),
    };
    done.map(|()| ExitCode::SUCCESS)
}
