//! Commands for objects of any kind.

use acp_wire_model::Kind;
use clap::Subcommand;

use super::ListFilter;

/// Commands for objects.
#[derive(Clone, Debug, Subcommand)]
pub enum ObjectVerb {
    /// Show objects
    Get {
        /// The kind, like node, system, network, pool, image, volume, service or job
        kind: Kind,
        /// Their names
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        /// Show their configuration at this index of the log
        #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "consistent")]
        at: Option<u64>,
        /// Ask the control plane for the latest version; needs a quorum
        #[arg(long)]
        consistent: bool,
    },
    /// Show the differences between two indexes of the log
    Diff {
        /// The first index
        #[arg(value_name = "A", value_parser = clap::value_parser!(u64).range(1..))]
        from: u64,
        /// The second index
        #[arg(value_name = "B", value_parser = clap::value_parser!(u64).range(1..))]
        to: u64,
        /// Show only this kind, like system or network
        kind: Option<Kind>,
        /// Show only the object with this name
        name: Option<String>,
    },
    /// List objects of a kind
    List {
        /// The kind, like node, system, network, pool, image, volume, service or job
        kind: Kind,
        /// Selects objects.
        #[command(flatten)]
        which: ListFilter,
        /// List their configuration at this index of the log
        #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "fields")]
        at: Option<u64>,
    },
    /// Print objects of a kind, then every change, until interrupted
    Watch {
        /// The kind, like node, system, network, pool, image, volume, service or job
        kind: Kind,
        /// Continue after this cursor of a previous watch
        #[arg(long)]
        cursor: Option<String>,
    },
}
