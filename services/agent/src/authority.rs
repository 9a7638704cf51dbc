//! Determines the caller of a connection, and how long its permissions last.
//!
//! **Invariant**: this never relies on another node. API keys are looked up in this node's own directory, and nodes are
//! identified by their certificates.

use std::time::Duration;

use acp_base::{Code, Failure, Uid};
use acp_io_daemon::wall_now;
use acp_io_pki::Fingerprint;
use acp_wire_api::{
    Scope,
    hub::{Directory, Key},
    principal::{Principal, PrincipalKind},
};

/// Prefix of every API key. 64 hexadecimal digits follow.
const KEY_PREFIX: &str = "acpk.";

/// Requirements of an open connection. If one of them ends, the connection is closed.
#[derive(Clone, Debug, Default)]
pub(crate) struct AccessBasis {
    /// The other node.
    pub(crate) peer: Option<Uid>,
    /// The API key.
    pub(crate) key: Option<Key>,
}

impl AccessBasis {
    /// Returns whether the requirements are fulfilled now, according to this directory.
    pub(crate) fn holds(&self, directory: &Directory) -> bool {
        let is_in = self.peer.is_none_or(|peer| !directory.removed.contains(&peer));
        is_in && self.key.as_ref().is_none_or(|key| directory.keys.contains(key) && !is_over(key))
    }
}

impl AccessBasis {
    /// Returns the remaining lifetime of the key, or the maximum if it does not expire.
    pub(crate) fn left(&self) -> Duration {
        let expires = self.key.as_ref().and_then(|key| key.expires_ms);
        expires.map_or(Duration::MAX, |expires| Duration::from_millis(expires.saturating_sub(wall_now().0)))
    }
}

pub(crate) fn is_over(key: &Key) -> bool {
    key.expires_ms.is_some_and(|expires| wall_now().0 >= expires)
}

/// Reason why an API key is rejected. Nothing was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum KeyError {
    #[error("the API key is malformed: a key consists of acpk. and 64 hexadecimal digits")]
    Malformed,
    #[error("the key has expired")]
    Expired,
    #[error("the key does not belong to this cluster or was revoked")]
    Unknown,
}

impl KeyError {
    /// Returns the label for the metric of rejected connections.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Malformed => "key_malformed",
            Self::Expired => "key_expired",
            Self::Unknown => "key_unknown",
        }
    }
}

impl From<KeyError> for Failure {
    fn from(error: KeyError) -> Self {
        Self::new(Code::PermissionDenied, error.to_string())
    }
}

/// Finds the API key with this secret.
pub(crate) fn find(known: &[Key], secret: &str) -> Result<Key, KeyError> {
    let is_shaped = secret
        .strip_prefix(KEY_PREFIX)
        .is_some_and(|digits| digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
    if !is_shaped {
        return Err(KeyError::Malformed);
    }
    let hash = Fingerprint::of(secret.as_bytes()).to_string();
    // Every key is compared, so that the time does not reveal which one matches.
    let found = known.iter().fold(None, |found, key| if is_same(&key.hash, &hash) { Some(key) } else { found });
    match found {
        Some(key) if is_over(key) => Err(KeyError::Expired),
        Some(key) => Ok(key.clone()),
        None => Err(KeyError::Unknown),
    }
}

/// Compares two texts in constant time.
fn is_same(one: &str, other: &str) -> bool {
    let differences =
        one.bytes().zip(other.bytes()).fold(0, |sum, (one, other)| std::hint::black_box(sum | one ^ other));
    one.len() == other.len() && differences == 0
}

/// Returns the principal for an API key.
pub(crate) fn of_key(key: &Key, via: Option<Uid>) -> Principal {
    Principal {
        kind: PrincipalKind::Key,
        uid: Some(key.uid),
        name: Some(key.name.clone()),
        scope: Some(key.scope.min(Scope::Admin)),
        via,
        daemon: None,
        fingerprint: None,
    }
}

/// Returns the principal for a member, identified by its certificate.
pub(crate) fn of_node(directory: &Directory, node: Uid) -> Principal {
    let member = directory.nodes.iter().find(|member| member.uid == node);
    Principal {
        kind: PrincipalKind::Node,
        uid: Some(node),
        name: member.map(|member| member.name.to_string()),
        scope: None,
        via: Some(node),
        daemon: None,
        fingerprint: None,
    }
}

/// Returns the principal for a member whose certificate may have expired, with the key that it has proved to own.
pub(crate) fn of_renewal(directory: &Directory, node: Uid, key: Fingerprint) -> Principal {
    Principal { kind: PrincipalKind::Renewal, fingerprint: Some(key.to_string()), ..of_node(directory, node) }
}

/// Returns the principal for a node that has only a token.
pub(crate) const fn of_newcomer(via: Option<Uid>) -> Principal {
    Principal {
        kind: PrincipalKind::Newcomer,
        uid: None,
        name: None,
        scope: None,
        via,
        daemon: None,
        fingerprint: None,
    }
}

#[cfg(test)]
mod tests {
    use acp_wire_api::hub::Cluster;

    use super::*;

    fn key(number: u128, secret: &str, expires_ms: Option<u64>) -> Key {
        Key {
            uid: Uid::from_u128(number),
            name: format!("k{number}").parse().expect("a name"),
            hash: Fingerprint::of(secret.as_bytes()).to_string(),
            scope: Scope::Operate,
            created_ms: 0,
            expires_ms,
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
        }
    }

    #[test]
    fn a_valid_key_is_found_only_by_its_secret() {
        let secrets: Vec<String> = ["a", "b", "c"].iter().map(|digit| format!("acpk.{}", digit.repeat(64))).collect();
        let later = wall_now().0 + 60_000;
        let known = [key(1, &secrets[0], None), key(2, &secrets[1], Some(1)), key(3, &secrets[2], Some(later))];
        assert_eq!(find(&known, &secrets[0]).expect("known").uid, Uid::from_u128(1));
        assert_eq!(find(&known, &secrets[2]).expect("known").uid, Uid::from_u128(3));
        let others = [
            (secrets[1].clone(), KeyError::Expired),
            (format!("acpk.{}", "d".repeat(64)), KeyError::Unknown),
            (known[0].hash.clone(), KeyError::Malformed),
            (String::new(), KeyError::Malformed),
        ];
        for (other, why) in others {
            assert_eq!(find(&known, &other), Err(why));
        }
    }

    #[test]
    fn a_connection_needs_its_peer_and_its_key() {
        let secret = format!("acpk.{}", "a".repeat(64));
        let mut known = directory(vec![key(1, &secret, None)]);
        let ground = AccessBasis { peer: Some(Uid::from_u128(7)), key: Some(known.keys[0].clone()) };
        assert!(ground.holds(&known));
        known.removed.push(Uid::from_u128(7));
        assert!(!ground.holds(&known), "the peer is gone");
        known.removed.clear();
        known.keys[0].scope = Scope::Read;
        assert!(!ground.holds(&known), "it is another key now");
        assert!(!ground.holds(&directory(vec![])), "the key is gone");
    }
}
