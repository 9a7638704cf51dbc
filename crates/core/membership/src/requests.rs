//! Join requests of nodes without a token, and the return of former members.
//!
//! Anyone can send a join request, so their number and lifetime are limited. An operator compares the fingerprint of
//! the key before approving a request.
//!
//! **Invariant**: a node can only return with its old ID if an operator has agreed, by creating a token or approving a
//! request. As long as one of its old certificates may be valid, it also needs its old key.

use acp_base::Uid;

use crate::{
    Digest, NewNode, Outcome, Rejection, Request, RootKey, State,
    admission::Plan,
    apply::within,
    limits::{REQUEST_WAIT_MAX_MS, REQUESTS_MAX},
};

impl State {
    /// Simulates a join request without changing anything. There are no conflicts for a member that repeats its
    /// request.
    pub fn plan_ask(&self, node: &NewNode) -> Plan {
        match self.member_again(node) {
            Some(member) => self.plan_again(member, node),
            None => {
                let obstacles = self.obstacles_on_join(node, node.root_key);
                Plan { again: false, root_key: node.root_key.is_some(), obstacles }
            }
        }
    }

    pub(crate) fn ask(&mut self, request: Uid, node: NewNode, wait: u64, now_ms: u64) -> Result<Outcome, Rejection> {
        self.cluster()?;
        within("wait_ms", wait, REQUEST_WAIT_MAX_MS)?;
        let plan = self.plan_ask(&node);
        if let Some(obstacle) = plan.obstacles.into_iter().next() {
            return Err(obstacle);
        }
        if plan.again {
            return Ok(Outcome::Unchanged);
        }
        let until_ms = now_ms.saturating_add(wait);
        if let Some(known) = self.requests.values_mut().find(|known| is_same(&known.node, &node)) {
            known.node = node;
            known.until_ms = until_ms;
            return Ok(Outcome::Changed);
        }
        if self.requests.contains_key(&request) {
            return Err(Rejection::UidTaken { uid: request });
        }
        if self.requests.values().filter(|known| now_ms < known.until_ms).count() >= REQUESTS_MAX {
            return Err(Rejection::RequestsFull);
        }
        self.requests.retain(|_, known| now_ms < known.until_ms);
        self.requests.insert(request, Request { node, requested_ms: now_ms, until_ms });
        Ok(Outcome::Changed)
    }

    /// Returns the node of a pending join request.
    ///
    /// # Errors
    /// If there is no such request.
    pub fn asked(&self, request: Uid, now_ms: u64) -> Result<&NewNode, Rejection> {
        self.cluster()?;
        let waiting = self.requests.get(&request).filter(|known| now_ms < known.until_ms);
        waiting.map(|known| &known.node).ok_or(Rejection::NoRequest { uid: request })
    }

    pub(crate) fn approve(&mut self, request: Uid, now_ms: u64) -> Result<Outcome, Rejection> {
        let node = self.asked(request, now_ms)?.clone();
        let plan = self.plan_ask(&node);
        if let Some(obstacle) = plan.obstacles.into_iter().next() {
            return Err(obstacle);
        }
        self.requests.remove(&request);
        if !plan.again {
            self.take_back(node.uid);
            self.admit(node, None, now_ms);
        }
        Ok(Outcome::Changed)
    }

    pub(crate) fn reject(&mut self, request: Uid, now_ms: u64) -> Result<Outcome, Rejection> {
        self.asked(request, now_ms)?;
        self.requests.remove(&request);
        Ok(Outcome::Changed)
    }

    /// Simulates the return of a former member without changing anything.
    ///
    /// # Errors
    /// If the token is not valid. The caller learns nothing else then.
    pub fn plan_rejoin(&self, token: &Digest, node: &NewNode, now_ms: u64) -> Result<Plan, Rejection> {
        if !self.is_gone(node.uid) {
            return self.plan_join(token, node, now_ms);
        }
        self.cluster()?;
        let known = self.good_token(token, now_ms)?;
        let root_key = node.root_key.filter(|_| !known.no_root_key);
        Ok(Plan { again: false, root_key: root_key.is_some(), obstacles: self.obstacles_on_join(node, root_key) })
    }

    /// Returns the conflicts of a node that joins for the first time or returns.
    fn obstacles_on_join(&self, node: &NewNode, root_key: Option<RootKey>) -> Vec<Rejection> {
        let is_other = self.removed.get(&node.uid).is_some_and(|removed| removed.key != Some(node.key));
        let key = is_other.then_some(Rejection::OtherKey { uid: node.uid });
        key.into_iter().chain(self.obstacles_ignoring_removal(node, root_key)).collect()
    }

    /// Removes a node from the lists of former members.
    fn take_back(&mut self, node: Uid) {
        self.removed.remove(&node);
        self.retired.retain(|gone| *gone != node);
    }

    pub(crate) fn rejoin(&mut self, token: &Digest, node: NewNode, now_ms: u64) -> Result<Outcome, Rejection> {
        if !self.is_gone(node.uid) {
            return self.join(token, node, now_ms);
        }
        let plan = self.plan_rejoin(token, &node, now_ms)?;
        if let Some(obstacle) = plan.obstacles.into_iter().next() {
            return Err(obstacle);
        }
        self.use_token(token);
        self.take_back(node.uid);
        let root_key = node.root_key.filter(|_| plan.root_key);
        self.admit(NewNode { root_key, ..node }, Some(*token), now_ms);
        Ok(Outcome::Changed)
    }
}

/// Whether both requests come from the same node.
fn is_same(one: &NewNode, other: &NewNode) -> bool {
    (one.uid, one.key) == (other.uid, other.key)
}
