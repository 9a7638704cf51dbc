//! `bench`: builds and runs a benchmark of `crates/dev/bench`, or a script of `tests/benchmarks`.

use std::{
    fs,
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{
    command::{run, workspace},
    image, journey, needs_root, out, packages, peers,
    programs::{self, EVERYTHING},
    promises,
};

/// Name of the benchmarks' package and program.
pub(crate) const PROGRAM: &str = "acp-dev-bench";

/// Argument of cargo without which that package is empty.
pub(crate) const FEATURE: &str = "--features=acp-dev-bench/program";

/// Benchmarks that are scripts, because they need a lab and outside programs, like journeys.
const SCRIPTS: [&str; 9] =
    ["mirror", "web-list", "disk", "migration", "backup", "container", "boot-storm", "footprint", "large-site"];

/// Runs a benchmark on its own node, and prints its figures. Without a name, lists the benchmarks.
pub(crate) fn bench(name: Option<&str>, json: bool) -> Result<()> {
    let Some(name) = name else {
        out::line(names()?.join("\n"));
        return Ok(());
    };
    if json {
        out::to_standard_error();
    }
    run(prepare(name)?.args(json.then_some("--json")))
}

/// Lists the benchmarks. Reads the source of their program, because that takes minutes to build.
pub(crate) fn names() -> Result<Vec<String>> {
    let source = fs::read_to_string(workspace().join("crates/dev/bench/src/main.rs"))?;
    let (_, variants) = source.split_once("enum Bench {\n").context("cannot find the list of benchmarks")?;
    let visible = variants.lines().map(str::trim).take_while(|line| *line != "}" && !line.contains("hide = true"));
    let variants = visible.filter(|line| !line.starts_with("//")).filter_map(|line| line.strip_suffix(','));
    Ok(variants.map(kebab_case).chain(SCRIPTS.map(str::to_owned)).collect())
}

fn kebab_case(variant: &str) -> String {
    let mut name = String::new();
    for letter in variant.chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

/// Builds and installs everything that a benchmark needs. Returns the command that runs it.
pub(crate) fn prepare(name: &str) -> Result<Command> {
    let names = names()?;
    ensure!(names.iter().any(|known| known == name), "there is no benchmark {name}; choose from {}", names.join(", "));
    needs_root("measuring a node (namespaces, cgroups, users)")?;
    if SCRIPTS.contains(&name) {
        return journey::prepare(&workspace().join(format!("tests/benchmarks/{name}.sh")));
    }
    packages::install(&[packages::NODE, packages::IMAGE].concat())?;
    out::step("peers", |note| {
        *note = peers::ensure(name)?;
        Ok(())
    })?;
    let directory = programs::release()?;
    out::noisy_step("benchmarks", |_note| {
        run(programs::optimised().args(["--bin", PROGRAM, FEATURE]).args(EVERYTHING))
    })?;
    let mut command = Command::new(directory.join(PROGRAM));
    command.arg(name).arg("--bin-dir").arg(directory).arg("--image").arg(image::step()?);
    command.arg("--peers").arg(peers::dir()).current_dir(workspace());
    Ok(command)
}

/// Runs a prepared benchmark and stores its figures, also if they miss a limit.
pub(crate) fn record(command: &mut Command, commit: &str, date: &str) -> Result<()> {
    let ended = command.arg("--json").stdin(Stdio::null()).stderr(Stdio::inherit()).output()?;
    let printed = String::from_utf8_lossy(&ended.stdout);
    let report: Value = serde_json::from_str(printed.lines().next_back().unwrap_or_default())
        .with_context(|| format!("the benchmark ended with {} and no figures", ended.status))?;
    let rows = promises::rows(&report, commit, date);
    out::line(promises::table(&rows.join("\n")));
    promises::store(&rows, &names()?)?;
    ensure!(ended.status.success(), "a figure misses its limit");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn benchmarks_match_the_promises_page() {
        let page = fs::read_to_string(workspace().join(promises::PAGE)).unwrap();
        let limits = page.lines().skip_while(|line| !line.starts_with("| figure | limit |")).skip(2);
        let cells = limits.map_while(|line| line.rsplit('|').nth(1));
        let mut promised: Vec<&str> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
        promised.sort_unstable();
        promised.dedup();
        let mut names = names().unwrap();
        names.sort();
        assert_eq!(names, promised);
    }
}
