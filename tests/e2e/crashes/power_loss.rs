//! S4: loss of power.
//!
//! Three tests check the same promise. In the first, every process of the node is killed at once and the node is
//! started again, with and without the state of the kernel. In the second, the system calls before each confirmation
//! are traced. In the third, a node in a virtual machine is killed under load, together with its page cache.

mod everything;
mod left;
mod traced;

use acp_dev_testkit::power_loss::{Plan, power_loss};
use anyhow::{Result, ensure};

use crate::fixtures::{
    host::{Directory, Programs},
    seed, times,
    world::{World, debug_programs},
};

cases! {
    alone {
        virtual_machines_lose_power_under_load_and_nothing_is_lost: machines;
    }
}

/// Number of simultaneous machines, one for each of two processors.
const MACHINES: u64 = 2;
/// Number of power losses of each machine.
const ROUNDS: u32 = 2;
/// The program that sends requests inside a machine. It is not among the programs of a node.
const LOAD: &str = "acp-dev-load";

fn machines(programs: &Programs) -> Result<()> {
    let (seed, dir, image) = (seed()?, Directory::closed("power")?, World::image_path());
    let rounds = ROUNDS * times()?;
    std::fs::copy(debug_programs().join(LOAD), programs.bin.join(LOAD))?;
    let one = |number: u64| -> Result<u64> {
        let plan = Plan { rounds, seed: seed.wrapping_add(number), systems: 0 };
        let summary = power_loss(&dir.0.join(number.to_string()), &programs.bin, &image, plan)?;
        Ok(summary.acknowledged)
    };
    let ends: Vec<Result<u64>> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..MACHINES).map(|number| scope.spawn(move || one(number))).collect();
        threads.into_iter().map(|thread| thread.join().expect("it does not panic")).collect()
    });
    for end in ends {
        ensure!(end? > 0, "nothing was acknowledged");
    }
    Ok(())
}
