//! Completes the short names in a command line with the project: `web` becomes `web.shop`. The API knows only full names.
//!
//! Not here: references in specs, which the cluster completes.

use std::ffi::OsString;

use acp_base::Uid;
use acp_client::Project;
use acp_wire_model::{Kind, project::qualify};
use clap::{ArgMatches, Command};

/// Commands whose arguments `NAME` and `NEW` are objects of projects, beside those of such kinds.
const COMMANDS: &str = "clone console cp delete exec export import logs move protect restart run set shell show ssh start stop tunnel \
    trash undelete unprotect why";

/// The part of an argument that is the name of an object in a project.
#[derive(Clone, Copy, Debug)]
enum Part {
    End,
    /// Everything before this character, if it occurs.
    Before(char),
    /// The system in `SYSTEM:PATH`. Other arguments are local files.
    BeforePath,
}

/// An argument with a name.
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    id: String,
    values: Vec<OsString>,
    part: Part,
    kind: Option<Kind>,
    /// Whether it can be the end of an ID, as in the recycle bin.
    takes_short_id: bool,
}

fn innermost<'a>(command: &'a Command, matches: &'a ArgMatches) -> (&'a Command, &'a ArgMatches) {
    let inner = matches.subcommand().and_then(|(name, matches)| Some((command.find_subcommand(name)?, matches)));
    inner.map_or((command, matches), |(command, matches)| innermost(command, matches))
}

fn values(matches: &ArgMatches, id: &str) -> Vec<OsString> {
    matches.try_get_raw(id).ok().flatten().into_iter().flatten().map(ToOwned::to_owned).collect()
}

/// Returns the arguments of a command line that name objects of projects.
pub(crate) fn slots(root: &Command, matches: &ArgMatches) -> Vec<Slot> {
    let ((command, own), group) = (innermost(root, matches), matches.subcommand_name().unwrap_or_default());
    let (kind, verb) = (group.parse::<Kind>().ok(), command.get_name());
    let is_of_snapshots = kind == Some(Kind::Snapshot);
    let has_names = COMMANDS.split_whitespace().any(|one| one == group)
        || kind.is_some_and(|kind| kind.is_in_project() || [Kind::Backup, Kind::Replica].contains(&kind));
    let slot = |arg: &clap::Arg| {
        let shown = arg.get_value_names().and_then(|names| names.first()).map_or("", |name| name.as_str());
        let part = match (shown, arg.get_long()) {
            ("SYSTEM/NAME", _) => Part::Before('/'),
            ("NAME", None) if is_of_snapshots && (verb == "show" || command.get_positionals().next() == Some(arg)) => {
                Part::Before('/')
            }
            ("SYSTEM", None) if is_of_snapshots => Part::Before('/'),
            _ if is_of_snapshots || !has_names => return None,
            ("SYSTEM[@SNAPSHOT]", _) => Part::Before('@'),
            ("FROM" | "TO", None) if verb == "cp" => Part::BeforePath,
            ("NAME" | "NEW", None) | (_, Some("as")) => Part::End,
            (_, None) if shown.starts_with("POOL/") || shown.ends_with("/SYSTEM") => Part::End,
            _ => return None,
        };
        let mut values = values(own, arg.get_id().as_str());
        // A system can be followed by the names of its snapshots.
        if shown == "SYSTEM/NAME" && values.first().is_some_and(|first| !first.as_encoded_bytes().contains(&b'/')) {
            values.truncate(1);
        }
        Some(Slot {
            id: arg.get_id().to_string(),
            values,
            part,
            kind,
            takes_short_id: matches!(group, "undelete" | "trash"),
        })
    };
    command.get_arguments().filter_map(slot).filter(|slot| !slot.values.is_empty()).collect()
}

/// Returns an argument with its full name, or `None` if it stays as it is.
fn full(value: &str, slot: &Slot, project: &Project) -> Option<String> {
    let at = match slot.part {
        Part::End => value.len(),
        Part::Before(mark) => value.find(mark).unwrap_or(value.len()),
        Part::BeforePath => value.find(':').filter(|at| !value[..*at].contains('/'))?,
    };
    let (start, rest) = value.split_at(at);
    let name = start.rsplit(['/', '@']).next().unwrap_or_default();
    let is_id = name.parse::<Uid>().is_ok()
        || (slot.takes_short_id && name.len() >= 6 && name.bytes().all(|byte| byte.is_ascii_hexdigit()));
    // The volumes of a system have its name at their beginning.
    let is_disk = name.contains(&format!(".{}-", project.name));
    let is_shared = slot.kind.is_some_and(|kind| project.uses(kind, name));
    (!(name.is_empty() || is_id || is_disk || is_shared || project.is_full(name)))
        .then(|| qualify(start, &project.name) + rest)
}

/// Returns the command line with full names. A word can occur several times, so the parser shows which one is the argument.
pub(crate) fn complete(root: &Command, mut words: Vec<OsString>, slots: &[Slot], project: &Project) -> Vec<OsString> {
    for (slot, (number, value)) in
        slots.iter().flat_map(|slot| slot.values.iter().enumerate().map(move |value| (slot, value)))
    {
        let Some((value, full)) = value.to_str().and_then(|value| Some((value, full(value, slot, project)?))) else {
            continue;
        };
        let replaced = |(at, word): (usize, &OsString)| {
            let option =
                word.to_str()?.strip_suffix(value).filter(|option| option.is_empty() || option.ends_with('='))?;
            let mut tried = words.clone();
            tried[at] = format!("{option}{full}").into();
            let matches = root.clone().try_get_matches_from(&tried).ok()?;
            (values(innermost(root, &matches).1, &slot.id).get(number)? == full.as_str()).then_some(tried)
        };
        words = words.iter().enumerate().skip(1).find_map(replaced).unwrap_or_else(|| words.clone());
    }
    words
}
