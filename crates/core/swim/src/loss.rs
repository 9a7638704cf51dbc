//! Measurement of packet loss, and the number of copies to send of each datagram.
//!
//! Each datagram contains a number for its receiver, and how many copies were sent. The receiver counts missing copies
//! and reports the loss back. Sending is not part of this module. Each copy must be encrypted separately, because the
//! replay protection of the receiver would drop identical ones.

/// Maximum number of copies. With three copies, a loss of 30 % becomes 2.7 %.
pub const COPIES_MAX: u8 = 3;

/// 100 % in parts per million.
const WHOLE: i32 = 1_000_000;

/// Loss from which on datagrams are sent twice and three times. Above these values, the suspicion time of 1.5 s has led
/// to false results.
const RISES: [i32; 2] = [30_000, 180_000];

/// Loss below which one copy less is sent. The distance to [`RISES`] prevents oscillation due to noise.
const FALLS: [i32; 2] = [12_000, 110_000];

/// Weight of a new sample in the estimate for the whole ring: 1 / 2^6. The estimate settles within about 200 datagrams.
const RING_SHIFT: u32 = 6;

/// Weight of a new sample for a single peer: 1 / 2^3, because there are fewer samples.
const PEER_SHIFT: u32 = 3;

/// Smoothed packet loss, and the resulting number of copies, with hysteresis.
#[derive(Clone, Copy, Debug)]
pub struct Loss {
    share: i32,
    shift: u32,
    copies: u8,
}

impl Loss {
    /// Creates the estimate for a ring.
    pub const fn of_ring() -> Self {
        Self { share: 0, shift: RING_SHIFT, copies: 1 }
    }

    /// Creates the estimate for one peer.
    pub const fn of_peer() -> Self {
        Self { share: 0, shift: PEER_SHIFT, copies: 1 }
    }

    /// Records whether a copy was lost.
    pub fn record(&mut self, lost: bool) {
        self.record_share(if lost { WHOLE } else { 0 });
    }

    /// Records the loss reported by another node in the format of [`Loss::as_byte`].
    pub fn record_byte(&mut self, byte: u8) {
        self.record_share(i32::from(byte) * (WHOLE / 255));
    }

    /// Returns the loss on a scale from 0 to 255.
    pub fn as_byte(&self) -> u8 {
        u8::try_from(self.share / (WHOLE / 255)).unwrap_or(u8::MAX)
    }

    /// Returns the loss in parts per million.
    pub const fn parts_per_million(&self) -> i32 {
        self.share
    }

    /// Returns the number of copies for each datagram, 1 to [`COPIES_MAX`].
    pub const fn copies(&self) -> u8 {
        self.copies
    }

    fn record_share(&mut self, share: i32) {
        // If the step is rounded to 0, move by one, so that the estimate can reach 0.
        let step = (share - self.share) / (1 << self.shift);
        self.share += if step == 0 { (share - self.share).signum() } else { step };
        let level = usize::from(self.copies) - 1;
        if RISES.get(level).is_some_and(|limit| self.share >= *limit) {
            self.copies += 1;
        } else if level > 0 && self.share < FALLS[level - 1] {
            self.copies -= 1;
        }
    }
}

/// Largest gap that is counted as loss. After a larger one, the peer was offline or has restarted.
const GAP_MAX: u32 = 64;

/// Received datagrams of one peer: detects duplicates and counts missing ones.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    newest: u32,
    /// Number of copies sent and received of the newest datagram.
    sent: u8,
    came: u8,
    /// Received datagrams among the latest 64, one bit each.
    mask: u64,
}

impl Window {
    pub(crate) const fn empty() -> Self {
        Self { newest: 0, sent: 0, came: 0, mask: 0 }
    }

    /// Records a copy of datagram `number`, of which `copies` were sent. Returns true for the first copy. Calls
    /// `record` for each copy with whether it was lost.
    pub(crate) fn take(&mut self, number: u32, copies: u8, mut record: impl FnMut(bool)) -> bool {
        record(false);
        if number > self.newest {
            self.advance(number, copies, record);
            return true;
        }
        if number == self.newest {
            self.came = self.came.saturating_add(1);
            return false;
        }
        let bit = 1_u64.checked_shl(self.newest - number).unwrap_or(0);
        let first = self.mask & bit == 0;
        self.mask |= bit;
        // Datagrams older than the window count as duplicates. They would be at least 64 datagrams late.
        first && bit != 0
    }

    fn advance(&mut self, number: u32, copies: u8, mut record: impl FnMut(bool)) {
        let gap = number - self.newest;
        if self.newest > 0 && gap <= GAP_MAX {
            let missing = u32::from(self.sent.saturating_sub(self.came)) + (gap - 1) * u32::from(copies);
            (0..missing).for_each(|_copy| record(true));
        }
        self.mask = self.mask.checked_shl(gap).unwrap_or(0) | 1;
        (self.newest, self.sent, self.came) = (number, copies, 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settle(loss: &mut Loss, percent: u32, rounds: u32) {
        (0..rounds * 100).for_each(|round| loss.record(round * 37 % 100 < percent));
    }

    #[test]
    fn copy_count_rises_and_falls_with_packet_loss() {
        let mut loss = Loss::of_ring();
        for (percent, copies) in [(0, 1), (1, 1), (10, 2), (30, 3), (14, 3), (5, 2), (0, 1)] {
            settle(&mut loss, percent, 5);
            assert_eq!(loss.copies(), copies, "{percent} %: {} ppm", loss.parts_per_million());
        }
        assert_eq!(loss.as_byte(), 0, "nothing is lost any more");
    }

    #[test]
    fn copy_count_does_not_oscillate_between_thresholds() {
        let mut loss = Loss::of_ring();
        settle(&mut loss, 30, 5);
        let mut changes = 0;
        for round in 0..10_000_u32 {
            let before = loss.copies();
            loss.record(round * 37 % 100 < 15);
            changes += u32::from(loss.copies() != before);
        }
        assert_eq!((changes, loss.copies()), (0, 3));
    }

    #[test]
    fn reported_loss_matches_the_loss_measured_by_the_peer() {
        let (mut measured, mut told) = (Loss::of_peer(), Loss::of_ring());
        settle(&mut measured, 50, 5);
        (0..1_000).for_each(|_| told.record_byte(measured.as_byte()));
        assert!((told.parts_per_million() - measured.parts_per_million()).abs() < 10_000);
    }

    fn lost(numbers: &[(u32, u8)]) -> (Vec<bool>, usize) {
        let (mut window, mut missing) = (Window::empty(), 0);
        let first = numbers
            .iter()
            .map(|(number, copies)| window.take(*number, *copies, |lost| missing += usize::from(lost)))
            .collect();
        (first, missing)
    }

    #[test]
    fn duplicates_are_detected_and_missing_copies_are_counted() {
        assert_eq!(lost(&[(1, 2), (1, 2), (2, 2), (2, 2), (3, 2)]), (vec![true, false, true, false, true], 0));
        assert_eq!(lost(&[(1, 2), (2, 2), (4, 2)]).1, 4, "one of 1, one of 2, both of 3");
        assert_eq!(lost(&[(1, 1), (3, 1), (2, 1), (2, 1)]).0, vec![true, true, true, false], "late is not twice");
        assert_eq!(lost(&[(1, 1), (1_000, 1), (5, 1)]), (vec![true, true, false], 0), "a peer that was away");
        assert_eq!(lost(&[(5, 1), (u32::MAX, 3), (u32::MAX, 3)]).0, vec![true, true, false]);
    }
}
