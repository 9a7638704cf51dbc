//! Session: the connection, the output and the global options that all commands use.

use std::{collections::BTreeSet, fmt::Display, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Name, Uid};
use acp_client::{Connection, Options, Project, ServiceClient};
use acp_wire_api::{Empty, Method, Scope, auth::GetCaller, cluster::Selector};
use acp_wire_model::{
    Kind, Object,
    project::{DEFAULT, qualify, suffix},
    user::AUTH,
};
use tokio::time::timeout;

use crate::{
    args::Global,
    confirm::{confirm, confirm_by_name},
    contexts,
    output::Output,
    remote::Servers,
    trace,
};

/// Default timeout of calls that only return after units have stopped or started.
const PATIENCE: Duration = Duration::from_secs(180);

/// Timeout for finding out on which node a system is. It is longer than an election.
const HOME_LIMIT: Duration = Duration::from_secs(5);

/// Request to a user in the state `unconfirmed`.
pub(crate) const SIGN_IN_AGAIN: &str =
    "your provider cannot confirm your account, so your access ends soon; to keep it: acpctl login";

/// Global options of one run of the program, and the resulting connection.
#[derive(Debug)]
pub(crate) struct Session {
    acp: Connection,
    /// Nodes of the context, if this program runs outside the cluster.
    servers: Option<Arc<Servers>>,
    is_elsewhere: bool,
    is_agreed: bool,
    is_plan: bool,
    timeout: Option<Duration>,
    options: Vec<String>,
    /// The project from `--project` or the context.
    pub(crate) given_project: Option<Name>,
    has_key: bool,
    /// Whether `show` and `list` print the secrets that the caller may read.
    pub(crate) shows_secrets: bool,
    project: tokio::sync::OnceCell<Option<Project>>,
    /// The global options, with the context that was current at the start.
    global: Global,
    pub(crate) out: Output,
}

impl Session {
    /// Opens a session. Asks the agent for the name of this node if the options may refer to another one.
    pub(crate) async fn open(global: &Global) -> Result<Self, Failure> {
        let timeout = global.timeout.map(|span| span.0);
        let (run_dir, key_file) = (global.run_dir.clone(), global.key_file.clone());
        let usual = Options::default();
        let context = contexts::selected(global)?;
        let given_project = global.project.clone().or_else(|| context.as_ref()?.project.clone());
        let (acp, servers) = match context {
            Some(context) => {
                let (secret, servers) = (context.secret()?, Servers::new(context.servers));
                (Connection::remote(servers.clone(), &secret, usual.timeout), Some(servers))
            }
            None => (Connection::new(Options { run_dir, key_file, ..usual })?, None),
        };
        let acp = timeout.map(|timeout| acp.timeout(timeout)).unwrap_or(acp);
        let format = global.output;
        let acp = if global.trace { acp.tracing(move |call| trace::say(format, &call)) } else { acp };
        let acp = if global.is_plan { acp.planning() } else { acp };
        if global.secrets {
            crate::private_file::restrict_stdout();
        }
        let out = Output::new(format);
        let mut session = Self {
            acp,
            given_project,
            shows_secrets: global.secrets,
            has_key: servers.is_some() || global.key_file.is_some(),
            project: tokio::sync::OnceCell::new(),
            is_elsewhere: servers.is_some(),
            servers,
            is_agreed: global.yes || global.is_plan,
            is_plan: global.is_plan,
            timeout,
            options: contexts::options(global)?,
            global: Global { context: contexts::name(global)?, ..global.clone() },
            out,
        };
        if let Some(node) = &global.node {
            session.go_to(node).await?;
        }
        Ok(session)
    }

    /// Returns the project that completes short names: the given one, or else the only one of the caller. `None` is `default`.
    pub(crate) async fn project(&self) -> Result<Option<&Project>, Failure> {
        let find = async {
            let name = match &self.given_project {
                Some(name) => name.to_string(),
                None if !self.has_key => return Ok(None),
                None => {
                    // If this fails, so does the command, with its own error.
                    let caller = self.acp.timeout(HOME_LIMIT).call::<GetCaller>(AUTH, Empty {}).await;
                    if caller.as_ref().is_ok_and(|caller| caller.is_unconfirmed) {
                        crate::error::say(&format!("note: {SIGN_IN_AGAIN}"));
                    }
                    let rights = caller.ok().and_then(|caller| caller.rights).unwrap_or_default();
                    let of_systems = rights.systems.keys().map(|name| suffix(name).unwrap_or(DEFAULT));
                    let mut all: BTreeSet<&str> =
                        rights.projects.keys().map(String::as_str).chain(of_systems).collect();
                    all.retain(|name| {
                        *name != DEFAULT || !rights.reads_cluster() || rights.projects.get(DEFAULT) > Some(&Scope::Read)
                    });
                    match (all.pop_first(), all.is_empty()) {
                        (Some(only), true) => only.to_owned(),
                        _ => return Ok(None),
                    }
                }
            };
            if name == DEFAULT {
                return Ok(None);
            }
            let mut project = self.acp.objects().project_of(&qualify("any", &name)).await?;
            if project.name != name && self.given_project.is_some() {
                return Err(Failure::not_found(format!("there is no project {name}; see: acpctl project list")));
            }
            project.name = name;
            Ok(Some(project))
        };
        self.project.get_or_try_init(|| find).await.map(Option::as_ref)
    }

    /// Returns the mode of the caller's key.
    pub(crate) async fn mode(&self) -> Option<acp_wire_api::principal::KeyMode> {
        if self.has_key { self.acp.call::<GetCaller>(AUTH, Empty {}).await.ok()?.rights?.mode } else { None }
    }

    /// Returns the full name of a new object whose name the user has not given.
    pub(crate) async fn qualify(&self, name: &str) -> Result<String, Failure> {
        let project = self.project().await?.filter(|project| !project.is_full(name));
        Ok(qualify(name, project.map_or(DEFAULT, |project| &project.name)))
    }

    /// Opens another session with the same cluster, through the first node that answers now.
    pub(crate) async fn reopen(&self) -> Result<Self, Failure> {
        Self::open(&self.global).await
    }

    /// Switches to the node of a system, unless `--node` is given. If that node cannot be determined, the session stays
    /// on this node, and the next call reports the problem.
    pub(crate) async fn go_to_system(&mut self, name: &Name) -> Result<(), Failure> {
        match self.acp.at_system(name).await {
            Ok(acp) => {
                self.is_elsewhere |= acp.node() != self.acp.node();
                self.acp = acp;
                Ok(())
            }
            Err(failure) if failure.code == Code::DeadlineExceeded => Err(failure),
            Err(_failure) => Ok(()),
        }
    }

    /// Returns a connection to the node of a system, unless `--node` is given. If that node cannot be determined,
    /// returns this node: its own systems can be managed even if its cluster service hangs, and for other systems it
    /// reports the problem. Finding the node takes at most half of the caller's timeout.
    pub(crate) async fn home_of(&self, name: &Name) -> Connection {
        let limit = self.timeout.map_or(HOME_LIMIT, |given| HOME_LIMIT.min(given / 2));
        match (timeout(limit, self.acp.at_system(name)).await, self.timeout) {
            (Ok(Ok(home)), _) => home,
            (Ok(Err(_)) | Err(_), Some(given)) => self.acp.timeout(given.saturating_sub(limit)),
            (Ok(Err(_)) | Err(_), None) => self.acp.clone(),
        }
    }

    /// Calls the node of a system. If the system has been migrated in the meantime, repeats the call on the new node.
    /// Also returns the connection that was used.
    pub(crate) async fn at_home<T>(
        &self,
        name: &Name,
        call: impl AsyncFn(&Connection) -> Result<T, Failure>,
    ) -> Result<(Connection, T), Failure> {
        let acp = self.home_of(name).await;
        match call(&acp).await {
            Ok(done) => Ok((acp, done)),
            Err(failure) => match self.acp.after_move(name, &acp, &failure).await {
                Some(home) => call(&home).await.map(|done| (home, done)),
                None => Err(failure),
            },
        }
    }

    /// Returns the present destination of calls, for [`Self::return_to`].
    pub(crate) fn place(&self) -> (Connection, bool) {
        (self.acp.clone(), self.is_elsewhere)
    }

    /// Restores an earlier destination of calls.
    pub(crate) fn return_to(&mut self, (acp, is_elsewhere): &(Connection, bool)) {
        (self.acp, self.is_elsewhere) = (acp.clone(), *is_elsewhere);
    }

    /// Directs all further calls to this node.
    pub(crate) async fn go_to(&mut self, node: &Name) -> Result<(), Failure> {
        self.is_elsewhere = self.acp.is_remote() || self.acp.here().await? != *node;
        self.acp = self.acp.on(Some(node));
        Ok(())
    }

    /// Switches to the node of a job or a unit, unless `--node` is given.
    pub(crate) async fn go_to_object(&mut self, kind: Kind, name: &str) -> Result<(), Failure> {
        if self.acp.node().is_none()
            && let Some(node) = self.acp.objects().node_of(kind, name).await?
            && self.acp.here().await.is_ok_and(|here| here != node)
        {
            self.go_to(&node).await?;
        }
        Ok(())
    }

    /// Returns the address of the node through which a program outside the cluster calls.
    pub(crate) fn server(&self) -> Option<String> {
        self.servers.as_ref()?.address()
    }

    /// Returns the server that is in use, if the session is remote and has made a call.
    pub(crate) fn chosen_server(&self) -> Option<crate::remote::Server> {
        self.servers.as_ref()?.chosen()
    }

    /// Returns whether the operator has agreed in advance.
    pub(crate) const fn is_agreed(&self) -> bool {
        self.is_agreed
    }

    /// Returns the options with which another run of this program reaches the same cluster.
    pub(crate) fn options(&self) -> &[String] {
        &self.options
    }

    /// Returns whether the command ends with the plan of its first change.
    pub(crate) const fn is_plan(&self) -> bool {
        self.is_plan
    }

    /// Returns the value of `--timeout` in milliseconds, for a job that applies it itself.
    pub(crate) fn timeout_ms(&self) -> Option<u64> {
        self.timeout.map(|timeout| u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX))
    }

    /// Returns the value of `--timeout`.
    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    /// Returns the connection to the cluster with the global options.
    pub(crate) const fn acp(&self) -> &Connection {
        &self.acp
    }

    /// Returns whether calls go to another node.
    pub(crate) const fn is_elsewhere(&self) -> bool {
        self.is_elsewhere
    }

    /// Returns a suggested command for the same node.
    pub(crate) fn advice(&self, command: &str) -> String {
        advice(&self.acp, command)
    }

    /// Returns a client of a daemon. Fails at once if the socket does not exist, because sockets remain when their
    /// daemons restart.
    pub(crate) fn service(&self, noun: &str) -> Result<ServiceClient, Failure> {
        self.acp.service(noun)
    }

    /// Returns a client of this node's own daemon, even if calls usually go to another node's.
    pub(crate) fn daemon(&self, noun: &str) -> Result<ServiceClient, Failure> {
        self.acp.daemon(noun)
    }

    /// Returns a client of a system's vmm.
    pub(crate) fn vmm(&self, system: &Uid) -> Result<ServiceClient, Failure> {
        self.acp.instance("vmm", &system.simple())
    }

    /// Calls a daemon.
    pub(crate) async fn call<M: Method>(&self, noun: &str, request: M::Request) -> Result<M::Reply, Failure> {
        self.acp.call::<M>(noun, request).await
    }

    /// Calls a daemon with a long timeout.
    pub(crate) async fn call_patiently<M: Method>(&self, noun: &str, request: M::Request) -> Result<M::Reply, Failure> {
        self.patient().call::<M>(noun, request).await
    }

    /// Returns a connection with a long timeout.
    pub(crate) fn patient(&self) -> Connection {
        self.patiently(&self.acp)
    }

    /// Returns the given connection with a long timeout.
    pub(crate) fn patiently(&self, acp: &Connection) -> Connection {
        acp.timeout(self.timeout.unwrap_or(PATIENCE))
    }

    /// Returns all objects of a kind that meet the conditions, sorted by name. Without `--node`, those of all nodes.
    pub(crate) async fn list(&self, kind: Kind, selectors: Vec<Selector>) -> Result<Vec<Object>, Failure> {
        if kind.is_per_node() && self.acp.node().is_none() {
            return self.acp.objects().list_everywhere(kind, selectors).await;
        }
        self.acp.objects().list(kind, selectors).await
    }

    /// Returns one object.
    pub(crate) async fn get(&self, kind: Kind, name: &str) -> Result<Object, Failure> {
        self.acp.objects().get(kind, name).await
    }

    /// Checks that all these objects exist before asking for confirmation and before deleting the first one. This
    /// catches typing errors such as a space instead of the slash in the name of a snapshot, which would also name its
    /// system. Other errors are reported by the operation itself.
    pub(crate) async fn check_known(&self, kind: Kind, names: &[impl Display]) -> Result<(), Failure> {
        let is_one = names.len() == 1;
        for name in names.iter().filter(|_name| !self.is_agreed || !is_one) {
            if let Err(failure) = self.get(kind, &name.to_string()).await
                && failure.code == Code::NotFound
            {
                let message = format!("{}; nothing was changed", failure.message);
                return Err(if is_one { failure } else { Failure { message, ..failure } });
            }
        }
        Ok(())
    }

    /// Returns without an error if the operator agrees to `deed`.
    pub(crate) fn confirm(&self, deed: &str) -> Result<(), Failure> {
        confirm(self.is_agreed, deed)
    }

    /// Same as [`Self::confirm`], but the operator must type `name`, the name of the affected object.
    pub(crate) fn confirm_by_name(&self, deed: &str, name: &str) -> Result<(), Failure> {
        confirm_by_name(self.is_agreed, deed, name)
    }
}

/// Returns a suggested command for the node of this connection.
pub(crate) fn advice(acp: &Connection, command: &str) -> String {
    match acp.node() {
        Some(node) => format!("acpctl --node {node} {command}"),
        None => format!("acpctl {command}"),
    }
}
