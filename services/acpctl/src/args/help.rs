//! The short help of each command, the list of all commands, and their reference. `--help` is clap's own.

use std::fmt::Write as _;

use clap::{Arg, Command};

mod examples;

pub(crate) use examples::examples;

/// Size of a short help.
const COLUMNS: usize = 80;
pub(crate) const LINES_MAX: usize = 30;

/// Maximum width of the names in a table, including their indentation.
const NAMES_WIDTH: usize = 26;

pub(crate) const TOP: &str = include_str!("help/top.txt");
pub(crate) const RUN: &str = include_str!("help/run.txt");

/// All commands at the top level, by their groups.
pub(crate) const GROUPS: [(&str, &str); 9] = [
    ("Systems", "run list show start stop restart set delete undelete clone move system"),
    ("Inside a system", "shell ssh console exec cp logs tunnel"),
    ("Data", "snapshot backup recover export import protect unprotect trash repository schedule replica mirror"),
    ("Storage and images", "image registry template template-list pool volume share device mapping"),
    ("Networks", "network firewall zone ingress issuer certificate"),
    (
        "Monitoring",
        "health selftest support-bundle top history metrics why what-if alarm mute rule element pipeline source event job",
    ),
    ("Cluster", "status cluster node role hub domain ha lease primary service upgrade window installer"),
    ("Users and access", "web login logout whoami context user grant project provider session key access"),
    ("Automation", "stack apply tools undo proposal manifest object completion"),
];

/// Options of systems in the short help, in this order.
const OF_SYSTEMS: [&str; 11] =
    ["image", "start", "cpus", "memory", "size", "network", "port", "env", "disk", "unset", "autostart"];

/// Returns the command that these words name, with its path.
pub(crate) fn find<'a>(root: &'a Command, words: &[String]) -> (&'a Command, Vec<&'a str>) {
    words.iter().fold((root, Vec::new()), |(command, path), word| match command.find_subcommand(word) {
        Some(inner) => (inner, [path, vec![inner.get_name()]].concat()),
        None => (command, path),
    })
}

/// Returns the subcommands that the help shows.
pub(crate) fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|inner| !inner.is_hide_set() && inner.get_name() != "help")
}

/// Returns the text of `-h`.
pub(crate) fn short(command: &Command, path: &[&str]) -> String {
    let called = [&["acpctl"], path].concat().join(" ");
    match path {
        [] => return TOP.to_owned(),
        ["run"] | ["system", "run"] => return RUN.to_owned(),
        _ => {}
    }
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let mut text = format!("{}\n\n", wrap(&format!("{about}."), COLUMNS).join("\n"));
    let usage = wrap(&format!("Usage: {called} {}", usage(command)), COLUMNS).join("\n       ");
    let examples = examples(command, path);
    text += &format!("{usage}\n\nExample{}:\n", if examples.len() == 1 { "" } else { "s" });
    text.extend(examples.iter().map(|example| format!("  {example}\n")));
    // A heading and the last line each need two lines.
    let room = LINES_MAX.saturating_sub(text.lines().count() + 4);
    if command.has_subcommands() {
        return format!("{text}\nCommands:\n{}\nMore: {called} COMMAND -h\n", commands(command, room));
    }
    let mut rows: Vec<&Arg> =
        command.get_arguments().filter(|arg| !arg.is_hide_set() && !arg.is_global_set()).collect();
    if rows.iter().any(|arg| arg.get_id() == "disks") && rows.iter().any(|arg| arg.get_id() == "size") {
        let place = |arg: &Arg| OF_SYSTEMS.iter().position(|long| arg.get_long() == Some(long));
        rows.retain(|arg| arg.is_positional() || place(arg).is_some());
        rows.sort_by_key(|arg| place(arg));
    }
    rows.sort_by_key(|arg| (!arg.is_positional(), !arg.is_required_set()));
    let mut table = String::new();
    for row in
        rows.iter().filter(|arg| arg.get_id() != "help").map(|arg| row(&name(arg), &first_sentence(arg.get_help())))
    {
        if table.lines().count() + row.lines().count() <= room {
            table.push_str(&row);
        }
    }
    let heading = if table.is_empty() { "" } else { "\nArguments and options:\n" };
    format!("{text}{heading}{table}\nAll options: {called} --help\n")
}

fn usage(command: &Command) -> String {
    if command.has_subcommands() {
        return "COMMAND [OPTIONS]".to_owned();
    }
    let required = command.get_arguments().filter(|arg| !arg.is_positional() && arg.is_required_set());
    let positional = command.get_positionals().map(|arg| {
        let is_several = arg.get_num_args().is_some_and(|count| count.max_values() > 1)
            || matches!(arg.get_action(), clap::ArgAction::Append);
        let word = format!("{}{}", value_name(arg), if is_several { "..." } else { "" });
        if arg.is_required_set() { word } else { format!("[{word}]") }
    });
    ["[OPTIONS]".to_owned()]
        .into_iter()
        .chain(required.map(|arg| name(arg).trim().to_owned()))
        .chain(positional)
        .collect::<Vec<_>>()
        .join(" ")
}

/// Lists the commands of a group: with their descriptions if there is room, otherwise only their names.
fn commands(group: &Command, room: usize) -> String {
    let mut all: Vec<&Command> = visible(group).collect();
    all.sort_by_key(|command| command.get_name());
    let described: String =
        all.iter().map(|command| row(command.get_name(), &first_sentence(command.get_about()))).collect();
    let brief: String = all.iter().map(|command| line(command.get_name(), command)).collect();
    let names = wrap(&all.iter().map(|command| command.get_name()).collect::<Vec<_>>().join(", "), COLUMNS - 2);
    let fitting = [described, brief].into_iter().find(|text| text.lines().count() <= room);
    fitting.unwrap_or_else(|| names.iter().map(|line| format!("  {line}\n")).collect())
}

/// Describes a command in one line.
fn line(name: &str, command: &Command) -> String {
    let about = first_sentence(command.get_about());
    let lines = wrap(&about, COLUMNS - 19);
    format!("  {name:<13} {}{}\n", lines.first().map_or("", String::as_str), if lines.len() > 1 { "..." } else { "" })
}

pub(super) fn value_name(arg: &Arg) -> String {
    arg.get_value_names()
        .and_then(<[_]>::first)
        .map_or_else(|| arg.get_id().as_str().to_uppercase(), ToString::to_string)
}

fn name(arg: &Arg) -> String {
    let Some(long) = arg.get_long() else { return value_name(arg) };
    let short = arg.get_short().map_or_else(|| "    ".to_owned(), |letter| format!("-{letter}, "));
    let has_value = arg.get_action().takes_values() && arg.get_num_args().is_none_or(|count| count.min_values() > 0);
    format!("{short}--{long}{}", if has_value { format!(" {}", value_name(arg)) } else { String::new() })
}

fn first_sentence(text: Option<&clap::builder::StyledStr>) -> String {
    let text = text.map(ToString::to_string).unwrap_or_default();
    text.split(". ").next().unwrap_or_default().to_owned()
}

fn row(name: &str, about: &str) -> String {
    let width = NAMES_WIDTH - 3;
    let head = if name.len() > width { format!("  {name}\n{:NAMES_WIDTH$}", "") } else { format!("  {name:<width$} ") };
    format!("{head}{}\n", wrap(about, COLUMNS - NAMES_WIDTH).join(&format!("\n{:NAMES_WIDTH$}", "")))
}

fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut().filter(|line| line.len() + 1 + word.len() <= width) {
            Some(line) => drop(write!(line, " {word}")),
            None => lines.push(word.to_owned()),
        }
    }
    lines
}

/// Returns the text of `help all`.
pub(crate) fn all(root: &Command) -> String {
    let group = |(heading, names): &(&str, &str)| {
        let lines = names.split(' ').filter_map(|name| Some(line(name, root.find_subcommand(name)?)));
        format!("{heading}\n{}\n", lines.collect::<String>())
    };
    format!("{}More: acpctl COMMAND -h\n", GROUPS.iter().map(group).collect::<String>())
}

/// Returns the reference of all commands in Markdown.
pub(crate) fn markdown(root: &Command) -> String {
    let global = options(root.get_arguments().filter(|arg| arg.is_global_set()));
    let mut text = format!(
        "# Commands\n\nThis page is generated from the help of `acpctl`. All commands have these options:\n\n{global}"
    );
    for (heading, names) in GROUPS {
        text += &format!("\n## {heading}\n");
        names
            .split(' ')
            .filter_map(|name| root.find_subcommand(name))
            .for_each(|command| describe(command, &[], &mut text));
    }
    text
}

fn describe(command: &Command, above: &[&str], text: &mut String) {
    let path = [above, &[command.get_name()]].concat();
    if command.has_subcommands() {
        let is_repeated = |inner: &&Command| path == ["system"] && super::daily::is_daily(inner.get_name());
        return visible(command).filter(|inner| !is_repeated(inner)).for_each(|inner| describe(inner, &path, text));
    }
    let (called, about) = (path.join(" "), command.get_about().map(ToString::to_string).unwrap_or_default());
    let (usage, examples) = (usage(command), examples(command, &path).join("\n"));
    let options = options(command.get_arguments().filter(|arg| !arg.is_hide_set() && !arg.is_global_set()));
    *text += &format!("\n### {called}\n\n{about}.\n\n```text\nacpctl {called} {usage}\n\n{examples}\n```\n\n{options}");
}

fn options<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let help = |arg: &Arg| arg.get_help().map(ToString::to_string).unwrap_or_default();
    // Addresses in help texts are examples, which must not become links.
    let plain = |arg: &Arg| help(arg).replace('<', "&lt;").replace('[', "\\[").replace("://", "&#58;//");
    arguments.map(|arg| format!("- `{}`: {}\n", name(arg).trim(), plain(arg))).collect()
}
