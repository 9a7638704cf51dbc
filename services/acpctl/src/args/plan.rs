//! The option `--plan` of the commands that make one change. The command runs as usual until that change, for which the
//! service returns its plan.

use clap::{Arg, ArgAction, ArgMatches, Command};

pub(super) const PLAN: &str = "plan_only";

/// Commands with this option that are neither common to all kinds nor declared with their methods.
const WRITTEN: [(&str, &[&str]); 11] = [
    ("proposal", &["approve"]),
    ("stack", &["down", "restart", "start", "stop", "update"]),
    ("snapshot", &["create", "delete", "restore"]),
    ("trash", &["purge", "set"]),
    ("backup", &["test"]),
    ("image", &["build", "import", "prune", "publish"]),
    ("node", &["undrain"]),
    ("system", &["clone", "move", "rebuild", "stop", "update"]),
    ("upgrade", &["abort", "pause", "resume", "rollback", "skip"]),
    ("user", &["reset"]),
    ("volume", &["clone", "copy"]),
];

pub(super) fn flag() -> Arg {
    Arg::new(PLAN)
        .long("plan")
        .action(ArgAction::SetTrue)
        .help("Make all checks and show the effects, but change nothing")
}

/// Adds the option to the commands of [`WRITTEN`].
pub(super) fn add(command: Command) -> Command {
    let alone = ["protect", "unprotect", "undelete", "undo"].iter();
    let command = alone.fold(command, |command, verb| command.mut_subcommand(verb, |verb| verb.arg(flag())));
    WRITTEN.iter().fold(command, |command, (group, verbs)| {
        command.mut_subcommand(group, |group| {
            verbs.iter().fold(group, |group, verb| group.mut_subcommand(verb, |verb| verb.arg(flag())))
        })
    })
}

/// Returns whether a command line has the option.
pub(super) fn is_requested(mut matches: &ArgMatches) -> bool {
    while let Some((_verb, inner)) = matches.subcommand() {
        matches = inner;
    }
    matches.try_get_one::<bool>(PLAN).is_ok_and(|value| value == Some(&true))
}
