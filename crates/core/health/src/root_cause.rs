//! Root causes: finds the problem that another problem results from.

use std::{collections::BTreeMap, time::Duration};

use acp_base::Name;
use acp_wire_model::Kind;

use crate::episodes::{Episode, Key};

/// Maximum time by which a cause may be detected later than its effect. Services check their objects every few seconds.
const SOON: Duration = Duration::from_secs(10);

/// Rules whose problems can cause others. A wrong clock, for example, stops no system.
const CAUSES: [&str; 4] = ["away", "full", "reason", "silent"];

/// Maximum length of a chain of causes. The longest real one is system, pool, service, node.
const DEPTH_MAX: usize = 6;

/// Index of the problems that can cause others.
#[derive(Debug)]
pub(crate) struct Roots<'a> {
    episodes: &'a BTreeMap<Key, Episode>,
    /// First problem of each object on each node. For nodes, the third field is `None`.
    first: BTreeMap<(Kind, &'a str, Option<&'a Name>), &'a Key>,
}

impl<'a> Roots<'a> {
    pub(crate) fn of(episodes: &'a BTreeMap<Key, Episode>) -> Self {
        let mut first: BTreeMap<_, &'a Key> = BTreeMap::new();
        let causes = episodes.iter().filter(|(key, episode)| episode.is_present() && CAUSES.contains(&key.0.as_ref()));
        for (key, episode) in causes {
            let known = first.entry((key.1, key.4.as_str(), place(key.1, key.3.as_ref()))).or_insert(key);
            if episode.first < episodes[*known].first {
                *known = key;
            }
        }
        Self { episodes, first }
    }

    /// Returns the root cause of a problem, or `None` if it has no known cause.
    pub(crate) fn root(&self, key: &Key) -> Option<&'a Key> {
        let mut root = None;
        let mut at = key;
        for _ in 0..DEPTH_MAX {
            let Some(cause) = self.cause(at) else { break };
            root = Some(cause);
            at = cause;
        }
        root
    }

    /// Returns the problem of an object that a service's message still mentions, although the object has recovered or
    /// is deleted.
    fn repaired(&self, key: &Key, episode: &Episode) -> Option<&'a Key> {
        let is_its =
            |other: &&Key| other.1 != Kind::Service && other.3 == key.3 && names(&episode.finding.text, &other.4);
        self.episodes.keys().find(is_its)
    }

    fn cause(&self, key: &Key) -> Option<&'a Key> {
        let episode = self.episodes.get(key)?;
        if key.0 == "repeated" {
            return self.repaired(key, episode);
        }
        let node = episode.finding.node.as_ref();
        episode.finding.lies_on.iter().find_map(|(kind, name)| {
            let cause = *self.first.get(&(*kind, name.as_str(), place(*kind, node)))?;
            // The status of a node that is offline is outdated, so all problems there count as consequences.
            let is_away = cause.0 == "away" && cause.3.as_ref() == node;
            // A problem that has returned may have a different cause this time.
            let is_first = self.episodes[cause].first <= episode.again + SOON;
            (cause != key && (is_away || (is_first && !is_beside(key, cause)))).then_some(cause)
        })
    }
}

/// Returns whether a text contains this name as a word.
pub(crate) fn names(text: &str, name: &str) -> bool {
    text.split(|c: char| !c.is_alphanumeric() && !"-_./".contains(c)).any(|word| word.trim_end_matches('.') == name)
}

fn place(kind: Kind, node: Option<&Name>) -> Option<&Name> {
    node.filter(|_| kind != Kind::Node)
}

/// Returns whether two problems of the same node or service are independent. Silence is the exception: it results from
/// any other problem.
fn is_beside(key: &Key, cause: &Key) -> bool {
    (key.1, &key.4) == (cause.1, &cause.4) && key.0 != "silent"
}
