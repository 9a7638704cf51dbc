//! S5: an error and a crash at every step of every operation. Afterwards, the node is in the state before the operation
//! or in that after a success. The operation can be repeated, and everything can be deleted.

mod grid;
mod inventory;
mod operations;

use std::{cell::RefCell, collections::BTreeSet, time::Instant};

use acp_dev_testkit::node;
use anyhow::{Result, ensure};

use self::{grid::Fault, operations::Operation};
use crate::fixtures::{
    failpoints::{Failpoints, Mode},
    seed,
    world::World,
};

cases! {
    slow {
        a_fault_in_a_creation_leaves_nothing_behind: |world: &World| every_point_once(world, operations::CREATION);
        a_fault_in_a_start_leaves_nothing_behind: |world: &World| every_point_once(world, operations::STARTS);
        a_fault_in_a_stop_or_deletion_leaves_nothing_behind: |world: &World| every_point_once(world, operations::ENDS);
        a_fault_in_an_image_leaves_nothing_behind: |world: &World| every_point_once(world, operations::IMAGES);
        a_fault_in_a_volume_leaves_nothing_behind: |world: &World| every_point_once(world, operations::VOLUMES);
        a_fault_in_a_network_leaves_nothing_behind: |world: &World| every_point_once(world, operations::NETWORKS);
        every_combination_of_step_and_fault_leaves_nothing_behind: |world: &World| every_fault(world, &operations::ALL, &|_fault| true);
    }
}

/// If an earlier operation has passed a failpoint, one in this number of them is tested again in a later operation.
const REPEATED_EVERY: u64 = 3;

/// Tests every failpoint with an error or a crash at one of its passes. The next seed selects the other kind of
/// failure. Failpoints of several operations are tested in the first one, and in a third of the others, depending on
/// the seed.
fn every_point_once(world: &World, group: &[Operation]) -> Result<()> {
    let seed = seed()?;
    let tried = RefCell::new(BTreeSet::new());
    let is_wanted = |fault: &Fault<'_>| {
        let index = u64::try_from(fault.index).unwrap_or(u64::MAX);
        let is_due = (seed / 4).wrapping_add(index).is_multiple_of(REPEATED_EVERY);
        is_chosen(fault, seed) && (tried.borrow_mut().insert(fault.point.to_owned()) || is_due)
    };
    every_fault(world, &[group], &is_wanted)
}

fn is_chosen(fault: &Fault<'_>, seed: u64) -> bool {
    let index = u64::try_from(fault.index).unwrap_or(u64::MAX);
    let mode = if index.wrapping_add(seed).is_multiple_of(2) { Mode::Error } else { Mode::Kill };
    let passes = u64::try_from(fault.passes).unwrap_or(1).max(1);
    let pass = 1 + (seed / 2).wrapping_add(index) % passes;
    fault.mode == mode && u64::try_from(fault.pass) == Ok(pass)
}

/// Tests these operations with every selected failure, and reports all problems. The complete grid takes many
/// minutes.
fn every_fault(world: &World, groups: &[&[Operation]], is_wanted: &dyn Fn(&Fault<'_>) -> bool) -> Result<()> {
    let file = operations::file(world)?;
    world.node.run(&["image", "import", operations::IMAGE, &file])?;
    // The first system creates resources that all systems share.
    grid::all(world, operations::FIRST_LIFE, &file)?;
    let points = Failpoints::open(world.node.layout())?;
    let (mut acted, mut wrong) = (0, Vec::new());
    for operation in groups.iter().copied().flatten() {
        let started = Instant::now();
        let (count, found) = grid::run(world, &points, operation, is_wanted)
            .unwrap_or_else(|error| (0, vec![format!("{}: {error:#}", operation.name)]));
        let seconds = started.elapsed().as_secs_f64();
        println!("    {}: {count} faults acted, {} left something ({seconds:.1} s)", operation.name, found.len());
        found.iter().for_each(|what| println!("        {what}"));
        acted += count;
        wrong.extend(found);
    }
    drop(points);
    world.node.run(&["--yes", "image", "delete", operations::IMAGE])?;
    operations::remove_file(world)?;
    node::wait_ready(world.node.layout())?;
    ensure!(wrong.is_empty(), "{} of {acted} faults:\n    {}", wrong.len(), wrong.join("\n    "));
    ensure!(acted > 0, "no fault was wanted");
    Ok(())
}
