//! Specs that clients create, change, read and delete through any node: registries that no image uses, which have no
//! effect on a host.
//!
//! An operation with an unknown result may still be executed later. Its object is not used until this is impossible,
//! and is then checked.

use std::{
    collections::BTreeSet,
    sync::{
        PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use acp_base::Mutex;
use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use crate::{
    fixtures::{
        five::{Five, NODES, ask},
        random::Random,
    },
    soak::{ask::Answer, load::Shared},
};

/// Number of simultaneous clients.
pub(super) const CLIENTS: usize = 4;
/// Number of objects of each client.
const OBJECTS: usize = 6;
/// Prefix of their names.
const PREFIX: &str = "spec-";
/// Time limit of a client for an answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time during which an unanswered operation may still be executed: its deadline, and the delay by a frozen node.
pub(super) const REST: Duration = Duration::from_secs(20);
/// Pause between two operations of a client.
const PAUSE: Duration = Duration::from_millis(20);

/// Returns whether an object is one of these specs.
pub(super) fn is_one(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Known state of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ExpectedState {
    Absent,
    Present {
        uid: String,
        value: u64,
    },
    /// Time since which the state is unknown, and the possible values. The object may also be missing if it was created
    /// or deleted.
    Unclear {
        since: Instant,
        values: BTreeSet<u64>,
        may_be_away: bool,
    },
}

#[derive(Debug)]
struct Spec {
    name: String,
    known: ExpectedState,
}

/// Specs of all clients.
#[derive(Debug)]
pub(super) struct Specs {
    clients: Vec<Mutex<Vec<Spec>>>,
    values: AtomicU64,
}

/// Answer with its data, or an error.
type CallResult = Result<Value, Answer>;

fn call(five: &Five, node: usize, method: &str, parameters: &Value) -> CallResult {
    let lost = |error: anyhow::Error| Answer::Failed {
        code: "Unavailable".to_owned(),
        message: format!("{error:#}"),
        is_unchanged: false,
    };
    // Without a connection, no request was sent.
    let mut connection = five.connect(node).map_err(|error| match lost(error) {
        Answer::Failed { code, message, .. } => Answer::Failed { code, message, is_unchanged: true },
        Answer::Done => Answer::Done,
    })?;
    let answer = ask(&mut connection, PATIENCE, method, parameters).map_err(lost)?;
    answer.map_err(|refused| Answer::Failed {
        code: refused.code,
        message: refused.message,
        is_unchanged: refused.changed == "none",
    })
}

fn value_of(object: &Value) -> Result<u64> {
    let host = object["spec"]["host"].as_str().with_context(|| format!("no host in {object}"))?;
    host.strip_prefix('v').and_then(|digits| digits.parse().ok()).with_context(|| format!("{host:?} is no value"))
}

/// Returns the UID and the value of an object.
fn found(object: &Value) -> Result<(String, u64)> {
    Ok((object["uid"].as_str().context("an object has a uid")?.to_owned(), value_of(object)?))
}

impl Spec {
    /// Returns the contradiction if this was found while no operation was active.
    fn contradiction(&self, seen: Option<&(String, u64)>) -> Option<String> {
        let fits = match (&self.known, seen) {
            (ExpectedState::Absent, seen) => seen.is_none(),
            (ExpectedState::Present { uid, value }, Some(seen)) => (uid, value) == (&seen.0, &seen.1),
            (ExpectedState::Present { .. }, None) => false,
            (ExpectedState::Unclear { may_be_away, .. }, None) => *may_be_away,
            (ExpectedState::Unclear { values, .. }, Some((_, value))) => values.contains(value),
        };
        (!fits).then(|| format!("{} is known as {:?} and found as {seen:?}", self.name, self.known))
    }

    fn learn(&mut self, seen: Option<(String, u64)>) {
        self.known = match seen {
            None => ExpectedState::Absent,
            Some((uid, value)) => ExpectedState::Present { uid, value },
        };
    }

    /// Records an operation with an unknown result. If it was executed, the object has this value or is missing.
    fn doubt(&mut self, value: Option<u64>) {
        let mut values: BTreeSet<u64> = value.into_iter().collect();
        let may_be_away = match &self.known {
            ExpectedState::Present { value: before, .. } => {
                values.insert(*before);
                value.is_none()
            }
            ExpectedState::Absent | ExpectedState::Unclear { .. } => true,
        };
        self.known = ExpectedState::Unclear { since: Instant::now(), values, may_be_away };
    }
}

impl Specs {
    /// There are no objects yet.
    pub(super) fn new() -> Self {
        let spec = |client: usize, number: usize| Spec {
            name: format!("{PREFIX}{client}-{number}"),
            known: ExpectedState::Absent,
        };
        let client = |client: usize| Mutex::new((0..OBJECTS).map(|number| spec(client, number)).collect());
        Self { clients: (0..CLIENTS).map(client).collect(), values: AtomicU64::new(0) }
    }

    /// Sends operations until the soak test ends or an answer contradicts a confirmed operation.
    pub(super) fn work(&self, five: &Five, shared: &Shared, client: usize, mut random: Random) {
        while !shared.stop.wait_for_end(PAUSE) {
            let pass = shared.gate.read().unwrap_or_else(PoisonError::into_inner);
            let mut own = self.clients[client].lock();
            let at = usize::try_from(random.below(OBJECTS as u64)).unwrap_or_default();
            let result = self.operate(five, shared, &mut own[at], &mut random);
            drop((own, pass));
            if let Err(error) = result {
                shared.journal.defect(format!("specs of client {client}: {error:#}"));
                return shared.stop.end();
            }
        }
    }

    fn operate(&self, five: &Five, shared: &Shared, spec: &mut Spec, random: &mut Random) -> Result<()> {
        let node = *random.pick(&NODES).context("there are nodes")?;
        let choice = random.below(10);
        let began = Instant::now();
        let before = spec.known.clone();
        let (called, answer) = match &before {
            ExpectedState::Unclear { since, .. } if since.elapsed() < REST => return Ok(()),
            ExpectedState::Unclear { .. } => ("spec look", self.read(five, node, spec)?),
            ExpectedState::Absent => ("spec create", self.create(five, node, spec)?),
            ExpectedState::Present { .. } if choice < 3 => ("spec read", self.read(five, node, spec)?),
            ExpectedState::Present { uid, .. } if choice < 8 => ("spec update", self.update(five, node, spec, uid)?),
            ExpectedState::Present { uid, .. } => ("spec delete", delete(five, node, spec, uid)?),
        };
        let end = match &answer {
            Answer::Done => "ok",
            Answer::Failed { code, .. } => code,
        };
        shared.journal.operation(called, end, began.elapsed());
        let line = format!("{called} of {} through n{node}: {}", spec.name, answer.brief());
        if answer != Answer::Done {
            shared.journal.note(&line);
        }
        anyhow::ensure!(answer.is_excused(), "{line}; it was known as {before:?}");
        Ok(())
    }

    fn next_value(&self) -> u64 {
        self.values.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn create(&self, five: &Five, node: usize, spec: &mut Spec) -> Result<Answer> {
        let value = self.next_value();
        let declared = json!({ "host": format!("v{value}") });
        let asked = json!({ "kind": "registry", "name": spec.name, "spec": declared });
        Ok(match call(five, node, "acp.cluster.Create", &asked) {
            Ok(made) => {
                spec.learn(Some((made["uid"].as_str().context("an object has a uid")?.to_owned(), value)));
                Answer::Done
            }
            Err(failed) => doubted(spec, Some(value), failed),
        })
    }

    fn update(&self, five: &Five, node: usize, spec: &mut Spec, uid: &str) -> Result<Answer> {
        let value = self.next_value();
        let asked = json!({ "kind": "registry", "uid": uid, "patch": { "host": format!("v{value}") } });
        Ok(match call(five, node, "acp.cluster.Update", &asked) {
            Ok(_done) => {
                spec.learn(Some((uid.to_owned(), value)));
                Answer::Done
            }
            Err(failed) => doubted(spec, Some(value), failed),
        })
    }

    /// Reads the latest state.
    fn read(&self, five: &Five, node: usize, spec: &mut Spec) -> Result<Answer> {
        let asked = json!({ "kind": "registry", "name": spec.name, "linearizable": true });
        let seen = match call(five, node, "acp.cluster.Get", &asked) {
            Ok(reply) => Some(found(&reply["object"])?),
            Err(Answer::Failed { code, .. }) if code == "NotFound" => None,
            Err(failed) => return Ok(failed),
        };
        if let Some(wrong) = spec.contradiction(seen.as_ref()) {
            anyhow::bail!("{wrong} by a linearizable read through n{node}");
        }
        spec.learn(seen);
        Ok(Answer::Done)
    }

    /// Returns the differences between the known and the actual state on n1. All nodes have the same log.
    pub(super) fn differences(&self, five: &Five) -> Result<Vec<String>> {
        let mut wrong = Vec::new();
        let seen = list(five)?;
        for spec in
            self.clients.iter().flat_map(|client| client.lock().iter().map(Spec::clone_known).collect::<Vec<_>>())
        {
            wrong.extend(spec.contradiction(seen.iter().find(|(name, _)| *name == spec.name).map(|(_, found)| found)));
        }
        Ok(wrong)
    }

    /// Updates the uncertain objects. All operations have ended.
    pub(super) fn learn(&self, five: &Five) -> Result<()> {
        let seen = list(five)?;
        for client in &self.clients {
            for spec in client.lock().iter_mut() {
                // A recent request may still be executed.
                if matches!(&spec.known, ExpectedState::Unclear { since, .. } if since.elapsed() >= REST) {
                    spec.learn(seen.iter().find(|(name, _)| *name == spec.name).map(|(_, found)| found.clone()));
                }
            }
        }
        Ok(())
    }

    /// Deletes the objects.
    pub(super) fn delete(&self, five: &Five) -> Result<()> {
        for (name, (uid, _)) in list(five)? {
            let asked = json!({ "kind": "registry", "uid": uid });
            five.call(1, "cluster", "acp.cluster.Delete", asked).with_context(|| name)?;
        }
        for spec in self.clients.iter().flat_map(|client| client.lock().drain(..).collect::<Vec<_>>()) {
            drop(spec);
        }
        Ok(())
    }
}

impl Spec {
    fn clone_known(&self) -> Self {
        Self { name: self.name.clone(), known: self.known.clone() }
    }
}

/// Records a failed operation: either nothing was changed, or the result is unknown.
fn doubted(spec: &mut Spec, value: Option<u64>, failed: Answer) -> Answer {
    if !matches!(failed, Answer::Failed { is_unchanged: true, .. }) {
        spec.doubt(value);
    }
    failed
}

fn delete(five: &Five, node: usize, spec: &mut Spec, uid: &str) -> Result<Answer> {
    Ok(match call(five, node, "acp.cluster.Delete", &json!({ "kind": "registry", "uid": uid })) {
        Ok(_done) => {
            spec.learn(None);
            Answer::Done
        }
        Err(failed) => doubted(spec, None, failed),
    })
}

/// Lists the existing objects by name, according to n1.
fn list(five: &Five) -> Result<Vec<(String, (String, u64))>> {
    let registries = five.json(1, &["object", "list", "registry"])?;
    let ours = registries
        .as_array()
        .context("a list")?
        .iter()
        .filter(|registry| registry["name"].as_str().is_some_and(is_one));
    ours.map(|registry| Ok((registry["name"].as_str().unwrap_or_default().to_owned(), found(registry)?))).collect()
}
