//! Searches for an order of calls that explains a history.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    time::Duration,
};

use crate::Operation;

/// Number of operations that are shown around a violation.
const SHOWN: usize = 60;
/// Maximum number of visited configurations per object, with 32 bytes each. A linearizable history has about as many as
/// calls.
const CONFIGURATIONS_MAX: usize = 4_000_000;

/// No order of an object's calls explains their results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Number of the object.
    pub object: u64,
    /// Maximum number of calls that could be explained.
    pub explained: usize,
    /// Calls around the point where the search has failed, sorted by start time.
    pub around: Vec<Operation>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "object {}: no order explains more than {} calls; then:", self.object, self.explained)?;
        self.around.iter().try_for_each(|one| {
            let ended = one.ended.map_or_else(|| "unknown".to_owned(), |ended| format!("{ended:?}"));
            writeln!(f, "    client {} {:?} from {:?} to {ended}", one.client, one.action, one.begun)
        })
    }
}

impl std::error::Error for Violation {}

/// Checks whether the history is linearizable. Each object is a register that does not exist at the start.
///
/// # Errors
/// The first object whose calls cannot be explained.
pub fn check(history: &[Operation]) -> Result<(), Violation> {
    let mut objects = BTreeMap::<u64, Vec<Operation>>::new();
    for operation in history {
        objects.entry(operation.object).or_default().push(*operation);
    }
    objects.into_iter().try_for_each(|(object, operations)| {
        let mut calls = settled(&operations);
        calls.sort_by_key(|call| (call.begun, call.ended));
        Search::new(&calls).run().map_err(|(explained, stuck)| Violation {
            object,
            explained,
            around: around(&calls, stuck),
        })
    })
}

fn around(calls: &[Operation], stuck: usize) -> Vec<Operation> {
    let first = stuck.saturating_sub(SHOWN / 2);
    calls.iter().skip(first).take(SHOWN).copied().collect()
}

/// Replaces unknown results with known ones. If a value was read, it was written before the first read of it has ended.
/// If a value was never read, the write can be ignored, except that it may be the reason for a rejected swap. Such a
/// swap is then ignored too.
fn settled(operations: &[Operation]) -> Vec<Operation> {
    let found = found(operations);
    let is_lost =
        |one: &&Operation| one.ended.is_none() && one.action.written().is_some_and(|value| !found.contains_key(&value));
    let first_lost = operations.iter().filter(is_lost).map(|one| one.begun).min();
    let settle = |one: &Operation| match one.ended {
        Some(ended) => {
            let says_nothing = one.action.is_refusal() && first_lost.is_some_and(|lost| lost <= ended);
            (!says_nothing).then_some(*one)
        }
        None => {
            let first = found.get(&one.action.written()?)?;
            Some(Operation { ended: Some((*first).max(one.begun)), ..*one })
        }
    };
    operations.iter().filter_map(settle).collect()
}

/// Returns all values that were read, each with the earliest end of such a read. A swap with an unknown result counts
/// as a read of its old value if its new value was read.
fn found(operations: &[Operation]) -> BTreeMap<u64, Duration> {
    let mut found = BTreeMap::<u64, Duration>::new();
    loop {
        let mut is_more = false;
        for one in operations {
            let told = || one.action.written().and_then(|value| found.get(&value)).map(|first| one.begun.max(*first));
            let Some((value, ended)) = one.action.found().zip(one.ended.or_else(told)) else { continue };
            let first = found.entry(value).or_insert(Duration::MAX);
            is_more |= ended < *first;
            *first = ended.min(*first);
        }
        if !is_more {
            return found;
        }
    }
}

/// Start or end of a call, in the linked list of calls that are not explained yet. The head of the list is at position
/// 0.
#[derive(Clone, Copy, Debug)]
struct Event {
    call: usize,
    is_end: bool,
    before: usize,
    after: usize,
}

/// A call in the order, and the value of the register before it. A call that does not change the value is not a choice,
/// because it can always be taken at the first position where it fits.
#[derive(Clone, Copy, Debug)]
struct LinearizedCall {
    call: usize,
    before: Option<u64>,
    is_choice: bool,
}

/// State of the search. Calls are added to the order one after the other. Only calls that have started before the first
/// end of the remaining ones can be next. At a dead end, all calls since the last choice are removed.
struct Search<'a> {
    calls: &'a [Operation],
    events: Vec<Event>,
    /// Positions of the start and the end of each call.
    places: Vec<[usize; 2]>,
    /// Number of remaining calls that have read each value. The value cannot be overwritten before they are explained.
    finders: BTreeMap<u64, usize>,
    held: Option<u64>,
    taken: Vec<LinearizedCall>,
    /// Hash of the set of calls in the order.
    folded: u128,
    /// Visited configurations.
    seen: HashSet<(u128, Option<u64>)>,
}

impl<'a> Search<'a> {
    fn new(calls: &'a [Operation]) -> Self {
        let mut order: Vec<(Duration, bool, usize)> = Vec::new();
        for (call, one) in calls.iter().enumerate() {
            order.push((one.begun, false, call));
            order.extend(one.ended.map(|ended| (ended, true, call)));
        }
        // If a start and an end have the same time, the start comes first, because the calls may have overlapped.
        order.sort_unstable();
        let mut places = vec![[0; 2]; calls.len()];
        let mut events = vec![Event { call: usize::MAX, is_end: false, before: 0, after: 1 }];
        for (number, (_, is_end, call)) in order.into_iter().enumerate() {
            let place = number + 1;
            places[call][usize::from(is_end)] = place;
            events.push(Event { call, is_end, before: number, after: place + 1 });
        }
        let mut finders = BTreeMap::new();
        for value in calls.iter().filter_map(|one| one.action.found()) {
            *finders.entry(value).or_insert(0) += 1;
        }
        let (held, taken, folded, seen) = (None, Vec::new(), 0, HashSet::new());
        Self { calls, events, places, finders, held, taken, folded, seen }
    }

    /// Runs the search. On failure, returns the maximum number of explained calls, and the first call that could not be
    /// explained.
    fn run(mut self) -> Result<(), (usize, usize)> {
        let mut best = (0, 0);
        let mut at = self.first_after_those_that_change_nothing();
        while self.taken.len() < self.calls.len() {
            let event = self.events[at];
            if event.is_end {
                // The call that ends here should already be in the order, so the last choice was wrong.
                if self.taken.len() >= best.0 {
                    best = (self.taken.len(), event.call);
                }
                let Some(call) = self.take_back_a_choice() else { return Err(best) };
                at = self.events[self.places[call][0]].after;
            } else if self.may_be_next(event.call) {
                self.take(event.call, true);
                at = self.first_after_those_that_change_nothing();
            } else {
                at = event.after;
            }
        }
        Ok(())
    }

    /// Returns whether this change fits here, and leads to a configuration that was not visited yet.
    fn may_be_next(&mut self, call: usize) -> bool {
        let action = self.calls[call].action;
        let Some(next) = action.step(self.held) else { return false };
        let left = self.held.and_then(|held| self.finders.get(&held)).copied().unwrap_or_default();
        let own = usize::from(action.found().is_some());
        assert!(self.seen.len() < CONFIGURATIONS_MAX, "a history too entangled to be checked");
        left <= own && self.seen.insert((self.folded ^ mark(call), next))
    }

    /// Adds all calls that fit and do not change the value. Returns the first remaining event.
    fn first_after_those_that_change_nothing(&mut self) -> usize {
        let mut at = self.events[0].after;
        while let Some(event) = self.events.get(at).filter(|event| !event.is_end) {
            let (call, after) = (event.call, event.after);
            let action = self.calls[call].action;
            if action.written().is_none() && action.step(self.held).is_some() {
                self.take(call, false);
                // An end may have been removed too, so that further calls can be next.
                at = self.events[0].after;
            } else {
                at = after;
            }
        }
        self.events[0].after
    }

    fn take(&mut self, call: usize, is_choice: bool) {
        let action = self.calls[call].action;
        self.taken.push(LinearizedCall { call, before: self.held, is_choice });
        self.held = action.step(self.held).unwrap_or_default();
        self.folded ^= mark(call);
        if let Some(left) = action.found().and_then(|value| self.finders.get_mut(&value)) {
            *left -= 1;
        }
        for place in self.places[call] {
            let Event { before, after, .. } = self.events[place];
            self.events[before].after = after;
            if let Some(after) = self.events.get_mut(after) {
                after.before = before;
            }
        }
    }

    /// Removes the last choice and all later calls from the order. Returns the call of this choice.
    fn take_back_a_choice(&mut self) -> Option<usize> {
        loop {
            let LinearizedCall { call, before, is_choice } = self.taken.pop()?;
            self.put_back(call);
            self.held = before;
            if is_choice {
                return Some(call);
            }
        }
    }

    /// Restores the events in reverse order, so that the links to their neighbours are correct.
    fn put_back(&mut self, call: usize) {
        self.folded ^= mark(call);
        if let Some(left) = self.calls[call].action.found().and_then(|value| self.finders.get_mut(&value)) {
            *left += 1;
        }
        for place in self.places[call].into_iter().rev() {
            let Event { before, after, .. } = self.events[place];
            self.events[before].after = place;
            if let Some(after) = self.events.get_mut(after) {
                after.before = place;
            }
        }
    }
}

/// Returns the hash of a call for a set: two rounds of SplitMix64.
fn mark(call: usize) -> u128 {
    let mix = |seed: u64| {
        let mixed = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    };
    let upper = mix((call as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    u128::from(upper) << 64 | u128::from(mix(upper ^ 0x9e37_79b9_7f4a_7c15))
}
