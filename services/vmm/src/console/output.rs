//! Merges the console output from two sources: the log file that QEMU writes, and the connection to QEMU, which shows
//! when there is new output.
//!
//! The log is authoritative: it also contains the output from times without a connection, and its offsets determine the
//! positions. Bytes from the connection are only kept until the log contains them. If the log does not receive them in
//! time, for example because the disk is full, they are shown anyway.
//!
//! **Invariant**: positions never decrease, and a byte that both sources deliver is shown once.

use super::ring::{Ring, length};

/// Maximum number of bytes from the connection that wait for the log. QEMU never sends that many before it writes its
/// log.
const WAITING_BYTES_MAX: usize = 64 << 10;

/// Output of a console so far.
#[derive(Debug)]
pub(super) struct Output {
    ring: Ring,
    /// Difference between the position of a byte and its offset in the log, for offsets from `mapped_from` on.
    base: u64,
    mapped_from: u64,
    /// Offset at which the log is read next.
    offset: u64,
    /// Bytes from the connection that were not yet found in the log; the newest [`WAITING_BYTES_MAX`].
    waiting: Vec<u8>,
    /// Number of bytes that were read from the log before they arrived over the connection. QEMU writes to the
    /// connection first, but the log may be read first.
    ahead: usize,
    /// Bytes from the connection that were shown because the log did not contain them.
    shown: Vec<u8>,
}

impl Output {
    /// Creates the output for a log of `size` bytes whose first byte has position `base`. The caller then fills the
    /// ring buffer by reading the log from [`Self::offset`].
    pub(super) fn new(capacity: usize, base: u64, size: u64) -> Self {
        let offset = size.saturating_sub(length(capacity));
        let ring = Ring::new(capacity, base + offset);
        Self { ring, base, mapped_from: 0, offset, waiting: Vec::new(), ahead: 0, shown: Vec::new() }
    }

    /// Returns the newest output.
    pub(super) fn ring(&self) -> &Ring {
        &self.ring
    }

    /// Returns the offset at which the log must be read next.
    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the position of the log's first byte.
    pub(super) fn base(&self) -> u64 {
        self.base
    }

    /// Returns the offset in the log of the byte at `position`, if the log is known to contain it.
    pub(super) fn log_offset(&self, position: u64) -> Option<u64> {
        position.checked_sub(self.base).filter(|offset| (self.mapped_from..self.offset).contains(offset))
    }

    /// Returns the first position for which [`Self::log_offset`] has a result.
    pub(super) fn log_start(&self) -> u64 {
        self.base + self.mapped_from
    }

    /// Returns whether bytes from the connection still wait for the log.
    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Takes bytes that arrived over the connection.
    pub(super) fn received(&mut self, bytes: &[u8]) {
        let known = self.ahead.min(bytes.len());
        self.ahead -= known;
        self.waiting.extend_from_slice(&bytes[known..]);
        let surplus = self.waiting.len().saturating_sub(WAITING_BYTES_MAX);
        self.waiting.drain(..surplus);
    }

    /// Notes that the connection has delivered everything that the log contained when it was last read. Bytes that did
    /// not arrive were written before QEMU accepted the connection.
    pub(super) fn settled(&mut self) {
        self.ahead = 0;
    }

    /// Takes bytes that were read from the log at [`Self::offset`].
    pub(super) fn logged(&mut self, bytes: &[u8]) {
        let known = self.already_shown(bytes);
        self.offset += length(known);
        self.base -= length(known);
        let fresh = &bytes[known..];
        self.offset += length(fresh.len());
        let awaited = fresh.len().min(self.waiting.len());
        self.waiting.drain(..awaited);
        self.ahead += fresh.len() - awaited;
        self.ring.push(fresh);
    }

    /// Returns how many of these bytes were already shown before the log contained them.
    fn already_shown(&mut self, bytes: &[u8]) -> usize {
        let common = self.shown.len().min(bytes.len());
        if self.shown[..common] == bytes[..common] {
            self.shown.drain(..common);
            return common;
        }
        // The log lacks the bytes that were shown, and continues with others.
        self.shown.clear();
        self.mapped_from = self.offset;
        0
    }

    /// Shows the bytes from the connection that did not appear in the log.
    pub(super) fn show_waiting(&mut self) {
        let waiting = std::mem::take(&mut self.waiting);
        self.ring.push(&waiting);
        self.base += length(waiting.len());
        self.mapped_from = self.offset;
        self.shown.extend_from_slice(&waiting);
        if self.shown.len() > WAITING_BYTES_MAX {
            self.shown.clear();
        }
    }

    /// Restarts at offset 0, after the log was trimmed or another process has emptied it.
    pub(super) fn restarted(&mut self) {
        self.base += self.offset;
        self.offset = 0;
        self.mapped_from = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(output: &Output) -> String {
        String::from_utf8(output.ring().copy(0, usize::MAX)).expect("tests speak ASCII")
    }

    #[test]
    fn a_long_log_fills_the_ring_with_its_tail() {
        let mut output = Output::new(4, 1000, 10);
        assert_eq!(output.offset(), 6);
        output.logged(b"6789");
        assert_eq!((text(&output).as_str(), output.ring().start(), output.ring().end()), ("6789", 1006, 1010));
        assert_eq!(output.log_offset(1007), Some(7));
        assert_eq!(output.log_offset(1010), None, "not written yet");
    }

    #[test]
    fn received_output_is_held_until_it_is_logged() {
        let mut output = Output::new(100, 0, 0);
        output.received(b"hello");
        assert!(output.is_waiting());
        assert_eq!(text(&output), "");
        output.logged(b"hel");
        assert!(output.is_waiting());
        output.logged(b"lo");
        assert!(!output.is_waiting());
        assert_eq!(text(&output), "hello");
    }

    #[test]
    fn output_that_is_logged_first_is_shown_without_waiting() {
        let mut output = Output::new(100, 0, 0);
        output.logged(b"early hello");
        output.received(b"hello");
        assert!(!output.is_waiting());
        output.settled();
        output.received(b" world");
        assert!(output.is_waiting(), "what was said before the connection stood does not count for it");
        output.logged(b" world");
        assert!(!output.is_waiting());
        assert_eq!(text(&output), "early hello world");
    }

    #[test]
    fn a_log_that_catches_up_shows_nothing_twice() {
        let mut output = Output::new(100, 0, 0);
        output.logged(b"one ");
        output.settled();
        output.received(b"two ");
        output.show_waiting();
        assert_eq!((text(&output).as_str(), output.ring().end()), ("one two ", 8));
        output.logged(b"tw");
        output.logged(b"o three");
        assert_eq!((text(&output).as_str(), output.ring().end()), ("one two three", 13));
        assert_eq!(output.log_offset(9), Some(9));
    }

    #[test]
    fn output_continues_after_the_log_loses_bytes() {
        let mut output = Output::new(100, 0, 0);
        output.logged(b"one ");
        output.settled();
        output.received(b"lost ");
        output.show_waiting();
        output.logged(b"two");
        assert_eq!((text(&output).as_str(), output.ring().end()), ("one lost two", 12));
        assert_eq!(output.log_offset(9), Some(4), "two is at 4 in the log and at 9 in the output");
        assert_eq!(output.log_offset(5), None, "the log does not have it");
    }

    #[test]
    fn a_trimmed_log_keeps_positions() {
        let mut output = Output::new(100, 0, 0);
        output.logged(b"before");
        output.restarted();
        output.logged(b"after");
        assert_eq!((text(&output).as_str(), output.ring().end(), output.base()), ("beforeafter", 11, 6));
        assert_eq!(output.log_offset(6), Some(0));
        assert_eq!(output.log_offset(5), None);
        assert_eq!(output.log_start(), 6);
    }

    #[test]
    fn pending_output_is_bounded() {
        let mut output = Output::new(10, 0, 0);
        output.received(&vec![b'x'; 3 * WAITING_BYTES_MAX]);
        assert_eq!(output.waiting.len(), WAITING_BYTES_MAX);
        output.show_waiting();
        output.received(&vec![b'y'; WAITING_BYTES_MAX]);
        output.show_waiting();
        assert!(output.shown.len() <= WAITING_BYTES_MAX);
    }
}
