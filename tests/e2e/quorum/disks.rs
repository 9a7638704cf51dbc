//! S4: a voter's disk is full or has corrupt data. The voter reports this, the others continue, and it votes again
//! after the repair that its message describes.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use acp_dev_testkit::{
    mount::{Mount, copy},
    wait_for,
};
use anyhow::{Context as _, Result, ensure};

use super::{partitions::wait_writes, registers::Registers};
use crate::fixtures::five::{FAILOVER_LIMIT, Five, HOST, LIMIT, others};

cases! {
    slow {
        a_leader_with_a_full_disk_steps_down_and_recovers: full;
        a_voter_with_a_damaged_log_reports_it_and_can_be_repaired: damaged;
    }
}

/// Size of a voter's disk. The log fits, and the disk can be filled quickly.
const DISK: &str = "48m";
/// Maximum time until a voter votes again after its log was moved away. It counts as offline after 10 s.
const ANEW_LIMIT: Duration = Duration::from_secs(40);

/// Returns the hub's directory of a node.
fn place(five: &Five, number: usize) -> PathBuf {
    five.member(number).layout.state().join("hub")
}

fn full(five: &Five) -> Result<()> {
    let victim = others(&[five.leader()?, HOST])[0];
    let disk = give_disk(five, victim)?;
    let drilled = without_room(five, victim, &disk);
    let restored = take_disk(five, victim, disk);
    drilled.and(restored)
}

/// Moves the hub's directory to a separate disk.
fn give_disk(five: &Five, number: usize) -> Result<Mount> {
    let place = place(five, number);
    let aside = place.with_extension("aside");
    five.run(number, &["service", "stop", "hub"])?;
    fs::rename(&place, &aside)?;
    let disk = Mount::small(&place, DISK)?;
    copy(&aside, &place)?;
    fs::remove_dir_all(&aside)?;
    five.run(number, &["service", "start", "hub"])?;
    Ok(disk)
}

/// Moves it back to the shared disk.
fn take_disk(five: &Five, number: usize, disk: Mount) -> Result<()> {
    let place = place(five, number);
    let aside = place.with_extension("aside");
    five.run(number, &["service", "stop", "hub"])?;
    copy(&place, &aside)?;
    disk.end()?;
    fs::remove_dir(&place)?;
    fs::rename(&aside, &place)?;
    five.run(number, &["service", "start", "hub"])?;
    wait_votes(five, number, LIMIT)
}

fn without_room(five: &Five, victim: usize, disk: &Mount) -> Result<()> {
    wait_votes(five, victim, LIMIT)?;
    five.hand_over_to(victim)?;
    let daemon = five.unit(victim, "hub")?;
    let registers = Registers::declare(five)?;
    let filler = disk.fill()?;
    registers.beside(|registers| {
        let lacks = format!("there is no room left on the file system of {}", disk.path.display());
        wait_for("the voter with the full disk to report it", LIMIT, || {
            let said = five.quorum(victim).map_err(|error| format!("{error:#}"))?.degraded;
            if said.contains(&lacks) { Ok(()) } else { Err(said) }
        })?;
        let took = registers.wait_acknowledged(LIMIT)?;
        ensure!(took <= FAILOVER_LIMIT, "the others went on after {took:?}");
        wait_writes(five, victim, LIMIT).context("through the node whose hub is of no use")?;
        let said = five.acpctl(victim, &["status"])?;
        ensure!(said.stdout.contains("no room left"), "unexpected output of `acpctl status`: {said:?}");
        fs::remove_file(&filler)?;
        wait_votes(five, victim, LIMIT)?;
        ensure!(five.unit(victim, "hub")? == daemon, "the hub was restarted");
        registers.wait_acknowledged(LIMIT).map(drop)
    })?;
    registers.judge()?;
    registers.delete()
}

/// Waits until a node reports that it votes and has no problem.
fn wait_votes(five: &Five, number: usize, limit: Duration) -> Result<()> {
    let name = format!("n{number}");
    wait_for(&format!("{name} to vote"), limit, || {
        let quorum = five.quorum(number).map_err(|error| format!("{error:#}"))?;
        let is_well = quorum.degraded.is_empty() && quorum.leader.is_some() && quorum.names().contains(&name.as_str());
        if is_well { Ok(()) } else { Err(format!("{quorum:?}")) }
    })
}

fn damaged(five: &Five) -> Result<()> {
    let victim = others(&[five.leader()?, HOST])[0];
    let (place, registers) = (place(five, victim), Registers::declare(five)?);
    let aside = place.with_extension("damaged");
    wait_writes(five, victim, LIMIT)?;
    registers.beside(|registers| {
        registers.wait_acknowledged(LIMIT)?;
        five.run(victim, &["service", "stop", "hub"])?;
        damage(&place.join("raft.sqlite"), &format!("written through n{victim}"))?;
        let told = tells_damage(five, victim, registers);
        // Follow the message: "move the directory away and let this node be a voter anew".
        fs::rename(&place, &aside)?;
        five.run(victim, &["service", "start", "hub"])?;
        wait_votes(five, victim, ANEW_LIMIT)?;
        registers.wait_acknowledged(LIMIT)?;
        told
    })?;
    fs::remove_dir_all(&aside)?;
    registers.judge()?;
    registers.delete()
}

/// The hub does not start and reports the reason. The others continue, and the node uses them.
fn tells_damage(five: &Five, victim: usize, registers: &Registers<'_>) -> Result<()> {
    let said = five.acpctl(victim, &["service", "start", "hub"])?;
    ensure!(said.status != 0, "the hub started with a damaged log: {said:?}");
    let unit = five.json(victim, &["service", "show", "hub"])?;
    ensure!(unit["status"]["state"] == "failed", "the hub is {}", unit["status"]);
    let log = five.run(victim, &["service", "log", "hub"])?;
    let is_precise = log.contains("raft.sqlite is damaged: entry ") && log.contains("differs from what was written");
    ensure!(is_precise, "unexpected log of the hub: {log}");
    let took = registers.wait_acknowledged(LIMIT)?;
    ensure!(took <= FAILOVER_LIMIT, "the others went on after {took:?}");
    wait_writes(five, victim, LIMIT).context("through the node without a hub")
}

/// Changes a bit in every copy of a text in a file.
fn damage(path: &Path, text: &str) -> Result<()> {
    let mut bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let starts: Vec<usize> = (0..bytes.len()).filter(|start| bytes[*start..].starts_with(text.as_bytes())).collect();
    ensure!(!starts.is_empty(), "{text:?} is not in {}", path.display());
    for start in starts {
        bytes[start] ^= 1;
    }
    fs::write(path, bytes).with_context(|| format!("cannot write {}", path.display()))
}
