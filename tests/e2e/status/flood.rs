//! S5: a reporter that exceeds its budget. Its own slots are delayed, but not those of other reporters, on the same
//! node or on others.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Instant,
};

use acp_base::Uid;
use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::{GRACE, IN_STEP_MAX, create, delete, wait_state};
use crate::fixtures::five::{Five, HOST, LIMIT, NODES};

cases! {
    alone {
        a_flood_delays_only_its_own_reports: flood;
    }
}

/// Slots that the flood sends repeatedly, and the size of the text in each. That is 2 MB per round, and 4 MB per second
/// are allowed.
const SLOTS: u128 = 2_000;
const TEXT_BYTES: usize = 1_000;
/// Number of slots in one call.
const BATCH: u128 = 500;
/// Minimum number of rounds.
const ROUNDS_MIN: u64 = 5;
/// First UID of the flood, and UID of an object that another node reports.
const FLOOD: u128 = 0x0190_0000_0000_7000_8000_0000_0000_0000;
const OTHER: u128 = FLOOD + 1_000_000;
/// Node of the other reporter.
const OTHER_NODE: usize = 2;

/// Reporter on a node. Any process of root may be one.
struct Reporter<'a> {
    five: &'a Five,
    node: usize,
    incarnation: u64,
    sequence: u64,
}

impl<'a> Reporter<'a> {
    fn new(five: &'a Five, node: usize) -> Result<Self> {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?;
        Ok(Self { five, node, incarnation: u64::try_from(now.as_millis())?, sequence: 0 })
    }

    fn say(&mut self, reports: &[Value], replace: bool) -> Result<()> {
        self.sequence += 1;
        let (incarnation, sequence) = (self.incarnation, self.sequence);
        let asked = json!({ "incarnation": incarnation, "sequence": sequence, "reports": reports, "replace": replace });
        self.five.call(self.node, "cluster", "acp.cluster.Publish", asked).map(drop)
    }
}

/// Creates the progress of a job. Jobs have no entry in the log.
fn job(number: u128, percent: u64, text: &str) -> Value {
    let uid = Uid::from_u128(number);
    let data = json!({
        "id": uid, "verb": "flood", "owner": "root", "object_kind": "volume", "object_name": "default/none",
        "state": "running", "step": text, "percent": percent, "cancellable": false, "started_ms": 1,
    });
    json!({ "kind": "job", "uid": uid, "name": uid.to_string(), "facet": "status", "data": data })
}

/// Waits until a node has received this progress of a job.
fn wait_percent(five: &Five, node: usize, number: u128, percent: u64) -> Result<()> {
    let asked = json!({ "kind": "job", "uid": Uid::from_u128(number), "local": false });
    wait_for(&format!("n{node} to receive {percent}"), LIMIT, || {
        let got = five.call(node, "cluster", "acp.cluster.Get", asked.clone()).map_err(|error| format!("{error:#}"))?;
        if got["object"]["slots"][0]["data"]["percent"] == percent { Ok(()) } else { Err(got.to_string()) }
    })
}

fn flood(five: &Five) -> Result<()> {
    create(five, "flooded")?;
    let (mut flood, mut other) = (Reporter::new(five, HOST)?, Reporter::new(five, OTHER_NODE)?);
    let is_over = AtomicBool::new(false);
    let rounds = thread::scope(|scope| {
        let flooding = scope.spawn(|| {
            let text = "x".repeat(TEXT_BYTES);
            let mut round = 0;
            while !is_over.load(Ordering::Relaxed) || round < ROUNDS_MIN {
                round += 1;
                for first in (0..SLOTS).step_by(usize::try_from(BATCH)?) {
                    let reports: Vec<Value> =
                        (first..first + BATCH).map(|number| job(FLOOD + number, round, &text)).collect();
                    flood.say(&reports, false)?;
                }
            }
            anyhow::Ok(round)
        });
        let meanwhile = beside(five, &mut other);
        is_over.store(true, Ordering::Relaxed);
        let rounds = flooding.join().map_err(|_panic| anyhow::anyhow!("the flood panicked"))?;
        meanwhile.and(rounds)
    })?;
    for node in NODES.into_iter().filter(|node| *node != HOST) {
        wait_percent(five, node, FLOOD + SLOTS - 1, rounds).context("the latest value must arrive")?;
    }
    flood.say(&[], true)?;
    other.say(&[], true)?;
    delete(five, "flooded")
}

/// Checks other reports during the flood: from another reporter on the same node, and from another node.
fn beside(five: &Five, other: &mut Reporter<'_>) -> Result<()> {
    let limit = IN_STEP_MAX + GRACE;
    for (round, (verb, state)) in (1..).zip([("start", "running"), ("stop", "stopped")]) {
        super::switch(five, HOST, "flooded", verb)?;
        wait_state(five, &NODES, "flooded", state, limit)?;
        let said = Instant::now();
        other.say(&[job(OTHER, round, "")], false)?;
        wait_percent(five, 1, OTHER, round)?;
        ensure!(said.elapsed() <= limit, "the report arrived after {:?}", said.elapsed());
    }
    Ok(())
}
