//! `acp.orchestrator`: procedures that consist of several changes.

pub mod import;
pub mod pool;
pub mod stack;
pub mod template;

use acp_base::{Name, Uid};
use import::{ImportConvertedRequest, ImportMachineRequest, ImportPartRequest, ImportPlan, UploadRequest};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use stack::{
    BackUpStackRequest, CheckStackRequest, DownStackRequest, RestoreStackRequest, RevertStackRequest,
    SnapshotStackRequest, StackReport, StackRequest, UpStackRequest, UpdateStackRequest,
};
use template::{ApplicationTemplate, GetTemplateRequest, ListTemplatesReply, ListTemplatesRequest};
use zlink::introspect::Type;

use crate::{
    Empty,
    cluster::{
        ApproveProposalRequest, BalancePlan, BatchPlan, RecoverNodeRequest, RecoverSiteRequest, RecoveryPlan,
        UndoChangesRequest,
    },
    jobs::{JobReply, JobRequest, StartedJob},
};

/// Noun of the daemon.
pub const ORCHESTRATOR: &str = "orchestrator";

interface! {
    /// Procedures that consist of several changes. Each one is a job with the current rights of its caller. It continues
    /// after a restart, and undoes its steps if it fails or is cancelled. Call these methods through the agent.
    "acp.orchestrator";
    /// Fetches the image of a new system if necessary, creates the system, starts it, and waits until a container is healthy.
    Once LaunchSystem(LaunchSystemRequest) -> StartedJob | Empty, Write, [], system name;
    /// Restarts a container with another image. If it does not become healthy, it gets back its image, its data and its
    /// power state.
    Once UpdateSystem(UpdateSystemRequest) -> StartedJob | Empty, Write, [], system name
        => POST updateSystem "/systems/{name}/update";
    /// Clones a system with its disks. No data is copied, and either system can be deleted afterwards.
    Once CloneSystem(CloneSystemRequest) -> StartedJob | Empty, Write, [], system name => POST cloneSystem "/systems/{name}/clone";
    /// Creates an image from the boot disk of a system.
    Once PublishSystem(PublishSystemRequest) -> StartedJob | Empty, Write, [], system name
        => POST publishSystem "/systems/{name}/publish";
    /// Builds a container image from an uploaded build context, in a temporary container. The upload stays.
    Once BuildImage(BuildImageRequest) -> StartedJob | Empty, Write, [], image name => POST buildImage "/images/{name}/build";
    /// Deletes the container images that no system, snapshot, rollback or recycle bin needs.
    Once PruneImages(Empty) -> StartedJob | Empty, Write, [], cluster => POST pruneImages "/prune-images";
    /// Reinstalls a stopped system from an image. Its previous disk is kept as a volume.
    Once RebuildSystem(RebuildSystemRequest) -> StartedJob | Empty, Write, [], system name
        => POST rebuildSystem "/systems/{name}/rebuild";
    /// Starts the containers of a stack in the order of their dependencies. After a failure, the started ones keep running.
    Once StartStack(StackRequest) -> StartedJob | Empty, Write, [], stack name => POST startStack "/stacks/{name}/start";
    /// Stops the containers of a stack, each before those that it depends on.
    Once StopStack(StackRequest) -> StartedJob | Empty, Write, [], stack name => POST stopStack "/stacks/{name}/stop";
    /// Stops the containers of a stack, and starts them again.
    Once RestartStack(StackRequest) -> StartedJob | Empty, Write, [], stack name => POST restartStack "/stacks/{name}/restart";
    /// Reads a compose project with Docker Compose, and reports how each key works and what is missing. It changes nothing.
    Once CheckStack(CheckStackRequest) -> StackReport, Write, [], node => POST checkStack "/compose/check";
    /// Fetches and builds the images of a compose project, makes its objects match it, and starts its containers.
    Once UpStack(UpStackRequest) -> StartedJob | StackReport, Write, [], stack name => POST upStack "/stacks/{name}/up";
    /// Stops the containers of a stack, and moves them to the recycle bin. Its volumes stay.
    Once DownStack(DownStackRequest) -> StartedJob | Empty, Write, [], stack name => POST downStack "/stacks/{name}/down";
    /// Restarts a stack with the newest images of its tags. If it does not become ready, it gets back its images and its disks.
    Once UpdateStack(UpdateStackRequest) -> StartedJob | Empty, Write, [], stack name => POST updateStack "/stacks/{name}/update";
    /// Takes snapshots with one name of the containers of a stack. They are paused meanwhile, so all volumes are of one moment.
    Once SnapshotStack(SnapshotStackRequest) -> StartedJob | Empty, Write, [], stack name => POST snapshotStack "/stacks/{name}/snapshot";
    /// Stops the containers of a stack, reverts their disks to a snapshot, and starts those again that ran.
    Once RevertStack(RevertStackRequest) -> StartedJob | Empty, Write, [], stack name => POST revertStack "/stacks/{name}/revert";
    /// Backs up the containers of a stack with their volumes at one moment, and then the directories that they write to.
    Once BackUpStack(BackUpStackRequest) -> StartedJob | Empty, Write, [], stack name => POST backUpStack "/stacks/{name}/backup";
    /// Restores the disks of a stack's containers, and the shares that they write to.
    Once RestoreStack(RestoreStackRequest) -> StartedJob | Empty, Write, [], stack name => POST restoreStack "/stacks/{name}/restore";
    /// Lists the applications of a template list. If its server does not answer, the last good copy is used.
    Once ListTemplates(ListTemplatesRequest) -> ListTemplatesReply, Read, [], cluster
        => GET listTemplates "/templates/{list}" "template list";
    /// Returns a template as a compose file. That of a single container has free ports, and no paths of the host.
    Once GetTemplate(GetTemplateRequest) -> ApplicationTemplate, Read, [], cluster => GET getTemplate "/templates/{list}/{template}" "template show";
    /// Creates a network in a VLAN of a physical network. If the port is no uplink yet, its bridge is created first.
    Once CreateVlan(CreateVlanRequest) -> StartedJob | Empty, Admin, [], network name
        => POST addVlan "/networks/{name}/vlan" "network add-vlan";
    /// Reverses a change of a system, and starts the system again.
    Once UndoAndRestart(UndoAndRestartRequest) -> StartedJob | Empty, Write, [], system name
        => POST undoAndRestart "/systems/{name}/undo" "system undo";
    /// Starts a copy of a backup without networks, and checks that its guest responds. The copy is always deleted.
    Once TestBackup(TestBackupRequest) -> StartedJob | Empty, Write, [], backup repository system
        => POST testBackup "/backups/{repository}/{system}/test";
    /// Reverses the changes of an API key or a user: specs, deletions and power states. Later changes of others stay.
    Once UndoChanges(UndoChangesRequest) -> StartedJob | BatchPlan, Write, [], cluster => POST undoChanges "/undo";
    /// Makes the changes of a proposal. This needs the session of a person, or root of a node.
    Once ApproveProposal(ApproveProposalRequest) -> StartedJob | BatchPlan, Write, [], proposal name
        => POST approveProposal "/proposals/{name}/approve";
    /// Migrates systems to satisfy placement rules or to relieve busy nodes. After a failure, finished migrations stay.
    Once Balance(BalanceRequest) -> StartedJob | BalancePlan, Admin, [], cluster => POST balance "/balance";
    /// Continues the systems of a lost node on other nodes, each from its newest replica or backup. Later changes are lost. The
    /// caller confirms that the node is off; otherwise its systems run twice. A recovery is never undone; repeat it after a failure.
    Once RecoverNode(RecoverNodeRequest) -> StartedJob | RecoveryPlan, Admin, [], node name => POST recoverNode "/nodes/{node}/recover";
    /// Lets a failed pool begin empty after its disk was replaced, and restores its disks, shares and images from their newest
    /// backups. Later changes are lost. The systems keep their identities. A recovery is never undone; repeat it after a failure.
    Once RecoverPool(pool::RecoverPoolRequest) -> StartedJob | RecoveryPlan, Admin, [], pool name => POST recoverPool "/pools/{name}/recover";
    /// Brings back the images, shares and systems of a lost site whose configuration was restored, and removes its old nodes.
    Once RecoverSite(RecoverSiteRequest) -> StartedJob | RecoveryPlan, Admin, [], cluster => POST recoverSite "/site/recover";
    /// Runs a schedule for backups or replicas now, on all nodes. It fails if any part fails.
    Once RunSchedule(crate::backup::RunScheduleRequest) -> StartedJob | Empty, Write, [], schedule name
        => POST runSchedule "/schedules/{name}/run";
    /// Tests nodes with small guests, which are always deleted. The result of the job has `nodes` with hardware and versions, and
    /// `checks`, each with `name`, `node`, `result` (`pass`, `warn`, `fail` or `skip`) and `detail`. It fails if a check fails.
    Once Selftest(SelftestRequest) -> StartedJob | Empty, Admin, [], cluster => POST selftest "/selftest";
    /// Stores a part of a file to import, whose bytes follow. The last message is an `ImportPartEnd` in JSON.
    Upgrade UploadImportPart(ImportPartRequest) -> Empty, Write, [], node;
    /// Creates a system from an uploaded virtual machine: an OVA, a backup of Proxmox VE, or a disk file. The upload is deleted
    /// when the system exists. After a failure, no volume remains.
    Once StartImport(ImportMachineRequest) -> StartedJob | ImportPlan, Write, [], node => POST startImport "/imports/{upload}/start";
    /// Deletes an upload. The node does this by itself a day after the last part.
    Once DiscardUpload(UploadRequest) -> Empty, Write, [], node => DELETE discardUpload "/imports/{upload}";
    /// Creates a system from a virtual machine that the caller has converted. When the job has started, the caller writes
    /// each disk with `WriteVolume`. If it stops for a minute, the job fails and deletes the volumes.
    Once ImportConverted(ImportConvertedRequest) -> StartedJob | ImportPlan, Write, [], node;
    /// Creates a system from an exported archive. The plan has the final spec. Call the method with that spec, and then write each
    /// disk as for [`ImportConverted`].
    Once ImportArchive(ImportArchiveRequest) -> StartedJob | ImportArchiveRequest, Write, [], system name;
    /// Continues a paused job, with the rights of this caller.
    Once ResumeJob(JobRequest) -> JobReply, Write, [], job id => POST resumeJob "/jobs/{uid}/resume";
    /// Ends a job without undoing its steps. The error of the job lists the steps that remain.
    Once AbandonJob(JobRequest) -> JobReply, Write, [], job id => POST abandonJob "/jobs/{uid}/abandon";
}

/// See [`LaunchSystem`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct LaunchSystemRequest {
    /// The new system.
    pub name: Name,
    /// Its spec. The image of the disk `root` may be an entry of the catalogue, or a reference such as `nginx:1.27`.
    pub spec: Value,
    /// Whether it gets a network and a size that suits its image, unless the spec has them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub defaults: bool,
    /// Number of equal systems. If it is above 1, the names get a number: `web-1`, `web-2`. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<acp_wire_model::resource::BoundedU32<1, 50>>,
    /// Whether it is only created.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_start: bool,
    /// Whether it is deleted if its guest never starts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub delete_on_failure: bool,
    /// Whether it is protected against deletion afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub protect: bool,
    /// Time that a container gets to become healthy or to complete, in milliseconds; absent: it follows from its health
    /// check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

impl LaunchSystemRequest {
    /// Returns the names of the new systems.
    ///
    /// # Errors
    /// If a name with its number is too long.
    pub fn names(&self) -> Result<Vec<Name>, acp_base::Failure> {
        let (stem, project) =
            self.name.as_str().split_at(self.name.as_str().find('.').unwrap_or(self.name.as_str().len()));
        let numbered = |number| format!("{stem}-{number}{project}").parse();
        match self.count.map_or(1, |count| count.get()) {
            1 => Ok(vec![self.name.clone()]),
            count => (1..=count)
                .map(numbered)
                .collect::<Result<_, _>>()
                .map_err(|error| acp_base::Failure::invalid(format!("name: {error}"))),
        }
    }
}

/// See [`Selftest`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SelftestRequest {
    /// The nodes to test. Default: all servers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<Name>,
}

/// See [`ImportArchive`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct ImportArchiveRequest {
    /// The new system.
    pub name: Name,
    /// Its ID, which the caller chooses.
    pub uid: Uid,
    /// The pool for its disks.
    pub pool: Name,
    /// The spec in the archive.
    pub spec: Value,
}

/// See [`UpdateSystem`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UpdateSystemRequest {
    /// The container.
    pub name: Name,
    /// An image, or a reference such as `nginx:1.28`; absent: the same tag is fetched again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Whether to return to the image and the disks from before the last update, within 7 days.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rollback: bool,
    /// Whether to run the container to its end, like the migration of a database, even if it is off now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub complete: bool,
    /// Time that a container gets to become healthy or to complete, in milliseconds; absent: it follows from its health
    /// check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

/// See [`CloneSystem`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CloneSystemRequest {
    /// The system.
    pub name: Name,
    /// Name of the new system.
    pub to: Name,
    /// Snapshot to clone; absent: the present content of the disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Name>,
    /// Node whose replica is cloned. The clone is on that node, and has no network interfaces and no shares.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_replica: Option<Name>,
}

/// See [`PublishSystem`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PublishSystemRequest {
    /// The system.
    pub name: Name,
    /// The new image.
    pub image: Name,
    /// Snapshot to use; absent: the present content of the disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Name>,
}

/// See [`BuildImage`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BuildImageRequest {
    /// The new image.
    pub name: Name,
    /// Name of an upload on this node: an uncompressed tar archive of the build context.
    pub upload: Name,
    /// Length of the upload.
    pub file_bytes: acp_base::ByteSize,
    /// Path of the Dockerfile in the archive. Default: `Dockerfile`, or else `Containerfile`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dockerfile: Option<String>,
    /// Text of the Dockerfile, instead of a path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dockerfile_inline: Option<String>,
    /// Values of its `ARG` instructions.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub args: std::collections::BTreeMap<String, String>,
    /// The stage to build. Default: the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Network of the build. Default: `default`, if it exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Name>,
    /// Pool of the new image, and of the disk of the build. Default: `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
}

/// See [`RebuildSystem`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RebuildSystemRequest {
    /// The system.
    pub name: Name,
    /// The image; absent: the image from which the system was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<Name>,
}

/// See [`TestBackup`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TestBackupRequest {
    /// The repository.
    pub repository: Name,
    /// The backed up system.
    pub system: Name,
    /// Beginning of the backup's id or time, like `2026-12-20`; absent: the newest backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// Id of the other cluster that has made the backups, or its beginning or end; absent: this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Text that the guest must print on its console; absent: its agent answers, or it shows a prompt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect: Option<String>,
    /// Time that the guest gets, in milliseconds; absent: five minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub within_ms: Option<u64>,
    /// Whether the result of the job gets `screenshot`, a PNG file in Base64.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub screenshot: bool,
}

/// See [`Balance`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BalanceRequest {
    /// Whether pinned systems may be migrated too, with their disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disks: bool,
}

/// See [`CreateVlan`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateVlanRequest {
    /// The new network.
    pub name: Name,
    /// The network card of the nodes, like `eth1`.
    pub port: String,
    /// The VLAN tag, from 1 to 4094.
    pub vlan: u32,
    /// The cards of nodes on which it has another name, like `n2=eno2`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub at: Vec<String>,
}

/// See [`UndoAndRestart`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UndoAndRestartRequest {
    /// The system.
    pub name: Name,
    /// Index of the event that has changed it.
    pub index: u64,
}
