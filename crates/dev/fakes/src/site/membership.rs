//! The hub and the agent: nodes, their versions, and delegations.

use acp_base::{Failure, Name};
use acp_wire_api::{
    Method as _,
    agent::{CheckDelegation, GetStatus, ListDelegations},
    daemon::GetHealth,
    hub::{Delegate, EndDelegation, ListNodes, RemoveNode},
};
use acp_wire_model::{
    Kind,
    entry::{Action, FEATURE_LEVEL},
};
use serde_json::{Value, json};

use super::{Call, Site};

/// Time for which an offline node has been away, in milliseconds.
const OFFLINE_MS: u64 = 600_000;

/// Feature level of format 2.
const OLD_LEVEL: u32 = 1;

impl Site {
    pub(super) fn answer_membership(&mut self, call: &Call) -> Result<Value, Failure> {
        match call.method.as_str() {
            GetStatus::NAME => {
                let has_other_nodes = self.state.objects(Kind::Node).any(|node| node.uid != Self::NODE);
                let cluster = has_other_nodes.then(|| json!({ "uid": Self::CLUSTER, "name": "site" }));
                Ok(json!({
                    "node": Self::NODE, "name": Self::here(), "cluster": cluster, "revision": 1, "root_key_path": "",
                    "links": [],
                }))
            }
            GetHealth::NAME => {
                let level = if self.is_old(&call.node) { OLD_LEVEL } else { FEATURE_LEVEL };
                Ok(json!({
                    "service": call.service, "version": "", "node": call.node, "pid": 1, "uptime_ms": 0, "ready": true,
                    "reason": "", "connections": 0, "calls": 0, "feature_level": level,
                }))
            }
            ListDelegations::NAME => Ok(json!({ "delegations": [] })),
            CheckDelegation::NAME => Ok(json!({ "principal": { "kind": "root" } })),
            Delegate::NAME => {
                let job = call.request::<Delegate>()?.job;
                self.delegations.insert(job);
                Ok(json!({ "job": job, "min_revision": 1 }))
            }
            EndDelegation::NAME => {
                self.delegations.remove(&call.request::<EndDelegation>()?.id);
                Ok(json!({}))
            }
            ListNodes::NAME => {
                Ok(json!({ "revision": 1, "nodes": self.presence(call.request::<ListNodes>()?.online) }))
            }
            RemoveNode::NAME => {
                let uid = self.find(Kind::Node, &call.request::<RemoveNode>()?.name)?.uid;
                self.order(Action::Delete { kind: Kind::Node, uid }).map(|()| json!({}))
            }
            _ => Err(self.unknown(call)),
        }
    }

    /// Returns the feature level that the cluster reports.
    pub(super) const fn feature_level(&self) -> u32 {
        if self.old_nodes.is_some() { OLD_LEVEL } else { FEATURE_LEVEL }
    }

    pub(super) fn is_old(&self, node: &Name) -> bool {
        self.old_nodes.as_ref().is_some_and(|old| old.contains(node))
    }

    fn presence(&self, wanted: Option<bool>) -> Vec<Value> {
        let nodes = self.state.objects(Kind::Node).map(|node| (node, !self.offline.contains(&node.name)));
        let nodes = nodes.filter(|(_node, is_online)| wanted.is_none_or(|wanted| wanted == *is_online));
        let rows = nodes.map(|(node, is_online)| {
            let member = json!({
                "uid": node.uid, "name": node.name, "address": "", "fingerprint": "", "controller": false, "joined_ms": 0,
            });
            json!({ "node": member, "online": is_online, "for_ms": (!is_online).then_some(OFFLINE_MS) })
        });
        rows.collect()
    }
}
