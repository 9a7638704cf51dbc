//! `acp.cluster`: the cluster database.

mod balance;
mod batch;
mod change;
mod domain;
mod failover;
mod history;
mod log;
mod maintenance;
mod mirrors;
mod placement;
mod plan;
mod recovery;
mod replica;
mod runtime;
mod status;
mod trash;
mod upgrade;
mod watch;

use acp_base::{Name, Uid};
use acp_wire_model::{Kind, Object, object::Facet, runtime::Power};
pub use balance::{BALANCE_REASON, BalanceMove, BalancePlan, FindMigrationsRequest, NodeLoad};
pub use batch::{
    ApproveProposalRequest, AuthorizeReply, AuthorizeRequest, BatchPlan, BatchRequest, SystemSnapshot,
    UndoChangesRequest,
};
pub use change::{CreateRequest, DeleteReply, DeleteRequest, NoteRequest, RenameRequest, UpdateRequest, WriteReply};
pub use domain::{
    AskRelayRequest, DatagramRoute, Domain, DomainLink, DomainPeer, RejectedDatagrams, RelayPosition, RelayReply,
    RelayRequest,
};
pub use failover::{
    DisarmRequest, Failover, FloatingSystem, PromoteReplicaRequest, TakeOverSystemRequest, UnheardNode, VouchRequest,
};
pub use history::{GetAtReply, GetAtRequest, ListAtReply, ListAtRequest, PastObject, UndoRequest};
pub use log::{EventObject, EventSummary, LogEntry, ReadLogReply, ReadLogRequest, UndoCheck, VerifyLogReply};
pub use maintenance::{
    CheckRebootRequest, Drain, DrainNodeRequest, GetDrainRequest, MaintenanceReply, RebootNodeRequest, RebootPlan,
    RemainingSystem, RestoreSystemRequest, UndrainNodeRequest,
};
pub use mirrors::{ListMirrorsReply, PromoteMirrorRequest, SetMirrorRequest};
pub use placement::{
    AssignSystemRequest, ListMisfitsReply, Misfit, Outcome, PastMove, PlannedMove, RankNodesReply, RankNodesRequest,
    RankedNode, UnplaceableSystems, WhatIfReply, WhatIfRequest,
};
pub use plan::{ObjectPlan, PlanAction, PlanReply, PlanRequest, PlanStep, PlannedChange, ReplaceRequest};
pub use recovery::{
    ConfirmNodeOffRequest, FindCopiesRequest, RecoverNodeRequest, RecoverSiteRequest, RecoveredSystem, RecoveryPlan,
    RecoverySource,
};
pub use replica::{
    Checkpoint, ControllerKey, FollowReply, FollowRequest, JoinLogReply, JoinLogRequest, Lease, ListLeasesReply,
    SnapshotPiece,
};
pub use runtime::{ForgetStaleCopyRequest, ReportPowerRequest, RequestPowerRequest};
use serde::{Deserialize, Serialize};
use serde_json::Value;
pub use status::Status;
pub use trash::{
    ForgetVolumeRequest, ListTrashReply, ProtectionRequest, PurgeTrashReply, PurgeTrashRequest, Retention, TrashItem,
    TrashRequest, UndeleteRequest,
};
pub use upgrade::{
    PACKAGE_PART_BYTES_MAX, PackagePart, PlannedUpgrade, PrepareUpgradeRequest, ReadPackageRequest,
    SkipUpgradeNodeRequest, UpgradeReply, UpgradeRequest, UploadPackageRequest,
};
pub use watch::{WatchChange, WatchEvent, WatchReply, WatchRequest};
use zlink::introspect::Type;

use crate::{Empty, daemons::OWNERS, framework::HostPackages, hypervisor::MoveSystemRequest};

interface! {
    /// Cluster database: declared objects from the cluster log, and slots with the status that services report.
    "acp.cluster";
    /// Creates an object. The reply contains generated values such as MAC and IP addresses.
    Once Create(CreateRequest) -> WriteReply | Empty, Write, ["auth", "backup", "ingress", "monitor", "storage"], object name;
    /// Changes fields of an object's spec with a JSON merge patch.
    Once Update(UpdateRequest) -> WriteReply | Empty, Write, ["auth", "backup", "hypervisor", "ingress", "monitor", "storage"], object uid;
    /// Replaces an object's spec. Omitted fields return to their defaults, except for those that the cluster has set.
    Once Replace(ReplaceRequest) -> WriteReply | Empty, Write, [], object uid;
    /// Returns the results that changes would have, or the error of the first one that would fail. Changes nothing.
    Once Plan(PlanRequest) -> PlanReply, Write, ["backup"], cluster;
    /// Renames a declared object and updates all references to it.
    Once Rename(RenameRequest) -> WriteReply | Empty, Write, [], object uid;
    /// Deletes a declared object.
    Once Delete(DeleteRequest) -> DeleteReply | Empty, Write, ["hypervisor", "monitor", "storage"], object uid;
    /// Protects an object or a volume against deletion. A protected system also keeps its disks.
    Once Protect(ProtectionRequest) -> Empty | Empty, Write, [], cluster => POST protect "/protect";
    /// Allows the deletion of an object or a volume again.
    Once Unprotect(ProtectionRequest) -> Empty | Empty, Write, [], cluster => POST unprotect "/unprotect";
    /// Moves a stopped system or an unused volume to the recycle bin, or records that its data is about to be deleted.
    Once Trash(TrashRequest) -> Empty | Retention, Internal, ["hypervisor", "storage"];
    /// Removes the record of a purged volume whose file is gone.
    Once ForgetVolume(ForgetVolumeRequest) -> Empty, Internal, ["storage"];
    /// Lists the systems and volumes in the recycle bin.
    Once ListTrash(Empty) -> ListTrashReply, Read, [], rows => GET listTrash "/trash";
    /// Takes a system or a volume out of the recycle bin. A system is stopped then. If there are conflicts, the error names all.
    Once Undelete(UndeleteRequest) -> TrashItem | Empty, Write, [], cluster => POST undelete "/trash/{name}/undelete";
    /// Deletes the data of an entry of the recycle bin.
    Once PurgeTrash(PurgeTrashRequest) -> PurgeTrashReply | Empty, Admin, [], cluster => DELETE purgeTrash "/trash/{name}";
    /// Returns how long the recycle bin keeps new entries.
    Once GetRetention(Empty) -> Retention, Read, [], cluster => GET getRetention "/trash-retention";
    /// Sets how long the recycle bin keeps new entries. Existing entries keep their time.
    Once SetRetention(Retention) -> Empty | Empty, Admin, [], cluster => POST setRetention "/trash-retention";
    /// Records in the log that something happened to an object, for example `started`. Changes nothing.
    Once Note(NoteRequest) -> DeleteReply, Internal, ["hypervisor"];
    /// Assigns a system on this node to another node, together with the right to run it. With this node as the target,
    /// the system stays, and earlier calls of this method for it have no effect any more.
    Once AssignSystem(AssignSystemRequest) -> WriteReply, Internal, ["hypervisor"];
    /// Records that a floating system should run or not. Its node follows as soon as it can, or the system fails over.
    /// `off` cuts the power of the guest.
    Once RequestPower(RequestPowerRequest) -> Power | Empty, Operate, [], system name;
    /// Records the power intent that a floating system has on this node.
    Once ReportPower(ReportPowerRequest) -> Empty, Internal, ["hypervisor"];
    /// Gives up deleting the unused copy that the move of a disk has left in a lost pool.
    Once ForgetStaleCopy(ForgetStaleCopyRequest) -> Empty | Empty, Write, [], system name
        => POST forgetStaleCopy "/systems/{name}/disks/{disk}/forget-copy" "system forget-copy";
    /// Returns one object.
    Once Get(GetRequest) -> GetReply, Read, [], rows;
    /// Returns objects in the order of their names, in batches. All replies except the last one are marked as
    /// continued.
    Stream List(ListRequest) -> ListReply, Read, [], rows;
    /// Sends the current state, then all changes without a gap. Several quick changes of an object are combined to one
    /// event with its current state.
    Stream Watch(WatchRequest) -> WatchReply, Read, [], rows;
    /// Writes slots of the calling service. They are not stored on disk, so the reporter must publish them again after
    /// a restart. A call without reports confirms that all status slots of the reporter are still valid.
    Once Publish(PublishRequest) -> PublishReply, Internal, OWNERS;
    /// Returns an object's spec at an earlier index of the log.
    Once GetAt(GetAtRequest) -> GetAtReply, Read, [], rows;
    /// Returns the specs of objects at an earlier index of the log, in the order of their names, in batches. All
    /// replies except the last one are marked as continued.
    Stream ListAt(ListAtRequest) -> ListAtReply, Read, [], rows;
    /// Reverses a log entry: restores the fields of the spec that it changed. Fails if they have changed since.
    Once Undo(UndoRequest) -> WriteReply | Empty, Write, [], cluster;
    /// Decides whether a caller who is no admin may make a call that another daemon of this node has received.
    Once Authorize(AuthorizeRequest) -> AuthorizeReply, Internal,
        ["agent", "backup", "cluster", "hypervisor", "monitor", "network", "orchestrator", "storage"];
    /// Stores changes as one proposal, and fails with `ApprovalRequired`. Only for keys with the mode `propose`.
    Once ProposeChanges(PlanRequest) -> Empty, Write, [], cluster;
    /// Returns the result that an undo or an approval would have. Changes nothing.
    Once PlanBatch(BatchRequest) -> BatchPlan, Write, [], cluster;
    /// Makes the changes of specs of an undo or an approval, in one entry. Only jobs can call it.
    Once ApplyBatch(BatchRequest) -> Empty, Write, [], cluster;
    /// Sends log entries, or a snapshot and then entries, to a replica that has fallen behind.
    Stream Follow(FollowRequest) -> FollowReply, Internal, ["cluster", "node"];
    /// Switches to the log of the cluster that this node has joined, and declares this node's own objects there. Repeat
    /// the call to continue after an interruption.
    Once JoinLog(JoinLogRequest) -> JoinLogReply, Internal, ["agent"];
    /// Switches to a new log with this node's own objects, after the node has left its cluster.
    Once LeaveLog(Empty) -> JoinLogReply, Internal, ["agent"];
    /// Returns how a system came to its node, and all nodes as candidates: the best one first, then those that cannot
    /// run it, with the reason.
    Once RankNodes(RankNodesRequest) -> RankNodesReply, Read, [], system name => GET explainSystem "/systems/{name}/why";
    /// Simulates the loss or the drain of a node, or additional systems, and returns what would happen. Changes
    /// nothing.
    Once WhatIf(WhatIfRequest) -> WhatIfReply, Read, [], cluster => POST askWhatIf "/what-if";
    /// Lists the systems that their node could not start again, and those that no other node could take.
    Once ListMisfits(Empty) -> ListMisfitsReply, Read, [], cluster;
    /// Returns migrations that satisfy placement rules or relieve busy nodes, each with its reason. Changes nothing.
    Once FindMigrations(FindMigrationsRequest) -> BalancePlan, Read, [], cluster;
    /// Migrates a floating system of this node while a window with the task `balance` is open. Replies when that is done.
    Once BalanceSystem(MoveSystemRequest) -> Empty, Internal, ["cluster", "node"];
    /// Drains a node: it migrates all its systems to other nodes, and gets no new ones. The reply does not wait for the
    /// systems.
    Once DrainNode(DrainNodeRequest) -> MaintenanceReply | Empty, Admin, [], node node => POST drainNode "/nodes/{node}/drain";
    /// Ends the drain of a node, or cancels its reboot or shutdown. Systems that were shut down for it start again.
    Once UndrainNode(UndrainNodeRequest) -> MaintenanceReply | Empty, Admin, [], node node => POST undrainNode "/nodes/{node}/undrain";
    /// Reboots the host of a node. Its floating systems are migrated first; the others are shut down and start again. The
    /// reply does not wait for this.
    Once RebootNode(RebootNodeRequest) -> MaintenanceReply | RebootPlan, Admin, [], node node => POST rebootNode "/nodes/{node}/reboot";
    /// Powers off the host of a node. Its floating systems are migrated first; the others are shut down, and start when
    /// the host is switched on. The reply does not wait for this.
    Once ShutdownNode(RebootNodeRequest) -> MaintenanceReply | RebootPlan, Admin, [], node node => POST shutdownNode "/nodes/{node}/shutdown";
    /// Returns the effects of a reboot or shutdown of this node. Changes nothing.
    Once CheckReboot(CheckRebootRequest) -> RebootPlan, Internal, ["cluster", "node"];
    /// Starts a system of this node or migrates it back, if the ending maintenance of a node lists it. Replies when that
    /// is done.
    Once RestoreSystem(RestoreSystemRequest) -> Empty, Internal, ["cluster", "node"];
    /// Returns the progress of migrating the systems of this node for its maintenance.
    Once GetDrain(GetDrainRequest) -> Drain, Read, [], node;
    /// Starts a rolling upgrade, unless its plan names an obstacle. The reply does not wait for the nodes: the object
    /// `upgrade/cluster` shows the progress.
    Once StartUpgrade(UpgradeRequest) -> UpgradeReply | PlannedUpgrade, Admin, [], cluster => POST startUpgrade "/upgrade/start";
    /// Pauses the upgrade. The current node finishes its turn.
    Once PauseUpgrade(Empty) -> UpgradeReply | Empty, Admin, [], cluster => POST pauseUpgrade "/upgrade/pause";
    /// Continues a paused or aborted upgrade. A node that has failed gets another turn.
    Once ResumeUpgrade(Empty) -> UpgradeReply | Empty, Admin, [], cluster => POST resumeUpgrade "/upgrade/resume";
    /// Leaves a node out of the upgrade.
    Once SkipUpgradeNode(SkipUpgradeNodeRequest) -> UpgradeReply | Empty, Admin, [], cluster => POST skipUpgradeNode "/upgrade/skip";
    /// Ends the upgrade early. The current node finishes its turn, and upgraded nodes keep the new version.
    Once AbortUpgrade(Empty) -> UpgradeReply | Empty, Admin, [], cluster => POST abortUpgrade "/upgrade/abort";
    /// Installs the previous package of ACP on all upgraded nodes, one after the other. Updates of hosts stay.
    Once RollBackUpgrade(Empty) -> UpgradeReply | Empty, Admin, [], cluster => POST rollBackUpgrade "/upgrade/rollback";
    /// Stores a part of a package on this node. After the last part, upgrades can name the package by its SHA-256.
    Once UploadPackage(UploadPackageRequest) -> Empty, Admin, [], node;
    /// Returns a part of a package that this node has.
    Once ReadPackage(ReadPackageRequest) -> PackagePart, Internal, ["cluster", "node"];
    /// Fetches and checks the packages of an upgrade on this node. Only controllers may ask.
    Once PrepareUpgrade(PrepareUpgradeRequest) -> HostPackages, Internal, ["cluster", "node"];
    /// Returns the node and the lease of each floating system.
    Once ListLeases(Empty) -> ListLeasesReply, Read, [], rows => GET listLeases "/leases" "lease list";
    /// Returns the state of each system with two copies.
    Once ListMirrors(Empty) -> ListMirrorsReply, Read, [], rows => GET listMirrors "/mirrors" "mirror list";
    /// Records which copies of the mirror of a system on this node count.
    Once SetMirror(SetMirrorRequest) -> Empty, Internal, ["storage"];
    /// Lets a system continue from a copy that may lack writes, because the other node of its mirror is lost. If that node returns, its
    /// own writes are set aside.
    Once PromoteMirror(PromoteMirrorRequest) -> Empty, Admin, [], cluster => POST promoteMirror "/mirrors/promote";
    /// Declares a repository, and a daily schedule for all present and future systems. The first backups begin at once. If a node
    /// cannot open the repository, repeat the call with the corrected location or login.
    Once SetUpBackups(crate::backup::SetUpBackupsRequest) -> crate::backup::SetUpBackupsReply | Empty, Admin, [], cluster
        => POST setUpBackups "/backup-setup";
    /// Returns entries of the log.
    Stream ReadLog(ReadLogRequest) -> ReadLogReply, Read, [], cluster;
    /// Recomputes the hash chain of the stored log and compares it.
    Once VerifyLog(Empty) -> VerifyLogReply, Read, [], node => GET verifyEvents "/events/verification";
    /// Returns how the nodes of this domain receive each other's datagrams.
    Once GetDomain(Empty) -> Domain, Read, [], node;
    /// Sends the status of the nodes of this domain, without measurements, to a relay of another domain.
    Stream Relay(RelayRequest) -> RelayReply, Internal, ["cluster", "node"];
    /// Sends missing status of this domain to a relay of another domain.
    Once AskRelay(AskRelayRequest) -> RelayReply, Internal, ["cluster", "node"];
    /// Returns whether failover is enabled, and which systems take part.
    Once GetFailover(Empty) -> Failover, Read, [], cluster => GET getFailover "/failover";
    /// Disables failover for a limited time. Guests keep running on nodes that are cut off. Use this during network
    /// maintenance.
    Once Disarm(DisarmRequest) -> Empty, Admin, [], cluster => POST disarmFailover "/failover/disarm" "ha disarm";
    /// Enables failover again.
    Once Arm(Empty) -> Empty, Admin, [], cluster => POST armFailover "/failover/arm" "ha arm";
    /// Confirms that a node without contact is powered off. Its leases end, and its floating systems start on other
    /// nodes, which damages their disks if the node still runs them.
    Once Vouch(VouchRequest) -> Empty, Admin, [], node node => POST vouchNode "/nodes/{node}/vouch" "--yes ha vouch";
    /// Assigns a system whose node has failed to a node with a replica of it. Changes since the time of the replica are
    /// lost. The caller confirms that the failed node is off; otherwise the system runs twice. Start the system afterwards.
    /// Without a quorum, the node that is called first becomes the only voter, if `powered_off` names all other voters.
    Once PromoteReplica(PromoteReplicaRequest) -> Empty, Admin, [], cluster
        => POST promoteReplica "/replicas/{target}/{system}/promote";
    /// Assigns a system whose node has failed to a node that has fetched a backup of it. Changes since the backup are
    /// lost. The caller confirms that the failed node is off; otherwise the system runs twice. Start the system afterwards.
    Once TakeOverSystem(TakeOverSystemRequest) -> Empty, Admin, [], cluster
        => POST takeOverSystem "/systems/{name}/take-over";
    /// Selects a replica or a backup, and a new node, for each system of a lost node.
    Once FindCopies(FindCopiesRequest) -> RecoveryPlan, Read, [], cluster;
    /// Records that a node is down. If the quorum was lost with that node alone, the node that is called becomes the only voter.
    Once ConfirmNodeOff(ConfirmNodeOffRequest) -> Empty, Admin, [], cluster;
    /// Returns the identity of the node, its log position and statistics.
    Once GetStatus(Empty) -> Status, Read, [], node => GET getDatabase "/database";
}

/// See [`Get`]. Contains either `uid` or `name`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct GetRequest {
    /// The kind.
    pub kind: Kind,
    /// The name, or the identity as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<Uid>,
    /// For an object by name: the node that it must be on; for a reported kind, the node that reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// Waits until this node has applied this log index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_index: Option<u64>,
    /// Whether the reply must include all changes that were confirmed before the call on any node (linearizable). This
    /// takes a round trip to the control plane, and fails without a quorum.
    #[serde(default)]
    pub linearizable: bool,
    /// Whether to include only reports of this node's services, or those of all nodes. Default: only this node for
    /// reported kinds, all nodes for declared kinds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local: Option<bool>,
    /// As in [`WatchRequest`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uids: bool,
}

impl GetRequest {
    /// Requests an object by its name.
    pub fn named(kind: Kind, name: impl std::fmt::Display) -> Self {
        let name = Some(name.to_string());
        Self { name, uid: None, ..Self::of(kind, Uid::from_u128(0)) }
    }

    /// Requests an object by its id.
    pub const fn of(kind: Kind, uid: Uid) -> Self {
        let (node, min_index, local) = (None, None, None);
        Self { kind, name: None, uid: Some(uid), node, min_index, linearizable: false, local, uids: false }
    }
}

/// See [`Get`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct GetReply {
    /// The object.
    pub object: Object,
    /// Log index at which it was read.
    pub index: u64,
    /// Of a system: the node that it is on, by its identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Uid>,
    /// Of a system: the version of its spec with which it left its previous node; 0 if it has always been on the same one.
    #[serde(default)]
    pub moved_at_version: u64,
}

impl GetReply {
    /// Creates a reply without information about migrations.
    pub const fn new(object: Object, index: u64) -> Self {
        Self { object, index, node: None, moved_at_version: 0 }
    }
}

/// Maximum number of selectors in a request.
pub const SELECTORS_MAX: usize = 16;

/// A filter: compares the value at `path` with others.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct Selector {
    /// `name`, `uid`, or a path below `spec`, `status` or `stats` (the newest slot of each) with dots, for example
    /// `spec.node`, or `spec.nics.*.network`, in which the star stands for each part.
    pub path: String,
    /// The comparison.
    pub op: SelectorOp,
    /// Values to compare with, as text; numbers and booleans in their JSON form. One of them must match, or with `ne`
    /// none. In texts, a star matches any characters.
    pub values: Vec<String>,
}

/// Comparison of a [`Selector`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(rename_all = "snake_case")]
#[zlink(rename_all = "snake_case")]
pub enum SelectorOp {
    /// Equal.
    Eq,
    /// Different, or absent.
    Ne,
    /// A number greater than or equal to the value, or a name that is not sorted before it.
    Ge,
    /// A number less than or equal to the value, or a name that is not sorted after it.
    Le,
}

/// See [`List`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ListRequest {
    /// The kind; absent: all kinds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<Kind>,
    /// Filters, at most 16. All must match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub selectors: Vec<Selector>,
    /// Waits until this node has applied this log index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_index: Option<u64>,
    /// As in [`GetRequest`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local: Option<bool>,
}

/// See [`List`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct ListReply {
    /// A batch.
    pub objects: Vec<Object>,
    /// Log index at which the list was taken.
    pub index: u64,
}

/// One slot, as published by its reporter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct Report {
    /// The kind.
    pub kind: Kind,
    /// Id of the object.
    pub uid: Uid,
    /// Name of the object; required for reported kinds, ignored for declared ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Status or measurements.
    pub facet: Facet,
    /// The value; absent: the slot is deleted. A reported object without slots no longer exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Value>,
}

/// See [`Publish`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct PublishRequest {
    /// Start time of the reporter in milliseconds. Reports with an older one than the latest known are rejected.
    pub incarnation: u64,
    /// Number of the publication. It must increase within an incarnation.
    pub sequence: u64,
    /// The slots; at most 1,000.
    pub reports: Vec<Report>,
    /// Deletes all slots of this reporter that are not in the reports. Use this for the first, complete publication
    /// after a restart.
    #[serde(default)]
    pub replace: bool,
}

/// See [`Publish`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
pub struct PublishReply {
    /// Ids in the reports that do not belong to a declared object.
    pub unknown: Vec<Uid>,
}
