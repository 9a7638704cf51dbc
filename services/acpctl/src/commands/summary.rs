//! `acpctl show`: the most important facts of a system, beginning with its state.

use std::time::Duration;

use acp_base::{ByteSize, Failure, Name};
use acp_wire_api::cluster::{Selector, SelectorOp};
use acp_wire_model::{
    Kind, Object,
    snapshot::SnapshotStatus,
    system::{SystemSpec, SystemState, SystemStatus},
};
use serde_json::Value;

use super::guest;
use crate::{
    output::{age, ago, now_ms},
    session::Session,
};

/// Time limit for the facts that come from other objects. The system is shown without them if they are late.
const DETAILS_LIMIT: Duration = Duration::from_secs(2);

/// Age from which a report is named as old, in milliseconds.
const STALE_MS: u64 = 30_000;

/// The other objects that belong to a system.
#[derive(Debug, Default)]
struct RelatedObjects {
    volumes: Vec<Object>,
    snapshots: Vec<Object>,
    backups: Vec<Object>,
}

pub(super) async fn print(session: &mut Session, name: &Name) -> Result<u8, Failure> {
    let system = session.get(Kind::System, name.as_str()).await?;
    let list = async |kind| {
        let its = Selector { path: "status.system".to_owned(), op: SelectorOp::Eq, values: vec![system.name.clone()] };
        let listed =
            tokio::time::timeout(DETAILS_LIMIT, session.acp().objects().list_everywhere(kind, vec![its])).await;
        let mut all = listed.ok().and_then(Result::ok).unwrap_or_default();
        // A deleted system may have had the same name.
        let owner = |object: &Object| object.status()?.data["system_uid"].as_str()?.parse().ok();
        all.retain(|object| owner(object).is_none_or(|uid: acp_base::Uid| uid == system.uid));
        all
    };
    let (volumes, snapshots, backups) = tokio::join!(list(Kind::Volume), list(Kind::Snapshot), list(Kind::Backup));
    let text = render(&system, &guest::spec_of(&system)?, &RelatedObjects { volumes, snapshots, backups }, now_ms());
    // The reason can contain text from a guest.
    session.out.writer().text(&text.replace(|c: char| c.is_control() && c != '\n', " ")).map(|()| crate::DONE)
}

/// Formats a size with a space before its unit.
pub(super) fn size(bytes: u64) -> String {
    let text = ByteSize(bytes).to_string();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    format!("{number} {unit}")
}

/// Returns the command that logs in to a system.
pub(super) fn login(name: &str, spec: &SystemSpec) -> String {
    let verb = if spec.is_container() {
        "shell"
    } else if guest::has_ssh_key(spec) && !spec.nics.is_empty() {
        "ssh"
    } else {
        "console"
    };
    format!("acpctl {verb} {name}")
}

fn render(system: &Object, spec: &SystemSpec, related: &RelatedObjects, now_ms: u64) -> String {
    let (name, view) = (&system.name, acp_client::view(system));
    let status: Option<SystemStatus> = serde_json::from_value(view["status"].clone()).ok();
    let runs = status.as_ref().is_some_and(|status| matches!(status.state, SystemState::Running | SystemState::Paused));
    let mut text = headline(system, spec, &view, now_ms);
    let mut rows: Vec<(&str, String)> =
        addresses(spec, &view["stats"]["links"]).into_iter().map(|address| ("Address", address)).collect();
    rows.extend(runs.then(|| ("Log in", login(name, spec))));
    rows.extend(spec.image().map(|image| ("Image", image.to_string())));
    rows.extend(spec.vm.cd.iter().map(|image| ("CD", image.to_string())));
    let measured = |field: &str| view["stats"][field].as_f64().filter(|_| runs);
    let cpus = status.as_ref().and_then(|status| status.cpus_now).unwrap_or(spec.cpus.get());
    let memory = status.as_ref().and_then(|status| status.memory_now_bytes).unwrap_or(spec.memory_bytes).0;
    rows.push((
        "CPU",
        measured("cpu_percent")
            .map_or_else(|| cpus.to_string(), |busy| format!("{:.0}% of {cpus}", busy / f64::from(cpus))),
    ));
    let used = view["stats"]["memory_bytes"]
        .as_u64()
        .filter(|used| runs && *used >= 1 << 20)
        .map(|used| format!("{} of ", size(used.min(memory) >> 20 << 20)));
    rows.push(("Memory", format!("{}{}", used.unwrap_or_default(), size(memory))));
    rows.extend(disks(spec, status.as_ref(), &related.volumes).into_iter().map(|disk| ("Disks", disk)));
    let data_path = status.as_ref().and_then(|status| status.data_path.as_deref());
    rows.extend(data_path.into_iter().flat_map(|text| text.split("; ")).map(|part| ("Data path", part.to_owned())));
    let snapshots: Vec<SnapshotStatus> = related.snapshots.iter().filter_map(Object::status_as).collect();
    let latest = snapshots.iter().max_by_key(|snapshot| snapshot.taken_ms);
    let latest = latest
        .map(|it| format!("{}; latest: {}, {}", snapshots.len(), it.snapshot, ago(now_ms.saturating_sub(it.taken_ms))));
    rows.push(("Snapshots", latest.unwrap_or_else(|| "none".to_owned())));
    let backups = related.backups.iter().filter_map(|backup| {
        // A share or an image may have the same name.
        let made_ms = backup.status().filter(|_| backup.name.matches('/').count() == 1)?.data["taken_ms"].as_u64()?;
        Some(("Backup", format!("{}: {}", backup.name.split('/').next()?, ago(now_ms.saturating_sub(made_ms)))))
    });
    let backups: Vec<_> = backups.collect();
    rows.extend(if backups.is_empty() { vec![("Backup", "none".to_owned())] } else { backups });
    rows.extend(system.spec["notes"]["description"].as_str().map(|text| ("Notes", text.to_owned())));
    let pending = status.map(|status| status.pending.join(", ")).filter(|pending| !pending.is_empty());
    rows.extend(pending.map(|pending| ("Pending", format!("{pending}; to apply: acpctl restart {name}"))));
    let mut last = "";
    for (label, value) in rows {
        text.push_str(&format!(
            "{:<10} {value}\n",
            if std::mem::replace(&mut last, label) == label { "" } else { label }
        ));
    }
    text
}

/// Returns the state, and below it the problem if there is one.
fn headline(system: &Object, spec: &SystemSpec, view: &Value, now_ms: u64) -> String {
    let (name, node, status) = (&system.name, &spec.node, &view["status"]);
    let since = status["since_ms"]
        .as_u64()
        .map(|since| format!(" for {}", age(now_ms.saturating_sub(since))))
        .unwrap_or_default();
    let kind = if spec.is_container() { "container" } else { "virtual machine" };
    let marks = [(spec.floating, ", floating"), (system.runtime.protected, ", protected")];
    let marks: String = marks.into_iter().filter_map(|(is_so, mark)| is_so.then_some(mark)).collect();
    let state = status["phase"].as_str().or(status["state"].as_str()).unwrap_or("unknown");
    let reason =
        ["reason", "problem"].into_iter().find_map(|field| status[field].as_str().filter(|text| !text.is_empty()));
    let field = system.status_as::<SystemStatus>().and_then(|status| status.problem_field);
    let has_problem = status["problem"] != "" || field.as_deref() == Some("disks");
    let problem = match (view["age_ms"].as_u64(), reason) {
        (None, _) => format!("Problem    {node} has not reported it; see: acpctl health\n"),
        (Some(old @ STALE_MS..), _) => {
            format!("Problem    {node} has not reported it for {}; see: acpctl health\n", age(old))
        }
        (_, Some(reason))
            if (status["intent"] == "off" || state == "preparing") && state != "failed" && !has_problem =>
        {
            format!("Reason     {reason}\n")
        }
        (_, Some(reason)) if reason.contains("acpctl ") => format!("Problem    {reason}\n"),
        (_, Some(reason)) => format!("Problem    {reason}; to see its output: acpctl logs {name}\n"),
        (_, None) => String::new(),
    };
    format!("{name}: {state}{since} on {node} ({kind}{marks})\n{problem}")
}

fn addresses(spec: &SystemSpec, links: &Value) -> Vec<String> {
    let mut nics: Vec<_> = spec.nics.0.iter().collect();
    nics.sort_by_key(|(_name, nic)| nic.slot);
    let describe = |(name, nic): (&Name, &acp_wire_model::system::NicSpec)| {
        let link = links.as_array().into_iter().flatten().find(|link| link["nic"] == name.as_str());
        let assigned: Vec<&String> = nic.assigned_address().into_iter().chain(&nic.address6).collect();
        let observed =
            link.and_then(|link| link["addresses"].as_array()).into_iter().flatten().filter_map(Value::as_str);
        let observed =
            observed.filter(|seen| !assigned.iter().any(|own| own == seen)).map(|seen| format!("{seen} (observed)"));
        let known: Vec<String> = assigned.iter().copied().cloned().chain(observed).collect();
        let address =
            if known.is_empty() { format!("MAC {}", nic.mac.as_deref().unwrap_or_default()) } else { known.join(", ") };
        let ports =
            nic.forwards.0.values().map(|forward| format!("; port {} -> {}", forward.outside(), forward.inside()));
        format!("{address} on {}{}", nic.network.as_ref().unwrap_or(name), ports.collect::<String>())
    };
    if nics.is_empty() { vec!["no network".to_owned()] } else { nics.into_iter().map(describe).collect() }
}

fn disks(spec: &SystemSpec, system: Option<&SystemStatus>, volumes: &[Object]) -> Vec<String> {
    let described = spec.disks.0.iter().filter_map(|(name, disk)| {
        let (pool, volume) = disk.place()?;
        let is_it = |status: &&Value| status["node"].as_str().is_none_or(|node| node == spec.node.as_str());
        let named = volumes.iter().filter(|object| object.name == format!("{pool}/{volume}"));
        let status = named.filter_map(|object| Some(&object.status()?.data)).find(is_it).unwrap_or(&Value::Null);
        let used = status["allocated_bytes"].as_u64().map(|used| format!("{} of ", size(used))).unwrap_or_default();
        let ungrown = system.iter().flat_map(|system| &system.ungrown_disks).find(|ungrown| ungrown.name == *name);
        let whole = ungrown
            .map(|ungrown| ungrown.size_bytes.0)
            .or(status["size_bytes"].as_u64())
            .or(disk.size_bytes.map(|size| size.0))
            .map_or_else(|| volume.to_string(), size);
        let mount = disk.mount.as_ref().map(|mount| format!(" at {mount}")).unwrap_or_default();
        Some(format!("{name}{mount}: {used}{whole} in pool {pool}"))
    });
    described.collect()
}
