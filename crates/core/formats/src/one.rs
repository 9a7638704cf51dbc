//! Migrations from format 1 to format 2.

pub mod backup;
pub mod catalogue;
mod conditions;
pub mod container;
pub mod log;
pub mod memory;
mod names;
mod object;
pub mod pool;
pub mod records;
pub mod state;
mod system;
pub mod terraform;

pub use object::{ConvertedObject, is_format_1, object};
