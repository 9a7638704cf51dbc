//! Commands for repositories and backups.

use acp_wire_model::repository::BackupKind;
use std::{fmt, path::PathBuf, str::FromStr};

use acp_base::Name;
use clap::{Args, Subcommand};

use super::{ListFilter, Span, Wait};

/// Commands for repositories. Others are the same for all kinds.
#[derive(Clone, Debug, Subcommand)]
pub enum RepositoryVerb {
    /// Print the kit with which an empty host recovers the site; keep it elsewhere, because no backup can be read without it
    Kit {
        /// The repository
        name: Name,
    },
    /// Make the backups of another cluster count as this cluster's, also for the retention
    Adopt {
        /// The repository
        name: Name,
        /// Id of the other cluster, or the beginning or end of it; `this` for another site of this cluster
        #[arg(long, value_name = "CLUSTER")]
        from: String,
    },
    /// Make the files that an immutable repository had at some time current again, after an intruder has overwritten or hidden them
    Rewind {
        /// The kit.
        #[command(flatten)]
        kit: KitArgs,
        /// A time before the attack, like 2026-12-20T03:00Z
        #[arg(long, value_name = "TIME")]
        to: String,
        /// Count the files, and change nothing
        #[arg(long)]
        plan: bool,
    },
    /// Print the key of a repository, which is its password for restic
    Key {
        /// The repository
        name: Name,
    },
}

/// The kit of a repository.
#[derive(Clone, Debug, Args)]
pub struct KitArgs {
    /// The file from `repository kit`
    #[arg(long, value_name = "FILE")]
    pub kit: PathBuf,
    /// Location of the repository [default: as in the kit]
    #[arg(long)]
    pub location: Option<String>,
    /// File with the login at its server [default: as in the kit]
    #[arg(long, value_name = "@FILE")]
    pub login: Option<String>,
}

/// Commands for schedules. Others are the same for all kinds.
#[derive(Clone, Debug, Subcommand)]
pub enum ScheduleVerb {
    /// Run a schedule for backups or replicas now, on all nodes; it fails if any part fails
    Run {
        /// The schedule
        name: Name,
        /// Test the new backups too
        #[arg(long)]
        test: bool,
        /// Whether to wait.
        #[command(flatten)]
        wait: Wait,
    },
}

/// Arguments of `recover site`.
#[derive(Clone, Debug, Args)]
pub struct SiteArgs {
    /// The kit.
    #[command(flatten)]
    pub kit: KitArgs,
    /// Use no backup after this time in UTC, like 2026-12-20 or 2026-12-20T03:00 [default: the newest ones]
    #[arg(long, value_name = "TIME", value_parser = latest_time)]
    pub at: Option<String>,
    /// Number of new hosts; the others join with a command that is printed
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub hosts: u32,
    /// Directory for a pool on the new hosts [default: beside the pool default]
    #[arg(long = "pool", value_name = "POOL=DIRECTORY", value_parser = pair::<Name>)]
    pub pools: Vec<(Name, String)>,
    /// Card of the new hosts for an uplink that they lack
    #[arg(long = "uplink", value_name = "OLD=NEW", value_parser = pair::<String>)]
    pub uplinks: Vec<(String, String)>,
    /// Rehearse beside the living site: nothing reaches its repositories, networks or people
    #[arg(long)]
    pub drill: bool,
    /// After an intruder: replace the authority, and revoke all keys, sessions and passwords
    #[arg(long)]
    pub new_secrets: bool,
    /// Address at which other hosts reach this one [default: its first address]
    #[arg(long)]
    pub address: Option<String>,
    /// Leave the systems off [default: start those that ran]
    #[arg(long)]
    pub no_start: bool,
    /// Check the kit and this host, show what would be restored, and change nothing
    #[arg(long)]
    pub plan: bool,
}

fn pair<T: FromStr<Err: fmt::Display>>(text: &str) -> Result<(T, String), String> {
    let (old, new) = text.split_once('=').ok_or("give both, with = between them")?;
    Ok((old.parse().map_err(|error| format!("{old}: {error}"))?, new.to_owned()))
}

fn latest_time(text: &str) -> Result<String, String> {
    let (text, form) = (text.trim_end_matches('Z'), "0000-00-00T00:00:00");
    let fits = |(given, wanted): (char, char)| if wanted == '0' { given.is_ascii_digit() } else { given == wanted };
    let is_time = [10, 13, 16, 19].contains(&text.len()) && text.chars().zip(form.chars()).all(fits);
    if is_time { Ok(text.to_owned()) } else { Err("write it like 2026-12-20 or 2026-12-20T03:00".to_owned()) }
}

/// Commands for backups. Others are declared with their methods.
#[derive(Clone, Debug, Subcommand)]
pub enum BackupVerb {
    /// Create a repository, and a daily schedule for all present and future systems
    Setup {
        /// A directory, `nfs:SERVER:/PATH`, `sftp:USER@SERVER/PATH`, `s3:https://SERVER/BUCKET` or `rest:https://SERVER`
        location: String,
        /// Login at the server, or @FILE with it
        #[arg(long)]
        login: Option<String>,
        /// Name of the repository [default: backup]
        #[arg(long, value_name = "NAME")]
        repository: Option<Name>,
        /// Name of the schedule [default: nightly]
        #[arg(long, value_name = "NAME")]
        schedule: Option<Name>,
        /// Time of the day [default: 02:30]
        #[arg(long, value_name = "TIME")]
        at: Option<String>,
        /// Time zone of that time, like Europe/Oslo [default: UTC]
        #[arg(long)]
        time_zone: Option<String>,
        /// Backups to keep of each system [default: daily=7,weekly=4]
        #[arg(long)]
        keep: Option<String>,
    },
    /// List the systems with backups, or all backups of one system
    List {
        /// One system, or REPOSITORY/stack/STACK
        #[arg(value_name = "REPOSITORY/SYSTEM", conflicts_with_all = ["conditions", "fields", "by"])]
        name: Option<BackupPattern>,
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

/// Commands for mirrors. Others are declared with their methods.
#[derive(Clone, Debug, Subcommand)]
pub enum MirrorVerb {
    /// Let a system continue from a copy that may lack writes, because its other node is lost
    ///
    /// If the quorum was lost with that node, as in a cluster of two, this node first takes over as the only voter.
    Promote {
        /// The copy
        #[arg(value_name = "NODE/SYSTEM", value_parser = replica_name)]
        name: (Name, Name),
    },
}

fn replica_name(text: &str) -> Result<(Name, Name), String> {
    let (node, system) = text.split_once('/').ok_or_else(|| format!("write NODE/SYSTEM, like n2/{text}"))?;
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
    /// The backed up systems, or like nas/share/media or nas/image/app; 'nas/*' stands for all of these in the repository nas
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
    /// Restore damaged parts of disks as zeros, and list them
    #[arg(long)]
    pub salvage: bool,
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
    /// A repository, and a stack.
    Stack(Name, Name),
}

impl FromStr for BackupPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some((repository, stack)) = text.split_once("/stack/") {
            return Ok(Self::Stack(part("repository", repository)?, part("stack", stack)?));
        }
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
    /// Type of the object; absent: a system.
    pub kind: Option<BackupKind>,
    /// Name of the object.
    pub system: Name,
}

impl FromStr for BackupName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((repository, system)) = text.split_once('/') else {
            return Err(format!("backups are named REPOSITORY/SYSTEM, like nas/{text}"));
        };
        let (kind, system) = match system.split_once('/') {
            Some((kind, name)) => (
                Some(
                    BackupKind::named(kind)
                        .ok_or("write it like nas/web, nas/share/media, nas/volume/spare or nas/image/app")?,
                ),
                name,
            ),
            None => (None, system),
        };
        Ok(Self {
            repository: part("repository", repository)?,
            kind: kind.filter(|kind| *kind != BackupKind::System),
            system: part("system", system)?,
        })
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.repository, self.kind.unwrap_or_default().path(&self.system))
    }
}

fn part(what: &str, name: &str) -> Result<Name, String> {
    name.parse().map_err(|error| format!("the {what}'s name {name:?}: {error}"))
}

/// Commands for disasters.
#[derive(Clone, Debug, Subcommand)]
pub enum RecoverVerb {
    /// Bring back a lost site on this empty host: its configuration, users, images, shares and systems
    Site(SiteArgs),
    /// Let a failed pool begin empty on its new disk, and restore its disks and shares from their newest backups
    Pool {
        /// The pool
        name: Name,
        /// Node that has lost the data [default: the one on which the pool has failed]
        #[arg(long, value_name = "NODE")]
        on: Option<Name>,
        /// Leave the systems off [default: start those that ran]
        #[arg(long)]
        no_start: bool,
        /// Show what is restored from which time, and change nothing
        #[arg(long)]
        plan: bool,
        /// Whether to wait.
        #[command(flatten)]
        wait: Wait,
    },
    /// Continue the systems of a lost node on other nodes, each from its mirror, or its newest replica or backup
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
