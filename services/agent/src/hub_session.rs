//! Session with the control plane: a permanent watch on the directory at one of the controllers. While it is open,
//! other members see this node as online.
//!
//! **Invariant**: a working session is replaced only after the new one has received its first message.

use std::{sync::Arc, time::Duration};

use acp_base::{Change, Code, Failure, sentence};
use acp_io_node_link::Class;
use acp_wire_api::hub::{self, WatchDirectory, WatchDirectoryReply, WatchDirectoryRequest};
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    adopt::{AdoptError, AdoptOutcome},
    context::Context,
    dial::{self, DialError},
    keep_alive,
    limits::{BETTER_PERIOD, CONTROLLER_LIMIT, HUB_LIMIT, HUB_SILENCE_MAX, PAUSE_MIN},
    local_call::LocalCall,
    member::Member,
    node::Node,
    readdress,
    route::{self, Limits},
    socket,
};

/// Follows the directory until the membership ends.
pub(crate) async fn run(node: Arc<Node>, member: Arc<Member>) {
    let mut pause = PAUSE_MIN;
    loop {
        match Session::find(&node, &member).await {
            Ok(session) => {
                pause = PAUSE_MIN;
                let controller = session.with.clone();
                tokio::select! {
                    () = session.keep(&node, &member) => {}
                    () = readdress::run(&node, &member, &controller) => {}
                }
            }
            Err(failure) => {
                tracing::debug!(reason = %failure, "cannot reach the control plane");
                dial::pause(pause).await;
                pause = dial::longer(pause);
            }
        }
    }
}

/// A watch at one controller.
struct Session {
    with: hub::Member,
    local_call: LocalCall,
    /// Time at which the controller counts as silent.
    until: Instant,
    /// Reason why the controller cannot make changes. Empty if it can.
    degraded: String,
}

impl Session {
    /// Opens a session with the first controller that answers.
    async fn find(node: &Node, member: &Arc<Member>) -> Result<Self, Failure> {
        let mut failure = none();
        for to in member.controllers() {
            match Self::open(node, member, &to).await {
                Ok(session) => return Ok(session),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Opens a session with this controller, and waits for its first message.
    async fn open(node: &Node, member: &Arc<Member>, with: &hub::Member) -> Result<Self, Failure> {
        let opening = async {
            let mut local_call = connect_hub_at(node, member, with).await?;
            let directory = member.directory();
            let request = WatchDirectoryRequest { known: Some(directory.revision), epoch: directory.epoch.clone() };
            local_call.ask::<WatchDirectory>(&request).await?;
            let mut session = Self {
                with: with.clone(),
                local_call,
                until: Instant::now() + HUB_SILENCE_MAX,
                degraded: String::new(),
            };
            session.process_next(node, member).await?;
            Ok(session)
        };
        let opened = timeout(HUB_SILENCE_MAX, opening).await.unwrap_or_else(|_late| Err(silent(with)));
        match &opened {
            Ok(session) if session.degraded.is_empty() => {
                tracing::info!(controller = %with.name, "connected to the control plane");
                member.controllers.answered(with.uid);
                member.controllers.set_session_controller(Some(with.uid));
            }
            Ok(_) | Err(_) => member.controllers.failed(with.uid),
        }
        opened
    }

    /// Follows the directory until no controller answers. Switches to a preferred controller if that works.
    async fn keep(mut self, node: &Node, member: &Arc<Member>) {
        let mut alive = Box::pin(keep_alive::run(node, member, self.with.clone()));
        loop {
            let failure = tokio::select! {
                failure = self.follow(node, member) => failure,
                never = &mut alive => match never {},
                () = tokio::time::sleep(BETTER_PERIOD) => {
                    if let Some(better) = self.better(node, member).await {
                        self = better;
                        alive = Box::pin(keep_alive::run(node, member, self.with.clone()));
                    }
                    continue;
                }
            };
            // Repeated warnings count as bad health, so an end that the controller has announced is no warning.
            if is_announced(&failure) {
                tracing::info!(controller = %self.with.name, reason = %failure, "a controller has ended the session");
            } else {
                tracing::warn!(controller = %self.with.name, reason = %failure, "lost the connection to a controller");
            }
            member.controllers.set_session_controller(None);
            member.controllers.failed(self.with.uid);
            // A link that is open but no longer works has to be replaced.
            member.pool.forget(self.with.uid, Class::Control);
            return;
        }
    }

    /// Follows the directory until the controller fails. Returns the reason.
    async fn follow(&mut self, node: &Node, member: &Arc<Member>) -> Failure {
        loop {
            if let Err(failure) = self.process_next(node, member).await {
                return failure;
            }
            if !member.of(self.with.uid).is_some_and(|with| with.controller) && !member.is_removed() {
                return Failure::unavailable(format!("{} is no longer a controller", self.with.name));
            }
        }
    }

    /// Processes the next message of the controller.
    async fn process_next(&mut self, node: &Node, member: &Arc<Member>) -> Result<(), Failure> {
        let next = timeout_at(self.until, self.local_call.next::<WatchDirectory>());
        let reply = next.await.map_err(|_late| silent(&self.with).changed(Change::Unknown))??;
        let WatchDirectoryReply { directory, degraded } = reply;
        if let Some(directory) = directory {
            take(node, member, &self.with, directory).await?;
        }
        // A hub without a quorum does not know the changes of others, so its message does not confirm that the
        // directory is current.
        if degraded.is_empty() {
            member.note_contact();
        }
        self.until = Instant::now() + HUB_SILENCE_MAX;
        if degraded != self.degraded {
            tracing::info!(controller = %self.with.name, degraded, "the state of the control plane has changed");
        }
        if !degraded.is_empty() {
            member.controllers.failed(self.with.uid);
        } else if !self.degraded.is_empty() {
            member.controllers.answered(self.with.uid);
        }
        self.degraded = degraded;
        Ok(())
    }

    /// Opens a session with the preferred controller, if that is a different one and can make changes.
    async fn better(&self, node: &Node, member: &Arc<Member>) -> Option<Self> {
        let first = member.controllers().into_iter().next().filter(|first| first.uid != self.with.uid)?;
        if member.controllers.is_shunned(first.uid) {
            return None;
        }
        let better = Self::open(node, member, &first).await.ok()?;
        better.degraded.is_empty().then_some(better)
    }
}

/// Adopts the directory of a controller. A directory of another cluster or epoch ends the session.
async fn take(node: &Node, member: &Arc<Member>, from: &hub::Member, directory: hub::Directory) -> Result<(), Failure> {
    let revision = directory.revision;
    let problem = match member.adopt(directory).await {
        Ok(AdoptOutcome::Older) => {
            tracing::debug!(controller = %from.name, revision, "a controller has sent an older directory");
            return Ok(());
        }
        Ok(AdoptOutcome::Newer | AdoptOutcome::Known) => None,
        Err(error @ AdoptError::Keep(_)) => Some(sentence(&error)),
        Err(error @ (AdoptError::OtherCluster(_) | AdoptError::OtherEpoch { .. })) => {
            let text = format!("rejected the directory from controller {}: {error}", from.name);
            tracing::error!(revision, text, "rejected a directory");
            node.problems.set("directory", Some(text.clone()));
            return Err(Failure::precondition(text));
        }
    };
    if let Some(problem) = &problem {
        tracing::error!(problem, "cannot store the directory");
    }
    node.problems.set("directory", problem);
    Ok(())
}

/// Returns whether a controller has said that it is no longer available, for example because it stops. If it is silent
/// or the connection breaks, the effect of the call is unknown.
fn is_announced(failure: &Failure) -> bool {
    failure.code == Code::Unavailable && failure.changed == Change::None
}

fn silent(with: &hub::Member) -> Failure {
    Failure::unavailable(format!("the hub on {} was silent for {} ms", with.name, HUB_SILENCE_MAX.as_millis()))
}

/// Returns the failure if the directory contains no controller.
pub(crate) fn none() -> Failure {
    Failure::unavailable("no member of the cluster runs the control plane")
}

/// Opens this agent's own connection to the first hub that accepts it.
pub(crate) async fn connect_hub(node: &Node, member: &Arc<Member>) -> Result<LocalCall, Failure> {
    let mut failure = none();
    for to in member.controllers() {
        let speaking = timeout(HUB_LIMIT.min(limit(member)), connect_hub_at(node, member, &to));
        match speaking.await.unwrap_or_else(|_late| Err(silent(&to))) {
            Ok(local_call) => return Ok(local_call),
            Err(error) => failure = error,
        }
        member.controllers.failed(to.uid);
    }
    Err(failure)
}

/// Returns the time limit for one controller. A single controller gets more time.
pub(crate) fn limit(member: &Member) -> Duration {
    if member.directory().nodes.iter().filter(|node| node.controller).count() > 1 {
        CONTROLLER_LIMIT
    } else {
        Duration::MAX
    }
}

/// Opens this agent's own connection to this hub: through its local socket, or over the control link to its node.
pub(crate) async fn connect_hub_at(node: &Node, member: &Arc<Member>, to: &hub::Member) -> Result<LocalCall, Failure> {
    if to.uid == member.me {
        return socket::connect(node, "hub", None).await;
    }
    let context = Context { node: Some(to.uid), ..Context::default() };
    let limits = Limits { time: HUB_LIMIT, has_other_way: false };
    let opening = context.opening("hub", None);
    let opened = route::directly(&node.context.tasks, member, to, Class::Control, &opening, limits).await;
    let opened = opened.map_err(|unreached: DialError| {
        if unreached.is_removed {
            member.turned_away();
        }
        unreached.failure
    })?;
    LocalCall::over(opened.conversation, &format!("the hub on {}", to.name), &node.context.tasks)
}
