//! The short help of all commands.

use clap::Command;

use crate::args::{command, help};

/// Returns each command with the text of its `-h`.
pub(super) fn all() -> Vec<(String, String)> {
    fn collect(command: &Command, path: &[&str], all: &mut Vec<(String, String)>) {
        all.push((path.join(" "), help::short(command, path)));
        help::visible(command).for_each(|inner| collect(inner, &[path, &[inner.get_name()]].concat(), all));
    }
    let mut all = Vec::new();
    collect(&command(), &[], &mut all);
    all
}

#[test]
fn every_short_help_fits_on_a_screen_and_has_an_example() {
    let is_wrong = |(path, screen): &(String, String)| {
        screen.lines().count() > help::LINES_MAX
            || screen.lines().any(|line| line.chars().count() > 80)
            || !(path.is_empty() || screen.contains("\n  acpctl "))
            || ["called-method", "restoring", "leftover-in"].iter().any(|internal| screen.contains(internal))
    };
    let wrong: Vec<String> = all().into_iter().filter(is_wrong).map(|(_path, screen)| screen).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_command_is_in_one_group() {
    let root = command();
    let mut grouped: Vec<&str> = help::GROUPS.iter().flat_map(|(_heading, names)| names.split(' ')).collect();
    let mut commands: Vec<&str> = help::visible(&root).map(Command::get_name).collect();
    grouped.sort_unstable();
    commands.sort_unstable();
    assert_eq!(grouped, commands);
}

#[test]
fn the_written_screens_name_only_what_exists() {
    let root = command();
    let rows = help::TOP.lines().filter_map(|line| line.strip_prefix("  ")?.split("  ").next());
    for name in rows.flat_map(|names| names.split(", ")) {
        assert!(root.find_subcommand(name).is_some(), "there is no command {name}");
    }
    let run = root.find_subcommand("run").expect("a command");
    for long in help::RUN
        .split_whitespace()
        .filter_map(|word| word.strip_prefix("--"))
        .filter(|long| !["", "help"].contains(long))
    {
        assert!(run.get_arguments().any(|arg| arg.get_long() == Some(long)), "run has no option --{long}");
    }
}
