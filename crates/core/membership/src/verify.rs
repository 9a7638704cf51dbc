//! Consistency checks of the state.

use std::collections::BTreeSet;

use acp_wire_api::Scope;

use crate::{State, limits, members::is_key, roles, root_key_name};

/// Error: the state is inconsistent, because of corruption or a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Inconsistency(&'static str);

impl State {
    /// Checks all invariants.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn verify(&self) -> Result<(), Inconsistency> {
        let members = || self.members.values();
        let checks = [
            (self.founded.is_some() || self.has_only_keys(), "there is no cluster, but there is data other than keys"),
            (
                self.founded.is_none() || self.controllers().any(|(_, member)| !member.learner),
                "no member is a controller",
            ),
            (unique(members().map(|member| &member.name)), "two members have the same name"),
            (unique(members().map(|member| member.address)), "two members have the same address"),
            (unique(members().map(|member| member.key)), "two members have the same public key"),
            (!self.members.keys().any(|uid| self.is_gone(*uid)), "a member is also listed as removed"),
            (!self.removed.keys().any(|uid| self.retired.contains(uid)), "a node is listed as removed twice"),
            (unique(self.retired.iter()), "a node is listed as removed twice"),
            (unique(self.keys.values().map(|key| key.uid)), "two keys have the same ID"),
            (unique(self.secrets()), "two keys or tokens have the same secret"),
            (self.keys.values().all(|key| key.scope != Scope::Internal), "a key has the scope internal"),
            (self.has_owners(), "the key of a root user belongs to no member"),
            (self.has_keys(), "a checkpoint key is invalid, or belongs to no controller"),
            (self.has_roles(), "a member has a role that does not exist"),
            ([1, 3, 5].contains(&self.voters_wanted), "the number of voters is not valid"),
            (self.is_bounded(), "a list is longer than its maximum"),
        ];
        match checks.into_iter().find(|(holds, _)| !holds) {
            Some((_, what)) => Err(Inconsistency(what)),
            None => Ok(()),
        }
    }

    fn has_only_keys(&self) -> bool {
        let Self { keys, changes, .. } = self.clone();
        *self == Self { keys, changes, ..Self::default() }
    }

    fn secrets(&self) -> impl Iterator<Item = crate::Digest> {
        let tokens = self.tokens.values().map(|token| token.digest);
        tokens.chain(self.keys.values().map(|key| key.digest))
    }

    /// Whether the root API key of each node belongs to a member.
    fn has_owners(&self) -> bool {
        let owners: BTreeSet<_> = self.members.values().map(|member| root_key_name(&member.name)).collect();
        self.keys.keys().all(|name| !name.contains('@') || owners.contains(name))
    }

    fn has_keys(&self) -> bool {
        let keys = || self.members.values().filter(|member| !member.checkpoint_key.is_empty());
        keys().all(|member| member.controller && is_key(&member.checkpoint_key))
    }

    fn has_roles(&self) -> bool {
        let is_known =
            |role: &acp_base::Name| self.roles.contains_key(role) || role.as_str() == acp_wire_api::hub::WITNESS;
        self.members.values().flat_map(|member| &member.roles).all(is_known)
    }

    fn is_bounded(&self) -> bool {
        self.members.len() <= limits::MEMBERS_MAX
            && self.members.len() + self.removed.len() <= limits::NODES_MAX
            && self.retired.len() <= limits::RETIRED_MAX
            && self.keys.len() <= limits::KEYS_MAX
            && self.tokens.len() <= limits::TOKENS_MAX
            && self.requests.len() <= limits::REQUESTS_MAX
            && self.requests.values().all(|request| request.node.systems.len() <= limits::SYSTEMS_MAX)
            && self.roles.len() <= limits::ROLES_MAX
            && self.roles.values().all(roles::Role::is_bounded)
    }
}

fn unique<T: Ord>(values: impl Iterator<Item = T>) -> bool {
    let mut seen = BTreeSet::new();
    values.into_iter().all(|value| seen.insert(value))
}
