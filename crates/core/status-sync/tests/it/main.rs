//! Tests of slot replication: single rules, and simulations.

mod rules;
mod sim;
