//! Runs external tools: `qemu-img`, `curl`, `nft`, `ip`.
//!
//! A tool runs in a clean environment (a fixed `PATH`, `LC_ALL=C` and the variables from the caller), in its own
//! process group, with a time limit and limits for its output. It inherits only these things: the configured standard
//! streams, the descriptors from [`Command::inherit`], the working directory, and the ambient capabilities of the
//! caller.
//!
//! This crate does not provide a shell or a terminal, and does not parse the output of tools. Processes that must
//! survive their caller are units of the framework.
//!
//! **Invariant**: a tool never outlives its [`Process`]. It is killed when the time limit is reached, when the value is
//! dropped, and when the calling process ends.
//!
//! ```no_run
//! # async fn example() -> Result<(), acp_io_command::ProcessError> {
//! use acp_io_command::Command;
//!
//! let output = Command::new("nft").args(["-j", "-f", "-"]).stdin(b"{}".to_vec()).run_ok().await?;
//! # drop(output);
//! # Ok(())
//! # }
//! ```

mod command;
mod error;
mod output;
mod process;

pub use command::{Command, ENVIRONMENT_PATH, STDOUT_BYTES_MAX, TIME_LIMIT};
pub use error::ProcessError;
pub use output::{LINE_BYTES_MAX, Output, STDERR_BYTES_KEPT};
pub use process::Process;
