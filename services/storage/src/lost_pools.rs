//! Pools whose data is lost, for example with a disk.
//!
//! **Invariant**: a reset deletes nothing. It only lets a pool begin again where a new one could.

use acp_base::{Failure, Name};
use acp_io_daemon::PreparedCall;
use acp_wire_api::{
    Empty,
    plan::Plan,
    storage::{ListVolumesReply, PoolRequest},
};
use acp_wire_model::{Kind, system::SystemSpec};

use crate::{api::Api, view::Status, volumes::user_of};

/// Lists the volumes that a pool has now.
pub(crate) async fn list_volumes(api: Api, PoolRequest { name }: PoolRequest) -> Result<ListVolumesReply, Failure> {
    let pool = api.fresh_pool(&name).await?;
    let files = pool.status.files().iter().filter(|info| info.file.kind == Kind::Volume);
    // The name of a frozen layer is no valid name.
    Ok(ListVolumesReply { volumes: files.filter_map(|info| info.file.name.parse().ok()).collect() })
}

/// Adds the remedies to the failure of a start for which a volume is missing.
pub(crate) async fn explain_lost_disk(api: &Api, (pool, volume): (&Name, &Name), failure: Failure) -> Failure {
    let Ok(Some(system)) = user_of(api, pool, volume).await else { return failure };
    let disks = system.spec_as::<SystemSpec>().map(|spec| spec.disks.0).unwrap_or_default();
    let Some((disk, _spec)) = disks.iter().find(|(_name, disk)| disk.volume.as_ref() == Some(volume)) else {
        return failure;
    };
    let message = format!(
        "{}; if disk {disk} has a backup: acpctl backup restore REPOSITORY/{1} --disk {disk}; otherwise remove the disk, and \
         add an empty one: acpctl system set {1} --unset disk.{disk}",
        failure.message, system.name
    );
    Failure { message, ..failure }
}

/// Lets a failed pool begin empty.
pub(crate) async fn reset(api: Api, PoolRequest { name }: PoolRequest) -> Result<PreparedCall<Empty>, Failure> {
    let (pool, name, node) = (api.pool(&name).await?, api.pool_name(&name), api.node());
    if !pool.kept.driver.can_begin_again() {
        return Err(Failure::precondition(format!(
            "pool {name} cannot begin again, because it is a mirror, or on a SAN or RBD; for lost storage, create another pool, \
             delete each system, and restore it: acpctl backup restore REPOSITORY/SYSTEM --pool POOL"
        )));
    }
    match &pool.status {
        Status::Ready(scan) if scan.is_read_only => {
            return Err(Failure::precondition(format!(
                "pool {name} still has its data on {node}; repair its file system or replace its disk first, see: acpctl pool show {name}"
            )));
        }
        Status::Ready(_) => return Ok(PreparedCall::unchanged(Empty {})),
        Status::Starting | Status::Failed { .. } => {}
    }
    let plan = Plan::effect(format!("pool {name} begins empty on {node}, in {}", pool.path()));
    Ok(PreparedCall::new(plan.without_checking("whether the new disk can be used"), async move {
        let reason = match pool.monitor.reset().await {
            Ok(()) if api.pool(&name).await?.status.files().is_empty() => return Ok(Empty {}),
            Ok(()) => "it has its data again, so nothing has to be recovered".to_owned(),
            Err(reason) => reason,
        };
        Err(Failure::precondition(format!("pool {name} does not begin empty on {node}: {reason}")))
    }))
}
