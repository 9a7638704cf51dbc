//! The project's own commands: `cargo xtask ...`.
//!
//! xtask never does the work of a node. It starts the real daemons and calls them.
//!
//! **Invariant**: `test` and `check` do not change the sources; `fix` and `interfaces --renew` do, and the long tiers record
//! their results. Everything else is written to the workspace's `target`, except for Debian packages, whose installation is reported,
//! and for the directories `node_modules` and `dist` of the web interface.

mod bench;
mod check;
mod compose_corpus;
mod docs;
mod idle;
mod interfaces;
mod journey;
mod lab;
mod layers;
mod linters;
mod metadata;
mod mutants;
mod new_service;
mod node_programs;
mod package_tests;
mod peers;
mod release;
mod test;
mod tidy;
mod ui;
mod up;
mod web;

use std::{io::Write as _, process::ExitCode};

use acp_dev_fixtures::{
    command,
    host::{NeedsRoot, needs_root},
    image, out, packages, programs, recipe,
};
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
    /// Makes a release: the Debian packages, a signed apt repository, the tools, the manual and signed checksums.
    Release(release::Release),
    /// Makes the installer image for a package, outside a release.
    Installer(release::installer::Installer),
    /// Builds the manual in target/book, and checks its links.
    ///
    /// Installs mdBook and lychee below target/tools, unless they are in the search path.
    Docs {
        /// First takes docs/web.png again, from a new lab. Needs root.
        #[arg(long)]
        pictures: bool,
    },
    /// Runs the checks and tests that every change must pass, or with --all and --long the slower tests.
    ///
    /// Needs root and Debian, and installs missing packages. Nodes run in network namespaces, which are removed
    /// afterwards. To run some tests: `cargo xtask test WORD`.
    Test(test::Test),
    /// Compares the recorded times of the tests with the budget of each tier.
    Budgets,
    /// Runs the checks that need no tests: fmt, tidy, layers, clippy, and those of `lint`.
    Check,
    /// Checks the scripts with ruff, mypy and shellcheck, and the web interface with Biome, tsc and Vitest.
    Lint,
    /// Fixes formatting, simple lints and generated pages.
    Fix,
    /// Compares the public interfaces with those of the last release, as the gate does. Needs root.
    Interfaces(interfaces::Arguments),
    /// Checks the direction of dependencies between the crates.
    Layers,
    /// Checks the house rules that the compiler does not know.
    Tidy,
    /// Prints the reference of the Varlink API, as the manual has it.
    Varlink,
    /// Checks and builds the web interface, and packs it for its server.
    Ui,
    /// Runs a benchmark, and fails if a figure is worse than its floor. Records nothing.
    Bench {
        /// Name of the benchmark [default: list the names]
        name: Option<String>,
        /// Prints one line of JSON.
        #[arg(long, requires = "name")]
        json: bool,
    },
    /// Runs one user's whole job with real software, from an empty node to the result.
    Journey(journey::Arguments),
    /// Counts how many compose files below a directory work as under Docker. It asks the node of ACP_RUN_DIR.
    ComposeCorpus {
        /// The directory
        directory: std::path::PathBuf,
    },
    /// Builds a fixture of tests/fixtures if necessary, and prints its directory.
    Fixture {
        /// Name of the recipe, without `.sh`
        name: String,
    },
    /// Builds tests with known defects, and checks that they fail. Needs root, and does not change the checkout.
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
        Action::Build => programs::release().map(drop),
        Action::Release(options) => release::release(&options),
        Action::Installer(options) => release::installer::installer(&options),
        Action::Docs { pictures } => docs::docs(pictures),
        Action::Test(options) => test::test(&options),
        Action::ComposeCorpus { directory } => compose_corpus::count(&directory),
        Action::Budgets => test::check_budgets(),
        Action::Check => check::check(),
        Action::Fix => check::fix(),
        Action::Layers => out::step("layers", |_note| layers::check(&metadata::Metadata::load()?)),
        Action::Interfaces(arguments) => interfaces::interfaces(arguments),
        Action::Ui => ui::make(),
        Action::Tidy => out::step("tidy", |_note| tidy::check()),
        Action::Lint => check::lint(),
        Action::Varlink => Ok(write!(std::io::stdout(), "{}", docs::varlink::sections())?),
        Action::Bench { name, json } => bench::bench(name.as_deref(), json),
        Action::Journey(arguments) => journey::command(&arguments),
        Action::Fixture { name } => fixture(&name),
        Action::Mutants { words } => mutants::mutants(&words),
        Action::Lab(arguments) => return lab::run(arguments),
        Action::NewService { noun } => new_service::make(&noun),
        Action::Image => image::step().map(drop),
    };
    done.map(|()| ExitCode::SUCCESS)
}

fn fixture(name: &str) -> Result<()> {
    needs_root("building a fixture (packages, mounts)")?;
    out::to_standard_error();
    let directory = recipe::build(name)?;
    Ok(writeln!(std::io::stdout(), "{}", directory.display())?)
}
