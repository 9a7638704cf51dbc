//! Tests of leases: single rules, and simulations.

mod rules;
mod sim;
