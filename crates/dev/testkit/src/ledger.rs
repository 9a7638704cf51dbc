//! Records the confirmed changes of a node's clients, and checks after a crash whether they were kept.
//!
//! A client reports a request before it sends it ([`Line::Try`]), and the reply after it has arrived ([`Line::Ack`]).
//! An audit reports existing objects ([`Line::Have`]) and errors ([`Line::Wrong`]). All reports are lines of text, so
//! they can be sent over a serial port. The requests themselves are not part of this module.
//!
//! **Invariant**: after a crash, each object has the last confirmed state, or one that was requested later.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
};

/// Maximum number of notes kept for debugging.
const NOTES_MAX: usize = 20;
/// Text for the state of an object that does not exist.
const ABSENT: &str = "-";

/// An object that may exist or not: kind and name, both without spaces.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// Kind of the object, such as `network`.
    pub kind: String,
    /// Name of the object.
    pub name: String,
}

impl Subject {
    /// Creates a subject from kind and name.
    pub fn new(kind: &str, name: &str) -> Self {
        Self { kind: kind.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.kind, self.name)
    }
}

/// State of an object: a word with its relevant property, or `None` if it does not exist.
pub type State = Option<String>;

/// A report of a client or an audit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Line {
    /// The client is about to request this state.
    Try(Subject, State),
    /// This state was confirmed.
    Ack(Subject, State),
    /// The audit has found this state.
    Have(Subject, String),
    /// An error.
    Wrong(String),
    /// A note.
    Note(String),
    /// The audit is complete.
    Audited,
}

impl fmt::Display for Line {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = |state: &State| state.clone().unwrap_or_else(|| ABSENT.to_owned());
        match self {
            Self::Try(subject, asked) => write!(out, "try {subject} {}", state(asked)),
            Self::Ack(subject, promised) => write!(out, "ack {subject} {}", state(promised)),
            Self::Have(subject, found) => write!(out, "have {subject} {found}"),
            Self::Wrong(what) => write!(out, "wrong {}", what.replace('\n', " ")),
            Self::Note(what) => write!(out, "note {}", what.replace('\n', " ")),
            Self::Audited => out.write_str("audited"),
        }
    }
}

impl Line {
    /// Parses a line. Returns `None` for other output.
    pub fn parse(text: &str) -> Option<Self> {
        let (word, rest) = text.trim_end().split_once(' ').unwrap_or((text.trim_end(), ""));
        let subject = || {
            let mut words = rest.split(' ');
            let subject = Subject::new(words.next()?, words.next()?);
            let state = words.next()?.to_owned();
            words.next().is_none().then_some((subject, state))
        };
        let present = |state: String| (state != ABSENT).then_some(state);
        match word {
            "try" => subject().map(|(subject, state)| Self::Try(subject, present(state))),
            "ack" => subject().map(|(subject, state)| Self::Ack(subject, present(state))),
            "have" => subject().map(|(subject, state)| Self::Have(subject, state)),
            "wrong" => Some(Self::Wrong(rest.to_owned())),
            "note" => Some(Self::Note(rest.to_owned())),
            "audited" => Some(Self::Audited),
            _ => None,
        }
    }
}

/// Known data about one object.
#[derive(Clone, Debug, Default)]
struct Account {
    promised: State,
    /// States requested since the last confirmation.
    open: Vec<State>,
}

/// All requested and confirmed changes.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    accounts: BTreeMap<Subject, Account>,
    found: BTreeMap<Subject, String>,
    wrong: Vec<String>,
    notes: VecDeque<String>,
    acknowledged: u64,
}

impl Ledger {
    /// Processes a line.
    pub fn note(&mut self, line: Line) {
        match line {
            Line::Try(subject, state) => self.accounts.entry(subject).or_default().open.push(state),
            Line::Ack(subject, promised) => {
                self.acknowledged += 1;
                self.accounts.insert(subject, Account { promised, open: Vec::new() });
            }
            Line::Have(subject, state) => drop(self.found.insert(subject, state)),
            Line::Wrong(what) => self.wrong.push(what),
            Line::Note(what) => {
                self.notes.push_back(what);
                if self.notes.len() > NOTES_MAX {
                    self.notes.pop_front();
                }
            }
            Line::Audited => {}
        }
    }

    /// Returns the number of confirmed changes.
    pub const fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// Returns the last notes.
    pub fn notes(&self) -> impl Iterator<Item = &str> {
        self.notes.iter().map(String::as_str)
    }

    /// Compares the results of the latest audit with the confirmed changes, and returns the differences. The audited
    /// state becomes the new expected state.
    pub fn settle(&mut self) -> Vec<String> {
        let mut differences = std::mem::take(&mut self.wrong);
        let found = std::mem::take(&mut self.found);
        for subject in found.keys().filter(|subject| !self.accounts.contains_key(subject)) {
            differences.push(format!("{subject} is there and nobody asked for it"));
        }
        for (subject, account) in &self.accounts {
            let state = found.get(subject).cloned();
            if state != account.promised && !account.open.contains(&state) {
                differences.push(format!(
                    "{subject} is {}, but {} was acknowledged{}",
                    said(&state),
                    said(&account.promised),
                    if account.open.is_empty() { "" } else { " and something else asked for" }
                ));
            }
        }
        let settled = |(subject, state)| (subject, Account { promised: Some(state), open: Vec::new() });
        self.accounts = found.into_iter().map(settled).collect();
        differences
    }
}

fn said(state: &State) -> &str {
    state.as_deref().unwrap_or("absent")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ledger(lines: &[&str]) -> Ledger {
        let mut ledger = Ledger::default();
        lines.iter().for_each(|line| ledger.note(Line::parse(line).expect("a line")));
        ledger
    }

    #[test]
    fn lines_round_trip() {
        let subject = || Subject::new("network", "n1");
        let lines = [
            Line::Try(subject(), Some("nat=true".into())),
            Line::Ack(subject(), None),
            Line::Have(subject(), "nat=false".into()),
            Line::Wrong("a b".into()),
            Line::Note(String::new()),
            Line::Audited,
        ];
        for line in lines {
            assert_eq!(Line::parse(&line.to_string()), Some(line));
        }
        assert_eq!(Line::parse("ack network"), None);
        assert_eq!(Line::parse("acp-shim: a line of somebody else"), None);
    }

    #[test]
    fn lost_acknowledged_writes_and_deletes_are_detected() {
        let before =
            ["try network a on", "ack network a on", "try network b on", "ack network b on", "ack network b -"];
        assert_eq!(ledger(&[&before[..], &["have network a on"]].concat()).settle(), Vec::<String>::new());
        let lost = ledger(&before).settle();
        assert_eq!(lost, ["network a is absent, but on was acknowledged"]);
        let back = ledger(&[&before[..], &["have network a on", "have network b on"]].concat()).settle();
        assert_eq!(back, ["network b is on, but absent was acknowledged"]);
    }

    #[test]
    fn an_unacknowledged_change_may_have_either_outcome() {
        let asked = ["ack network a on", "try network a off"];
        for found in ["have network a on", "have network a off"] {
            assert_eq!(ledger(&[&asked[..], &[found]].concat()).settle(), Vec::<String>::new());
        }
        let mut lost = ledger(&asked);
        assert_eq!(lost.settle().len(), 1, "it cannot be gone");
        assert_eq!(lost.settle().len(), 0, "it is settled");
        assert_eq!(ledger(&["have network c on", "wrong x"]).settle().len(), 2);
    }
}
