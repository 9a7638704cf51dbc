//! Verdicts: the standing of members, as recorded in the log.
//!
//! The leader decides on verdicts, and only the leader knows whether they are up to date. That is not part of this
//! module.
//!
//! **Invariant**: each change is recorded once. An entry that repeats the recorded standing is rejected, even if it
//! comes from another leader.

use acp_base::{Code, Uid};
use acp_wire_model::entry::NodeVerdict;

use super::{EntryEffects, State};
use crate::{admit, refusal::Refusal};

impl State {
    /// Returns the recorded standing of a member. A member without a verdict is online.
    pub fn verdict(&self, node: Uid) -> NodeVerdict {
        self.header.verdicts.get(&node).copied().unwrap_or(NodeVerdict::Online)
    }

    pub(super) fn judge(&mut self, node: Uid, standing: NodeVerdict, evidence: &str) -> Result<EntryEffects, Refusal> {
        admit::text("evidence", evidence)?;
        if !self.header.members.members().contains_key(&node) {
            return Err(Refusal::new(Code::NotFound, format!("there is no member with the uid {node}")));
        }
        if self.verdict(node) == standing {
            let (name, word) = (self.describe(node), standing.word());
            return Err(Refusal::new(Code::Conflict, format!("{name} is already recorded as {word}")));
        }
        match standing {
            NodeVerdict::Online => self.header.verdicts.remove(&node),
            other => self.header.verdicts.insert(node, other),
        };
        Ok(EntryEffects::none())
    }

    /// Checks that all verdicts concern members, and that `online` is not stored explicitly.
    pub(super) fn verdicts_are_on_members(&self) -> Result<(), String> {
        let is_off = |(node, standing): &(&Uid, &NodeVerdict)| {
            **standing == NodeVerdict::Online || !self.header.members.members().contains_key(node)
        };
        match self.header.verdicts.iter().find(is_off) {
            None => Ok(()),
            Some((node, standing)) => {
                Err(format!("the verdict {} about {node} is not about a member", standing.word()))
            }
        }
    }
}
