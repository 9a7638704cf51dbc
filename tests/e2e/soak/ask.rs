//! Runs `acpctl` like an operator, and classifies the result.

use acp_dev_testkit::{
    Layout,
    node::{self, CommandOutput},
};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

/// Time limit of an operation. It is longer than the time until a frozen daemon is replaced by its watchdog (15 s) plus
/// the call's own deadline (30 s).
const PATIENCE: &str = "60s";

/// Acceptable error codes while failures are caused.
const EXCUSED: [&str; 6] =
    ["Unavailable", "DeadlineExceeded", "ResourceExhausted", "FailedPrecondition", "Conflict", "Cancelled"];

/// Part of the message of an error that a failpoint has caused.
const FAILPOINT: &str = "failpoint ";

/// Result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The operation was confirmed.
    Done,
    /// The operation has failed.
    Failed {
        /// Error code, like `Unavailable`.
        code: String,
        message: String,
        /// Whether the error says that nothing was changed.
        is_unchanged: bool,
    },
}

impl Answer {
    /// Returns whether a caused failure can be the reason for the result.
    pub(super) fn is_excused(&self) -> bool {
        match self {
            Self::Done => true,
            Self::Failed { code, message, .. } => EXCUSED.contains(&code.as_str()) || message.contains(FAILPOINT),
        }
    }

    /// Returns a short description.
    pub(super) fn brief(&self) -> String {
        match self {
            Self::Done => "ok".to_owned(),
            Self::Failed { code, message, is_unchanged } => {
                let changed = if *is_unchanged { "nothing changed" } else { "may have changed" };
                format!("{code} ({changed}): {message}")
            }
        }
    }
}

/// Runs `acpctl` with these arguments and returns the result.
pub(super) fn ask(layout: &Layout, words: &[String]) -> Result<Answer> {
    let words = ["-o", "json", "--timeout", PATIENCE].into_iter().chain(words.iter().map(String::as_str));
    let said = node::acpctl(layout, &words.collect::<Vec<_>>())?;
    if said.status == 0 { Ok(Answer::Done) } else { failure(&said) }
}

/// Runs `acpctl`, which must succeed.
pub(super) fn must(layout: &Layout, words: &[String]) -> Result<()> {
    let answer = ask(layout, words)?;
    ensure!(answer == Answer::Done, "acpctl {}: {}", words.join(" "), answer.brief());
    Ok(())
}

fn failure(said: &CommandOutput) -> Result<Answer> {
    let found = said.stderr.lines().rev().find_map(|line| serde_json::from_str::<Value>(line).ok());
    let text = |key: &str| found.as_ref().and_then(|error| error[key].as_str().map(str::to_owned));
    let reason = || format!("acpctl ended with {} and said {:?}", said.status, said.stderr);
    let message = text("message").with_context(reason)?;
    // An error of a failpoint can replace any other, including one after a change.
    let is_unchanged = text("changed").with_context(reason)? == "none" && !message.contains(FAILPOINT);
    Ok(Answer::Failed { code: text("code").with_context(reason)?, message, is_unchanged })
}
