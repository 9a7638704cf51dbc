//! Migrations from format 1 to format 2.

pub mod backup;
mod conditions;
mod names;
mod object;
mod system;
pub mod terraform;

pub use object::{Converted, is_format_1, object};
