//! S5: the clock of one voter is wrong by a day or an hour in both directions, and jumps while this voter is the leader
//! and has a lease.
//!
//! The daemons that use the wall clock run with libfaketime, each started by a script that replaces its program.
//! Monotonic clocks, which determine leases, are not changed, as when an operator sets the time.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    thread,
    time::{SystemTime, UNIX_EPOCH},
};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::{
    partitions::{FLOATING, Guests},
    registers::Registers,
};
use crate::fixtures::five::{FAILOVER_LIMIT, Five, HOST, LIMIT};

cases! {
    alone {
        a_wrong_clock_affects_neither_leases_nor_the_leader: clocks;
    }
}

/// Daemons that use the wall clock.
const DAEMONS: [&str; 4] = ["hub", "agent", "cluster", "hypervisor"];
/// Library from Debian's package libfaketime.
const LIBRARY: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";
/// Clock errors to test, in the format of libfaketime and in seconds.
const JUMPS: [(&str, i64); 4] = [("+1d", 86_400), ("-1d", -86_400), ("+1h", 3_600), ("-1h", -3_600)];
/// Lifetime of node certificates.
const CERTIFICATE_MS: u64 = 48 * 3_600_000;
/// Maximum difference from the correct time on a loaded machine.
const TOLERANCE_MS: u64 = 15_000;

fn clocks(five: &Five) -> Result<()> {
    // The daemons are restarted for this. On a loaded machine, that takes longer than a lease, so the guests are
    // started afterwards.
    let clock = Clock::take(five, HOST)?;
    let drilled = Guests::start(five).and_then(|guests| {
        jumps(five, &clock, &guests)?;
        guests.end(five)
    });
    let given_back = clock.give_back(five);
    drilled.and(given_back)
}

fn jumps(five: &Five, clock: &Clock, guests: &Guests) -> Result<()> {
    five.run(1, &["node", "token", "create", "--lifetime", "30m"])?;
    let tokens = tokens(five)?;
    // The node becomes the leader after its clock has jumped, and then checks what has expired.
    let (signed, from) = (certificate_until(five)?, five.status(1)?["index"].as_u64().context("an index")?);
    clock.jump(five, JUMPS[0].0, JUMPS[0].1)?;
    five.hand_over_to(HOST)?;
    // According to this clock, half of the certificate's lifetime is over. The new one starts at the time of the other
    // nodes.
    wait_for("its certificate to be renewed", LIMIT, || {
        let now = certificate_until(five).map_err(|error| format!("{error:#}"))?;
        if now != signed { Ok(()) } else { Err(format!("it ends at {now}")) }
    })?;
    let (until, at_most) = (certificate_until(five)?, now_ms()? + CERTIFICATE_MS + TOLERANCE_MS);
    ensure!(until <= at_most, "the certificate expires at {until}, but must expire before {at_most}");
    let term = five.quorum(five.leader()?)?.term;
    let registers = Registers::declare(five)?;
    registers.beside(|registers| {
        for (offset, seconds) in JUMPS {
            clock.jump(five, offset, seconds)?;
            let took = registers.wait_acknowledged(LIMIT)?;
            ensure!(took <= FAILOVER_LIMIT, "writes were out for {took:?} at {offset}");
            guests.run_on().with_context(|| format!("at {offset}"))?;
            if seconds == JUMPS[0].1 {
                wait_for("the leader to delete entries that have expired by its clock", LIMIT, || {
                    let log = entries(five, from).map_err(|error| format!("{error:#}"))?;
                    let has = log.iter().any(|entry| entry["action"].to_string().contains("prune"));
                    if has { Ok(()) } else { Err(format!("{} entries and no such one", log.len())) }
                })?;
            }
        }
        clock.jump(five, "+0", 0)
    })?;
    let quorum = five.quorum(five.leader()?)?;
    ensure!(quorum.term == term, "a clock has unseated the leader of term {term}: {quorum:?}");
    times_are_right(&entries(five, from)?)?;
    let left = self::tokens(five)?;
    ensure!(left == tokens, "of the tokens {tokens:?} there are left {left:?}");
    let leases = five.json(1, &["lease", "list"])?;
    ensure!(leases.to_string().contains(FLOATING), "the lease has ended: {leases}");
    registers.judge()?;
    registers.delete()
}

/// Returns the end of the node's certificate.
fn certificate_until(five: &Five) -> Result<u64> {
    let status = five.call(HOST, "agent", "acp.agent.GetStatus", json!({}))?;
    status["certificate_until_ms"].as_u64().with_context(|| format!("no certificate: {status}"))
}

/// Returns the IDs of the valid tokens.
fn tokens(five: &Five) -> Result<Vec<String>> {
    let listed = five.call(1, "hub", "acp.hub.ListTokens", json!({}))?;
    let ids = listed["tokens"].as_array().into_iter().flatten().map(|token| token["uid"].to_string());
    let ids: Vec<String> = ids.collect();
    ensure!(!ids.is_empty(), "there is no token: {listed}");
    Ok(ids)
}

/// Returns the log's entries after this index.
fn entries(five: &Five, from: u64) -> Result<Vec<Value>> {
    let mut log = five.connect(1)?;
    log.send(&json!({ "method": "acp.cluster.ReadLog", "parameters": { "from": from + 1 }, "more": true }))?;
    let mut found = Vec::new();
    loop {
        let reply = log.receive()?.context("the log ended early")?;
        let entries = reply["parameters"]["entries"].as_array().with_context(|| format!("no entries in {reply}"))?;
        found.extend(entries.iter().map(|entry| entry["entry"].clone()));
        if reply["continues"] != true {
            return Ok(found);
        }
    }
}

/// Checks that the times never decrease and that the last ones are current.
fn times_are_right(log: &[Value]) -> Result<()> {
    let times: Vec<u64> = log.iter().filter_map(|entry| entry["time"].as_u64()).collect();
    ensure!(times.len() == log.len() && !times.is_empty(), "entries without a time: {:?}", log.first());
    ensure!(times.windows(2).all(|pair| pair[0] <= pair[1]), "time went back in the log");
    let (last, now) = (times[times.len() - 1], now_ms()?);
    ensure!(last <= now + TOLERANCE_MS && last + 120_000 >= now, "the last entry is of {last}, and it is {now}");
    Ok(())
}

fn now_ms() -> Result<u64> {
    Ok(u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?)
}

/// Wall clock of one node.
struct Clock {
    node: usize,
    bin: PathBuf,
    file: PathBuf,
}

impl Clock {
    /// Makes the clock adjustable. Nodes without a clock file use the time of the machine.
    fn take(five: &Five, node: usize) -> Result<Self> {
        ensure!(Path::new(LIBRARY).exists(), "{LIBRARY} is missing: apt-get install libfaketime");
        let layout = &five.member(node).layout;
        let clock = Self { node, bin: layout.bin().to_owned(), file: layout.etc().join("clock") };
        let real = clock.bin.join("real");
        fs::create_dir_all(&real)?;
        for daemon in DAEMONS {
            let (program, aside) = (format!("acp-{daemon}"), clock.bin.join("new"));
            fs::hard_link(clock.bin.join(&program), real.join(&program))?;
            fs::write(&aside, SCRIPT.replace("LIBRARY", LIBRARY))?;
            fs::set_permissions(&aside, fs::Permissions::from_mode(0o755))?;
            fs::rename(&aside, clock.bin.join(&program))?;
        }
        clock.set("+0")?;
        clock.restart(five)?;
        Ok(clock)
    }

    fn set(&self, offset: &str) -> Result<()> {
        let aside = self.file.with_extension("new");
        fs::write(&aside, format!("{offset}\n"))?;
        fs::rename(&aside, &self.file).context("cannot set the clock")
    }

    /// Sets the clock, and waits until the node's hub uses it.
    fn jump(&self, five: &Five, offset: &str, seconds: i64) -> Result<()> {
        self.set(offset)?;
        wait_for(&format!("the clock to be {offset}"), LIMIT, || {
            let backup = five.call(self.node, "hub", "acp.hub.Backup", json!({}));
            let shown = backup.map_err(|error| format!("{error:#}"))?["time_ms"].as_u64().unwrap_or(0);
            let now = now_ms().map_err(|error| format!("{error:#}"))?;
            let is_off = shown.abs_diff(now.saturating_add_signed(seconds * 1_000)) <= TOLERANCE_MS;
            if is_off { Ok(()) } else { Err(format!("it shows {shown}, and it is {now}")) }
        })
    }

    /// Restores the time of the machine.
    fn give_back(self, five: &Five) -> Result<()> {
        for daemon in DAEMONS {
            let program = format!("acp-{daemon}");
            fs::rename(self.bin.join("real").join(&program), self.bin.join(&program))?;
        }
        fs::remove_dir(self.bin.join("real"))?;
        fs::remove_file(&self.file)?;
        self.restart(five)
    }

    fn restart(&self, five: &Five) -> Result<()> {
        thread::scope(|scope| {
            let one = |daemon| scope.spawn(move || five.run(self.node, &["service", "restart", daemon]).map(drop));
            let all = DAEMONS.map(one);
            all.into_iter().try_for_each(|one| one.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })
    }
}

/// Script that replaces the program of a daemon.
const SCRIPT: &str = r#"#!/bin/sh
clock="$ACP_CONFIG_DIR/clock"
if [ -e "$clock" ]; then
    export LD_PRELOAD=LIBRARY FAKETIME_TIMESTAMP_FILE="$clock" FAKETIME_CACHE_DURATION=1
    export FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1
fi
exec "$ACP_BIN_DIR/real/${0##*/}" "$@"
"#;
