//! Commands for rolling upgrades.

use std::path::PathBuf;

use acp_base::Name;
use acp_wire_model::upgrade::RebootPolicy;
use clap::{
    Args, Subcommand,
    builder::{PossibleValuesParser, TypedValueParser as _},
};

use super::{NamesArg, Span};

/// Commands for rolling upgrades.
#[derive(Clone, Debug, Subcommand)]
pub enum UpgradeVerb {
    /// Show the progress of the current or last upgrade
    Show,
    /// Fetch and check the packages on all nodes, and show what an upgrade would do
    Plan(UpgradeArgs),
    /// Upgrade one node after the other while guests keep running; stops at the first new error
    Start {
        /// Options of the upgrade.
        #[command(flatten)]
        what: UpgradeArgs,
        /// Show what the upgrade would do, like `upgrade plan`, and change nothing
        #[arg(long = "plan")]
        only_plan: bool,
        /// Whether to wait.
        #[command(flatten)]
        follow: Follow,
    },
    /// Begin no further node until `upgrade resume`
    Pause,
    /// Continue a paused or aborted upgrade; a node that has failed is tried again
    Resume(Follow),
    /// Leave nodes out of the upgrade
    Skip(NamesArg),
    /// End the upgrade after the current node; upgraded nodes keep the new version
    Abort,
    /// Install the previous version of ACP on all upgraded nodes, one after the other
    Rollback(Follow),
    /// Enable the features of the new version once all nodes run it; older versions cannot be used afterwards
    Finish {
        /// Show what would happen and what prevents it, and change nothing
        #[arg(long)]
        plan: bool,
    },
}

/// Whether to wait for the end of an upgrade.
#[derive(Clone, Copy, Debug, Args)]
pub struct Follow {
    /// Return at once; the upgrade also continues if this command is interrupted
    #[arg(long)]
    pub no_wait: bool,
}

/// Options of an upgrade.
#[derive(Clone, Debug, Args)]
pub struct UpgradeArgs {
    /// ACP's package to install [default: the newest version that apt offers]
    #[arg(long, value_name = "FILE")]
    pub package: Option<PathBuf>,
    /// Install this version from apt
    #[arg(long, value_name = "VERSION", conflicts_with = "package")]
    pub to: Option<String>,
    /// Leave ACP's version as it is
    #[arg(long, conflicts_with_all = ["package", "to"])]
    pub keep_version: bool,
    /// Also install the updates of the hosts' distribution
    #[arg(long)]
    pub host: bool,
    /// When to reboot a host afterwards, like `node reboot` [default: never]
    #[arg(long, value_name = "WHEN", value_parser = PossibleValuesParser::new(["never", "needed", "always"]).map(policy))]
    pub reboot: Option<RebootPolicy>,
    /// For a reboot: also migrate running pinned virtual machines, with their disks
    #[arg(long, requires = "reboot")]
    pub move_all: bool,
    /// For a reboot: shut down systems that cannot be migrated, instead of pausing
    #[arg(long, requires = "reboot")]
    pub stop: bool,
    /// The node to begin with [default: a node that does not vote and has few systems]
    #[arg(long, value_name = "NODE")]
    pub first: Option<Name>,
    /// Nodes to leave out
    #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
    pub skip: Vec<Name>,
    /// How long the first node must show no new error; others: at most 1m; 0: do not check [default: 10m]
    #[arg(long, value_name = "TIME")]
    pub watch: Option<Span>,
}

fn policy(word: String) -> RebootPolicy {
    serde_json::from_value(word.into()).unwrap_or_default()
}
