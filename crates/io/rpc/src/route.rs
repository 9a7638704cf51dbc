//! Target and credentials of a conversation.

use acp_base::Uid;
use acp_wire_api::{delegation::JobAccess, orchestrator::ORCHESTRATOR};
use std::{
    fmt,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use acp_base::Name;
use acp_wire_api::routing::{Placement, placement};

/// Secret of an API key or a session, with the address of the caller who has presented it. It is never printed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Secret(Arc<str>, Option<IpAddr>);

impl Secret {
    pub(crate) fn new(text: &str) -> Self {
        Self(text.into(), None)
    }

    pub(crate) fn presented(text: &str, from: Option<IpAddr>) -> Self {
        Self(text.into(), from)
    }

    pub(crate) fn address(&self) -> Option<String> {
        self.1.map(|from| from.to_string())
    }

    pub(crate) fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// API key, and the calls for which it is used.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    /// Used for every call, also on this node.
    Always(Secret),
    /// The API key of this node's root user, used only for calls to other nodes. On this node, root does not need a
    /// key.
    RootElsewhere,
    /// For the orchestrator: the handle of its caller.
    Handle(Uid),
    /// For the orchestrator: the delegation of a job.
    Job(JobAccess),
}

/// Target and credentials of a conversation. Conversations with the same route are interchangeable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Route {
    pub(crate) service: String,
    pub(crate) instance: Option<String>,
    pub(crate) node: Option<Name>,
    pub(crate) key: Option<Key>,
    pub(crate) bulk: bool,
    /// Whether the target is the service on any controller.
    pub(crate) controller: bool,
    /// Whether the target is the daemon on this node, even if the service exists once in the cluster.
    pub(crate) own: bool,
    /// Whether the service needs a handle of the caller, which only the agent gives.
    pub(crate) needs_handle: bool,
}

impl Route {
    /// Returns whether the connection must go through the agent. `here` is the name of this node, if it is known.
    pub(crate) fn needs_agent(&self, here: Option<&Name>) -> bool {
        if self.own {
            return false;
        }
        if self.needs_handle || matches!(self.key, Some(Key::Always(_) | Key::Handle(_) | Key::Job(_))) {
            return true;
        }
        self.node.as_ref().map_or_else(|| self.is_anywhere(), |node| Some(node) != here)
    }

    /// Returns whether a change needs another route, because this one may lead to the orchestrator's own socket.
    pub(crate) fn lacks_handle(&self) -> bool {
        self.service == ORCHESTRATOR && !self.own && !self.needs_handle
    }

    /// Returns whether any controller can answer. The controller that answers can change.
    pub(crate) fn is_anywhere(&self) -> bool {
        !self.own && self.node.is_none() && (self.controller || placement(&self.service) == Some(Placement::Single))
    }

    /// Returns the socket of the service on this node.
    pub(crate) fn socket(&self, run_dir: &Path) -> PathBuf {
        match &self.instance {
            Some(instance) => run_dir.join(&self.service).join(format!("{instance}.sock")),
            None => run_dir.join(format!("{}.sock", self.service)),
        }
    }

    /// Returns the name of the service in messages, like `cluster`, `vmm@0123` or `cluster on n2`.
    pub(crate) fn peer(&self, node: Option<&str>) -> String {
        let mut peer = self.service.clone();
        if let Some(instance) = &self.instance {
            peer.push('@');
            peer.push_str(instance);
        }
        if let Some(node) = node {
            peer.push_str(" on ");
            peer.push_str(node);
        }
        peer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(service: &str, node: Option<&str>, key: Option<Key>) -> Route {
        let node = node.map(|node| node.parse().expect("a name"));
        Route {
            service: service.to_owned(),
            instance: None,
            node,
            key,
            bulk: false,
            controller: false,
            own: false,
            needs_handle: false,
        }
    }

    #[test]
    fn only_calls_known_to_be_local_bypass_the_agent() {
        let here: Name = "n1".parse().expect("a name");
        let secret = Secret::new("acpk.77");
        let asks = |service: &str, node: Option<&str>, key: Option<Key>, here: Option<&Name>| {
            route(service, node, key).needs_agent(here)
        };
        assert!(!asks("cluster", None, None, None), "no node is this node");
        assert!(asks("cluster", Some("n1"), None, None), "which node this is, the agent knows");
        assert!(!asks("cluster", Some("n1"), None, Some(&here)));
        assert!(asks("cluster", Some("n2"), None, Some(&here)));
        assert!(asks("hub", None, None, Some(&here)), "where it is changes");
        assert!(asks("cluster", None, Some(Key::Always(secret)), Some(&here)), "a key counts here, too");
        assert!(!asks("cluster", None, Some(Key::RootElsewhere), Some(&here)));
        assert!(
            Route { controller: true, ..route("cluster", None, None) }.needs_agent(Some(&here)),
            "who that is changes"
        );
        let own = Route { own: true, ..route("hub", None, None) };
        assert!(!own.needs_agent(None));
    }

    #[test]
    fn a_secret_is_never_shown() {
        let route = route("cluster", Some("n2"), Some(Key::Always(Secret::new("acpk.77"))));
        assert!(!format!("{route:?}").contains("acpk"), "{route:?}");
    }
}
