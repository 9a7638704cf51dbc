//! Prepares an LVM thin pool for the storage service, and reports its free space.

fn main() -> std::process::ExitCode {
    acp_storage::thin_pool::main()
}
