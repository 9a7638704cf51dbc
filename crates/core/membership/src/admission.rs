//! Admission of nodes: the first node of a cluster, and nodes that join with a token.

use std::net::SocketAddr;

use acp_base::{Name, Uid};
use acp_wire_api::Scope;

use crate::{
    Digest, Key, Member, NewNode, Outcome, Rejection, RootKey, State, Token,
    limits::{KEYS_MAX, MEMBERS_MAX, NODES_MAX, SYSTEMS_MAX},
    roles, root_key_name,
    state::ClusterIdentity,
};

/// Result of simulating a join. If there are several conflicts, joining fails with the first one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Whether the node is already a member and repeats its request.
    pub again: bool,
    /// Whether the root user of the node would get an API key.
    pub root_key: bool,
    /// All conflicts, in order.
    pub obstacles: Vec<Rejection>,
}

impl State {
    /// Simulates a join without changing anything.
    ///
    /// # Errors
    /// If the token is not valid. The caller learns nothing else then.
    pub fn plan_join(&self, token: &Digest, node: &NewNode, now_ms: u64) -> Result<Plan, Rejection> {
        self.cluster()?;
        let member = self.member_again(node);
        if let Some(member) = member.filter(|member| member.token == Some(*token)) {
            return Ok(self.plan_again(member, node));
        }
        let known = self.good_token(token, now_ms)?;
        if let Some(member) = member {
            return Ok(self.plan_again(member, node));
        }
        let root_key = node.root_key.filter(|_| !known.no_root_key);
        Ok(Plan { again: false, root_key: root_key.is_some(), obstacles: self.obstacles(node, root_key) })
    }

    /// Returns the member with the ID and the key of this node, if the node has already joined.
    pub(crate) fn member_again(&self, node: &NewNode) -> Option<&Member> {
        self.members.get(&node.uid).filter(|member| member.key == node.key)
    }

    /// Returns the token with this secret, if it is valid.
    pub(crate) fn good_token(&self, token: &Digest, now_ms: u64) -> Result<&Token, Rejection> {
        let known = self.tokens.values().find(|known| known.digest == *token).ok_or(Rejection::TokenUnknown)?;
        if now_ms >= known.expires_ms {
            return Err(Rejection::TokenExpired);
        }
        if known.uses_left == 0 {
            return Err(Rejection::TokenUsedUp);
        }
        Ok(known)
    }

    /// Decrements the remaining uses of a token.
    pub(crate) fn use_token(&mut self, token: &Digest) {
        if let Some(known) = self.tokens.values_mut().find(|known| known.digest == *token) {
            known.uses_left -= 1;
        }
    }

    /// Handles a repeated join request of a member: the reply was lost, or the node was interrupted.
    pub(crate) fn plan_again(&self, member: &Member, node: &NewNode) -> Plan {
        let mut obstacles = Vec::new();
        if (&member.name, member.address) != (&node.name, node.address) {
            obstacles.push(Rejection::JoinedAs { name: member.name.clone(), address: member.address });
        }
        if member.is_witness() != node.witness.is_some() {
            obstacles.push(Rejection::WitnessRole);
        }
        let renewed = self.keys.get(&root_key_name(&member.name)).zip(node.root_key);
        if let Some((key, wanted)) = renewed
            && key.digest != wanted.digest
            && self.has_secret(&wanted.digest)
        {
            obstacles.push(Rejection::SecretTaken);
        }
        Plan { again: true, root_key: renewed.is_some(), obstacles }
    }

    pub(crate) fn obstacles(&self, node: &NewNode, root_key: Option<RootKey>) -> Vec<Rejection> {
        let gone = self.is_gone(node.uid).then_some(Rejection::Gone { uid: node.uid });
        gone.into_iter().chain(self.obstacles_ignoring_removal(node, root_key)).collect()
    }

    /// Returns all conflicts, without checking whether the node was a member before.
    pub(crate) fn obstacles_ignoring_removal(&self, node: &NewNode, root_key: Option<RootKey>) -> Vec<Rejection> {
        let mut obstacles = Vec::new();
        if !is_dialled(node.address) {
            obstacles.push(Rejection::Address { address: node.address });
        }
        if node.systems.len() > SYSTEMS_MAX {
            obstacles.push(Rejection::SystemsMany { node: node.name.clone() });
        }
        if node.witness.is_some() {
            obstacles
                .extend(node.systems.first().map(|system| Rejection::WitnessWithSystem { system: system.clone() }));
            obstacles.extend((self.voters_wanted == 1).then_some(Rejection::WitnessWithoutVote));
        }
        for (uid, member) in &self.members {
            obstacles.extend(obstacle(*uid, member, node));
        }
        if self.members.len() >= MEMBERS_MAX {
            obstacles.push(Rejection::MembersFull);
        }
        if self.members.len() + self.removed.len() >= NODES_MAX && !self.removed.contains_key(&node.uid) {
            obstacles.push(Rejection::NodesFull);
        }
        if let Some(root_key) = root_key {
            obstacles.extend(self.key_obstacle(root_key.uid, &root_key.digest));
        }
        obstacles
    }

    /// Returns the conflict of a new API key, if any. Does not check its name.
    pub(crate) fn key_obstacle(&self, uid: Uid, digest: &Digest) -> Option<Rejection> {
        if self.keys.len() >= KEYS_MAX {
            return Some(Rejection::KeysFull);
        }
        if self.has_secret(digest) {
            return Some(Rejection::SecretTaken);
        }
        self.keys.values().any(|key| key.uid == uid).then_some(Rejection::UidTaken { uid })
    }

    pub(crate) fn join(&mut self, token: &Digest, node: NewNode, now_ms: u64) -> Result<Outcome, Rejection> {
        let plan = self.plan_join(token, &node, now_ms)?;
        if let Some(obstacle) = plan.obstacles.into_iter().next() {
            return Err(obstacle);
        }
        if plan.again {
            return Ok(self.renew_root_key(&node));
        }
        self.use_token(token);
        let root_key = node.root_key.filter(|_| plan.root_key);
        self.admit(NewNode { root_key, ..node }, Some(*token), now_ms);
        Ok(Outcome::Changed)
    }

    pub(crate) fn init(&mut self, founded: ClusterIdentity, node: NewNode, now_ms: u64) -> Result<Outcome, Rejection> {
        if let Some(known) = &self.founded {
            return self.init_again(&known.name.clone(), &founded.name, node);
        }
        if !is_dialled(node.address) {
            return Err(Rejection::Address { address: node.address });
        }
        if let Some(obstacle) = node.root_key.as_ref().and_then(|key| self.key_obstacle(key.uid, &key.digest)) {
            return Err(obstacle);
        }
        self.founded = Some(founded);
        let first = node.uid;
        self.admit(node, None, now_ms);
        self.members.entry(first).and_modify(|member| member.controller = true);
        Ok(Outcome::Changed)
    }

    /// Handles a repeated request of the first node: the reply was lost, or the node was interrupted.
    fn init_again(&mut self, known: &Name, asked: &Name, node: NewNode) -> Result<Outcome, Rejection> {
        let is_first = self.founded.as_ref().is_some_and(|founded| founded.first == node.uid);
        let first = self.member_again(&node).filter(|_| is_first);
        let Some(member) = first.filter(|_| known == asked) else {
            return Err(Rejection::Founded { name: known.clone() });
        };
        if let Some(obstacle) = self.plan_again(member, &node).obstacles.into_iter().next() {
            return Err(obstacle);
        }
        Ok(self.renew_root_key(&node))
    }

    /// Adds the node to the members. The caller has checked for conflicts.
    pub(crate) fn admit(&mut self, node: NewNode, token: Option<Digest>, now_ms: u64) {
        if let Some(root_key) = node.root_key {
            let key = Key {
                uid: root_key.uid,
                digest: root_key.digest,
                owner: None,
                session: None,
                used: None,
                scope: Scope::Admin,
                projects: Vec::new(),
                mode: None,
                created_ms: now_ms,
                expires_ms: None,
            };
            self.keys.insert(root_key_name(&node.name), key);
        }
        let (name, address, key) = (node.name, node.address, node.key);
        let member = Member {
            name,
            address,
            key,
            controller: false,
            joined_ms: now_ms,
            token,
            learner: false,
            checkpoint_key: String::new(),
            parked: false,
            domain: None,
            roles: if node.witness.is_some() { roles::of_witnesses() } else { roles::of_newcomers() },
        };
        self.members.insert(node.uid, member);
        self.revision += 1;
    }

    /// Updates the secret of the root user's API key, because a node that repeats its request may have lost the old
    /// secret and created a new one. A revoked key is not restored.
    pub(crate) fn renew_root_key(&mut self, node: &NewNode) -> Outcome {
        let key = self.keys.get_mut(&root_key_name(&node.name)).zip(node.root_key);
        match key {
            Some((key, wanted)) if key.digest != wanted.digest => {
                key.digest = wanted.digest;
                self.revision += 1;
                Outcome::Changed
            }
            _ => Outcome::Unchanged,
        }
    }
}

/// Returns the conflicts between a member and a new node. If the ID is taken, nothing else is reported.
fn obstacle(uid: Uid, member: &Member, node: &NewNode) -> Vec<Rejection> {
    let by = || member.name.clone();
    if uid == node.uid {
        return vec![Rejection::IdTaken { uid, name: by() }];
    }
    let name = (member.name == node.name).then(|| Rejection::NameTaken { name: by() });
    let address = (member.address == node.address).then(|| Rejection::AddressTaken { address: node.address, by: by() });
    let key = (member.key == node.key).then(|| Rejection::KeyTaken { by: by() });
    name.into_iter().chain(address).chain(key).collect()
}

/// Whether other nodes can connect to this address: it must belong to one host and be valid on all nodes.
pub(crate) fn is_dialled(address: SocketAddr) -> bool {
    let ip = address.ip().to_canonical();
    let is_link_local = match address {
        SocketAddr::V4(_) => false,
        SocketAddr::V6(address) => address.ip().is_unicast_link_local() || address.scope_id() != 0,
    };
    address.port() != 0 && !ip.is_unspecified() && !ip.is_multicast() && !is_link_local
}
