//! Identifies callers and checks their permissions.

use acp_wire_api::delegation::DELEGABLE_METHODS;
use std::collections::BTreeMap;

use acp_base::{Code, Failure, Uid};
use acp_io_varlink::Peer;
use acp_wire_api::{
    Access, Method as _, Scope,
    principal::{Principal, PrincipalKind},
    vmm,
};

use crate::Fatal;

/// Age up to which a sign-in counts as recent.
const RECENT_MINUTES: u64 = 15;

/// Maps user IDs to daemons, as configured by the framework.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identities {
    by_uid: BTreeMap<u32, String>,
    /// User who counts as root. Only [`Self::for_test`] sets it; no configuration can.
    test_user: Option<u32>,
}

impl Identities {
    /// Parses `noun=uid,noun=uid`.
    pub fn parse(text: &str) -> Result<Self, Fatal> {
        let mut by_uid = BTreeMap::new();
        for pair in text.split(',').filter(|pair| !pair.is_empty()) {
            let parsed = pair.split_once('=').and_then(|(noun, uid)| Some((noun, uid.parse::<u32>().ok()?)));
            let Some((noun, uid)) = parsed else {
                return Err(Fatal::config(format!("ACP_IDENTITIES: {pair:?} is not of the form noun=uid")));
            };
            by_uid.insert(uid, noun.to_owned());
        }
        Ok(Self { by_uid, test_user: None })
    }

    /// Creates the identities of a daemon inside a test process. The user who runs the test counts as root, so that the
    /// result is the same for every user.
    pub(crate) fn for_test() -> Self {
        Self { by_uid: BTreeMap::new(), test_user: Some(rustix::process::geteuid().as_raw()) }
    }

    /// Returns the peer as the access rules see it.
    pub(crate) fn identify(&self, peer: Peer) -> Peer {
        if self.test_user == Some(peer.uid) { Peer { uid: 0, ..peer } } else { peer }
    }

    /// Returns the daemon that runs as this user, if there is one.
    pub fn daemon(&self, uid: u32) -> Option<&str> {
        self.by_uid.get(&uid).map(String::as_str)
    }
}

/// The caller of a method.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// User ID of the peer, as reported by the kernel.
    pub uid: u32,
    /// Process ID of the peer, as reported by the kernel.
    pub pid: u32,
    daemon: Option<String>,
    principal: Option<Principal>,
}

impl Caller {
    pub(crate) fn new(peer: Peer, identities: &Identities) -> Self {
        let daemon = identities.daemon(peer.uid).map(str::to_owned);
        Self { uid: peer.uid, pid: peer.pid, daemon, principal: None }
    }

    /// Returns the noun of the calling daemon. Returns `None` for root, for other programs, and for calls on behalf of
    /// a principal.
    pub fn daemon(&self) -> Option<&str> {
        if self.uid == 0 || self.principal.is_some() { None } else { self.daemon.as_deref() }
    }

    /// Returns whether the caller may name another actor on whose behalf it calls. This is allowed for root and for
    /// daemons.
    pub(crate) fn may_speak_for_others(&self) -> bool {
        self.principal.is_none() && (self.uid == 0 || self.daemon.is_some())
    }

    /// Returns the principal on whose behalf the call is made, if it came through an agent or with an API key.
    pub fn principal(&self) -> Option<&Principal> {
        self.principal.as_ref()
    }

    /// Returns whether the orchestrator calls with the rights of its own caller.
    pub fn is_delegated(&self) -> bool {
        self.principal.as_ref().is_some_and(|principal| principal.is_delegated)
    }

    /// Returns whether a user or a key calls by itself: not a job, and not a daemon.
    pub fn is_direct(&self) -> bool {
        self.daemon().is_none() && !self.is_delegated()
    }

    /// Rejects a method that the orchestrator may not call with anybody's rights.
    pub(crate) fn check_delegable(&self, method: &str) -> Result<(), Failure> {
        match !self.is_delegated() || DELEGABLE_METHODS.contains(&method) {
            true => Ok(()),
            false => Err(Failure::new(Code::PermissionDenied, format!("a job may not call {method}"))),
        }
    }

    /// Returns the node that calls with its own certificate. When it renews the certificate, the certificate may have
    /// expired.
    pub fn node(&self) -> Option<Uid> {
        let principal = self.principal.as_ref()?;
        matches!(principal.kind, PrincipalKind::Node | PrincipalKind::Renewal).then_some(principal.uid).flatten()
    }

    /// Makes all following calls on this connection calls of the principal. They have only the rights of the principal.
    pub(crate) fn act_for(&mut self, principal: Principal) -> Result<(), Failure> {
        if self.principal.is_some() {
            return Err(Failure::precondition("this connection already acts for another caller"));
        }
        if has_scope(&principal) && principal.scope.is_none() {
            return Err(Failure::invalid("principal.scope: a key or a user needs a scope"));
        }
        self.principal = Some(principal);
        Ok(())
    }

    /// Returns the name of the caller for the cluster log and for messages: `root`, the noun of a daemon, `key NAME`,
    /// `user NAME`, `node NAME`, or `uid N`. For a caller outside the cluster, `from ADDRESS` follows.
    pub fn actor(&self) -> String {
        if let Some(principal) = &self.principal {
            return actor_of(principal);
        }
        match (self.uid, &self.daemon) {
            (0, _) => "root".to_owned(),
            (_, Some(noun)) => noun.clone(),
            (uid, None) => format!("uid {uid}"),
        }
    }

    /// Returns the person who calls: root of this or another node, or the owner of an API key. Returns `None` for
    /// daemons and other programs.
    pub(crate) fn person(&self) -> Option<String> {
        let is_key = self.principal.as_ref().is_some_and(has_scope);
        (is_key || self.principal.is_none() && self.uid == 0).then(|| self.actor())
    }

    /// Returns the user to whose own data a call is limited, or `None` for an admin. Methods for one's own account call
    /// this. They need a session, so that a stolen key cannot create other keys or sessions.
    ///
    /// # Errors
    /// `PermissionDenied` for callers who are neither admins nor users with a session.
    pub fn limited_to(&self, method: &str) -> Result<Option<Uid>, Failure> {
        let session = self.principal.as_ref().and_then(|principal| principal.session);
        match self.check(method, Access { scope: Scope::Admin, callers: &[] }) {
            Ok(()) => Ok(None),
            Err(failure) => session.map(|session| Some(session.user)).ok_or(failure),
        }
    }

    /// Checks whether the caller may call a method. Root may call everything (`local-root-is-admin`). Every local user
    /// who can open the socket is in its group, and may call read-only methods (`local-group-reads`). Other callers
    /// must be listed by the method. A principal has its own rights, not those of the agent.
    ///
    /// # Errors
    /// `PermissionDenied` with the required scope and the callers that have it.
    pub fn check(&self, method: &str, access: Access) -> Result<(), Failure> {
        let is_allowed = match &self.principal {
            Some(principal) => allows(principal, access),
            None => {
                let named = self.daemon().is_some_and(|noun| access.callers.contains(&noun));
                self.uid == 0 || named || access.scope <= Scope::Read
            }
        };
        if is_allowed {
            return Ok(());
        }
        let remedy = match &self.principal {
            // The agent has lowered the caller's scope to the one in this guest, and a `vmm` does not learn why.
            Some(_) if access.scope == Scope::Exec && method.starts_with(vmm::Watch::INTERFACE) => {
                "ask an admin; in a system with rights on its node, only admins and grants that name it have this scope"
            }
            Some(Principal { kind: PrincipalKind::User, .. }) => "ask an admin for this scope",
            Some(_) => "use a key with this scope",
            None => "call it as root",
        };
        let scope = access.scope;
        let text =
            match self.principal.as_ref().and_then(|principal| principal.scope).filter(|_| scope != Scope::Internal) {
                // People know their command, and not the methods that it calls.
                Some(own) => {
                    let what = if method.starts_with("acp.") { "this" } else { method };
                    format!("{what} needs the scope {scope}, and {} has {own}: {remedy}", self.actor())
                }
                None => format!("{} may not call {method}, which needs the scope {scope}: {remedy}", self.actor()),
            };
        Err(Failure::new(Code::PermissionDenied, text))
    }

    /// Refuses a session whose sign-in is not recent. So a stolen or forgotten one cannot be turned into lasting access.
    ///
    /// # Errors
    /// `PermissionDenied`, with `what` at its beginning.
    pub fn check_recent_sign_in(&self, what: &str) -> Result<(), Failure> {
        let session = self.principal.as_ref().and_then(|principal| principal.session);
        match session
            .is_none_or(|session| crate::wall_now().0.saturating_sub(session.started_ms) <= RECENT_MINUTES * 60_000)
        {
            true => Ok(()),
            false => Err(Failure::new(
                Code::PermissionDenied,
                format!(
                    "{what} needs a sign-in of the last {RECENT_MINUTES} minutes: sign in again in the browser, or: acpctl login"
                ),
            )),
        }
    }
}

/// Whether the permissions of a principal are a scope.
const fn has_scope(principal: &Principal) -> bool {
    matches!(principal.kind, PrincipalKind::Key | PrincipalKind::User | PrincipalKind::Root)
}

fn actor_of(principal: &Principal) -> String {
    let name = principal
        .name
        .as_ref()
        .map_or_else(|| principal.uid.as_ref().map(ToString::to_string).unwrap_or_default(), |name| name.to_string());
    let from = principal.from.as_ref().map(|from| format!(" from {from}")).unwrap_or_default();
    match principal.kind {
        PrincipalKind::Key => format!("key {name}{from}"),
        PrincipalKind::User => format!("user {name}{from}"),
        PrincipalKind::Root => "root".to_owned(),
        PrincipalKind::Node | PrincipalKind::Renewal => format!("node {name}"),
        PrincipalKind::JoiningNode => "joining_node".to_owned(),
    }
}

/// Checks the permission of a principal. An API key may call the methods that its scope includes. Other principals may
/// call the methods that list them. A daemon of another node may call methods that list both `node` and this daemon,
/// and read-only methods that list `node`.
fn allows(principal: &Principal, access: Access) -> bool {
    let is_named = principal.daemon.as_deref().is_none_or(|noun| access.callers.contains(&noun));
    let word = match principal.kind {
        PrincipalKind::Key | PrincipalKind::User | PrincipalKind::Root => {
            let scope = principal.scope.unwrap_or(Scope::Read);
            return access.scope != Scope::Internal && access.scope <= scope;
        }
        PrincipalKind::Node => "node",
        PrincipalKind::Renewal => "renewal",
        PrincipalKind::JoiningNode => "joining_node",
    };
    access.callers.contains(&word) && (is_named || access.scope <= Scope::Read)
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERNAL: Access = Access { scope: Scope::Internal, callers: &["hypervisor"] };

    fn caller(uid: u32) -> Caller {
        let identities = Identities::parse("framework=0,hypervisor=61005,network=61004").expect("well-formed");
        Caller::new(Peer { uid, pid: 1 }, &identities)
    }

    #[test]
    fn only_sessions_need_a_recent_sign_in() {
        let signed_in = |minutes: Option<u64>| {
            let (id, user) = (Uid::from_u128(1), Uid::from_u128(2));
            let session = minutes.map(|minutes| {
                let started_ms = crate::wall_now().0 - minutes * 60_000;
                acp_wire_api::principal::SessionClaims { id, user, generation: 0, started_ms, ends_ms: u64::MAX }
            });
            let principal = Some(Principal { session, ..Principal::of_kind(PrincipalKind::User) });
            Caller { uid: 1, pid: 1, daemon: None, principal }.check_recent_sign_in("this").is_ok()
        };
        assert_eq!([None, Some(14), Some(16)].map(signed_in), [true, true, false]);
    }

    #[test]
    fn only_root_listed_daemons_and_read_access_are_allowed() {
        assert_eq!(caller(0).check("m", INTERNAL), Ok(()));
        assert_eq!(caller(61005).check("m", INTERNAL), Ok(()));
        let read = Access { scope: Scope::Read, callers: &[] };
        assert_eq!(caller(1000).check("m", read), Ok(()));
        for (uid, scope) in
            [(61004, Scope::Internal), (1000, Scope::Operate), (1000, Scope::Write), (1000, Scope::Admin)]
        {
            let denied = caller(uid).check("m", Access { scope, callers: &["hypervisor"] }).expect_err("not allowed");
            assert_eq!(denied.code, Code::PermissionDenied);
        }
    }

    fn principal(kind: PrincipalKind, scope: Option<Scope>) -> Caller {
        let mut caller = caller(0);
        let uid = Some(Uid::from_u128(7));
        let principal = Principal {
            kind,
            uid,
            name: "n3".parse().ok(),
            scope,
            via: uid,
            daemon: None,
            fingerprint: None,
            user: None,
            session: None,
            from: None,
            handle: None,
            rights: None,
            is_delegated: false,
            job: None,
        };
        caller.act_for(principal).expect("nobody before");
        caller
    }

    #[test]
    fn a_principal_does_not_inherit_the_rights_of_the_forwarding_caller() {
        const SCOPES: [Scope; 6] =
            [Scope::Send, Scope::Read, Scope::Operate, Scope::Write, Scope::Admin, Scope::Internal];
        for (has, needs) in SCOPES.iter().flat_map(|has| SCOPES.iter().map(move |needs| (*has, *needs))) {
            let key = principal(PrincipalKind::Key, Some(has));
            let may = key.check("m", Access { scope: needs, callers: &["hypervisor", "node", "agent"] }).is_ok();
            assert_eq!(may, needs <= has && needs != Scope::Internal, "{has:?} against {needs:?}");
        }
        let kinds = [
            ("node", PrincipalKind::Node),
            ("renewal", PrincipalKind::Renewal),
            ("joining_node", PrincipalKind::JoiningNode),
        ];
        for ((named, _), (word, kind)) in kinds.iter().flat_map(|named| kinds.iter().map(move |kind| (named, kind))) {
            for scope in SCOPES {
                let callers: &'static [&'static str] = match *named {
                    "node" => &["node"],
                    "renewal" => &["renewal"],
                    _ => &["joining_node"],
                };
                let may = principal(*kind, None).check("m", Access { scope, callers }).is_ok();
                assert_eq!(may, named == word, "{word} where {named} may, {scope:?}");
            }
        }
        assert!(
            principal(PrincipalKind::JoiningNode, None)
                .act_for(Principal {
                    kind: PrincipalKind::Key,
                    uid: None,
                    name: None,
                    scope: Some(Scope::Admin),
                    via: None,
                    daemon: None,
                    fingerprint: None,
                    user: None,
                    session: None,
                    from: None,
                    handle: None,
                    rights: None,
                    is_delegated: false,
                    job: None
                })
                .is_err(),
            "nobody changes sides"
        );
    }

    #[test]
    fn a_remote_daemon_may_only_read_or_call_methods_that_list_it() {
        let may = |noun: &str, scope, callers| {
            let mut caller = caller(0);
            let node = principal(PrincipalKind::Node, None).principal.expect("it acts for one");
            caller.act_for(Principal { daemon: Some(noun.to_owned()), ..node }).expect("nobody before");
            caller.check("m", Access { scope, callers }).is_ok()
        };
        assert!(may("cluster", Scope::Internal, &["cluster", "node"]));
        assert!(!may("api", Scope::Internal, &["cluster", "node"]), "it would have the rights of all others");
        assert!(!may("cluster", Scope::Internal, &["cluster"]), "that is for this node's");
        assert!(may("api", Scope::Read, &["cluster", "node"]));
        assert!(!may("api", Scope::Read, &["cluster"]));
    }

    #[test]
    fn malformed_identities_are_refused() {
        assert!(Identities::parse("cluster").is_err());
        assert!(Identities::parse("cluster=x").is_err());
        assert_eq!(Identities::parse(""), Ok(Identities::default()));
    }
}
