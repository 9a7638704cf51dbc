//! Command line: all commands and options. Parsing has no side effects.

mod alarm;
mod aliases;
mod apply;
mod backup;
mod cluster;
pub(crate) mod daily;
mod declared;
mod domain;
mod duration;
mod event;
mod health;
pub(crate) mod help;
mod hub;
mod import;
mod installer;
mod job;
mod limits;
mod logs;
mod method;
mod node;
mod notes;
mod object;
mod people;
mod pipeline;
mod plan;
mod short;
mod stack;
mod storage;
mod system;
mod upgrade;
mod verbs;

use std::path::PathBuf;

use acp_base::Name;
use clap::{ArgMatches, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};

pub use self::{
    alarm::AlarmVerb,
    aliases::command,
    apply::{ApplyArgs, Prune},
    backup::{
        BackupName, BackupPattern, BackupVerb, FilesArgs, FilesSource, KitArgs, MirrorVerb, RecoverVerb, ReplicaVerb,
        RepositoryVerb, RestoreArgs, ScheduleVerb, SiteArgs, TestArgs,
    },
    cluster::ClusterVerb,
    daily::{
        ExportArgs, ProtectArgs, SnapshotCreateArgs, SnapshotName, SnapshotRestoreArgs, SnapshotVerb, SshArgs,
        StopArgs, TrashVerb, TunnelArgs, UndeleteArgs,
    },
    domain::{DomainVerb, TopArgs},
    duration::Span,
    event::{EventVerb, StartArg},
    health::{HealthArgs, HistoryArgs, MetricsVerb},
    hub::HubVerb,
    import::ImportArgs,
    installer::InstallerArgs,
    job::{JobVerb, JobsArg},
    logs::{LogArgs, LogOptions},
    method::MethodCalls,
    node::{
        FirewallVerb, JoinArgs, LinkArgs, LinkVerb, NodeListArgs, NodeOrTag, NodeVerb, RebootArgs, RejoinArgs,
        TokenSource,
    },
    object::ObjectVerb,
    people::{AccessVerb, ContextVerb, LoginArgs, ProposalVerb, ToolsVerb, UndoArgs, UserVerb},
    pipeline::{PipelineVerb, SourceVerb},
    stack::{StackArgs, StackVerb, UpArgs},
    storage::{DiskFormatArg, ImageBuild, ImageVerb, SystemAtSnapshot, VolumeName, VolumeVerb},
    system::{SystemVerb, UpdateArgs},
    upgrade::{UpgradeArgs, UpgradeVerb},
    verbs::{KindCommand, RunCommand, Verb},
};
pub(crate) use self::{
    aliases::{instead_of, is_destructive},
    method::has_ids,
    short::{FIRST, quoted},
};

/// Manage virtual machines, containers, networks and storage on ACP nodes
#[derive(Clone, Debug, Parser)]
#[command(name = "acpctl", version, arg_required_else_help = true, infer_subcommands = false)]
pub struct Cli {
    /// Options of every command.
    #[command(flatten)]
    pub global: Global,
    /// The command.
    #[command(subcommand)]
    pub command: Command,
}

impl Cli {
    /// Reads the arguments of [`command`].
    pub fn read(matches: &mut ArgMatches) -> Result<Self, clap::Error> {
        let is_plan = plan::is_requested(matches);
        let command = match verbs::read(matches)? {
            Some(command) => Command::Kind(command),
            None => match method::read(matches)? {
                Some(calls) => Command::Method(calls),
                None if matches.subcommand_name().is_some_and(daily::is_daily) => {
                    Command::System(SystemVerb::from_arg_matches(matches)?)
                }
                None => Command::from_arg_matches_mut(&mut matches.clone())?,
            },
        };
        Ok(Self { global: Global { is_plan, ..Global::from_arg_matches_mut(matches)? }, command })
    }
}

/// Selects commands by the words of their names.
type Selection<'a> = &'a dyn Fn(&str) -> bool;

/// Returns a parser without aliases that may lack the commands that are not selected. If it accepts a command line,
/// then [`command`], which takes much longer to build, gives the same result.
pub(crate) fn only(is_selected: Selection<'_>) -> clap::Command {
    let has_daily = daily::DAILY.into_iter().any(is_selected);
    let with_system = |word: &str| is_selected(word) || (has_daily && word == "system");
    daily::mount(plan::add(method::add(verbs::add(Cli::command(), &with_system), &with_system)), is_selected)
}

/// Returns the default directory of the sockets. The environment variable is read here, because clap would print its
/// value in the usage of every error message.
fn run_dir() -> PathBuf {
    std::env::var_os("ACP_RUN_DIR").map_or_else(|| PathBuf::from("/run/acp"), PathBuf::from)
}

/// Options of every command.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Directory with the sockets of this node's services [env: ACP_RUN_DIR] [default: /run/acp]
    #[arg(long, global = true, default_value_os_t = run_dir(), hide_default_value = true, value_name = "DIR")]
    pub run_dir: PathBuf,
    /// Run the command on this node [default: the local one]
    #[arg(id = "chosen_node", long = "node", global = true, value_name = "NODE")]
    pub node: Option<Name>,
    /// Use this cluster from `acpctl login`, or local for this node [default: the current context]
    #[arg(long, global = true, env = "ACP_CONTEXT", hide_env_values = true, value_name = "NAME")]
    pub context: Option<String>,
    /// File with the API key to use [default: for other nodes, the key of this node's root user]
    #[arg(long, global = true, env = "ACP_KEY_FILE", hide_env_values = true, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Complete short names with this project [default: that of the context, or your only one]
    #[arg(
        id = "chosen_project",
        long = "project",
        global = true,
        env = "ACP_PROJECT",
        hide_env_values = true,
        value_name = "PROJECT"
    )]
    pub project: Option<Name>,
    /// Print the secrets in specs instead of ***, if you may read them
    #[arg(id = "shows_secrets", long = "secrets", global = true)]
    pub secrets: bool,
    /// Print the route and the timing of each call to standard error
    #[arg(long, global = true)]
    pub trace: bool,
    /// Output format: table, json or yaml
    // Without this, clap would print the descriptions of the values, with an empty line between all options.
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Table, value_name = "FORMAT", hide_possible_values = true)]
    pub output: Format,
    /// How long to wait for a response [default: 30s, storage 3m] and for a job to finish [default: 1h]
    #[arg(long, global = true, value_name = "TIME")]
    pub timeout: Option<Span>,
    /// Do not ask for confirmation
    #[arg(short, long, global = true)]
    pub yes: bool,
    /// Whether the command has `--plan`, and ends with the plan of its first change.
    #[arg(skip)]
    pub is_plan: bool,
}

/// Output formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For people
    Table,
    /// For programs
    Json,
    /// For people and programs
    Yaml,
}

/// Whether to wait for the job that a command starts.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct Wait {
    /// Return at once and print the job, which continues in the background
    #[arg(long)]
    pub no_wait: bool,
}

/// Selects objects of a list, and their fields.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct ListFilter {
    /// List only matching objects, like 'state=running,failed memory>=1GiB tag=prod web-*'
    #[arg(long = "where", value_name = "CONDITIONS")]
    pub conditions: Vec<String>,
    /// Show only these fields, like name,state,memory
    #[arg(long, value_name = "FIELD,...")]
    pub fields: Option<String>,
    /// Group the list by a field or a tag, like node
    #[arg(long, value_name = "FIELD")]
    pub by: Option<String>,
}

/// The commands, grouped by the objects they work on.
#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Show the cluster's problems, their consequences, and the commands that fix them
    Health(HealthArgs),
    /// Test nodes with small guests: boot, disks, network, container, snapshot, backup and migration
    Selftest {
        /// The nodes to test [default: all servers]
        #[arg(value_name = "NODE")]
        nodes: Vec<Name>,
        /// Whether to wait.
        #[command(flatten)]
        wait: Wait,
    },
    /// Write versions, health, specs, events and logs of all nodes to a file, without secrets
    SupportBundle {
        /// The new file, a tar archive with gzip
        file: PathBuf,
    },
    /// Add the answers for one server to a copy of the installer image
    Installer(InstallerArgs),
    /// Install the Terraform provider and the Ansible collection
    #[command(subcommand)]
    Tools(ToolsVerb),
    /// Connect Prometheus and Grafana
    #[command(subcommand)]
    Metrics(MetricsVerb),
    /// List, acknowledge and mute alarms
    #[command(subcommand)]
    Alarm(AlarmVerb),
    /// Create and change objects so that they match YAML or JSON files
    Apply(ApplyArgs),
    /// Run compose files: bring stacks up and down, update them, read their logs
    #[command(subcommand)]
    Stack(StackVerb),
    /// Show past measurements of a node, network, pool, system or source
    History(HistoryArgs),
    /// Show the state of this node
    Status,
    /// Print a link that signs a browser in to the web interface; it works once
    Web {
        /// Instead, serve this certificate: a PEM file with the certificate, the intermediate ones and the private key
        #[arg(long, value_name = "FILE")]
        certificate: Option<PathBuf>,
        /// Instead, return to the self-signed certificate
        #[arg(long, conflicts_with = "certificate")]
        self_signed: bool,
    },
    /// Show your name, your groups and your scope
    Whoami,
    /// Sign in to a cluster from this machine; all commands then work on that cluster
    Login(LoginArgs),
    /// End the session of the current context, and remove the context
    Logout,
    /// Switch between the clusters that you have logged in to
    #[command(subcommand)]
    Context(ContextVerb),
    /// Manage users: people who can sign in
    #[command(subcommand)]
    User(UserVerb),
    /// Show who has access, and why
    #[command(subcommand)]
    Access(AccessVerb),
    /// Show the resource usage of all nodes and systems, the busiest first
    Top(TopArgs),
    /// Manage the cluster that this node belongs to
    #[command(subcommand)]
    Cluster(ClusterVerb),
    /// Manage the nodes that vote on the cluster's log
    #[command(subcommand)]
    Hub(HubVerb),
    /// Manage the members of the cluster
    #[command(subcommand)]
    Node(NodeVerb),
    /// Upgrade ACP and the hosts, one node after the other; without a command: show the progress
    Upgrade {
        /// The command.
        #[command(subcommand)]
        verb: Option<UpgradeVerb>,
    },
    /// Manage domains: groups of nodes that are connected by one link
    #[command(subcommand)]
    Domain(DomainVerb),
    /// Manage ACP's own services on a node
    #[command(subcommand)]
    Service(ServiceVerb),
    /// Manage images, from which systems are created
    #[command(subcommand)]
    Image(ImageVerb),
    /// Manage volumes: the disks of systems, named POOL/NAME
    #[command(subcommand)]
    Volume(VolumeVerb),
    /// Manage repositories: storage for backups, in restic's format
    #[command(subcommand)]
    Repository(RepositoryVerb),
    /// Manage schedules: regular snapshots, backups or replicas
    #[command(subcommand)]
    Schedule(ScheduleVerb),
    /// Back up and restore systems; backups are named REPOSITORY/SYSTEM
    #[command(subcommand)]
    Backup(BackupVerb),
    /// Manage replicas: recent copies of systems on other nodes, named NODE/SYSTEM
    #[command(subcommand)]
    Replica(ReplicaVerb),
    /// Manage mirrors: the two copies of systems with --copies 2
    #[command(subcommand)]
    Mirror(MirrorVerb),
    /// Bring systems back after a disaster
    #[command(subcommand)]
    Recover(RecoverVerb),
    /// Manage virtual networks, with DHCP and NAT
    #[command(subcommand)]
    Network(NetworkVerb),
    /// Manage virtual machines and containers
    #[command(subcommand)]
    System(SystemVerb),
    /// Save the state of systems, and return to it
    #[command(subcommand)]
    Snapshot(SnapshotVerb),
    /// Prevent the deletion of systems, volumes and other objects
    Protect(ProtectArgs),
    /// Allow their deletion again
    Unprotect(ProtectArgs),
    /// Reverse the changes of an API key or a user
    Undo(UndoArgs),
    /// Show and approve the changes that API keys have proposed
    #[command(subcommand)]
    Proposal(ProposalVerb),
    /// Take a system or a volume out of the recycle bin
    Undelete(UndeleteArgs),
    /// Manage the recycle bin
    #[command(subcommand)]
    Trash(TrashVerb),
    /// Manage pipelines: programs and webhooks that send or receive messages
    #[command(subcommand)]
    Pipeline(PipelineVerb),
    /// Show and remove the sources of messages that dashboards show
    #[command(subcommand)]
    Source(SourceVerb),
    /// Show and cancel long-running operations
    #[command(subcommand)]
    Job(JobVerb),
    /// Read objects of any kind, now and in the past, from the cluster database
    #[command(subcommand)]
    Object(ObjectVerb),
    /// Show the history of changes, and undo them
    #[command(subcommand)]
    Event(EventVerb),
    /// Explain where systems run, how they got there, and which other nodes could run them
    Why(NamesArg),
    /// Predict the effect of 'lose n3', 'lose any', 'drain n3' or 'create 10 x 4GiB', without changing anything
    WhatIf {
        /// The change
        #[arg(value_name = "CHANGE", required = true)]
        change: Vec<String>,
    },
    /// Manage failover: systems that restart on another node when theirs fails
    #[command(subcommand)]
    Ha(HaVerb),
    /// Print a script for tab completion in a shell
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Commands that all kinds of objects have.
    #[command(skip)]
    Kind(KindCommand),
    /// Commands that are declared with the methods that they call.
    #[command(skip)]
    Method(MethodCalls),
    /// Write a manual page for each command to a directory
    #[command(hide = true)]
    Manual {
        /// The directory
        directory: PathBuf,
    },
}

/// Commands for failover.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum HaVerb {
    /// Show whether failover is enabled, and which systems are waiting for a node
    Status,
}

/// Commands for services.
#[derive(Clone, Debug, Subcommand)]
pub enum ServiceVerb {
    /// List the services of all nodes
    List(ListFilter),
    /// Show services
    Show(UnitsArg),
    /// Start services that are stopped or have failed
    Start(UnitsArg),
    /// Stop services and keep them stopped
    Stop(UnitsArg),
    /// Restart services, or all that still run the program of before an upgrade
    Restart {
        /// The services, like cluster or vmm@SYSTEM
        #[arg(value_name = "NAME", required_unless_present_any = ["outdated", "failed"], conflicts_with_all = ["outdated", "failed"])]
        names: Vec<String>,
        /// Restart every service whose program was replaced on disk, in start order; guests keep running
        #[arg(long)]
        outdated: bool,
        /// Restart every service that has failed, in start order
        #[arg(long, conflicts_with = "outdated")]
        failed: bool,
    },
    /// List the services whose program was replaced on disk since they started
    Outdated,
    /// List what the services of a node keep in its desired state, with the last run and its result
    Reconcilers,
    /// Print the last lines of a service's log
    Log {
        /// The service.
        #[command(flatten)]
        unit: UnitArg,
        /// Number of lines, at most 10,000
        #[arg(short = 'n', long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(0..=10_000))]
        lines: u32,
        /// Continue with new lines as they are written
        #[arg(short, long)]
        follow: bool,
    },
    /// Change the log level of a service for some time, without a restart
    LogLevel {
        /// The service, like cluster or vmm@SYSTEM
        #[arg(value_name = "NAME")]
        name: String,
        /// off, error, warn, info, debug, trace, or a filter like info,acp_cluster=debug
        level: String,
        /// Time after which the service returns to its configured level [1s to 7d]
        #[arg(long = "for", default_value = "1h", value_name = "TIME")]
        time: Span,
    },
}

/// A service.
#[derive(Clone, Debug, Args)]
pub struct UnitArg {
    /// The service, like cluster or qemu@SYSTEM
    #[arg(value_name = "NAME")]
    pub name: String,
}

/// Several services.
#[derive(Clone, Debug, Args)]
pub struct UnitsArg {
    /// The services, like cluster or qemu@SYSTEM
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
}

/// Commands for networks.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum NetworkVerb {
    /// Test the connections between all nodes: packet loss, latency, multicast and clocks
    Doctor,
}

/// Several objects of a kind.
#[derive(Clone, Debug, Args)]
pub struct NamesArg {
    /// Their names
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<Name>,
}

#[cfg(test)]
mod tests;
