//! S4: a voter loses its disk. Another node replaces it, and no data is lost.

use std::fs;

use anyhow::{Context as _, Result};

use super::registers::Registers;
use crate::{
    fixtures::five::{Five, HOST, REPLACED_LIMIT, others},
    membership::joins::come_back,
};

cases! {
    slow {
        a_voter_without_its_disk_is_replaced_and_nothing_is_lost: wiped;
    }
}

fn wiped(five: &Five) -> Result<()> {
    let registers = Registers::declare(five)?;
    // n1 must remain, because the registers belong to it.
    five.hand_over_to(1)?;
    five.run(1, &["cluster", "voters", "3"])?;
    let voters = five.wait_voters(3, None)?;
    let leader = format!("n{}", five.leader()?);
    // The node with the guests' image must remain.
    let is_victim = |name: &&String| **name != leader && **name != format!("n{HOST}");
    let victim = voters.iter().find(is_victim).context("three voters have two followers")?;
    let number: usize = victim.trim_start_matches('n').parse()?;
    registers.beside(|registers| {
        registers.wait_acknowledged(REPLACED_LIMIT)?;
        five.kill(number)?;
        let state = five.member(number).layout.state();
        fs::remove_dir_all(&state).with_context(|| format!("cannot wipe {}", state.display()))?;
        five.wait_voters(3, Some(victim))?;
        registers.wait_acknowledged(REPLACED_LIMIT).map(drop)
    })?;
    five.start_again(number)?;
    let other = others(&[number])[0];
    five.run(other, &["--yes", "node", "remove", victim])?;
    five.run(other, &["cluster", "voters", "5"])?;
    come_back(five, number)?;
    registers.judge()?;
    registers.delete()
}
