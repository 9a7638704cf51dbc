//! Compares the public interfaces with those of the last release, and records the baseline of a release.
//!
//! Each interface is read into one [`Interface`], and all are compared in the same way. Additions pass. A break needs an entry
//! in the list of breaks.
//!
//! **Invariant**: only [`renew`] writes the baseline, and it reads nothing but the files and programs of that release.

mod breaks;
mod commands;
mod comparison;
mod json_schema;
mod model;
mod monitoring;
mod outputs;
mod rest;
mod terraform;
mod text;
mod varlink;

use std::{
    fs,
    path::{Path, PathBuf},
};

use acp_dev_fixtures::earlier;
use anyhow::{Context as _, Result, ensure};
use clap::Args;

use self::{breaks::Break, model::Interface};
use crate::{
    command::{cargo, command, output, run, workspace},
    docs::{read, write},
    needs_root, out,
    programs::Build,
};

/// Directory of the baseline, with one file for each interface.
const BASELINE: &str = "tests/contract/baseline";

/// Options of `interfaces`.
#[derive(Args, Debug)]
pub(crate) struct Arguments {
    /// Replaces the baseline with the interfaces of the last release, which it builds. Needs `tofu` or `terraform`.
    #[arg(long)]
    renew: bool,
    /// Takes the programs from this directory instead of building them. With --renew, that includes the Terraform provider.
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

/// Sources and programs of one version of ACP.
struct Product<'a> {
    sources: &'a Path,
    programs: &'a Path,
    /// Whether it is the checkout, whose types are linked into this program.
    is_checkout: bool,
}

/// Name of an interface, and the function that reads it.
type Reader = (&'static str, fn(&Product<'_>) -> Result<Interface>);

const READERS: [Reader; 8] = [
    ("commands", commands::read),
    ("configuration", json_schema::read_configuration),
    ("health-rules", monitoring::read_rules),
    ("metrics", monitoring::read_metrics),
    ("output", outputs::read),
    ("rest", rest::read),
    ("terraform", terraform::read),
    ("varlink", varlink::read),
];

/// Runs the command.
pub(crate) fn interfaces(arguments: Arguments) -> Result<()> {
    needs_root("reading the output of commands (a node)")?;
    if arguments.renew {
        return renew(arguments.programs);
    }
    let programs = match arguments.programs {
        Some(programs) => programs,
        None => Build::Debug.run().map(|()| Build::Debug.dir())?,
    };
    out::step("interfaces", |note| check(&programs, note))
}

/// Fails unless the breaks of the checkout, whose programs are in this directory, are exactly the listed ones.
pub(crate) fn check(programs: &Path, note: &mut String) -> Result<()> {
    let root = workspace();
    let product = Product { sources: &root, programs, is_checkout: true };
    let (commit, mut found) = (earlier::last_commit()?, Vec::new());
    for (name, reader) in READERS {
        let path = baseline_file(name);
        let baseline = read(&path)?;
        ensure!(
            baseline.starts_with(&heading(&commit)),
            "the baseline is not that of the last release, {commit}: run `cargo xtask interfaces --renew`"
        );
        let old = text::parse(&baseline).with_context(|| format!("{} is damaged", path.display()))?;
        let new = reader(&product).with_context(|| format!("cannot read the interface {name}"))?;
        let changes = comparison::breaks(&old, &new).into_iter();
        found.extend(changes.map(|(path, reason)| Break { name: format!("{name}: {path}"), reason }));
    }
    let findings = breaks::check(&found, &read(&root.join(breaks::LIST))?, &read(&root.join("CHANGELOG.md"))?)?;
    ensure!(findings.is_empty(), "{}", findings.join("\n"));
    *note = format!("{} breaks, each with its step", found.len());
    Ok(())
}

/// Replaces the baseline. Nothing is written unless all interfaces can be read.
fn renew(programs: Option<PathBuf>) -> Result<()> {
    let commit = earlier::last_commit()?;
    let scratch = tempfile::tempdir()?;
    let (sources, archive) = (scratch.path(), scratch.path().join("sources.tar"));
    output(command("git", &["archive", "--output"]).arg(&archive).arg(&commit).current_dir(workspace()))?;
    output(command("tar", &["--extract", "--touch", "--file"]).arg(&archive).current_dir(sources))?;
    let programs = match programs {
        Some(programs) => std::path::absolute(programs)?,
        None => build(sources)?,
    };
    let product = Product { sources, programs: &programs, is_checkout: false };
    let mut files = Vec::new();
    for (name, reader) in READERS {
        let interface = out::step(name, |_note| reader(&product))?;
        files.push((baseline_file(name), heading(&commit) + &text::render(&interface)));
    }
    files.iter().try_for_each(|(path, text)| write(path, text))?;
    out::line(format_args!("delete the entries of {} that this release contains", breaks::LIST));
    Ok(())
}

/// Builds the programs and the provider of the last release, and returns their directory.
fn build(sources: &Path) -> Result<PathBuf> {
    let programs = earlier::last_release()?;
    let mut provider = cargo(&["build", "--locked"]);
    provider.current_dir(sources.join("tools/terraform")).env_remove("RUSTC_WORKSPACE_WRAPPER");
    provider.env("CARGO_TARGET_DIR", sources.join("target"));
    out::noisy_step("its Terraform provider", |_note| run(&mut provider))?;
    fs::copy(sources.join("target/debug").join(terraform::PROVIDER), programs.join(terraform::PROVIDER))
        .context("cannot copy the provider")?;
    Ok(programs)
}

fn heading(commit: &str) -> String {
    format!("# Recorded from {commit} by `cargo xtask interfaces --renew`. Never edit this file.\n")
}

fn baseline_file(interface: &str) -> PathBuf {
    workspace().join(BASELINE).join(format!("{interface}.txt"))
}
