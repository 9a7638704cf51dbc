//! S11: guests that use all available resources.

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use acp_dev_testkit::{
    cgroup,
    process::{self, Identity},
    terminal::Terminal,
    varlink::Conversation,
    wait_for,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::fixtures::world::{LIMIT, World};

cases! {
    alone {
        overloading_guests_do_not_slow_down_the_daemons: floods;
    }
}

/// Number of calls of each daemon for a percentile.
const CALLS: usize = 300;
/// Maximum factor by which a flood may slow down a call. There are more running threads than processors.
const RATIO_MAX: u32 = 10;
/// Duration that is always accepted: it results from the scheduler's time slices of a few milliseconds for a call
/// through two processes.
const P99_FLOOR: Duration = Duration::from_millis(50);
/// Maximum growth of a daemon after the flood, in bytes.
const GROWTH_BYTES_MAX: u64 = 8 << 20;
/// Maximum size of console logs in this test. It is small so that it is reached within seconds.
const CONSOLE_LOG_BYTES: u64 = 64 << 10;
/// Maximum total size of a console's logs: the current one, the previous one, and new data during a rotation.
const CONSOLE_BYTES_MAX: u64 = 3 * CONSOLE_LOG_BYTES;
/// Minimum output of the console, as a multiple of the log's maximum size.
const CONSOLE_TURNS: u64 = 3;
/// Maximum growth of all other logs meanwhile.
const LOGS_BYTES_MAX: u64 = 256 << 10;
/// Minimum amount of network and disk traffic.
const NETWORK_PACKETS_MIN: u64 = 2_000;
const DISK_BYTES_MIN: u64 = 32 << 20;
/// Minimum memory usage of the guest that allocates memory. It has 256 MiB.
const EATEN_BYTES_MIN: u64 = 200 << 20;
/// Time limit for a stop, which ends the guest immediately and removes its resources.
const STOP_LIMIT: Duration = Duration::from_secs(5);
/// Units that must not be replaced.
const DAEMONS: [&str; 5] = ["cluster", "storage", "storage-worker@default", "network", "hypervisor"];

/// Commands of the first guest: endless console output, and a server that discards everything.
const LOUD: &str = "(while :; do nc -l -p 9 >/dev/null; done &); yes 'the quick brown fox jumps over the lazy dog'";
/// Commands of the second guest: endless pings to the bridge, data to the other guest, and writes to the disk. It also
/// fills a file system in memory completely.
const BUSY: &str = "for n in 1 2 3 4; do (ping -A -q -s 1400 10.77.0.1 >/dev/null 2>&1 &); done; \
                    (while :; do nc LOUD 9 </dev/zero; done >/dev/null 2>&1 &); \
                    (while :; do dd if=/dev/zero of=/dev/vda bs=1M count=60 conv=fsync; done >/dev/null 2>&1 &); \
                    mkdir /m; mount -t tmpfs -o size=240m none /m; dd if=/dev/zero of=/m/x bs=1M";

fn floods(world: &World) -> Result<()> {
    let config = world.node.layout().etc().join("vmm.toml");
    fs::write(&config, format!("console_log_bytes_max = {CONSOLE_LOG_BYTES}\n"))?;
    let names = ["loud", "busy"];
    each(names, |name| {
        world.create(name)?;
        world.start_system(name)?;
        world.wait_greeting(name, 1).map(drop)
    })?;
    fs::remove_file(&config)?;
    let guests = Guests { loud: Guest::find(world, "loud")?, busy: Guest::find(world, "busy")? };
    let units: Vec<String> = DAEMONS
        .map(str::to_owned)
        .into_iter()
        .chain([&guests.loud, &guests.busy].map(|guest| format!("vmm@{}", guest.instance)))
        .collect();
    let (p99_before, sizes_before, logs_before) =
        (p99s(world)?, sizes(world, &units)?, tree_bytes(&world.node.layout().log()));

    guests.loud.weighs_less_than_its_monitor(world)?;

    let mut loud = type_in(world, "loud", LOUD)?;
    let busy = type_in(world, "busy", &BUSY.replace("LOUD", &guests.loud.address))?;
    guests.wait_for_floods(world)?;
    let p99_beside = p99s(world)?;
    for ((daemon, before), (_, beside)) in p99_before.iter().zip(&p99_beside) {
        let limit = (*before * RATIO_MAX).max(P99_FLOOR);
        ensure!(*beside <= limit, "calls of {daemon} take {beside:?} beside the flood (p99), {before:?} without");
    }
    sizes_are_kept(world, &sizes_before)?;
    let grown = tree_bytes(&world.node.layout().log()).saturating_sub(logs_before);
    ensure!(grown <= LOGS_BYTES_MAX, "the logs have grown by {grown} bytes");
    let console = guests.loud.console_bytes(world);
    ensure!(console <= CONSOLE_BYTES_MAX, "the log of a console has {console} bytes");
    for (name, guest) in [("loud", &guests.loud), ("busy", &guests.busy)] {
        ensure!(world.show(name)?.status["pid"] == guest.qemu.pid, "{name} is not shown as it is");
    }
    // The console still works during the flood: its reader gets the latest output and can disconnect.
    loud.write(b"\x1d")?;
    loud.wait_exit(LIMIT)?;
    drop((loud, busy));
    each(names, |name| {
        let started = Instant::now();
        world.stop_system(name)?;
        ensure!(started.elapsed() < STOP_LIMIT, "stopping {name} took {:?}", started.elapsed());
        world.delete(name)
    })
}

/// Does the same with both guests in parallel.
fn each(names: [&str; 2], work: impl Fn(&str) -> Result<()> + Sync) -> Result<()> {
    let work = &work;
    thread::scope(|scope| {
        let threads = names.map(|name| scope.spawn(move || work(name)));
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

fn type_in(world: &World, name: &str, command: &str) -> Result<Terminal> {
    let run_dir = world.node.layout().run();
    let environment = [("ACP_RUN_DIR", run_dir.to_str().unwrap_or_default()), ("TERM", "xterm")];
    let mut terminal = Terminal::run(&world.bin.join("acpctl"), &["system", "console", name], &environment)?;
    terminal.wait_for_text("Welcome to ACP", LIMIT)?;
    terminal.write(format!("\r{command}\r").as_bytes())?;
    Ok(terminal)
}

/// Guest, observed from outside.
struct Guest {
    instance: String,
    qemu: Identity,
    tap: String,
    address: String,
}

struct Guests {
    loud: Guest,
    busy: Guest,
}

impl Guest {
    fn find(world: &World, name: &str) -> Result<Self> {
        let shown = world.show(name)?;
        let instance = shown.uid.replace('-', "");
        let qemu = world.node.unit_process(&format!("qemu@{instance}"))?;
        let tap = world.node.layout().namespace().run(|| tap_of(&shown.uid))?;
        let address = shown.spec["nics"]["default"]["address"].as_str().context("a system has an address")?.to_owned();
        Ok(Self { instance, qemu, tap, address })
    }

    /// Returns the size of the console's logs, including the previous one.
    fn console_bytes(&self, world: &World) -> u64 {
        tree_bytes(&world.node.layout().state().join("vmm").join(&self.instance))
    }

    /// Returns the total number of bytes from the console, according to the rotated log.
    fn console_said(&self, world: &World) -> u64 {
        let base = world.node.layout().state().join("vmm").join(&self.instance).join("console.log.base");
        fs::read_to_string(base).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
    }

    fn memory(&self) -> Result<u64> {
        let files = ["memory.usage_in_bytes", "memory.current"];
        let group =
            cgroup::of_process(self.qemu.pid, "memory").or_else(|_none| cgroup::of_process(self.qemu.pid, ""))?;
        let file =
            files.iter().map(|file| group.join(file)).find(|file| file.exists()).context("no memory controller")?;
        Ok(fs::read_to_string(file)?.trim().parse()?)
    }

    /// Checks that daemons have priority over guests when processor time is short.
    fn weighs_less_than_its_monitor(&self, world: &World) -> Result<()> {
        let vmm = world.node.unit_process(&format!("vmm@{}", self.instance))?;
        let (own, other) = (cpu_weight(self.qemu.pid)?, cpu_weight(vmm.pid)?);
        ensure!(own * 5 <= other, "the guest has the weight {own} beside a daemon's {other}");
        Ok(())
    }

    /// Returns the number of bytes that were written to its disks.
    fn written(&self) -> Result<u64> {
        let text = fs::read_to_string(format!("/proc/{}/io", self.qemu.pid))?;
        let bytes =
            text.lines().find_map(|line| line.strip_prefix("wchar: ")).context("a process counts what it writes")?;
        Ok(bytes.trim().parse()?)
    }

    /// Returns the number of packets from the guest.
    fn packets(&self, world: &World) -> Result<u64> {
        let text = world.node.layout().namespace().run(|| Ok(fs::read_to_string("/proc/thread-self/net/dev")?))?;
        let line = text.lines().find_map(|line| line.trim().strip_prefix(self.tap.as_str())?.strip_prefix(':'));
        let packets = line.context("its tap is gone")?.split_whitespace().nth(1).context("a link counts packets")?;
        Ok(packets.parse()?)
    }
}

/// Returns the processor weight of a process's cgroup, in the unit of the host.
fn cpu_weight(pid: i32) -> Result<u64> {
    let group = cgroup::of_process(pid, "cpu").or_else(|_none| cgroup::of_process(pid, ""))?;
    let file = ["cpu.shares", "cpu.weight"].map(|file| group.join(file)).into_iter().find(|file| file.exists());
    Ok(fs::read_to_string(file.context("no processor controller")?)?.trim().parse()?)
}

/// Returns the network interface with the system's UID in its alias.
fn tap_of(uid: &str) -> Result<String> {
    let out = std::process::Command::new("ip").args(["-j", "link"]).output()?;
    let links: Value = serde_json::from_slice(&out.stdout)?;
    let plain = uid.replace('-', "");
    let is_its = |link: &&Value| {
        let alias = link["ifalias"].as_str().unwrap_or_default();
        alias.contains(uid) || alias.contains(&plain)
    };
    let found = links.as_array().context("no list of links")?.iter().find(is_its);
    let found = found.with_context(|| format!("no link of system {uid}: {links}"))?;
    Ok(found["ifname"].as_str().context("a link has a name")?.to_owned())
}

impl Guests {
    /// Waits until all four floods are visible from outside, before anything is measured.
    fn wait_for_floods(&self, world: &World) -> Result<()> {
        let (packets, written) = (self.busy.packets(world)?, self.busy.written()?);
        wait_for("console, disk, network and memory to be flooded", LIMIT * 2, || {
            let look = || -> Result<[(u64, u64); 4]> {
                Ok([
                    (self.loud.console_said(world), CONSOLE_TURNS * CONSOLE_LOG_BYTES),
                    (self.busy.written()?.saturating_sub(written), DISK_BYTES_MIN),
                    (self.busy.packets(world)?.saturating_sub(packets), NETWORK_PACKETS_MIN),
                    (self.busy.memory()?, EATEN_BYTES_MIN),
                ])
            };
            let seen = look().map_err(|error| format!("{error:#}"))?;
            if seen.iter().all(|(seen, wanted)| seen >= wanted) { Ok(()) } else { Err(format!("{seen:?}")) }
        })
    }
}

/// Returns the maximum duration of 99 % of the calls for each daemon.
fn p99s(world: &World) -> Result<Vec<(&'static str, Duration)>> {
    ["framework", "cluster", "storage", "network", "hypervisor"]
        .into_iter()
        .map(|daemon| Ok((daemon, p99(world, daemon)?)))
        .collect()
}

fn p99(world: &World, daemon: &str) -> Result<Duration> {
    let mut conversation = Conversation::open(&world.node.socket(daemon))?;
    let mut times = Vec::with_capacity(CALLS);
    for _call in 0..CALLS {
        let started = Instant::now();
        let reply = conversation.call("acp.daemon.GetHealth", json!({}))?;
        times.push(started.elapsed());
        ensure!(reply["error"].is_null(), "{daemon}: {reply}");
    }
    times.sort_unstable();
    Ok(times[CALLS * 99 / 100])
}

fn sizes(world: &World, units: &[String]) -> Result<Vec<(String, Identity, u64)>> {
    let size = |unit: &String| -> Result<_> {
        let process = world.node.unit_process(unit)?;
        Ok((unit.clone(), process, process::pss_bytes(process.pid)?))
    };
    units.iter().map(size).collect()
}

fn sizes_are_kept(world: &World, before: &[(String, Identity, u64)]) -> Result<()> {
    for (unit, process, bytes) in before {
        ensure!(*process == world.node.unit_process(unit)?, "{unit} was replaced meanwhile");
        let now = process::pss_bytes(process.pid)?;
        ensure!(now.saturating_sub(*bytes) <= GROWTH_BYTES_MAX, "{unit} has grown from {bytes} to {now} bytes");
    }
    Ok(())
}

/// Returns the size of all files below a directory.
fn tree_bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().filter_map(Result::ok);
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => tree_bytes(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_gone) => 0,
    };
    entries.map(size).sum()
}
