//! Tests of the NBD client and server.

mod disks;
mod serving;
