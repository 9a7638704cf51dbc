//! Server of a pool on shared block storage.

fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<acp_storage::block_pool::BlockPoolServer>()
}
