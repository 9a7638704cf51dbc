//! Integration tests of the database: entries and publications as input, objects and events as output.

mod allocation;
mod cluster;
mod containers;
mod field_pointers;
mod fuzz;
mod golden;
mod heard;
mod history;
mod ids;
mod leases;
mod log;
mod machines;
mod moves;
mod notes;
mod own;
mod random;
mod random_cluster;
mod replace;
mod rules;
mod sites;
mod slots;
mod subnets;
mod verdicts;
mod watch;
mod world;
