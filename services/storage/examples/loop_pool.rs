//! Replaces `acp-block-pool` in a lab whose kernel has neither SCSI nor RBD. Volumes are files in the lab's directory.

#[path = "../../../crates/io/blockpool/tests/it/loop_store.rs"]
mod loop_store;

use std::{path::PathBuf, process::ExitCode};

use acp_io_daemon::{Context, Daemon, Fatal};
use acp_storage::block_pool::{BlockPoolConfig, BlockPoolServer};

struct LoopPool;

impl Daemon for LoopPool {
    const NOUN: &'static str = BlockPoolServer::NOUN;
    const INTERFACES: fn() -> Vec<acp_wire_api::Interface> = BlockPoolServer::INTERFACES;
    type Config = BlockPoolConfig;

    async fn run(_config: BlockPoolConfig, context: Context) -> Result<(), Fatal> {
        BlockPoolServer::serve(BlockPoolConfig { growth_bytes: 32 << 20 }, context, |pool, _node, session| {
            let state = PathBuf::from(std::env::var_os("ACP_STATE_DIR").unwrap_or_default());
            let directory = state.join("../..").join(format!("lun-{}", pool.uid));
            Box::new(loop_store::LoopStore { directory, session, capacity_bytes: 4 << 30 })
        })
        .await
    }
}

fn main() -> ExitCode {
    acp_io_daemon::main::<LoopPool>()
}
