//! Selection of voters: when the control plane grows, shrinks, or replaces failed voters.
//!
//! [`plan`] is a pure function that returns the next step. The hub calls it after every step and whenever a member
//! appears or disappears, and executes the step.
//!
//! **Invariants**:
//!
//! - A new set of voters is only proposed if a majority of the current voters and a majority of the new ones are
//!   online.
//! - A change either replaces one voter, or only adds voters, or only removes voters.
//! - The number of voters is odd, unless members are missing, or a voter has lost its log and is being restored.
//! - Beside a single voter, one other member keeps the log as a learner, so that it can take over.
//! - A witness votes only if no online server can have its vote.
//! - If no member changes its state, the sequence of steps ends.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::Uid;

/// Time for which a voter may be offline before another member replaces it, in milliseconds. It is longer than a
/// restart of its daemons.
pub const AWAY_MAX_MS: u64 = 10_000;

/// Number of log entries by which a learner may lag behind when it becomes a voter: about one batch.
pub const LAG_MAX: u64 = 512;

/// Maximum number of voters added or removed in one step: from one odd number to the next.
const STEP_MAX: usize = 2;

/// A member from the leader's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Whether it is parked.
    pub parked: bool,
    /// Whether it is online. The leader always is.
    pub online: bool,
    /// Time since the last change of `online`, in milliseconds.
    pub for_ms: u64,
    /// Whether it is a controller and has the key of the certificate authority.
    pub prepared: bool,
}

/// The next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing to do, or wait until the situation changes.
    Nothing,
    /// Make this member a controller: it receives the key of the certificate authority and reports its checkpoint key.
    Prepare(Uid),
    /// Start to replicate the log to this controller.
    AddLearner(Uid),
    /// Record in the membership whether this controller is the permanent learner.
    SetLearner(Uid, bool),
    /// Make these controllers the voters.
    SetVoters(BTreeSet<Uid>),
    /// End the role of this controller. It no longer receives the log.
    Dismiss(Uid),
}

/// The leader's view of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// Desired number of voters: 1, 3 or 5.
    pub wanted: u32,
    /// The leader. It takes precedence over other voters.
    pub leader: Uid,
    /// The members.
    pub members: BTreeMap<Uid, Candidate>,
    /// The current voters, including removed members.
    pub voters: BTreeSet<Uid>,
    /// Voters and permanent learners that are running but have lost their log. Such a voter no longer knows its votes
    /// and acknowledged entries. They lose their role, and can return like any other member.
    pub lost_logs: BTreeSet<Uid>,
    /// Learners, with the number of log entries by which each lags behind.
    pub learners: BTreeMap<Uid, u64>,
    /// Controllers that the membership records as permanent learners.
    pub permanent_learners: BTreeSet<Uid>,
    /// Members that run no systems.
    pub witnesses: BTreeSet<Uid>,
}

/// Returns the next step.
pub fn plan(view: &View) -> Step {
    if !view.has_majority(&view.voters) {
        return Step::Nothing;
    }
    let next = view.next();
    if next == view.voters {
        let promoted = || view.permanent_learners.intersection(&view.voters).next().copied();
        return (view.without_lost_logs().map(Step::SetVoters))
            .or_else(|| promoted().map(|uid| Step::SetLearner(uid, false)))
            .or_else(|| view.superfluous().map(Step::Dismiss))
            .or_else(|| view.towards_standby())
            .unwrap_or(Step::Nothing);
    }
    for uid in next.difference(&view.voters).copied() {
        if !view.members.get(&uid).is_some_and(|member| member.prepared) {
            return Step::Prepare(uid);
        }
        match view.learners.get(&uid) {
            None => return Step::AddLearner(uid),
            Some(behind) if *behind > LAG_MAX => return Step::Nothing,
            Some(_) => {}
        }
    }
    Step::SetVoters(next)
}

impl View {
    /// Returns the server to which a witness should hand the leadership.
    ///
    /// While a voter is missing, each entry needs the witness anyway. A second election would then only delay the failover.
    /// `last_missed` orders the servers by the time at which they were last offline: one that has just booted may be too busy to renew leases.
    pub fn better_leader<T: Ord>(&self, last_missed: impl Fn(Uid) -> T) -> Option<Uid> {
        let is_due = self.witnesses.contains(&self.leader) && self.voters.iter().all(|uid| self.is_online(*uid));
        let servers = self.voters.difference(&self.witnesses).copied();
        servers.filter(|uid| is_due && self.is_able(*uid)).min_by_key(|uid| last_missed(*uid))
    }

    /// Returns the voters after the next change. They are the current ones if no change is necessary, or if none is
    /// safe.
    fn next(&self) -> BTreeSet<Uid> {
        let target = self.target();
        let next = if target.is_empty() { self.voters.clone() } else { self.towards(&target) };
        if self.has_majority(&next) { next } else { self.voters.clone() }
    }

    /// Returns the current voters with one change towards the target.
    fn towards(&self, target: &BTreeSet<Uid>) -> BTreeSet<Uid> {
        let mut next = self.voters.clone();
        let mut going: Vec<Uid> = self.voters.difference(target).copied().collect();
        // Remove offline voters first, so that the remaining ones keep a majority.
        going.sort_by_key(|uid| (!self.is_online(*uid), self.rank(*uid)));
        let mut coming: Vec<Uid> = target.difference(&self.voters).copied().collect();
        coming.sort_by_key(|uid| self.rank(*uid));
        match self.voters.len().checked_sub(target.len()) {
            Some(fewer) if fewer > 0 => {
                for uid in going.iter().rev().take(fewer.min(STEP_MAX)) {
                    next.remove(uid);
                }
            }
            _ => match (going.last(), coming.first()) {
                (Some(gone), Some(come)) => {
                    next.remove(gone);
                    next.insert(*come);
                }
                _ => next.extend(coming.into_iter().take(STEP_MAX)),
            },
        }
        next
    }

    /// Returns the best final set of voters: an odd number of suitable members, those with the best rank first.
    fn target(&self) -> BTreeSet<Uid> {
        let mut able: Vec<Uid> = self.members.keys().copied().filter(|uid| self.is_able(*uid)).collect();
        able.sort_by_key(|uid| self.rank(*uid));
        let members = self.members.values().filter(|member| !member.parked).count();
        let wanted = usize::try_from(self.wanted).unwrap_or(usize::MAX);
        able.truncate(odd(wanted.min(members).min(able.len())));
        able.into_iter().collect()
    }

    /// Whether the member can be a voter. An offline member can stay a voter, but not become one.
    fn is_able(&self, uid: Uid) -> bool {
        let member = self.members.get(&uid);
        member.is_some_and(|member| !member.parked && (member.online || self.voters.contains(&uid)))
    }

    /// Returns the rank of a member; members with a lower rank are preferred as voters. The order is: the leader,
    /// online voters, voters that have just gone offline, other members (controllers and those with the smallest lag
    /// first), witnesses, lost voters, and parked members.
    fn rank(&self, uid: Uid) -> (u8, u8, u64, Uid) {
        let Some(member) = self.members.get(&uid) else { return (8, 8, 0, uid) };
        let behind = self.learners.get(&uid);
        let class = if member.parked {
            7
        } else if uid == self.leader {
            0
        } else if self.voters.contains(&uid) {
            match (member.online, member.for_ms >= AWAY_MAX_MS) {
                (true, _) => 1,
                (false, false) => 2,
                (false, true) => 6,
            }
        } else if member.prepared {
            3
        } else {
            4
        };
        // Among themselves, witnesses keep their order. Otherwise two would take the vote from each other in turn.
        let group = if self.witnesses.contains(&uid) { class.max(5) } else { class };
        (group, class, behind.copied().unwrap_or(u64::MAX), uid)
    }

    fn is_online(&self, uid: Uid) -> bool {
        uid == self.leader || self.members.get(&uid).is_some_and(|member| member.online)
    }

    fn has_majority(&self, voters: &BTreeSet<Uid>) -> bool {
        voters.iter().filter(|uid| self.is_online(**uid)).count() * 2 > voters.len()
    }

    /// Returns the current voters without one that has lost its log, for the case that no member can replace it.
    fn without_lost_logs(&self) -> Option<BTreeSet<Uid>> {
        let lost = self.lost_logs.iter().find(|uid| self.voters.contains(uid) && !self.is_online(**uid))?;
        let without: BTreeSet<Uid> = self.voters.iter().copied().filter(|uid| uid != lost).collect();
        self.has_majority(&without).then_some(without)
    }

    /// Returns a controller or learner that is not needed.
    fn superfluous(&self) -> Option<Uid> {
        let prepared = self.members.iter().filter(|(_, member)| member.prepared).map(|(uid, _)| *uid);
        let mut kept = prepared.chain(self.learners.keys().copied());
        let standby = self.standby();
        kept.find(|uid| !self.voters.contains(uid) && Some(*uid) != standby)
    }

    /// Returns the member that should keep the log beside a single voter. It keeps this role while it is offline,
    /// unless another member is online. A larger cluster that asks for one voter gets no learner.
    fn standby(&self) -> Option<Uid> {
        if self.voters.len() != 1 || (self.wanted == 1 && self.members.len() > 2) {
            return None;
        }
        let is_suitable = |(uid, member): &(&Uid, &Candidate)| {
            let has_log = member.prepared && self.learners.contains_key(uid);
            !self.voters.contains(uid) && !member.parked && !self.lost_logs.contains(uid) && (member.online || has_log)
        };
        let rank =
            |(uid, member): &(&Uid, &Candidate)| (!member.online, self.witnesses.contains(uid), !member.prepared);
        let best = self.members.iter().filter(is_suitable).min_by_key(rank);
        best.map(|(uid, _)| *uid)
    }

    /// Returns the next step that makes [`Self::standby`] a learner. The membership records its role before it has the
    /// log, so the voter always knows who may have taken over.
    fn towards_standby(&self) -> Option<Step> {
        let uid = self.standby()?;
        if !self.members.get(&uid)?.prepared {
            Some(Step::Prepare(uid))
        } else if !self.permanent_learners.contains(&uid) {
            Some(Step::SetLearner(uid, true))
        } else {
            (!self.learners.contains_key(&uid)).then_some(Step::AddLearner(uid))
        }
    }
}

/// Returns the largest odd number up to this one, or 0 for 0.
const fn odd(number: usize) -> usize {
    if number == 0 || number % 2 == 1 { number } else { number - 1 }
}
