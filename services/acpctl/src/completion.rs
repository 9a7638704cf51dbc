//! Tab completion. The shell calls this program for each Tab, and names come from the cluster.
//!
//! **Invariant**: it never prompts, prints no error, and waits at most [`LIMIT`].

use std::{ffi::OsString, time::Duration};

use acp_base::Failure;
use acp_wire_api::{Empty, cluster::ListTrash, storage::ReadCatalogue};
use acp_wire_model::Kind;
use clap::{Arg, Args, Command, FromArgMatches};
use clap_complete::{
    CompleteEnv, CompletionCandidate,
    engine::{ArgValueCompleter, PathCompleter, ValueCompleter},
    env::Shells,
};

use crate::{
    args::{self, Global, daily},
    session::Session,
};

/// Variable with which the shell asks for completions.
const VARIABLE: &str = "ACP_COMPLETE";

/// Time after which no names are offered.
const LIMIT: Duration = Duration::from_millis(500);

/// The names that an argument accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Objects(Kind),
    /// Systems that are running (`true`) or not.
    Systems(bool),
    /// Images, and the entries of the catalogue.
    Images,
    /// Snapshots of the system on the command line.
    Snapshots,
    /// A system, or `SYSTEM/SNAPSHOT` once the word has a slash. After a system: its snapshots.
    SystemsOrSnapshots,
    /// A system, or `KIND/NAME` once the word has a slash.
    AnyObjects,
    Trash,
    /// Running systems with a colon, and local paths.
    Paths,
}

/// Prints the completions if the shell has asked for them, and returns whether it has.
pub(crate) fn answer() -> bool {
    let command = || {
        // Only the first word needs the parser of all commands.
        let words = words();
        let quick = args::only(&|name| words.iter().any(|word| word == name));
        let is_known = words.split_last().is_some_and(|(_last, done)| {
            done.iter().find_map(|word| quick.find_subcommand(word)).is_some_and(|group| {
                !group.has_subcommands() || done.iter().any(|word| group.find_subcommand(word).is_some())
            })
        });
        with_sources(if is_known { quick } else { args::command() }, &[])
    };
    let is_asked = std::env::var_os(VARIABLE).is_some_and(|shell| !shell.is_empty());
    is_asked && CompleteEnv::with_factory(command).var(VARIABLE).try_complete(std::env::args_os(), None).unwrap_or(true)
}

/// Returns the script that makes a shell call this program.
pub(crate) fn script(shell: &str) -> Result<Vec<u8>, Failure> {
    let (shells, mut script) = (Shells::builtins(), Vec::new());
    let completer =
        shells.completer(shell).ok_or_else(|| Failure::invalid(format!("there is no completion for {shell}")))?;
    let written = completer.write_registration(VARIABLE, "acpctl", "acpctl", "acpctl", &mut script);
    written.map(|()| script).map_err(|error| Failure::internal(error.to_string()))
}

/// Returns the words of the command line that is being completed.
fn words() -> Vec<String> {
    std::env::args_os()
        .skip_while(|word| word != "--")
        .skip(2)
        .map(|word| word.to_string_lossy().into_owned())
        .collect()
}

fn with_sources(command: Command, above: &[&str]) -> Command {
    let names: Vec<String> = command.get_subcommands().map(|inner| inner.get_name().to_owned()).collect();
    let command = command.mut_args(|arg| match source(above, &arg) {
        Some(source) => arg.add(ArgValueCompleter::new(source)),
        None => arg,
    });
    names.iter().fold(command, |command, name| {
        command.mut_subcommand(name, |inner| with_sources(inner, &[above, &[name.as_str()]].concat()))
    })
}

fn source(path: &[&str], arg: &Arg) -> Option<Source> {
    let (group, verb) = match path {
        [verb] if daily::is_daily(verb) => ("system", *verb),
        [group, .., verb] => (*group, *verb),
        [group] => (*group, ""),
        [] => ("", ""),
    };
    let id = arg.get_id().as_str();
    if let Some(long) = arg.get_long() {
        return match long {
            "image" | "cd" => Some(Source::Images),
            "on" | "node" | "partner" | "from-replica" => Some(Source::Objects(Kind::Node)),
            "backup" => Some(Source::Objects(Kind::Repository)),
            "snapshot" => Some(Source::Snapshots),
            "network" | "pool" | "firewall" | "repository" => long.parse().ok().map(Source::Objects),
            _ => None,
        };
    }
    Some(match (group, verb, id) {
        ("system", "run", "source") | ("image", "import", "name") => Source::Images,
        ("system", "cp", _) => Source::Paths,
        ("system", "move", "node") => Source::Objects(Kind::Node),
        ("snapshot", "restore", "snapshot") => Source::Snapshots,
        ("snapshot", "restore" | "delete", _) => Source::SystemsOrSnapshots,
        ("snapshot", "create" | "list", "system") | ("why", ..) => Source::Objects(Kind::System),
        ("protect" | "unprotect", ..) => Source::AnyObjects,
        ("undelete", ..) | ("trash", "purge", _) => Source::Trash,
        (_, "create" | "run" | "import" | "publish" | "upload", _) => return None,
        ("system", "start", "name") => Source::Systems(false),
        ("system", "stop" | "shell" | "ssh" | "tunnel" | "console" | "exec" | "pause", "name" | "names" | "target") => {
            Source::Systems(true)
        }
        (_, _, "name" | "names" | "source" | "pool/volume" | "repository/system") => {
            Source::Objects(group.parse().ok()?)
        }
        _ => return None,
    })
}

impl ValueCompleter for Source {
    fn complete(&self, current: &std::ffi::OsStr) -> Vec<CompletionCandidate> {
        let text = current.to_string_lossy();
        let is_path = text.starts_with(['.', '/', '~']);
        let has_paths = *self == Self::Paths || (*self == Self::Images && is_path);
        let paths = if has_paths { PathCompleter::any().complete(current) } else { Vec::new() };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok().filter(|_| !is_path);
        let names = runtime.and_then(|runtime| {
            let names = runtime.block_on(async { tokio::time::timeout(LIMIT, self.names(&text)).await });
            // A lookup of a host name cannot be cancelled.
            runtime.shutdown_background();
            names.ok()?.ok()
        });
        let mut names = names.unwrap_or_default();
        names.sort();
        names.dedup();
        // The shell must not get text that a user of lower scope has chosen freely.
        names.retain(|name| {
            name.starts_with(&*text) && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-/@:".contains(c))
        });
        names.into_iter().map(CompletionCandidate::new).chain(paths).collect()
    }
}

impl Source {
    async fn names(self, typed: &str) -> Result<Vec<String>, Failure> {
        let (words, session) = (words(), Session::open(&global()?).await?);
        let objects = async |kind| session.list(kind, Vec::new()).await;
        let names = async |kind| {
            Ok::<Vec<String>, Failure>(objects(kind).await?.into_iter().map(|object| object.name).collect())
        };
        let systems = async |runs: bool, ending: &str| {
            let is_running = |system: &acp_wire_model::Object| {
                system.status().is_some_and(|status| {
                    matches!(status.data["state"].as_str(), Some("running" | "paused" | "starting"))
                })
            };
            let all = objects(Kind::System).await?.into_iter();
            Ok(all
                .filter(|system| is_running(system) == runs)
                .map(|system| format!("{}{ending}", system.name))
                .collect())
        };
        match self {
            Self::Objects(kind) => names(kind).await,
            Self::Systems(runs) => systems(runs, "").await,
            Self::Paths => systems(true, ":").await,
            Self::Images => {
                let catalogue = session
                    .call::<ReadCatalogue>("storage", Empty {})
                    .await
                    .map(|reply| reply.images)
                    .unwrap_or_default();
                Ok(names(Kind::Image)
                    .await?
                    .into_iter()
                    .chain(catalogue.iter().map(|known| known.name.to_string()))
                    .collect())
            }
            Self::AnyObjects => match typed.split_once('/') {
                Some((kind, _name)) => {
                    Ok(names(kind.parse()?).await?.iter().map(|name| format!("{kind}/{name}")).collect())
                }
                None => names(Kind::System).await,
            },
            Self::SystemsOrSnapshots if typed.contains('/') => names(Kind::Snapshot).await,
            Self::SystemsOrSnapshots
                if words.iter().nth_back(1).is_some_and(|word| word == "restore" || word == "delete") =>
            {
                names(Kind::System).await
            }
            Self::Snapshots | Self::SystemsOrSnapshots => {
                let own = |name: String| {
                    name.split_once('/')
                        .filter(|(system, _)| words.iter().any(|word| word == system))
                        .map(|it| it.1.to_owned())
                };
                Ok(names(Kind::Snapshot).await?.into_iter().filter_map(own).collect())
            }
            Self::Trash => Ok(session
                .call::<ListTrash>("cluster", Empty {})
                .await?
                .entries
                .into_iter()
                .map(|entry| entry.name)
                .collect()),
        }
    }
}

/// Returns the options of the command line that select the cluster.
fn global() -> Result<Global, Failure> {
    let (words, mut chosen) = (words(), vec![OsString::from("acpctl")]);
    for (at, word) in words.iter().enumerate() {
        let (option, joined) =
            word.split_once('=').map_or((word.as_str(), None), |(option, value)| (option, Some(value)));
        let value = joined.or_else(|| words.get(at + 1).map(String::as_str));
        if let Some(value) = value.filter(|_| ["--context", "--run-dir", "--key-file"].contains(&option)) {
            chosen.extend([option.into(), value.into()]);
        }
    }
    let matches = Global::augment_args(Command::new("acpctl")).try_get_matches_from(chosen);
    matches.and_then(|matches| Global::from_arg_matches(&matches)).map_err(|error| Failure::invalid(error.to_string()))
}
