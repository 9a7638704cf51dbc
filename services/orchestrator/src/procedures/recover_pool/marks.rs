//! Tags that record which data a pool still lacks.
//!
//! **Invariant**: they are set before the reset. Afterwards, nothing else tells a lost share from an empty one, or a lost volume
//! from a deleted one.

use acp_base::{Failure, Name, Uid};
use acp_wire_model::{
    Kind, Object,
    notes::{NOTES, Notes},
    repository::MUST_EXIST,
    share::ShareLoss,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    calls::{StepCalls, optional},
    procedures::recover::lost_shares,
};

/// Beginning of the tag of a pool that lacks detached volumes. The end of the node's ID follows, because its name can be too long.
const LOST_VOLUMES: &str = "lost-volumes";
const ID_DIGITS: usize = 8;

/// The tag of a share or a pool.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LossMark {
    pub(super) kind: Kind,
    pub(super) name: String,
    uid: Uid,
    tag: String,
    /// The node that lacks the data; empty for all nodes.
    node: String,
    /// Whether the object had the mark before this job.
    pub(super) was_set: bool,
}

impl LossMark {
    /// Returns the mark of a share whose files are lost on one node, or on all. The restore of the share removes it.
    pub(super) fn of_share(share: &Object, node: Option<&Name>) -> Self {
        let mark = Self::new(share, MUST_EXIST.to_owned(), node.map(Name::to_string).unwrap_or_default());
        Self { was_set: node.map_or(mark.was_set, |node| is_lost_on(share, node)), ..mark }
    }

    /// Returns the mark of a pool that may lack detached volumes of a node.
    pub(super) fn of_volumes(pool: &Object, node: &Object) -> Self {
        Self::new(pool, format!("{LOST_VOLUMES}-{}", node.uid.tail(ID_DIGITS)), node.name.clone())
    }

    fn new(object: &Object, tag: String, node: String) -> Self {
        let was_set = Notes::of(&object.spec).tags.0.keys().any(|name| name.as_str() == tag);
        Self { kind: object.kind, name: object.name.clone(), uid: object.uid, tag, node, was_set }
    }

    pub(super) async fn set(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        match self.node_of_share() {
            Some(node) => optional(lost_shares::mark(calls, &self.uid.to_string(), Some(&node)).await).map(drop),
            None => self.write(calls, Some(self.node.as_str())).await,
        }
    }

    pub(super) async fn remove(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let Some(node) = self.node_of_share() else { return self.write(calls, None).await };
        optional(lost_shares::change(calls, &self.uid.to_string(), |loss| loss.without(&node)).await).map(drop)
    }

    /// Returns the node of a mark that shares its tag with the marks of other nodes.
    fn node_of_share(&self) -> Option<Name> {
        self.node.parse().ok().filter(|_node| self.kind == Kind::Share)
    }

    async fn write(&self, calls: &StepCalls<'_>, value: Option<&str>) -> Result<(), Failure> {
        let patch = json!({ NOTES: { "tags": { self.tag.as_str(): value } } });
        optional(calls.acp.objects().change(self.kind, self.uid, patch, None).await).map(drop)
    }
}

/// Returns whether a share is marked as lost on a node.
pub(super) fn is_lost_on(share: &Object, node: &Name) -> bool {
    ShareLoss::of(&share.spec).includes(node)
}
