//! Computes loss, round-trip time and clock difference from samples.

use std::{collections::VecDeque, time::Duration};

use super::limits::{CLOCK_SAMPLES, SAMPLES_MAX};

/// Results of the last events. The newest is in the lowest bit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Outcomes {
    bits: u64,
    count: u32,
}

impl Outcomes {
    pub(crate) const fn push(&mut self, is_there: bool) {
        self.bits = self.bits << 1 | is_there as u64;
        if self.count < SAMPLES_MAX {
            self.count += 1;
        }
    }

    /// Returns the loss in permille; `None` before the first event.
    pub(crate) fn loss_permille(self) -> Option<u32> {
        let missing = self.count - self.bits.count_ones();
        (self.count > 0).then(|| missing * 1_000 / self.count)
    }
}

/// Records which of the last numbered datagrams of a sender have arrived.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Arrivals {
    outcomes: Outcomes,
    newest: u64,
}

impl Arrivals {
    pub(crate) fn push(&mut self, sequence: u64) {
        let behind = self.newest.saturating_sub(sequence);
        if self.outcomes.count == 0 || behind >= u64::from(SAMPLES_MAX) {
            // This is the first datagram, or its sender has restarted.
            *self = Self { newest: sequence, ..Self::default() };
            self.outcomes.push(true);
        } else if sequence > self.newest {
            let missing = (sequence - self.newest - 1).min(u64::from(SAMPLES_MAX));
            (0..missing).for_each(|_| self.outcomes.push(false));
            self.outcomes.push(true);
            self.newest = sequence;
        } else if behind < u64::from(self.outcomes.count) {
            self.outcomes.bits |= 1 << behind;
        }
    }

    pub(crate) fn loss_permille(self) -> Option<u32> {
        self.outcomes.loss_permille()
    }
}

/// Last round-trip times, each with the measured clock difference.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trips {
    samples: VecDeque<(Duration, i64)>,
    smoothed: Option<Duration>,
}

impl Trips {
    /// Adds a round-trip time, with the difference in milliseconds by which the peer's clock was ahead of ours in the
    /// middle of the trip.
    pub(crate) fn push(&mut self, trip: Duration, offset_millis: i64) {
        if self.samples.len() == CLOCK_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back((trip, offset_millis));
        // RFC 6298, 2.3.
        self.smoothed = Some(self.smoothed.map_or(trip, |smoothed| (smoothed * 7 + trip) / 8));
    }

    /// Returns the smoothed round-trip time.
    pub(crate) const fn smoothed(&self) -> Option<Duration> {
        self.smoothed
    }

    /// Returns the difference in milliseconds by which the peer's clock is ahead of ours. It is taken from the shortest
    /// of the last round trips, because a queue in one direction distorts the measurement.
    pub(crate) fn offset_millis(&self) -> Option<i64> {
        self.samples.iter().min_by_key(|(trip, _)| *trip).map(|(_, offset)| *offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_is_measured_over_the_most_recent_sequence_numbers() {
        let mut arrivals = Arrivals::default();
        assert_eq!(arrivals.loss_permille(), None);
        [7, 8, 10].into_iter().for_each(|sequence| arrivals.push(sequence));
        assert_eq!(arrivals.loss_permille(), Some(250));
        arrivals.push(9);
        assert_eq!(arrivals.loss_permille(), Some(0), "one that is late is there");
        arrivals.push(5);
        assert_eq!(arrivals.loss_permille(), Some(0), "before the first");
        arrivals.push(1_000_000);
        assert_eq!(arrivals.loss_permille(), Some(63 * 1_000 / 64));
        arrivals.push(1);
        assert_eq!(arrivals.loss_permille(), Some(0), "it has begun anew");
        arrivals.push(u64::MAX);
        assert_eq!(arrivals.loss_permille(), Some(63 * 1_000 / 64));
    }

    #[test]
    fn clock_offset_comes_from_the_shortest_recent_round_trip() {
        let mut trips = Trips::default();
        assert_eq!((trips.smoothed(), trips.offset_millis()), (None, None));
        trips.push(Duration::from_millis(1), 40);
        trips.push(Duration::from_millis(81), 80);
        assert_eq!((trips.smoothed(), trips.offset_millis()), (Some(Duration::from_millis(11)), Some(40)));
        (0..CLOCK_SAMPLES).for_each(|_| trips.push(Duration::from_millis(2), -3));
        assert_eq!(trips.offset_millis(), Some(-3));
    }
}
