//! Test with repeated power failures: a node in a virtual machine loses its power under load. See
//! [`crate::load`] and [`crate::ledger`].

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};

use crate::{
    ledger::{Ledger, Line},
    node_vm::{Machine, RunningMachine},
    wait_for,
};

/// Time limit for booting the machine and for the audit, on an emulated processor next to other load.
const AUDIT_LIMIT: Duration = Duration::from_secs(120);
/// Time limit for the confirmed changes of one life.
const LOAD_LIMIT: Duration = Duration::from_secs(60);
/// Number of confirmed changes before the power failure: the minimum, and the size of the random addition.
const ACKNOWLEDGED: (u64, u64) = (10, 40);

/// Result of a test.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    /// Number of confirmed changes in all lives. All were found again.
    pub acknowledged: u64,
    /// Duration of the test.
    pub took: Duration,
}

/// Configuration of a test.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Number of power failures.
    pub rounds: u32,
    /// Seed for the random times of the power failures.
    pub seed: u64,
    /// Number of clients that create systems. If it is 0, the node runs no hypervisor, which would take seconds to
    /// start on an emulated processor.
    pub systems: u32,
}

/// Runs the test: cuts the power repeatedly while several clients are working, and boots once more at the end. The
/// error contains lost changes or leftovers, and the seed.
pub fn power_loss(dir: &Path, bin: &Path, demo: &Path, plan: Plan) -> Result<Summary> {
    let Plan { rounds, seed, systems } = plan;
    let started = Instant::now();
    let machine = Machine::build(dir, bin, demo)?;
    let mut ledger = Ledger::default();
    let mut random = seed;
    for life in 0..=rounds {
        let of = || format!("life {life} of {rounds}, seed {seed}");
        let mut running = machine.boot(life, systems)?;
        audit(&mut running, &mut ledger).with_context(of)?;
        if life < rounds {
            let goal = ledger.acknowledged() + ACKNOWLEDGED.0 + next(&mut random) % ACKNOWLEDGED.1;
            wait_acknowledged(&mut running, &mut ledger, goal).with_context(of)?;
        }
        running.kill()?.into_iter().for_each(|line| ledger.note(line));
    }
    Ok(Summary { acknowledged: ledger.acknowledged(), took: started.elapsed() })
}

/// Waits for the audit, and compares its results with the confirmed changes.
fn audit(running: &mut RunningMachine, ledger: &mut Ledger) -> Result<()> {
    let mut is_audited = false;
    wait_for("the machine to say what is there", AUDIT_LIMIT, || {
        for line in running.lines().map_err(|error| format!("{error:#}"))? {
            is_audited |= line == Line::Audited || matches!(line, Line::Wrong(_));
            ledger.note(line);
        }
        let state = || format!("its console ends: {}", running.console());
        if is_audited { Ok(()) } else { Err(state()) }
    })?;
    let differences = ledger.settle();
    ensure!(differences.is_empty(), "{}", differences.join("; "));
    Ok(())
}

fn wait_acknowledged(running: &mut RunningMachine, ledger: &mut Ledger, goal: u64) -> Result<()> {
    wait_for(&format!("{goal} acknowledgements"), LOAD_LIMIT, || {
        running.lines().map_err(|error| format!("{error:#}"))?.into_iter().for_each(|line| ledger.note(line));
        let notes: Vec<&str> = ledger.notes().collect();
        if ledger.acknowledged() >= goal {
            Ok(())
        } else {
            Err(format!("{}; {}", ledger.acknowledged(), notes.join("; ")))
        }
    })?;
    if running.has_ended()? { bail!("the machine ended by itself: {}", running.console()) } else { Ok(()) }
}

/// Returns the next random number (SplitMix64).
fn next(seed: &mut u64) -> u64 {
    *seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*seed ^ (*seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
