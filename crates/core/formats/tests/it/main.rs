//! Tests of the migrations.

mod objects;
mod terraform;
