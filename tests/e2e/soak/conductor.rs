//! Soak test of one node: runs clients, witness and failures at the same time, with a complete comparison regularly and
//! at the end.

use std::{
    collections::BTreeSet,
    fs,
    sync::{MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use acp_base::Mutex;
use acp_dev_testkit::{node, wait_for};
use anyhow::{Context as _, Result, bail, ensure};

use super::{
    Plan, failpoints,
    faults::{Fault, Mix},
    load::{self, NodeAccess, Shared},
    look,
    model::{Kind, Model},
    tight::{self, SmallFileSystem},
    verify,
    witness::Witness,
};
use crate::fixtures::{random::Random, world::World};

/// Number of failures between two complete comparisons.
const FAULTS_PER_LOOK: u64 = 20;
/// Time limit until the state is consistent, without changes by clients. Cleanup is retried after at most 30 s.
const AGREE_LIMIT: Duration = Duration::from_secs(90);
/// Maximum number of operations between two failures.
const OPERATIONS_BETWEEN: u64 = 6;
/// Maximum pause between two failures if operations do not end.
const BETWEEN_MAX: Duration = Duration::from_secs(2);
/// Interval of progress messages.
const PROGRESS_EVERY: Duration = Duration::from_secs(30);
/// Maximum number of additional descriptors of a daemon at the end, for open connections of others.
const DESCRIPTORS_GROWTH_MAX: usize = 24;
/// Maximum growth of a daemon in bytes, for memory that the allocator keeps.
const MEMORY_GROWTH_MAX: u64 = 32 << 20;

/// Size of the image that clients import.
const DISK_BYTES: usize = 1 << 20;

/// Number of the conductor's random stream. Those of the clients start at 1.
const CONDUCTOR: u64 = 0;

/// State that all threads share.
pub(super) struct Soak<'a> {
    pub(super) world: &'a World,
    pub(super) shared: Shared,
    pub(super) witness: Witness,
    pub(super) tight: SmallFileSystem,
    mix: Mix,
    /// Systems whose guests were ended by a failure since the last complete comparison.
    hurt: Mutex<BTreeSet<String>>,
    /// Last known index of the log.
    index: Mutex<u64>,
    longest_agreement: Mutex<Duration>,
    failpoints_fired: Mutex<u64>,
}

/// Runs the soak test and returns the final table. An error contains the violation and the last events.
pub(super) fn run(world: &World, plan: Plan, mix: Mix, say: &dyn Fn(&str)) -> Result<String> {
    let soak = Soak::prepare(world, mix)?;
    let before = verify::footprint(world.node.layout())?;
    let result = soak.conduct(plan, say);
    let result = match (result, soak.shared.journal.defects()) {
        (result, None) => result,
        (Ok(()), Some(defects)) => Err(anyhow::anyhow!("{defects}")),
        (Err(error), Some(defects)) => Err(error.context(defects)),
    };
    let ended = result.and_then(|()| soak.end(&before));
    match ended {
        Ok(footprint) => Ok(soak.summary(plan, &footprint)),
        Err(error) => bail!("seed {}: {error:#}\n    last events:{}", plan.seed, soak.shared.journal.time_line()),
    }
}

impl<'a> Soak<'a> {
    fn prepare(world: &'a World, mix: Mix) -> Result<Self> {
        failpoints::trace(world)?;
        let disk = world.scratch("soak")?.join("disk.raw");
        fs::write(&disk, boot_disk())?;
        let disk = disk.to_str().context("a path without strange characters")?.to_owned();
        let tight = SmallFileSystem::make(world)?;
        let soak = Self {
            world,
            mix,
            witness: Witness::make(world)?,
            tight,
            shared: Shared::new(disk, (0..load::CLIENTS).map(|client| Model::new(client, Some(tight::POOL)))),
            hurt: Mutex::default(),
            index: Mutex::default(),
            longest_agreement: Mutex::default(),
            failpoints_fired: Mutex::default(),
        };
        soak.agree().context("before the first fault")?;
        Ok(soak)
    }

    /// Records that a failure has ended this system's guest.
    pub(super) fn hurt(&self, name: &str) {
        self.hurt.lock().insert(name.to_owned());
    }

    /// Records that a failure may have ended the guest of any system.
    pub(super) fn hurt_all(&self) {
        for client in 0..load::CLIENTS {
            let names = Model::new(client, None).items.into_iter().filter(|item| item.kind == Kind::System);
            names.for_each(|item| self.hurt(&item.name));
        }
    }

    /// Deactivates all failpoints, and records those that have acted.
    pub(super) fn disarm(&self) -> Result<()> {
        for point in failpoints::disarm(self.world)? {
            self.shared.journal.note(&format!("failpoint {point} has acted"));
            *self.failpoints_fired.lock() += 1;
        }
        Ok(())
    }

    fn conduct(&self, plan: Plan, say: &dyn Fn(&str)) -> Result<()> {
        thread::scope(|scope| {
            for client in 0..load::CLIENTS {
                let random = Random::stream(plan.seed, u64::try_from(client).unwrap_or_default() + 1);
                let door = NodeAccess::own(self.world.node.layout());
                scope.spawn(move || load::work(&door, &self.shared, client, random));
            }
            scope.spawn(|| self.witness.watch(self.world, &self.shared.journal, &self.shared.stop));
            let result = self.break_things(plan, say);
            self.shared.stop.end();
            result
        })
    }

    fn break_things(&self, plan: Plan, say: &dyn Fn(&str)) -> Result<()> {
        let mut random = Random::stream(plan.seed, CONDUCTOR);
        let journal = &self.shared.journal;
        let began = Instant::now();
        let (mut said, mut looked) = (began, 0);
        while began.elapsed() < plan.time {
            self.strike(&mut random)?;
            if let Some(defects) = journal.defects() {
                bail!("{defects}");
            }
            if journal.faults() >= looked + FAULTS_PER_LOOK {
                looked = journal.faults();
                self.agree()?;
            }
            if said.elapsed() >= PROGRESS_EVERY {
                said = Instant::now();
                say(&self.progress());
            }
            self.let_pass(random.below(OPERATIONS_BETWEEN));
        }
        self.agree()
    }

    fn strike(&self, random: &mut Random) -> Result<()> {
        let has_failpoints = !failpoints::known(self.world).is_empty();
        let fault = Fault::draw(random, has_failpoints, self.mix);
        let journal = &self.shared.journal;
        journal.note(&format!("fault {fault:?} ..."));
        let began = Instant::now();
        let hit = fault.strike(self, random).with_context(|| format!("{fault:?}"))?;
        if let Some(hit) = hit {
            journal.fault(&format!("{fault:?}"), began.elapsed());
            journal.note(&format!("fault {fault:?}: {hit} ({:.2} s)", began.elapsed().as_secs_f64()));
        }
        Ok(())
    }

    /// Waits until this number of operations has ended.
    fn let_pass(&self, operations: u64) {
        let (target, began) = (self.shared.journal.operations() + operations, Instant::now());
        while self.shared.journal.operations() < target && began.elapsed() < BETWEEN_MAX {
            if self.shared.stop.wait_for_end(Duration::from_millis(20)) {
                return;
            }
        }
    }

    /// Pauses all clients, waits until the state is consistent, and updates the uncertain entries of the models.
    fn agree(&self) -> Result<()> {
        let pause = self.shared.gate.write().unwrap_or_else(PoisonError::into_inner);
        let mut models: Vec<MutexGuard<'_, Model>> = self.shared.models.iter().map(|model| model.lock()).collect();
        self.disarm()?;
        let began = Instant::now();
        // A daemon reports a failure that was caused three times for up to half an hour.
        node::wait_recovered(self.world.node.layout())?;
        let hurt = self.hurt.lock().clone();
        let layout = self.world.node.layout();
        let differences = |models: &[MutexGuard<'_, Model>]| {
            verify::differences(layout, look::objects(layout)?, models.iter().map(|model| &**model), &[], &hurt)
        };
        wait_for("everything to agree", AGREE_LIMIT, || match differences(&models) {
            Ok(found) if found.is_empty() => Ok(()),
            Ok(found) => Err(found.join("\n    ")),
            Err(error) => Err(format!("{error:#}")),
        })?;
        verify::learn(&look::objects(layout)?, models.iter_mut().map(|model| &mut **model));
        self.check_log()?;
        self.hurt.lock().clear();
        let took = began.elapsed();
        let mut longest = self.longest_agreement.lock();
        *longest = longest.max(took);
        self.shared.journal.note(&format!("everything agrees ({:.2} s)", took.as_secs_f64()));
        drop(longest);
        drop(pause);
        Ok(())
    }

    fn check_log(&self) -> Result<()> {
        let mut index = self.index.lock();
        *index = verify::log(self.world.node.layout(), *index).map_err(anyhow::Error::msg)?;
        Ok(())
    }

    fn progress(&self) -> String {
        let (journal, watched) = (&self.shared.journal, self.witness.watched());
        format!(
            "{:>5.0} s: {} faults, {} failpoints have acted, {} operations, {} pages of the witness, at most {:.1} s apart",
            journal.elapsed().as_secs_f64(),
            journal.faults(),
            *self.failpoints_fired.lock(),
            journal.operations(),
            watched.pages,
            watched.longest.as_secs_f64(),
        )
    }

    /// Deletes everything, and checks that nothing remains. Returns the growth of the daemons.
    fn end(&self, before: &std::collections::BTreeMap<String, (usize, u64)>) -> Result<String> {
        for model in &self.shared.models {
            load::delete_all(self.world.node.layout(), &mut model.lock())?;
        }
        self.witness.end(self.world)?;
        SmallFileSystem::end(self.world)?;
        let layout = self.world.node.layout();
        wait_for("nothing to be left", AGREE_LIMIT, || {
            let left = verify::leftovers(layout).map_err(|error| format!("{error:#}"))?;
            let found = look::objects(layout)
                .and_then(|objects| verify::differences(layout, objects, std::iter::empty(), &[], &BTreeSet::new()))
                .map_err(|error| format!("{error:#}"))?;
            if found.is_empty() && left.is_empty() { Ok(()) } else { Err([found, left].concat().join("\n    ")) }
        })?;
        self.check_log()?;
        failpoints::end(self.world)?;
        let fired = *self.failpoints_fired.lock();
        ensure!(self.mix != Mix::Failpoints || fired > 0, "no failpoint has acted");
        growth(before, &verify::footprint(self.world.node.layout())?)
    }

    fn summary(&self, plan: Plan, growth: &str) -> String {
        let longest = self.longest_agreement.lock().as_secs_f64();
        format!(
            "{}\n{growth}\nseed {}: {}; all agreed at most {longest:.1} s after the load paused: nothing lost, nothing left",
            self.shared.journal.tables(),
            plan.seed,
            self.progress().trim_start(),
        )
    }
}

/// Returns a disk that is recognised as such: it contains only the mark of a boot sector.
pub(super) fn boot_disk() -> Vec<u8> {
    let mut disk = vec![0; DISK_BYTES];
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    disk
}

type Footprint = std::collections::BTreeMap<String, (usize, u64)>;

fn growth(before: &Footprint, after: &Footprint) -> Result<String> {
    let mut text = format!("{:<28} {:>11} {:>20}\n", "daemon", "descriptors", "memory");
    for (noun, (descriptors, bytes)) in after {
        let (first_descriptors, first_bytes) = before.get(noun).copied().unwrap_or_default();
        let mib = |bytes: u64| bytes >> 20;
        text.push_str(&format!(
            "{noun:<28} {first_descriptors:>4} -> {descriptors:>3} {:>7} -> {:>3} MiB\n",
            mib(first_bytes),
            mib(*bytes)
        ));
        ensure!(
            *descriptors <= first_descriptors + DESCRIPTORS_GROWTH_MAX && *bytes <= first_bytes + MEMORY_GROWTH_MAX,
            "{noun} grew from {first_descriptors} descriptors and {first_bytes} bytes to {descriptors} and {bytes}"
        );
    }
    Ok(text)
}
