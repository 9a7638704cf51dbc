//! Error messages on standard error, and the exit status.

use std::{ffi::OsString, io::Write, process::ExitCode};

use acp_base::{Change, Code, Failure};
use clap::error::{ContextKind, ContextValue};
use serde_json::json;

use crate::args::instead_of;

/// Prints a failure and returns its exit status, which is a part of the interface.
pub(crate) fn report(failure: &Failure, is_json: bool) -> ExitCode {
    let text = if is_json { as_json(failure) } else { sentence(failure) };
    say(&text);
    ExitCode::from(failure.code.exit_status())
}

/// Prints the help, the version or a usage error.
pub(crate) fn usage(mut error: clap::Error, is_json: bool) -> ExitCode {
    if !error.use_stderr() {
        return match error.print() {
            Ok(()) => ExitCode::SUCCESS,
            Err(_closed) => ExitCode::from(Code::DataLoss.exit_status()),
        };
    }
    if is_json {
        return report(&Failure::invalid(first_paragraph(&error.to_string())), true);
    }
    // Remove clap's suggestion: where names may follow, clap regards every unknown option as a name.
    error.remove(ContextKind::Suggested);
    let mut guesses = match error.remove(ContextKind::SuggestedSubcommand) {
        Some(ContextValue::Strings(guesses)) => guesses,
        Some(ContextValue::String(guess)) => vec![guess],
        _ => Vec::new(),
    };
    guesses.retain(|guess| !crate::args::is_destructive(guess));
    // A command of exactly this name in another group is a better guess than a similar word, but only at the top level.
    let is_top =
        error.get(ContextKind::Usage).is_some_and(|usage| usage.to_string().contains("acpctl [OPTIONS] <COMMAND>"));
    let instead =
        error.get(ContextKind::InvalidSubcommand).filter(|_| is_top).and_then(|word| instead_of(&word.to_string()));
    if instead.is_none() && !guesses.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(guesses));
    }
    if let Some(instead) = instead {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![format!("use {instead}").into()]));
    }
    say(&error.to_string());
    ExitCode::from(Code::InvalidArgument.exit_status())
}

/// Returns whether an invalid command line requests JSON.
pub(crate) fn wants_json(arguments: impl Iterator<Item = OsString>) -> bool {
    let words: Vec<_> = arguments.map(|word| word.to_string_lossy().into_owned()).collect();
    let is_joined = |word: &String| matches!(word.as_str(), "-ojson" | "-o=json" | "--output=json");
    words.iter().any(is_joined)
        || words.windows(2).any(|pair| matches!(pair[0].as_str(), "-o" | "--output") && pair[1] == "json")
}

/// Writes a line to standard error. Errors are ignored, because there is no other place to report them.
pub(crate) fn say(text: &str) {
    drop(std::io::stderr().write_all(format!("{}\n", text.trim_end()).as_bytes()));
}

/// Writes bytes to standard error without any change.
pub(crate) fn pass_on(bytes: &[u8]) {
    drop(std::io::stderr().write_all(bytes));
}

fn sentence(failure: &Failure) -> String {
    let rest = match failure.changed {
        Change::None => "",
        Change::Partial => " (part of it was done)",
        Change::Unknown => " (whether it was done is not known)",
    };
    format!("error: {}{rest}", failure.message)
}

fn as_json(failure: &Failure) -> String {
    json!({
        "code": failure.code.name(),
        "message": failure.message,
        "responsible": failure.responsible,
        "changed": failure.changed,
        "retry": failure.retry,
    })
    .to_string()
}

/// Returns clap's error message without the label and the usage.
fn first_paragraph(text: &str) -> String {
    let text = text.strip_prefix("error: ").unwrap_or(text);
    text.split("\n\n").next().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_is_formatted_as_one_sentence_or_one_json_object() {
        let failure = Failure::not_found("there is no system \"x\"");
        assert_eq!(sentence(&failure), "error: there is no system \"x\"");
        let expected = json!({"code": "NotFound", "message": "there is no system \"x\"", "responsible": "caller", "changed": "none",
            "retry": "never"});
        assert_eq!(serde_json::from_str::<serde_json::Value>(&as_json(&failure)).expect("JSON"), expected);
        let lost = Failure::unavailable("storage did not answer").changed(Change::Unknown);
        assert_eq!(sentence(&lost), "error: storage did not answer (whether it was done is not known)");
    }

    #[test]
    fn json_output_flag_is_detected_in_every_form() {
        let asks = |line: &str| wants_json(line.split(' ').map(OsString::from));
        assert!(asks("acpctl -o json sytem"));
        assert!(asks("acpctl --output=json sytem"));
        assert!(asks("acpctl sytem -ojson"));
        assert!(!asks("acpctl -o yaml json"));
    }

    #[test]
    fn a_usage_error_becomes_one_sentence() {
        let line = ["acpctl", "system", "show", "-x"];
        let error = crate::args::command().try_get_matches_from(line).expect_err("unknown");
        assert_eq!(first_paragraph(&error.to_string()), "unexpected argument '-x' found");
    }
}
