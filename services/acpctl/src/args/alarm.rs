//! Commands for alarms.

use clap::Subcommand;

use super::{NamesArg, Span};

/// Commands for alarms.
#[derive(Clone, Debug, Subcommand)]
pub enum AlarmVerb {
    /// Acknowledge alarms: nobody is notified of them again until they are over
    Ack {
        /// The alarms.
        #[command(flatten)]
        alarms: NamesArg,
        /// A note, for example who handles the alarm or what is being done
        #[arg(long, default_value = "seen")]
        note: String,
    },
    /// Mute alarms for a while; `mute create` mutes all alarms of an object
    Mute {
        /// The alarms.
        #[command(flatten)]
        alarms: NamesArg,
        /// How long, like 2h
        #[arg(long = "for", value_name = "TIME", default_value = "1h")]
        span: Span,
        /// The reason
        #[arg(long, default_value = "")]
        note: String,
    },
}
