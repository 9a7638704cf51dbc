//! Delegations: entries of the log that let a job act with the current rights of the caller who has started it.

use acp_base::Uid;
use acp_wire_model::Kind;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{Method as _, backup, cluster, hub, hypervisor, jobs, principal::PrincipalKind, storage, vmm};

/// Maximum lifetime of a delegation in milliseconds: seven days.
pub const LIFETIME_MS: u64 = 7 * 24 * 3_600_000;

/// Methods that the orchestrator may call with the rights of a caller.
pub const DELEGABLE_METHODS: &[&str] = &[
    backup::CreateBackup::NAME,
    backup::DeleteBackup::NAME,
    backup::FetchBackup::NAME,
    backup::ListBackups::NAME,
    backup::ListSeries::NAME,
    backup::RestoreBackup::NAME,
    backup::RunScheduleHere::NAME,
    cluster::ApplyBatch::NAME,
    cluster::ConfirmNodeOff::NAME,
    cluster::Create::NAME,
    cluster::Delete::NAME,
    cluster::FindCopies::NAME,
    cluster::FindMigrations::NAME,
    cluster::Get::NAME,
    cluster::GetAt::NAME,
    cluster::GetDomain::NAME,
    cluster::GetStatus::NAME,
    cluster::List::NAME,
    cluster::ListMirrors::NAME,
    cluster::Plan::NAME,
    cluster::PlanBatch::NAME,
    cluster::PromoteMirror::NAME,
    cluster::PromoteReplica::NAME,
    cluster::Protect::NAME,
    cluster::Replace::NAME,
    cluster::TakeOverSystem::NAME,
    cluster::Undo::NAME,
    cluster::Update::NAME,
    cluster::Watch::NAME,
    hub::Delegate::NAME,
    hub::ListNodes::NAME,
    hub::RemoveNode::NAME,
    hypervisor::DeleteSystem::NAME,
    hypervisor::MoveSystem::NAME,
    hypervisor::PauseSystem::NAME,
    hypervisor::ReadOutput::NAME,
    hypervisor::ResumeSystem::NAME,
    hypervisor::RevertSystem::NAME,
    hypervisor::ShutdownSystem::NAME,
    hypervisor::StartSystem::NAME,
    hypervisor::StopSystem::NAME,
    hypervisor::TakeSnapshot::NAME,
    jobs::Cancel::NAME,
    jobs::List::NAME,
    jobs::Watch::NAME,
    crate::network::ProbeHostFirewall::NAME,
    crate::orchestrator::BuildImage::NAME,
    storage::DeleteImage::NAME,
    storage::DeleteSnapshot::NAME,
    storage::DeleteVolume::NAME,
    storage::ImportImage::NAME,
    storage::ReadCatalogue::NAME,
    storage::ResetPool::NAME,
    storage::UploadImage::NAME,
    storage::WriteVolume::NAME,
    vmm::AttachProgram::NAME,
    vmm::Execute::NAME,
    vmm::ReadConsole::NAME,
    vmm::TakeScreenshot::NAME,
];

/// Kinds whose objects it may change, and whose secrets it may read.
pub const DELEGABLE_KINDS: &[Kind] = &[Kind::Network, Kind::Share, Kind::Mapping, Kind::System, Kind::Stack];

/// Permission for one job to act for its caller. It contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct Delegation {
    /// ID of the job.
    pub job: Uid,
    /// Verb of the job, like `system-update`.
    pub procedure: String,
    /// ID of the node whose orchestrator runs the job.
    pub node: Uid,
    /// Type of the caller: `key`, `user`, or `root` of that node.
    pub principal_kind: PrincipalKind,
    /// ID of the key or the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Uid>,
    /// Generation of the user's account. A reset of the account begins a new one, but signing out does not.
    #[serde(default)]
    pub generation: u64,
    /// IDs of the objects on which no other procedure may work meanwhile.
    pub objects: Vec<Uid>,
    /// End in milliseconds since 1970.
    pub expires_ms: u64,
}

/// See [`Delegate`](crate::hub::Delegate).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct DelegateRequest {
    /// ID of the job.
    pub job: Uid,
    /// Verb of the job.
    pub procedure: acp_base::Name,
    /// ID of the node that runs the job.
    pub node: Uid,
    /// IDs of the objects on which the job works.
    pub objects: Vec<Uid>,
}

/// Reference to the delegation of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct JobAccess {
    /// ID of the job.
    pub job: Uid,
    /// Revision of the directory that contains the delegation. An agent with an older one waits.
    pub min_revision: u64,
}

/// See [`ListDelegations`](crate::agent::ListDelegations).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct ListDelegationsReply {
    /// The delegations, oldest job first.
    pub delegations: Vec<Delegation>,
}
