//! The daily commands. `acpctl VERB` and `acpctl system VERB` are the same command, mounted twice.

use std::path::PathBuf;

use acp_base::Name;
use acp_wire_model::Kind;
use clap::{Args, Command, Subcommand};

use super::{ListFilter, Selection, Span, Wait};

/// Commands of `acpctl system` that also work without that word.
pub(crate) const DAILY: [&str; 18] = [
    "run", "list", "show", "start", "stop", "restart", "set", "delete", "clone", "move", "shell", "ssh", "tunnel",
    "console", "exec", "cp", "logs", "export",
];

/// Returns whether a word at the top level is a command for systems.
pub(crate) fn is_daily(word: &str) -> bool {
    DAILY.contains(&word) || word == "import"
}

/// Mounts the daily commands at the top level.
pub(super) fn mount(command: Command, is_selected: Selection<'_>) -> Command {
    let system = command.find_subcommand("system").into_iter().flat_map(Command::get_subcommands);
    let daily: Vec<Command> =
        system.filter(|verb| is_daily(verb.get_name()) && is_selected(verb.get_name())).cloned().collect();
    command.subcommands(daily)
}

/// Arguments of `stop`.
#[derive(Clone, Debug, Args)]
pub struct StopArgs {
    /// The systems
    #[arg(value_name = "NAME", required_unless_present = "conditions")]
    pub names: Vec<Name>,
    /// Power off, like pulling the plug: at once, or after --within
    #[arg(short, long)]
    pub force: bool,
    /// How long the guest may take [default: its stop timeout, or 60s]
    #[arg(long, value_name = "TIME")]
    pub within: Option<Span>,
    /// All matching systems, like 'state=running node=n2'
    #[arg(long = "where", value_name = "CONDITIONS")]
    pub conditions: Vec<String>,
    /// Whether to wait.
    #[command(flatten)]
    pub wait: Wait,
}

/// Arguments of `ssh`.
#[derive(Clone, Debug, Args)]
pub struct SshArgs {
    /// The system, also as USER@NAME
    #[arg(value_name = "NAME")]
    pub target: String,
    /// Print a block for ~/.ssh/config, for rsync and editors
    #[arg(long, conflicts_with = "command")]
    pub config: bool,
    /// The command [default: a shell]
    #[arg(value_name = "COMMAND", trailing_var_arg = true, allow_hyphen_values = true)]
    pub command: Vec<String>,
}

/// Arguments of `tunnel`.
#[derive(Clone, Debug, Args)]
pub struct TunnelArgs {
    /// The system
    pub name: Name,
    /// The port
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    pub port: u16,
    /// Accept connections on this port of 127.0.0.1; 0 chooses a free one
    #[arg(long, value_name = "PORT")]
    pub listen: Option<u16>,
    /// Only test whether the port accepts a connection
    #[arg(long, conflicts_with = "listen")]
    pub check: bool,
}

/// Arguments of `export`.
#[derive(Clone, Debug, Args)]
pub struct ExportArgs {
    /// The system
    pub name: Name,
    /// The new tar archive
    pub file: PathBuf,
    /// Use the disks of this snapshot [default: the present ones]
    #[arg(long)]
    pub snapshot: Option<Name>,
}

/// Arguments of `protect` and `unprotect`.
#[derive(Clone, Debug, Args)]
pub struct ProtectArgs {
    /// Systems, or other objects like network/lan or volume/default/data
    #[arg(value_name = "NAME", required = true, value_parser = object)]
    pub objects: Vec<(Kind, String)>,
}

fn object(text: &str) -> Result<(Kind, String), String> {
    let Some((kind, name)) = text.split_once('/') else { return Ok((Kind::System, text.to_owned())) };
    let unknown = |_error| format!("write KIND/NAME, like network/lan; a volume is volume/{text}");
    Ok((kind.parse().map_err(unknown)?, name.to_owned()))
}

/// Arguments of `undelete`.
#[derive(Clone, Debug, Args)]
pub struct UndeleteArgs {
    /// A system, POOL/VOLUME, or an ID from `acpctl trash list`
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Give the system another name
    #[arg(long = "as", value_name = "NEW")]
    pub to: Option<Name>,
    /// Give up addresses, ports and networks that are no longer available
    #[arg(long)]
    pub reassign: bool,
    /// Start the system
    #[arg(long)]
    pub start: bool,
}

/// Commands for the recycle bin.
#[derive(Clone, Debug, Subcommand)]
pub enum TrashVerb {
    /// List the deleted systems and volumes
    List,
    /// Delete the data of entries; this cannot be undone
    Purge {
        /// Systems, POOL/VOLUME, or IDs; a name selects all its entries
        #[arg(value_name = "NAME", required_unless_present = "all", conflicts_with = "all")]
        names: Vec<String>,
        /// All entries
        #[arg(long)]
        all: bool,
    },
    /// Set how long new entries are kept
    Set {
        /// The time, like 7d; 0 turns the recycle bin off
        #[arg(long, value_name = "TIME", value_parser = keep_ms)]
        keep: u64,
    },
}

fn keep_ms(text: &str) -> Result<u64, String> {
    if text == "0" { Ok(0) } else { text.parse::<Span>().map(|span| span.millis()) }
}

/// A snapshot, as one word or as two.
#[derive(Clone, Debug, Args)]
pub struct SnapshotName {
    /// The system, SYSTEM/NAME, or stack/STACK
    #[arg(value_name = "SYSTEM")]
    pub system: String,
    /// The snapshot
    #[arg(value_name = "NAME")]
    pub snapshot: Option<Name>,
}

/// Arguments of `snapshot create`.
#[derive(Clone, Debug, Args)]
pub struct SnapshotCreateArgs {
    /// The snapshot.
    #[command(flatten)]
    pub name: SnapshotName,
    /// How long to keep it [default: until it is deleted]
    #[arg(long, value_name = "TIME")]
    pub keep: Option<Span>,
    /// Include the memory of the guest
    #[arg(long)]
    pub memory: bool,
}

/// Arguments of `snapshot restore`.
#[derive(Clone, Debug, Args)]
pub struct SnapshotRestoreArgs {
    /// The snapshot.
    #[command(flatten)]
    pub name: SnapshotName,
    /// Restore only this disk [default: all]
    #[arg(long)]
    pub disk: Option<Name>,
    /// Restore only the disks, although the snapshot has the memory
    #[arg(long)]
    pub no_memory: bool,
    /// Whether to wait.
    #[command(flatten)]
    pub wait: Wait,
}

/// Commands for snapshots.
#[derive(Clone, Debug, Subcommand)]
pub enum SnapshotVerb {
    /// Save the state of all disks of a system; the default name is snapN
    Create(SnapshotCreateArgs),
    /// List the snapshots of a system, or of all
    List {
        /// The system, or stack/STACK
        #[arg(value_name = "SYSTEM")]
        system: Option<String>,
        /// Selects snapshots.
        #[command(flatten)]
        which: ListFilter,
    },
    /// Return to a snapshot, by default the latest; a running system restarts, and its present state is kept for 7 days
    Restore(SnapshotRestoreArgs),
    /// Delete snapshots
    Delete {
        /// SYSTEM and then its snapshots, or each as SYSTEM/NAME
        #[arg(value_name = "SYSTEM/NAME", required = true)]
        names: Vec<String>,
    },
}
