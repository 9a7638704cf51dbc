//! Decides and applies commands.

use acp_base::{Name, Uid};
use acp_wire_api::{Scope, hub::KEY_USE_PERIOD_MS};

use crate::{
    Command, Digest, Key, NewKey, NewToken, Outcome, Rejection, State,
    limits::{
        CERTIFICATE_LIFETIME_MAX_MS, CLOCK_SLACK_MS, FORMER_KEY_MS, KEY_LIFETIME_MAX_MS, KEYS_MAX, KEYS_RESERVED,
        RETIRED_MAX, TOKEN_LIFETIME_MAX_MS, TOKEN_USES_MAX, TOKENS_MAX, USER_KEYS_MAX,
    },
    root_key_name,
    state::{ClusterIdentity, RemovedNode, Token},
};

/// End of the name that a key gets when it is replaced.
const FORMER: &str = "~old";

impl State {
    /// Applies a command. `now_ms` is the time in milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// The first conflict. Nothing was changed then.
    pub fn apply(&mut self, command: Command, now_ms: u64) -> Result<Outcome, Rejection> {
        let outcome = self.decide(command, now_ms)?;
        self.changes += u64::from(outcome == Outcome::Changed);
        Ok(outcome)
    }

    fn decide(&mut self, command: Command, now_ms: u64) -> Result<Outcome, Rejection> {
        match command {
            Command::Init { cluster, name, authority, node } => {
                self.init(ClusterIdentity { uid: cluster, name, authority, first: node.uid }, node, now_ms)
            }
            Command::Join { token, node } => self.join(&token, node, now_ms),
            Command::Ask { request, node, wait_ms } => self.ask(request, node, wait_ms, now_ms),
            Command::Approve { request } => self.approve(request, now_ms),
            Command::Reject { request } => self.reject(request, now_ms),
            Command::Rejoin { token, node } => self.rejoin(&token, node, now_ms),
            Command::Rename { node, to } => self.rename(node, to),
            Command::Readdress { node, address } => self.readdress(node, address),
            Command::AssignDomain { node, domain } => self.assign_domain(node, domain),
            Command::Park { node } => self.park(node, true),
            Command::Unpark { node } => self.park(node, false),
            Command::SetController { node, checkpoint_key } => self.set_controller(node, checkpoint_key),
            Command::SetLearner { node, is_learner } => self.set_learner(node, is_learner),
            Command::SetVoters { max_voters } => self.set_voters(max_voters),
            Command::SetRole { name, units, nodes, requires, bootstrap } => {
                self.set_role(name, nodes, [units, requires, bootstrap])
            }
            Command::Leave { node } => self.leave(node, now_ms),
            Command::Remove { name } => self.remove(name, now_ms),
            Command::CreateToken(token) => self.create_token(&token, now_ms),
            Command::RevokeToken { uid } => self.revoke_token(uid),
            Command::CreateKey(key) => self.create_key(key, now_ms),
            Command::RotateKey { name, uid, digest, session } => self.rotate_key(name, (uid, digest), session, now_ms),
            Command::UseKey { name, from } => {
                let key = self
                    .keys
                    .get_mut(&name)
                    .filter(|key| key.used.as_ref().is_none_or(|(at_ms, _from)| at_ms + KEY_USE_PERIOD_MS <= now_ms));
                Ok(key.map_or(Outcome::Unchanged, |key| {
                    key.used = Some((now_ms, from));
                    Outcome::Changed
                }))
            }
            Command::RevokeKey { name } => self.revoke_key(name),
            Command::Delegate { delegation } => self.delegate(delegation, now_ms),
            Command::EndDelegation { job } => Ok(self.end_delegations(|delegation| delegation.job == job)),
            Command::Prune => Ok(self.prune(now_ms)),
        }
    }

    fn leave(&mut self, node: Uid, now_ms: u64) -> Result<Outcome, Rejection> {
        self.cluster()?;
        if self.is_gone(node) {
            return Ok(Outcome::Unchanged);
        }
        let member = self.members.get(&node).ok_or(Rejection::NoMemberOfId { uid: node })?;
        self.take_out(node, member.name.clone(), now_ms)
    }

    fn remove(&mut self, name: Name, now_ms: u64) -> Result<Outcome, Rejection> {
        self.cluster()?;
        let node = self.member_named(&name)?;
        self.take_out(node, name, now_ms)
    }

    /// Removes a member and the API key of its root user.
    fn take_out(&mut self, node: Uid, name: Name, now_ms: u64) -> Result<Outcome, Rejection> {
        self.spare(node)?;
        let key = self.members.remove(&node).map(|member| member.key);
        self.keys.remove(&root_key_name(&name));
        self.delegations.retain(|_job, delegation| delegation.node != node);
        let until_ms = now_ms.saturating_add(CERTIFICATE_LIFETIME_MAX_MS + CLOCK_SLACK_MS);
        self.removed.insert(node, RemovedNode { name, until_ms, key });
        self.revision += 1;
        Ok(Outcome::Changed)
    }

    fn create_token(&mut self, new: &NewToken, now_ms: u64) -> Result<Outcome, Rejection> {
        self.cluster()?;
        within("lifetime_ms", new.lifetime_ms, TOKEN_LIFETIME_MAX_MS)?;
        within("uses", u64::from(new.uses), u64::from(TOKEN_USES_MAX))?;
        if self.tokens.contains_key(&new.uid) {
            return Err(Rejection::UidTaken { uid: new.uid });
        }
        if self.has_secret(&new.digest) {
            return Err(Rejection::SecretTaken);
        }
        if self.tokens.values().filter(|token| token.counts(now_ms)).count() >= TOKENS_MAX {
            return Err(Rejection::TokensFull);
        }
        if self.tokens.len() >= TOKENS_MAX {
            // Expired tokens are kept as long as there is room, to give a better error message to nodes that use them.
            self.tokens.retain(|_, token| token.counts(now_ms));
        }
        let token = Token {
            digest: new.digest,
            created_ms: now_ms,
            expires_ms: now_ms.saturating_add(new.lifetime_ms),
            uses_left: new.uses,
            no_root_key: new.no_root_key,
        };
        self.tokens.insert(new.uid, token);
        Ok(Outcome::Changed)
    }

    fn revoke_token(&mut self, uid: Uid) -> Result<Outcome, Rejection> {
        self.cluster()?;
        self.tokens.remove(&uid).map(|_token| Outcome::Changed).ok_or(Rejection::NoToken { uid })
    }

    fn create_key(&mut self, new: NewKey, now_ms: u64) -> Result<Outcome, Rejection> {
        if new.scope == Scope::Internal {
            return Err(Rejection::ScopeInternal);
        }
        if let Some(lifetime_ms) = new.lifetime_ms {
            within("lifetime_ms", lifetime_ms, KEY_LIFETIME_MAX_MS)?;
        }
        if self.keys.contains_key(new.name.as_str()) {
            return Err(Rejection::KeyNameTaken { name: new.name });
        }
        if let Some(obstacle) = self.key_obstacle(new.uid, &new.digest) {
            return Err(obstacle);
        }
        self.has_room_for(new.owner)?;
        let key = Key {
            session: new.session,
            used: None,
            uid: new.uid,
            digest: new.digest,
            scope: new.scope,
            created_ms: now_ms,
            expires_ms: new.lifetime_ms.map(|lifetime_ms| now_ms.saturating_add(lifetime_ms)),
            owner: new.owner,
            projects: new.projects,
            mode: new.mode,
        };
        self.keys.insert(new.name.to_string(), key);
        self.directory_changed();
        Ok(Outcome::Changed)
    }

    /// Checks the limits of a user, so that nobody can use up the keys of the others.
    fn has_room_for(&self, owner: Option<Uid>) -> Result<(), Rejection> {
        match self.keys.values().filter(|key| key.owner == owner).count() {
            _ if owner.is_none() => Ok(()),
            USER_KEYS_MAX.. => Err(Rejection::UserKeysFull),
            _ if self.keys.len() + KEYS_RESERVED >= KEYS_MAX => Err(Rejection::KeysFull),
            _ => Ok(()),
        }
    }

    fn rotate_key(
        &mut self,
        name: String,
        (uid, digest): (Uid, Digest),
        session: Option<Uid>,
        now_ms: u64,
    ) -> Result<Outcome, Rejection> {
        let Some(mut old) = self.keys.get(&name).filter(|_| name.parse::<Name>().is_ok()).cloned() else {
            return Err(Rejection::NoKey { name });
        };
        self.key_obstacle(uid, &digest).map_or(Ok(()), Err)?;
        let former = format!("{name}{FORMER}");
        if !self.keys.contains_key(&former) {
            self.has_room_for(old.owner)?;
        }
        let expires_ms = old.expires_ms.map(|end_ms| now_ms.saturating_add(end_ms.saturating_sub(old.created_ms)));
        self.keys.insert(name, Key { uid, digest, created_ms: now_ms, expires_ms, session, used: None, ..old.clone() });
        old.expires_ms = Some(old.expires_ms.unwrap_or(u64::MAX).min(now_ms + FORMER_KEY_MS));
        self.keys.insert(former, old);
        self.directory_changed();
        Ok(Outcome::Changed)
    }

    fn revoke_key(&mut self, name: String) -> Result<Outcome, Rejection> {
        let Some(key) = self.keys.remove(&name) else { return Err(Rejection::NoKey { name }) };
        let former = format!("{name}{FORMER}");
        self.keys.retain(|other, old| *other != former || old.owner != key.owner);
        self.directory_changed();
        Ok(Outcome::Changed)
    }

    fn prune(&mut self, now_ms: u64) -> Outcome {
        let (tokens, keys, removed) = (self.tokens.len(), self.keys.len(), self.removed.len());
        let requests = self.requests.len();
        self.requests.retain(|_, request| now_ms < request.until_ms);
        self.tokens.retain(|_, token| now_ms < token.expires_ms);
        self.keys.retain(|_, key| key.shown_until_ms().is_none_or(|until_ms| now_ms < until_ms));
        let ended: Vec<Uid> =
            self.removed.iter().filter(|(_, removed)| removed.until_ms <= now_ms).map(|(uid, _)| *uid).collect();
        for node in ended {
            self.removed.remove(&node);
            self.retired.push_back(node);
        }
        while self.retired.len() > RETIRED_MAX {
            self.retired.pop_front();
        }
        let directory = (keys, removed) != (self.keys.len(), self.removed.len());
        if directory {
            self.directory_changed();
        }
        let aside = (tokens, requests) != (self.tokens.len(), self.requests.len());
        let delegations = self.end_delegations(|delegation| delegation.expires_ms <= now_ms);
        if directory || aside || delegations == Outcome::Changed { Outcome::Changed } else { Outcome::Unchanged }
    }
}

pub(crate) fn within(what: &'static str, given: u64, max: u64) -> Result<(), Rejection> {
    if (1..=max).contains(&given) { Ok(()) } else { Err(Rejection::Range { what, given, max }) }
}
