//! Rules for a mirror: two copies of a system's disks, which DRBD keeps equal (ADR 0052).
//!
//! [`MirrorRecord`] is what the log knows, and [`next_step`] is what one node does about it. No clock is involved. Not part of this
//! module: the lease, which keeps a second guest off the network, and the commands that accept a loss.
//!
//! **Invariant**: a write is acknowledged when both copies have it, or after the log has recorded that only one copy counts. That
//! entry and a failover compete in the log, and the first makes the second invalid.

pub mod device;
pub mod status;

use acp_base::{ByteSize, Name, Uid};
use acp_wire_model::{
    mirror::{MirrorPhase, SystemMirror},
    system::SystemSpec,
};

/// Maximum size of a copy. It determines the size of the metadata.
pub const SIZE_MAX: ByteSize = ByteSize::gib(64 << 10);

/// Reason why the disk of a running container cannot be moved, if there is no other one.
pub const CONTAINER_MUST_BE_OFF: &str = "a container must be off for this";

/// Returns the size of a mirror, such that its guest can overwrite all its disks after a snapshot with memory. `used` is the space of
/// all files in it.
pub fn size_for(disks: ByteSize, used: ByteSize, memory: ByteSize) -> ByteSize {
    let step = ByteSize::gib(1).0;
    let wanted = [disks, disks.max(used), memory].iter().fold(step, |sum, part| sum.saturating_add(part.0));
    ByteSize(wanted.min(SIZE_MAX.0).next_multiple_of(step))
}

/// Explains why a system with a mirror cannot move to this node now.
pub fn move_obstacle(
    system: &str,
    spec: &SystemSpec,
    mirror: &SystemMirror,
    (to, name): (Uid, &Name),
) -> Option<String> {
    Some(if !spec.floating {
        "its disks are still moving into its mirror or out of it; see: acpctl mirror list".to_owned()
    } else if mirror.partner != Some(to) {
        format!("{name} is not its partner; first run: acpctl system set {system} --partner {name}")
    } else if mirror.phase != MirrorPhase::Both {
        format!("the copy on {name} is not current; see: acpctl mirror list")
    } else {
        return None;
    })
}

/// The copies that count, according to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MirrorState {
    /// Both copies.
    Both,
    /// Only that of this node. The copies stay disconnected.
    Sole(Uid),
    /// Only that of this node. The copies may connect.
    Resync(Uid),
}

impl MirrorState {
    /// Whether the copy of this node counts.
    pub fn counts(self, node: Uid) -> bool {
        match self {
            Self::Both => true,
            Self::Sole(only) | Self::Resync(only) => only == node,
        }
    }
}

/// A mirror in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MirrorRecord {
    /// Node of the system.
    pub owner: Uid,
    /// The copies that count.
    pub state: MirrorState,
    /// Number that grows with each entry.
    pub version: u64,
}

/// Reason why the log rejects an entry about a mirror. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    /// Another entry came first. The sender should read the mirror again.
    #[error("the mirror has changed in the meantime")]
    Changed,
    /// The sender does not have the system, or has named its partner as the only copy.
    #[error("only the node of the system can say which copies count")]
    NotOwner,
    /// The target of a move may lack writes.
    #[error("the copy on that node is not current")]
    NotCurrent,
}

impl MirrorState {
    /// Returns the state of a mirror whose system is on this node. A new mirror counts as one whose partner is not current.
    pub const fn of(phase: MirrorPhase, owner: Uid) -> Self {
        match phase {
            MirrorPhase::Both => Self::Both,
            MirrorPhase::Sole => Self::Sole(owner),
            MirrorPhase::New | MirrorPhase::Resync => Self::Resync(owner),
        }
    }

    /// Returns the form in which the log stores it.
    pub const fn phase(self) -> MirrorPhase {
        match self {
            Self::Both => MirrorPhase::Both,
            Self::Sole(_) => MirrorPhase::Sole,
            Self::Resync(_) => MirrorPhase::Resync,
        }
    }
}

impl MirrorRecord {
    /// Returns the part of a mirror that the rules need.
    pub const fn of(mirror: &SystemMirror) -> Self {
        Self { owner: mirror.owner, state: MirrorState::of(mirror.phase, mirror.owner), version: mirror.version }
    }

    /// Returns the record after `sender` has declared a state, which it has decided at `version`.
    ///
    /// # Errors
    /// [`MirrorError::Changed`] and [`MirrorError::NotOwner`].
    pub fn after_set(self, version: u64, sender: Uid, state: MirrorState) -> Result<Self, MirrorError> {
        let raised = self.raised(version)?;
        if sender == self.owner && state.counts(sender) {
            Ok(Self { state, ..raised })
        } else {
            Err(MirrorError::NotOwner)
        }
    }

    /// Returns the record after a migration or a failover that was decided at `version`.
    ///
    /// # Errors
    /// [`MirrorError::Changed`] and [`MirrorError::NotCurrent`].
    pub fn after_move(self, version: u64, to: Uid) -> Result<Self, MirrorError> {
        let raised = self.raised(version)?;
        if self.state.counts(to) { Ok(Self { owner: to, ..raised }) } else { Err(MirrorError::NotCurrent) }
    }

    fn raised(self, version: u64) -> Result<Self, MirrorError> {
        if version == self.version { Ok(Self { version: version + 1, ..self }) } else { Err(MirrorError::Changed) }
    }
}

/// State of one copy, as DRBD reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskState {
    /// Its disk has failed.
    Diskless,
    /// A resync to it has begun, and is not complete.
    Inconsistent,
    /// The other copy is known to be newer.
    Outdated,
    /// Attached anew, and not connected since. The partner may have gone on without it.
    Consistent,
    /// Has every write that this node knows of.
    UpToDate,
}

/// State of the connection between the copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Connection {
    /// DRBD does not try to connect.
    StandAlone,
    /// DRBD tries to connect, and may succeed at any moment.
    Connecting,
    /// The copies are connected.
    Connected {
        /// State of the other copy.
        partner: DiskState,
        /// Whether the other node has the role of the primary.
        is_partner_primary: bool,
    },
}

/// Role of a node in DRBD.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MirrorRole {
    /// Cannot write.
    Secondary,
    /// Writes to both copies. Without its partner, all its I/O waits for the fence handler.
    Primary,
    /// The fence handler has released it, and it has not been connected since.
    Alone,
}

/// Progress of a node's entries. It is kept in memory only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    /// The process has just started. An entry of the previous one may still be on its way.
    #[default]
    Started,
    /// No entry is on its way.
    Idle,
    /// The local copy is flushed.
    Flushed,
    /// An entry is sent. This lasts until its result is known, and the node's record includes it.
    Proposed,
    /// The log has accepted `Sole` from this process.
    Granted,
}

/// Knowledge of one node about a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirrorFacts {
    /// This node.
    pub here: Uid,
    /// The record in its replica of the log. It may be old, but must be read before the state of DRBD.
    pub record: MirrorRecord,
    /// State of the local copy.
    pub disk: DiskState,
    /// State of the connection.
    pub connection: Connection,
    /// Role of this node.
    pub role: MirrorRole,
    /// Progress of its entries.
    pub progress: Progress,
    /// Whether the other node reports that its copy is attached.
    pub is_partner_attached: bool,
}

/// The next action of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorStep {
    /// Nothing, until a fact changes.
    Wait,
    /// Go to [`Connection::StandAlone`].
    Disconnect,
    /// Let DRBD connect. Afterwards, the progress is [`Progress::Idle`].
    Connect {
        /// Whether the local copy is overwritten if both have changed.
        discards: bool,
    },
    /// Flush the local copy. DRBD has acknowledged writes that were only in the cache of this node's drive.
    Flush,
    /// Send this state to the log, with the version of the record.
    Propose(MirrorState),
    /// Become the primary of two connected copies.
    Promote,
    /// Become the primary without the partner, and answer all fence handlers that wait.
    GoOnAlone,
    /// End the guest without completing its I/O, and become the secondary.
    Depose,
}

/// Returns what a node does next. The node of a system always keeps its mirror writable, also while the system is off.
pub fn next_step(facts: &MirrorFacts) -> MirrorStep {
    match facts.connection {
        _ if facts.progress == Progress::Proposed => MirrorStep::Wait,
        _ if facts.record.owner != facts.here => as_partner(facts),
        Connection::Connected { partner, is_partner_primary } => when_connected(facts, partner, is_partner_primary),
        Connection::StandAlone | Connection::Connecting => when_disconnected(facts),
    }
}

fn as_partner(facts: &MirrorFacts) -> MirrorStep {
    let is_primary = facts.role != MirrorRole::Secondary;
    match (facts.connection, facts.record.state) {
        _ if is_primary => MirrorStep::Depose,
        (Connection::StandAlone, MirrorState::Both) => MirrorStep::Connect { discards: false },
        (Connection::StandAlone, MirrorState::Resync(only)) => MirrorStep::Connect { discards: only != facts.here },
        _ => MirrorStep::Wait,
    }
}

fn when_connected(facts: &MirrorFacts, partner: DiskState, is_partner_primary: bool) -> MirrorStep {
    let is_both = facts.record.state == MirrorState::Both;
    match partner {
        // A primary without a disk uses the copy of its partner. A secondary waits for the resync.
        _ if facts.disk != DiskState::UpToDate || !facts.record.state.counts(facts.here) => MirrorStep::Wait,
        // After the failure of a disk, DRBD goes on without asking, so the log has to be told.
        _ if is_partner_primary || partner == DiskState::Diskless => MirrorStep::Disconnect,
        _ if facts.role == MirrorRole::Secondary => MirrorStep::Promote,
        DiskState::UpToDate if !is_both => MirrorStep::Propose(MirrorState::Both),
        DiskState::Inconsistent if is_both => MirrorStep::Propose(MirrorState::Resync(facts.here)),
        _ => MirrorStep::Wait,
    }
}

fn when_disconnected(facts: &MirrorFacts) -> MirrorStep {
    let MirrorFacts { here, record: MirrorRecord { state, .. }, disk, connection, role, progress, .. } = *facts;
    // A copy that was attached anew may have missed writes when its disk failed, or lost them with its cache.
    let is_complete = match disk {
        DiskState::UpToDate => state.counts(here),
        DiskState::Consistent => state == MirrorState::Sole(here),
        DiskState::Diskless | DiskState::Inconsistent | DiskState::Outdated => false,
    };
    if is_complete && role != MirrorRole::Alone {
        return match progress {
            _ if connection == Connection::Connecting => MirrorStep::Disconnect,
            Progress::Granted => MirrorStep::GoOnAlone,
            Progress::Flushed => MirrorStep::Propose(MirrorState::Sole(here)),
            Progress::Started | Progress::Idle | Progress::Proposed => MirrorStep::Flush,
        };
    }
    match state {
        _ if !is_complete && role != MirrorRole::Secondary => MirrorStep::Depose,
        _ if connection == Connection::Connecting || !state.counts(here) => MirrorStep::Wait,
        // While the state is `Sole`, this node can start by itself after a reboot.
        MirrorState::Sole(_) if !facts.is_partner_attached => MirrorStep::Wait,
        MirrorState::Sole(_) => MirrorStep::Propose(MirrorState::Resync(here)),
        // The new version makes an earlier `Sole` invalid, which must not arrive while the copies are connected.
        MirrorState::Both | MirrorState::Resync(_) if progress == Progress::Started => MirrorStep::Propose(state),
        MirrorState::Both | MirrorState::Resync(_) => MirrorStep::Connect { discards: false },
    }
}
