//! Soak test of alarms: problems come and go while monitors are killed, frozen and cut off. Each alarm must be sent,
//! and repetitions must be marked.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::Duration,
};

use acp_dev_testkit::{process::Identity, wait_for};
use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::Signal;
use serde_json::Value;

use crate::fixtures::{
    five::{Five, LIMIT, NODES, groups, others},
    times,
};

cases! {
    slow {
        alarms_are_delivered_after_each_kind_of_fault: |five: &Five| alarms(five, SHORT_ROUNDS);
        alarms_are_delivered_and_repetitions_are_marked: |five: &Five| alarms(five, ROUNDS);
    }
}

/// Number of rounds. In each one, a problem begins and monitors are disturbed. Every fourth round has two faults, so
/// this makes 200 in a quarter of an hour.
const ROUNDS: u32 = 160;

/// Number of rounds in which each kind of fault occurs.
const SHORT_ROUNDS: u32 = 8;

/// Pipeline that takes the alarms.
const TOLD: &str = "told";

/// Prefix of the problems of this case: zones with a record that refers to a missing target.
const TROUBLE: &str = "trouble-";

/// Number of rounds after which a problem is repaired, if its alarm was sent.
const LASTS: usize = 5;

/// Time limit for the last alarms. Alarms that a previous primary has not recorded as sent are delayed, and the end of
/// a problem must last for some time.
const TOLD_LIMIT: Duration = Duration::from_secs(150);

fn alarms(five: &Five, rounds: u32) -> Result<()> {
    let rounds = usize::try_from(rounds * times()?)?;
    five.run(1, &["pipeline", "create", TOLD, "--inputs", "alarm", "--run", "cat >> told"])?;
    let uid = five.json(1, &["pipeline", "show", TOLD])?["uid"].as_str().context("it has one")?.replace('-', "");
    let before = five.json(1, &["primary", "show", "monitor"])?["version"].as_u64().context("it has a version")?;
    let mut standing = Vec::new();
    let (mut asked, mut last) = (1, 1);
    for round in 0..rounds {
        let primary = primary(five, asked)?;
        let [other, third] = others(&[primary, last])[..2] else { bail!("there are five nodes") };
        let problem = begin(five, other, round)?;
        let acting = monitor(five, primary)?;
        match round % 8 {
            2 => {
                acting.signal(Signal::STOP)?;
                monitor(five, third)?.signal(Signal::KILL)?;
                let replaced = replaced(five, primary, other);
                acting.signal(Signal::CONT)?;
                replaced?;
            }
            6 => {
                five.cut(&groups(&[&[primary], &others(&[primary])]))?;
                monitor(five, third)?.signal(Signal::KILL)?;
                let replaced = replaced(five, primary, other);
                five.heal()?;
                replaced?;
            }
            0 | 3 | 5 => {
                wait_for(&format!("{problem} to be reported"), LIMIT, || is_told(five, &uid, &problem))?;
                // The monitor has sent the alarm but has not recorded this yet.
                acting.signal(Signal::KILL)?;
            }
            _ => acting.signal(Signal::KILL)?,
        }
        standing.push(problem);
        if let Some(old) = standing.len().checked_sub(LASTS)
            && is_told(five, &uid, &standing[old]).is_ok()
        {
            end(five, other, &standing.remove(old))?;
        }
        (asked, last) = (other, primary);
    }
    wait_for("every problem to be reported", TOLD_LIMIT, || {
        standing.iter().try_for_each(|problem| is_told(five, &uid, problem))
    })?;
    standing.iter().try_for_each(|problem| end(five, asked, problem))?;
    wait_for("every end to be reported", TOLD_LIMIT, || is_over(&told(five, &uid)?, rounds))?;
    for (id, marks) in told(five, &uid).map_err(anyhow::Error::msg)? {
        let unmarked = marks.iter().filter(|is_repeated| !**is_repeated).count();
        ensure!(unmarked <= 1, "{id:?} was sent {unmarked} times without a repetition mark");
    }
    one_acts_at_a_time(five, before)?;
    five.run(1, &["--yes", "pipeline", "delete", TOLD]).map(drop)
}

/// Creates a problem on a node that is not disturbed in this round.
fn begin(five: &Five, node: usize, round: usize) -> Result<String> {
    let (zone, domain, on) = (format!("{TROUBLE}{round}"), format!("t{round}.example.org"), format!("n{node}"));
    let record = format!("www,to=none-{round}");
    let create = ["zone", "create", &zone, "--domain", &domain, "--nodes", &on, "--record", &record, "--no-wait"];
    insist(five, node, &create, (&zone, 0))?;
    Ok(zone)
}

fn end(five: &Five, node: usize, zone: &str) -> Result<()> {
    insist(five, node, &["--yes", "zone", "delete", zone], (zone, NOT_FOUND))
}

/// Exit status of `acpctl` if an object does not exist.
const NOT_FOUND: i32 = 2;

/// Repeats a command until showing the zone has the expected exit status. If the leader changes during a request, its
/// result is unknown.
fn insist(five: &Five, node: usize, arguments: &[&str], (zone, shown): (&str, i32)) -> Result<()> {
    wait_for(&arguments.join(" "), LIMIT, || {
        let ask = |arguments: &[&str]| five.acpctl(node, arguments).map_err(|error| format!("{error:#}"));
        let said = ask(arguments)?;
        if said.status == 0 || ask(&["zone", "show", zone])?.status == shown { Ok(()) } else { Err(said.stderr) }
    })
}

/// Returns the monitor of a node, which may be about to restart. If it was killed too often within a minute, it is
/// started manually.
fn monitor(five: &Five, node: usize) -> Result<Identity> {
    wait_for(&format!("the monitor of n{node}"), LIMIT, || {
        five.unit(node, "monitor").map_err(|error| {
            let reason = format!("{error:#}");
            if reason.contains("is not started again") {
                let started = five.acpctl(node, &["service", "start", "monitor"]);
                format!("{reason}; {started:?}")
            } else {
                reason
            }
        })
    })
}

/// Returns the node of the primary monitor, according to another node.
fn primary(five: &Five, asked: usize) -> Result<usize> {
    let node = five.json(asked, &["primary", "show", "monitor"])?["spec"]["node"].clone();
    let number = node.as_str().and_then(|name| name.strip_prefix('n')).and_then(|number| number.parse().ok());
    number.with_context(|| format!("{node} is no node"))
}

fn replaced(five: &Five, before: usize, asked: usize) -> Result<()> {
    wait_for("another monitor to act", LIMIT, || match primary(five, asked) {
        Ok(now) if now != before => Ok(()),
        other => Err(format!("{other:?}")),
    })
}

/// Start or end of an alarm: its object, its state, and its permanent ID.
type Event = (String, String, String);

/// Returns the notifications about these problems, and for each whether it was marked as a repetition.
fn told(five: &Five, uid: &str) -> Result<BTreeMap<Event, Vec<bool>>, String> {
    let mut told: BTreeMap<Event, Vec<bool>> = BTreeMap::new();
    for node in NODES {
        let file = five.member(node).layout.state().join("pipeline").join(uid).join(TOLD);
        // The last line may be incomplete.
        for line in
            fs::read_to_string(file).unwrap_or_default().split_inclusive('\n').filter(|line| line.ends_with('\n'))
        {
            let body = serde_json::from_str::<Value>(line).map_err(|error| format!("{error}: {line}"))?["body"].clone();
            let text = |field: &str| body[field].as_str().unwrap_or_default().to_owned();
            if text("object").starts_with(TROUBLE) {
                let event = (text("object"), text("state"), text("id"));
                told.entry(event).or_default().push(body["repeated"] == true);
            }
        }
    }
    Ok(told)
}

fn is_told(five: &Five, uid: &str, problem: &str) -> Result<(), String> {
    let told = told(five, uid)?;
    let is_there = told.keys().any(|(object, state, _)| object == problem && state == "begun");
    if is_there { Ok(()) } else { Err(format!("{problem} is not among {} events", told.len())) }
}

/// Checks that there were notifications about this number of problems, and about the end of each.
fn is_over(told: &BTreeMap<Event, Vec<bool>>, problems: usize) -> Result<(), String> {
    let with = |wanted: &str| -> BTreeSet<(&str, &str)> {
        let events = told.keys().filter(|(_, state, _)| state == wanted);
        events.map(|(object, state, id)| (object.as_str(), id.trim_end_matches(state.as_str()))).collect()
    };
    let (begun, over) = (with("begun"), with("over"));
    let objects: BTreeSet<&str> = begun.iter().map(|(object, _)| *object).collect();
    let open: Vec<_> = begun.difference(&over).collect();
    if objects.len() == problems && open.is_empty() {
        Ok(())
    } else {
        Err(format!("{} of {problems} were reported, and the end of {open:?} is missing", objects.len()))
    }
}

/// Checks in the monitors' logs that each version of the primary has one node. Up to the version `before`, each node
/// was separate and had its own log.
fn one_acts_at_a_time(five: &Five, before: u64) -> Result<()> {
    let mut acting = BTreeMap::new();
    for node in NODES {
        let log = fs::read_to_string(five.member(node).layout.log().join("monitor.log")).context("a monitor's log")?;
        for line in log.lines().filter(|line| line.contains("this monitor is now the primary")) {
            let line: Value = serde_json::from_str(line).context("a line of a log")?;
            let version = line["version"].as_u64().with_context(|| format!("no version: {line}"))?;
            let first = *acting.entry(version).or_insert(node);
            ensure!(first == node || version <= before, "n{first} and n{node} act under version {version}");
        }
    }
    ensure!(acting.len() > 1, "no monitor was replaced");
    Ok(())
}
