//! Records a history while clients make calls.

use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use crate::{Action, Operation};

/// Maximum number of operations. A longer history cannot be checked and indicates an error in the test.
const OPERATIONS_MAX: usize = 1_000_000;

/// A history that is being recorded, shared by all clients.
#[derive(Debug)]
pub struct Recorder {
    started: Instant,
    operations: Mutex<Vec<Operation>>,
}

impl Default for Recorder {
    fn default() -> Self {
        Self { started: Instant::now(), operations: Mutex::default() }
    }
}

impl Recorder {
    /// Returns the current time of the history. Call this before sending a request and after receiving its reply.
    pub fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Records a call that was answered just now.
    pub fn answered(&self, object: u64, client: u64, begun: Duration, action: Action) {
        let ended = Some(self.now());
        self.keep(Operation { object, client, action, begun, ended });
    }

    /// Records a call with an unknown result.
    pub fn unknown(&self, object: u64, client: u64, begun: Duration, action: Action) {
        self.keep(Operation { object, client, action, begun, ended: None });
    }

    /// Returns the number of recorded calls.
    pub fn len(&self) -> usize {
        self.operations.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Returns whether no calls were recorded.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the recorded history.
    pub fn history(&self) -> Vec<Operation> {
        self.operations.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn keep(&self, operation: Operation) {
        let mut operations = self.operations.lock().unwrap_or_else(PoisonError::into_inner);
        assert!(operations.len() < OPERATIONS_MAX, "a history of more than {OPERATIONS_MAX} operations");
        operations.push(operation);
    }
}
