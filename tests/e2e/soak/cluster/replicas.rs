//! Checks that all nodes have the same state: declared objects, and reported slots with their age.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use acp_dev_testkit::{Layout, varlink::Conversation};
use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};

use crate::fixtures::five::{Five, NODES};

/// Maximum number of batches when objects are listed. A soak test never creates that many.
const BATCHES_MAX: usize = 1_000;
/// Maximum additional age of a slot on other nodes. The confirmation of an unchanged state is sent with the next
/// digest, and five nodes share two processors.
const OLDER_MAX: Duration = Duration::from_secs(10);
/// Maximum missing age of a slot on other nodes, because the time of the transfer is not counted. The limit is short
/// for states, which are confirmed repeatedly. A measurement that is not repeated may have waited in the socket of a
/// frozen node for as long as nodes are frozen here.
const YOUNGER_MAX: Duration = Duration::from_millis(500);
/// See [`YOUNGER_MAX`].
const YOUNGER_STATS_MAX: Duration = Duration::from_secs(10);
/// Maximum number of reported differences.
const TOLD_MAX: usize = 12;

/// Slot of an object according to a node.
#[derive(Clone, Debug, PartialEq)]
struct ObservedSlot {
    /// Content of the slot. Measurements change all the time, so only their existence is compared.
    what: Value,
    age: Duration,
}

/// Object, reporter and facet.
type Key = [String; 4];

/// State of a node with the time of the query.
#[derive(Debug)]
struct ReplicaView {
    at: Instant,
    /// Declared and reported objects without their slots.
    objects: BTreeMap<[String; 2], Value>,
    said: BTreeMap<Key, ObservedSlot>,
}

/// Returns the differences between the nodes, each as a sentence.
pub(super) fn differences(five: &Five) -> Result<Vec<String>> {
    let layout = |number: usize| &five.member(number).layout;
    let before: Vec<ReplicaView> = NODES.iter().map(|number| shown(layout(*number))).collect::<Result<_>>()?;
    let after: Vec<ReplicaView> = NODES.iter().map(|number| shown(layout(*number))).collect::<Result<_>>()?;
    let mut wrong = Vec::new();
    for (place, number) in NODES.iter().enumerate().skip(1) {
        wrong.extend(compare(&format!("n{number}"), &before[0].objects, &before[place].objects));
        let what =
            |shown: &ReplicaView| shown.said.iter().map(|(key, said)| (key.clone(), said.what.clone())).collect();
        let (first, other): (BTreeMap<Key, Value>, BTreeMap<Key, Value>) = (what(&before[0]), what(&before[place]));
        wrong.extend(compare(&format!("n{number}"), &first, &other));
    }
    for (place, number) in NODES.iter().enumerate() {
        for (key, said) in &before[place].said {
            let Some(home) = NODES.iter().position(|home| key[2].ends_with(&format!("@n{home}"))) else {
                wrong.push(format!("n{number} has {key:?}, which no node has reported"));
                continue;
            };
            let ages = before[home].said.get(key).zip(after[home].said.get(key));
            let ends = [(&before[home], ages.map(|ages| ages.0)), (&after[home], ages.map(|ages| ages.1))];
            let younger = if key[3] == "stats" { YOUNGER_STATS_MAX } else { YOUNGER_MAX };
            if let Some(lie) = lie(before[place].at, said, younger, ends) {
                wrong.push(format!("n{number} has a wrong value of {key:?}: {lie}"));
            }
        }
    }
    wrong.truncate(TOLD_MAX);
    Ok(wrong)
}

/// Checks the age of a slot on another node. It is compared with the age on the reporter's node before and after that
/// query.
fn lie(
    at: Instant,
    said: &ObservedSlot,
    younger: Duration,
    [first, last]: [(&ReplicaView, Option<&ObservedSlot>); 2],
) -> Option<String> {
    let (before, after) = (first.1?, last.1?);
    // Time of the report, computed from both queries. There may have been a new report in between.
    let since = |shown: &ReplicaView, said: &ObservedSlot| shown.at.checked_sub(said.age);
    let (earliest, latest) = (since(first.0, before)?, since(last.0, after)?);
    let heard = at.checked_sub(said.age)?;
    if heard > latest + younger {
        return Some(format!("it is {:?} old, and younger than at home, where it is {:?}", said.age, after.age));
    }
    if heard + OLDER_MAX < earliest {
        return Some(format!("it is {:?} old, and was {:?} at home a moment before", said.age, before.age));
    }
    None
}

fn compare<K: Ord + std::fmt::Debug>(
    node: &str,
    first: &BTreeMap<K, Value>,
    other: &BTreeMap<K, Value>,
) -> Vec<String> {
    let keys: BTreeSet<&K> = first.keys().chain(other.keys()).collect();
    let differs = keys.into_iter().filter(|key| first.get(*key) != other.get(*key));
    differs
        .map(|key| {
            let said = |of: Option<&Value>| of.map_or_else(|| "nothing".to_owned(), Value::to_string);
            format!("{key:?} is {} on n1 and {} on {node}", said(first.get(key)), said(other.get(key)))
        })
        .collect()
}

fn shown(layout: &Layout) -> Result<ReplicaView> {
    let mut conversation = Conversation::open(&layout.socket("cluster"))?;
    let asked = json!({ "local": false });
    conversation.send(&json!({ "method": "acp.cluster.List", "parameters": asked, "more": true }))?;
    let mut shown = ReplicaView { at: Instant::now(), objects: BTreeMap::new(), said: BTreeMap::new() };
    for _batch in 0..BATCHES_MAX {
        let mut reply = conversation.receive()?.context("the list ended early")?;
        let objects = reply["parameters"]["objects"].as_array_mut().context("a list without objects")?;
        for object in objects.drain(..) {
            shown.take(object)?;
        }
        if reply["continues"] != true {
            shown.at = Instant::now();
            return Ok(shown);
        }
    }
    bail!("more than {BATCHES_MAX} batches of objects")
}

impl ReplicaView {
    fn take(&mut self, mut object: Value) -> Result<()> {
        let slots = object["slots"].take();
        let text = |key: &str| object[key].as_str().unwrap_or_default().to_owned();
        let (kind, uid) = (text("kind"), text("uid"));
        for slot in slots.as_array().context("an object with slots")? {
            let said = |key: &str| slot[key].as_str().unwrap_or_default().to_owned();
            let facet = said("facet");
            let what = if facet == "stats" { json!(true) } else { json!([slot["incarnation"], slot["data"]]) };
            let age = Duration::from_millis(slot["age_ms"].as_u64().context("an age")?);
            self.said.insert([kind.clone(), uid.clone(), said("reporter"), facet], ObservedSlot { what, age });
        }
        self.objects.insert([kind, uid], object);
        Ok(())
    }
}
