//! Virtual machines from their installation to their deletion.

pub(crate) mod install;
mod life_cycle;
mod limits;
mod matrix;
