//! Model of the expected objects: everything that was confirmed and not deleted afterwards.
//!
//! An operation that has failed without a change was not executed. After any other error, it may have been executed
//! completely or not at all, until this is checked. It is never executed partially.
//!
//! Each client has its own model with its own names, so it knows the order of its operations.

use std::time::{Duration, Instant};

use acp_dev_testkit::process::Identity;
use serde_json::Value;

use super::ask::Answer;

/// Prefix of all names in a soak test.
pub(super) const PREFIX: &str = "soak-";

/// Kind of object that clients create.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    System,
    Volume,
    Image,
    Network,
}

impl Kind {
    /// Returns the name in `acpctl` and in the cluster database.
    pub(super) const fn noun(self) -> &'static str {
        match self {
            Self::System => "system",
            Self::Volume => "volume",
            Self::Image => "image",
            Self::Network => "network",
        }
    }
}

/// Expected existence of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Existence {
    /// The object must not exist.
    Absent,
    /// The object must exist.
    Present,
    /// The object may exist completely or not at all.
    Unclear,
}

/// Requested power state of a system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Power {
    Off,
    On,
    Unclear,
}

/// Declaration as it was first read.
#[derive(Clone, Debug)]
pub(super) struct FirstDeclaration {
    pub(super) uid: String,
    pub(super) version: u64,
    pub(super) spec: Value,
}

/// Name with the expected state of its object.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) belief: Existence,
    pub(super) power: Power,
    /// Network of a system.
    pub(super) network: Option<String>,
    /// Source of a linked clone.
    pub(super) source: Option<String>,
    /// Possible sizes of a volume in MiB. There are several after an expansion with an unknown result.
    pub(super) sizes: Vec<u64>,
    pub(super) seen: Option<FirstDeclaration>,
    /// Time since which the result of an operation is unknown. It may still be executed.
    pub(super) doubted: Option<Instant>,
    /// Process of a running system, if it is known.
    pub(super) qemu: Option<Identity>,
}

impl Item {
    fn new(kind: Kind, name: String) -> Self {
        Self {
            kind,
            name,
            belief: Existence::Absent,
            power: Power::Off,
            network: None,
            source: None,
            sizes: Vec::new(),
            seen: None,
            doubted: None,
            qemu: None,
        }
    }

    /// Records the result of a creation. Fails if it contradicts a confirmed operation.
    pub(super) fn created(&mut self, answer: &Answer) -> Result<(), String> {
        self.power = Power::Off;
        self.belief = match answer {
            Answer::Done => Existence::Present,
            Answer::Failed { code, .. } if code == "AlreadyExists" && self.belief == Existence::Absent => {
                return Err(format!("{} {} exists and must not", self.kind.noun(), self.name));
            }
            Answer::Failed { is_unchanged: true, .. } => Existence::Absent,
            Answer::Failed { .. } => Existence::Unclear,
        };
        Ok(())
    }

    /// Records the result of a deletion.
    pub(super) fn deleted(&mut self, answer: &Answer) -> Result<(), String> {
        match answer {
            Answer::Done => self.forget(),
            Answer::Failed { code, .. } if code == "NotFound" => {
                self.lost_unless_unclear()?;
                self.forget();
            }
            Answer::Failed { .. } => self.belief = Existence::Unclear,
        }
        Ok(())
    }

    /// Records the result of a power action, which leads to this power state if it was executed.
    pub(super) fn powered(&mut self, power: Power, answer: &Answer) -> Result<(), String> {
        self.qemu = None;
        match answer {
            Answer::Done => self.power = power,
            Answer::Failed { code, .. } if code == "NotFound" => {
                self.lost_unless_unclear()?;
                self.forget();
            }
            Answer::Failed { .. } => self.power = Power::Unclear,
        }
        Ok(())
    }

    /// Records the result of an expansion.
    pub(super) fn expanded(&mut self, to: &[u64], answer: &Answer) -> Result<(), String> {
        match answer {
            Answer::Done => self.sizes = to.to_vec(),
            Answer::Failed { code, .. } if code == "NotFound" => {
                self.lost_unless_unclear()?;
                self.forget();
            }
            Answer::Failed { is_unchanged: true, .. } => {}
            Answer::Failed { .. } => self.sizes.extend(to),
        }
        Ok(())
    }

    /// Records whether the result of an operation is known.
    pub(super) fn doubt(&mut self, answer: &Answer) {
        let is_unknown = matches!(answer, Answer::Failed { is_unchanged: false, .. });
        self.doubted = is_unknown.then(Instant::now);
    }

    fn lost_unless_unclear(&self) -> Result<(), String> {
        if self.belief == Existence::Present {
            return Err(format!("{} {} was acknowledged and is lost", self.kind.noun(), self.name));
        }
        Ok(())
    }

    /// Records that the object does not exist any more.
    pub(super) fn forget(&mut self) {
        *self = Self::new(self.kind, std::mem::take(&mut self.name));
    }
}

/// Operation of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Create,
    /// Clones the item at this position.
    Clone {
        from: usize,
        linked: bool,
    },
    Expand,
    Start,
    Stop,
    Shutdown,
    Reset,
    Delete,
}

/// Objects of a client.
#[derive(Debug)]
pub(super) struct Model {
    pub(super) items: Vec<Item>,
    /// Time for which an object is not used after an operation with an unknown result. If calls are forwarded between
    /// nodes, the call of a disconnected caller may still be pending.
    pub(super) rest: Duration,
    /// Whether the client also starts its systems.
    pub(super) is_starting: bool,
}

impl Model {
    /// Creates the names of a client, without any objects. `tight` is a pool that becomes full.
    pub(super) fn new(client: usize, tight: Option<&str>) -> Self {
        let name = |suffix: &str| format!("{PREFIX}{client}-{suffix}");
        let mut items = vec![
            Item::new(Kind::System, name("a")),
            Item::new(Kind::System, name("b")),
            Item::new(Kind::Volume, format!("default/{}", name("v"))),
            Item::new(Kind::Volume, format!("default/{}", name("w"))),
            Item::new(Kind::Image, name("i")),
            Item::new(Kind::Network, name("n")),
        ];
        items.extend(tight.map(|pool| Item::new(Kind::Volume, format!("{pool}/{}", name("t")))));
        Self { items, rest: Duration::ZERO, is_starting: true }
    }

    /// Returns all possible operations with their weights.
    pub(super) fn choices(&self) -> Vec<(u64, (usize, Verb))> {
        let all = self.items.iter().enumerate();
        all.filter(|(_, item)| !self.is_resting(item))
            .flat_map(|(at, item)| {
                let verbs = match (item.belief, item.kind) {
                    (Existence::Absent, Kind::Volume) => self.volume_makers(item),
                    (Existence::Absent, _) => vec![(5, Verb::Create)],
                    (Existence::Unclear, _) => vec![(5, Verb::Delete)],
                    (Existence::Present, Kind::System) => self.power_verbs(item),
                    (Existence::Present, Kind::Volume) => self.volume_verbs(item),
                    (Existence::Present, Kind::Image | Kind::Network) => self.deletion(item),
                };
                verbs.into_iter().map(move |(weight, verb)| (weight, (at, verb)))
            })
            .collect()
    }

    /// Returns whether the object must not be used yet.
    pub(super) fn is_resting(&self, item: &Item) -> bool {
        item.doubted.is_some_and(|since| since.elapsed() < self.rest)
    }

    fn volume_makers(&self, item: &Item) -> Vec<(u64, Verb)> {
        let pool = |name: &str| name.split('/').next().map(str::to_owned);
        let sources = self.items.iter().enumerate().filter(|(_, source)| {
            source.kind == Kind::Volume && source.belief == Existence::Present && pool(&source.name) == pool(&item.name)
        });
        let clones = sources
            .flat_map(|(from, _)| [(3, Verb::Clone { from, linked: false }), (2, Verb::Clone { from, linked: true })]);
        std::iter::once((5, Verb::Create)).chain(clones).collect()
    }

    fn volume_verbs(&self, item: &Item) -> Vec<(u64, Verb)> {
        if self.is_used(item) { Vec::new() } else { vec![(3, Verb::Expand), (3, Verb::Delete)] }
    }

    fn deletion(&self, item: &Item) -> Vec<(u64, Verb)> {
        if self.is_used(item) { Vec::new() } else { vec![(3, Verb::Delete)] }
    }

    /// Returns whether another object of this client uses a volume or a network.
    fn is_used(&self, item: &Item) -> bool {
        let uses =
            |other: &Item| other.source.as_ref() == Some(&item.name) || other.network.as_ref() == Some(&item.name);
        self.items.iter().any(|other| other.belief != Existence::Absent && uses(other))
    }

    /// Only one system of a client runs at a time, because emulated guests use all available processor time.
    fn power_verbs(&self, item: &Item) -> Vec<(u64, Verb)> {
        let others = self.items.iter().filter(|other| other.kind == Kind::System && other.name != item.name);
        let is_free = others.into_iter().all(|other| other.power == Power::Off);
        match item.power {
            Power::Off if is_free && self.is_starting => vec![(8, Verb::Start), (2, Verb::Delete)],
            Power::Off => vec![(2, Verb::Delete)],
            Power::On => vec![(3, Verb::Stop), (2, Verb::Reset), (1, Verb::Shutdown)],
            Power::Unclear => vec![(6, Verb::Stop)],
        }
    }
}
