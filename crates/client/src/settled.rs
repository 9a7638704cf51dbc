//! Waits until the nodes have applied a declared object.

use std::{collections::BTreeMap, time::Duration};

use acp_base::{Change, Code, Failure, Name, Uid, by_reason, listed};
use acp_wire_api::{
    hub::NodeFilter,
    routing::{Placement, placement},
};
use acp_wire_model::{Kind, Object, Slot, object::Facet};
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use crate::{ObjectNews, Objects};

/// A node that has not applied an object, or has a problem with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingNode {
    /// Name of the node.
    pub node: Name,
    /// Reason, as a sentence.
    pub reason: String,
    /// Whether the node is offline. It applies the object when it is back.
    pub is_away: bool,
}

/// A declared object after its nodes have applied it.
#[derive(Clone, Debug, PartialEq)]
pub struct AppliedObject {
    /// The object, with the status from its nodes.
    pub object: Object,
    /// Offline nodes, which were not waited for.
    pub away: Vec<PendingNode>,
}

/// Maximum number of nodes that a message names.
const NAMED_MAX: usize = 5;

/// Formats the reasons of nodes for a message: only the first nodes, grouped by reason.
pub fn in_words(nodes: &[PendingNode]) -> String {
    let said = nodes.iter().take(NAMED_MAX).map(|one| (&one.node, &one.reason));
    let named = by_reason(said).into_iter().map(|(names, reason)| format!("{}: {reason}", listed(&names, NAMED_MAX)));
    let more = nodes.len().saturating_sub(NAMED_MAX);
    let more = (more > 0).then(|| format!("{more} more"));
    named.chain(more).collect::<Vec<_>>().join("; ")
}

impl Objects<'_> {
    /// Waits until each node of a declared object has applied this version of its spec. The object stays declared even
    /// if nodes report problems, because the change cannot be reverted on all nodes at once.
    ///
    /// # Errors
    /// `FailedPrecondition` with the reasons of the nodes that report a problem or have not reported in time; any error
    /// that prevents this node from getting their status. `changed` is always `Partial`.
    pub async fn settled(self, kind: Kind, uid: Uid, version: u64, within: Duration) -> Result<AppliedObject, Failure> {
        let unknown = |failure: Failure| {
            failure.context("the change was saved, but its status is unknown").changed(Change::Partial)
        };
        let (object, unsettled) = self.wait_for_reports(kind, uid, version, within).await.map_err(unknown)?;
        let (away, troubled): (Vec<_>, Vec<_>) = unsettled.into_iter().partition(|node| node.is_away);
        if troubled.is_empty() {
            return Ok(AppliedObject { object, away });
        }
        let (name, words, remedy) = (&object.name, in_words(&troubled), remedy(&object, version));
        let text = format!(
            "{kind} {name} was saved, but some nodes could not apply it: {words}; fix the problem, and these nodes \
             apply it automatically, or {remedy}"
        );
        Err(Failure::precondition(text).changed(Change::Partial))
    }

    /// Returns the object and its unsettled nodes, as soon as all nodes have reported or the time limit has passed.
    async fn wait_for_reports(
        self,
        kind: Kind,
        uid: Uid,
        version: u64,
        within: Duration,
    ) -> Result<(Object, Vec<PendingNode>), Failure> {
        let until = Instant::now() + within;
        let owner = kind.owner().ok_or_else(|| Failure::invalid(format!("{kind} objects cannot be declared")))?;
        // No service reports that it has applied the specs of these kinds.
        let nodes = match kind {
            Kind::Node
            | Kind::Element
            | Kind::Upgrade
            | Kind::Window
            | Kind::Manifest
            | Kind::Project
            | Kind::Proposal
            | Kind::Stack
            | Kind::Registry
            | Kind::TemplateList
            | Kind::Issuer
            | Kind::Certificate => BTreeMap::new(),
            _ => self.online(owner).await?,
        };
        let mut watch = self.watch_one(kind, uid);
        let mut newest = None;
        loop {
            if let Some(object) = newest.take() {
                match pending_nodes(&object, owner, version, &nodes) {
                    Ok(unsettled) => return Ok((object, unsettled)),
                    Err(_not_yet) => newest = Some(object),
                }
            }
            match timeout_at(until, watch.next()).await {
                Err(_elapsed) => {
                    let object = newest
                        .ok_or_else(|| Failure::new(Code::DeadlineExceeded, "no node has reported its status"))?;
                    let unsettled = pending_nodes(&object, owner, version, &nodes).unwrap_or_else(|late| late);
                    return Ok((object, unsettled));
                }
                Ok(Err(failure)) => return Err(failure),
                Ok(Ok(ObjectNews::Lost(_))) => {}
                Ok(Ok(ObjectNews::Events(events, _cursor))) => {
                    let mut objects = events.into_iter().filter_map(|event| event.object);
                    newest = objects.rfind(|object| object.uid == uid).or(newest);
                }
            }
        }
    }

    /// Lists the nodes whose reports about this service's objects are relevant, each with a flag whether it is online.
    /// Nodes whose roles exclude the service are left out, because they never report.
    async fn online(self, owner: &str) -> Result<BTreeMap<Name, bool>, Failure> {
        let all = self.list(Kind::Node, Vec::new()).await?;
        // A witness that is offline has nothing to apply later.
        let all =
            all.into_iter().filter(|node| !node.runtime.is_witness || placement(owner) == Some(Placement::Single));
        let names: Vec<Name> = all.filter_map(|node| node.name.parse().ok()).collect();
        if names.len() < 2 {
            return Ok(names.into_iter().map(|name| (name, true)).collect());
        }
        let online = NodeFilter { online: Some(true), ..NodeFilter::default() };
        let running = NodeFilter { service: owner.parse().ok(), ..online.clone() };
        let [online, running] = [
            self.connection.nodes().presence(online).await?.nodes,
            self.connection.nodes().presence(running).await?.nodes,
        ];
        let is_there = |name: &Name| running.iter().any(|node| node.node.name == *name);
        let is_online = |name: &Name| online.iter().any(|node| node.node.name == *name);
        let is_asked =
            |name: &Name| is_there(name) || (placement(owner) != Some(Placement::Single) && !is_online(name));
        let names = names.into_iter().filter(|name| is_asked(name));
        Ok(names.map(|name| (name.clone(), is_there(&name))).collect())
    }
}

/// Returns the command that fixes the problem: restrict the object to the nodes where it works, if its kind has `nodes`
/// and there are few of them. For a pool that works on no node, suggest to delete it, because a pool cannot be changed
/// to another location.
fn remedy(object: &Object, version: u64) -> String {
    let is_in_effect = |slot: &&Slot| {
        let is_done = slot.data["observed"].as_u64() >= Some(version);
        slot.facet == Facet::Status && is_done && slot.data["reason"].as_str().is_none_or(str::is_empty)
    };
    let nodes = object.slots.iter().filter(is_in_effect).filter_map(|slot| Some(slot.reporter.split_once('@')?.1));
    let (nodes, mut spec, Object { kind, name, .. }) = (nodes.collect::<Vec<_>>(), object.spec.clone(), object);
    if *kind == Kind::Pool && nodes.is_empty() {
        return format!("delete it: acpctl pool delete {name}");
    }
    spec["nodes"] = json!(nodes);
    let is_said = (1..=NAMED_MAX).contains(&nodes.len()) && kind.reads(&spec).is_ok();
    let settings = if is_said { format!(" --nodes {}", nodes.join(",")) } else { " ...".to_owned() };
    format!("change it: acpctl {kind} set {name}{settings}")
}

/// Returns the nodes with a problem. Returns them as an error while an online node has not applied the version yet.
fn pending_nodes(
    object: &Object,
    owner: &str,
    version: u64,
    nodes: &BTreeMap<Name, bool>,
) -> Result<Vec<PendingNode>, Vec<PendingNode>> {
    let (on, at) = (object.spec["nodes"].as_array(), object.spec["node"].as_str());
    let is_on = |name: &Name| {
        on.is_none_or(|on| on.iter().any(|node| node == name.as_str())) && at.is_none_or(|at| at == name.as_str())
    };
    let (mut unsettled, mut is_done) = (Vec::new(), object.version >= version);
    for (node, is_there) in nodes.iter().filter(|(node, _)| is_on(node)) {
        let reporter = format!("{owner}@{node}");
        let said = object.slots.iter().find(|slot| slot.facet == Facet::Status && slot.reporter == reporter);
        let observed = said.and_then(|slot| slot.data["observed"].as_u64()).unwrap_or(0);
        // The `reason` of a system may describe a crash of its guest, and that of a schedule how many snapshots it can
        // keep, which does not mean that the spec was not applied.
        let reason = said.filter(|_| object.kind != Kind::Schedule);
        let reason = reason.and_then(|slot| slot.data.get("problem").or_else(|| slot.data.get("reason"))?.as_str());
        let reason = reason.unwrap_or_default();
        let reason = match (is_there, observed >= version) {
            (false, _) => "it is offline and applies the change when it is back",
            (true, true) if reason.is_empty() => continue,
            (true, true) => reason,
            (true, false) => {
                is_done = false;
                if reason.is_empty() { "it has not confirmed the change" } else { reason }
            }
        };
        unsettled.push(PendingNode { node: node.clone(), reason: reason.to_owned(), is_away: !is_there });
    }
    if is_done { Ok(unsettled) } else { Err(unsettled) }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn name(text: &str) -> Name {
        text.parse().expect("a name")
    }

    fn slot(node: &str, data: Value) -> Slot {
        let reporter = format!("network@{node}");
        Slot { reporter, facet: Facet::Status, incarnation: 1, sequence: 1, age_ms: 0, data }
    }

    #[test]
    fn nodes_with_the_same_reason_are_grouped() {
        let say = |node, reason: &str| PendingNode { node: name(node), reason: reason.to_owned(), is_away: false };
        let all = [say("n1", "no /srv"), say("n2", "full"), say("n3", "no /srv")];
        assert_eq!(in_words(&all), "n1, n3: no /srv; n2: full");
    }

    #[test]
    fn settling_waits_for_every_online_node() {
        let nodes = BTreeMap::from([(name("n1"), true), (name("n2"), true), (name("n3"), false)]);
        let mut object = Object {
            kind: Kind::Network,
            name: "lan".into(),
            uid: Uid::from_u128(1),
            version: 7,
            spec: json!({"address": "10.0.0.1/24"}),
            runtime: Default::default(),
            slots: vec![slot("n1", json!({"observed": 7})), slot("n2", json!({"observed": 5, "reason": "starting"}))],
        };
        let said = |object: &Object| pending_nodes(object, "network", 7, &nodes);
        let words =
            |all: &[PendingNode]| all.iter().map(|one| format!("{}: {}", one.node, one.reason)).collect::<Vec<_>>();
        let away = "n3: it is offline and applies the change when it is back";
        assert_eq!(words(&said(&object).expect_err("n2 works on it")), ["n2: starting", away]);
        object.slots[1] = slot("n2", json!({"observed": 7, "reason": "link eth1 does not exist"}));
        assert_eq!(words(&said(&object).expect("all have spoken")), ["n2: link eth1 does not exist", away]);
        assert_eq!(remedy(&object, 7), "change it: acpctl network set lan --nodes n1");
        assert_eq!(remedy(&object, 8), "change it: acpctl network set lan ...");
        object.spec = json!({"nodes": ["n1"]});
        assert_eq!(said(&object), Ok(vec![]));
        assert!(pending_nodes(&object, "network", 8, &nodes).is_err(), "this is an older version");
        (object.kind, object.spec) = (Kind::Schedule, json!({"systems": ["db"]}));
        assert_eq!(words(&said(&object).expect("all have spoken")), [away], "a schedule that keeps fewer is applied");
    }
}
