//! Common commands of all kinds of objects. They are added to the commands that are written for a kind.

use acp_base::Name;
use acp_wire_model::{
    Kind,
    resource::{ABOUT, KindInfo},
};
use clap::{Arg, ArgMatches, Args as _, Command, FromArgMatches as _};
use serde_json::Value;

use super::{
    ListFilter, Selection,
    declared::{read_verb, sentence, with_spec, without_spec},
};

/// A command for objects of any kind.
#[derive(Clone, Debug, PartialEq)]
pub enum Verb {
    /// Creates an object.
    Create {
        /// Name of the new object.
        name: Name,
        /// Spec of the new object.
        spec: Value,
        /// Whether to wait for its nodes.
        is_waiting: bool,
        /// Whether to start it afterwards.
        is_started: bool,
        /// Number of equal systems.
        count: Option<u32>,
    },
    /// Creates and starts a system from an image.
    Run(RunCommand),
    /// Prints the most important facts of systems.
    Summarize(Vec<Name>),
    /// Changes the spec of objects.
    Set {
        /// Names of the objects.
        names: Vec<Name>,
        /// Merge patch of the changed fields.
        patch: Value,
        /// Whether to wait for their nodes.
        is_waiting: bool,
    },
    /// Renames an object.
    Rename {
        /// Present name.
        name: Name,
        /// New name.
        to: Name,
    },
    /// Lists the objects that meet all conditions.
    List(ListFilter),
    /// Shows objects.
    Show(Vec<String>),
    /// Deletes objects.
    Delete(Vec<Name>),
}

/// The arguments of `run`.
#[derive(Clone, Debug, PartialEq)]
pub struct RunCommand {
    /// A path, the name of an image, or a reference.
    pub image: String,
    /// Name of the new system.
    pub name: Option<Name>,
    /// The fields of its spec that were given.
    pub spec: Value,
    /// Whether to protect it against deletion.
    pub is_protected: bool,
    /// Whether to wait until it runs.
    pub is_waiting: bool,
}

/// A common command with its kind.
#[derive(Clone, Debug)]
pub struct KindCommand {
    /// Kind of the objects.
    pub kind: Kind,
    /// The command.
    pub verb: Verb,
}

/// Returns the common commands that a kind has.
fn common(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Node | Kind::Service | Kind::Upgrade => &[],
        Kind::Image => &["list", "show", "rename"],
        Kind::Backup | Kind::Snapshot => &["show"],
        Kind::Certificate | Kind::Proposal => &["list", "show", "delete"],
        Kind::Project => &["create", "set", "list", "show", "delete"],
        Kind::Stack => &["list", "show"],
        Kind::Manifest => &["list", "show", "rename", "delete"],
        // The deletion of a system is declared with its method.
        Kind::System => &["run", "create", "set", "rename", "list", "show"],
        _ if kind == Kind::Alarm || KindInfo::of(kind).is_none() => &["list", "show"],
        _ => &["create", "set", "rename", "list", "show", "delete"],
    }
}

/// Returns the help text of a kind, such as `Manage pools: storage for volumes and images`. Abbreviations such as DNS
/// keep their capitals.
fn described(kind: Kind) -> String {
    let Some(about) = KindInfo::of(kind) else { return format!("Show the {kind}s of all nodes") };
    let mut text = sentence(about.description);
    let is_word = !text.get(1..2).is_some_and(|second| second.chars().all(char::is_uppercase));
    if let Some(first) = text.get_mut(..1).filter(|_| is_word) {
        first.make_ascii_lowercase();
    }
    format!("Manage {}: {text}", about.plural)
}

/// Adds the common commands.
pub(super) fn add(command: Command, is_selected: Selection<'_>) -> Command {
    let kinds = Kind::ALL.iter().copied().filter(|kind| !common(*kind).is_empty() && is_selected(kind.name()));
    kinds.fold(command, |command, kind| {
        let command = match command.find_subcommand(kind.name()) {
            Some(_group) => command,
            None => command.subcommand(super::method::group(kind.name(), &described(kind))),
        };
        command.mut_subcommand(kind.name(), |group| {
            // The alias distinguishes alarm rules from the rules of firewalls.
            let group = if kind == Kind::Rule { group.visible_alias("alarm-rule") } else { group };
            group.subcommands(commands(kind, is_selected))
        })
    })
}

fn commands(kind: Kind, is_selected: Selection<'_>) -> Vec<Command> {
    match ABOUT.iter().find(|about| about.kind == kind) {
        Some(about) => {
            let mut all = without_spec(about).to_vec();
            if ["create", "set", "run"].into_iter().any(is_selected) {
                all.splice(..0, with_spec(about));
            }
            all.retain(|verb| common(kind).contains(&verb.get_name()));
            let with_plan = |verb: Command| {
                if matches!(verb.get_name(), "list" | "show") { verb } else { verb.arg(super::plan::flag()) }
            };
            all.into_iter().map(with_plan).collect()
        }
        None => {
            let names = Arg::new("name").value_name("NAME").required(true).num_args(1..).help(format!("The {kind}s"));
            let list = ListFilter::augment_args(Command::new("list")).about(format!("List {kind}s"));
            let all = [list, Command::new("show").about(format!("Show {kind}s")).arg(names)];
            all.into_iter().filter(|verb| common(kind).contains(&verb.get_name())).collect()
        }
    }
}

/// Returns the common command of a command line, if it contains one.
pub(super) fn read(matches: &ArgMatches) -> Result<Option<KindCommand>, clap::Error> {
    let Some((group, inner)) = matches.subcommand() else { return Ok(None) };
    let (group, matches) = if super::daily::is_daily(group) { ("system", matches) } else { (group, inner) };
    let (Ok(kind), Some((verb, arguments))) = (group.parse::<Kind>(), matches.subcommand()) else { return Ok(None) };
    if !common(kind).contains(&verb) {
        return Ok(None);
    }
    let verb = match KindInfo::of(kind) {
        Some(about) => read_verb(about, matches)?,
        None if verb == "list" => Verb::List(ListFilter::from_arg_matches(arguments)?),
        None => Verb::Show(arguments.get_many("name").into_iter().flatten().cloned().collect()),
    };
    Ok(Some(KindCommand { kind, verb }))
}
