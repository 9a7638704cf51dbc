//! Guest that only serves a web page. The page is requested continuously, and the guest's process must survive every
//! failure except a loss of power.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use acp_base::Mutex;
use acp_dev_testkit::{process::Identity, wait_for};
use anyhow::{Context as _, Result};

use super::{ask::must, journal::Journal, stop::Stop};
use crate::fixtures::world::{BOOT_LIMIT, LIMIT, World};

/// Name of its system and of its network, which no failure affects directly.
pub(super) const NAME: &str = "soak-witness";
/// Address of that network.
const ADDRESS: &str = "10.89.0.1/24";
/// Interval of the requests.
const INTERVAL: Duration = Duration::from_millis(250);
/// Maximum time without an answer. The guest is emulated on a loaded machine, and TCP waits a second or more before it
/// repeats lost packets.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Results of the requests.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WitnessReport {
    pub(super) pages: u64,
    pub(super) longest: Duration,
}

/// Guest with its web page.
#[derive(Debug)]
pub(super) struct Witness {
    address: IpAddr,
    /// Its process; `None` while it may be missing.
    process: Mutex<Option<Identity>>,
    watched: Mutex<WitnessReport>,
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

impl Witness {
    /// Creates the guest and waits for its page.
    pub(super) fn make(world: &World) -> Result<Self> {
        must(world.node.layout(), &words(&format!("network create {NAME} --address {ADDRESS}")))?;
        must(world.node.layout(), &words(&format!("system create {NAME} --image demo --network {NAME}")))?;
        let spec = world.show(NAME)?.spec;
        let address = spec["nics"][NAME]["address"].as_str().context("the witness has no address")?.parse()?;
        let witness = Self { address, process: Mutex::default(), watched: Mutex::default() };
        witness.start(world)?;
        Ok(witness)
    }

    /// Starts the guest, also after a loss of power, and waits for its page.
    pub(super) fn start(&self, world: &World) -> Result<()> {
        must(world.node.layout(), &words(&format!("system start {NAME}")))?;
        let pid =
            world.wait_state(NAME, "running", LIMIT)?["pid"].as_i64().context("a running system has a process")?;
        let process = Identity::of(i32::try_from(pid)?).context("the witness has ended")?;
        wait_for("the page of the witness", BOOT_LIMIT, || {
            let console = || world.console(NAME).unwrap_or_else(|error| format!("{error:#}"));
            self.page(world).map_err(|error| format!("{error:#}\n{}", console()))
        })?;
        *self.process.lock() = Some(process);
        Ok(())
    }

    /// Records that the guest may be missing from now on.
    pub(super) fn excuse(&self) {
        *self.process.lock() = None;
    }

    fn page(&self, world: &World) -> Result<()> {
        let page = world.page(self.address)?;
        page.contains(&format!("<h1>{NAME}</h1>")).then_some(()).context(page)
    }

    /// Returns the results so far.
    pub(super) fn watched(&self) -> WitnessReport {
        *self.watched.lock()
    }

    /// Requests the page until the soak test ends.
    pub(super) fn watch(&self, world: &World, journal: &Journal, stop: &Stop) {
        let mut heard = Instant::now();
        while !stop.wait_for_end(INTERVAL) {
            let before = *self.process.lock();
            let answer = self.page(world);
            // The guest was starting or stopping during the request, so the result does not count.
            let Some(process) = before.filter(|process| *self.process.lock() == Some(*process)) else {
                heard = Instant::now();
                continue;
            };
            let silence = heard.elapsed();
            if answer.is_ok() {
                heard = Instant::now();
                self.heard(silence);
            } else if silence > SILENCE_MAX || !process.is_alive() {
                let is = if process.is_alive() { "is running, but does not respond" } else { "has died" };
                journal.defect(format!("the witness {is}: {answer:?} after {:.1} s", silence.as_secs_f64()));
                return stop.end();
            }
        }
    }

    fn heard(&self, silence: Duration) {
        let mut watched = self.watched.lock();
        watched.pages += 1;
        watched.longest = watched.longest.max(silence);
    }

    /// Deletes the guest.
    pub(super) fn end(&self, world: &World) -> Result<()> {
        self.excuse();
        for line in ["system stop --force NAME", "system delete --purge NAME", "network delete NAME"] {
            must(world.node.layout(), &words(&format!("--yes {}", line.replace("NAME", NAME))))?;
        }
        Ok(())
    }
}
