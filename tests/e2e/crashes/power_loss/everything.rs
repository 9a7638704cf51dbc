//! Kills every process of the node at once under load, and starts the node again.

use std::{
    fs,
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    process::{Child, Stdio},
    time::Duration,
};

use acp_base::Mutex;
use acp_dev_testkit::{
    audit::Audit,
    cgroup,
    ledger::{Ledger, Line},
    load::{self, Load},
    node::acpctl_command,
    objects, process, wait_for,
};
use anyhow::{Context as _, Result, bail, ensure};
use rustix::{
    fs::{FileType, Mode, OFlags},
    process::Signal,
};
use serde_json::Value;

use super::left;
use crate::fixtures::world::{LIMIT, World};

cases! {
    slow {
        all_processes_die_under_load_and_nothing_is_lost: all_die;
        the_host_restarts_after_a_power_failure: the_host_boots_anew;
    }
}

/// Number of confirmations before everything is killed. Every client has several by then.
const ACKNOWLEDGED: u64 = 30;
/// Size of the volume that is copied. `qemu-img` needs a tenth of a second, which is enough to detect and freeze it.
const COPIED_BYTES: usize = 96 << 20;
/// Size of the data for an endless import. It is larger than a pipe, so a part of it must have been read.
const IMPORTED_BYTES: usize = 1 << 20;
/// Time limit until an interrupted job is resumed or undone.
const RESUME_LIMIT: Duration = Duration::from_secs(60);

/// The kernel keeps running, so the remaining resources must be taken over or removed.
fn all_die(world: &World) -> Result<()> {
    drill(world, |_world| Ok(()))
}

/// The resources of the kernel and of `/run` are gone, and the host has a new boot ID.
fn the_host_boots_anew(world: &World) -> Result<()> {
    drill(world, forget)
}

/// Removes everything that does not survive a loss of power.
fn forget(world: &World) -> Result<()> {
    let layout = world.node.layout();
    cgroup::remove(&layout.name())?;
    layout.namespace().remove()?;
    fs::remove_dir_all(layout.run()).context("cannot remove the run directory")?;
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    replace(&layout.state(), boot.trim(), "00000000-0000-4000-8000-000000000000")
}

/// Replaces a text in every small file that contains it.
fn replace(folder: &Path, from: &str, to: &str) -> Result<()> {
    for entry in fs::read_dir(folder).with_context(|| format!("cannot list {}", folder.display()))? {
        let entry = entry?;
        let (path, kind) = (entry.path(), entry.file_type()?);
        if kind.is_dir() {
            replace(&path, from, to)?;
        } else if let Some(text) = fs::read_to_string(&path).ok().filter(|text| kind.is_file() && text.contains(from)) {
            fs::write(&path, text.replace(from, to)).with_context(|| format!("cannot write {}", path.display()))?;
        }
    }
    Ok(())
}

fn drill(world: &World, after_death: fn(&World) -> Result<()>) -> Result<()> {
    let runs = ["starts-itself", "was-running"];
    world.node.run(&["system", "create", runs[0], "--image", "demo", "--network", "default", "--autostart"])?;
    world.create(runs[1])?;
    world.create("was-stopped")?;
    runs.iter().try_for_each(|name| world.start_system(name))?;
    let before: Vec<i64> = runs.iter().map(|name| pid(world, name)).collect::<Result<_>>()?;
    let half = HalfDone::begin(world)?;

    let ledger = Mutex::new(Ledger::default());
    let note = |line: Line| ledger.lock().note(line);
    let acknowledged = || ledger.lock().acknowledged();
    let load = Load { run: world.node.layout().run(), life: 0, networks: 2, volumes: 1, systems: 1 };
    std::thread::scope(|scope| {
        scope.spawn(|| load.run(&note));
        let begun = wait_for("writes to be acknowledged", LIMIT, || {
            if acknowledged() >= ACKNOWLEDGED { Ok(()) } else { Err(acknowledged()) }
        });
        // The clients end when nobody answers any more.
        world.node.kill_everything().and(begun)
    })?;
    after_death(world)?;
    world.node.boot()?;

    let audit = Audit { run: load.run.clone(), state: world.node.layout().state(), with_systems: true };
    let found = audit.run(&note)?;
    let differences = ledger.lock().settle();
    ensure!(differences.is_empty(), "{}", differences.join("; "));
    half.verify(world)?;
    for (name, before) in runs.iter().zip(before) {
        world.wait_state(name, "running", LIMIT)?;
        ensure!(pid(world, name)? != before, "the reported process of {name} was killed");
    }
    let stopped = world.show("was-stopped")?.status;
    ensure!(stopped["state"] == "stopped", "a system was started that was off: {stopped}");
    left::nothing_but_what_runs(world)?;
    world.page(world.wait_greeting(runs[0], 1)?)?;

    load::clear(&load.run, &found, &note)?;
    runs.iter().try_for_each(|name| world.stop_system(name))?;
    runs.iter().chain(&["was-stopped"]).try_for_each(|name| world.delete(name))?;
    left::nothing_but_what_runs(world)
}

fn pid(world: &World, name: &str) -> Result<i64> {
    world.wait_state(name, "running", LIMIT)?["pid"].as_i64().context("a running system has a process")
}

/// Operations that are certainly incomplete when everything is killed.
struct HalfDone {
    clients: [Child; 2],
    content: PathBuf,
    /// Source of the import. The import cannot end while this is open.
    _source: fs::File,
}

impl HalfDone {
    const SOURCE: &'static str = "default/half-source";
    const COPY: &'static str = "default/half-copy";
    const IMAGE: &'static str = "half-image";

    fn begin(world: &World) -> Result<Self> {
        let volumes = objects::pool_dir(world.node.layout(), "default")?.join("volumes");
        world.node.run(&["volume", "create", Self::SOURCE, "--format", "raw", "--size", "96MiB"])?;
        let content = volumes.join("half-source.raw");
        fs::File::options().write(true).open(&content)?.write_all(&noise(COPIED_BYTES))?;
        let copying =
            wait_for("a copy to be caught at work", LIMIT, || Self::copy(world).map_err(|error| format!("{error:#}")))?;
        let (importing, source) = Self::import(world)?;
        Ok(Self { clients: [copying, importing], content, _source: source })
    }

    /// Starts a copy and freezes the copying process. The copy takes a tenth of a second. If it was complete, it is
    /// deleted and started again.
    fn copy(world: &World) -> Result<Child> {
        let mut copying = client(world, &["volume", "clone", Self::SOURCE, Self::COPY])?;
        while copying.try_wait()?.is_none() {
            let copier = world.node.processes().into_iter().find(|process| process::name(process.pid) == "qemu-img");
            if let Some(copier) = copier
                && copier.signal(Signal::STOP).is_ok()
                && copier.is_alive()
            {
                return Ok(copying);
            }
        }
        world.node.run(&["--yes", "volume", "delete", "--purge", Self::COPY])?;
        bail!("it was made before it was seen")
    }

    /// Imports an image from a pipe that stays open. Returns when the first part was read.
    fn import(world: &World) -> Result<(Child, fs::File)> {
        let pipe = world.scratch("power-loss")?.join("pipe");
        if !pipe.exists() {
            rustix::fs::mknodat(rustix::fs::CWD, &pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?;
        }
        let nonblocking = i32::try_from(OFlags::NONBLOCK.bits())?;
        let mut source = fs::File::options().read(true).write(true).custom_flags(nonblocking).open(&pipe)?;
        let path = pipe.to_str().context("its path is no UTF-8")?;
        let importing = client(world, &["image", "import", Self::IMAGE, path])?;
        let content = noise(IMPORTED_BYTES);
        let mut written = 0;
        wait_for("the import to read", LIMIT, || {
            while written < content.len() {
                written +=
                    source.write(&content[written..]).map_err(|error| format!("{error} after {written} bytes"))?;
            }
            Ok::<_, String>(())
        })?;
        Ok((importing, source))
    }

    /// Checks that the copy was resumed and is complete, and that the import was undone with an error, because its
    /// source is gone.
    fn verify(mut self, world: &World) -> Result<()> {
        // Both clients have asked the restarted daemon for the results. The client of the copy may have timed out.
        let [copying, importing] = &mut self.clients;
        copying.wait()?;
        ensure!(!importing.wait()?.success(), "the import of an incomplete image was confirmed");
        let copy = self.content.with_file_name("half-copy.raw");
        wait_for(
            "the copy to be taken up",
            RESUME_LIMIT,
            || if copy.exists() { Ok(()) } else { Err("it is not there") },
        )?;
        ensure!(fs::read(&copy)? == fs::read(&self.content)?, "the copy differs from its source");
        let jobs = world.call("storage", "acp.jobs.List", serde_json::json!({}))?;
        let job = |object: &str| -> Result<Value> {
            let all = jobs["jobs"].as_array().context("no list of jobs")?;
            all.iter().rfind(|job| job["object_name"] == object).cloned().with_context(|| format!("no job on {object}"))
        };
        let (cloned, imported) = (job(Self::COPY)?, job(Self::IMAGE)?);
        ensure!(cloned["state"] == "succeeded", "the copy was not taken up: {cloned}");
        let reason = imported["error"]["message"].as_str().unwrap_or_default();
        ensure!(imported["state"] == "failed" && reason.contains("import the image again"), "{imported}");
        let images = world.node.json(&["image", "list"])?;
        ensure!(!images.to_string().contains(Self::IMAGE), "an image was declared that is not whole: {images}");
        for volume in [Self::COPY, Self::SOURCE] {
            world.node.run(&["--yes", "volume", "delete", "--purge", volume])?;
        }
        Ok(())
    }
}

/// Starts a client that waits for the end of its operation.
fn client(world: &World, arguments: &[&str]) -> Result<Child> {
    let mut command = acpctl_command(world.node.layout(), arguments);
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().context("cannot run acpctl")
}

/// Returns data that no file system stores as holes.
fn noise(count: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let words = std::iter::repeat_with(|| {
        // xorshift64
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    });
    words.flatten().take(count).collect()
}
