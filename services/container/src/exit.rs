//! Explains the end of a program.

use std::fs;

use acp_wire_model::resource::CONCEALED;

use crate::paths::MEMORY_EVENTS;

/// Text with which the init process reports that it could not run the program. The error follows.
const NOT_RUN: &str = "failed to exec pid1: ";

/// Returns how many processes of the container the kernel has killed for lack of memory.
pub(crate) fn oom_kills() -> u64 {
    let events = fs::read_to_string(MEMORY_EVENTS).unwrap_or_default();
    events.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok()).unwrap_or(0)
}

/// Returns the reason for the status. `first_line` is the first line that the container has printed.
pub(crate) fn describe(status: u8, was_oom_kill: bool, first_line: &str, program: &str) -> String {
    let ended = format!("its program has ended with status {status}");
    // All readers see the reason. A command that was meant for a shell can begin with `PASSWORD=...`, or be a single word.
    let program = match program.find(['=', ' ']) {
        Some(end) => format!("{}{CONCEALED}", &program[..=end]),
        None => program.to_owned(),
    };
    match first_line.split_once(NOT_RUN).filter(|(start, _error)| start.contains("catatonit")) {
        _ if status == 0 => ended,
        Some((_start, error)) if error.starts_with("No such file") => {
            format!("cannot run {program:?}: the image lacks this command, or its interpreter")
        }
        Some(_) => format!("cannot run {program:?}: it is not an executable program for this node"),
        None if was_oom_kill => format!("{ended} because it ran out of memory"),
        None => ended,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_command_and_lack_of_memory_are_named() {
        let missing = "ERROR (catatonit:2): failed to exec pid1: No such file or directory";
        assert_eq!(
            describe(1, false, missing, "ngnix"),
            "cannot run \"ngnix\": the image lacks this command, or its interpreter"
        );
        assert_eq!(
            describe(137, true, "", "java"),
            "its program has ended with status 137 because it ran out of memory"
        );
        assert_eq!(describe(137, false, "hello", "java"), "its program has ended with status 137");
        assert_eq!(describe(0, true, missing, "java"), "its program has ended with status 0");
    }

    #[test]
    fn a_reason_has_no_variable_or_argument_of_the_command() {
        let missing = "ERROR (catatonit:2): failed to exec pid1: No such file or directory";
        assert!(describe(1, false, missing, "PW=s3cret").starts_with("cannot run \"PW=***\":"));
        assert!(describe(1, false, missing, "mysql -ps3cret").starts_with("cannot run \"mysql ***\":"));
    }
}
