//! A pipeline: a program or an address that produces, processes or receives messages.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    message::{EVENT, Filter},
    resource::{BoundedU32, Home, Named, Resource, Secret},
};

/// Spec of a pipeline.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PipelineSpec {
    /// The nodes that run it. Default: every node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<Name>>,
    /// Command, executed by a shell. With `inputs`, it reads messages from its standard input, one per line, and
    /// confirms them with exit status 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// Interval between runs. Default: the command runs continuously.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every_s: Option<BoundedU32<1, 604_800>>,
    /// Type of the messages that the command prints. Each line is a complete message or the body of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output_type: Option<Name>,
    /// Whether to drop output that has not changed.
    #[serde(default)]
    pub changed_only: bool,
    /// Types of the messages that it receives, for example `alarm` or `event`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<Name>,
    /// Filter for these messages, for example `severity=error`. Default: all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<Filter>,
    /// Receiver of the messages: `https://...`, `smtp://SERVER:PORT/ADDRESS,...`, or `dashboard`. On the command line,
    /// `@FILE` reads it from a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Secret>,
    /// Format of the messages for the receiver.
    #[serde(default)]
    pub r#as: Form,
    /// Sender of mails. Default: `acp` at the domain of the first recipient.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sender: Option<String>,
    /// Whether it is active. `pipeline start` and `stop` change this.
    #[serde(default = "yes")]
    pub on: bool,
    /// Whether it starts with the node.
    #[serde(default)]
    pub start: Start,
    /// Time of the last manual start in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub started_ms: u64,
    /// When to restart a program that has ended.
    #[serde(default)]
    pub restart: Restart,
    /// Maximum number of restarts of a failing program. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarts_max: Option<BoundedU32<1, 1_000_000>>,
    /// Time without messages after which a source on a dashboard counts as silent. Default: 60 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale_after_s: Option<BoundedU32<1, 604_800>>,
    /// Unit and maximum of numbers on a dashboard, by their names in the messages.
    #[serde(default, skip_serializing_if = "Named::is_empty")]
    pub fields: Named<FieldSpec>,
    /// Interval of heartbeats to an external monitoring service, which alerts you when they stop. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeat_s: Option<BoundedU32<10, 604_800>>,
    /// Environment variables of the program. On the command line, `@FILE` reads a value from a file.
    #[serde(default)]
    pub environment: Named<Secret>,
    /// Memory limit. Default: 256 MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// Processor limit in percent of one processor. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_percent: Option<BoundedU32<1, 100_000>>,
}

/// Presentation of a number on a dashboard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct FieldSpec {
    /// Unit that follows the number, like `H/s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Value at the top of its chart. Default: a little above the largest value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<u64>,
}

const fn yes() -> bool {
    true
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Format of messages for a receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Form {
    /// A list of messages as JSON.
    #[default]
    Messages,
    /// `{"text": ...}` with one line per message, for Slack, Mattermost and similar chat services.
    Text,
    /// `{"content": ...}`, for Discord.
    Discord,
    /// Plain text with a priority and a link, for a topic of ntfy.
    Ntfy,
}

/// Supported URL schemes of a receiver.
const SCHEMES: [&str; 4] = ["https://", "http://", "smtp://", "smtps://"];

/// Checks the URL of a receiver, with the format and the sender that belong to it.
///
/// # Errors
/// A sentence that begins with the name of the field. It never contains the URL, which is a secret.
pub fn check_receiver(to: &str, form: Form, sender: Option<&str>) -> Result<(), &'static str> {
    let has_gap = |text: &str| text.chars().any(|c| c.is_control() || c.is_whitespace());
    let is_mailbox = |text: &str| {
        let parts = text.split_once('@').filter(|_| !has_gap(text) && !text.contains(['<', '>', ',']));
        parts.is_some_and(|(user, domain)| !user.is_empty() && !domain.is_empty() && !domain.contains('@'))
    };
    let rest = SCHEMES.iter().find_map(|scheme| to.strip_prefix(scheme));
    let Some(rest) = rest.filter(|rest| !rest.is_empty() && !has_gap(rest)) else {
        return Err("to: the address must begin with https://, http://, smtp:// or smtps://, and contain no spaces");
    };
    if !to.starts_with("smtp") {
        return sender.map_or(Ok(()), |_sender| Err("sender: only a mail has one"));
    }
    let (relay, mailboxes) = rest.rsplit_once('/').unwrap_or((rest, ""));
    let server = relay.rsplit('@').next().unwrap_or(relay);
    let port = server.rsplit_once(':').map(|(_host, port)| port).filter(|port| !port.ends_with(']'));
    if !mailboxes.split(',').all(is_mailbox) {
        Err("to: each recipient must be a mail address; they are the end of smtp://SERVER:587/ops@example.org")
    } else if port.is_some_and(|port| port.parse::<std::num::NonZeroU16>().is_err()) {
        Err("to: the port must be a number from 1 to 65535")
    } else if server.is_empty() || server.contains('/') {
        Err("to: the mail server must be a host name or an IP address")
    } else if matches!(form, Form::Discord | Form::Ntfy) {
        Err("as: a mail is always plain text")
    } else if sender.is_some_and(|sender| !is_mailbox(sender)) {
        Err("sender: give one mail address, like acp@example.org")
    } else {
        Ok(())
    }
}

/// When a pipeline runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum Start {
    /// The pipeline starts with the node.
    #[default]
    Automatic,
    /// The pipeline must be started manually after each start of the node.
    Manual,
}

/// Restart policy of a program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
#[cfg_attr(feature = "openapi", schema(as = PipelineRestart))]
pub enum Restart {
    /// Always.
    #[default]
    Always,
    /// Only after a failure.
    OnFailure,
    /// Never.
    Never,
}

impl PipelineSpec {
    /// Returns whether it takes the entries of the cluster log.
    pub fn takes_events(&self) -> bool {
        self.inputs.iter().any(|r#type| r#type.as_str() == EVENT)
    }
}

/// State of a pipeline on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum PipelineState {
    /// Stopped.
    #[default]
    Off,
    /// Waiting for messages, or for its next run.
    Idle,
    /// Its program is running.
    Running,
    /// Its program has completed.
    Done,
    /// The pipeline fails; the reason says why. It is retried according to its restart policy.
    Failed,
}

/// Status of a pipeline on a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PipelineStatus {
    /// State of the pipeline.
    pub state: PipelineState,
    /// The problem, as a sentence; empty if there is none.
    #[serde(default)]
    pub reason: String,
    /// Cursor of the last log entry that this node has sent as an `event`, for the node that takes over; absent: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event_cursor: Option<String>,
    /// Latest applied version of the spec.
    #[serde(default)]
    pub observed: u64,
}

/// Counters of a pipeline on a node since its creation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct PipelineStats {
    /// Number of runs of its program.
    pub runs_total: u64,
    /// Messages that it has produced.
    pub produced_total: u64,
    /// Messages that it has processed.
    pub received_total: u64,
    /// Messages that it will never process, because they were dropped from the queue or rejected repeatedly.
    pub lost_total: u64,
    /// Messages in the queue that it has not read yet, including those for other pipelines.
    pub waiting: u64,
}

impl Resource for PipelineSpec {
    const KIND: Kind = Kind::Pipeline;
    const OWNER: &'static str = "telemetry";
    type Status = PipelineStatus;
    type Stats = PipelineStats;
    const READ_ONLY: &'static [&'static str] = &["started_ms"];
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("STATE", "/status/state"),
        ("INPUTS", "/spec/inputs"),
        ("OUTPUT", "/spec/output_type"),
        ("RECEIVED", "/stats/received_total"),
        ("PRODUCED", "/stats/produced_total"),
        ("LOST", "/stats/lost_total"),
        ("NODES", "/spec/nodes"),
        ("REASON", "/status/reason"),
    ];
    const SECRETS: &'static [&'static str] = &["to", "environment"];
    const SERVER_SET: &'static [&'static str] = &["started_ms"];

    fn home(&mut self) -> Home<'_> {
        Home::Nodes(&mut self.nodes)
    }
}

/// Status of a source of messages on a dashboard. Its measurements are the body of the latest message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SourceStatus {
    /// Type of its messages.
    pub r#type: Name,
    /// The pipeline that receives them.
    pub pipeline: Name,
    /// The problem, as a sentence; empty if there is none.
    #[serde(default)]
    pub reason: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receivers_are_checked_field_by_field() {
        let refused = |to, form, sender| check_receiver(to, form, sender).err().unwrap_or_default();
        for to in ["https://h/x", "smtp://h/a@b,c@d", "smtps://me%40b:secret@[fd00::1]/a@b", "smtp://[fd00::1]:25/a@b"]
        {
            assert_eq!(refused(to, Form::Text, None), "", "{to}");
        }
        for (to, word) in [
            ("https://h/\nurl = x", "no spaces"),
            ("file:///etc/shadow", "must begin"),
            ("smtp://h/a@b,c", "each recipient"),
            ("smtp://h:70000/a@b", "the port"),
            ("smtp://smtp://h:25/a@b", "mail server"),
        ] {
            assert!(refused(to, Form::Text, None).contains(word), "{to}");
        }
        assert!(refused("smtp://h/a@b", Form::Ntfy, None).starts_with("as:"));
        assert!(refused("smtp://h/a@b", Form::Text, Some("a@b\r\nBcc: c")).starts_with("sender:"));
        assert!(refused("https://h", Form::Text, Some("a@b")).starts_with("sender:"));
    }
}
