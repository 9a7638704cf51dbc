//! Import of images from files, URLs and registries.

pub(super) mod digest;
pub(super) mod download;
pub(super) mod import;
mod proxy;
pub(super) mod registry;
pub(super) mod retrieve;
pub(super) mod scratch;
