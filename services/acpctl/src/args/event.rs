//! Commands for the entries of the cluster log.

use std::str::FromStr;

use acp_client::EventStart;
use clap::Subcommand;

/// Commands for the entries of the cluster's log.
#[derive(Clone, Debug, Subcommand)]
pub enum EventVerb {
    /// List changes, and print a cursor for continuing later
    List {
        /// Start at this index, or after this cursor, which is valid on every node [default: show the newest entries]
        #[arg(long, value_name = "CURSOR|INDEX")]
        from: Option<StartArg>,
        /// Maximum number of entries
        #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        limit: u32,
        /// Show only the entries of this user, key or service, among the last 100,000
        #[arg(long, value_name = "NAME")]
        by: Option<String>,
    },
    /// Print changes as they happen, until interrupted
    Follow {
        /// Start at this index, or after this cursor [default: now]
        #[arg(long, value_name = "CURSOR|INDEX")]
        from: Option<StartArg>,
    },
    /// Undo the creation, change or deletion of an object
    Undo {
        /// The index of the entry, as `event list` shows it
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        index: u64,
    },
    /// Verify the hash chain of this node's log
    Verify,
}

/// Position from which events are shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartArg(pub EventStart);

impl FromStr for StartArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.parse().map(Self).map_err(|failure: acp_base::Failure| failure.message)
    }
}
