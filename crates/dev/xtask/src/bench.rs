//! `bench`: builds and runs a benchmark of `crates/dev/bench`, or a script of `tests/benchmarks`.

pub(crate) mod figures;
mod floor;
pub(crate) mod page;

use std::{
    fs,
    io::{self, Write as _},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};

use self::figures::Report;
use crate::{
    command::{run, workspace},
    idle, image, journey, needs_root, out, packages, peers,
    programs::{self, Build, EVERYTHING},
    test::UNMET_NEED,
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
    let measurement = measure(&mut prepare(name)?)?;
    if json {
        writeln!(io::stdout(), "{}", measurement.json)?;
    }
    measurement.judge()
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
        return journey::prepare(&workspace().join(format!("tests/benchmarks/{name}.sh")), Build::Debug);
    }
    packages::install(&[packages::NODE, packages::IMAGE].concat())?;
    out::step("peers", |note| {
        *note = peers::ensure(name)?;
        Ok(())
    })?;
    let directory = programs::release()?;
    out::noisy_step("benchmarks", |_note| {
        run(Build::Release.command().args(["--bin", PROGRAM, FEATURE]).args(EVERYTHING))
    })?;
    let mut command = Command::new(directory.join(PROGRAM));
    command.arg(name).arg("--bin-dir").arg(directory).arg("--image").arg(image::step()?);
    command.arg("--peers").arg(peers::dir()).current_dir(workspace());
    Ok(command)
}

/// Runs a prepared benchmark, and stores its figures if they keep their floors. So a failure does not lower a floor.
pub(crate) fn record(command: &mut Command, commit: &str, date: &str) -> Result<()> {
    let measurement = measure(command)?;
    measurement.judge()?;
    figures::store(&measurement.report.rows(commit, date, &processors()?), &names()?)?;
    page::generate()
}

/// Describes the processors of this machine.
fn processors() -> Result<String> {
    let info = fs::read_to_string("/proc/cpuinfo").context("cannot read /proc/cpuinfo")?;
    let field = |wanted: &str| {
        let mut fields = info.lines().filter_map(|line| line.split_once(':'));
        fields.find(|(name, _value)| name.trim() == wanted).map(|(_name, value)| value.trim())
    };
    let name = field("model name").unwrap_or(std::env::consts::ARCH);
    // Hosts of virtual machines give several generations the same name.
    let generation = field("cpu family").zip(field("model"));
    let generation =
        generation.map_or_else(String::new, |(family, model)| format!(" (family {family}, model {model})"));
    Ok(format!("{} cores of {name}{generation}", std::thread::available_parallelism()?))
}

/// The result of one run of a benchmark.
#[derive(Debug)]
struct Measurement {
    json: String,
    report: Report,
    was_idle: bool,
}

/// Runs a prepared benchmark, and prints its figures.
fn measure(command: &mut Command) -> Result<Measurement> {
    let was_idle = idle::is_idle()?;
    let ended = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output()?;
    ensure!(ended.status.success(), "the benchmark has ended with {}", ended.status);
    let json = String::from_utf8_lossy(&ended.stdout).lines().next_back().unwrap_or_default().to_owned();
    let report: Report = serde_json::from_str(&json).context("the benchmark has printed no figures")?;
    out::line(page::table(&report.rows("", "", "")));
    Ok(Measurement { json, report, was_idle: was_idle && idle::is_idle()? })
}

impl Measurement {
    fn judge(&self) -> Result<()> {
        ensure!(
            self.was_idle,
            "{UNMET_NEED}an idle machine; other programs were running, so these figures do not count"
        );
        let findings = floor::findings(&self.report, &figures::load()?, &processors()?);
        ensure!(findings.is_empty(), "figures are worse than their floors:\n{}", findings.join("\n"));
        Ok(())
    }
}
