//! Tests of failure detection: single rules, and simulations.

mod rules;
mod sim;
