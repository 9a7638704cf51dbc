//! Backups of shares. The unit `backup-files@` reads and writes their files, and talks to the worker of the repository.

use std::os::fd::OwnedFd;

use acp_base::{Code, Failure, Name, Uid};
use acp_io_rpc::{Unit, socket_pair};
use acp_wire_api::{
    backup::worker::{BackupRequest, RestoreTree, RestoreTreeRequest},
    framework::SpawnUnitRequest,
    storage::{OpenShare, ShareRequest},
};
use acp_wire_model::{
    Kind, Object,
    repository::{BackupKind, share_identity},
    share::HostPath,
    system::{SystemState, SystemStatus},
};

use crate::{
    api::{Api, to_name},
    bandwidth::AtEnd,
    create::conclude,
    destination::{BACKUP_LIMIT, Destination},
    repository::Repository,
};

/// Returns whether all nodes see the same files of a share.
pub(crate) async fn is_shared(api: &Api, share: &Object) -> Result<bool, Failure> {
    let pool = api.find(Kind::Pool, share.spec["pool"].as_str().unwrap_or_default()).await?;
    Ok(pool.is_some_and(|pool| pool.spec["shared"] == true))
}

/// Returns the identity of the backups of the files that this node has in a share.
pub(crate) async fn identity(api: &Api, share: &Object) -> Result<Uid, Failure> {
    let node = api.context.node_uid();
    Ok(if is_shared(api, share).await? {
        share.uid
    } else {
        node.map_or(share.uid, |node| share_identity(share.uid, node))
    })
}

pub(crate) async fn find(api: &Api, share: &str) -> Result<Object, Failure> {
    let missing = || Failure::not_found(format!("there is no share {share} on node {}", api.context.node()));
    api.find(Kind::Share, share).await?.ok_or_else(missing)
}

/// Refuses a share with a path, for a caller who is no admin.
pub(crate) async fn check_writer(api: &Api, share: &Name) -> Result<(), Failure> {
    match api.find(Kind::Share, share.as_str()).await?.filter(|share| !share.spec["path"].is_null()) {
        Some(_granted) => Err(Failure::new(
            Code::PermissionDenied,
            format!("share {share} is a path of the node, so this needs the scope admin"),
        )),
        None => Ok(()),
    }
}

/// Says where the files of a share with a volume are backed up.
pub(crate) fn is_in_other_backups(share: &Object) -> String {
    let volume = share.spec["volume"].as_str().unwrap_or_default();
    format!("the files of share {} are in the backups of the container that has the volume {volume}", share.name)
}

/// Refuses a share with a volume.
pub(crate) async fn check_own_backups(api: &Api, share: &Name) -> Result<(), Failure> {
    match api.find(Kind::Share, share.as_str()).await?.filter(|share| share.spec["volume"].is_string()) {
        Some(share) => {
            Err(Failure::precondition(format!("{}; to find it: acpctl volume list", is_in_other_backups(&share))))
        }
        None => Ok(()),
    }
}

/// Starts the helper for a share. Returns the connection to it, and a value that ends it.
async fn start_helper<'a>(
    api: &'a Api,
    share: &Name,
    is_read_only: bool,
) -> Result<(OwnedFd, AtEnd<impl FnMut() + use<'a>>), Failure> {
    let request = ShareRequest { share: share.clone() };
    let (opened, mut fds) = api.service("storage").call_fds::<OpenShare>(request, Vec::new()).await?;
    let (near, far) = socket_pair()?;
    if opened.read_only && !is_read_only {
        return Err(Failure::precondition(format!(
            "share {share} is read-only; to restore its files to a new one, add --as NAME"
        )));
    }
    let directory = fds.first().map(|_fd| if is_read_only { "directory-to-read" } else { "directory" });
    let names = directory.into_iter().chain(["worker"]).map(str::to_owned).collect();
    let host_paths = opened.host_path.map(|path| HostPath { read_only: is_read_only, ..path }).into_iter().collect();
    fds.push(far);
    let unit = Unit::new(api.client(), "backup-files", acp_io_daemon::new_uid().simple());
    unit.spawn_fds(SpawnUnitRequest { fds: names, host_paths, ..SpawnUnitRequest::default() }, fds).await?;
    let end = AtEnd(move || {
        let unit = unit.clone();
        api.context.spawn("end of a helper", async move { drop(unit.erase().await) });
    });
    Ok((
        near.into_std().map_err(|error| Failure::unavailable(format!("the connection to a helper: {error}")))?.into(),
        end,
    ))
}

/// Stores the files of the share of a job.
pub(crate) async fn store(to: &Destination<'_>) -> Result<(), Failure> {
    let share = find(to.api, &to.order.system.to_string()).await?;
    let (name, identity) = (to_name(&share.name)?, identity(to.api, &share).await?);
    let (helper, _end) = start_helper(to.api, &name, true).await?;
    let parent = to.stored(identity).last().map(|backup| backup.id.clone());
    let state = to.state(BackupKind::Share, (share.uid, identity), name);
    conclude(
        to,
        identity,
        to.send(BackupRequest { state, disks: Vec::new(), files: Vec::new(), parent }, vec![helper]).await,
    )
    .await
}

/// Fails if a system runs that would see the files of a share change.
pub(crate) async fn check_unused(api: &Api, share: &Object) -> Result<(), Failure> {
    let (is_shared, here, name) = (is_shared(api, share).await?, api.context.node(), &share.name);
    let is_user = |system: &Object| {
        let is_off = matches!(
            system.status_as::<SystemStatus>().map(|status| status.state),
            None | Some(SystemState::Stopped | SystemState::Failed)
        );
        !system.spec["shares"][name].is_null() && (is_shared || system.spec["node"] == here.as_str()) && !is_off
    };
    let users: Vec<String> =
        api.list_everywhere(Kind::System, Vec::new()).await?.into_iter().filter(is_user).map(|one| one.name).collect();
    if users.is_empty() {
        Ok(())
    } else {
        Err(Failure::precondition(format!("share {name} is in use; first: acpctl stop {}", users.join(" "))))
    }
}

/// Replaces the files of a share on this node. With `if_empty`, a share with files fails with `AlreadyExists`, unless they are
/// from this backup and `may_have_it`: several systems of one recovery can need the same share.
pub(crate) async fn restore(
    api: &Api,
    repository: &Repository,
    name: &Name,
    backup: &str,
    (if_empty, may_have_it): (bool, bool),
) -> Result<(), Failure> {
    let share = find(api, name.as_str()).await?;
    let has_it =
        may_have_it && repository.record().restored_shares.get(&share.uid).is_some_and(|restored| restored == backup);
    match replace(api, repository, (&share, name), backup, if_empty).await {
        Err(failure) if failure.code == Code::AlreadyExists && has_it => Ok(()),
        result => result,
    }
}

async fn replace(
    api: &Api,
    repository: &Repository,
    (share, name): (&Object, &Name),
    backup: &str,
    if_empty: bool,
) -> Result<(), Failure> {
    check_unused(api, share)
        .await
        .map_err(|failure| if if_empty { Failure::new(Code::AlreadyExists, failure.message) } else { failure })?;
    let (helper, _end) = start_helper(api, name, false).await?;
    let request = RestoreTreeRequest { backup: backup.to_owned(), if_empty };
    repository.worker().deadline(BACKUP_LIMIT).call_fds::<RestoreTree>(request, vec![helper]).await?;
    let mut record = repository.record();
    record.restored_shares.insert(share.uid, backup.to_owned());
    repository.save(&record)
}
