//! Commands for repositories and backups.

use std::{fmt, path::PathBuf, str::FromStr};

use acp_base::Name;
use clap::{Args, Subcommand};

use super::{ListFilter, Span, Wait};

/// Commands for repositories. Others are the same for all kinds.
#[derive(Clone, Debug, Subcommand)]
pub enum RepositoryVerb {
    /// Print the key of a repository; keep it outside the cluster, because no backup can be read without it
    Key {
        /// The repository
        name: Name,
    },
}

/// Commands for backups. Others are declared with their methods.
#[derive(Clone, Debug, Subcommand)]
pub enum BackupVerb {
    /// List the systems with backups, or all backups of one system
    List {
        /// One system
        #[arg(value_name = "REPOSITORY/SYSTEM", conflicts_with_all = ["conditions", "fields", "by"])]
        name: Option<BackupName>,
        /// List the backups that another cluster has made; its id, or the beginning or end of it
        #[arg(long, value_name = "CLUSTER", requires = "name")]
        from: Option<String>,
        /// Filters and fields.
        #[command(flatten)]
        which: ListFilter,
    },
    /// Restore a system from a backup: in place, or as a new system
    Restore(RestoreArgs),
    /// List or download files of a backup or a snapshot
    Files(FilesArgs),
    /// Start a copy of a backup without a network, check that its guest responds, and delete the copy
    Test(TestArgs),
}

/// Commands for replicas. Others are declared with their methods.
#[derive(Clone, Debug, Subcommand)]
pub enum ReplicaVerb {
    /// Start a system from its replica after its node has failed; changes since the time of the replica are lost
    ///
    /// If the quorum was lost with that node, as in a cluster of two, this node first takes over as the only voter.
    Promote {
        /// The replica
        #[arg(value_name = "NODE/SYSTEM", value_parser = replica_name)]
        name: (Name, Name),
        /// Leave the system off
        #[arg(long)]
        no_start: bool,
    },
}

fn replica_name(text: &str) -> Result<(Name, Name), String> {
    let (node, system) =
        text.split_once('/').ok_or_else(|| format!("replicas are named NODE/SYSTEM, like n2/{text}"))?;
    Ok((part("node", node)?, part("system", system)?))
}

/// Arguments of `backup files`.
#[derive(Clone, Debug, Args)]
pub struct FilesArgs {
    /// The backups of a system, or a snapshot as SYSTEM@SNAPSHOT
    #[arg(value_name = "REPOSITORY/SYSTEM")]
    pub source: FilesSource,
    /// File or directory in the guest
    #[arg(default_value = "/")]
    pub path: String,
    /// Download to this new file; a directory becomes a tar archive
    #[arg(long, value_name = "FILE")]
    pub to: Option<PathBuf>,
    /// Beginning of the backup's time or id, like 2026-12-20 [default: the newest one]
    #[arg(long, value_name = "TIME")]
    pub at: Option<String>,
    /// Use the backups that another cluster has made; its id, or the beginning or end of it
    #[arg(long, value_name = "CLUSTER")]
    pub from: Option<String>,
    /// Read only this file system, like /dev/sdb1 [default: those that the guest mounts]
    #[arg(long, value_name = "DEVICE")]
    pub filesystem: Option<String>,
    /// File with the passphrase of encrypted disks (LUKS)
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
}

/// The disks whose files are read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FilesSource {
    /// A backup.
    Backup(BackupName),
    /// A system and its snapshot.
    Snapshot(Name, Name),
}

impl FromStr for FilesSource {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('@') {
            Some((system, snapshot)) => Ok(Self::Snapshot(part("system", system)?, part("snapshot", snapshot)?)),
            None => text.parse().map(Self::Backup),
        }
    }
}

/// Arguments of `backup test`.
#[derive(Clone, Debug, Args)]
pub struct TestArgs {
    /// The backed up system
    #[arg(value_name = "REPOSITORY/SYSTEM")]
    pub name: BackupName,
    /// Beginning of the backup's time or id, like 2026-12-20 [default: the newest one]
    #[arg(long, value_name = "TIME")]
    pub at: Option<String>,
    /// Use the backups that another cluster has made; its id, or the beginning or end of it
    #[arg(long, value_name = "CLUSTER")]
    pub from: Option<String>,
    /// Text that the guest must print on its console [default: its agent answers, or it shows a prompt]
    #[arg(long, value_name = "TEXT")]
    pub expect: Option<String>,
    /// Time that the guest gets [default: 5m]
    #[arg(long, value_name = "DURATION")]
    pub within: Option<Span>,
    /// Save the screen of the guest as a PNG file
    #[arg(long, value_name = "FILE")]
    pub screenshot: Option<PathBuf>,
    /// Return at once and print the job, which continues in the background
    #[arg(long, conflicts_with = "screenshot")]
    pub no_wait: bool,
    /// Node for the copy [default: this one]
    #[arg(long, value_name = "NODE")]
    pub on: Option<Name>,
}

/// Arguments of `backup restore`.
#[derive(Clone, Debug, Args)]
pub struct RestoreArgs {
    /// The backed up systems; 'nas/*' stands for all systems in the repository nas
    #[arg(value_name = "REPOSITORY/SYSTEM", required = true)]
    pub names: Vec<BackupPattern>,
    /// Show what would happen to each disk, and change nothing
    #[arg(long)]
    pub plan: bool,
    /// Beginning of the backup's time or id, like 2026-12-20 [default: the newest one]
    #[arg(long, value_name = "TIME")]
    pub at: Option<String>,
    /// Use the backups that another cluster has made; its id, or the beginning or end of it
    #[arg(long, value_name = "CLUSTER")]
    pub from: Option<String>,
    /// Restore only this disk
    #[arg(long)]
    pub disk: Option<Name>,
    /// Stop the system first if it runs, and start it again afterwards
    #[arg(long)]
    pub restart: bool,
    /// Start the system; a new virtual machine starts at once, and fetches its data while it runs
    #[arg(long)]
    pub start: bool,
    /// Create a new system with this name, and with its own MAC and IP addresses
    #[arg(long = "as", value_name = "NAME", conflicts_with_all = ["disk", "restart"])]
    pub new_name: Option<Name>,
    /// Node for the new system [default: this one], or the node that takes over a system whose node has failed
    #[arg(long, value_name = "NODE")]
    pub on: Option<Name>,
    /// Pool for the disks of the new system [default: as before]
    #[arg(long)]
    pub pool: Option<Name>,
    /// Whether to wait.
    #[command(flatten)]
    pub wait: Wait,
}

/// The backups of one or all systems in a repository: `REPOSITORY/SYSTEM` or `REPOSITORY/*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupPattern {
    /// One system.
    One(BackupName),
    /// All systems in this repository.
    All(Name),
}

impl FromStr for BackupPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.strip_suffix("/*") {
            Some(repository) => part("repository", repository).map(Self::All),
            None => text.parse().map(Self::One),
        }
    }
}

/// The backups of a system in a repository: `REPOSITORY/SYSTEM`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupName {
    /// Name of the repository.
    pub repository: Name,
    /// Name of the system.
    pub system: Name,
}

impl FromStr for BackupName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((repository, system)) = text.split_once('/') else {
            return Err(format!("backups are named REPOSITORY/SYSTEM, like nas/{text}"));
        };
        Ok(Self { repository: part("repository", repository)?, system: part("system", system)? })
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.repository, self.system)
    }
}

fn part(what: &str, name: &str) -> Result<Name, String> {
    name.parse().map_err(|error| format!("the {what}'s name {name:?}: {error}"))
}

/// Commands for disasters.
#[derive(Clone, Debug, Subcommand)]
pub enum RecoverVerb {
    /// Continue the systems of a lost node on other nodes, each from its newest replica or backup
    Node {
        /// The node, which must be powered off
        name: Name,
        /// Recover only matching systems, like 'db-*'
        #[arg(long, value_name = "FILTER")]
        systems: Option<String>,
        /// Node for all systems [default: the best one for each]
        #[arg(long, value_name = "NODE")]
        on: Option<Name>,
        /// Leave the systems off [default: start those that ran]
        #[arg(long)]
        no_start: bool,
        /// Show the source, its age and the new node of each system, and change nothing
        #[arg(long)]
        plan: bool,
        /// Whether to wait.
        #[command(flatten)]
        wait: Wait,
    },
}
