//! `acpctl status`: summary of this node. All daemons are asked at the same time, and the root cause of the problems is
//! printed first.

mod cause;

use std::{collections::BTreeMap, fmt::Write, future::Future, time::Duration};

use acp_base::{ByteSize, Code, Failure, Name};
use acp_client::ServiceClient;
use acp_core_health::complaints;
use acp_wire_api::{
    Empty, Method,
    agent::{self, AgentStatus},
    cluster::{GetStatus, Status},
    daemon::{GetHealth, Health},
    daemons::NOUNS,
    framework::{ListUnits, Unit},
    hypervisor::{GetNode, GetNodeReply},
};
use acp_wire_model::{
    Kind, Object,
    unit::{UnitState, WITHHELD},
};
use futures_util::{FutureExt as _, future::join_all};
use serde_json::{Value, json};

use self::cause::Cause;
use super::{
    cluster::{AGENT, status::standing},
    service,
};
use crate::{
    output::{Column, Style, to_value},
    session::Session,
};

/// Default timeout for one daemon. It is short, because somebody is waiting at the terminal.
const PATIENCE: Duration = Duration::from_secs(3);

/// The same from another machine, where each daemon needs its own connection with TLS.
const REMOTE_PATIENCE: Duration = Duration::from_secs(15);

/// Maximum number of objects with problems in the output.
const OBJECTS_MAX: usize = 10;

/// Exit status if there are problems.
const NOT_WELL: u8 = Code::Unavailable.exit_status();

const COLUMNS: &[Column] = &[
    Column("SERVICE", "/name", Style::Plain),
    Column("STATE", "/status/state", Style::State),
    Column("HEALTH", "/health", Style::State),
    Column("PID", "/status/pid", Style::Plain),
    Column("RESTARTS", "/status/restarts", Style::Plain),
    Column("MEMORY", "/stats/memory_bytes", Style::Bytes),
    Column("SINCE", "/status/since_ms", Style::Since),
];

/// Collected information about the node.
#[derive(Debug)]
struct Node {
    cluster: Option<Status>,
    agent: Option<AgentStatus>,
    host: Option<GetNodeReply>,
    services: Vec<Value>,
    counts: BTreeMap<&'static str, BTreeMap<String, u64>>,
    cause: Option<Cause>,
    /// Problems that are not consequences of the root cause.
    problems: Vec<String>,
}

impl Node {
    fn is_healthy(&self) -> bool {
        self.cause.is_none() && self.problems.is_empty()
    }
}

pub(super) async fn run(session: &mut Session) -> Result<u8, Failure> {
    let node = ask(session).await?;
    if session.out.is_for_people() {
        let table = session.out.table(&node.services, COLUMNS);
        let text = render(&node, &table);
        session.out.writer().text(&text)?;
    } else {
        session.out.object(&as_value(&node)?)?;
    }
    Ok(if node.is_healthy() { crate::DONE } else { NOT_WELL })
}

async fn ask(session: &Session) -> Result<Node, Failure> {
    let units = async {
        let mut units = call::<ListUnits>(session, service::FRAMEWORK).await?.units;
        // Only the names of units with problems are displayed, so only those need a lookup.
        let mut bad: Vec<_> = units.extract_if(.., |unit| unit_problem(unit).is_some()).collect();
        service::name_units(session, &mut bad).await;
        units.append(&mut bad);
        Ok(units)
    };
    let units = units.boxed_local().shared();
    let healths = NOUNS.map(|noun| unless_withheld(units.clone(), noun, call::<GetHealth>(session, noun)));
    let (healths, units, cluster, agent, host, counts) = tokio::join!(
        join_all(healths),
        units.clone(),
        call::<GetStatus>(session, "cluster"),
        call::<agent::GetStatus>(session, AGENT),
        unless_withheld(units.clone(), "hypervisor", call::<GetNode>(session, "hypervisor")),
        count(session),
    );
    if let Some(reason) = cause::of_silence(&healths, session.is_elsewhere()) {
        return Err(reason);
    }
    let cause = cause::find(&units, &agent, &healths, session.is_elsewhere());
    let units = units.unwrap_or_default();
    // If the cluster service did not answer, its health check has failed too, which is already reported.
    let own = cluster.as_ref().ok().map(|status| &status.node);
    let lists = counts.unwrap_or_default();
    let mut of_objects = object_problems(&lists, own);
    // Without a quorum, all services report that the control plane is unavailable.
    let is_cut_off = cluster.as_ref().is_ok_and(|status| !status.degraded.is_empty());
    let mut problems = Vec::new();
    let mut services = Vec::new();
    for (noun, health) in NOUNS.into_iter().zip(healths) {
        let mut said = Vec::new();
        let row = daemon(noun, &units, health, &mut said)?;
        let is_said = row["health"] == "degraded" && (is_cut_off || is_of_objects(noun, &row["note"], &of_objects));
        problems.extend(said.into_iter().filter(|_| !is_said));
        services.push(row);
    }
    let others = units.iter().filter(|unit| !NOUNS.contains(&unit.name.as_str()));
    problems.extend(others.filter_map(unit_problem));
    if let Some(degraded) = cluster.as_ref().ok().map(|status| &status.degraded).filter(|text| !text.is_empty()) {
        problems.push(format!("the cluster database is degraded: {degraded}; see: acpctl cluster status"));
    }
    if let Some(stalled) = cluster.as_ref().ok().map(|status| &status.stalled).filter(|stalled| !stalled.is_empty()) {
        problems.push(format!("the cluster database is stalled: {stalled}"));
    }
    let more = of_objects.split_off(OBJECTS_MAX.min(of_objects.len())).len();
    problems.extend(of_objects.into_iter().map(|(_service, problem)| problem));
    problems.extend((more > 0).then(|| format!("and {more} more; see: acpctl health")));
    let counts = tally(&lists, own);
    problems.retain(|problem| !cause.as_ref().is_some_and(|cause| cause.explains(problem)));
    Ok(Node { cluster: cluster.ok(), agent: agent.ok(), host: host.ok(), services, counts, cause, problems })
}

/// Returns the answer of a daemon. If its unit is withheld by the node's roles, returns that at once, because the
/// daemon will never answer.
async fn unless_withheld<T>(
    units: impl Future<Output = Result<Vec<Unit>, Failure>>,
    noun: &str,
    call: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let is_withheld = async {
        if !units.await.iter().flatten().any(|unit| unit.name == noun && unit.status.is_withheld()) {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        biased;
        answer = call => answer,
        () = is_withheld => Err(Failure::unavailable(WITHHELD)),
    }
}

async fn call<M: Method<Request = Empty>>(session: &Session, noun: &str) -> Result<M::Reply, Failure> {
    patient(session, noun)?.call::<M>(Empty {}).await
}

fn time_limit(session: &Session) -> Duration {
    session.timeout().unwrap_or(if session.acp().is_remote() { REMOTE_PATIENCE } else { PATIENCE })
}

fn patient(session: &Session, noun: &str) -> Result<ServiceClient, Failure> {
    Ok(session.daemon(noun)?.deadline(time_limit(session)))
}

type Objects = Vec<(&'static str, Vec<Object>)>;

/// Returns the objects that the summary counts.
async fn count(session: &Session) -> Result<Objects, Failure> {
    let limit = time_limit(session);
    let late = || Failure::new(Code::DeadlineExceeded, "cluster did not list its objects in time");
    let mut lists = Vec::new();
    for (plural, kind) in [("pools", Kind::Pool), ("networks", Kind::Network), ("systems", Kind::System)] {
        let objects =
            tokio::time::timeout(limit, session.list(kind, Vec::new())).await.map_err(|_elapsed| late())??;
        lists.push((plural, objects));
    }
    Ok(lists)
}

/// Counts the objects of this node by kind and state. Objects of other nodes are left out.
fn tally(lists: &Objects, own: Option<&Name>) -> BTreeMap<&'static str, BTreeMap<String, u64>> {
    let is_elsewhere = |object: &&Object| match (object.spec["node"].as_str(), own) {
        (Some(node), Some(own)) => node != own.as_str(),
        _ => false,
    };
    let mut counts = BTreeMap::new();
    for (plural, objects) in lists {
        let states: &mut BTreeMap<String, u64> = counts.entry(*plural).or_default();
        for object in objects.iter().filter(|object| !is_elsewhere(object)) {
            let state = acp_client::view(object)["status"]["state"].as_str().unwrap_or("unknown").to_owned();
            *states.entry(state).or_default() += 1;
        }
    }
    counts
}

/// Returns the row of a daemon: the state of its unit, if the framework answers, and its own health.
fn daemon(
    noun: &str,
    units: &[Unit],
    health: Result<Health, Failure>,
    problems: &mut Vec<String>,
) -> Result<Value, Failure> {
    let unit = units.iter().find(|unit| unit.name == noun);
    // The framework is not a unit, so its row is based on its own answer.
    let own = health.as_ref().ok().map(|health| json!({ "state": "ready", "pid": health.pid }));
    let (word, note) = match health {
        Err(_silent) if unit.is_some_and(|unit| unit.status.is_withheld()) => ("disabled", WITHHELD.to_owned()),
        Ok(Health { ready: true, reason, .. }) if reason.is_empty() => ("ready", String::new()),
        Ok(Health { ready: true, reason, .. }) => ("degraded", reason),
        Ok(Health { reason, .. }) => ("starting", reason),
        Err(failure) => ("silent", failure.message),
    };
    match word {
        "ready" | "disabled" => {}
        "silent" => problems.push(silence(noun, unit, &note)),
        _ if note.is_empty() => problems.push(format!("{noun} is {word}")),
        _ => problems.push(format!("{noun} is {word}: {note}")),
    }
    let mut row = match unit {
        Some(unit) => service::view(unit)?,
        None => json!({ "name": noun, "status": own, "stats": null }),
    };
    row["health"] = word.into();
    row["note"] = note.into();
    Ok(row)
}

/// Describes the problem of a daemon that does not answer. Its unit usually knows the reason.
fn silence(noun: &str, unit: Option<&Unit>, reason: &str) -> String {
    match unit {
        Some(unit) if unit.status.state == UnitState::Waiting => format!("{noun} {}", unit.status.reason),
        unit => unit.and_then(of_unit).unwrap_or_else(|| format!("{noun} does not answer: {reason}")),
    }
}

/// Returns why a unit is not running, with the same text as `acpctl health`. Running daemons report their problems
/// themselves.
fn of_unit(unit: &Unit) -> Option<String> {
    let problem = unit.status.problem().filter(|_| unit.status.state != UnitState::Ready);
    problem.map(|problem| format!("{} {problem}", unit.name))
}

/// Same as [`of_unit`], for units that belong to an object. Stopped ones are not needed and therefore no problem.
fn unit_problem(unit: &Unit) -> Option<String> {
    of_unit(unit).filter(|_| unit.status.state != UnitState::Stopped)
}

/// Returns the problems of objects on this node, with the same text as `acpctl health`, each with the reporting
/// service.
fn object_problems(lists: &Objects, own: Option<&Name>) -> Vec<(String, String)> {
    let Some(own) = own else { return Vec::new() };
    let of = |object: &Object| {
        let said = |(service, text)| (service, format!("{} {}: {text}", object.kind, object.name));
        complaints(object, own).into_iter().map(said).collect::<Vec<_>>()
    };
    lists.iter().flat_map(|(_, objects)| objects).flat_map(of).collect()
}

/// Returns whether the complaint of a daemon only repeats problems of its objects that are already listed.
fn is_of_objects(noun: &str, note: &Value, problems: &[(String, String)]) -> bool {
    let own = problems.iter().filter(|(service, _)| service == noun);
    let note = note.as_str().unwrap_or_default().to_owned();
    own.fold(note, |rest, (_, problem)| rest.replace(problem, "")).trim_matches([';', ' ']).is_empty()
}

fn render(node: &Node, services: &str) -> String {
    let mut out = String::new();
    let mut line = |label: &str, text: String| writeln!(out, "{label:<13}{text}").expect("a string takes everything");
    if let Some(cause) = &node.cause {
        line("Cause:", cause.text.clone());
    }
    match &node.cluster {
        Some(status) => {
            line("Node:", format!("{} ({})", status.node, status.node_uid));
            line(
                "Database:",
                format!(
                    "epoch {}, index {}, {} objects, {} slots",
                    status.epoch, status.index, status.objects, status.slots
                ),
            );
        }
        None => line("Database:", "not known: cluster does not answer".to_owned()),
    }
    line("Cluster:", node.agent.as_ref().map_or_else(|| "not known: agent does not answer".to_owned(), standing));
    match &node.host {
        Some(GetNodeReply { status, stats }) => {
            line("Accelerator:", accelerator(&status.accelerator, &status.accelerator_reason));
            match (status.cpu_model, status.cpu_model_reason.as_str()) {
                (Some(model), "") => line("CPU model:", model.to_string()),
                (Some(model), reason) => line("CPU model:", format!("{model} ({reason})")),
                (None, _) => {}
            }
            let memory = ByteSize(status.memory_bytes);
            let available = ByteSize(stats.memory_available_bytes);
            line(
                "Host:",
                format!("{} cpus, {memory} memory, {available} available, load {:.2}", status.cpus, stats.load_1),
            );
            if let Some((total, available)) = stats.hugepages_bytes.zip(stats.hugepages_available_bytes) {
                line("Huge pages:", format!("{}, {} available", ByteSize(total), ByteSize(available)));
            }
            line("Software:", format!("Linux {}, QEMU {}, cgroups {}", status.kernel, status.qemu, status.cgroups));
        }
        None if node.services.iter().any(|row| row["name"] == "hypervisor" && row["health"] == "disabled") => {
            line("Accelerator:", format!("not known: hypervisor does not run, {WITHHELD}"));
        }
        None => line("Accelerator:", "not known: hypervisor does not answer".to_owned()),
    }
    for (label, plural) in [("Pools:", "pools"), ("Networks:", "networks"), ("Systems:", "systems")] {
        line(label, summary(node.counts.get(plural)));
    }
    out.push('\n');
    out.push_str(services);
    if !node.problems.is_empty() {
        out.push_str("\nProblems:\n");
        node.problems.iter().for_each(|problem| out.push_str(&format!("  {problem}\n")));
    }
    out
}

fn accelerator(name: &str, reason: &str) -> String {
    match (name, reason) {
        ("", "") => "being proved".to_owned(),
        ("", reason) => format!("being proved: {reason}"),
        (name, "") => name.to_owned(),
        (name, reason) => format!("{name}: {reason}"),
    }
}

fn summary(states: Option<&BTreeMap<String, u64>>) -> String {
    let Some(states) = states else { return "not known".to_owned() };
    let total: u64 = states.values().sum();
    if total == 0 {
        return "none".to_owned();
    }
    let parts: Vec<_> = states.iter().map(|(state, count)| format!("{count} {state}")).collect();
    format!("{total} ({})", parts.join(", "))
}

fn as_value(node: &Node) -> Result<Value, Failure> {
    let problems: Vec<&String> = node.cause.iter().map(|cause| &cause.text).chain(&node.problems).collect();
    Ok(json!({
        "ok": node.is_healthy(),
        "problems": problems,
        "cluster": to_value(&node.cluster)?,
        "agent": to_value(&node.agent)?,
        "host": to_value(&node.host)?,
        "services": node.services,
        "pools": node.counts.get("pools"),
        "networks": node.counts.get("networks"),
        "systems": node.counts.get("systems"),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn health(ready: bool, reason: &str) -> Health {
        Health {
            service: "storage".into(),
            version: String::new(),
            node: "n1".into(),
            pid: 1,
            uptime_ms: 0,
            ready,
            reason: reason.into(),
            connections: 0,
            calls: 0,
            feature_level: 1,
            reconcilers: Vec::new(),
        }
    }

    #[test]
    fn unhealthy_daemon_is_reported_with_its_reason() {
        let problem = |answer: Result<Health, Failure>| {
            let mut problems = Vec::new();
            daemon("storage", &[], answer, &mut problems).expect("a row");
            problems
        };
        assert_eq!(problem(Ok(health(true, ""))), Vec::<String>::new());
        assert_eq!(problem(Ok(health(true, "pool x is red"))), ["storage is degraded: pool x is red"]);
        assert_eq!(problem(Ok(health(false, ""))), ["storage is starting"]);
    }

    #[test]
    fn unresponsive_daemon_is_reported_with_its_unit_state() {
        let unit = |state: UnitState, reason: &str| Unit {
            name: "storage".into(),
            uid: acp_base::Uid::from_u128(1),
            status: acp_wire_model::unit::UnitStatus {
                state,
                reason: reason.to_owned(),
                template: "storage".into(),
                pid: None,
                uid: 0,
                restarts: 0,
                exit: None,
                since_ms: 0,
            },
            stats: acp_wire_model::unit::UnitStats::default(),
        };
        let look = |state: UnitState, reason: &str| {
            let mut problems = Vec::new();
            let silent = Err(Failure::unavailable("no socket"));
            let row = daemon("storage", &[unit(state, reason)], silent, &mut problems).expect("a row");
            (row["health"].clone(), problems)
        };
        let silent = |problem: &str| (json!("silent"), vec![problem.to_owned()]);
        assert_eq!(look(UnitState::Stopped, WITHHELD), (json!("disabled"), Vec::new()));
        assert_eq!(look(UnitState::Waiting, "waits for cluster"), silent("storage waits for cluster"));
        assert_eq!(look(UnitState::Stopped, ""), silent("storage was stopped"));
        assert_eq!(look(UnitState::Failed, "gave up: x"), silent("storage has failed: gave up: x"));
        assert_eq!(look(UnitState::Ready, ""), silent("storage does not answer: no socket"));
    }

    #[test]
    fn objects_are_counted_by_state() {
        let states = BTreeMap::from([("running".to_owned(), 2), ("stopped".to_owned(), 1)]);
        assert_eq!(summary(Some(&states)), "3 (2 running, 1 stopped)");
        assert_eq!(summary(Some(&BTreeMap::new())), "none");
        assert_eq!(summary(None), "not known");
    }

    #[test]
    fn local_object_problems_are_reported_by_name() {
        let slot = |node: &str| json!({"reporter": format!("storage@{node}"), "facet": "status", "incarnation": 1, "sequence": 1, "age_ms": 0, "data": {"reason": "it is full"}});
        let pool = |name: &str, node: &str| {
            let pool = json!({"kind": "pool", "name": name, "uid": acp_base::Uid::from_u128(1), "version": 1, "slots": [slot(node)]});
            serde_json::from_value(pool).expect("a pool")
        };
        let lists = vec![("pools", vec![pool("here", "n1"), pool("there", "n2")])];
        let problems = object_problems(&lists, "n1".parse().ok().as_ref());
        assert_eq!(problems, [("storage".to_owned(), "pool here: it is full".to_owned())]);
        let is_said = |noun, note: &str| is_of_objects(noun, &note.into(), &problems);
        assert!(is_said("storage", "pool here: it is full"), "it needs not say the same of itself");
        assert!(
            !is_said("storage", "pool here: it is full; its worker does not start"),
            "what it lacks itself is said"
        );
        assert!(!is_said("network", "the node's links cannot be listed"));
    }
}
