//! Errors of running a tool.

use std::{io, process::ExitStatus, time::Duration};

use acp_base::{Change, Code, Failure, Party};

/// A tool was not run successfully. It depends on the tool whether anything was changed.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// The program is not installed. Nothing was changed. An operator must install it.
    #[error("{program} is not installed on this host: install the package that provides it")]
    NotInstalled {
        /// Name of the program.
        program: String,
    },
    /// The kernel could not start the program. Nothing was changed. This can be temporary, for example because of a
    /// lack of memory.
    #[error("cannot start {program}")]
    Start {
        /// Name of the program.
        program: String,
        /// Error of the operating system.
        source: io::Error,
    },
    /// The tool was killed at its time limit. Its changes are not reverted.
    #[error("{program} did not end within {} ms and was killed", limit.as_millis())]
    TimedOut {
        /// Name of the program.
        program: String,
        /// Time limit.
        limit: Duration,
    },
    /// The tool was killed because of too much output. Its changes are not reverted.
    #[error("{program} wrote more than {bytes_max} bytes to its standard output and was killed")]
    TooMuchOutput {
        /// Name of the program.
        program: String,
        /// Limit in bytes.
        bytes_max: usize,
    },
    /// The tool has failed. The message contains its standard error.
    #[error("{program} failed ({status}){}", said(stderr))]
    Failed {
        /// Name of the program.
        program: String,
        /// Exit status.
        status: ExitStatus,
        /// End of the standard error, without trailing white space.
        stderr: String,
    },
    /// The output of the tool could not be read.
    #[error("cannot read the output of {program}")]
    Pipe {
        /// Name of the program.
        program: String,
        /// Error of the operating system.
        source: io::Error,
    },
}

fn said(stderr: &str) -> String {
    if stderr.is_empty() { String::new() } else { format!(": {stderr}") }
}

impl ProcessError {
    /// Returns the standard error of the tool, if it has ended by itself.
    pub fn stderr(&self) -> &str {
        match self {
            Self::Failed { stderr, .. } => stderr,
            Self::NotInstalled { .. }
            | Self::Start { .. }
            | Self::TimedOut { .. }
            | Self::TooMuchOutput { .. }
            | Self::Pipe { .. } => "",
        }
    }
}

impl From<ProcessError> for Failure {
    fn from(error: ProcessError) -> Self {
        let mut message = error.to_string();
        if let Some(source) = std::error::Error::source(&error) {
            message = format!("{message}: {source}");
        }
        match error {
            ProcessError::NotInstalled { .. } => {
                Self::new(Code::FailedPrecondition, message).responsible(Party::Operator)
            }
            ProcessError::Start { .. } => Self::new(Code::Unavailable, message),
            ProcessError::TimedOut { .. } => Self::new(Code::DeadlineExceeded, message).changed(Change::Unknown),
            ProcessError::TooMuchOutput { .. } => Self::new(Code::ResourceExhausted, message).changed(Change::Unknown),
            ProcessError::Failed { .. } | ProcessError::Pipe { .. } => {
                Self::new(Code::Internal, message).changed(Change::Unknown)
            }
        }
    }
}
