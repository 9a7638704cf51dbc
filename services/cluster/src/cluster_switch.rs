//! Replaces the log of this node by another one: when the node joins a cluster, and when it leaves one. In both cases,
//! it keeps its own objects.
//!
//! The intent is stored first. Then the other log is followed into a second state, next to the one that is served,
//! until that is complete and contains this node's objects. Finally, the second state replaces the first, in one
//! transaction of the store and in one step of the database, so watchers never see an object disappear that exists in
//! both. After an interruption, the next attempt starts again and finds the objects that were already declared.
//!
//! **Invariant**: the old state is replaced only by a durable and verified one.

mod candidate;
mod declare;
pub(crate) mod own_hub;

use std::{collections::BTreeSet, time::Duration};

use acp_base::{EpochId, Failure, Uid, to_base64};
use acp_core_cdb::{Image, Spec, State};
use acp_io_daemon::new_uid;
use acp_io_log_store::StoreError;
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty,
    cluster::{ControllerKey, JoinLogReply, JoinLogRequest},
    framework::ListUnits,
};
use acp_wire_model::{Kind, unit::UnitState};
use tokio::{sync::oneshot, time::Instant};

use self::{
    candidate::Candidate,
    declare::{Arrival, DeclareOutcome},
};
use crate::{
    entry_verifier::Position,
    epoch::Epoch,
    error::sentence,
    follower::Dependencies,
    identity::{Identity, Intent, Record},
    replica::{Replica, encoded},
    source::Source,
};

/// Pause after a failed attempt.
const RETRY_EVERY: Duration = Duration::from_secs(2);

/// Maximum size in bytes of the state that a node keeps when it leaves its cluster: a call to the hub has at most 1
/// MiB, and base64 adds a third.
const ALONE_BYTES_MAX: usize = 740 << 10;

/// A request of `JoinLog` or `LeaveLog`.
#[derive(Debug)]
pub(crate) enum Switch {
    /// Follow the log of another cluster.
    JoinLog { request: JoinLogRequest, answer: SwitchReplySender },
    /// Start a log of its own.
    LeaveLog { answer: SwitchReplySender },
}

/// Receives the result of a switch.
pub(crate) type SwitchReplySender = oneshot::Sender<Result<JoinLogReply, Failure>>;

/// Reason why an attempt failed.
#[derive(Debug)]
enum SwitchError {
    /// The attempt can be repeated.
    Failure(Failure),
    /// The store can no longer be written.
    Store(StoreError),
}

impl From<Failure> for SwitchError {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

impl From<StoreError> for SwitchError {
    fn from(error: StoreError) -> Self {
        match error {
            error @ (StoreError::Full | StoreError::Sqlite { .. }) => {
                Self::Failure(Failure::unavailable(sentence(&error)))
            }
            error => Self::Store(error),
        }
    }
}

/// Switches between logs. Stores the node's identity and the unfinished switch.
#[derive(Debug)]
pub(crate) struct ClusterSwitch {
    record: Record,
    identity: Identity,
    asked: Option<Switch>,
    next: Instant,
}

impl ClusterSwitch {
    pub(crate) fn new(record: Record, identity: Identity) -> Self {
        Self { record, identity, asked: None, next: Instant::now() }
    }

    /// Returns the controllers that the node was told when it joined its cluster.
    pub(crate) fn controllers(&self) -> &[ControllerKey] {
        &self.identity.controllers
    }

    /// Returns the node's identity.
    pub(crate) const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Accepts a request. It replaces an earlier request that has not started; the caller of that one receives an
    /// error.
    pub(crate) fn take(&mut self, switch: Option<Switch>) {
        if let Some(switch) = switch {
            self.asked = Some(switch);
        }
    }

    /// Returns whether a request waits, or an unfinished switch is to be retried.
    pub(crate) fn is_due(&self) -> bool {
        self.asked.is_some() || (self.identity.intent.is_some() && Instant::now() >= self.next)
    }

    /// Executes the waiting request, or continues the unfinished switch. Returns whether the replica's state was
    /// replaced. Fails if the store can no longer be written.
    pub(crate) async fn settle(&mut self, replica: &mut Replica, around: &Dependencies) -> Result<bool, StoreError> {
        if !self.is_due() {
            return Ok(false);
        }
        let done = match self.asked.take() {
            Some(Switch::JoinLog { request, answer }) => {
                let done = self.enter(request, replica, around).await;
                return self.finish_attempt(done, Some(answer), around);
            }
            Some(Switch::LeaveLog { answer }) => {
                let done = self.part(replica, around).await;
                return self.finish_attempt(done, Some(answer), around);
            }
            None => self.resume(replica, around).await,
        };
        self.finish_attempt(done, None, around)
    }

    fn finish_attempt(
        &mut self,
        done: Result<(JoinLogReply, bool), SwitchError>,
        answer: Option<SwitchReplySender>,
        around: &Dependencies,
    ) -> Result<bool, StoreError> {
        around.following.close(None);
        let (result, moved) = match done {
            Ok((reply, moved)) => (Ok(reply), moved),
            Err(SwitchError::Store(error)) => return Err(error),
            Err(SwitchError::Failure(failure)) => {
                tracing::warn!(reason = %failure.message, "cannot switch to the other log yet");
                self.next = Instant::now() + RETRY_EVERY;
                (Err(failure), false)
            }
        };
        if moved {
            around.following.problem(String::new());
            around.following.lost(String::new());
        }
        if let Some(answer) = answer {
            // The caller may have gone; the result remains valid.
            drop(answer.send(result));
        }
        Ok(moved)
    }

    async fn resume(
        &mut self,
        replica: &mut Replica,
        around: &Dependencies,
    ) -> Result<(JoinLogReply, bool), SwitchError> {
        match self.identity.intent.clone() {
            Some(Intent::JoinLog { cluster, epoch }) => self.move_in(cluster, &epoch, replica, around).await,
            Some(Intent::LeaveLog { cluster, epoch }) => self.move_out(cluster, epoch, replica, around).await,
            Some(Intent::Retire { epoch }) => {
                self.retire(&epoch, around).await?;
                Ok((JoinLogReply { index: 0, accepted: 0, orphans: Vec::new() }, false))
            }
            None => Ok((JoinLogReply { index: 0, accepted: 0, orphans: Vec::new() }, false)),
        }
    }

    async fn enter(
        &mut self,
        request: JoinLogRequest,
        replica: &mut Replica,
        around: &Dependencies,
    ) -> Result<(JoinLogReply, bool), SwitchError> {
        self.check(&request)?;
        let JoinLogRequest { cluster, epoch, controllers, node: _ } = request;
        let at = replica.database().look(Position::of).await?;
        let has_entered = self.identity.cluster == Some(cluster);
        match (at.filter(|at| at.cluster == cluster && has_entered), self.identity.intent.clone()) {
            (Some(at), Some(Intent::Retire { epoch: left })) => {
                self.keep(Identity { controllers, ..self.identity.clone() })?;
                self.retire(&left, around).await?;
                Ok((JoinLogReply { index: at.index, accepted: 0, orphans: Vec::new() }, false))
            }
            // This also applies to a node that is already a member: it may have been removed with its objects and added
            // again since.
            _ => {
                let intent = Some(Intent::JoinLog { cluster, epoch: epoch.clone() });
                self.keep(Identity { controllers, intent, ..self.identity.clone() })?;
                self.move_in(cluster, &epoch, replica, around).await
            }
        }
    }

    fn check(&self, request: &JoinLogRequest) -> Result<(), Failure> {
        if request.node != self.identity.node {
            let text = format!("node: this node is {}, not {}", self.identity.node, request.node);
            return Err(Failure::invalid(text));
        }
        if Epoch::parse(&request.epoch).is_none() {
            return Err(Failure::invalid(format!("epoch: {:?} is not valid", request.epoch)));
        }
        if request.controllers.is_empty() {
            return Err(Failure::invalid(
                "controllers: the list is empty; the log of the cluster cannot be verified without them",
            ));
        }
        Ok(())
    }

    /// Follows the other cluster's log next to the current one, declares this node's objects there, and switches to it.
    async fn move_in(
        &mut self,
        cluster: Uid,
        epoch: &str,
        replica: &mut Replica,
        around: &Dependencies,
    ) -> Result<(JoinLogReply, bool), SwitchError> {
        let sources: Vec<_> =
            self.identity.controllers.iter().map(|controller| Source::Hub(controller.name.clone())).collect();
        let start = Position::start(cluster, Epoch::parse(epoch));
        let node = self.identity.node;
        let mut candidate =
            Candidate::follow(&around.client, &sources, start, &self.identity.controllers, Some(node)).await?;
        // From here until the switch, nothing may be declared in the old log, because it would be lost.
        let reason = "this node is joining a cluster; it accepts no changes until it has joined";
        around.following.close(Some(Failure::unavailable(reason)));
        let known = replica.database().look(Clone::clone).await?;
        let name = known.get(node).map_or_else(|| self.identity.name.clone(), |record| record.name.clone());
        let is_same = known.identity().is_some_and(|identity| identity.cluster == cluster);
        let before = known.epoch().map(Epoch::from).filter(|_| !is_same);
        // A node can join under a new name. Its objects then refer to the new name.
        let (known, name) = match (candidate.state().get(node), known.epoch()) {
            (Some(there), Some(epoch)) if there.name != name => {
                (known.alone(node, &there.name, epoch, cluster), there.name.clone())
            }
            _ => (known, name),
        };
        let (storage, _index) = replica.database().list(vec![Kind::Pool, Kind::Volume]).await?;
        let arrival = Arrival { node, name: &name, known: &known, storage: &storage, is_same };
        let declared = declare::declare(&mut candidate, &around.client, &arrival).await;
        if declared.as_ref().is_err_and(|failure| failure.code == acp_base::Code::AlreadyExists) {
            // The agent decides whether the node leaves again, or repeats the call.
            self.keep(Identity { intent: None, ..self.identity.clone() })?;
        }
        let declared = declared?;
        let index = self.change_over(candidate.into_state(), replica).await?;
        let intent = before.map(|epoch| Intent::Retire { epoch: epoch.to_string() });
        self.keep(Identity { cluster: Some(cluster), intent, ..self.identity.clone() })?;
        if let Some(Intent::Retire { epoch }) = self.identity.intent.clone()
            && let Err(failure) = self.retire(&epoch, around).await
        {
            self.next = Instant::now() + RETRY_EVERY;
            tracing::warn!(reason = %failure.message, "this node's hub has not deleted the old log yet; retrying");
        }
        let DeclareOutcome { taken, orphans } = declared;
        tracing::info!(%cluster, taken, orphans = orphans.len(), "joined the cluster");
        Ok((JoinLogReply { index, accepted: taken, orphans }, true))
    }

    async fn part(
        &mut self,
        replica: &mut Replica,
        around: &Dependencies,
    ) -> Result<(JoinLogReply, bool), SwitchError> {
        let (index, is_alone) = replica
            .database()
            .look(|state| (state.index(), state.identity().is_some() && state.members().founded().is_none()))
            .await?;
        let (cluster, epoch) = match self.identity.intent.clone() {
            Some(Intent::LeaveLog { cluster, epoch }) => (cluster, epoch),
            _ if is_alone => {
                self.keep(Identity { cluster: None, controllers: Vec::new(), intent: None, ..self.identity.clone() })?;
                return Ok((JoinLogReply { index, accepted: 0, orphans: Vec::new() }, false));
            }
            _ => (new_uid(), new_uid()),
        };
        self.keep(Identity { intent: Some(Intent::LeaveLog { cluster, epoch }), ..self.identity.clone() })?;
        self.move_out(cluster, epoch, replica, around).await
    }

    /// Lets this node's hub start a log with the node's own objects, and switches to it.
    async fn move_out(
        &mut self,
        cluster: Uid,
        epoch: Uid,
        replica: &mut Replica,
        around: &Dependencies,
    ) -> Result<(JoinLogReply, bool), SwitchError> {
        around.following.close(Some(Failure::unavailable(
            "this node is leaving its cluster; it accepts no changes until it has left",
        )));
        let node = self.identity.node;
        let known = replica.database().look(Clone::clone).await?;
        let name = known.get(node).map_or_else(|| self.identity.name.clone(), |record| record.name.clone());
        // If a backup of the cluster is restored here, its epoch is higher than this one, and so higher than that of
        // all other nodes.
        let epoch = EpochId { number: known.epoch().map_or(1, |left| left.number), id: epoch };
        let accepted = known.on_node(&name).count();
        let running = running(&around.client, &known, &name).await?;
        let image = alone_image(&known, node, &name, epoch, cluster, &running).await?;
        own_hub::begin(&around.client, node, &name, image, &Epoch::from(epoch)).await?;
        let start = Position::start(cluster, Some(Epoch::from(epoch)));
        let candidate = Candidate::follow(&around.client, &[Source::Own], start, &[], None).await?;
        let index = self.change_over(candidate.into_state(), replica).await?;
        self.keep(Identity { cluster: None, controllers: Vec::new(), intent: None, ..self.identity.clone() })?;
        tracing::info!(%cluster, accepted, "this node has left its cluster and runs alone");
        let accepted = u64::try_from(accepted).unwrap_or(u64::MAX);
        Ok((JoinLogReply { index, accepted, orphans: Vec::new() }, true))
    }

    /// Replaces the replica's state. Returns the index of the new state.
    async fn change_over(&self, state: State, replica: &mut Replica) -> Result<u64, SwitchError> {
        let index = state.index();
        let encoded = tokio::task::spawn_blocking(move || encoded(state)).await;
        let restored = encoded.ok().flatten().ok_or_else(|| Failure::internal("cannot encode the state of the log"))?;
        replica.install(restored).await?;
        Ok(index)
    }

    async fn retire(&mut self, epoch: &str, around: &Dependencies) -> Result<(), Failure> {
        own_hub::retire(&around.client, epoch).await?;
        self.keep(Identity { intent: None, ..self.identity.clone() })
    }

    fn keep(&mut self, identity: Identity) -> Result<(), Failure> {
        if identity != self.identity {
            let written = self.record.write(&identity);
            written
                .map_err(|error| Failure::unavailable(format!("cannot write the identity of this node: {error}")))?;
            self.identity = identity;
        }
        Ok(())
    }
}

/// Returns the systems whose guests run on this node, as the framework reports them. The framework is not asked if none
/// of the node's systems is floating.
async fn running(client: &Client, known: &State, name: &acp_base::Name) -> Result<BTreeSet<Uid>, Failure> {
    let floats = known.on_node(name).any(|record| matches!(&record.spec, Spec::System(system) if system.floating));
    if !floats {
        return Ok(BTreeSet::new());
    }
    let units = client.own("framework").call::<ListUnits>(Empty {}).await?.units;
    let runs = |state: UnitState| matches!(state, UnitState::Starting | UnitState::Ready | UnitState::Stopping);
    let guests = units.iter().filter(|unit| runs(unit.status.state)).filter_map(|unit| unit.name.split_once('@'));
    let guests = guests.filter(|(template, _system)| ["qemu", "container"].contains(template));
    let running: BTreeSet<Uid> = guests.filter_map(|(_template, system)| system.parse().ok()).collect();
    for record in known.on_node(name).filter(|record| record.runtime.is_on() && !running.contains(&record.uid)) {
        let system = &record.name;
        tracing::warn!(%system, "the system may run on another node now, so it stays off here; start it if it does not run elsewhere");
    }
    Ok(running)
}

/// Encodes the state that the node keeps when it leaves its cluster, in the form that its hub accepts. Floating systems
/// are off in it unless they run here: other nodes may have started them since they last heard from this node, and
/// write to the same disks.
async fn alone_image(
    known: &State,
    node: Uid,
    name: &acp_base::Name,
    epoch: EpochId,
    cluster: Uid,
    running: &BTreeSet<Uid>,
) -> Result<String, Failure> {
    let alone = known.alone_with(node, name, epoch, cluster, |system| running.contains(&system));
    let encoded = tokio::task::spawn_blocking(move || alone.image().map(Image::encode)).await;
    let bytes = encoded.ok().flatten().ok_or_else(|| Failure::internal("cannot encode the state of the log"))?;
    image_text(&bytes)
}

/// Converts an encoded state to the text that a hub accepts.
pub(crate) fn image_text(bytes: &[u8]) -> Result<String, Failure> {
    if bytes.len() > ALONE_BYTES_MAX {
        let text = format!(
            "the objects of this node take {} bytes, but a new log can start with at most {ALONE_BYTES_MAX}: delete \
             some, or move them to other nodes",
            bytes.len()
        );
        return Err(Failure::new(acp_base::Code::ResourceExhausted, text));
    }
    Ok(to_base64(bytes))
}
