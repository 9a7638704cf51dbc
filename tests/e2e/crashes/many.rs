//! S8: many clients create many systems at the same time.
//!
//! Half of the clients run `acpctl`, and the others use the sockets. Most systems are declared with all memory of the
//! host, so their starts are refused. The others run.

mod client;
mod inventory;

use std::{
    collections::BTreeSet,
    fs,
    sync::{
        Barrier,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use acp_dev_testkit::{
    process::{self, Identity},
    wait_for,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use self::{
    client::{Client, done, text, together},
    inventory::Inventory,
};
use crate::fixtures::world::{LIMIT, World};

cases! {
    alone {
        eight_clients_manage_two_hundred_systems_at_once: many_at_once;
    }
}

const CLIENTS: usize = 8;
const SYSTEMS: usize = 200;
/// One in this number of systems gets [`SMALL_BYTES`] and runs. Two processors can boot sixteen emulated guests in a
/// few seconds.
const RUNS_EVERY: usize = SYSTEMS / 16 + 1;
/// Minimum memory of a guest. It does not have to boot successfully.
const SMALL_BYTES: u64 = 32 << 20;
/// Number of names that all clients try to create at the same moment.
const RACES: usize = 5;
/// Time limit for the whole case, with debug builds on two processors without other load. It is twice the target in
/// `docs/promises.md`, because the time depends on the host.
const WHOLE_LIMIT: Duration = Duration::from_secs(120);
/// Maximum growth of a daemon: two hundred systems, their jobs, and memory that the allocator keeps.
const GROWTH_BYTES_MAX: u64 = 16 << 20;
/// Maximum number of ended jobs that a service keeps (`ENDED_MAX`).
const JOBS_MAX: usize = 256;
/// Network of the systems. It has more addresses than there are systems.
const NETWORK: &str = "many";
/// Daemons whose memory is measured.
const DAEMONS: [&str; 5] = ["cluster", "storage", "storage-worker@default", "network", "hypervisor"];

fn name(number: usize) -> String {
    format!("many-{number}")
}

/// Returns the memory of the host. More cannot be declared, and less is free.
fn all_memory() -> Result<u64> {
    let text = fs::read_to_string("/proc/meminfo")?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB"));
    Ok(total.context("the size of the memory")?.parse::<u64>()? >> 10 << 20)
}

fn runs(number: usize) -> bool {
    number.is_multiple_of(RUNS_EVERY)
}

/// Runs the work once for each system, by any free client, in parallel like [`together`].
fn each_system(world: &World, work: impl Fn(&Client<'_>, usize) -> Result<()> + Sync) -> Result<()> {
    let next = AtomicUsize::new(0);
    together(world, |client, _number| {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= SYSTEMS {
                return Ok(());
            }
            work(client, number)?;
        }
    })
}

fn sizes(world: &World) -> Result<Vec<(&'static str, Identity, u64)>> {
    let size = |unit: &'static str| -> Result<_> {
        let process = world.node.unit_process(unit)?;
        Ok((unit, process, process::pss_bytes(process.pid)?))
    };
    DAEMONS.into_iter().map(size).collect()
}

fn many_at_once(world: &World) -> Result<()> {
    world.node.run(&["network", "create", NETWORK, "--address", "10.88.0.1/22"])?;
    let (before, sizes_before, started) = (Inventory::take(world)?, sizes(world)?, Instant::now());
    let mut laps = Vec::new();
    let mut lap = |what: &str| laps.push(format!("{what} {:.1} s", started.elapsed().as_secs_f64()));

    let huge = all_memory()?;
    racing(world, huge)?;
    lap("raced");
    each_system(world, |client, number| {
        let bytes = if runs(number) { SMALL_BYTES } else { huge };
        done(&format!("create {number}"), client.create(&name(number), bytes))
    })?;
    lap("created");
    all_differ(world)?;
    lap("looked at");
    each_system(world, start)?;
    lap("started");
    all_run(world)?;
    each_system(world, |client, number| {
        if runs(number) {
            done(&format!("stop {number}"), client.act("stop", &name(number)))?;
        }
        done(&format!("delete {number}"), client.act("delete", &name(number)))
    })?;
    lap("deleted");
    let took = started.elapsed();
    let laps = laps.join(", ");
    println!("    {SYSTEMS} systems: {laps}");
    ensure!(took < WHOLE_LIMIT, "it took {:.1} s: {laps}", took.as_secs_f64());

    nothing_is_left(world, &before)?;
    daemons_keep_their_size(world, &sizes_before)?;
    world.node.run(&["--yes", "network", "delete", NETWORK]).map(drop)
}

/// All clients create the same names at the same moment. One of them succeeds, and the others are told that the name is
/// taken.
fn racing(world: &World, bytes: u64) -> Result<()> {
    for race in 0..RACES {
        let (name, wins, start) = (format!("race-{race}"), AtomicUsize::new(0), Barrier::new(CLIENTS));
        together(world, |client, _number| {
            start.wait();
            match client.create(&name, bytes)? {
                None => drop(wins.fetch_add(1, Ordering::Relaxed)),
                Some(refusal) => {
                    let is_taken = refusal.code == "AlreadyExists" && refusal.message.contains(&name);
                    ensure!(is_taken, "the error for the other client of {name} is {refusal:?}");
                }
            }
            Ok(())
        })?;
        ensure!(wins.into_inner() == 1, "{name} was not created by exactly one client");
        world.delete(&name)?;
    }
    Ok(())
}

/// Starts a system. If it does not fit, the refusal contains the required memory.
fn start(client: &Client<'_>, number: usize) -> Result<()> {
    let what = format!("start {number}");
    if runs(number) {
        return done(&what, client.act("start", &name(number)));
    }
    let refusal = client.act("start", &name(number))?.with_context(|| format!("{what} was accepted"))?;
    let is_precise = refusal.message.contains("it needs ") && refusal.message.contains(" for the guest");
    ensure!(refusal.code == "ResourceExhausted" && is_precise, "{what}: {refusal:?}");
    Ok(())
}

/// Checks that the started systems run and no others. The reported state changes shortly after the end of the job.
fn all_run(world: &World) -> Result<()> {
    let started: BTreeSet<String> = (0..SYSTEMS).filter(|number| runs(*number)).map(name).collect();
    wait_for("those that were started to run, and no other", LIMIT, || {
        let systems = world.node.json(&["system", "list"]).map_err(|error| format!("{error:#}"))?;
        let running = systems.as_array().into_iter().flatten().filter(|system| system["status"]["state"] == "running");
        let running = running.map(|system| text(&system["name"]));
        let running: BTreeSet<String> = running.filter(|name| name.starts_with("many-")).collect();
        let differ: Vec<&String> = running.symmetric_difference(&started).collect();
        if differ.is_empty() { Ok(()) } else { Err(format!("not as it was started: {differ:?}")) }
    })
}

/// Checks that names, UIDs, MAC addresses and IP addresses are unique, in the specs and in the files of the DHCP
/// server.
fn all_differ(world: &World) -> Result<()> {
    let list = world.node.json(&["object", "list", "system"])?;
    let ours: Vec<&Value> = list
        .as_array()
        .context("no list of systems")?
        .iter()
        .filter(|system| text(&system["name"]).starts_with("many-"))
        .collect();
    ensure!(ours.len() == SYSTEMS, "{} systems were created", ours.len());
    let nic = |field: &str| format!("/spec/nics/{NETWORK}/{field}");
    let unique = ["/name".into(), "/uid".into(), nic("mac"), nic("address"), "/spec/disks/root/volume".to_owned()];
    for pointer in &unique {
        let values: BTreeSet<String> = ours.iter().filter_map(|system| system.pointer(pointer)).map(text).collect();
        ensure!(values.len() == SYSTEMS, "{pointer}: {} values for {SYSTEMS} systems", values.len());
    }
    let declared: BTreeSet<(String, String)> = ours
        .iter()
        .map(|system| {
            (text(&system["spec"]["nics"][NETWORK]["mac"]), text(&system["spec"]["nics"][NETWORK]["address"]))
        })
        .collect();
    wait_for("the DHCP server to know every system and nothing else", LIMIT, || {
        let hosts = hosts(world).map_err(|error| format!("{error:#}"))?;
        let known: BTreeSet<(String, String)> = hosts.iter().cloned().collect();
        if hosts.len() == SYSTEMS && known == declared { Ok(()) } else { Err(format!("{} hosts", hosts.len())) }
    })
}

/// Returns the MAC address and the IP address in every line for the network's DHCP server.
fn hosts(world: &World) -> Result<Vec<(String, String)>> {
    let network = world.call("cluster", "acp.cluster.Get", json!({ "kind": "network", "name": NETWORK }))?;
    let folder = text(&network["object"]["uid"]).replace('-', "");
    let mut hosts = Vec::new();
    for entry in fs::read_dir(world.node.layout().state().join("network/dhcp").join(folder))? {
        let text = fs::read_to_string(entry?.path())?;
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let mut fields = line.split(',');
            let (mac, address) = (fields.next().unwrap_or_default(), fields.next().unwrap_or_default());
            hosts.push((mac.to_owned(), address.to_owned()));
        }
    }
    Ok(hosts)
}

/// Checks that the initial state is restored, and that the number of jobs is within its limit.
fn nothing_is_left(world: &World, before: &Inventory) -> Result<()> {
    wait_for("all data of the systems to be deleted", LIMIT, || {
        let after = Inventory::take(world).map_err(|error| format!("{error:#}"))?;
        if after == *before { Ok(()) } else { Err(format!("{after:?}, before {before:?}")) }
    })?;
    for service in ["hypervisor", "storage"] {
        let jobs = fs::read_dir(world.node.layout().state().join(service).join("jobs"))?.count();
        ensure!(jobs <= JOBS_MAX, "{service} keeps {jobs} jobs");
    }
    Ok(())
}

/// Checks that no daemon was replaced and that none has a memory leak.
fn daemons_keep_their_size(world: &World, before: &[(&'static str, Identity, u64)]) -> Result<()> {
    for ((unit, process, bytes), (_, present, now)) in before.iter().zip(sizes(world)?) {
        ensure!(*process == present, "{unit} was replaced meanwhile");
        let grown = now.saturating_sub(*bytes);
        ensure!(grown <= GROWTH_BYTES_MAX, "{unit} has grown from {bytes} to {now} bytes");
    }
    Ok(())
}
