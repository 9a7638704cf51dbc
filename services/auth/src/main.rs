//! Program `acp-auth`: starts the daemon of the library.

fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<acp_auth::Auth>()
}
