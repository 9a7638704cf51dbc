//! Decides which scope a user, a session or an API key has on the cluster. Agents call it for each connection.
//!
//! Not part of this crate: verifying secrets and signatures, and comparing the scope with that of a method.
//!
//! **Invariants**: a key never has a higher scope than its owner. An additional grant never lowers a scope.

mod rights;
mod roles;
mod sessions;
pub mod user_name;

pub use rights::{Decision, decide, key_rights, user_rights};
pub use roles::{check_own_scope, describe_permissions};
pub use sessions::{SESSION_LIFETIME_MAX_MS, sessions};

use acp_wire_api::{
    delegation::Delegation,
    principal::{Principal, PrincipalKind},
};
use std::fmt;

use acp_base::{Name, Uid};
use acp_wire_api::{
    Scope,
    hub::{Key, Permission, UserAccess, Users},
    principal::SessionClaims,
};
use acp_wire_model::{
    account::Account,
    user::{GrantSpec, UserSpec},
};

/// The time of a decision.
#[derive(Clone, Copy, Debug)]
pub struct DecisionTime {
    /// Milliseconds since 1970.
    pub wall_ms: u64,
    /// Milliseconds since this node's last contact with a quorum.
    pub offline_ms: u64,
}

/// Reason why a session or a key has no scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// The key is past its lifetime.
    #[error("the key has expired")]
    KeyExpired,
    /// The session has expired or was ended.
    #[error("the session has ended; sign in again")]
    SessionEnded,
    /// The job has no delegation for this node, or that has expired.
    #[error("the job has no delegation, or it has expired")]
    NoDelegation,
    /// The API key that has started a job was revoked.
    #[error("the key was revoked")]
    KeyRevoked,
    /// The account of the user who has started a job was reset.
    #[error("the account of the user was reset")]
    AccountReset,
    /// The caller of a job could no longer start it.
    #[error("the caller no longer has the scope write")]
    Demoted,
    /// The user does not exist.
    #[error("the user was deleted")]
    Deleted,
    /// An admin has disabled the user.
    #[error("the user is disabled")]
    Disabled,
    /// The provider has closed the account, or has not confirmed it within the grace period.
    #[error("the identity provider has not confirmed the account; the user must sign in there")]
    Unconfirmed,
    /// No grant applies.
    #[error("the user has no scope, and no grant names the user or the user's groups")]
    NoGrant,
    /// This node may not know that the user was removed.
    #[error(
        "this node has had no contact with a quorum for too long to accept users; use another node, or root on this one"
    )]
    Offline,
}

/// Origin of a permission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// The field `may` of the user.
    User,
    /// A grant that names the user, or this group.
    Grant(Name, Option<String>),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User => f.write_str("set on the user"),
            Self::Grant(grant, None) => write!(f, "grant {grant}"),
            Self::Grant(grant, Some(group)) => write!(f, "grant {grant}, through group {group}"),
        }
    }
}

/// Lists the groups of a user as grants name them.
pub fn groups(spec: &UserSpec, account: &Account) -> Vec<String> {
    let remote = spec
        .provider
        .iter()
        .zip(&account.identity)
        .flat_map(|(provider, identity)| identity.groups.iter().map(move |group| format!("{provider}:{group}")));
    spec.groups.iter().map(Name::to_string).chain(remote).collect()
}

/// Lists the permissions of a user with their origins, including those that have ended.
pub fn permissions<'a>(
    name: &Name,
    spec: &UserSpec,
    account: &Account,
    grants: impl Iterator<Item = (&'a Name, &'a GrantSpec)>,
) -> Vec<(Permission, Source)> {
    let groups = groups(spec, account);
    let own = spec.may.map(|may| {
        (Permission { scope: may.into(), until_ms: None, projects: Vec::new(), systems: Vec::new() }, Source::User)
    });
    let granted = grants.filter_map(|(grant, spec)| {
        let group = match spec.users.contains(name) {
            true => None,
            false => Some(spec.groups.iter().find(|group| groups.contains(group))?.clone()),
        };
        let (projects, systems) = (spec.projects.clone(), spec.systems.clone());
        Some((
            Permission { scope: spec.may.into(), until_ms: spec.until_ms, projects, systems },
            Source::Grant(grant.clone(), group),
        ))
    });
    own.into_iter().chain(granted).collect()
}

/// Whether a permission has not ended.
pub fn is_current(permission: &Permission, wall_ms: u64) -> bool {
    permission.until_ms.is_none_or(|until_ms| wall_ms < until_ms)
}

/// Returns the scope of a user: the highest of the current permissions.
pub fn user_scope(user: &UserAccess, wall_ms: u64) -> Result<Scope, Denial> {
    if user.is_disabled {
        return Err(Denial::Disabled);
    }
    if user.confirmed_until_ms.is_some_and(|until_ms| wall_ms >= until_ms) {
        return Err(Denial::Unconfirmed);
    }
    let current = user.permissions.iter().filter(|permission| is_current(permission, wall_ms));
    current.map(|permission| permission.scope).max().ok_or(Denial::NoGrant)
}

fn find(users: &Users, uid: Uid, now: DecisionTime) -> Result<(&UserAccess, Scope), Denial> {
    let user = users.all.iter().find(|user| user.uid == uid).ok_or(Denial::Deleted)?;
    let scope = user_scope(user, now.wall_ms)?;
    if now.offline_ms > users.offline_grace_ms { Err(Denial::Offline) } else { Ok((user, scope)) }
}

/// Returns the user and the scope of a session whose token is authentic.
pub fn session_scope<'a>(
    users: &'a Users,
    session: &SessionClaims,
    now: DecisionTime,
) -> Result<(&'a UserAccess, Scope), Denial> {
    let (user, scope) = find(users, session.user, now)?;
    // A node can have the token of a new generation before it has the directory with that generation.
    let is_ended = session.generation < user.generation || user.ended.contains(&session.id);
    if is_ended || now.wall_ms >= session.ends_ms { Err(Denial::SessionEnded) } else { Ok((user, scope)) }
}

/// Returns the scope of an API key.
pub fn key_scope(users: &Users, key: &Key, now: DecisionTime) -> Result<Scope, Denial> {
    if key.expires_ms.is_some_and(|expires_ms| now.wall_ms >= expires_ms) {
        return Err(Denial::KeyExpired);
    }
    let limit = key.owner.map_or(Ok(Scope::Admin), |owner| find(users, owner, now).map(|(_user, scope)| scope))?;
    key_rights(users, key, now.wall_ms).map_or(Ok(key.scope.min(limit)), |rights| {
        rights
            .projects
            .values()
            .chain(rights.systems.values())
            .chain(&rights.cluster)
            .max()
            .copied()
            .ok_or(Denial::NoGrant)
    })
}

/// Returns the principal for which a job acts, with its current scope.
pub fn job_principal(
    users: &Users,
    keys: &[Key],
    delegation: &Delegation,
    now: DecisionTime,
) -> Result<Principal, Denial> {
    let (name, user, scope, rights) = match (delegation.principal_kind, delegation.principal) {
        _ if now.wall_ms >= delegation.expires_ms => return Err(Denial::NoDelegation),
        (PrincipalKind::Root, _) => (None, None, Scope::Admin, None),
        (PrincipalKind::Key, Some(uid)) => {
            let key = keys.iter().find(|key| key.uid == uid).ok_or(Denial::KeyRevoked)?;
            (Some(key.name.clone()), key.owner, key_scope(users, key, now)?, key_rights(users, key, now.wall_ms))
        }
        (PrincipalKind::User, Some(uid)) => match find(users, uid, now)? {
            (user, _scope) if delegation.generation < user.generation => return Err(Denial::AccountReset),
            (user, scope) => (Some(user.name.to_string()), Some(uid), scope, user_rights(user, now.wall_ms)),
        },
        _ => return Err(Denial::NoDelegation),
    };
    // Every procedure needs this scope.
    if scope < Scope::Write {
        return Err(Denial::Demoted);
    }
    let (uid, scope, job) = (delegation.principal, Some(scope), Some(delegation.job));
    Ok(Principal {
        uid,
        name,
        scope,
        rights,
        user,
        is_delegated: true,
        job,
        ..Principal::of_kind(delegation.principal_kind)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TOM: Uid = Uid::from_u128(1);
    const NOW: DecisionTime = DecisionTime { wall_ms: 50, offline_ms: 0 };
    const SESSION: SessionClaims =
        SessionClaims { id: Uid::from_u128(2), user: TOM, generation: 3, started_ms: 0, ends_ms: 90 };

    fn users(permissions: Vec<Permission>) -> Users {
        let name = "tom".parse().expect("a name");
        let tom = UserAccess {
            uid: TOM,
            name,
            generation: 3,
            ended: Vec::new(),
            is_disabled: false,
            confirmed_until_ms: None,
            permissions,
        };
        Users { all: vec![tom], offline_grace_ms: 10 }
    }

    fn key(scope: Scope, owner: Option<Uid>) -> Key {
        Key {
            details: None,
            projects: Vec::new(),
            mode: None,
            uid: Uid::from_u128(9),
            name: "ci".into(),
            hash: String::new(),
            scope,
            created_ms: 0,
            expires_ms: None,
            owner,
        }
    }

    #[test]
    fn each_revocation_denies_the_expected_sessions_and_keys() {
        use Denial::{Deleted, Disabled, NoGrant, Offline, SessionEnded, Unconfirmed};
        type Case = (fn(&mut Users, &mut DecisionTime), Option<Denial>, Option<Denial>);
        let grid: [Case; 10] = [
            (|_, _| {}, None, None),
            (|users, _| users.all.clear(), Some(Deleted), Some(Deleted)),
            (|users, _| users.all[0].is_disabled = true, Some(Disabled), Some(Disabled)),
            (|users, _| users.all[0].confirmed_until_ms = Some(50), Some(Unconfirmed), Some(Unconfirmed)),
            (|users, _| users.all[0].permissions[0].until_ms = Some(50), Some(NoGrant), Some(NoGrant)),
            (|users, _| users.all[0].generation = 4, Some(SessionEnded), None),
            (|users, _| users.all[0].generation = 2, None, None),
            (|users, _| users.all[0].ended.push(SESSION.id), Some(SessionEnded), None),
            (|_, now| now.wall_ms = 90, Some(SessionEnded), None),
            (|_, now| now.offline_ms = 11, Some(Offline), Some(Offline)),
        ];
        for (row, (change, of_session, of_key)) in grid.into_iter().enumerate() {
            let (mut users, mut now) = (
                users(vec![Permission {
                    scope: Scope::Write,
                    until_ms: None,
                    projects: Vec::new(),
                    systems: Vec::new(),
                }]),
                NOW,
            );
            change(&mut users, &mut now);
            assert_eq!(session_scope(&users, &SESSION, now).err(), of_session, "row {row}");
            assert_eq!(key_scope(&users, &key(Scope::Read, Some(TOM)), now).err(), of_key, "row {row}");
            assert_eq!(key_scope(&users, &key(Scope::Admin, None), now), Ok(Scope::Admin), "root's key, row {row}");
        }
    }

    fn scope() -> impl Strategy<Value = Scope> {
        prop::sample::select(vec![Scope::Read, Scope::Operate, Scope::Write, Scope::Admin])
    }

    fn permission() -> impl Strategy<Value = Permission> {
        (scope(), prop::option::of(0..100_u64)).prop_map(|(scope, until_ms)| Permission {
            scope,
            until_ms,
            projects: Vec::new(),
            systems: Vec::new(),
        })
    }

    proptest! {
        #[test]
        fn key_scope_is_capped_by_its_owner_and_grants_never_reduce_scope(
            held in prop::collection::vec(permission(), 0..4), more in permission(), wanted in scope(),
        ) {
            let (before, after) = (users(held.clone()), users([held, vec![more]].concat()));
            let of_user = user_scope(&before.all[0], NOW.wall_ms).ok();
            let of_key = key_scope(&before, &key(wanted, Some(TOM)), NOW).ok();
            prop_assert!(of_key <= of_user && of_key <= Some(wanted));
            prop_assert!(user_scope(&after.all[0], NOW.wall_ms).ok() >= of_user);
        }
    }
}
