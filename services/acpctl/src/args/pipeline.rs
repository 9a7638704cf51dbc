//! Commands for pipelines.

use acp_base::Name;
use clap::Subcommand;

use super::{NamesArg, Span};

/// Commands for pipelines.
#[derive(Clone, Debug, Subcommand)]
pub enum PipelineVerb {
    /// Start pipelines on all their nodes
    Start(NamesArg),
    /// Stop pipelines; messages for them are queued
    Stop(NamesArg),
    /// Print the last lines of a pipeline's log on a node
    Log {
        /// The pipeline
        name: Name,
        /// Number of lines, at most 10,000
        #[arg(short = 'n', long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(0..=10_000))]
        lines: u32,
        /// Continue with new lines as they are written
        #[arg(short, long)]
        follow: bool,
        /// Print the lines of one run: its ID, a unique end of the ID, or `last`
        #[arg(long, value_name = "ID", conflicts_with_all = ["follow", "lines"])]
        run: Option<String>,
    },
    /// List the last 50 runs of a pipeline's program on a node
    Runs {
        /// The pipeline
        name: Name,
    },
    /// Send a test message from every node, and show the result of each
    Test {
        /// A pipeline that takes alarms
        #[arg(required_unless_present = "to", conflicts_with_all = ["to", "form", "sender"])]
        name: Option<Name>,
        /// An address that is not saved yet, or @FILE with it
        #[arg(long, value_name = "URL")]
        to: Option<String>,
        /// Format for that address
        #[arg(long = "as", value_name = "FORMAT", value_parser = ["messages", "text", "discord", "ntfy"])]
        form: Option<String>,
        /// Sender of the mail
        #[arg(long, value_name = "ADDRESS")]
        sender: Option<String>,
    },
    /// Send recent messages to pipelines again, from all nodes or from that of --node
    Replay {
        /// The pipelines.
        #[command(flatten)]
        pipelines: NamesArg,
        /// How far to go back
        #[arg(long, default_value = "1h", value_name = "TIME")]
        since: Span,
    },
}

/// Commands for sources.
#[derive(Clone, Debug, Subcommand)]
pub enum SourceVerb {
    /// Remove sources that no longer send, so that they cause no alarm
    Bye {
        /// The sources, like miner/7
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
}
