//! Tracks which members are online, which means that they watch the directory, and when they last sent a keep-alive.
//! The data comes from this hub and, on the leader, from the reports of the other voters' hubs. It is not stored.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use acp_base::{BootInstant, Mutex, Uid};
use acp_core_membership::State;
use acp_io_daemon::boot_now;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::metrics;

/// Maximum number of watches of one member: the current one, and one whose end has not been noticed yet. A new one ends
/// the oldest.
const WATCHES_MAX: usize = 2;

/// Maximum age of a voter's report, which is sent twice per second.
const TOLD_MAX: Duration = Duration::from_secs(3);

/// Time without a keep-alive after which the next one is reported immediately. Two of them are missing then, because
/// they are sent twice per second.
const NEWS_AFTER: Duration = Duration::from_millis(1_500);

/// Presence of the members. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Presence {
    members: Arc<Mutex<BTreeMap<Uid, MemberPresence>>>,
    news: Arc<watch::Sender<()>>,
}

/// Presence of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PresenceStatus {
    /// Whether it watches the directory at any hub.
    pub(crate) online: bool,
    /// Time of its last keep-alive, or `None` if it does not send any, so that its silence means nothing.
    pub(crate) heard: Option<BootInstant>,
}

#[derive(Debug)]
struct MemberPresence {
    /// Watches at this hub, the oldest first.
    watches: Vec<CancellationToken>,
    /// Voters whose hubs it watches at, with the times of their reports.
    elsewhere: BTreeMap<Uid, BootInstant>,
    /// Time of its last keep-alive, or `None` if there was none in this session, so that its silence means nothing.
    heard: Option<BootInstant>,
    is_online: bool,
    /// Time of the last change of `is_online`.
    since: BootInstant,
}

impl MemberPresence {
    fn new(now: BootInstant) -> Self {
        Self { watches: Vec::new(), elsewhere: BTreeMap::new(), heard: None, is_online: false, since: now }
    }

    /// Updates whether the member is online.
    fn settle(&mut self, now: BootInstant) {
        self.elsewhere.retain(|_, told| now.since(*told) < TOLD_MAX);
        let is_online = !self.watches.is_empty() || !self.elsewhere.is_empty();
        if is_online != self.is_online {
            (self.is_online, self.since, self.heard) = (is_online, now, None);
        }
    }

    /// Returns when the member goes offline unless another voter reports it again.
    fn lapses(&self) -> Option<BootInstant> {
        let is_elsewhere = self.is_online && self.watches.is_empty();
        self.elsewhere.values().max().filter(|_| is_elsewhere).map(|told| *told + TOLD_MAX)
    }
}

impl Presence {
    /// Registers a watch of a member, until the returned value is dropped.
    pub(crate) fn open(&self, member: Uid) -> Watch {
        let (ended, now) = (CancellationToken::new(), boot_now());
        {
            let mut members = self.members.lock();
            let seen = members.entry(member).or_insert_with(|| MemberPresence::new(now));
            if seen.watches.len() >= WATCHES_MAX {
                seen.watches.remove(0).cancel();
            }
            seen.watches.push(ended.clone());
            seen.settle(now);
        }
        self.changed();
        Watch { presence: self.clone(), member, ended }
    }

    /// Records the keep-alive of a member that watches at this hub.
    pub(crate) fn heard(&self, member: Uid) {
        let now = boot_now();
        let silence = {
            let mut members = self.members.lock();
            let Some(seen) = members.get_mut(&member).filter(|seen| !seen.watches.is_empty()) else { return };
            seen.heard.replace(now).map(|before| now.since(before))
        };
        // Only the first keep-alive, or the first after a silence, is news.
        if silence.is_none_or(|silence| silence > NEWS_AFTER) {
            self.news.send_replace(());
        }
    }

    /// Processes the report of another voter: the members that watch at its hub, and the time in milliseconds since the
    /// last keep-alive of each.
    pub(crate) fn reported(&self, voter: Uid, watchers: &[Uid], silent_ms: &BTreeMap<Uid, u64>) {
        let now = boot_now();
        let mut members = self.members.lock();
        let watching: BTreeSet<Uid> = watchers.iter().copied().collect();
        for (_, seen) in members.iter_mut().filter(|(member, _)| !watching.contains(member)) {
            if seen.elsewhere.remove(&voter).is_some() {
                seen.settle(now);
            }
        }
        for member in &watching {
            let seen = members.entry(*member).or_insert_with(|| MemberPresence::new(now));
            seen.elsewhere.insert(voter, now);
            seen.settle(now);
            let heard = silent_ms.get(member).map(|ms| before(now, *ms));
            seen.heard = seen.heard.max(heard);
        }
        drop(members);
        self.news.send_replace(());
    }

    /// Returns the members that watch at this hub.
    pub(crate) fn watchers(&self) -> Vec<Uid> {
        self.members.lock().iter().filter(|(_, seen)| !seen.watches.is_empty()).map(|(member, _)| *member).collect()
    }

    /// Returns the time in milliseconds since the last keep-alive of each member that watches at this hub and sends
    /// them.
    pub(crate) fn silent_ms(&self) -> BTreeMap<Uid, u64> {
        let now = boot_now();
        let members = self.members.lock();
        let here = members.iter().filter(|(_, seen)| !seen.watches.is_empty());
        here.filter_map(|(member, seen)| Some((*member, millis(now, seen.heard?)))).collect()
    }

    /// Returns the presence of all known members, and when it has to be checked again if there is no news.
    pub(crate) fn sightings(&self) -> (BTreeMap<Uid, PresenceStatus>, Option<BootInstant>) {
        let now = boot_now();
        let mut members = self.members.lock();
        let seen = |(member, seen): (&Uid, &mut MemberPresence)| {
            seen.settle(now);
            (*member, PresenceStatus { online: seen.is_online, heard: seen.heard })
        };
        let sightings = members.iter_mut().map(seen).collect();
        (sightings, members.values().filter_map(MemberPresence::lapses).min())
    }

    /// Notifies when a member comes online, goes offline, or sends a keep-alive after a silence.
    pub(crate) fn news(&self) -> watch::Receiver<()> {
        self.news.subscribe()
    }

    /// Returns the number of members that are online.
    pub(crate) fn online(&self) -> usize {
        let now = boot_now();
        let mut members = self.members.lock();
        members.values_mut().for_each(|seen| seen.settle(now));
        members.values().filter(|seen| seen.is_online).count()
    }

    /// Returns whether a member is online, and for how many milliseconds it has been in that state. `None` if it has
    /// not been seen yet.
    pub(crate) fn of(&self, member: Uid) -> (bool, Option<u64>) {
        let now = boot_now();
        match self.members.lock().get_mut(&member) {
            Some(seen) => {
                seen.settle(now);
                (seen.is_online, Some(millis(now, seen.since)))
            }
            None => (false, None),
        }
    }

    /// Removes nodes that are no longer members.
    pub(crate) fn keep(&self, state: &State) {
        self.members.lock().retain(|member, _| state.members().contains_key(member));
        metrics::online(self.online());
    }

    fn close(&self, watch: &Watch) {
        // Tokens cannot be compared, but the tokens of other watches are not cancelled.
        watch.ended.cancel();
        if let Some(seen) = self.members.lock().get_mut(&watch.member) {
            seen.watches.retain(|ended| !ended.is_cancelled());
            seen.settle(boot_now());
        }
        self.changed();
    }

    fn changed(&self) {
        metrics::online(self.online());
        self.news.send_replace(());
    }
}

fn millis(now: BootInstant, then: BootInstant) -> u64 {
    u64::try_from(now.since(then).as_millis()).unwrap_or(u64::MAX)
}

fn before(now: BootInstant, ms: u64) -> BootInstant {
    BootInstant::from_nanos(now.as_nanos().saturating_sub(ms.saturating_mul(1_000_000)))
}

/// Registration of a watching member.
#[derive(Debug)]
pub(crate) struct Watch {
    presence: Presence,
    member: Uid,
    ended: CancellationToken,
}

impl Watch {
    /// Waits until newer watches of the same member have replaced this one.
    pub(crate) async fn displaced(&self) {
        self.ended.cancelled().await;
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let presence = self.presence.clone();
        presence.close(self);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: Uid = Uid::from_u128(1);

    #[test]
    fn a_member_is_online_while_any_watch_of_it_is_open() {
        let presence = Presence::default();
        assert_eq!(presence.of(MEMBER), (false, None));
        let (first, second) = (presence.open(MEMBER), presence.open(MEMBER));
        assert_eq!((presence.online(), presence.of(MEMBER).0), (1, true));
        drop(first);
        assert!(presence.of(MEMBER).0);
        drop(second);
        assert_eq!(presence.online(), 0);
        assert!(matches!(presence.of(MEMBER), (false, Some(_))), "it was seen");
    }

    #[test]
    fn replacing_the_oldest_watch_keeps_its_node_online() {
        let presence = Presence::default();
        let watches = [presence.open(MEMBER), presence.open(MEMBER), presence.open(MEMBER)];
        assert_eq!(watches.each_ref().map(|watch| watch.ended.is_cancelled()), [true, false, false]);
        let [first, second, third] = watches;
        drop(first);
        assert!(presence.of(MEMBER).0);
        drop(second);
        drop(third);
        assert!(!presence.of(MEMBER).0);
    }

    #[test]
    fn reports_of_other_voters_expire() {
        let presence = Presence::default();
        let (here, there) = (Uid::from_u128(2), Uid::from_u128(3));
        presence.reported(here, &[MEMBER], &BTreeMap::new());
        presence.reported(there, &[MEMBER], &BTreeMap::new());
        assert_eq!((presence.online(), presence.of(MEMBER).0), (1, true));
        assert_eq!(presence.watchers(), [], "those are not watched for here");
        presence.reported(here, &[], &BTreeMap::new());
        assert!(presence.of(MEMBER).0, "one of both has it still");
        presence.reported(there, &[], &BTreeMap::new());
        assert!(!presence.of(MEMBER).0);
        presence.reported(here, &[MEMBER], &BTreeMap::new());
        let long_ago = BootInstant::from_nanos(1);
        presence.members.lock().get_mut(&MEMBER).expect("it was seen").elsewhere.insert(here, long_ago);
        assert!(!presence.of(MEMBER).0, "a voter that has fallen silent says nothing");
    }

    #[test]
    fn only_nodes_that_sent_keep_alives_can_be_silent() {
        let presence = Presence::default();
        let heard = |presence: &Presence| presence.sightings().0[&MEMBER].heard;
        let watch = presence.open(MEMBER);
        assert_eq!((heard(&presence), presence.silent_ms()), (None, BTreeMap::new()));
        presence.heard(MEMBER);
        let here = heard(&presence).expect("it said so");
        assert_eq!(presence.silent_ms().into_keys().collect::<Vec<_>>(), [MEMBER]);
        let voter = Uid::from_u128(2);
        presence.reported(voter, &[MEMBER], &BTreeMap::from([(MEMBER, 60_000)]));
        assert_eq!(heard(&presence), Some(here), "what another voter heard before is no news");
        drop(watch);
        presence.heard(MEMBER);
        assert_eq!(heard(&presence), Some(here), "it does not watch here any more");
        assert!(presence.sightings().1.is_some(), "it lapses unless the voter says it again");
        presence.reported(voter, &[], &BTreeMap::new());
        presence.reported(voter, &[MEMBER], &BTreeMap::new());
        assert_eq!(heard(&presence), None, "in a new session it has not said anything");
    }

    #[test]
    fn removed_members_are_deleted_from_the_state() {
        let presence = Presence::default();
        let watch = presence.open(MEMBER);
        presence.keep(&State::default());
        assert_eq!(presence.of(MEMBER), (false, None));
        drop(watch);
        assert_eq!(presence.of(MEMBER), (false, None));
    }
}
