//! Commands for the cluster.

use std::path::PathBuf;

use acp_base::Name;
use clap::Subcommand;

/// Commands for the cluster.
#[derive(Clone, Debug, Subcommand)]
pub enum ClusterVerb {
    /// Create a cluster with this node as its first member
    Init {
        /// Name of the cluster
        #[arg(default_value = "acp")]
        name: Name,
        /// Address at which other nodes reach this one [default: the host's first public or private address]
        #[arg(long, value_name = "IP[:PORT]")]
        address: Option<String>,
    },
    /// Show the cluster, its control plane, and this node's copy of the database
    Status,
    /// Write a backup of the cluster's configuration and keys to a file; keep it secret
    Backup {
        /// The file; only its owner can read it
        file: PathBuf,
        /// Overwrite an existing file
        #[arg(long)]
        force: bool,
    },
    /// Restore a cluster from a backup on this node, which must be in no cluster or be the only voter of that one
    Restore {
        /// The backup
        file: PathBuf,
        /// For a node that is not in the backup: the address at which other nodes reach it [default: the host's first public or
        /// private address]
        #[arg(long, value_name = "IP[:PORT]")]
        address: Option<String>,
        /// Show what would happen, and change nothing
        #[arg(long)]
        plan: bool,
    },
}
