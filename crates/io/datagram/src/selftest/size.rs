//! Finds the largest datagram that reaches a peer without fragmentation.
//!
//! Sends echo requests of several sizes that must not be fragmented. If small echoes return but a larger one repeatedly
//! does not, the next smaller size is tested. It does not matter whether a link rejects the larger datagram or a router
//! drops it silently. Sizes above [`MTU_BYTES`] are not tested, because no datagram is that large.

use acp_base::BootInstant;

use super::limits::{ECHO_PERIOD, SIZE_FAILURES_MAX, SIZE_PERIOD};
use crate::limits::MTU_BYTES;

/// Tested sizes, as UDP payload in bytes: the largest datagram that is sent, and the payloads that fit into IP packets
/// of 1,280 bytes (the minimum MTU of IPv6), 1,000 and 576 bytes with the longer headers of IPv6.
const SIZES: [usize; 4] = [MTU_BYTES, 1_232, 952, 528];

/// Test results for one path.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sizes {
    /// Index of the size that is being tested.
    at: usize,
    /// Number of successive losses with this size.
    failures: u8,
    passes: Option<usize>,
    asked_at: Option<BootInstant>,
    /// Token of the open request.
    pending: Option<u32>,
}

impl Sizes {
    /// Returns the time of the last test, if another one may be sent. The interval is short until the size is certain.
    pub(crate) fn due(&self, now: BootInstant) -> Option<BootInstant> {
        let is_in_doubt = self.failures > 0 || self.pending.is_some() || self.at > 0 || self.passes.is_none();
        let period = if is_in_doubt { ECHO_PERIOD } else { SIZE_PERIOD };
        match self.asked_at {
            None => Some(BootInstant::default()),
            Some(at) => (now.since(at) >= period).then_some(at),
        }
    }

    /// Records a new test, and returns its size. A previous one without a reply counts as lost.
    pub(crate) fn ask(&mut self, now: BootInstant, token: u32) -> usize {
        if self.pending.replace(token).is_some() {
            self.fail();
        }
        self.asked_at = Some(now);
        SIZES[self.at]
    }

    /// Records a reply, and returns whether it belongs to the open test.
    pub(crate) fn answered(&mut self, token: u32) -> bool {
        if self.pending.take_if(|pending| *pending == token).is_none() {
            return false;
        }
        self.passes = Some(SIZES[self.at]);
        (self.at, self.failures) = (0, 0);
        true
    }

    /// Discards the open test, because this node was paused.
    pub(crate) const fn excuse(&mut self) {
        self.pending = None;
    }

    /// Returns the largest size that has arrived in the last tests; `None` if there is none.
    pub(crate) const fn passes(&self) -> Option<usize> {
        self.passes
    }

    const fn fail(&mut self) {
        self.failures += 1;
        if self.failures >= SIZE_FAILURES_MAX {
            self.failures = 0;
            self.at = (self.at + 1) % SIZES.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs one test per second on a path that carries datagrams up to `carries` bytes and loses every `lost_every`th
    /// one. Returns the known size after each second.
    fn seconds(sizes: &mut Sizes, from: u64, count: u64, carries: usize, lost_every: u64) -> Vec<Option<usize>> {
        let mut known = Vec::new();
        for second in from..from + count {
            let (now, token) = (BootInstant::from_millis(second * 1_000), u32::try_from(second).expect("small"));
            if sizes.due(now).is_some() && sizes.ask(now, token) <= carries && !second.is_multiple_of(lost_every) {
                assert!(sizes.answered(token) && !sizes.answered(token), "once");
            }
            known.push(sizes.passes());
        }
        known
    }

    #[test]
    fn path_mtu_decreases_and_increases_are_detected_within_seconds() {
        let mut sizes = Sizes::default();
        let known = seconds(&mut sizes, 1, 20, 1_272, u64::MAX);
        assert_eq!(known.iter().position(|known| *known == Some(1_232)), Some(5), "{known:?}");
        assert!(known[6..].iter().all(|known| *known == Some(1_232)), "it stays so: {known:?}");
        let known = seconds(&mut sizes, 21, 20, 1_400, u64::MAX);
        assert!(known.iter().position(|known| *known == Some(1_400)) < Some(7), "{known:?}");
        assert_eq!(known.last(), Some(&Some(1_400)));
    }

    #[test]
    fn packet_loss_is_not_mistaken_for_a_small_mtu() {
        let mut sizes = Sizes::default();
        let known = seconds(&mut sizes, 1, 300, 9_000, 2);
        assert!(known.iter().all(|known| known.is_none_or(|known| known == MTU_BYTES)), "{known:?}");
    }

    #[test]
    fn a_dead_path_has_no_mtu() {
        let mut sizes = Sizes::default();
        assert_eq!(seconds(&mut sizes, 1, 60, 0, u64::MAX), [None; 60]);
    }
}
