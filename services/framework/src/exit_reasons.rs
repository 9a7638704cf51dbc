//! Reasons that processes report before they end. They usually arrive before the end is noticed.

use std::collections::VecDeque;

/// Maximum number of processes whose end has not been noticed yet.
const PROCESSES_MAX: usize = 64;

/// Reported reasons by pid.
#[derive(Debug, Default)]
pub(crate) struct ExitReasons(VecDeque<(u32, String)>);

impl ExitReasons {
    pub(crate) fn record(&mut self, pid: u32, words: String) {
        if self.0.len() == PROCESSES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((pid, words));
    }

    /// Returns and removes the reason of a process.
    pub(crate) fn of(&mut self, pid: u32) -> Option<String> {
        let at = self.0.iter().position(|(of, _)| *of == pid)?;
        self.0.remove(at).map(|(_, words)| words)
    }
}
