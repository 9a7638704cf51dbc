//! The storage service inside one process: real directories, real `qemu-img`, `curl` and QEMU, fake peers.

mod attacks;
mod block_mark;
mod btrfs;
mod covered;
mod daemon;
mod download;
mod fakes;
mod firmware;
mod formats;
mod images;
mod layers;
mod restore_points;
mod rig;
mod shared;
mod space;
mod volumes;
