//! Determines the caller of a connection, and how long its permissions last.
//!
//! **Invariant**: this never relies on another node. API keys and users are looked up in this node's own directory, and
//! nodes are identified by their certificates.

use crate::delegation::{Handle, Handles, PresentedCredential};
use acp_core_access::job_principal;
use acp_wire_api::{Scope, delegation::Delegation, orchestrator::ORCHESTRATOR};
use std::sync::Arc;
use std::time::Duration;

use acp_base::{Code, Failure, Uid, from_hex};
use acp_core_access::{DecisionTime, Denial, key_rights, key_scope, session_scope, user_rights};
use acp_io_daemon::wall_now;
use acp_io_pki::{Authority, Fingerprint};
use acp_wire_api::{
    hub::{AccessList, Directory, Key, Users},
    principal::{Principal, PrincipalKind, SessionClaims, TOKEN_PREFIX},
};

/// Prefix of every API key. 64 hexadecimal digits follow.
const KEY_PREFIX: &str = "acpk.";

/// Interval at which the permissions of a user are checked. Sessions, grants and grace periods end with time.
const USER_CHECK: Duration = Duration::from_secs(1);

/// Requirements of an open connection. If one of them ends, the connection is closed.
#[derive(Clone, Debug, Default)]
pub(crate) struct AccessBasis {
    /// The other node.
    pub(crate) peer: Option<Uid>,
    /// The API key or the session.
    pub(crate) key: Option<Credential>,
}

impl AccessBasis {
    /// Returns whether the requirements are fulfilled now, according to this directory.
    pub(crate) fn holds(&self, directory: &Directory, offline: Duration) -> bool {
        let is_in = self.peer.is_none_or(|peer| !directory.removed.contains(&peer));
        is_in && self.key.as_ref().is_none_or(|key| Verifier::of(directory, offline).holds(key))
    }

    /// Returns the time until the next check, if the requirements can end without a new directory.
    pub(crate) fn left(&self) -> Option<Duration> {
        let credential = self.key.as_ref()?;
        let expires_ms = credential.key.as_ref().and_then(|key| key.expires_ms);
        let left = expires_ms.map(|expires_ms| Duration::from_millis(expires_ms.saturating_sub(wall_now().0)));
        let can_end = credential.principal.user.is_some() || credential.delegation.is_some();
        left.into_iter().chain(can_end.then_some(USER_CHECK)).min()
    }
}

/// A verified API key, session or job, or root of this node.
#[derive(Clone, Debug)]
pub(crate) struct Credential {
    principal: Principal,
    key: Option<Key>,
    delegation: Option<Delegation>,
    /// Keeps the handle of a connection to the orchestrator valid.
    handle: Option<Arc<Handle>>,
    /// For a connection to a `vmm`: the scope on its system.
    pub(crate) guest: Option<crate::guest_access::GuestAccess>,
}

impl Credential {
    fn new(principal: Principal, key: Option<Key>) -> Self {
        Self { principal, key, delegation: None, handle: None, guest: None }
    }

    /// Returns the credential of root, which is only valid on this node.
    pub(crate) fn root() -> Self {
        Self::new(Principal { scope: Some(Scope::Admin), ..Principal::of_kind(PrincipalKind::Root) }, None)
    }

    /// Completes the credential for a connection to this service. The orchestrator gets a handle for a caller that has
    /// `presented` its credential for that. Its connections for callers are limited to the delegable methods.
    pub(crate) fn for_service(
        mut self,
        service: &str,
        is_delegated: bool,
        handles: &Handles,
        presented: Option<PresentedCredential>,
    ) -> Self {
        self.principal.is_delegated |= is_delegated;
        if let Some(presented) = presented.filter(|_| service == ORCHESTRATOR && !self.principal.is_delegated) {
            let handle = handles.issue(presented);
            (self.principal.handle, self.handle) = (Some(handle.id), Some(Arc::new(handle)));
        }
        self
    }
    /// Returns whether the lifetime of the key or the session is over.
    pub(crate) fn has_expired(&self) -> bool {
        let of_key = self.key.as_ref().and_then(|key| key.expires_ms);
        of_key.or(self.principal.session.map(|session| session.ends_ms)).is_some_and(|end_ms| wall_now().0 >= end_ms)
    }

    /// Returns the principal for a connection through this node, from this address outside the cluster.
    pub(crate) fn principal(&self, via: Option<Uid>, from: Option<&str>) -> Principal {
        let from = from.and_then(|from| from.parse::<std::net::IpAddr>().ok()).map(|from| from.to_string());
        Principal { via, from, ..self.principal.clone() }
    }
}

/// Reason why an API key or a session token is rejected. Nothing was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum KeyError {
    #[error("the API key is malformed: a key consists of acpk. and 64 hexadecimal digits")]
    Malformed,
    #[error("the key does not belong to this cluster or was revoked")]
    Unknown,
    #[error("the session does not belong to this cluster; sign in again")]
    Forged,
    #[error(transparent)]
    Denied(#[from] Denial),
}

impl KeyError {
    /// Returns the label for the metric of rejected connections.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Malformed => "key_malformed",
            Self::Denied(Denial::KeyExpired) => "key_expired",
            Self::Unknown => "key_unknown",
            Self::Forged => "session_unknown",
            Self::Denied(_) => "user_denied",
        }
    }
}

impl From<KeyError> for Failure {
    fn from(error: KeyError) -> Self {
        Self::new(Code::PermissionDenied, error.to_string())
    }
}

/// Verifies API keys and session tokens at one moment.
#[derive(Debug)]
pub(crate) struct Verifier<'a> {
    keys: &'a [Key],
    users: &'a Users,
    delegations: &'a [Delegation],
    authority: &'a str,
    now: DecisionTime,
}

impl<'a> Verifier<'a> {
    /// Creates a verifier for a member. `offline` is the time since its last contact with a quorum.
    pub(crate) fn of(directory: &'a Directory, offline: Duration) -> Self {
        let now = DecisionTime { wall_ms: wall_now().0, offline_ms: crate::millis(offline) };
        Self {
            keys: &directory.keys,
            users: &directory.users,
            delegations: &directory.delegations,
            authority: &directory.authority,
            now,
        }
    }

    /// Creates a verifier for a node without a cluster.
    pub(crate) fn standalone(list: &'a AccessList) -> Self {
        let now = DecisionTime { wall_ms: wall_now().0, offline_ms: 0 };
        Self { keys: &list.keys, users: &list.users, delegations: &list.delegations, authority: &list.authority, now }
    }

    /// Verifies the secret of an API key, or a session token.
    pub(crate) fn verify(&self, secret: &str) -> Result<Credential, KeyError> {
        if !secret.starts_with(TOKEN_PREFIX) {
            let key = find(self.keys, secret)?;
            return Ok(Credential::new(self.of_key(key)?, Some(key.clone())));
        }
        let (session, message, signature) = SessionClaims::split(secret).ok_or(KeyError::Forged)?;
        if !Authority::has_signed(&from_hex(self.authority).unwrap_or_default(), message, &signature) {
            return Err(KeyError::Forged);
        }
        Ok(Credential::new(self.of_session(session)?, None))
    }

    /// Verifies that the node `executor` runs this job. `is_local`: that is this node.
    pub(crate) fn verify_job(&self, job: Uid, executor: Uid, is_local: bool) -> Result<Credential, KeyError> {
        let found = self.delegations.iter().find(|delegation| (delegation.job, delegation.node) == (job, executor));
        let found = found.filter(|delegation| is_local || delegation.principal_kind != PrincipalKind::Root);
        let delegation = found.ok_or(Denial::NoDelegation)?;
        let principal = job_principal(self.users, self.keys, delegation, self.now)?;
        Ok(Credential { delegation: Some(delegation.clone()), ..Credential::new(principal, None) })
    }

    /// Returns whether a credential still has the same scope. After a change, clients connect again.
    pub(crate) fn holds(&self, credential: &Credential) -> bool {
        let current = match (&credential.key, credential.principal.session) {
            _ if let Some(delegation) = &credential.delegation => match self.delegations.contains(delegation) {
                true => job_principal(self.users, self.keys, delegation, self.now),
                false => return false,
            },
            _ if credential.principal.kind == PrincipalKind::Root => return true,
            // The key of root is renamed with its node, and the answer to that call must still arrive.
            (Some(key), _)
                if self
                    .keys
                    .iter()
                    .any(|now| now.uid == key.uid && *key == Key { name: key.name.clone(), ..now.clone() }) =>
            {
                self.of_key(key)
            }
            (None, Some(session)) => self.of_session(session),
            _revoked => return false,
        };
        current.is_ok_and(|current| {
            (current.scope, &current.rights) == (credential.principal.scope, &credential.principal.rights)
        })
    }

    fn of_key(&self, key: &Key) -> Result<Principal, Denial> {
        let (name, scope) = (Some(key.name.clone()), Some(key_scope(self.users, key, self.now)?));
        let rights = key_rights(self.users, key, self.now.wall_ms);
        Ok(Principal {
            uid: Some(key.uid),
            name,
            scope,
            rights,
            user: key.owner,
            ..Principal::of_kind(PrincipalKind::Key)
        })
    }

    fn of_session(&self, session: SessionClaims) -> Result<Principal, Denial> {
        let (user, scope) = session_scope(self.users, &session, self.now)?;
        let (uid, name, scope) = (Some(user.uid), Some(user.name.to_string()), Some(scope));
        let rights = user_rights(user, self.now.wall_ms);
        Ok(Principal {
            uid,
            name,
            scope,
            rights,
            user: uid,
            session: Some(session),
            ..Principal::of_kind(PrincipalKind::User)
        })
    }
}

/// Finds the API key with this secret.
fn find<'a>(known: &'a [Key], secret: &str) -> Result<&'a Key, KeyError> {
    let is_shaped = secret
        .strip_prefix(KEY_PREFIX)
        .is_some_and(|digits| digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
    if !is_shaped {
        return Err(KeyError::Malformed);
    }
    let hash = Fingerprint::of(secret.as_bytes()).to_string();
    // Every key is compared, so that the time does not reveal which one matches.
    let found = known.iter().fold(None, |found, key| if is_same(&key.hash, &hash) { Some(key) } else { found });
    found.ok_or(KeyError::Unknown)
}

/// Compares two texts in constant time.
fn is_same(one: &str, other: &str) -> bool {
    let differences =
        one.bytes().zip(other.bytes()).fold(0, |sum, (one, other)| std::hint::black_box(sum | one ^ other));
    one.len() == other.len() && differences == 0
}

/// Returns the principal for a member, identified by its certificate.
pub(crate) fn of_node(directory: &Directory, node: Uid) -> Principal {
    let member = directory.nodes.iter().find(|member| member.uid == node);
    let name = member.map(|member| member.name.to_string());
    Principal { uid: Some(node), name, via: Some(node), ..Principal::of_kind(PrincipalKind::Node) }
}

/// Returns the principal for a member whose certificate may have expired, with the key that it has proved to own.
pub(crate) fn of_renewal(directory: &Directory, node: Uid, key: Fingerprint) -> Principal {
    Principal { kind: PrincipalKind::Renewal, fingerprint: Some(key.to_string()), ..of_node(directory, node) }
}

/// Returns the principal for a node that has only a token.
pub(crate) fn of_newcomer(via: Option<Uid>) -> Principal {
    Principal { via, ..Principal::of_kind(PrincipalKind::JoiningNode) }
}

#[cfg(test)]
mod tests {
    use acp_wire_api::{Scope, hub::Cluster};

    use super::*;

    fn key(number: u128, secret: &str, expires_ms: Option<u64>) -> Key {
        Key {
            details: None,
            projects: Vec::new(),
            mode: None,
            uid: Uid::from_u128(number),
            name: format!("k{number}").parse().expect("a name"),
            hash: Fingerprint::of(secret.as_bytes()).to_string(),
            scope: Scope::Operate,
            created_ms: 0,
            expires_ms,
            owner: None,
        }
    }

    fn directory(keys: Vec<Key>) -> Directory {
        let cluster = Cluster { uid: Uid::from_u128(1), name: "c".parse().expect("a name") };
        Directory {
            cluster,
            revision: 1,
            authority: String::new(),
            nodes: vec![],
            removed: vec![],
            keys,
            epoch: String::new(),
            roles: vec![],
            users: Users::default(),
            delegations: Vec::new(),
        }
    }

    #[test]
    fn a_valid_key_is_found_only_by_its_secret() {
        let secrets: Vec<String> = ["a", "b", "c"].iter().map(|digit| format!("acpk.{}", digit.repeat(64))).collect();
        let later = wall_now().0 + 60_000;
        let known = [key(1, &secrets[0], None), key(2, &secrets[1], Some(1)), key(3, &secrets[2], Some(later))];
        let listed = directory(known.to_vec());
        let find = |secret: &str| Verifier::of(&listed, Duration::ZERO).verify(secret).map(|found| found.principal.uid);
        assert_eq!(find(&secrets[0]), Ok(Some(Uid::from_u128(1))));
        assert_eq!(find(&secrets[2]), Ok(Some(Uid::from_u128(3))));
        let others = [
            (secrets[1].clone(), KeyError::Denied(Denial::KeyExpired)),
            ("acps.00.00".to_owned(), KeyError::Forged),
            (format!("acpk.{}", "d".repeat(64)), KeyError::Unknown),
            (known[0].hash.clone(), KeyError::Malformed),
            (String::new(), KeyError::Malformed),
        ];
        for (other, reason) in others {
            assert_eq!(find(&other), Err(reason));
        }
    }

    #[test]
    fn a_connection_needs_its_peer_and_its_key() {
        let secret = format!("acpk.{}", "a".repeat(64));
        let mut known = directory(vec![key(1, &secret, None)]);
        let ground = AccessBasis {
            peer: Some(Uid::from_u128(7)),
            key: Verifier::of(&known, Duration::ZERO).verify(&secret).ok(),
        };
        assert!(ground.holds(&known, Duration::ZERO));
        known.removed.push(Uid::from_u128(7));
        assert!(!ground.holds(&known, Duration::ZERO), "the peer is gone");
        known.removed.clear();
        known.keys[0].scope = Scope::Read;
        assert!(!ground.holds(&known, Duration::ZERO), "it is another key now");
        assert!(!ground.holds(&directory(vec![]), Duration::ZERO), "the key is gone");
    }
}
