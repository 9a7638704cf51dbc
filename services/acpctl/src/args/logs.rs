//! Arguments of `logs`.

use std::{str::FromStr, time::Duration};

use acp_base::Name;
use clap::Args;
use jiff::tz::TimeZone;

use super::Span;

/// Arguments of `system logs`.
#[derive(Clone, Debug, Args)]
pub struct LogArgs {
    /// The systems; several must be containers
    #[arg(value_name = "NAME", required_unless_present = "conditions", conflicts_with = "conditions")]
    pub names: Vec<Name>,
    /// All containers that meet this condition, like stack=shop
    #[arg(long = "where", value_name = "CONDITION")]
    pub conditions: Vec<String>,
    /// Print the messages of its QEMU process instead
    #[arg(long, conflicts_with_all = ["bytes", "conditions", "since", "until", "tail", "timestamps"])]
    pub qemu: bool,
    /// Print this many bytes of its console, at most 1048576 [default for a virtual machine: 65536]
    #[arg(short = 'n', long, value_parser = clap::value_parser!(u32).range(0..=1_048_576))]
    #[arg(conflicts_with_all = ["conditions", "since", "until", "tail", "timestamps"])]
    pub bytes: Option<u32>,
    /// Selects the lines.
    #[command(flatten)]
    pub options: LogOptions,
}

/// Selection and form of the lines of containers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct LogOptions {
    /// Only lines from this time on, like 10m or 2027-01-31T12:00:00Z
    #[arg(long, value_name = "TIME")]
    pub since: Option<LogTime>,
    /// Only lines up to this time
    #[arg(long, value_name = "TIME")]
    pub until: Option<LogTime>,
    /// Only the last lines of each container
    #[arg(long, value_name = "LINES")]
    pub tail: Option<u32>,
    /// Begin each line with its time
    #[arg(short, long)]
    pub timestamps: bool,
    /// Continue with new output as it is written
    #[arg(short, long)]
    pub follow: bool,
}

/// A time in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogTime {
    /// This long before now.
    Ago(Duration),
    /// At this time since the Unix epoch.
    At(Duration),
}

impl LogTime {
    /// Returns the time in microseconds since the Unix epoch.
    pub fn micros(self, now_ms: u64) -> u64 {
        let time = match self {
            Self::Ago(span) => Duration::from_millis(now_ms).saturating_sub(span),
            Self::At(time) => time,
        };
        u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
    }
}

impl FromStr for LogTime {
    type Err = String;

    /// A time without an offset is local, and a number without a unit is a Unix time, as under Docker.
    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(seconds) = text.parse() {
            return Ok(Self::At(Duration::from_secs(seconds)));
        } else if let Ok(Span(span)) = text.parse() {
            return Ok(Self::Ago(span));
        }
        let local =
            || Some(text.parse::<jiff::civil::DateTime>().ok()?.to_zoned_datetime(local_zone()).ok()?.timestamp());
        let time =
            text.parse::<jiff::Timestamp>().ok().or_else(local).and_then(|time| time.as_duration().try_into().ok());
        time.map(Self::At).ok_or_else(|| format!("{text:?} is no time: write 10m, 2027-01-31 or 2027-01-31T12:00:00Z"))
    }
}

/// Returns the time zone of `TZ` or of the host, and otherwise UTC.
fn local_zone() -> TimeZone {
    let named = std::env::var("TZ").ok().and_then(|name| TimeZone::get(&name).ok());
    named.or_else(|| TimeZone::tzif("local", &std::fs::read("/etc/localtime").ok()?).ok()).unwrap_or(TimeZone::UTC)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_a_span_a_date_or_a_unix_time() {
        let micros = |text: &str| text.parse::<LogTime>().ok().map(|time| time.micros(100_000));
        assert_eq!(
            ["1m", "1d", "7", "1970-01-01T01:00:01.5+01:00"].map(micros),
            [40_000_000, 0, 7_000_000, 1_500_000].map(Some)
        );
        assert!(micros("2027-01-31").is_some() && micros("yesterday").is_none());
    }
}
