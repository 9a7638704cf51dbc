//! Words that users of other tools try first: hidden aliases, and hints for unknown words.

use acp_wire_model::resource::ABOUT;
use clap::Command;

/// Aliases of a command for all kinds.
const EVERYWHERE: &[(&str, &[&str])] = &[
    ("list", &["ls"]),
    ("show", &["get", "info", "inspect", "describe"]),
    ("create", &["add", "new"]),
    ("set", &["edit", "update", "modify"]),
    ("delete", &["rm", "remove"]),
    ("revoke", &["rm", "remove", "delete"]),
    ("log", &["logs"]),
];

/// Aliases of a command for one kind.
const OF_KIND: &[(&str, &str, &[&str])] = &[
    ("system", "list", &["ps"]),
    ("system", "run", &["launch"]),
    ("system", "stop", &["shutdown", "poweroff"]),
    ("system", "logs", &["log"]),
    ("system", "restart", &["reboot"]),
    ("system", "pause", &["suspend"]),
    ("system", "resume", &["unpause"]),
    ("system", "move", &["migrate"]),
    ("system", "cp", &["copy"]),
    ("snapshot", "restore", &["revert", "rollback"]),
    ("trash", "purge", &["empty"]),
    ("system", "console", &["attach", "terminal"]),
    ("node", "drain", &["evacuate"]),
    ("node", "undrain", &["uncordon"]),
    ("node", "remove", &["rm", "delete"]),
    ("image", "import", &["pull", "download"]),
    ("volume", "expand", &["resize", "grow"]),
    ("volume", "copy", &["cp"]),
    ("upgrade", "show", &["status"]),
    ("upgrade", "rollback", &["back", "undo"]),
    ("upgrade", "abort", &["cancel", "stop"]),
    ("event", "follow", &["watch"]),
];

/// Aliases of kinds, in addition to their plurals.
const KINDS: &[(&str, &[&str])] = &[
    ("system", &["vm", "vms", "container", "containers", "instance", "instances"]),
    ("pool", &["storage"]),
    ("network", &["net"]),
    ("top", &["stats"]),
];

/// Aliases of daily commands at the top level.
const DAILY: [(&str, &[&str]); 5] =
    [("run", &["launch"]), ("list", &["ls", "ps"]), ("delete", &["rm"]), ("show", &["info"]), ("logs", &["log"])];

/// Commands that are never suggested for an unknown word.
const DESTRUCTIVE: [&str; 12] = [
    "delete",
    "rm",
    "remove",
    "purge",
    "empty",
    "revoke",
    "reset",
    "reset-tpm",
    "prune",
    "leave",
    "unprotect",
    "rebuild",
];

/// Returns whether a command may lose data or access, so that a guess must not lead to it.
pub(crate) fn is_destructive(command: &str) -> bool {
    DESTRUCTIVE.contains(&command)
}

/// Returns the command line parser with all aliases.
pub fn command() -> Command {
    let command = super::only(&|_word| true);
    let command = DAILY
        .iter()
        .fold(command, |command, (verb, aliases)| command.mut_subcommand(verb, |verb| verb.aliases(*aliases)));
    let groups: Vec<String> = command.get_subcommands().map(|group| group.get_name().to_owned()).collect();
    groups.iter().fold(command, |command, group| command.mut_subcommand(group, with_aliases))
}

fn with_aliases(group: Command) -> Command {
    let name = group.get_name().to_owned();
    let verbs: Vec<String> = group.get_subcommands().map(|verb| verb.get_name().to_owned()).collect();
    let of_kind = KINDS.iter().filter(|(kind, _)| *kind == name).flat_map(|(_, aliases)| aliases.iter().copied());
    // Commands are listed in the order of their names.
    let group = group.aliases(of_kind).display_order(0);
    if verbs.is_empty() {
        return group;
    }
    let plural = ABOUT.iter().find(|about| about.kind.name() == name).map(|about| about.plural.to_owned());
    let group = group.alias(plural.unwrap_or_else(|| format!("{name}s")));
    verbs.iter().fold(group, |group, verb| {
        let everywhere = EVERYWHERE.iter().filter(|(usual, _)| usual == verb).flat_map(|(_, aliases)| aliases.iter());
        let here = OF_KIND.iter().filter(|(kind, usual, _)| *kind == name && usual == verb);
        let here = here.flat_map(|(_, _, aliases)| aliases.iter());
        let aliases: Vec<&str> =
            everywhere.chain(here).copied().filter(|alias| !verbs.iter().any(|verb| verb == alias)).collect();
        group.mut_subcommand(verb, |verb| {
            let verb = verb.aliases(aliases).display_order(0);
            // The tokens of nodes have their own subcommands.
            if verb.has_subcommands() { with_aliases(verb) } else { verb }
        })
    })
}

/// Returns the command to suggest for an unknown word.
pub(crate) fn instead_of(word: &str) -> Option<String> {
    let command = command();
    let has = |group: &&Command| group.find_subcommand(word).is_some();
    // Prefer the command for systems, which most users mean.
    let group = command.find_subcommand("system").filter(has).or_else(|| command.get_subcommands().find(has))?;
    let verb = group.find_subcommand(word).filter(|verb| !is_destructive(verb.get_name()))?;
    Some(format!("acpctl {} {}", group.get_name(), verb.get_name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_alias_resolves_to_exactly_one_command() {
        let command = command();
        command.clone().debug_assert();
        let of_kind =
            OF_KIND.iter().flat_map(|(kind, verb, aliases)| aliases.iter().map(move |alias| (*kind, *verb, *alias)));
        for (kind, verb, alias) in
            of_kind.chain([("tokens", "revoke", "rm"), ("vm", "list", "ls"), ("zones", "delete", "rm")])
        {
            let group =
                command.find_subcommand(kind).or_else(|| command.find_subcommand("node")?.find_subcommand("token"));
            let found = group.and_then(|group| group.find_subcommand(alias));
            assert_eq!(found.map(Command::get_name), Some(verb), "acpctl {kind} {alias}");
        }
    }

    #[test]
    fn verbs_without_an_object_kind_get_a_hint() {
        let instead = |word: &str| instead_of(word).unwrap_or_default();
        assert_eq!(instead("start"), "acpctl system start");
        assert_eq!(instead("migrate"), "acpctl system move");
        assert_eq!(instead("evacuate"), "acpctl node drain");
        assert_eq!([instead_of("destroy"), instead_of("purge")], [None, None]);
        assert_eq!(instead_of("frobnicate"), None);
    }
}
