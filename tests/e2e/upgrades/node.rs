//! S13: upgrade to a new build.
//!
//! The new build has the same code in different files: a mark is appended to each program, which the loader ignores.
//! Compatibility of two versions is tested by a soak test with two checkouts. This case replaces every process while
//! guests run, and then reverts to the old build.

use std::{
    fs::{self, File},
    io::{Read as _, Seek as _, SeekFrom, Write as _},
    net::IpAddr,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU32, Ordering},
    thread,
    time::{Duration, Instant},
};

use acp_dev_testkit::{
    node,
    process::{self, Identity},
    record::Record,
    terminal::Terminal,
    wait_for,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::fixtures::world::{LIMIT, World};

cases! {
    slow {
        upgrades_and_downgrades_do_not_affect_guests: forward_and_back;
    }
}

/// Mark at the end of each program of the new build.
const MARK: &[u8] = b"acp-new-build";
/// Maximum time without an answer of the guest. It keeps running, so this is a tolerance for a loaded machine.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Interval of the requests.
const ASK_PAUSE: Duration = Duration::from_millis(100);

fn forward_and_back(world: &World) -> Result<()> {
    let (old, new) = (world.scratch("old")?, world.scratch("new")?);
    node::install(&world.bin, &old)?;
    mark_all(&world.bin, &new)?;
    world.create("lasting")?;
    world.start_system("lasting")?;
    let address = world.wait_greeting("lasting", 1)?;
    let guest = Guest::find(world)?;
    let before = guest.state(world)?;
    let mut console = open_console(world)?;

    let watch = Watch::default();
    let upgraded = thread::scope(|scope| {
        let asking = scope.spawn(|| watch.ask(world, address));
        let upgraded = exchange(world, &guest, &new, true)
            .and_then(|()| console_answers(&mut console, "new", 40))
            .and_then(|()| exchange(world, &guest, &old, false))
            .and_then(|()| console_answers(&mut console, "old", 50));
        watch.is_over.store(true, Ordering::Relaxed);
        let asked = asking.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        upgraded.and(asked)
    });
    // Restore the original programs for the following cases.
    node::install(&old, &world.bin)?;
    upgraded?;
    ensure!(watch.answers.load(Ordering::Relaxed) > 0, "the guest was never asked");
    let after = guest.state(world)?;
    ensure!(after == before, "other objects are declared than before: {after:?}, before {before:?}");
    drop(console);
    world.stop_system("lasting")?;
    world.delete("lasting")?;
    fs::remove_dir_all(&old)?;
    fs::remove_dir_all(&new).context("cannot remove the new build")
}

/// Copies every program and appends the mark.
fn mark_all(from: &Path, to: &Path) -> Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let copy = to.join(entry.file_name());
        fs::copy(entry.path(), &copy)?;
        File::options().append(true).open(&copy)?.write_all(MARK)?;
    }
    Ok(())
}

/// Installs the programs and restarts everything, as described in docs/how-to/upgrade.md.
fn exchange(world: &World, guest: &Guest, build: &Path, is_marked: bool) -> Result<()> {
    node::install(build, &world.bin)?;
    let outdated = world.node.json(&["service", "outdated"])?;
    let outdated = outdated.as_array().context("no list of processes")?.len();
    ensure!(outdated >= Guest::ours(world)?.len(), "only {outdated} processes are reported as outdated");
    world.node.run(&["service", "restart", "--outdated"])?;
    node::wait_ready(world.node.layout())?;
    ensure!(guest.qemu.is_alive() && guest.shim.is_alive(), "the guest, or its shim, did not survive the upgrade");
    // Child processes of replaced daemons, like running tools, end by themselves.
    wait_for("every process to run the new program", LIMIT, || match Guest::outdated_processes(world, is_marked) {
        Ok(left) if left.is_empty() => Ok(()),
        Ok(left) => Err(left.join(", ")),
        Err(error) => Err(format!("{error:#}")),
    })?;
    guest.is_reported(world)
}

/// Processes of a system that an upgrade must not affect.
struct Guest {
    qemu: Identity,
    shim: Identity,
}

impl Guest {
    fn find(world: &World) -> Result<Self> {
        let instance = world.show("lasting")?.uid.replace('-', "");
        let unit = format!("qemu@{instance}");
        let qemu = world.node.unit_process(&unit)?;
        let line = format!("run {unit}");
        let shim = world.node.processes().into_iter().find(|found| process::command_line(found.pid).ends_with(&line));
        Ok(Self { qemu, shim: shim.context("QEMU has no shim")? })
    }

    /// Returns the processes of ACP's programs including the guard, except the shims of guests.
    fn ours(world: &World) -> Result<Vec<Identity>> {
        let guard = Record::load(world.node.layout())?.context("the node was started")?.guard;
        let processes = world.node.processes().into_iter();
        let is_guests = |found: &Identity| process::command_line(found.pid).contains(" run qemu@");
        let is_ours = |found: &Identity| process::name(found.pid).starts_with("acp-") && !is_guests(found);
        Ok(processes.filter(is_ours).chain([guard]).collect())
    }

    /// Returns the processes that do not run the installed program, each with a short description.
    fn outdated_processes(world: &World, is_marked: bool) -> Result<Vec<String>> {
        let is_current = |found: &Identity| {
            let program = PathBuf::from(format!("/proc/{}/exe", found.pid));
            let path = fs::read_link(&program)?;
            let is_there = path.starts_with(&world.bin) && !path.to_string_lossy().ends_with(" (deleted)");
            Ok::<bool, anyhow::Error>(is_there && has_mark(&program)? == is_marked)
        };
        let ours = Self::ours(world)?;
        ensure!(ours.len() > 10, "only {} processes are ours", ours.len());
        let left = ours.into_iter().filter(|found| found.is_alive() && !is_current(found).unwrap_or(false));
        Ok(left.map(|found| format!("{} {}", found.pid, process::command_line(found.pid))).collect())
    }

    /// Checks the list of outdated processes. It must only contain the shims of QEMU, because QEMU itself was not
    /// replaced.
    fn is_reported(&self, world: &World) -> Result<()> {
        let told = world.node.json(&["service", "outdated"])?;
        let told = told.as_array().context("no list of processes")?;
        let stays = |entry: &&Value| entry["role"] == "shim" && entry["keeps_program"] == true;
        let others: Vec<&Value> = told.iter().filter(|entry| !stays(entry)).collect();
        ensure!(others.is_empty(), "reported as outdated after a complete restart: {others:?}");
        // The shim was started from the old build. After reverting, that is a different file anyway.
        let unit = "qemu@lasting";
        let is_own = |entry: &Value| entry["unit"] == unit && entry["pid"] == self.shim.pid;
        ensure!(told.iter().any(is_own), "the shim of {unit} is not reported: {told:?}");
        Ok(())
    }

    /// Returns all declared objects, and the guest's process.
    fn state(&self, world: &World) -> Result<(Vec<String>, Value)> {
        let status = world.wait_state("lasting", "running", LIMIT)?;
        ensure!(status["pid"] == self.qemu.pid, "the node lost track of the guest: {status}");
        Ok((world.specs()?, status["pid"].clone()))
    }
}

fn has_mark(program: &Path) -> Result<bool> {
    let mut file = File::open(program)?;
    file.seek(SeekFrom::End(-i64::try_from(MARK.len())?))?;
    let mut end = Vec::new();
    file.read_to_end(&mut end)?;
    Ok(end == MARK)
}

/// Continuously requests the guest's web page.
#[derive(Default)]
struct Watch {
    is_over: AtomicBool,
    answers: AtomicU32,
}

impl Watch {
    fn ask(&self, world: &World, address: IpAddr) -> Result<()> {
        let mut last = Instant::now();
        while !self.is_over.load(Ordering::Relaxed) {
            if world.page(address).is_ok_and(|page| page.contains("<h1>lasting</h1>")) {
                last = Instant::now();
                self.answers.fetch_add(1, Ordering::Relaxed);
            }
            ensure!(last.elapsed() < SILENCE_MAX, "the guest did not answer for {:?}", last.elapsed());
            thread::park_timeout(ASK_PAUSE);
        }
        Ok(())
    }
}

fn open_console(world: &World) -> Result<Terminal> {
    let run_dir = world.node.layout().run();
    let environment = [("ACP_RUN_DIR", run_dir.to_str().unwrap_or_default()), ("TERM", "xterm")];
    let mut console = Terminal::run(&world.bin.join("acpctl"), &["system", "console", "lasting"], &environment)?;
    console.wait_for_text("Welcome to ACP", LIMIT)?;
    Ok(console)
}

/// Checks that the terminal from before the upgrade still works. Input is lost while it reconnects, so it is repeated
/// until the guest has computed the answer.
fn console_answers(console: &mut Terminal, word: &str, number: u32) -> Result<()> {
    let answer = format!("{word}-{}", number + 2);
    wait_for("the console to answer", LIMIT, || {
        let typed = console.write(format!("\recho {word}-$(({number}+2))\r").as_bytes());
        typed.and_then(|()| console.wait_for_text(&answer, ASK_PAUSE * 5)).map_err(|error| format!("{error:#}"))
    })
}
