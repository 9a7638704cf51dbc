//! Checks that the subnets of networks on the same node do not overlap.
//!
//! This check is only for proposals, not for applying the log. A node that joins or leaves a cluster brings its
//! networks with their guests; if two of them overlap, their status reports which one is not active.

use acp_base::Uid;
use acp_wire_model::{Kind, cidr::Cidr, entry::Action, merge, network::NetworkSpec, prefix::Prefix};
use serde_json::Value;

use super::State;
use crate::{refusal::Refusal, spec::Spec};

impl State {
    /// Rejects a new or changed network whose addresses overlap with another network on a common node. Other errors in
    /// the spec are reported when the entry is applied.
    ///
    /// # Errors
    /// `FailedPrecondition` with the other network and a remedy.
    pub fn shares_no_subnet(&self, action: &Action) -> Result<(), Refusal> {
        let name = match action {
            Action::Create { name, .. } => name,
            Action::Update { uid, .. } if let Some(record) = self.get(*uid) => &record.name,
            _ => return Ok(()),
        };
        self.check_subnets(action).map_err(|refusal| self.without_foreign_names(Kind::Network, name, refusal))
    }

    fn check_subnets(&self, action: &Action) -> Result<(), Refusal> {
        let Some((uid, before, after)) = self.proposed(action) else { return Ok(()) };
        let nodes = Spec::Network(after.clone()).nodes();
        for other in self.objects(Kind::Network).filter(|other| other.uid != uid) {
            let Spec::Network(there) = &other.spec else { continue };
            let (Some((field, own, theirs)), Some(both)) = (common(&after, there), nodes.common(&other.nodes)) else {
                continue;
            };
            // If the networks already overlapped, because a node brought them into the cluster, all other fields can
            // still be changed.
            let was_so = before.is_some_and(|before| {
                let were = Spec::Network(before.clone()).nodes().common(&other.nodes);
                common(before, there) == Some((field, own, theirs)) && were.is_some_and(|were| were.covers(&both))
            });
            if !was_so {
                return Err(Refusal::precondition(format!(
                    "{field}: {own} overlaps {theirs} of {}, which is also on {both}: choose another subnet, or put \
                     the networks on different nodes with --nodes",
                    self.describe(other.uid)
                )));
            }
        }
        Ok(())
    }

    /// Returns the network that an action creates or changes: its ID, its current spec, and the new one.
    fn proposed(&self, action: &Action) -> Option<(Uid, Option<&NetworkSpec>, NetworkSpec)> {
        let (uid, before, after) = match action {
            Action::Create { kind: Kind::Network, name, uid, spec } => {
                let is_new = self.get(*uid).is_none() && self.find(Kind::Network, name.as_str()).is_none();
                (*uid, None, is_new.then(|| spec.clone())?)
            }
            Action::Update { kind: Kind::Network, uid, patch, .. } => {
                let record = self.get(*uid)?;
                let mut after = Value::clone(&record.value);
                merge(&mut after, patch);
                (*uid, Some(&record.spec), after)
            }
            _ => return None,
        };
        let Ok(Spec::Network(after)) = Spec::read(Kind::Network, &after) else { return None };
        let before = before.and_then(|spec| if let Spec::Network(spec) = spec { Some(spec) } else { None });
        Some((uid, before, after))
    }
}

/// Returns the field in which both networks have overlapping addresses, with both values.
fn common<'a>(one: &'a NetworkSpec, other: &'a NetworkSpec) -> Option<(&'static str, &'a str, &'a str)> {
    let old = one.address.as_deref().zip(other.address.as_deref()).filter(|(one, other)| {
        let subnets = one.parse::<Cidr>().ok().zip(other.parse::<Cidr>().ok());
        subnets.is_some_and(|(one, other)| one.overlaps(&other))
    });
    let new = one.address6.as_deref().zip(other.address6.as_deref()).filter(|(one, other)| {
        let subnet = |text: &str| Prefix::of_bridge6(text).ok().map(|address| address.subnet());
        subnet(one).is_some_and(|one| subnet(other) == Some(one))
    });
    let old = old.map(|(one, other)| ("address", one, other));
    old.or_else(|| new.map(|(one, other)| ("address6", one, other)))
}
