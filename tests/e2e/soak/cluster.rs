//! Soak test of a cluster with five nodes: clients create and delete objects through any node, guests run continuously,
//! and daemons, nodes and the network fail, all controlled by one seed. The complete state is compared regularly and at
//! the end. As on a single node, the exact timing varies.
//!
//! **Invariants**: an object exists from the confirmation of its creation until the confirmation of its deletion, and
//! no other objects exist; no guest ends without a cause, and none runs twice at any moment; at each comparison, all
//! nodes have the same state.

mod faults;
mod guests;
mod replicas;
mod sites;
mod specs;

use std::{
    collections::BTreeSet,
    sync::{MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use acp_base::Mutex;
use acp_dev_testkit::{node, wait_for};
use anyhow::{Context as _, Result, bail};

use self::{
    faults::{ActiveFaults, InjectedFault},
    guests::Guests,
    sites::Sites,
    specs::Specs,
};
use super::{
    Plan,
    load::{self, NodeAccess, Shared},
    look,
    model::{Kind, Model},
    report, verify,
};
use crate::fixtures::{
    cluster::plan_with,
    five::{Five, NODES},
    host::Release,
    random::Random,
    run_in,
};

cases! {
    slow {
        a_cluster_survives_the_faults_of_seed_1: seed_1;
        a_cluster_survives_ten_minutes_of_faults: with_release_programs;
    }
}

/// Duration of the failures in a short and in a long run, without preparation, comparisons and cleanup.
const SHORT: Duration = Duration::from_secs(20);
const LONG: Duration = Duration::from_secs(10 * 60);
/// Number of failures between two complete comparisons.
const FAULTS_PER_LOOK: u64 = 20;
/// Time limit until all nodes have the same state, without failures and changes.
const AGREE_LIMIT: Duration = Duration::from_secs(90);
/// Maximum pause between two failures, in milliseconds.
const BETWEEN_MS_MAX: u64 = 2_500;
/// Interval of progress messages.
const PROGRESS_EVERY: Duration = Duration::from_secs(30);

/// Numbers of the random streams: the conductor's, followed by those of the clients, and those of the clients that
/// write specs.
const CONDUCTOR: u64 = 0;
const SPECS_FROM: u64 = 100;

fn seed_1(five: &Five) -> Result<()> {
    run(five, Plan { time: SHORT, seed: 1 }, &Sites::few(), &report).map(drop)
}

fn with_release_programs(release: &Release) -> Result<()> {
    run_in(Five::start_with(|dir| plan_with(dir, 5, &release.bin))?, |five| {
        run(five, Plan::random(LONG)?, &Sites::all(), &report).map(|table| report(&table))
    })
}

/// State that all threads share.
struct Soak<'a> {
    five: &'a Five,
    sites: &'a Sites,
    shared: Shared,
    guests: Guests,
    specs: Specs,
    /// Clients' systems whose guests were ended by a failure since the last complete comparison.
    hurt: Mutex<BTreeSet<String>>,
    /// Duration of the longest comparison, and number of comparisons.
    agreed: Mutex<(Duration, u64)>,
}

/// Runs the soak test and returns the final table. An error contains the violation and the last events.
fn run(five: &Five, plan: Plan, sites: &Sites, say: &dyn Fn(&str)) -> Result<String> {
    let soak = Soak::prepare(five, sites)?;
    let result = soak.conduct(plan, say);
    let result = match (result, soak.shared.journal.defects()) {
        (result, None) => result,
        (Ok(()), Some(defects)) => Err(anyhow::anyhow!("{defects}")),
        (Err(error), Some(defects)) => Err(error.context(defects)),
    };
    match result.and_then(|()| soak.end()) {
        Ok(()) => Ok(soak.summary(plan)),
        Err(error) => bail!("seed {}: {error:#}\n    last events:{}", plan.seed, soak.shared.journal.time_line()),
    }
}

impl<'a> Soak<'a> {
    fn prepare(five: &'a Five, sites: &'a Sites) -> Result<Self> {
        let disk = sites.equip(five)?;
        let model = |client: usize| Model { is_starting: client == 0, rest: specs::REST, ..Model::new(client, None) };
        let soak = Self {
            five,
            sites,
            shared: Shared::new(disk, (0..sites.clients.len()).map(model)),
            guests: Guests::start(five, &sites.guests)?,
            specs: Specs::new(),
            hurt: Mutex::default(),
            agreed: Mutex::default(),
        };
        soak.agree().context("before the first fault")?;
        Ok(soak)
    }

    /// Records that a node is about to lose power, so its guests will end.
    fn excuse(&self, number: usize) {
        self.guests.excuse(number);
        let at_home = self.sites.clients.iter().enumerate().filter(|(_, home)| **home == number);
        for (client, _home) in at_home {
            let names = Model::new(client, None).items.into_iter().filter(|item| item.kind == Kind::System);
            self.hurt.lock().extend(names.map(|item| item.name));
        }
    }

    fn conduct(&self, plan: Plan, say: &dyn Fn(&str)) -> Result<()> {
        let entries: Vec<_> = NODES.map(|number| self.five.member(number).layout.clone()).to_vec();
        thread::scope(|scope| {
            for (client, home) in self.sites.clients.iter().enumerate() {
                let random = Random::stream(plan.seed, u64::try_from(client).unwrap_or_default() + 1);
                let door = NodeAccess::any(&self.five.member(*home).layout, format!("n{home}"), entries.clone());
                scope.spawn(move || load::work(&door, &self.shared, client, random));
            }
            for client in 0..specs::CLIENTS {
                let random = Random::stream(plan.seed, SPECS_FROM + u64::try_from(client).unwrap_or_default());
                scope.spawn(move || self.specs.work(self.five, &self.shared, client, random));
            }
            scope.spawn(|| self.guests.watch(&self.shared.journal, &self.shared.stop));
            let mut standing = ActiveFaults::default();
            let result = self.break_things(plan, &mut standing, say);
            self.shared.stop.end();
            // Clients can only complete their last operations if a node responds.
            result.and(standing.end_all(self))
        })
    }

    fn break_things(&self, plan: Plan, standing: &mut ActiveFaults, say: &dyn Fn(&str)) -> Result<()> {
        let mut random = Random::stream(plan.seed, CONDUCTOR);
        let journal = &self.shared.journal;
        let began = Instant::now();
        let (mut said, mut looked) = (began, 0);
        while began.elapsed() < plan.time {
            standing.end_due(self)?;
            self.strike(standing, &mut random, say)?;
            if let Some(defects) = journal.defects() {
                bail!("{defects}");
            }
            if journal.faults() >= looked + FAULTS_PER_LOOK {
                looked = journal.faults();
                standing.end_all(self)?;
                self.agree()?;
            }
            if said.elapsed() >= PROGRESS_EVERY {
                said = Instant::now();
                say(&self.progress());
            }
            self.shared.stop.wait_for_end(Duration::from_millis(random.below(BETWEEN_MS_MAX)));
        }
        standing.end_all(self)?;
        self.agree()
    }

    fn strike(&self, standing: &mut ActiveFaults, random: &mut Random, say: &dyn Fn(&str)) -> Result<()> {
        let journal = &self.shared.journal;
        let InjectedFault { kind, hit } = standing.strike(self, random)?;
        if let Some(hit) = hit {
            journal.fault(kind, Duration::ZERO);
            journal.note(&format!("fault {kind}: {hit}"));
            say(&format!("{:8.2} s  fault {:>3}  {kind}: {hit}", journal.elapsed().as_secs_f64(), journal.faults()));
        }
        Ok(())
    }

    /// Pauses all clients, waits until all nodes have the same state, and updates the uncertain entries of the models.
    /// There are no failures at this time.
    fn agree(&self) -> Result<()> {
        let began = Instant::now();
        // While clients work, some network or system is always starting.
        let pause = self.shared.gate.write().unwrap_or_else(PoisonError::into_inner);
        for number in NODES {
            node::wait_recovered(&self.five.member(number).layout).with_context(|| format!("n{number}"))?;
        }
        let mut models: Vec<MutexGuard<'_, Model>> = self.shared.models.iter().map(|model| model.lock()).collect();
        let hurt = self.hurt.lock().clone();
        self.five.wait_agreed()?;
        wait_for("everything to agree", AGREE_LIMIT, || {
            let found = self.differences(&models, &hurt).map_err(|error| format!("{error:#}"))?;
            if found.is_empty() { Ok(()) } else { Err(found.join("\n    ")) }
        })?;
        for (client, home) in self.sites.clients.iter().enumerate() {
            let objects = look::objects(&self.five.member(*home).layout)?;
            verify::learn(&objects, std::iter::once(&mut *models[client]));
        }
        self.specs.learn(self.five)?;
        self.hurt.lock().clear();
        let took = began.elapsed();
        let mut agreed = self.agreed.lock();
        *agreed = (agreed.0.max(took), agreed.1 + 1);
        self.shared.journal.note(&format!("everything agrees ({:.2} s)", took.as_secs_f64()));
        drop((agreed, pause));
        Ok(())
    }

    /// Returns the differences between the guests, the confirmed operations and the state of the nodes.
    fn differences(&self, models: &[MutexGuard<'_, Model>], hurt: &BTreeSet<String>) -> Result<Vec<String>> {
        let mut found = self.guests.differences(self.five)?;
        found.extend(self.specs.differences(self.five)?);
        found.extend(self.contradictions(models, hurt)?);
        Ok(found)
    }

    /// Returns the differences between nodes, and between a node and its host.
    fn contradictions(&self, models: &[MutexGuard<'_, Model>], hurt: &BTreeSet<String>) -> Result<Vec<String>> {
        let mut found = replicas::differences(self.five)?;
        let all: Vec<&Model> = models.iter().map(|model| &**model).collect();
        for number in NODES {
            let layout = &self.five.member(number).layout;
            let homes = self.sites.clients.iter().zip(models).filter(|(home, _)| **home == number);
            let own = homes.map(|(_, model)| &**model);
            let objects = sites::at_home(look::objects(layout)?, number);
            let wrong = verify::differences(layout, objects, own, &all, hurt).with_context(|| format!("n{number}"))?;
            found.extend(wrong.into_iter().map(|what| format!("n{number}: {what}")));
        }
        Ok(found)
    }

    fn progress(&self) -> String {
        let journal = &self.shared.journal;
        let (longest, comparisons) = *self.agreed.lock();
        format!(
            "{:>5.0} s: {} faults, {} operations, {comparisons} times all agreed, at most {:.1} s after the faults ended, {}",
            journal.elapsed().as_secs_f64(),
            journal.faults(),
            journal.operations(),
            longest.as_secs_f64(),
            self.guests.seen(),
        )
    }

    /// Waits until pending operations without a known result have ended, and updates the models. No client sends
    /// requests at this time.
    fn settle(&self) -> Result<()> {
        let is_unclear = |model: &Mutex<Model>| {
            let model = model.lock();
            model.items.iter().any(|item| model.is_resting(item))
        };
        if self.shared.models.iter().any(is_unclear) {
            thread::park_timeout(specs::REST);
        }
        for (model, home) in self.shared.models.iter().zip(&self.sites.clients) {
            let objects = look::objects(&self.five.member(*home).layout)?;
            verify::learn(&objects, std::iter::once(&mut *model.lock()));
        }
        Ok(())
    }

    /// Deletes everything, and checks that nothing remains.
    fn end(&self) -> Result<()> {
        self.settle()?;
        for (client, model) in self.shared.models.iter().enumerate() {
            load::delete_all(&self.five.member(self.sites.clients[client]).layout, &mut model.lock())?;
        }
        self.specs.delete(self.five)?;
        self.guests.end(self.five)?;
        wait_for("nothing to be left", AGREE_LIMIT, || {
            let mut left = self.contradictions(&[], &BTreeSet::new()).map_err(|error| format!("{error:#}"))?;
            for number in NODES {
                let found = verify::leftovers(&self.five.member(number).layout);
                left.extend(found.map_err(|error| format!("{error:#}"))?);
            }
            if left.is_empty() { Ok(()) } else { Err(left.join("\n    ")) }
        })?;
        self.five.wait_agreed()
    }

    fn summary(&self, plan: Plan) -> String {
        format!(
            "{}\nseed {}: {}: nothing lost, nothing twice, nothing left",
            self.shared.journal.tables(),
            plan.seed,
            self.progress().trim_start(),
        )
    }
}
