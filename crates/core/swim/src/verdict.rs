//! The hub's verdict on a node, as a pure function of the known facts.
//!
//! Not part of this module: updates of the facts ([`Verdicts`](crate::Verdicts)), and reactions to a verdict. Only
//! leases determine whether a system may be started on another node. A verdict only tells whether it is worth trying.

use std::{fmt, time::Duration};

use acp_base::Uid;

/// The verdict on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The node has a session with the hub.
    Online,
    /// The node has a session and answers, but its ring does not reach it.
    Isolated,
    /// The hub has no session with the node, but the node is alive, or its death is not certain.
    Unmanaged,
    /// The node has neither a session nor contact with its ring, and it has not answered a confirmation request.
    Down,
    /// The hub cannot decide: it has no quorum, or no member that would see the node is reachable.
    Unknown {
        /// The last verdict; `None` if there was none.
        last: Option<DefiniteVerdict>,
        /// Age of the last verdict, or the time since the node is known if there was none.
        age: Duration,
    },
}

/// A definite verdict, which can be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DefiniteVerdict {
    /// Corresponds to [`Verdict::Online`].
    Online,
    /// Corresponds to [`Verdict::Isolated`].
    Isolated,
    /// Corresponds to [`Verdict::Unmanaged`].
    Unmanaged,
    /// Corresponds to [`Verdict::Down`].
    Down,
}

/// State of the session between the node and the hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Session {
    /// The session is open, and messages arrive.
    Up,
    /// The session is open, but no message has arrived for [`MUTE`](crate::timing::MUTE).
    Mute,
    /// There is no session.
    Down,
}

/// Reports of the other members of the node's ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Swim {
    /// The ring has no other members that could report.
    Alone,
    /// No member has reported, or none of those that did has a session.
    Unheard,
    /// No member has reported a problem.
    Alive,
    /// These members suspect the node. None considers it dead.
    Suspect(Vec<Uid>),
    /// These members consider the node dead, but they are fewer than half.
    Accused(Vec<Uid>),
    /// These members consider the node dead, and they are at least half.
    Down(Vec<Uid>),
}

/// Result of the hub's own request to the node, over the agent link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// There was no request.
    None,
    /// The first request is pending.
    Pending,
    /// The node has answered, or sent another message over its session since.
    Answered,
    /// The node has not answered.
    Failed,
}

/// The known facts about a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// State of the session.
    pub session: Session,
    /// Time since the last change of the session.
    pub session_for: Duration,
    /// Reports of the ring.
    pub swim: Swim,
    /// Time since the last change of these reports.
    pub swim_for: Duration,
    /// Result of the hub's own request.
    pub confirmation: Confirmation,
    /// Whether this hub leads a majority.
    pub quorum: bool,
    /// The last verdict.
    pub last: Option<DefiniteVerdict>,
    /// Time since the last verdict was confirmed, or since the node is known if there was none.
    pub age: Duration,
}

/// Returns the verdict for these facts.
///
/// | quorum | session | ring | confirmation | verdict |
/// |---|---|---|---|---|
/// | no | | | | unknown, with the last verdict and its age |
/// | yes | up, mute | not down | | online |
/// | yes | up, mute | down | answered | isolated |
/// | yes | mute | down | failed | **down** |
/// | yes | up, mute | down | otherwise | online |
/// | yes | down | any | answered | unmanaged |
/// | yes | down | down, or alone | failed | **down** |
/// | yes | down | unheard | otherwise | unknown, with the last verdict and its age |
/// | yes | down | otherwise | otherwise | unmanaged |
pub fn judge(facts: &Facts) -> Verdict {
    if !facts.quorum {
        return unknown(facts);
    }
    let is_down = matches!(facts.swim, Swim::Down(_));
    match (facts.session, facts.confirmation) {
        (Session::Mute, Confirmation::Failed) if is_down => Verdict::Down,
        (Session::Up | Session::Mute, Confirmation::Answered) if is_down => Verdict::Isolated,
        (Session::Up | Session::Mute, _) => Verdict::Online,
        (Session::Down, Confirmation::Answered) => Verdict::Unmanaged,
        (Session::Down, Confirmation::Failed) if is_down || facts.swim == Swim::Alone => Verdict::Down,
        (Session::Down, _) if facts.swim == Swim::Unheard => unknown(facts),
        (Session::Down, _) => Verdict::Unmanaged,
    }
}

const fn unknown(facts: &Facts) -> Verdict {
    Verdict::Unknown { last: facts.last, age: facts.age }
}

/// Whether the result of a confirmation request could change the verdict.
pub(crate) const fn wants_confirmation(facts: &Facts) -> bool {
    match facts.swim {
        // Ask after the first such report, so that the result is known when the other reports arrive.
        Swim::Accused(_) | Swim::Down(_) => facts.quorum,
        // If no member is heard, an answer changes the verdict to `unmanaged`.
        Swim::Alone | Swim::Unheard => facts.quorum && matches!(facts.session, Session::Down),
        Swim::Alive | Swim::Suspect(_) => false,
    }
}

impl Verdict {
    /// Returns the verdict in a form that can be stored, if it is definite.
    pub const fn standing(&self) -> Option<DefiniteVerdict> {
        match self {
            Self::Online => Some(DefiniteVerdict::Online),
            Self::Isolated => Some(DefiniteVerdict::Isolated),
            Self::Unmanaged => Some(DefiniteVerdict::Unmanaged),
            Self::Down => Some(DefiniteVerdict::Down),
            Self::Unknown { .. } => None,
        }
    }
}

impl fmt::Display for DefiniteVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Online => "online",
            Self::Isolated => "isolated",
            Self::Unmanaged => "unmanaged",
            Self::Down => "down",
        })
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self, self.standing()) {
            (_, Some(standing)) => standing.fmt(f),
            (Self::Unknown { last: Some(last), age }, None) => write!(f, "unknown, {last} {} s ago", age.as_secs()),
            _ => f.write_str("unknown"),
        }
    }
}

/// Formats the evidence as a sentence with the IDs of nodes.
impl fmt::Display for Facts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, &|node| node.to_string())
    }
}

impl Facts {
    /// Returns the evidence as a sentence for `acpctl node show` and for events. `called` returns the name of a node.
    pub fn sentence(&self, called: impl Fn(Uid) -> String) -> String {
        let mut sentence = String::new();
        // Writing to a string cannot fail.
        self.write(&mut sentence, &called).unwrap_or_default();
        sentence
    }

    fn write(&self, f: &mut dyn fmt::Write, called: &dyn Fn(Uid) -> String) -> fmt::Result {
        if !self.quorum {
            f.write_str("no quorum; ")?;
        }
        let names = |nodes: &[Uid]| first_three(nodes, called);
        let session = match self.session {
            Session::Up => "session up",
            Session::Mute => "session up but silent",
            Session::Down => "no session",
        };
        write!(f, "{session} for {}; ", span(self.session_for))?;
        match &self.swim {
            Swim::Alone => f.write_str("alone in its ring")?,
            Swim::Unheard => f.write_str("no node of its ring reports")?,
            Swim::Alive => f.write_str("alive in its ring")?,
            Swim::Suspect(by) => write!(f, "suspected by {}", names(by))?,
            Swim::Accused(by) => write!(f, "reported down only by {}", names(by))?,
            Swim::Down(by) => write!(f, "reported down by {}", names(by))?,
        }
        write!(f, " for {}", span(self.swim_for))?;
        f.write_str(match self.confirmation {
            Confirmation::None => "",
            Confirmation::Pending => "; it was asked whether it is up",
            Confirmation::Answered => "; it answers",
            Confirmation::Failed => "; it does not answer",
        })
    }
}

/// Formats a duration: in milliseconds below one second, otherwise in seconds.
fn span(of: Duration) -> String {
    if of.as_secs() == 0 { format!("{} ms", of.as_millis()) } else { format!("{} s", of.as_secs()) }
}

/// Formats the first three nodes of a list and the number of others.
fn first_three(nodes: &[Uid], called: &dyn Fn(Uid) -> String) -> String {
    let (shown, others) = nodes.split_at(nodes.len().min(3));
    let names: Vec<String> = shown.iter().map(|node| called(*node)).collect();
    let names = names.join(", ");
    if others.is_empty() { names } else { format!("{names} and {} more", others.len()) }
}
