//! S1: `kill -9` of each daemon, and of all at once, while a guest serves requests and a console is open.

mod counting;
mod visitor;

use std::{fmt::Write as _, time::Duration};

use acp_dev_testkit::{node, process, record::Record, wait_for};
use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;

use self::counting::CountingGuest;
use super::outage::{self, BACK_LIMIT, Subject};
use crate::fixtures::world::{LIMIT, World};

cases! {
    gate {
        killed_daemons_restart_and_the_guest_keeps_running: |world: &World| killed(world, LIMIT);
    }
    alone {
        killed_daemons_are_back_within_seconds: |world: &World| killed(world, BACK_LIMIT);
    }
}

/// Time without each unit.
type Times = Vec<(String, Duration)>;

/// Each daemon must work again within `limit`.
fn killed(world: &World, limit: Duration) -> Result<()> {
    let subject = outage::started(world, "steady")?;
    let address = world.wait_greeting("steady", 1)?;
    subject.ask_for_volume()?;
    let mut console = CountingGuest::open(world, &subject)?;
    let (times, visits) = visitor::visiting(world, address, || kill_each_way(world, &subject, &mut console))?;
    console.verify(world)?;
    let mut said = String::new();
    for (what, time) in &times {
        write!(said, " {what} {} ms,", time.as_millis())?;
    }
    println!("    back after:{said} while {} pages were read, the slowest in {:?}", visits.count, visits.slowest);
    ensure!(times.iter().all(|(_, time)| *time <= limit), "the limit is {limit:?}:{said}");
    ensure!(visits.failures.is_empty(), "the guest stopped answering: {:?}", visits.failures);
    ensure!(visits.slowest <= limit, "a page took {:?}", visits.slowest);
    subject.forget_volume()?;
    world.node.run(&["--yes", "system", "shutdown", "steady"]).context("the node controls the guest no more")?;
    world.delete("steady")
}

fn kill_each_way(world: &World, subject: &Subject<'_>, console: &mut CountingGuest) -> Result<Times> {
    let mut times = Times::new();
    for unit in subject.daemons() {
        times.push((unit.clone(), outage::kill(subject, &unit)?));
        survived(world, subject, console, &unit)?;
    }
    for (what, kill) in [("framework", kill_framework as KillMethod), ("guard", kill_guard), ("all", kill_all)] {
        times.push((what.to_owned(), kill(world, subject)?));
        survived(world, subject, console, what)?;
    }
    Ok(times)
}

/// Function that kills several units at once. Returns the time until they work again.
type KillMethod = fn(&World, &Subject<'_>) -> Result<Duration>;

fn survived(world: &World, subject: &Subject<'_>, console: &mut CountingGuest, what: &str) -> Result<()> {
    ensure!(subject.qemu.is_alive(), "the guest died with {what}");
    ensure!(
        Subject::of(&world.node, subject.name)?.qemu == subject.qemu,
        "the node lost track of the guest with {what}"
    );
    console.goes_on().with_context(|| format!("after the end of {what}"))
}

/// Returns every unit with its process, ordered by name.
fn units(world: &World) -> Result<Vec<String>> {
    let mut units: Vec<String> =
        world.units()?.iter().map(|unit| format!("{} {}", unit["name"], unit["status"]["pid"])).collect();
    units.sort();
    Ok(units)
}

fn wait_adopted(world: &World, before: &[String]) -> Result<()> {
    wait_for("the framework to have adopted every unit", LIMIT, || {
        let after = units(world).map_err(|error| format!("{error:#}"))?;
        if after == before { Ok(()) } else { Err(format!("{after:?}, before {before:?}")) }
    })?;
    node::wait_ready(world.node.layout())
}

/// Kills the framework. Its guard starts a new one, which must adopt every unit.
fn kill_framework(world: &World, subject: &Subject<'_>) -> Result<Duration> {
    let before = units(world)?;
    let framework = subject.process("framework")?;
    let at = outage::signal_all(&[framework], Signal::KILL)?;
    framework.wait_gone(LIMIT)?;
    wait_adopted(world, &before)?;
    Ok(at.elapsed())
}

/// Kills the guard, and the framework ends with it. The units keep running. An init system or `up` starts a new guard.
fn kill_guard(world: &World, subject: &Subject<'_>) -> Result<Duration> {
    let before = units(world)?;
    let framework = subject.process("framework")?;
    let guard = guard(world)?;
    let at = outage::signal_all(&[guard], Signal::KILL)?;
    framework.wait_gone(LIMIT).context("the framework keeps running without its guard")?;
    world.node.boot()?;
    wait_adopted(world, &before)?;
    Ok(at.elapsed())
}

fn guard(world: &World) -> Result<process::Identity> {
    Ok(Record::load(world.node.layout())?.context("the node has a guard")?.guard)
}

/// Kills everything except the guest and the shims, which make no decisions.
fn kill_all(world: &World, subject: &Subject<'_>) -> Result<Duration> {
    let mut victims = vec![guard(world)?];
    let is_kept = |name: &str| name.starts_with("qemu-system") || name == "acp-shim";
    victims.extend(world.node.processes().into_iter().filter(|process| !is_kept(&process::name(process.pid))));
    let daemons = subject.daemons();
    let before: Vec<_> = daemons.iter().map(|unit| subject.process(unit)).collect::<Result<_>>()?;
    ensure!(before.iter().all(|daemon| victims.contains(daemon)), "not all of {before:?} are among {victims:?}");
    let at = outage::signal_all(&victims, Signal::KILL)?;
    victims.iter().try_for_each(|victim| victim.wait_gone(LIMIT))?;
    world.node.boot()?;
    for (unit, before) in daemons.iter().zip(before) {
        outage::wait_works(subject, unit, before, LIMIT)?;
    }
    Ok(at.elapsed())
}
