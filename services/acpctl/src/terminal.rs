//! Terminal size and raw mode.
//!
//! **Invariant**: The terminal is restored whenever the program ends, except if it is killed. The guard does this on
//! drop. A panic may end the process without dropping anything, so the panic hook does it too.

use std::{io, sync::Once};

use acp_base::Mutex;
use acp_io_platform::TerminalMode;
use terminal_size::terminal_size_of;

/// Settings of the terminal before raw mode.
static BEFORE: Mutex<Option<TerminalMode>> = Mutex::new(None);

/// Guard that keeps the terminal of standard input in raw mode until it is dropped.
#[derive(Debug)]
pub(crate) struct RawMode(());

impl RawMode {
    /// Switches the terminal to raw mode.
    pub(crate) fn enter() -> io::Result<Self> {
        restore_on_panic();
        let before = TerminalMode::current()?;
        *BEFORE.lock() = Some(before.clone());
        before.raw().apply()?;
        Ok(Self(()))
    }
}

/// Returns the lines and columns of the terminal of standard input, if available.
pub(crate) fn size() -> Option<(u16, u16)> {
    // On Windows, only the output of a console has a size.
    let size = if cfg!(windows) { terminal_size_of(io::stdout()) } else { terminal_size_of(io::stdin()) };
    size.map(|(columns, lines)| (lines.0, columns.0))
}

/// Returns the columns of the terminal of standard output, if available.
pub(crate) fn width() -> Option<usize> {
    terminal_size_of(io::stdout()).map(|(columns, _lines)| columns.0.into())
}

impl Drop for RawMode {
    fn drop(&mut self) {
        restore();
    }
}

fn restore() {
    let before = BEFORE.lock().take();
    let restored = before.map_or(Ok(()), |before| before.apply());
    if let Err(error) = restored {
        crate::error::say(&format!("the terminal could not be restored ({error}): type reset"));
    }
}

fn restore_on_panic() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            restore();
            report(info);
        }));
    });
}
