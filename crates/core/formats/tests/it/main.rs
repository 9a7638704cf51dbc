//! Tests of the migrations.

mod objects;
