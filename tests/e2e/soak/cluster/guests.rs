//! Guests that should run all the time. Their processes are observed from outside.

use std::{
    collections::BTreeMap,
    fs,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use acp_base::Mutex;
use acp_dev_testkit::{
    objects,
    process::{self, Identity},
};
use anyhow::{Context as _, Result};

use crate::{
    fixtures::five::{Five, NODES, name},
    soak::{journal::Journal, stop::Stop},
};

/// Interval of the checks. It is much shorter than the start of a guest.
const INTERVAL: Duration = Duration::from_millis(200);
/// Time for a node that was frozen to kill the guests whose leases have ended meanwhile.
const THAW_LIMIT: Duration = Duration::from_secs(3);
/// First part of the name of QEMU's program, which the kernel truncates.
const QEMU: &str = "qemu-system";

/// One guest.
#[derive(Debug)]
struct Guest {
    name: String,
    home: usize,
    is_floating: bool,
    /// Instance name of its units.
    instance: String,
    /// Expected process; `None` while it may be missing or replaced.
    process: Mutex<Option<Identity>>,
}

/// All guests.
#[derive(Debug)]
pub(super) struct Guests {
    guests: Vec<Guest>,
    looks: AtomicU64,
    /// Number of times that a floating guest was ended, as its lease requires.
    ended: AtomicU64,
    /// Cgroups of the nodes that have been frozen, and since when they run again.
    frozen: Mutex<BTreeMap<String, Option<Instant>>>,
}

impl Guest {
    fn start(five: &Five, number: usize, (home, is_floating): (usize, bool)) -> Result<Self> {
        let kind = if is_floating { "floating" } else { "pinned" };
        let name = format!("guest-{number}-{kind}");
        let more: &[&str] = if is_floating { &["--floating", "--memory", "64MiB"] } else { &["--image", "demo"] };
        let create = ["system", "create", &name, "--on", &format!("n{home}")];
        five.run(home, &[&create[..], more].concat())?;
        five.run(home, &["system", "start", &name])?;
        let shown = objects::find(&five.member(home).layout, "system", &name)?.context("the guest is declared")?;
        let instance = shown["uid"].as_str().context("a system has a uid")?.replace('-', "");
        let process = Mutex::new(Some(five.unit(home, &format!("qemu@{instance}"))?));
        Ok(Self { name, home, is_floating, instance, process })
    }

    /// Checks that the guest runs as expected. Returns the problem, if any.
    fn look(&self, running: &[(Identity, String)], ended: &AtomicU64) -> Option<String> {
        let unit = format!("qemu@{}", self.instance);
        let own: Vec<Identity> = running
            .iter()
            .filter(|(one, groups)| groups.contains(&unit) && one.is_alive())
            .map(|(one, _)| *one)
            .collect();
        if own.len() > 1 {
            return Some(format!("{} runs {} times: {own:?}", self.name, own.len()));
        }
        let mut process = self.process.lock();
        let gone = process.filter(|process| !process.is_alive())?;
        if self.is_floating {
            ended.fetch_add(1, Ordering::Relaxed);
            *process = None;
            return None;
        }
        Some(format!("{} on n{} has ended without a reason: {gone:?}", self.name, self.home))
    }
}

impl Guests {
    /// Creates and starts the guests, each on its node.
    pub(super) fn start(five: &Five, sites: &[(usize, bool)]) -> Result<Self> {
        let guests = sites.iter().enumerate().map(|(number, site)| Guest::start(five, number, *site));
        let guests = guests.collect::<Result<_>>()?;
        Ok(Self { guests, looks: AtomicU64::new(0), ended: AtomicU64::new(0), frozen: Mutex::new(BTreeMap::new()) })
    }

    /// Freezes a node or lets it continue. Its processes do not run meanwhile, and so it cannot kill any.
    pub(super) fn freeze(&self, five: &Five, number: usize, is_frozen: bool) -> Result<()> {
        five.lab().freeze(name(number)?, is_frozen)?;
        self.frozen.lock().insert(five.member(number).layout.name(), (!is_frozen).then(Instant::now));
        Ok(())
    }

    /// Records that a node loses power, so its guests end.
    pub(super) fn excuse(&self, number: usize) {
        self.guests.iter().filter(|guest| guest.home == number).for_each(|guest| *guest.process.lock() = None);
    }

    /// Checks the guests until the soak test ends.
    pub(super) fn watch(&self, journal: &Journal, stop: &Stop) {
        while !stop.wait_for_end(INTERVAL) {
            let mut running = running();
            for (node, thawed) in self.frozen.lock().iter() {
                if thawed.is_none_or(|thawed| thawed.elapsed() < THAW_LIMIT) {
                    running.retain(|(_, groups)| !groups.contains(node));
                }
            }
            let wrong: Vec<String> = self.guests.iter().filter_map(|guest| guest.look(&running, &self.ended)).collect();
            self.looks.fetch_add(1, Ordering::Relaxed);
            if !wrong.is_empty() {
                wrong.into_iter().for_each(|what| journal.defect(what));
                return stop.end();
            }
        }
    }

    /// Returns the guests that do not run as expected according to every node. The processes of the others are expected
    /// from now on.
    pub(super) fn differences(&self, five: &Five) -> Result<Vec<String>> {
        let mut wrong = Vec::new();
        for number in NODES {
            let systems = five.json(number, &["system", "list"])?;
            let systems = systems.as_array().context("a list")?;
            for guest in &self.guests {
                let seen = systems.iter().find(|system| system["name"] == *guest.name).cloned().unwrap_or_default();
                let status = &seen["status"];
                let pid = status["pid"].as_i64().and_then(|pid| Identity::of(i32::try_from(pid).ok()?));
                let expected = *guest.process.lock();
                match pid.filter(|_pid| status["state"] == "running") {
                    Some(found) if expected.is_none_or(|expected| expected == found) => {
                        *guest.process.lock() = Some(found)
                    }
                    _other => wrong.push(format!("n{number} reports about {}, {expected:?}: {status}", guest.name)),
                }
            }
        }
        Ok(wrong)
    }

    /// Returns a short summary.
    pub(super) fn seen(&self) -> String {
        let [looks, ended] = [&self.looks, &self.ended].map(|count| count.load(Ordering::Relaxed));
        format!("{looks} looks at {} guests, floating ones ended {ended} times for want of a lease", self.guests.len())
    }

    /// Stops and deletes the guests.
    pub(super) fn end(&self, five: &Five) -> Result<()> {
        for guest in &self.guests {
            *guest.process.lock() = None;
            five.run(guest.home, &["--yes", "system", "stop", "--force", &guest.name])?;
            five.run(guest.home, &["--yes", "system", "delete", "--purge", &guest.name])?;
        }
        Ok(())
    }
}

/// Returns the QEMU processes on this host, with their cgroups.
fn running() -> Vec<(Identity, String)> {
    let machines = process::all().into_iter().filter(|pid| process::name(*pid).starts_with(QEMU));
    let grouped =
        machines.filter_map(|pid| Some((Identity::of(pid)?, fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?)));
    grouped.collect()
}
