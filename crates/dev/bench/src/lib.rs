//! Measures the promised figures, and those of comparable programs in the same run.
//!
//! The limits come from `docs/promises.md`.
//!
//! **Invariant**: both sides of a comparison are measured alternately in the same run, on the same machine, under the
//! same load.

#![cfg(feature = "program")]

pub mod alarm;
pub mod api;
pub mod bare_tls;
mod by_hand;
pub mod catch_up;
mod cluster;
mod cpu;
pub mod detect;
mod etcd;
pub mod failover_guest;
pub mod failover_leader;
pub mod figure;
pub mod history;
mod http;
pub mod join;
pub mod lease_load;
mod load;
pub mod local_call;
pub mod memory;
pub mod messages;
pub mod moves;
mod programs;
pub mod propagate;
pub mod reads;
pub mod recover;
mod registers;
pub mod remote_call;
pub mod scale;
pub mod spec_write;
pub mod system_start;
pub mod tunnel;
pub mod watch;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::Result;

pub use figure::{Figure, Report};
pub use programs::Peers;

/// Address of the HTTP API on a node.
pub(crate) const API: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9_933);

/// Programs and files for a benchmark.
#[derive(Clone, Debug)]
pub struct Setup {
    /// Directory with the optimised programs of ACP
    pub bin: PathBuf,
    /// The demo image
    pub image: PathBuf,
    /// Programs to compare with, for the benchmarks that need them
    pub peers: Option<Peers>,
}

impl Setup {
    pub(crate) fn peers(&self) -> Result<&Peers> {
        self.peers.as_ref().ok_or_else(|| {
            anyhow::anyhow!("this benchmark compares ACP with other programs: set their directory with --peers")
        })
    }

    /// Returns the path of the demo image as text for a command line.
    pub(crate) fn image(&self) -> Result<&str> {
        self.image.to_str().ok_or_else(|| anyhow::anyhow!("the image's path is not UTF-8"))
    }
}

/// Runs the future on a single-threaded runtime, like the daemons do.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

/// Starts a node for a benchmark.
pub(crate) fn node(bin: &Path) -> Result<acp_dev_testkit::Node> {
    acp_dev_testkit::Node::start(bin)
}
