//! Fallback for `acpctl health` if no monitor answers: the problems that this node itself knows of, and the age of that
//! information.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{Failure, Name};
use acp_core_health::complaints;
use acp_wire_api::{
    Empty,
    cluster::{GetDomain, GetStatus, ListRequest, Status},
};
use acp_wire_model::{Kind, Object, object::Facet};

use crate::{output::ago, session::Session};

/// Timeout of each call to this node's database.
const LIMIT: Duration = Duration::from_secs(3);

/// Age of the last report from which a node counts as silent, in milliseconds. Its services report measurements every
/// few seconds.
const SILENT_MS: u64 = 15_000;

/// Maximum number of problems in the output. Further ones are usually consequences of the first ones.
const PROBLEMS_MAX: usize = 20;

/// Problems known to this node, the most severe first.
#[derive(Debug)]
pub(super) struct LocalProblems {
    pub(super) node: Name,
    pub(super) problems: Vec<String>,
}

/// Reads the problems from this node's own database, which answers without any other node.
pub(super) async fn ask(session: &Session, kind: Option<Kind>) -> Result<LocalProblems, Failure> {
    let cluster = session.daemon("cluster")?.deadline(LIMIT);
    let status = cluster.call::<GetStatus>(Empty {}).await?;
    let domain = cluster.call::<GetDomain>(Empty {}).await?;
    let mut objects = Vec::new();
    let request = ListRequest { kind, selectors: Vec::new(), min_index: None, local: Some(false) };
    cluster.list(request).await?.iter().for_each(|object| of_object(object, &mut objects));
    let silent = domain.peers.into_iter().filter_map(|peer| Some((peer.node, peer.silent_for_ms?)));
    let silent = silent.filter(|(_, ms)| *ms >= SILENT_MS && kind.is_none_or(|kind| kind == Kind::Node));
    let mut problems: Vec<String> = of_database(&status).into_iter().collect();
    problems.extend(silent.map(|(node, ms)| format!("node {node}: it does not report; last {}", ago(ms))));
    // Leave out problems of services that only repeat the problem of the database.
    problems.extend(objects.into_iter().filter(|told| status.degraded.is_empty() || !told.contains(&status.degraded)));
    Ok(LocalProblems { node: status.node, problems })
}

fn of_database(status: &Status) -> Option<String> {
    let heard = status.contact_age_ms.map_or_else(String::new, |ms| format!("; last heard {}", ago(ms)));
    (!status.degraded.is_empty()).then(|| format!("nothing can be changed: {}{heard}", status.degraded))
}

/// Adds the complaints of all nodes' services about an object, with their age.
fn of_object(object: &Object, problems: &mut Vec<String>) {
    let said = object.slots.iter().filter(|slot| slot.facet == Facet::Status);
    let on =
        |slot: &acp_wire_model::object::Slot| slot.reporter.split_once('@').and_then(|(_, node)| node.parse().ok());
    let nodes: BTreeSet<Name> = said.clone().filter_map(on).collect();
    for node in nodes {
        let age = said.clone().filter(|slot| on(slot).as_ref() == Some(&node)).map(|slot| slot.age_ms).min();
        let place = if object.name == node.as_str() { String::new() } else { format!(" on {node}") };
        let told = ago(age.unwrap_or_default());
        let tell = |(_service, text)| format!("{} {}{place}: {text}; said {told}", object.kind, object.name);
        problems.extend(complaints(object, &node).into_iter().map(tell));
    }
}

impl LocalProblems {
    /// Renders the output that replaces the bill.
    pub(super) fn render(&self, reason: &Failure) -> String {
        let mut text = format!("The score is not known: no monitor answers ({}).\n", reason.message);
        if self.problems.is_empty() {
            text.push_str(&format!("{} itself knows of no trouble.\n", self.node));
        } else {
            text.push_str(&format!("What {} knows locally:\n", self.node));
        }
        self.problems.iter().take(PROBLEMS_MAX).for_each(|problem| text.push_str(&format!("     x {problem}\n")));
        let more = self.problems.len().saturating_sub(PROBLEMS_MAX);
        if more > 0 {
            text.push_str(&format!("       and {more} more\n"));
        }
        text.push_str(&format!("         {}\n", self.remedy()));
        text
    }

    /// Returns the command that starts a stopped monitor. If none was stopped, returns a command that shows more
    /// details.
    fn remedy(&self) -> String {
        let mut stopped = self.problems.iter().filter(|problem| problem.contains(": was stopped"));
        let node = stopped.find_map(|problem| problem.strip_prefix("service monitor on ")?.split_once(':'));
        node.map_or_else(
            || "acpctl cluster status".to_owned(),
            |(node, _)| format!("acpctl --node {node} service start monitor"),
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn local_fallback_shows_the_age_of_each_problem() {
        let slot = |node: &str, age_ms: u64, reason: &str| json!({"reporter": format!("storage@{node}"), "facet": "status", "incarnation": 1, "sequence": 1, "age_ms": age_ms, "data": {"reason": reason}});
        let slots = [slot("n1", 60_000, "it is full"), slot("n2", 2_000, "")];
        let pool = json!({"kind": "pool", "name": "default", "uid": acp_base::Uid::from_u128(1), "version": 1, "slots": slots});
        let mut problems = vec!["node n1: it does not report; last 1m ago".to_owned()];
        of_object(&serde_json::from_value(pool).expect("a pool"), &mut problems);
        let alone = LocalProblems { node: "n2".parse().expect("a name"), problems };
        let expected = "\
The score is not known: no monitor answers (n1 did not answer).
What n2 knows locally:
     x node n1: it does not report; last 1m ago
     x pool default on n1: it is full; said 1m ago
         acpctl cluster status
";
        assert_eq!(alone.render(&Failure::unavailable("n1 did not answer")), expected);
        let problems = vec!["service monitor on n3: was stopped; said 1m ago".to_owned()];
        assert_eq!(LocalProblems { problems, ..alone }.remedy(), "acpctl --node n3 service start monitor");
    }
}
