//! Worker process of a backup repository.

use std::process::ExitCode;

fn main() -> ExitCode {
    if std::env::args().nth(1).as_deref() == Some("files") {
        return acp_backup_worker::files_main();
    }
    if let Err(error) = acp_io_linux::mount::start() {
        eprintln!("acp-backup-worker: cannot drop its capabilities: {error}");
        return ExitCode::FAILURE;
    }
    acp_io_daemon::main::<acp_backup_worker::BackupWorker>()
}
