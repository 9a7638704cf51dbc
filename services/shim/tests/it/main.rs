//! Tests of the shim with real processes.

mod guard;
mod unit;

use std::time::Duration;

/// The tested program.
const SHIM: &str = env!("CARGO_BIN_EXE_acp-shim");

/// Time limit for every step on a busy machine.
const LIMIT: Duration = Duration::from_secs(20);
