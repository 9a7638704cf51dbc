//! `acp.hypervisor`: virtual machines and containers of a node.

mod output;
mod transfer;

use acp_base::{ByteSize, Name, Uid};
use acp_wire_model::{
    cpu_model::CpuModel,
    node::{NodeStats, NodeStatus},
    resource::Named,
    system::{PauseLimit, SystemSpec},
};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

pub use self::{
    output::{ReadOutputReply, ReadOutputRequest},
    transfer::{
        CommitMigrationRequest, FreezePartRequest, Part, TransferFirmwareRequest, TransferPartRequest,
        TransferSnapshotRequest,
    },
};
pub use crate::storage::mirror::KillGuestRequest;
use crate::{Empty, cluster::Retention, jobs::StartedJob};

/// Name of the snapshot that is taken automatically before a revert. Later ones also have a number.
pub const BEFORE_REVERT: &str = "before-revert";
/// Maximum number of these snapshots per system: each needs a layer.
pub const REVERTS_MAX: usize = 8;

interface! {
    /// Virtual machines and containers of a node. Read them as objects of kind `system`.
    "acp.hypervisor";
    /// Starts a system. It also starts again with its node.
    Once StartSystem(StartSystemRequest) -> StartedJob | Empty, Operate, ["backup", "cluster", "storage"], system name => POST startSystem "/systems/{name}/start" "system start";
    /// Powers off a system at once, like pulling the plug. Data that the guest has not written to its disks is lost.
    Once StopSystem(SystemRequest) -> StartedJob | Empty, Operate, [], system name => POST stopSystem "/systems/{name}/stop" "system stop --force";
    /// Shuts down a system, by asking its guest to power off.
    Once ShutdownSystem(ShutdownSystemRequest) -> StartedJob | Empty, Operate, ["cluster", "storage"], system name
        => POST shutdownSystem "/systems/{name}/shutdown" "system stop";
    /// Restarts a system, by asking its guest to shut down. A system that is off is started.
    Once RestartSystem(ShutdownSystemRequest) -> StartedJob | Empty, Operate, [], system name
        => POST restartSystem "/systems/{name}/restart" "system restart";
    /// Resets a system at once, like pressing the reset button. Data that the guest has not written to its disks is lost.
    Once ResetSystem(SystemRequest) -> StartedJob | Empty, Operate, [], system name => POST resetSystem "/systems/{name}/reset" "--yes system reset";
    /// Pauses a system. It stays in memory.
    Once PauseSystem(SystemRequest) -> StartedJob | Empty, Operate, [], system name => POST pauseSystem "/systems/{name}/pause" "system pause";
    /// Resumes a paused system. The guest agent sets the clock of the guest; without the agent, the clock is behind.
    Once ResumeSystem(SystemRequest) -> StartedJob | Empty, Operate, [], system name => POST resumeSystem "/systems/{name}/resume" "system resume";
    /// Moves a system to the recycle bin. It takes its own disks and their snapshots with it.
    Once DeleteSystem(DeleteSystemRequest) -> StartedJob | Retention, Write, ["backup"], system name
        => DELETE deleteSystem "/systems/{name}" "system delete";
    /// Takes a snapshot of all disks of a system. A running guest continues. The snapshot includes unwritten data if it
    /// contains the memory, or if the guest agent has flushed it.
    Once TakeSnapshot(TakeSnapshotRequest) -> Empty | Empty, Operate, ["cluster", "node"], system name
        => POST takeSnapshot "/systems/{name}/snapshot" "snapshot create";
    /// Takes a snapshot of all disks as the base of a backup or a replica. Replies when it is taken. Then its layers can
    /// be read until the caller ends the call, or until the call fails because something else needs the system. If
    /// the guest is paused and has not changed since the newest base, that one may serve instead of a new one.
    Stream TakeRestorePoint(TakeRestorePointRequest) -> TakeRestorePointReply, Internal, ["backup"], system name;
    /// Records whether a system has a replica on another node, or a backup. Before such a system starts by itself, a takeover must be excluded.
    Once RecordReplica(RecordReplicaRequest) -> Empty, Internal, ["backup"];
    /// Makes a running system copy the data that its disks still read from a backup, and reports the progress. The last
    /// reply says that all data is on disk.
    Stream FetchDisks(FetchDisksRequest) -> FetchDisksReply, Internal, ["backup"];
    /// Reverts the disks of a system to a snapshot. The current state is kept as `before-revert` for seven days. If the
    /// snapshot contains the guest's memory, this also starts the system, which continues at that moment.
    Once RevertSystem(RevertSystemRequest) -> StartedJob | Empty, Write, ["backup"], system name
        => POST revertSystem "/systems/{name}/revert" "snapshot restore";
    /// Migrates a system with its disks to another node. A running guest is migrated live.
    Once MoveSystem(MoveSystemRequest) -> StartedJob | CheckMoveReply, Write, ["cluster"], system name => POST moveSystem "/systems/{name}/move" "system move";
    /// Moves a disk of a system to another pool, with its snapshots. A running guest continues.
    Once MoveDisk(MoveDiskRequest) -> StartedJob | Empty, Write, ["storage"], system name => POST moveDisk "/systems/{name}/move-disk" "system move-disk";
    /// Switches the SATA disks of a running system to virtio with its next restart. Fails unless its guest has a working
    /// virtio driver.
    Once AdaptSystem(SystemRequest) -> AdaptSystemReply, Write, [], system name => POST adaptSystem "/systems/{name}/adapt" "system adapt";
    /// Sends the log of a container on this node, the oldest lines first.
    Stream ReadOutput(ReadOutputRequest) -> ReadOutputReply, Operate, [], system name;
    /// Returns everything that prevents the migration of a system to another node. Changes nothing. Fails if the system is busy with an operation
    /// that can take hours.
    Once CheckMove(MoveSystemRequest) -> CheckMoveReply, Internal, ["cluster", "node"];
    /// Does the same as `CheckMove`, and measures for some seconds how long the migration and its pause would take.
    Once PredictMove(MoveSystemRequest) -> CheckMoveReply, Internal, ["cluster", "node"];
    /// Prepares this node for a system that is migrated to it. The first reply lists obstacles. The second one says
    /// that the disks, and the memory of a running guest, can be sent. If the caller disconnects before [`CommitMigration`]
    /// has replied, the received data is deleted.
    Stream ReceiveSystem(ReceiveSystemRequest) -> ReceiveSystemReply, Internal, ["hypervisor", "node"];
    /// Turns this connection into a transfer of one part of a migrated system.
    Upgrade TransferPart(TransferPartRequest) -> Empty, Internal, ["hypervisor", "node"];
    /// Discards all data on this connection and then closes it, so that the caller can measure the rate between two nodes.
    Upgrade MeasureLink(Empty) -> Empty, Internal, ["hypervisor", "node"];
    /// Stores the UEFI variables and the TPM state that belong to the data of a disk that is being received.
    Once TransferFirmware(TransferFirmwareRequest) -> Empty, Internal, ["hypervisor", "node"];
    /// Marks the data of a disk that has been received so far as a snapshot.
    Once FreezePart(FreezePartRequest) -> Empty, Internal, ["hypervisor", "node"];
    /// Does the same for a snapshot with memory. The connection carries the size of the saved memory in 8 bytes (big-endian), then that
    /// memory. The target answers with one byte when it has stored the snapshot.
    Upgrade FreezePartWithMemory(FreezePartRequest) -> Empty, Internal, ["hypervisor", "node"];
    /// Stores a snapshot of a disk that the disk does not depend on, as after a revert. The connection is that of `WriteLayer`.
    Upgrade TransferSnapshot(TransferSnapshotRequest) -> Empty, Internal, ["hypervisor", "node"];
    /// Confirms that a system was received completely. Replies when it is on disk. Afterwards, the cluster log alone
    /// decides which node owns it.
    Once CommitMigration(CommitMigrationRequest) -> Empty, Internal, ["hypervisor", "node"];
    /// Turns this connection into the usbredir stream of a free USB device of this node. The system must be on the
    /// caller's node, and the mapping of its device must be remote. The stream ends when that no longer holds.
    Upgrade ConnectUsb(ConnectUsbRequest) -> Empty, Internal, ["hypervisor", "node"];
    /// Shuts down all guests in reverse start order, before a planned reboot or shutdown of the host. Replies at once
    /// with the progress. The guests start again with the node, or a minute after the last call.
    Once ShutdownGuests(ShutdownGuestsRequest) -> ShutdownGuestsReply, Internal, ["cluster"];
    /// Starts the guests again that [`ShutdownGuests`] has shut down, unless the host is shutting down.
    Once RestartGuests(Empty) -> Empty, Internal, ["cluster"];
    /// Kills the guest of a system whose mirror this node has lost. Does not wait for its end, which needs its I/O to complete.
    Once KillGuest(KillGuestRequest) -> Empty, Internal, ["storage"];
    /// Returns the capabilities and the load of the node.
    Once GetNode(Empty) -> GetNodeReply, Read, [], node => GET getHost "/host";
}

/// A system by name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SystemRequest {
    /// The system.
    pub name: Name,
}

/// See [`StartSystem`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct StartSystemRequest {
    /// The system.
    pub name: Name,
    /// Whether to start a container without its program, so that you can copy or repair its files. A restart ends that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hold: bool,
}

impl From<Name> for SystemRequest {
    fn from(name: Name) -> Self {
        Self { name }
    }
}

impl AsRef<Name> for SystemRequest {
    fn as_ref(&self) -> &Name {
        &self.name
    }
}

impl From<Name> for StartSystemRequest {
    fn from(name: Name) -> Self {
        Self { name, hold: false }
    }
}

impl AsRef<Name> for StartSystemRequest {
    fn as_ref(&self) -> &Name {
        &self.name
    }
}

/// See [`ShutdownSystem`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ShutdownSystemRequest {
    /// The system.
    pub name: Name,
    /// How long the guest may take, in milliseconds; absent: the stop time of the system; at most one day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub within_ms: Option<u64>,
    /// Whether to power off the system after this time. Otherwise the job fails and the system keeps running.
    #[serde(default)]
    pub force: bool,
}

/// See [`ShutdownGuests`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ShutdownGuestsRequest {
    /// Whether to cut the power of a guest after its stop time.
    pub force: bool,
}

/// See [`ShutdownGuests`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct ShutdownGuestsReply {
    /// Systems that are not off yet.
    pub running: Vec<Name>,
    /// Guests that cannot be shut down, as sentences. If there are any, the others start again.
    pub obstacles: Vec<String>,
}

/// See [`DeleteSystem`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteSystemRequest {
    /// The system.
    pub name: Name,
    /// Whether to power off a running system first, like pulling the plug. Otherwise, a running system is an error.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Whether to delete its data at once, without the recycle bin. This needs the scope `admin`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub purge: bool,
}

/// See [`TakeSnapshot`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TakeSnapshotRequest {
    /// The system.
    pub name: Name,
    /// Name of the snapshot, unique for the system.
    pub snapshot: Name,
    /// How long to keep it, in milliseconds; absent: until it is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<u64>,
    /// Whether to include the guest's memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub memory: bool,
}

/// See [`TakeRestorePoint`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct TakeRestorePointReply {
    /// An earlier restore point to read instead of a new one: the guest is paused, and its disks have not changed since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unchanged: Option<Uid>,
}

/// See [`TakeRestorePoint`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct TakeRestorePointRequest {
    /// The system.
    pub name: Name,
    /// Id of the new restore point.
    pub restore_point: Uid,
    /// Repository or node whose next backup or replica is based on it.
    pub base_for: Uid,
    /// Whether a schedule has requested it. Then it gives way to a migration, and has to be repeated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_scheduled: bool,
}

/// See [`RecordReplica`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct RecordReplicaRequest {
    /// Id of the system.
    pub system: Uid,
    /// Id of the other node; absent: the copy is a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Uid>,
    /// Whether the copy exists.
    pub exists: bool,
}

/// See [`FetchDisks`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct FetchDisksRequest {
    /// Id of the system.
    pub system: Uid,
    /// Slots of the disks.
    pub slots: Vec<u32>,
}

/// See [`FetchDisks`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct FetchDisksReply {
    /// Progress, 0 to 100.
    pub percent: u32,
    /// Whether all data is on disk.
    pub is_done: bool,
}

/// See [`RevertSystem`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RevertSystemRequest {
    /// The system.
    pub name: Name,
    /// The snapshot.
    pub snapshot: Name,
    /// The only disk to revert, by its name in the spec; absent: all disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<Name>,
    /// Whether to revert only the disks, although the snapshot contains the memory. The guest then boots.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_memory: bool,
    /// Whether to stop the system first if it runs, and start it again afterwards. Otherwise, a running system is an
    /// error.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart: bool,
}

/// See [`GetNode`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GetNodeReply {
    /// Capabilities of the node.
    pub status: NodeStatus,
    /// Load of the node.
    pub stats: NodeStats,
}

/// See [`MoveSystem`] and [`CheckMove`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct MoveSystemRequest {
    /// The system.
    pub name: Name,
    /// The target node.
    pub to: Name,
    /// Reason for the event log, as a sentence; absent: requested by the caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Longest pause of a running guest, in milliseconds; absent: the limit in its spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_max_ms: Option<PauseLimit>,
}

/// See [`AdaptSystem`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AdaptSystemReply {
    /// The next step and the way back, as sentences.
    pub notes: Vec<String>,
}

/// See [`MoveDisk`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct MoveDiskRequest {
    /// The system.
    pub name: Name,
    /// The disk, for example `root`.
    pub disk: Name,
    /// The target pool.
    pub to: Name,
}

/// See [`CheckMove`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CheckMoveReply {
    /// Obstacles, as sentences; empty: the system can be migrated.
    pub obstacles: Vec<String>,
    /// Whether the guest keeps running (live migration). Otherwise the system is off, and only its disks are copied.
    pub is_running: bool,
    /// Total size of its disks.
    pub disk_bytes: ByteSize,
    /// Estimated duration in milliseconds. Only a plan measures it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// Estimated pause of a running guest in milliseconds. Only a plan measures it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_ms: Option<u64>,
}

/// See [`ReceiveSystem`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ReceiveSystemRequest {
    /// The system.
    pub system: Uid,
    /// Expected version of its spec.
    pub version: u64,
    /// For a running guest: properties of its QEMU.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<MachineHost>,
    /// Its disks with their sizes, by their names in the spec. If empty, nothing is prepared, and the first reply is
    /// the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disks: Option<Named<ByteSize>>,
    /// Whether snapshots or firmware state are migrated too. They are sent before any disk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_snapshots: bool,
    /// Restore points of a replica on the target, by the names of the disks. Only the changes since then are sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bases: Option<Named<Uid>>,
    /// Nodes that may have a replica after the migration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<Uid>,
    /// Ids of the processors and memory modules that were hot-plugged into the running guest, and of features that its disks lack.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub additions: Vec<String>,
    /// Last generation of the power intent that the source has followed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<u64>,
}

/// Properties of a running QEMU. They decide which nodes can take over the guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct MachineHost {
    /// `kvm` or `tcg`.
    pub accelerator: String,
    /// The version of QEMU.
    pub qemu: String,
    /// Maker of the host's processors.
    #[serde(default)]
    pub cpu_vendor: String,
    /// Their model name.
    #[serde(default)]
    pub cpu_name: String,
    /// CPU features that the guest has in addition to its level; for the model `host`, all of them.
    #[serde(default)]
    pub cpu_features: Vec<String>,
    /// See [`Runtime::disk_generation`](acp_wire_model::runtime::Runtime::disk_generation).
    #[serde(default)]
    pub disk_generation: u64,
}

impl MachineHost {
    /// Returns the properties of a guest, as far as they follow from the status of its node.
    pub fn of(node: &NodeStatus, spec: &SystemSpec) -> Self {
        let has_all = node.accelerator == "kvm" && spec.cpu_model() == CpuModel::Host;
        Self {
            accelerator: node.accelerator.clone(),
            qemu: node.qemu.clone(),
            cpu_vendor: node.cpu_vendor.clone(),
            cpu_name: node.cpu_name.clone(),
            cpu_features: if has_all { node.cpu_features.clone() } else { Vec::new() },
            disk_generation: 0,
        }
    }
}

/// See [`ReceiveSystem`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
pub struct ReceiveSystemReply {
    /// Obstacles, as sentences.
    pub obstacles: Vec<String>,
    /// Whether the transfer can start.
    pub is_ready: bool,
}

/// See [`ConnectUsb`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ConnectUsbRequest {
    /// The system.
    pub system: Uid,
    /// Name of the device in the spec of the system.
    pub device: Name,
}
