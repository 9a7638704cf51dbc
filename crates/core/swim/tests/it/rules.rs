//! Unit tests: the table of verdicts, changes over time, assignment to rings, and rejected datagrams.

mod datagrams;
mod grid;
mod machine;
mod rings;
