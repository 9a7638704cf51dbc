//! Simulations of reboots and upgrades.

mod simulation;
mod upgrade;
