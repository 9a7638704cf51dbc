//! Serial console of the machine: stores its output, and connects the clients that read and type.
//!
//! Bytes are passed on unchanged in both directions. Only the output from before a client connected is rendered, by
//! [`screen`].
//!
//! **Invariant**: a slow reader never blocks the guest or other readers. Each reader follows the ring buffer at its own
//! pace.

mod feed;
mod log;
mod output;
mod reader;
mod ring;
mod screen;
mod text;

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, MutexGuard},
};

use acp_base::Mutex;
use tokio::sync::{mpsc, watch};
use tracing::info;

pub(crate) use self::feed::Feed;
use self::{log::Log, output::Output, ring::length};
pub(crate) use self::{reader::serve, screen::draw, text::take_text};
use crate::{config::Config, degradations::Degradations, service::Machine};

/// Maximum number of pieces of input in the queue to QEMU. With [`INPUT_BYTES_MAX`], this allows 64 KiB of unprocessed
/// input. Beyond that, the client's connection blocks.
const INPUTS_MAX: usize = 16;

/// Maximum size of a piece of input, in bytes.
pub(crate) const INPUT_BYTES_MAX: usize = 4096;

/// Maximum size of a piece of output for a reader, in bytes.
pub(crate) const PIECE_BYTES_MAX: usize = 16 << 10;

/// Number of chunks of the log that are read at once. The limit keeps a flood of output from delaying other work.
const LOG_READS_MAX: usize = 64;

/// Progress of the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Whether QEMU has closed the console, so no more output follows.
    pub(crate) end: u64,
    /// Whether QEMU has closed the console, so that no more is to be expected.
    pub(crate) is_over: bool,
}

/// A piece of output for a reader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Piece {
    /// Bytes at the requested position; empty at the end.
    Bytes(Vec<u8>),
    /// The ring buffer no longer contains the position. Continue at this one.
    Skip(u64),
}

/// Position at which a reader starts, and the number of requested bytes that are no longer available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StartPosition {
    pub(crate) position: u64,
    pub(crate) lost_bytes: u64,
}

/// Serial console. Clones share the same state.
#[derive(Clone, Debug)]
pub(crate) struct Console {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    progress: watch::Sender<Progress>,
    inputs: mpsc::Sender<Vec<u8>>,
    /// Receiver of the input. The feed takes it.
    typed: Mutex<Option<mpsc::Receiver<Vec<u8>>>>,
    log: Log,
    log_bytes_max: u64,
}

#[derive(Debug)]
struct State {
    output: Output,
    /// Nobody reads the log while it is trimmed.
    is_trimming: bool,
}

impl Console {
    /// Opens the console whose log is in this state directory, and reads what the log already contains.
    pub(crate) fn open(state: &Path, config: &Config) -> io::Result<Self> {
        let log = Log::new(state);
        let capacity = usize::try_from(config.console_ring_bytes).unwrap_or(usize::MAX);
        let output = Output::new(capacity, log.base()?, log.size()?);
        let (inputs, typed) = mpsc::channel(INPUTS_MAX);
        let progress = watch::Sender::new(Progress { end: output.ring().end(), is_over: false });
        let shared = Shared {
            state: Mutex::new(State { output, is_trimming: false }),
            progress,
            inputs,
            typed: Mutex::new(Some(typed)),
            log,
            log_bytes_max: config.console_log_bytes_max,
        };
        let console = Self { shared: Arc::new(shared) };
        console.read_log()?;
        Ok(console)
    }

    /// Creates the task that keeps this console connected to QEMU. Each console has one.
    pub(crate) fn feed(&self, socket: PathBuf, machine: &Machine, degradations: Degradations) -> Feed {
        let typed = self.shared.typed.lock().take();
        Feed::new(self.clone(), socket, machine.clone(), typed.expect("a console has one feed"), degradations)
    }

    /// Reads new output from the log.
    pub(crate) fn read_log(&self) -> io::Result<()> {
        let size = self.shared.log.size()?;
        let mut state = self.shared.state.lock();
        if state.is_trimming {
            return Ok(());
        }
        if size < state.output.offset() {
            info!("another process has emptied the console log");
            state.output.restarted();
        }
        for _ in 0..LOG_READS_MAX {
            if state.output.offset() >= size {
                break;
            }
            let bytes = self.shared.log.read(state.output.offset())?;
            if bytes.is_empty() {
                break;
            }
            state.output.logged(&bytes);
        }
        self.publish(state, None);
        Ok(())
    }

    /// Returns the position after the newest byte.
    pub(crate) fn end(&self) -> u64 {
        self.shared.state.lock().output.ring().end()
    }

    /// Returns where a reader starts: at `position`, or else with the last `backlog` bytes, or else with all available
    /// output.
    pub(crate) fn beginning(&self, position: Option<u64>, backlog: Option<u32>) -> StartPosition {
        let state = self.shared.state.lock();
        let ring = state.output.ring();
        let wanted = match (position, backlog) {
            (Some(position), _) => position.min(ring.end()),
            (None, Some(backlog)) => ring.end().saturating_sub(u64::from(backlog)).max(ring.start()),
            (None, None) => ring.start(),
        };
        let position = wanted.max(ring.start());
        StartPosition { position, lost_bytes: position - wanted }
    }

    /// Returns all output in memory, and the position after it.
    pub(crate) fn held(&self) -> (Vec<u8>, u64) {
        let state = self.shared.state.lock();
        let ring = state.output.ring();
        (ring.copy(ring.start(), ring.capacity()), ring.end())
    }

    /// Returns the output from `position` on.
    pub(crate) fn piece(&self, position: u64) -> Piece {
        let state = self.shared.state.lock();
        let ring = state.output.ring();
        if position < ring.start() {
            // Continue half a ring ahead of the oldest byte. Otherwise the reader would immediately fall behind again.
            return Piece::Skip(ring.start().max(ring.end() - length(ring.capacity() / 2)));
        }
        Piece::Bytes(ring.copy(position, PIECE_BYTES_MAX))
    }

    /// Returns the oldest position that [`Self::recorded`] can read.
    pub(crate) fn oldest(&self) -> u64 {
        let state = self.shared.state.lock();
        state.output.log_start().min(state.output.ring().start())
    }

    /// Returns the output from `position` on, from the log if the ring buffer no longer contains it.
    pub(crate) fn recorded(&self, position: u64) -> io::Result<Piece> {
        let (start, offset) = {
            let state = self.shared.state.lock();
            (state.output.ring().start(), state.output.log_offset(position))
        };
        match offset {
            Some(offset) if position < start => {
                let mut bytes = self.shared.log.read(offset)?;
                bytes.truncate(usize::try_from(start - position).unwrap_or(usize::MAX));
                // Empty if the log has just been trimmed.
                Ok(if bytes.is_empty() { Piece::Skip(start) } else { Piece::Bytes(bytes) })
            }
            _ => Ok(self.piece(position)),
        }
    }

    /// Notifies of progress of the output.
    pub(crate) fn watch(&self) -> watch::Receiver<Progress> {
        self.shared.progress.subscribe()
    }

    /// Returns the channel for typed input.
    pub(crate) fn inputs(&self) -> mpsc::Sender<Vec<u8>> {
        self.shared.inputs.clone()
    }

    /// Takes output that arrived over the connection.
    fn received(&self, bytes: &[u8]) {
        let mut state = self.shared.state.lock();
        state.output.received(bytes);
        self.publish(state, Some(false));
    }

    /// Notes that the connection has no more data at the moment.
    fn settled(&self) {
        self.shared.state.lock().output.settled();
    }

    /// Returns whether the log still lacks output that arrived over the connection.
    fn is_waiting(&self) -> bool {
        self.shared.state.lock().output.is_waiting()
    }

    /// Shows the output that is missing in the log.
    fn show_waiting(&self) {
        let mut state = self.shared.state.lock();
        state.output.show_waiting();
        self.publish(state, None);
    }

    /// Marks the console as closed by QEMU.
    fn finish(&self) {
        self.publish(self.shared.state.lock(), Some(true));
    }

    /// Trims the log if it exceeds its maximum size.
    async fn trim(&self) -> io::Result<bool> {
        let (base, offset) = {
            let mut state = self.shared.state.lock();
            if state.output.offset() <= self.shared.log_bytes_max {
                return Ok(false);
            }
            state.is_trimming = true;
            (state.output.base(), state.output.offset())
        };
        let log = self.shared.log.clone();
        let trimmed = tokio::task::spawn_blocking(move || log.trim(base, offset)).await;
        let mut state = self.shared.state.lock();
        state.is_trimming = false;
        let trimmed = trimmed.map_err(io::Error::other).and_then(|result| result)?;
        state.output.logged(&trimmed.unread);
        state.output.restarted();
        self.publish(state, None);
        info!(bytes = trimmed.bytes, "trimmed the console log");
        Ok(true)
    }

    fn publish(&self, state: MutexGuard<'_, State>, is_over: Option<bool>) {
        let end = state.output.ring().end();
        drop(state);
        self.shared.progress.send_if_modified(|progress| {
            let next = Progress { end, is_over: is_over.unwrap_or(progress.is_over) };
            std::mem::replace(progress, next) != next
        });
    }
}
