//! Tests with the real kernel, each in its own network namespace. They need root.

mod links;
mod namespace;
mod ruleset;
mod taps;
