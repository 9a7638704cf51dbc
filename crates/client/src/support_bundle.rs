//! Collects what is needed to diagnose a cluster, for `acpctl support-bundle` and the REST API. It changes nothing.
//!
//! **Invariant**: a bundle contains only what this module and [`host_report`] list. What cannot be read is named in `missing.txt`.

use std::{io, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_wire_api::{
    Empty,
    framework::{ListUnits, ReadHostReport, ReadLog, ReadLogRequest},
    host_report::{self, HostReportRequest, REPORT_LIMIT_S, REPORTS, tail},
    monitor::{GetScore, ScoreRequest},
};
use acp_wire_model::{Kind, resource::conceal};
use flate2::{Compression, write::GzEncoder};
use futures_util::{StreamExt as _, future::join_all, stream};
use serde_json::{Value, json};

use crate::{Connection, Event, view};

/// Maximum size of all files before compression.
const BYTES_MAX: usize = 48_000_000;

/// Maximum size of one file.
pub const FILE_BYTES_MAX: usize = 4 << 20;

/// Time limit of a call. A daemon that is down must not delay the bundle for long.
pub const CALL_LIMIT: Duration = Duration::from_secs(5);

/// Number of nodes that are asked at the same time.
const AT_ONCE: usize = 16;

const LOG_LINES: u32 = 5_000;
const EVENTS_MAX: usize = 1_000;

/// Kinds whose objects are included. Those for users, keys and credentials are not.
const KINDS: [Kind; 10] = [
    Kind::Node,
    Kind::Pool,
    Kind::Network,
    Kind::Firewall,
    Kind::System,
    Kind::Image,
    Kind::Share,
    Kind::Repository,
    Kind::Schedule,
    Kind::Service,
];

/// Fields of a system's status that are included. Others can quote the output of its guest.
const SYSTEM_STATUS: [&str; 11] = [
    "state",
    "phase",
    "intent",
    "problem",
    "pending",
    "exit",
    "node",
    "accelerator",
    "restarts",
    "oom_kills",
    "since_ms",
];

/// A file of the bundle, or the reason why it is missing.
pub type Part = (String, Result<String, Failure>);

/// Reads all parts with the rights of the connection. `without_daemons` provides those of this node if it does not answer.
///
/// # Errors
/// `PermissionDenied` without the scope `admin`.
pub async fn collect(acp: &Connection, without_daemons: impl Future<Output = Vec<Part>>) -> Result<Vec<Part>, Failure> {
    let (cluster, nodes) = tokio::join!(of_cluster(acp), of_nodes(acp, without_daemons));
    let parts: Vec<Part> = cluster.into_iter().chain(nodes).collect();
    let mut failures = parts.iter().filter_map(|(_name, part)| part.as_ref().err());
    match failures.find(|failure| failure.code == Code::PermissionDenied) {
        Some(denied) => Err(denied.clone().context("cannot collect a support bundle")),
        None => Ok(parts),
    }
}

async fn of_cluster(acp: &Connection) -> Vec<Part> {
    let pretty = |value: Value| format!("{value:#}\n");
    let objects = join_all(KINDS.map(async |kind| {
        let objects = acp.objects().list(kind, Vec::new()).await;
        let rows = objects.map(|objects| objects.iter().map(|object| without_secrets(kind, view(object))).collect());
        (format!("objects/{kind}.json"), rows.map(pretty))
    }));
    let health = async {
        let mut score = acp.call::<GetScore>("monitor", ScoreRequest { kind: None }).await?;
        // The evidence can quote the output of a guest.
        let of_guests = score.groups.iter_mut().filter(|group| matches!(group.kind, Kind::System | Kind::Stack));
        of_guests.flat_map(|group| &mut group.problems).for_each(|problem| problem.evidence.clear());
        Ok(pretty(json!(score)))
    };
    let events = async {
        let line = |event: &Event| {
            let time = event
                .entry
                .as_ref()
                .and_then(|entry| jiff::Timestamp::from_millisecond(entry.time.0.try_into().ok()?).ok());
            format!("{} {} {}\n", event.index, time.unwrap_or_default(), event.summary.text)
        };
        Ok(acp.events().newest(EVENTS_MAX).await?.iter().map(line).collect())
    };
    let (mut parts, health, events) = tokio::join!(objects, health, events);
    let version = Ok(format!("collected by ACP {}\n", env!("CARGO_PKG_VERSION")));
    parts.extend(
        [("health.json", health), ("events.txt", events), ("client.txt", version)]
            .map(|(name, part)| (name.to_owned(), part)),
    );
    parts
}

fn without_secrets(kind: Kind, mut row: Value) -> Value {
    if row["spec"].is_object() {
        conceal(kind, &mut row["spec"]);
    }
    if kind == Kind::System {
        if let Some(vm) = row.pointer_mut("/spec/vm").and_then(Value::as_object_mut) {
            vm.remove("cloud_init");
        }
        if let Some(status) = row["status"].as_object_mut() {
            status.retain(|field, _value| SYSTEM_STATUS.contains(&field.as_str()));
        }
    }
    if let Some(fields) = row.as_object_mut() {
        fields.retain(|field, _value| {
            ["name", "uid", "node", "version", "spec", "runtime", "status", "stats"].contains(&field.as_str())
        });
    }
    row
}

async fn of_nodes(acp: &Connection, without_daemons: impl Future<Output = Vec<Part>>) -> Vec<Part> {
    let (here, members) = tokio::join!(acp.here(), acp.nodes().members());
    let mut others: Vec<Name> =
        members.iter().flat_map(|members| &members.nodes).map(|node| node.name.clone()).collect();
    others.retain(|name| here.as_ref().is_ok_and(|here| here != name));
    let own = async {
        let parts = match of_node(acp).await {
            Err(failure) if failure.code != Code::PermissionDenied => {
                Ok(without_daemons.await.into_iter().chain([("units.json".to_owned(), Err(failure))]).collect())
            }
            parts => parts,
        };
        below(here.as_ref().map_or("local", Name::as_str), parts)
    };
    // The logs of a hundred nodes would not fit into memory.
    let share = BYTES_MAX / (others.len() + 1);
    let others = stream::iter(others)
        .map(|name| async move { shortened(below(name.as_str(), of_node(&acp.on(Some(&name))).await), share) });
    let (own, others) = tokio::join!(own, others.buffered(AT_ONCE).concat());
    own.into_iter().chain(others).chain(members.err().map(|failure| ("other nodes".to_owned(), Err(failure)))).collect()
}

fn below(node: &str, parts: Result<Vec<Part>, Failure>) -> Vec<Part> {
    let parts = parts.unwrap_or_else(|failure| vec![(String::new(), Err(failure))]);
    parts.into_iter().map(|(name, part)| (format!("nodes/{node}/{name}"), part)).collect()
}

async fn of_node(acp: &Connection) -> Result<Vec<Part>, Failure> {
    let framework = acp.service("framework")?;
    let units = framework.call::<ListUnits>(Empty {}).await?.units;
    let patient = framework.clone().deadline(Duration::from_secs(REPORT_LIMIT_S) + CALL_LIMIT);
    let mut parts = join_all(REPORTS.map(async |(name, _command)| {
        let report = patient.call::<ReadHostReport>(HostReportRequest { name: name.to_owned() }).await;
        (name.to_owned(), report.map(|report| report.text))
    }))
    .await;
    for unit in units.iter().filter(|unit| host_report::is_reported(&unit.name) && unit.name != "framework") {
        let log = async {
            let request = ReadLogRequest { name: unit.name.clone(), lines: LOG_LINES, follow: false, log: None };
            let (mut replies, mut text) = (framework.stream::<ReadLog>(request).await?.bounded(), String::new());
            while let Some(reply) = replies.next().await {
                text.extend(reply?.lines.into_iter().map(|line| line + "\n"));
            }
            Ok(text)
        };
        parts.push((format!("logs/{}.log", unit.name), log.await));
    }
    parts.push(("units.json".to_owned(), Ok(format!("{:#}\n", json!(units)))));
    Ok(parts)
}

/// Cuts off the beginning of the longest parts until all fit into this size, and names them as missing.
fn shortened(mut parts: Vec<Part>, bytes_max: usize) -> Vec<Part> {
    let sizes: Vec<usize> = parts.iter().filter_map(|(_name, part)| part.as_ref().ok()).map(String::len).collect();
    let fits = |limit: &usize| sizes.iter().map(|size| size.min(limit)).sum::<usize>() <= bytes_max;
    let limit = (0..usize::BITS).map(|halvings| FILE_BYTES_MAX >> halvings).find(fits).unwrap_or(0);
    let mut lost = Vec::new();
    for (name, part) in &mut parts {
        if let Some(text) = part.as_mut().ok().filter(|text| text.len() > limit) {
            *text = tail(text, limit).to_owned();
            lost.push((name.clone(), Err(Failure::precondition("its beginning, for lack of space"))));
        }
    }
    parts.extend(lost);
    parts
}

/// Removes quoted text from the messages of ACP, which quote the commands and the output of guests. Both can contain secrets.
fn without_quotations(name: &str, text: &str) -> String {
    let is_json = name.ends_with(".json");
    if !is_json && !name.ends_with(".log") && name != "events.txt" {
        return text.to_owned();
    }
    let concealed = |line: &str| {
        let mark = if is_json || line.starts_with('{') { "\\\"" } else { "\"" };
        let Some((before, rest)) = line.split_once(mark) else { return format!("{line}\n") };
        // A message that was cut off lacks the second mark.
        let closing = rest.rsplit_once(mark).map(|(_quoted, after)| after);
        let end_of_text = || rest.find('"').map_or("", |end| &rest[end..]);
        format!("{before}[removed]{}\n", closing.unwrap_or_else(end_of_text))
    };
    text.lines().map(concealed).collect()
}

/// Returns a tar archive with gzip of at most 50 MB, and the number of missing parts. It takes up to a second.
///
/// # Errors
/// If the name of a part is no relative path.
pub fn pack(parts: Vec<Part>) -> io::Result<(Vec<u8>, usize)> {
    let (mut archive, mut missing) = (tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast())), Vec::new());
    let mut add = |name: &str, text: &str| {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(jiff::Timestamp::now().as_second().unsigned_abs());
        archive.append_data(&mut header, name, text.as_bytes())
    };
    for (name, part) in shortened(parts, BYTES_MAX) {
        match part {
            Ok(text) => add(&name, &without_quotations(&name, &text))?,
            Err(failure) => missing.push(format!("{name}: {}\n", failure.message)),
        }
    }
    add("missing.txt", &missing.concat())?;
    Ok((archive.into_inner()?.finish()?, missing.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_lose_what_they_quote() {
        for (name, text, expected) in [
            (
                "hub.log",
                r#"{"reason":"it fails (\"a \\\"secret\"); see","a":"b"}"#,
                r#"{"reason":"it fails ([removed]); see","a":"b"}"#,
            ),
            ("health.json", r#"  "reason": "it says \"secr","#, r#"  "reason": "it says [removed]","#),
            ("events.txt", r#"7 cannot run "secret": it is missing"#, "7 cannot run [removed]: it is missing"),
            ("events.txt", r#"7 cannot run "secr"#, "7 cannot run [removed]"),
            ("nftables.txt", r#"iifname "eth0""#, r#"iifname "eth0""#),
        ] {
            assert_eq!(without_quotations(name, text).trim_end(), expected);
        }
    }

    #[test]
    fn a_large_cluster_keeps_the_end_of_every_log_within_the_limit() {
        let log = |number| (format!("{number}.log"), Ok("old line\n".repeat(400_000) + "last line\n"));
        let (archive, missing) = pack((0..14).map(log).collect()).expect("packed");
        let (mut archive, mut total) = (tar::Archive::new(flate2::read::GzDecoder::new(&archive[..])), 0);
        for entry in archive.entries().expect("an archive").take(14) {
            let text = io::read_to_string(entry.expect("a file")).expect("a text");
            assert!(text.starts_with("old line\n") && text.ends_with("last line\n"));
            total += text.len();
        }
        assert!(missing == 14 && total <= BYTES_MAX && total > BYTES_MAX / 2, "{total}");
    }
}
