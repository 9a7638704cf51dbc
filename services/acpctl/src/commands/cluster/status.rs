//! `acpctl cluster status`: this node's membership, the state of the control plane, and the state of this node's
//! database.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    time::Duration,
};

use acp_base::{Code, Failure};
use acp_wire_api::{
    Empty,
    agent::{AgentStatus, GetStatus, LinkStatus},
    cluster,
    hub::{self, GetFeatureLevel, HubStatus, UpgradePlan},
};
use acp_wire_model::entry::FEATURE_LEVEL;
use serde_json::{Value, json};

use super::{AGENT, HUB};
use crate::{
    output::{ago, now_ms, to_value, until},
    session::Session,
};

/// Default timeout for the control plane. It is short, because somebody is waiting at the terminal.
const PATIENCE: Duration = Duration::from_secs(3);
/// Age of the last message from the control plane after which the connection counts as lost. There is a message every 2
/// s, so three are missing.
const HEARD_MS_MAX: u64 = 6_000;
/// Remaining validity of a certificate from which it is a problem. Certificates are valid for 48 h and renewed after 24
/// h, so the renewal has been failing for 12 h.
const CERTIFICATE_LEFT_MS: u64 = 12 * 3_600_000;
/// Exit status if there are problems.
const NOT_WELL: u8 = Code::Unavailable.exit_status();

pub(super) async fn run(session: &mut Session) -> Result<u8, Failure> {
    let status = session.call::<GetStatus>(AGENT, Empty {}).await?;
    let hub = match status.cluster {
        Some(_) => Some(ask_hub(session).await),
        None => None,
    };
    let database = ask_database(session).await;
    let upgrade = ask_upgrade(session, &database).await;
    let seen = StatusReplies { agent: &status, hub: hub.as_ref(), database: &database, upgrade: upgrade.as_ref() };
    let problems = problems(seen, now_ms());
    if session.out.is_for_people() {
        let text = render(seen, &problems, now_ms());
        session.out.writer().text(&text)?;
    } else {
        session.out.object(&as_value(seen, &problems)?)?;
    }
    Ok(if problems.is_empty() { crate::DONE } else { NOT_WELL })
}

type HubStatusResult = Result<HubStatus, Failure>;
type Database = Result<cluster::Status, Failure>;

/// Collected answers. `hub` is `None` if the node is in no cluster.
#[derive(Clone, Copy)]
struct StatusReplies<'a> {
    agent: &'a AgentStatus,
    hub: Option<&'a HubStatusResult>,
    database: &'a Database,
    /// Plan of an upgrade, if the cluster's feature level is lower than the one of this program.
    upgrade: Option<&'a UpgradePlan>,
}

async fn ask_database(session: &Session) -> Database {
    let daemon = session.daemon("cluster")?.deadline(session.timeout().unwrap_or(PATIENCE));
    daemon.call::<cluster::GetStatus>(Empty {}).await
}

/// Asks all members whether an upgrade is possible, but only if the feature level is outdated. Errors are ignored here,
/// because nodes that do not answer are reported elsewhere.
async fn ask_upgrade(session: &Session, database: &Database) -> Option<UpgradePlan> {
    let is_behind = database.as_ref().is_ok_and(|database| database.feature_level < FEATURE_LEVEL);
    if !is_behind {
        return None;
    }
    let hub = session.service(HUB).ok()?.deadline(session.timeout().unwrap_or(PATIENCE * 2));
    hub.call::<GetFeatureLevel>(Empty {}).await.ok().filter(|plan| plan.level < plan.to)
}

async fn ask_hub(session: &Session) -> HubStatusResult {
    let hub = session.service(HUB)?.deadline(session.timeout().unwrap_or(PATIENCE));
    hub.call::<hub::GetStatus>(Empty {}).await
}

/// Returns the problems: first those of the node, then of the hub, then of the database.
fn problems(seen: StatusReplies<'_>, now_ms: u64) -> Vec<String> {
    let mut problems = Vec::new();
    if let Some(hub) = seen.hub {
        of_node(seen.agent, now_ms, &mut problems);
        of_hub(hub, &mut problems);
    }
    match seen.database {
        Err(failure) => problems.push(format!("the cluster database does not answer: {failure}")),
        Ok(status) => of_database(status, &mut problems),
    }
    problems
}

fn of_node(status: &AgentStatus, now_ms: u64, problems: &mut Vec<String>) {
    match status.hub_contact_age_ms {
        Some(ms) if ms <= HEARD_MS_MAX => {}
        heard => problems.push(format!("the control plane does not answer: {}", last_contact(heard))),
    }
    if let Some(at_ms) = status.certificate_until_ms
        && at_ms.saturating_sub(now_ms) < CERTIFICATE_LEFT_MS
    {
        problems.push(format!("this node's certificate is not renewed: it ends {}", until(at_ms, now_ms)));
    }
}

fn of_hub(hub: &HubStatusResult, problems: &mut Vec<String>) {
    match hub {
        Err(failure) => problems.push(format!("the control plane does not answer: {failure}")),
        Ok(hub) => {
            if !hub.degraded.is_empty() {
                problems.push(format!("nothing can be changed: {}", hub.degraded));
            }
            if hub.online < hub.nodes {
                let offline = hub.nodes - hub.online;
                problems.push(format!("{offline} of {} nodes are offline; see: acpctl node list", hub.nodes));
            }
        }
    }
}

fn of_database(status: &cluster::Status, problems: &mut Vec<String>) {
    if !status.stalled.is_empty() {
        problems.push(format!("this node's database is stalled: {}", status.stalled));
    }
    if !status.degraded.is_empty() {
        let age = status.contact_age_ms.map(|ms| format!("; last heard {}", ago(ms))).unwrap_or_default();
        problems.push(format!("this node's database is degraded: {}{age}", status.degraded));
    }
}

fn last_contact(contact_age_ms: Option<u64>) -> String {
    contact_age_ms.map_or_else(|| "not since the agent started".to_owned(), |ms| format!("last {}", ago(ms)))
}

/// Describes the membership of this node in one line.
pub(in crate::commands) fn standing(status: &AgentStatus) -> String {
    match &status.cluster {
        None => "none; to create one: acpctl cluster init; to join one: acpctl node join ADDRESS".to_owned(),
        Some(cluster) => {
            let heard = status.hub_contact_age_ms.map_or_else(|| last_contact(None), ago);
            format!("{} ({}), directory {}, hub heard {heard}", cluster.name, cluster.uid, status.revision)
        }
    }
}

fn render(seen: StatusReplies<'_>, problems: &[String], now_ms: u64) -> String {
    let status = seen.agent;
    let mut out = String::new();
    let mut line = |label: &str, text: String| writeln!(out, "{label:<13}{text}").expect("a string takes everything");
    line("Cluster:", standing(status));
    let address = status.address.as_ref().map(|address| format!(" at {address}")).unwrap_or_default();
    line("This node:", format!("{} ({}){address}", status.name, status.node));
    if let Some(Ok(hub)) = seen.hub {
        let leader = hub.leader.as_ref().map_or_else(|| "none is known".to_owned(), ToString::to_string);
        line("Leader:", format!("{leader}, of {} voters; see: acpctl hub status", hub.voters));
        line("Nodes:", format!("{}, {} online; directory {}", hub.nodes, hub.online, hub.revision));
    }
    if let Ok(database) = seen.database {
        line(
            "Log:",
            format!("epoch {}, index {}, feature level {}", database.epoch, database.index, database.feature_level),
        );
        line("Source:", source(database));
    }
    if let Some(plan) = seen.upgrade {
        line("Upgrade:", upgrade(plan));
    }
    if let Some(at_ms) = status.certificate_until_ms {
        line("Certificate:", format!("ends {}", until(at_ms, now_ms)));
    }
    if seen.hub.is_some() {
        line("Links:", links(&status.links));
    }
    if !problems.is_empty() {
        out.push_str("\nProblems:\n");
        problems.iter().for_each(|problem| out.push_str(&format!("  {problem}\n")));
    }
    out
}

/// Describes whether the cluster can be raised to the newest feature level, with the command.
fn upgrade(plan: &UpgradePlan) -> String {
    match plan.obstacles.len() {
        0 => format!("the programs of all nodes know feature level {}; raise it: acpctl upgrade finish", plan.to),
        _ => format!("feature level {} is not possible yet; see: acpctl upgrade finish --plan", plan.to),
    }
}

/// Describes which node's log this node's database follows.
fn source(database: &cluster::Status) -> String {
    let whose = if database.source.is_empty() { "this node follows no controller now" } else { &database.source };
    let heard = database.contact_age_ms.map(|ms| format!(", heard {}", ago(ms))).unwrap_or_default();
    format!("{whose}{heard}")
}

/// Returns the number of nodes with a link of each class. The JSON output contains their names.
fn links(links: &[LinkStatus]) -> String {
    let mut nodes = BTreeMap::<&str, BTreeSet<&str>>::new();
    for link in links {
        nodes.entry(&link.class).or_default().insert(link.name.as_str());
    }
    if nodes.is_empty() {
        return "none".to_owned();
    }
    let count = |nodes: usize| if nodes == 1 { "1 node".to_owned() } else { format!("{nodes} nodes") };
    let texts = nodes.iter().map(|(class, nodes)| format!("{class} with {}", count(nodes.len())));
    texts.collect::<Vec<_>>().join(", ")
}

fn as_value(seen: StatusReplies<'_>, problems: &[String]) -> Result<Value, Failure> {
    Ok(json!({
        "ok": problems.is_empty(),
        "problems": problems,
        "cluster": to_value(&seen.agent.cluster)?,
        "agent": to_value(seen.agent)?,
        "hub": seen.hub.and_then(|hub| hub.as_ref().ok()).map(to_value).transpose()?,
        "database": seen.database.as_ref().ok().map(to_value).transpose()?,
        "upgrade": seen.upgrade.map(to_value).transpose()?,
    }))
}

#[cfg(test)]
mod tests {
    use acp_base::Uid;
    use acp_wire_api::hub::Cluster;

    use super::*;

    const NOW: u64 = 1_000_000_000_000;

    fn status(contact_age_ms: Option<u64>, certificate_ms: u64) -> AgentStatus {
        AgentStatus {
            node: Uid::from_u128(1),
            name: "n1".parse().expect("a name"),
            cluster: Some(Cluster { uid: Uid::from_u128(2), name: "lab".parse().expect("a name") }),
            address: Some("10.0.0.1:9932".into()),
            certificate_until_ms: Some(NOW + certificate_ms),
            revision: 7,
            hub_contact_age_ms: contact_age_ms,
            root_key_path: String::new(),
            links: Vec::new(),
        }
    }

    fn hub(nodes: u64, online: u64) -> HubStatusResult {
        let leader = Some("n1".parse().expect("a name"));
        Ok(HubStatus { cluster: None, revision: 7, nodes, online, degraded: String::new(), leader, voters: 3 })
    }

    fn database() -> cluster::Status {
        cluster::Status {
            cluster: Uid::from_u128(2),
            node_uid: Uid::from_u128(1),
            node: "n1".parse().expect("a name"),
            epoch: "1-0a".into(),
            index: 42,
            hash: String::new(),
            objects: 3,
            slots: 4,
            watches: 5,
            store_bytes: 6,
            stalled: String::new(),
            source: "hub@n2".into(),
            contact_age_ms: Some(300),
            degraded: String::new(),
            feature_level: 1,
            anchor: 1,
            learner: None,
        }
    }

    fn found(agent: &AgentStatus, hub: Option<&HubStatusResult>) -> Vec<String> {
        problems(StatusReplies { agent, hub, database: &Ok(database()), upgrade: None }, NOW)
    }

    #[test]
    fn problems_are_reported_with_their_age() {
        let well = status(Some(1_900), 40 * 3_600_000);
        assert_eq!(found(&well, Some(&hub(3, 3))), Vec::<String>::new());
        assert_eq!(found(&well, Some(&hub(3, 1))), ["2 of 3 nodes are offline; see: acpctl node list"]);
        let lost = status(Some(65_000), 3_600_000);
        assert_eq!(
            found(&lost, Some(&Err(Failure::unavailable("no way to it")))),
            [
                "the control plane does not answer: last 1m5s ago",
                "this node's certificate is not renewed: it ends in 1h",
                "the control plane does not answer: no way to it"
            ]
        );
        let never = status(None, 40 * 3_600_000);
        assert_eq!(found(&never, Some(&hub(1, 1))), ["the control plane does not answer: not since the agent started"]);
    }

    #[test]
    fn links_are_counted_by_class() {
        let link = |name: &str, class: &str| LinkStatus {
            node: Uid::from_u128(1),
            name: name.into(),
            class: class.into(),
            is_outbound: true,
            streams: 1,
            for_ms: 1,
        };
        let many = [link("n2", "control"), link("n3", "control"), link("n3", "control"), link("n2", "calls")];
        assert_eq!((links(&many).as_str(), links(&[]).as_str()), ("calls with 1 node, control with 2 nodes", "none"));
    }

    #[test]
    fn degraded_hub_and_database_are_reported() {
        let well = status(Some(1_900), 40 * 3_600_000);
        let hub = hub(3, 3).map(|hub| HubStatus { degraded: "1 of 3 voters answers".into(), ..hub });
        let late = cluster::Status {
            degraded: "no leader".into(),
            contact_age_ms: Some(12_000),
            stalled: "kind x".into(),
            ..database()
        };
        assert_eq!(
            problems(StatusReplies { agent: &well, hub: Some(&hub), database: &Ok(late), upgrade: None }, NOW),
            [
                "nothing can be changed: 1 of 3 voters answers",
                "this node's database is stalled: kind x",
                "this node's database is degraded: no leader; last heard 12s ago"
            ]
        );
        let silent = Err(Failure::unavailable("no socket"));
        let said = problems(StatusReplies { agent: &well, hub: None, database: &silent, upgrade: None }, NOW);
        assert_eq!(said, ["the cluster database does not answer: no socket"]);
    }

    #[test]
    fn standalone_node_reports_no_problems() {
        let alone =
            AgentStatus { cluster: None, hub_contact_age_ms: None, certificate_until_ms: None, ..status(None, 0) };
        assert_eq!(found(&alone, None), Vec::<String>::new());
        let text =
            render(StatusReplies { agent: &alone, hub: None, database: &Ok(database()), upgrade: None }, &[], NOW);
        assert!(text.starts_with("Cluster:     none; to create one: acpctl cluster init"), "{text}");
        assert!(
            text.contains("Log:         epoch 1-0a, index 42") && text.contains("Source:      hub@n2, heard 0.3 s ago"),
            "{text}"
        );
        assert!(!text.contains("Upgrade:"), "{text}");
    }

    #[test]
    fn newer_feature_level_is_reported_with_the_upgrade_command() {
        let alone = AgentStatus { cluster: None, ..status(None, 0) };
        let told = |obstacles: &[&str]| {
            let obstacles = obstacles.iter().map(|obstacle| (*obstacle).to_owned()).collect();
            let plan = UpgradePlan { level: 1, to: 2, obstacles, effects: Vec::new() };
            render(
                StatusReplies { agent: &alone, hub: None, database: &Ok(database()), upgrade: Some(&plan) },
                &[],
                NOW,
            )
        };
        let text = told(&[]);
        let wanted = "Upgrade:     the programs of all nodes know feature level 2; raise it: acpctl upgrade finish\n";
        assert!(text.contains(wanted), "{text}");
        let text = told(&["node n2 runs hub with level 1"]);
        let wanted = "Upgrade:     feature level 2 is not possible yet; see: acpctl upgrade finish --plan\n";
        assert!(text.contains(wanted), "{text}");
    }
}
