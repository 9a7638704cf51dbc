//! Examples for the help. A test parses all of them.

use clap::{Arg, Command};

use super::{value_name, visible};

/// Examples that are written by hand. Other commands get one with their required arguments.
const WRITTEN: &str = include_str!("examples.txt");

/// Usual names of objects, by the group of their commands.
const NAMES: [(&str, &str); 27] = [
    ("project", "shop"),
    ("proposal", "p3f9a1.shop"),
    ("node", "n2"),
    ("ha", "n2"),
    ("hub", "n2"),
    ("network", "lan"),
    ("pool", "fast"),
    ("volume", "default/data"),
    ("image", "debian-13"),
    ("repository", "nas"),
    ("backup", "nas/web"),
    ("replica", "n2/web"),
    ("mirror", "web"),
    ("snapshot", "web/snap1"),
    ("schedule", "nightly"),
    ("service", "storage"),
    ("user", "tom"),
    ("access", "tom"),
    ("grant", "admins"),
    ("key", "ci"),
    ("pipeline", "chat"),
    ("window", "night"),
    ("mapping", "gpu"),
    ("share", "media"),
    ("context", "office"),
    ("manifest", "shop"),
    ("ingress", "shop"),
];

/// Values by the names of arguments.
const VALUES: [(&str, &str); 19] = [
    ("NEW", "other"),
    ("NODE", "n2"),
    ("TO", "n2"),
    ("ID", "0a1b2c3d"),
    ("UID", "0a1b2c3d"),
    ("INDEX", "42"),
    ("N", "3"),
    ("TIME", "1h"),
    ("SIZE", "20G"),
    ("KIND", "system"),
    ("FILE", "./file"),
    ("DISK", "root"),
    ("POOL/SOURCE", "default/data"),
    ("POOL/TARGET", "default/copy"),
    ("POOL/NAME", "default/data"),
    ("POOL/VOLUME", "default/data"),
    ("REPOSITORY/SYSTEM", "nas/web"),
    ("TARGET/SYSTEM", "n2/web"),
    ("ADDRESS", "192.0.2.1"),
];

/// Returns the examples of a command, each a whole command line.
pub(crate) fn examples(command: &Command, path: &[&str]) -> Vec<String> {
    let path = match path {
        ["system", verb] if crate::args::daily::is_daily(verb) => &path[1..],
        _ => path,
    };
    let called = format!("acpctl {}", path.join(" "));
    let is_its = |line: &&str| line.strip_prefix(&called).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    let written = WRITTEN.lines().filter(is_its).map(str::to_owned);
    if command.has_subcommands() {
        let first = visible(command).min_by_key(|inner| inner.get_name() != "list");
        let other = first.map(|inner| examples(inner, &[path, &[inner.get_name()]].concat())).unwrap_or_default();
        return written.chain(other).take(1).collect();
    }
    let written: Vec<String> = written.collect();
    if !written.is_empty() {
        return written;
    }
    let is_needed = |arg: &&Arg| arg.is_required_set() || (arg.is_positional() && arg.get_id() == "name");
    let words = command.get_arguments().filter(is_needed).map(|arg| {
        let name = value_name(arg);
        let usual =
            NAMES.iter().find(|(group, _name)| path.first() == Some(group)).map_or("web", |(_group, name)| name);
        let value = VALUES.iter().find(|(known, _value)| *known == name).map_or(usual, |(_name, value)| value);
        arg.get_long().map_or_else(|| format!(" {value}"), |long| format!(" --{long} {value}"))
    });
    vec![format!("{called}{}", words.collect::<String>())]
}
