//! Raw standard input of the console.
//!
//! A separate thread reads it with blocking calls, because the file descriptor is shared with the parent process and
//! must stay in blocking mode. When the console is closed, the thread remains in its read and ends with the program.

use std::{
    io::{self, IsTerminal},
    thread,
};

use tokio::sync::mpsc;

/// Ctrl-], the key that leaves the console, as in telnet.
const LEAVE: u8 = 0x1d;

/// Size of the read buffer.
const CHUNK_BYTES: usize = 4096;

/// Number of chunks that are buffered for the console. The reader then pauses.
const CHUNKS_MAX: usize = 4;

/// An event of the standard input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InputEvent {
    /// Input for the guest.
    Bytes(Vec<u8>),
    /// Last input for the guest, after which the operator left.
    Leave(Vec<u8>),
    /// End of the input.
    End,
}

/// The standard input.
#[derive(Debug)]
pub(crate) struct Keyboard {
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
    is_terminal: bool,
}

impl Keyboard {
    /// Starts reading the standard input.
    pub(super) fn open() -> io::Result<Self> {
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        thread::Builder::new().name("keyboard".to_owned()).spawn(move || pass_on(&sender))?;
        Ok(Self { chunks, is_terminal: io::stdin().is_terminal() })
    }

    /// Same as [`Self::open`], but without a key that leaves: the program gets all input.
    pub(crate) fn open_whole() -> io::Result<Self> {
        Self::open().map(|keyboard| Self { is_terminal: false, ..keyboard })
    }

    /// Returns whether the input is a terminal on which a key leaves the console.
    pub(super) fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// Returns the next event. Cancel-safe.
    pub(crate) async fn read(&mut self) -> io::Result<InputEvent> {
        match self.chunks.recv().await {
            Some(chunk) => chunk.map(|bytes| sort(bytes, self.is_terminal)),
            None => Ok(InputEvent::End),
        }
    }
}

fn pass_on(chunks: &mpsc::Sender<io::Result<Vec<u8>>>) {
    loop {
        let chunk = read();
        let is_last = chunk.as_ref().map_or(true, Vec::is_empty);
        if chunks.blocking_send(chunk).is_err() || is_last {
            return;
        }
    }
}

/// Reads the next bytes. Returns none at the end of the input.
fn read() -> io::Result<Vec<u8>> {
    let mut chunk = vec![0; CHUNK_BYTES];
    let count = acp_io_platform::read_input(&mut chunk)?;
    chunk.truncate(count);
    Ok(chunk)
}

fn sort(mut bytes: Vec<u8>, is_terminal: bool) -> InputEvent {
    if bytes.is_empty() {
        return InputEvent::End;
    }
    match bytes.iter().position(|byte| is_terminal && *byte == LEAVE) {
        Some(at) => {
            bytes.truncate(at);
            InputEvent::Leave(bytes)
        }
        None => InputEvent::Bytes(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escape_key_detaches_only_on_a_terminal() {
        assert_eq!(sort(b"ls\n".to_vec(), true), InputEvent::Bytes(b"ls\n".to_vec()));
        assert_eq!(sort(b"ab\x1dcd".to_vec(), true), InputEvent::Leave(b"ab".to_vec()));
        assert_eq!(sort(b"\x1d".to_vec(), true), InputEvent::Leave(vec![]));
        assert_eq!(sort(b"ab\x1dcd".to_vec(), false), InputEvent::Bytes(b"ab\x1dcd".to_vec()));
        assert_eq!(sort(vec![], true), InputEvent::End);
    }
}
