//! Time series of measurements, in one SQLite file with a table for each resolution: fine ones for hours, coarse ones
//! for years.
//!
//! A row contains the measurements of one object at one time: the average and the maximum of each field, in two bytes
//! each. Rows are written in order of time, so writes append and deletions remove the oldest rows. Coarse rows are
//! computed from fine ones when their time has passed, also after the service was stopped for a while. The crate does
//! not interpret the values.
//!
//! **Invariants**: a missing value is a gap and not zero. The size of the file is limited per object ([`STEPS`]).
//! Objects without any rows are deleted.

mod read;
mod scale;
mod store;

pub use read::{Series, SeriesQuery};
pub use store::{Sample, Store, StoreError};

/// Resolution and retention of a table, both in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// Seconds between two rows of an object.
    pub seconds: u64,
    /// Seconds for which rows are kept.
    pub kept: u64,
}

/// Resolutions, with retention times of two hours, one day, five weeks and two years.
pub const STEPS: [Step; 4] = [
    Step { seconds: 10, kept: 2 * 3_600 },
    Step { seconds: 60, kept: 24 * 3_600 },
    Step { seconds: 900, kept: 35 * 24 * 3_600 },
    Step { seconds: 43_200, kept: 730 * 24 * 3_600 },
];

/// Maximum number of fields per object.
pub const FIELDS_MAX: usize = 16;
