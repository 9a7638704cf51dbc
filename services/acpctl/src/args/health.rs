//! Options of `acpctl health`, `acpctl history` and `acpctl metrics`.

use std::path::PathBuf;

use acp_base::Name;
use acp_wire_model::Kind;
use clap::{Args, Subcommand};

use super::Span;

/// Options of `acpctl health`.
#[derive(Clone, Copy, Debug, Args)]
pub struct HealthArgs {
    /// Show only objects of this kind, like network, with their own score
    #[arg(long, value_name = "KIND")]
    pub kind: Option<Kind>,
    /// Print one line, and exit with 0 (ok), 1 (warning), 2 (critical) or 3 (unknown), for Nagios and compatible tools
    #[arg(long)]
    pub check: bool,
}

/// Options of `acpctl history`.
#[derive(Clone, Debug, Args)]
pub struct HistoryArgs {
    /// node, network, pool, system or source
    pub kind: Kind,
    /// The object's name
    pub name: String,
    /// How far back, like 90m or 7d
    #[arg(long, value_name = "TIME", default_value = "1h")]
    pub last: Span,
    /// Show only these fields, like cpu_percent
    #[arg(long, value_name = "A,B,...", value_delimiter = ',')]
    pub fields: Vec<String>,
    /// The node on which a network or pool was measured [default: the first one]
    #[arg(long, value_name = "NODE")]
    pub on: Option<Name>,
}

/// Commands of `acpctl metrics`.
#[derive(Clone, Debug, Subcommand)]
pub enum MetricsVerb {
    /// Write a configuration for Prometheus, with alerts, a Grafana dashboard and a key; repeat it after nodes have changed
    Setup {
        /// Directory for the files
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Name of the service account and of its key
        #[arg(long, default_value = "prometheus")]
        name: Name,
    },
}
