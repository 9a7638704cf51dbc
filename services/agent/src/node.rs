//! This node: the parts that do not depend on a cluster, and the current membership.

use std::{
    collections::BTreeMap,
    future::Future,
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use acp_base::{Failure, Mutex, Name, Uid};
use acp_io_daemon::{Context, Health};
use tokio::{net::TcpListener, sync::watch};

use crate::{
    authority::Credential,
    config::Config,
    database, housekeeping, hub_session,
    identity::Identity,
    listener,
    member::{Member, MemberError},
    persist::{Record, Store},
    rejection_log::RejectionLog,
    renewal, reverse,
};

/// Shared state of the agent.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) context: Context,
    pub(crate) config: Config,
    pub(crate) identity: Identity,
    pub(crate) store: Store,
    pub(crate) refused: RejectionLog,
    pub(crate) handles: crate::delegation::Handles,
    pub(crate) key_uses: crate::key_use::KeyUses,
    /// Last known migration address of each node that was called.
    pub(crate) migration_addresses: Mutex<BTreeMap<Name, Option<IpAddr>>>,
    pub(crate) problems: HealthProblems,
    /// Held while the membership changes. There is one change at a time.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// Set if this node runs on another host. Then all calls are rejected.
    aside: OnceLock<Failure>,
    /// Name of this node in its own log while it is not in a cluster, or `None` if it is not known yet.
    renamed: watch::Sender<Option<Name>>,
    /// ID for the next membership, from the cluster service.
    uid: Mutex<Uid>,
    member: watch::Sender<Option<Arc<Member>>>,
}

impl Node {
    pub(crate) fn new(context: Context, config: Config, identity: Identity) -> Self {
        Self {
            aside: OnceLock::new(),
            renamed: watch::Sender::new(None),
            uid: Mutex::new(Uid::from_u128(0)),
            store: Store::new(&context.paths.state),
            problems: HealthProblems::new(context.health.clone()),
            context,
            config,
            identity,
            refused: RejectionLog::default(),
            handles: crate::delegation::Handles::default(),
            key_uses: crate::key_use::KeyUses::default(),
            migration_addresses: Mutex::default(),
            changing: tokio::sync::Mutex::default(),
            member: watch::Sender::new(None),
        }
    }

    /// Records that this node runs on another host.
    pub(crate) fn mark_duplicate(&self, failure: Failure) {
        tracing::error!(%failure, "this node already runs on another host");
        self.problems.set("identity", Some(failure.message.clone()));
        self.aside.get_or_init(|| failure);
    }

    /// Rejects calls if this node runs on another host.
    pub(crate) fn is_itself(&self) -> Result<(), Failure> {
        self.aside.get().cloned().map_or(Ok(()), Err)
    }

    /// Returns the current membership, or `None` if the node is not in a cluster.
    pub(crate) fn member(&self) -> Option<Arc<Member>> {
        self.member.borrow().clone()
    }

    /// Verifies the secret of an API key, or a session token.
    pub(crate) async fn verify(&self, secret: &str) -> Result<Credential, Failure> {
        match self.member() {
            Some(member) => Ok(member.verify(secret)?),
            None => crate::standalone_keys::verify(self, secret).await,
        }
    }

    /// Watches the membership.
    pub(crate) fn watch(&self) -> watch::Receiver<Option<Arc<Member>>> {
        self.member.subscribe()
    }

    /// Returns the id of this node while it is not in a cluster.
    pub(crate) fn uid(&self) -> Uid {
        *self.uid.lock()
    }

    /// Sets the id of this node, as the cluster service reports it.
    pub(crate) fn identify(&self, uid: Uid) {
        *self.uid.lock() = uid;
    }

    /// Returns the name of this node in the directory or its own log. It may have been renamed since the agent started.
    pub(crate) fn name(&self) -> Name {
        let renamed = match self.member() {
            Some(member) => member.of(member.me).map(|own| own.name),
            None => self.renamed.borrow().clone(),
        };
        renamed.unwrap_or_else(|| self.context.node())
    }

    /// Sets the name of this node in its own log.
    pub(crate) fn rename(&self, name: Name) {
        self.renamed.send_replace(Some(name));
    }

    /// Watches the name of this node in its own log.
    pub(crate) fn watch_name(&self) -> watch::Receiver<Option<Name>> {
        self.renamed.subscribe()
    }

    /// Starts a membership: accepts connections from other nodes, and connects to the control plane.
    pub(crate) fn begin(
        self: &Arc<Self>,
        record: Record,
        listener: Option<TcpListener>,
    ) -> Result<Arc<Member>, MemberError> {
        let member = Member::new(&self.identity.key, self.store.clone(), record)?;
        let member = Arc::new(member);
        self.member.send_replace(Some(Arc::clone(&member)));
        self.run(&member, "listener", listener::run(Arc::clone(self), Arc::clone(&member), listener));
        self.run(&member, "hub session", hub_session::run(Arc::clone(self), Arc::clone(&member)));
        self.run(&member, "database", database::retry_join_log(Arc::clone(self), Arc::clone(&member)));
        self.run(&member, "reverse link", reverse::run(Arc::clone(self), Arc::clone(&member)));
        self.run(&member, "renewal", renewal::run(Arc::clone(self), Arc::clone(&member)));
        self.run(&member, "tidy", housekeeping::run(Arc::clone(self), Arc::clone(&member)));
        tracing::info!(cluster = %member.cluster.name, address = member.address, "started the membership in a cluster");
        Ok(member)
    }

    /// Ends the membership. The node is no longer in a cluster.
    pub(crate) fn end(&self) {
        self.member.send_replace(None);
        self.problems.clear();
    }

    /// Runs a task until it ends, the agent is drained, or the membership ends.
    fn run(&self, member: &Arc<Member>, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        let left = member.left.clone();
        self.context.spawn(name, async move {
            let _ended = left.run_until_cancelled(work).await;
        });
    }
}

/// Problems of the node, reported as its health. Each part reports its own.
#[derive(Debug)]
pub(crate) struct HealthProblems {
    known: Mutex<BTreeMap<&'static str, String>>,
    health: Health,
}

impl HealthProblems {
    fn new(health: Health) -> Self {
        Self { known: Mutex::default(), health }
    }

    /// Sets or clears the problem of a part.
    pub(crate) fn set(&self, part: &'static str, problem: Option<String>) {
        let mut known = self.known.lock();
        match problem {
            Some(problem) => known.insert(part, problem),
            None => known.remove(part),
        };
        self.health.degrade(known.values().cloned().collect::<Vec<_>>().join("; "));
    }

    fn clear(&self) {
        self.known.lock().clear();
        self.health.ok();
    }
}
