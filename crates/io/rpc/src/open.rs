//! Opens conversations with services on other nodes through the agent.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use acp_base::{Code, Failure, Retry};
use acp_wire_api::{
    Empty,
    agent::{GetStatus, Open, OpenRequest},
    routing::placement,
    webapi::RemoteOpen,
};
use tokio::time::timeout_at;

use crate::{
    Conversation, ServiceClient,
    backoff::Backoff,
    key_file,
    route::{Key, Secret},
    service::CallInProgress,
    verb::Verb,
};

/// Name of the agent, which is connected to the other nodes.
const AGENT: &str = "agent";

/// Delays before the agent is asked again after it could not reach the service. The agent itself waits for connections
/// to nodes. These delays are for errors that it reports immediately, for example because the service is starting.
const OPEN_PAUSE_MIN: Duration = Duration::from_millis(20);
const OPEN_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Minimum remaining time for another attempt. With less time, the agent could not succeed.
const ATTEMPT_MIN: Duration = Duration::from_millis(250);

impl ServiceClient {
    /// Asks the agent to connect to the service, until it succeeds, the deadline is near, or a retry cannot help. This
    /// does not execute anything on the service.
    pub(crate) async fn open(&self, begun: CallInProgress) -> Result<Conversation, Failure> {
        if placement(&self.route.service).is_none() {
            let text = format!("{} can only be called on its own node", self.route.peer(None));
            return Err(Failure::invalid(text));
        }
        let mut pause = Backoff::new(OPEN_PAUSE_MIN, OPEN_PAUSE_MAX);
        let mut attempt = self.try_open(begun).await;
        loop {
            let failure = match attempt {
                Ok(conversation) => return Ok(conversation),
                Err(failure) => failure,
            };
            let may_pass = failure.code == Code::Unavailable && failure.retry == Retry::Later;
            if !may_pass || !pause.until(begun.deadline - ATTEMPT_MIN).await {
                return Err(failure);
            }
            // If the time runs out in this attempt, the reason of the previous one says more.
            attempt = match timeout_at(begun.deadline, self.try_open(begun)).await {
                Ok(Err(late)) if late.code == Code::DeadlineExceeded => return Err(failure),
                Ok(attempt) => attempt,
                Err(_elapsed) => return Err(failure),
            };
        }
    }

    async fn try_open(&self, begun: CallInProgress) -> Result<Conversation, Failure> {
        match &self.route.key {
            None | Some(Key::Handle(_) | Key::Job(_)) => self.open_with(None, begun).await,
            Some(Key::RootElsewhere) if self.route.needs_handle => {
                // With the key, the job can also work on other nodes. Root needs no valid key for this node.
                let key = root_key(self.root_key_path(begun).await?)?;
                let is_local = self.route.node.as_ref().is_none_or(|node| self.client.shared.here() == Some(node));
                match self.open_with(key.as_ref(), begun).await {
                    Err(failure) if failure.code == Code::PermissionDenied && key.is_some() && is_local => {
                        self.open_with(None, begun).await
                    }
                    opened => opened,
                }
            }
            Some(Key::Always(secret)) => self.open_with(Some(secret), begun).await,
            Some(Key::RootElsewhere) if self.route.node.is_some() => {
                let path = self.root_key_path(begun).await?;
                if !self.route.needs_agent(self.client.shared.here()) {
                    return self.connect_here(begun).await;
                }
                self.open_with(root_key(path)?.as_ref(), begun).await
            }
            Some(Key::RootElsewhere) => {
                // The node of a service that moves is known only after the agent has connected to it.
                let found = self.open_with(None, begun).await?;
                if !found.is_carried() {
                    return Ok(found);
                }
                match root_key(self.root_key_path(begun).await?)? {
                    Some(secret) => self.open_with(Some(&secret), begun).await,
                    None => Ok(found),
                }
            }
        }
    }

    async fn open_with(&self, key: Option<&Secret>, begun: CallInProgress) -> Result<Conversation, Failure> {
        if let Some(remote) = &self.client.shared.remote {
            let (reply, socket) =
                remote.open(RemoteOpen { request: self.request(key), is_own: self.route.own }).await?;
            return Ok(Conversation::over(socket)?.carried(self.route.peer(Some(&reply.node)), reply.hops));
        }
        let mut conversation = self.connect_agent(begun).await?;
        let answer = conversation.exchange::<Open>(&self.request(key), &[], self.context(begun)).await;
        let (reply, _fds) = answer.map_err(|error| error.into_failure(Verb::of::<Open>()))?;
        if !reply.local {
            return Ok(conversation.carried(self.route.peer(Some(&reply.node)), reply.hops));
        }
        // Store this only for a selected node. The node of a service that moves can change.
        if let Some(node) = self.route.node.as_ref().filter(|node| node.as_str() == reply.node) {
            self.client.shared.set_here(node.clone());
        }
        self.connect_here(begun).await
    }

    /// Asks the agent for the path of root's API key, and for the name of this node.
    async fn root_key_path(&self, begun: CallInProgress) -> Result<&Path, Failure> {
        let ask = async || {
            let mut conversation = self.connect_agent(begun).await?;
            let answer = conversation.exchange::<GetStatus>(&Empty {}, &[], self.context(begun)).await;
            let (status, _fds) = answer.map_err(|error| error.into_failure(Verb::of::<GetStatus>()))?;
            self.client.shared.set_here(status.name);
            Ok(PathBuf::from(status.root_key_path))
        };
        self.client.shared.root_key_path.get_or_try_init(ask).await.map(PathBuf::as_path)
    }

    async fn connect_agent(&self, begun: CallInProgress) -> Result<Conversation, Failure> {
        let path = self.client.run_dir().join(AGENT).with_extension("sock");
        Conversation::connect(&path, AGENT, begun.deadline).await
    }

    async fn connect_here(&self, begun: CallInProgress) -> Result<Conversation, Failure> {
        Conversation::connect(&self.socket, &self.route.peer(None), begun.deadline).await
    }

    fn request(&self, key: Option<&Secret>) -> OpenRequest {
        OpenRequest {
            service: self.route.service.clone(),
            instance: self.route.instance.clone(),
            node: self.route.node.clone(),
            controller: self.route.controller,
            key: key.map(|secret| secret.expose().to_owned()),
            from: key.and_then(Secret::address),
            on_behalf: if let Some(Key::Handle(handle)) = self.route.key { Some(handle) } else { None },
            job: if let Some(Key::Job(access)) = self.route.key { Some(access) } else { None },
            bulk: self.route.bulk,
            needs_handle: self.route.needs_handle,
        }
    }
}

/// Reads the API key of this node's root user, if it exists and the caller may read it.
fn root_key(path: &Path) -> Result<Option<Secret>, Failure> {
    match key_file::read(path) {
        Ok(secret) => Ok(secret.as_deref().map(Secret::new)),
        // Without the key, calls have the rights of the node.
        Err(failure) if failure.code == Code::PermissionDenied => Ok(None),
        Err(failure) => Err(failure),
    }
}
