//! Connection to the daemons of this node, and through its agent to the daemons of other nodes.

use std::{io, path::Path, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Name};
use acp_io_rpc::{CallTrace, Client, DEADLINE_DEFAULT, ServiceClient, default_deadline, key_file, remote::Remote};
use acp_wire_api::{
    Empty, Method, agent, cluster,
    routing::{Placement, placement},
};

use crate::{Events, Jobs, Nodes, Objects, Options, Quorum, Systems, home};

/// Connection to the daemons of this node, and through its agent to the daemons of other nodes. It is cheap to clone.
/// Clones share their open conversations.
#[derive(Clone, Debug)]
pub struct Connection {
    client: Client,
    node: Option<Name>,
    has_key: bool,
    timeout: Duration,
    /// Whether the limit was chosen with [`Connection::timeout`]. Otherwise the default stands for that of each service.
    is_chosen: bool,
}

impl Connection {
    /// Creates a connection with these options. It does not connect before the first call.
    ///
    /// # Errors
    /// `NotFound`, `PermissionDenied` or `FailedPrecondition` if the key file does not exist, is not readable, or is
    /// readable by other users ([`key_file::read`]).
    pub fn new(options: Options) -> Result<Self, Failure> {
        let client = Client::new(options.run_dir);
        let client = match &options.key_file {
            Some(path) => client.with_key(&secret(path)?),
            None => client.with_root_key(),
        };
        let client = client.on(options.node.as_ref());
        Ok(Self {
            client,
            node: options.node,
            has_key: options.key_file.is_some(),
            timeout: options.timeout,
            is_chosen: false,
        })
    }

    /// Creates a connection from outside the cluster, with an API key or a session token.
    pub fn remote(remote: Arc<dyn Remote>, secret: &str, timeout: Duration) -> Self {
        Self { client: Client::remote(remote, secret), node: None, has_key: true, timeout, is_chosen: false }
    }

    /// Returns whether the program runs outside the cluster.
    pub fn is_remote(&self) -> bool {
        self.client.is_remote()
    }

    /// Creates a connection from an existing client, which already has the key of its caller and calls services on
    /// `node`.
    pub fn over(client: Client, node: Name, timeout: Duration) -> Self {
        Self { client, node: Some(node), has_key: true, timeout, is_chosen: false }
    }

    /// Creates a connection from a client that has the rights of somebody else, without selecting a node.
    pub const fn delegated(client: Client, timeout: Duration) -> Self {
        Self { client, node: None, has_key: true, timeout, is_chosen: false }
    }

    /// Returns a connection that ends each change after its plan; see [`Client::planning`].
    #[must_use]
    pub fn planning(&self) -> Self {
        Self { client: self.client.planning(), ..self.clone() }
    }

    /// Returns a connection whose calls carry this request ID.
    #[must_use]
    pub fn with_request_id(&self, id: &str) -> Self {
        Self { client: self.client.with_request_id(id), ..self.clone() }
    }

    /// Returns a connection whose calls are executed on another node. `None` is the node on which the program runs.
    #[must_use]
    pub fn on(&self, node: Option<&Name>) -> Self {
        Self { client: self.client.on(node), node: node.cloned(), ..self.clone() }
    }

    /// Returns a connection with another time limit per call. The limit includes the time to connect to the service.
    #[must_use]
    pub fn timeout(&self, timeout: Duration) -> Self {
        Self { timeout, is_chosen: true, ..self.clone() }
    }

    /// Returns a connection that reports each answered call, and the path that the call took, to `sink`.
    #[must_use]
    pub fn tracing(&self, sink: impl Fn(CallTrace) + Send + Sync + 'static) -> Self {
        Self { client: self.client.tracing(sink), ..self.clone() }
    }

    /// Returns the selected node.
    pub fn node(&self) -> Option<&Name> {
        self.node.as_ref()
    }

    /// Returns whether calls go directly to the sockets of the node on which the program runs. Such calls have the
    /// rights of the caller's user, and can carry file descriptors. Asks the agent if a node was selected.
    pub async fn is_direct(&self) -> Result<bool, Failure> {
        match &self.node {
            _ if self.has_key => Ok(false),
            None => Ok(true),
            Some(node) => Ok(self.here().await? == *node),
        }
    }

    /// Asks the agent for the name of the node on which the program runs.
    pub async fn here(&self) -> Result<Name, Failure> {
        let agent = self.client.own("agent").deadline(self.timeout);
        self.check_socket("agent")?;
        let status = agent.call::<agent::GetStatus>(Empty {}).await?;
        self.client.learn(&status);
        Ok(status.name)
    }

    /// Returns a client for a daemon of the selected node, or for a service that exists once in the cluster. Fails
    /// immediately if a socket of this node does not exist: sockets remain when their daemon stops.
    pub fn service(&self, noun: &str) -> Result<ServiceClient, Failure> {
        let is_here = self.node.is_none() && !self.has_key && placement(noun) != Some(Placement::Single);
        self.check_socket(if is_here { noun } else { "agent" })?;
        let is_default = !self.is_chosen && self.timeout == DEADLINE_DEFAULT;
        Ok(self.client.service(noun).deadline(if is_default { default_deadline(noun) } else { self.timeout }))
    }

    /// Returns a client for one instance of a daemon that has several instances on a node, like the monitor of a
    /// system.
    pub fn instance(&self, noun: &str, instance: &str) -> Result<ServiceClient, Failure> {
        if self.node.is_none() && !self.has_key {
            check(&self.client.run_dir().join(noun).join(format!("{instance}.sock")), noun)?;
        }
        Ok(self.client.instance(noun, instance).deadline(self.timeout))
    }

    /// Returns a client for the daemon on the selected node itself, even if other calls to this service would go to
    /// another node. Use it for questions about the daemon itself. On the program's own node, the call has the rights
    /// of the program's user.
    pub fn daemon(&self, noun: &str) -> Result<ServiceClient, Failure> {
        if self.node.is_some() {
            return self.service(noun);
        }
        self.check_socket(noun)?;
        Ok(self.client.own(noun).deadline(self.timeout))
    }

    /// Calls a method of a service.
    pub async fn call<M: Method>(&self, noun: &str, request: M::Request) -> Result<M::Reply, Failure> {
        self.service(noun)?.call::<M>(request).await
    }

    /// Returns the API for objects of all kinds, as the cluster service of the node knows them.
    pub const fn objects(&self) -> Objects<'_> {
        Objects::new(self)
    }

    /// Returns the API for the systems of the cluster.
    pub const fn systems(&self) -> Systems<'_> {
        Systems::new(self)
    }

    /// Returns the API for the jobs of a service, like `hypervisor`.
    pub const fn jobs<'a>(&'a self, owner: &'a str) -> Jobs<'a> {
        Jobs::new(self, owner)
    }

    /// Returns the API for the members of the cluster.
    pub const fn nodes(&self) -> Nodes<'_> {
        Nodes::new(self)
    }

    /// Returns the API for the voters of the cluster log.
    pub const fn quorum(&self) -> Quorum<'_> {
        Quorum::new(self)
    }

    /// Returns the API for events: the entries of the cluster log.
    pub const fn events(&self) -> Events<'_> {
        Events::new(self)
    }

    /// Returns a connection to the node of the system ([`home::of_system`]). If a node was selected, or the system is
    /// on this node, returns the same connection.
    ///
    /// # Errors
    /// Errors of the node's cluster service: `NotFound` if the system does not exist.
    pub async fn at_system(&self, name: &Name) -> Result<Self, Failure> {
        if self.node.is_some() {
            return Ok(self.clone());
        }
        let cluster = self.service(home::CLUSTER)?;
        let home = home::of_system(&cluster, name).await?;
        let here = cluster.call::<cluster::GetStatus>(Empty {}).await?.node;
        Ok(if home == here { self.clone() } else { self.on(Some(&home)) })
    }

    /// Returns a connection to the node that the system has been migrated to, if a call failed because the node that
    /// was `called` no longer has the system. Returns `None` if the user selected a node, because then only that node
    /// is meant.
    pub async fn after_move(&self, name: &Name, called: &Self, failure: &Failure) -> Option<Self> {
        if failure.code != Code::NotFound || self.node.is_some() {
            return None;
        }
        let home = home::of_system_now(&self.service(home::CLUSTER).ok()?, name).await.ok()?;
        let was_there = match &called.node {
            Some(node) => *node == home,
            None => self.here().await.ok()? == home,
        };
        (!was_there).then(|| called.on(Some(&home)))
    }

    fn check_socket(&self, noun: &str) -> Result<(), Failure> {
        if self.is_remote() { Ok(()) } else { check(&self.client.run_dir().join(format!("{noun}.sock")), noun) }
    }
}

fn check(socket: &Path, whose: &str) -> Result<(), Failure> {
    // The framework creates the sockets of all daemons that the roles of the node allow.
    let is_withheld = || {
        ["storage", "network", "hypervisor", "backup", "dns"].contains(&whose)
            && socket.with_file_name("webapi.sock").exists()
    };
    match socket.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound && is_withheld() => Err(Failure::unavailable(format!(
            "{whose} does not run on this node, which is a witness or lacks the role; give this command on a server"
        ))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Failure::unavailable(format!(
            "{whose} is not running: there is no socket {}; is the node up, and is this its run directory?",
            socket.display()
        ))),
        // Connecting reports any other error more precisely.
        Ok(_) | Err(_) => Ok(()),
    }
}

fn secret(path: &Path) -> Result<String, Failure> {
    key_file::read(path)?.ok_or_else(|| Failure::not_found(format!("there is no key file {}", path.display())))
}
