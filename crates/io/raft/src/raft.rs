//! Public handle of the replicated log.

use std::{
    collections::BTreeSet,
    ffi::CStr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use acp_base::Uid;
use acp_io_daemon::Tasks;
use openraft::{
    ChangeMembers, EmptyNode, EntryPayload, RaftLogReader as _,
    error::{ChangeMembershipError, CheckIsLeaderError, ClientWriteError, RaftError},
    raft::ClientWriteResponse,
};
use tokio::{
    sync::{Semaphore, mpsc, oneshot, watch},
    time::timeout,
};

use crate::{
    applier::Replica,
    error::{BootstrapError, ChangeError, OpenError, ProposeError, ReadError, UnavailableReason},
    links::Links,
    network::Network,
    node::{self, Node, NodeCommand, State},
    options::Options,
    serve::{self, RunningCore},
    state_machine::Machine,
    status::{Role, Status},
    store::{LogLocation, SYSTEM_VFS},
    transport::{AnyTransport, Transport},
    types::{AppendFlag, Command, LogId, Types, Voter},
};

/// Maximum number of concurrent proposals. Others wait. Callers batch their changes, so a few proposals keep the disk
/// and the network busy.
const PROPOSALS_MAX: usize = 64;

/// Maximum number of queued requests to create, leave or stop a group. These are rare.
const ORDERS_MAX: usize = 4;

/// Time limit for a new group with one node to elect its leader. After that, the call to create it returns anyway.
const FIRST_ELECTION_LIMIT: Duration = Duration::from_secs(5);

/// Time limit for a change of the group. It consists of two entries and the replication to a learner.
const CHANGE_LIMIT: Duration = Duration::from_secs(60);

/// Role of former voters after a change of the voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Former {
    /// They stay learners, and receive the log until they are removed. Do not use this for nodes that may have lost
    /// their log.
    Learner,
    /// They leave the group.
    Gone,
}

/// A node's part of a group. It is cheap to clone. All clones refer to the same node.
pub struct Raft<M: Machine> {
    shared: Arc<Shared>,
    machine: std::marker::PhantomData<fn() -> M>,
}

struct Shared {
    options: Arc<Options>,
    network: Network,
    orders: mpsc::Sender<NodeCommand>,
    state: watch::Receiver<State>,
    status: watch::Receiver<Status>,
    applied: watch::Receiver<u64>,
    proposals: Semaphore,
    yielding: AtomicBool,
}

impl<M: Machine> Clone for Raft<M> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), machine: std::marker::PhantomData }
    }
}

impl<M: Machine> std::fmt::Debug for Raft<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Raft").field("status", &*self.shared.status.borrow()).finish_non_exhaustive()
    }
}

impl<M: Machine> Raft<M> {
    /// Opens and verifies the log, applies it to the machine, and takes part in the group. `machine` must be empty.
    ///
    /// # Errors
    /// [`OpenError`]. The files of a rejected log are not changed.
    pub async fn open<T: Transport>(
        options: Options,
        machine: M,
        transport: T,
        tasks: &Tasks,
    ) -> Result<Self, OpenError> {
        Self::open_through(SYSTEM_VFS, options, machine, transport, tasks).await
    }

    /// Opens the log with a virtual file system that is registered in SQLite under this name. Tests use it to simulate
    /// disk errors.
    ///
    /// # Errors
    /// Same as [`Raft::open`].
    pub async fn open_through<T: Transport>(
        vfs: &CStr,
        options: Options,
        machine: M,
        transport: T,
        tasks: &Tasks,
    ) -> Result<Self, OpenError> {
        if options.lease < options.heartbeat * 2 {
            return Err(OpenError::Times);
        }
        let place = LogLocation { vfs: vfs.to_owned(), directory: options.directory.clone(), node: options.node };
        let opened = node::open(&place).await?;
        let options = Arc::new(options);
        let links = Arc::new(Links::default());
        {
            let mut heard = links.lock();
            (heard.group, heard.learns) = (opened.1.group, opened.1.learns);
        }
        let transport: Arc<dyn AnyTransport> = Arc::new(transport);
        let network = Network { transport, links, me: options.node, heartbeat: options.heartbeat };
        let (orders, order_queue) = mpsc::channel(ORDERS_MAX);
        let (state, mut running) = watch::channel(State::Starting);
        let (status, status_seen) = watch::channel(Status::default());
        let (applied, applied_seen) = watch::channel(0);
        let node = Node {
            options: Arc::clone(&options),
            place,
            network: network.clone(),
            replica: Some(Replica::new(machine)),
            orders: order_queue,
            state,
            status,
            applied,
        };
        tasks.spawn("raft", node.run(opened));
        let started = running.wait_for(|state| !matches!(state, State::Starting)).await.map(|state| state.clone());
        match started {
            Ok(State::Failed(reason)) => return Err(OpenError::Store { doing: "start the log", reason }),
            Ok(_) => {}
            Err(_ended) => return Err(OpenError::closed()),
        }
        let shared = Shared {
            options,
            network,
            orders,
            state: running,
            status: status_seen,
            applied: applied_seen,
            proposals: Semaphore::new(PROPOSALS_MAX),
            yielding: AtomicBool::new(false),
        };
        Ok(Self { shared: Arc::new(shared), machine: std::marker::PhantomData })
    }

    /// Returns whether this node belongs to a group.
    pub fn is_founded(&self) -> bool {
        self.shared.network.links.lock().group.is_some()
    }

    /// Creates a group that consists only of this node. Its initial state is this image, or the current state of the
    /// machine. Returns when the node is the leader.
    ///
    /// # Errors
    /// [`BootstrapError::Founded`] if the node already belongs to a group; see [`Raft::forget`].
    pub async fn found(&self, image: Option<Vec<u8>>) -> Result<(), BootstrapError> {
        self.order(|done| NodeCommand::Bootstrap { image, done }).await?;
        let mut status = self.status();
        let leads = status.wait_for(|status| status.is_leader() || matches!(status.role, Role::Failed(_)));
        drop(timeout(FIRST_ELECTION_LIMIT, leads).await);
        Ok(())
    }

    /// Leaves the group without informing it: deletes the log, the vote and the snapshot. The machine keeps its state
    /// until it receives the snapshot of another group. Use this only for a node that its group has removed, or for a
    /// group that is abandoned. Otherwise, the group can lose confirmed entries.
    ///
    /// # Errors
    /// [`BootstrapError::Failed`] if the store fails.
    pub async fn forget(&self) -> Result<(), BootstrapError> {
        self.order(|done| NodeCommand::Forget { done }).await
    }

    async fn order<T>(
        &self,
        order: impl FnOnce(oneshot::Sender<Result<T, BootstrapError>>) -> NodeCommand,
    ) -> Result<T, BootstrapError> {
        let (done, answer) = oneshot::channel();
        self.shared.orders.send(order(done)).await.map_err(|_ended| BootstrapError::Ended)?;
        let answer = answer.await.map_err(|_ended| BootstrapError::Ended)?;
        // Wait until openraft runs again before the result is returned.
        let mut state = self.shared.state.clone();
        drop(state.wait_for(|state| !matches!(state, State::Starting)).await);
        answer
    }

    /// Proposes a command, waits until it is committed and applied, and returns the answer of this node's machine.
    ///
    /// # Errors
    /// [`ProposeError`]. The variant says whether anything was changed.
    pub async fn propose(&self, command: Vec<u8>) -> Result<M::Answer, ProposeError> {
        let _turn = self.shared.proposals.acquire().await.map_err(|_closed| ProposeError::Ended)?;
        let desk = self.running_core().map_err(ProposeError::from)?;
        if self.shared.yielding.load(Ordering::Acquire) || desk.links.lock().silent {
            return Err(ProposeError::NotLeader { leader: None });
        }
        // With several voters, a full disk makes this node step down instead.
        let directory = &self.shared.options.directory;
        if self.shared.status.borrow().voters.len() == 1 && !acp_io_log_store::has_room(directory) {
            return Err(ProposeError::Full(directory.clone()));
        }
        let taken = AppendFlag::watched();
        let command = Command { bytes: command.into(), taken: taken.clone() };
        let written = timeout(self.shared.options.propose_limit, desk.core.client_write(command)).await;
        let is_taken = taken.is_set();
        match written {
            Err(_elapsed) => Err(ProposeError::Unknown("no majority confirmed the entry in time".into())),
            Ok(Ok(written)) => match written.data.answer.map(|answer| answer.downcast::<M::Answer>()) {
                Some(Ok(answer)) => Ok(*answer),
                Some(Err(_)) | None => {
                    Err(ProposeError::Unknown("the entry was applied, but its result is unknown".into()))
                }
            },
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(other)))) if !is_taken => {
                Err(ProposeError::NotLeader { leader: other.leader_id.map(|leader| leader.0) })
            }
            // A new leader has removed the entry from this node's log. Another node may still have it and be elected.
            Ok(Err(RaftError::APIError(_))) => Err(ProposeError::Unknown(
                "another node became the leader before a majority had stored the entry".into(),
            )),
            // The status contains the reason. The caller needs to know the effect on its proposal.
            Ok(Err(RaftError::Fatal(_))) if is_taken => {
                Err(ProposeError::Unknown("the log of the leader failed before a majority had stored the entry".into()))
            }
            Ok(Err(RaftError::Fatal(error))) => Err(ProposeError::Failed(error.to_string())),
        }
    }

    /// Only on the leader: records that a client on this node waits for the latest commit index.
    pub fn hurry(&self, node: Uid) {
        self.shared.network.links.hurry(node);
    }

    /// Answers a message from another voter. The caller must have authenticated the sender.
    pub async fn serve(&self, from: Uid, frame: Vec<u8>) -> Vec<u8> {
        serve::serve(self.running_core().ok(), from, &frame).await
    }

    /// Returns the index of the last applied entry. The status may be slightly older.
    pub fn applied(&self) -> u64 {
        *self.shared.applied.borrow()
    }

    /// Returns the current status, and a notification of each change.
    pub fn status(&self) -> watch::Receiver<Status> {
        self.shared.status.clone()
    }

    /// Only on the leader: returns an index for linearizable reads. A machine that has applied this index includes
    /// everything that was confirmed before this call. Asks a majority whether this node is still the leader.
    ///
    /// # Errors
    /// [`ReadError::NotLeader`] and [`ReadError::NoQuorum`].
    pub async fn read_index(&self) -> Result<u64, ReadError> {
        let committed = self.committed().await?;
        let index = committed.map_or(0, |log_id| log_id.index);
        // Openraft considers an entry as stored on this node before it is on disk.
        let desk = self.running_core().map_err(ReadError::from)?;
        let stored = timeout(self.shared.options.lease, desk.log.durable().reach(committed)).await;
        let stored = stored.map_err(|_elapsed| ReadError::Behind(index))?;
        stored.map(|()| index).map_err(ReadError::Failed)
    }

    /// Asks a majority whether this node is still the leader, without waiting for this node's disk.
    ///
    /// # Errors
    /// [`ReadError::NotLeader`] and [`ReadError::NoQuorum`].
    pub async fn confirm_leadership(&self) -> Result<(), ReadError> {
        self.committed().await.map(drop)
    }

    async fn committed(&self) -> Result<Option<LogId>, ReadError> {
        let desk = self.running_core().map_err(ReadError::from)?;
        if desk.links.lock().silent {
            return Err(ReadError::NoQuorum);
        }
        match desk.core.get_read_log_id().await {
            Ok((committed, _applied)) => Ok(committed),
            Err(RaftError::APIError(CheckIsLeaderError::ForwardToLeader(other))) => {
                Err(ReadError::NotLeader { leader: other.leader_id.map(|leader| leader.0) })
            }
            Err(RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_))) => Err(ReadError::NoQuorum),
            Err(RaftError::Fatal(error)) => Err(ReadError::Failed(error.to_string())),
        }
    }

    /// Waits until this node's machine has applied the entry, up to `limit`.
    ///
    /// # Errors
    /// [`ReadError::Behind`].
    pub async fn wait_applied(&self, index: u64, limit: Duration) -> Result<(), ReadError> {
        let mut applied = self.shared.applied.clone();
        match timeout(limit, applied.wait_for(|applied| *applied >= index)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_ended)) => Err(ReadError::Ended),
            Err(_elapsed) => Err(ReadError::Behind(index)),
        }
    }

    /// Returns the commands in this node's log that are not applied yet, in order. A majority may have confirmed them,
    /// but this node alone cannot know. Used when the group is abandoned and recovered from one voter.
    ///
    /// # Errors
    /// [`ReadError::Failed`].
    pub async fn unapplied(&self) -> Result<Vec<Vec<u8>>, ReadError> {
        let desk = self.running_core().map_err(ReadError::from)?;
        let mut next = self.shared.status.borrow().applied + 1;
        let (mut log, mut commands) = (desk.log.clone(), Vec::new());
        loop {
            let read = log.try_get_log_entries(next..).await;
            let entries = read.map_err(|error| ReadError::Failed(error.to_string()))?;
            let Some(last) = entries.last() else { return Ok(commands) };
            next = last.log_id.index + 1;
            commands.extend(entries.into_iter().filter_map(|entry| match entry.payload {
                EntryPayload::Normal(command) => Some(command.bytes.to_vec()),
                EntryPayload::Blank | EntryPayload::Membership(_) => None,
            }));
        }
    }

    /// Adds a node as a learner. Returns when the node has received all entries up to this change. Has no effect on a
    /// node that already is a learner or a voter.
    ///
    /// # Errors
    /// [`ChangeError`]. `Unknown` if the node does not catch up in time. It is a learner anyway.
    pub async fn add_learner(&self, node: Uid) -> Result<(), ChangeError> {
        let desk = self.changing()?;
        let adding = desk.core.add_learner(Voter(node), EmptyNode::new(), false);
        let added = timeout(CHANGE_LIMIT, adding).await;
        let index = changed(added)?;
        if node == self.shared.options.node {
            return Ok(());
        }
        let holds =
            |status: &Status| !status.is_leader() || status.peers.get(&node).is_some_and(|peer| peer.matched >= index);
        match timeout(CHANGE_LIMIT, self.status().wait_for(holds)).await {
            Ok(Ok(status)) if status.is_leader() => Ok(()),
            Ok(Ok(status)) => Err(ChangeError::NotLeader { leader: status.leader }),
            Ok(Err(_ended)) => Err(ChangeError::Ended),
            Err(_elapsed) => Err(ChangeError::Unknown(format!("node {node} does not receive the log fast enough"))),
        }
    }

    /// Removes learners from the group.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn remove_learners(&self, nodes: BTreeSet<Uid>) -> Result<(), ChangeError> {
        let desk = self.changing()?;
        let change = ChangeMembers::RemoveNodes(nodes.into_iter().map(Voter).collect());
        let removed = timeout(CHANGE_LIMIT, desk.core.change_membership(change, false)).await;
        changed(removed).map(drop)
    }

    /// Replaces the voters. Each new voter must already be a voter or a learner. Returns when the change is committed.
    /// If a leader fails during a change, the next leader completes it.
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn set_voters(&self, voters: BTreeSet<Uid>, former: Former) -> Result<(), ChangeError> {
        if voters.is_empty() {
            return Err(ChangeError::Empty);
        }
        let desk = self.changing()?;
        self.check_learned(&voters)?;
        let voters: BTreeSet<Voter> = voters.into_iter().map(Voter).collect();
        let learns = former == Former::Learner;
        let changing = desk.core.change_membership(ChangeMembers::ReplaceAllVoters(voters), learns);
        changed(timeout(CHANGE_LIMIT, changing).await).map(drop)
    }

    /// Checks that new voters have received the log. A node can join a group only as a learner, so it must have the log
    /// before it may vote.
    fn check_learned(&self, voters: &BTreeSet<Uid>) -> Result<(), ChangeError> {
        let status = self.shared.status.borrow();
        let holds_log = |voter: &Uid| status.peers.get(voter).is_some_and(|peer| peer.matched > 0);
        let missing = |voter: &&Uid| {
            status.is_leader()
                && **voter != self.shared.options.node
                && !status.voters.contains(voter)
                && !holds_log(voter)
        };
        voters.iter().find(missing).map_or(Ok(()), |missing| Err(ChangeError::NotLearner(*missing)))
    }

    fn changing(&self) -> Result<RunningCore, ChangeError> {
        let desk = self.running_core().map_err(ChangeError::from)?;
        if self.shared.yielding.load(Ordering::Acquire) {
            return Err(ChangeError::Busy);
        }
        Ok(desk)
    }

    /// Stops this node. The database is closed when this method returns.
    pub async fn shutdown(&self) {
        let (done, ended) = oneshot::channel();
        if self.shared.orders.send(NodeCommand::End { done }).await.is_ok() {
            // The task may already have stopped by itself.
            drop(ended.await);
        }
    }

    pub(crate) fn running_core(&self) -> Result<RunningCore, UnavailableReason> {
        match &*self.shared.state.borrow() {
            State::Running(desk) => Ok(desk.clone()),
            State::Starting => Err(UnavailableReason::Failed("the log is being opened".into())),
            State::Failed(reason) => Err(UnavailableReason::Failed(reason.clone())),
            State::Ended => Err(UnavailableReason::Ended),
        }
    }

    pub(crate) fn options(&self) -> &Options {
        &self.shared.options
    }

    pub(crate) fn network(&self) -> &Network {
        &self.shared.network
    }

    pub(crate) fn yielding(&self) -> &AtomicBool {
        &self.shared.yielding
    }
}

type MembershipResult = Result<ClientWriteResponse<Types>, RaftError<Voter, ClientWriteError<Voter, EmptyNode>>>;

/// Returns the index of the change.
fn changed(done: Result<MembershipResult, tokio::time::error::Elapsed>) -> Result<u64, ChangeError> {
    match done {
        Err(_elapsed) => Err(ChangeError::Unknown("the change did not finish in time".into())),
        Ok(Ok(change)) => Ok(change.log_id.index),
        Ok(Err(RaftError::Fatal(error))) => Err(ChangeError::Unknown(error.to_string())),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(other)))) => {
            Err(ChangeError::NotLeader { leader: other.leader_id.map(|leader| leader.0) })
        }
        Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error)))) => Err(match error {
            ChangeMembershipError::InProgress(_) => ChangeError::Busy,
            ChangeMembershipError::EmptyMembership(_) => ChangeError::Empty,
            ChangeMembershipError::LearnerNotFound(missing) => ChangeError::NotLearner(missing.node_id.0),
        }),
    }
}
