//! Backups of shares. The unit `backup-files@` reads and writes their files, and talks to the worker of the repository.

pub(crate) mod host_path;

use std::os::fd::OwnedFd;

use acp_base::{Code, Failure, Name, Uid};
use acp_core_system::coverage::{ShareCoverage, share_coverage};
use acp_io_daemon::wall_now;
use acp_io_jobs::JobHandle;
use acp_io_rpc::{Unit, socket_pair};
use acp_wire_api::{
    backup::BackedUpState,
    backup::worker::{BackupRequest, RestoreTree, RestoreTreeRequest},
    cluster::{Get, GetRequest, Update, UpdateRequest},
    framework::SpawnUnitRequest,
    storage::{OpenShare, ShareRequest},
};
use acp_wire_model::{
    Kind, Object,
    object::Slot,
    repository::{BackupKind, share_identity},
    share::{HostPath, ShareLoss, ShareSpec, ShareStatus, check_not_lost, command_to_accept},
    stack::PROJECT_FILES_TAG,
    system::{SystemSpec, SystemState, SystemStatus},
};
use serde::Deserialize as _;

use self::host_path::{Content, Outcome, Place, Purpose};
use crate::{
    api::{Api, has_tag, to_name},
    bandwidth::AtEnd,
    create::{JobDetail, conclude},
    destination::{BACKUP_LIMIT, Destination},
    new_system::backed_up,
    repository::Repository,
    selection::Selection,
};

/// Time for which the files that a restore has replaced are kept, in milliseconds: a week, like the disks of a system.
const BEFORE_RESTORE_KEEP_MS: u64 = 7 * 24 * 3_600_000;

/// Limit for the attempts to change the tag of a share.
const EDIT_ATTEMPTS_MAX: u32 = 100;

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

/// Returns the node of the systems that mount a share, unless this node has one of them. Files that this node still has in a
/// local share are obsolete then.
pub(crate) fn other_home<'a>(systems: &'a [SystemSpec], share: &Object, here: &Name) -> Option<&'a Name> {
    let mounts = |spec: &&SystemSpec| spec.shares.0.keys().any(|name| name.as_str() == share.name);
    let mut homes = systems.iter().filter(mounts).map(|spec| &spec.node);
    homes.clone().next().filter(|_first| homes.all(|home| home != here))
}

/// Returns the specs of the systems of all nodes.
pub(crate) async fn all_systems(api: &Api) -> Result<Vec<SystemSpec>, Failure> {
    Ok(api.list(Kind::System).await?.iter().filter_map(|system| system.spec_as().ok()).collect())
}

/// Returns the identity of the backups of the files that the systems of a share see.
pub(crate) async fn current_identity(api: &Api, share: &Object) -> Result<Uid, Failure> {
    let (systems, nodes) = (all_systems(api).await?, api.list(Kind::Node).await?);
    let home = other_home(&systems, share, &api.context.node());
    match nodes.iter().find(|node| home.is_some_and(|home| node.name == home.as_str())) {
        Some(node) if !is_shared(api, share).await? => Ok(share_identity(share.uid, node.uid)),
        _ => identity(api, share).await,
    }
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

/// Refuses to back up a share that is a volume, or whose files are on another node.
pub(crate) async fn check_own_backups(api: &Api, share: &Name) -> Result<(), Failure> {
    check_no_volume(api, share).await?;
    check_home(api, share, &[]).await
}

/// Refuses a share in a local pool if another node has its systems, or else its files. The nodes in `lost` do not count.
pub(crate) async fn check_home(api: &Api, name: &Name, lost: &[Name]) -> Result<(), Failure> {
    let shares = api.list_everywhere(Kind::Share, Vec::new()).await?;
    let is_in_pool = |share: &&Object| share.spec_as::<ShareSpec>().is_ok_and(|spec| spec.path.is_none());
    let Some(share) = shares.iter().find(|share| share.name == name.as_str()).filter(is_in_pool) else { return Ok(()) };
    let systems = all_systems(api).await?.into_iter();
    let mut homes: Vec<Name> = systems.filter(|spec| spec.shares.0.contains_key(name)).map(|spec| spec.node).collect();
    if homes.is_empty() {
        let has_files = |slot: &&Slot| ShareStatus::deserialize(&slot.data).is_ok_and(|status| status.has_files);
        homes.extend(share.slots.iter().filter(has_files).filter_map(|slot| slot.node()?.parse::<Name>().ok()));
    }
    let here = api.context.node();
    match homes.iter().find(|home| !lost.contains(home)) {
        Some(home) if !homes.contains(&here) && !is_shared(api, share).await? => Err(Failure::precondition(format!(
            "the files of share {name} are in a local pool of {home}, not of {here}; repeat the command with --node {home}"
        ))),
        _ => Ok(()),
    }
}

/// Refuses a share with a volume.
pub(crate) async fn check_no_volume(api: &Api, share: &Name) -> Result<(), Failure> {
    match api.find(Kind::Share, share.as_str()).await?.and_then(|share| share.spec_as::<ShareSpec>().ok()?.volume) {
        Some(volume) => Err(Failure::precondition(format!(
            "the files of share {share} are in the backups of the container that has the volume {volume}; to find it: \
             acpctl volume list"
        ))),
        None => Ok(()),
    }
}

/// Returns the backups that must follow that of a system, and notes about the shares that they leave out.
pub(crate) async fn further_backups(
    api: &Api,
    first: &JobDetail,
) -> Result<(Vec<(String, JobDetail)>, Vec<String>), Failure> {
    let system = api.system(&first.system.to_string()).await?;
    let (shares, systems) = (api.list(Kind::Share).await?, api.systems(Vec::new()).await?);
    let ShareCoverage { stored, notes } = share_coverage(&system, &shares, &systems);
    let order = |object: &Object| {
        let kind = if object.kind == Kind::Share { BackupKind::Share } else { BackupKind::System };
        Ok((
            kind.path(&to_name(&object.name)?),
            JobDetail { kind, system: object.uid, snapshot: None, ..first.clone() },
        ))
    };
    Ok((stored.into_iter().map(order).collect::<Result<_, Failure>>()?, notes))
}

/// Names the shares that keep their present files when a system is restored. Refuses a takeover that would leave one behind.
pub(crate) async fn check_restore(api: &Api, selection: &Selection) -> Result<Vec<String>, Failure> {
    let Selection { repository, backup, system, new, failed_node } = selection;
    let (system, spec) = match new {
        Some(new) if new.is_copy => return Ok(Vec::new()),
        Some(_deleted) => backed_up(repository, backup).await?,
        None => {
            let system = api.system(&system.to_string()).await?;
            let spec = system.spec_as::<SystemSpec>();
            (system, spec.map_err(|error| Failure::internal(format!("the spec cannot be read: {error}")))?)
        }
    };
    let (stored, mut notes) = (repository.listed().unwrap_or_default(), Vec::new());
    for name in spec.shares.0.keys() {
        let Some(share) = api.find(Kind::Share, name.as_str()).await? else { continue };
        let Ok(ShareSpec { volume, path, read_only, .. }) = share.spec_as() else { continue };
        if let Some(node) = failed_node
            && !(path.is_some() && read_only && !has_tag(&share, PROJECT_FILES_TAG))
            && !is_shared(api, &share).await?
        {
            return Err(Failure::precondition(format!(
                "cannot take over system {0} alone: the files of its share {name} are on {node}; to restore both: acpctl \
                 recover node {node} --systems {0}",
                system.name
            )));
        }
        let has_backup = stored.iter().any(|one| one.state.system == share.uid && !one.state.is_before_restore);
        let remedy = match (volume, has_backup) {
            (Some(volume), _) if spec.disks.0.values().any(|disk| disk.volume.as_ref() == Some(&volume)) => continue,
            (Some(volume), _) => format!("to get earlier ones, restore the container that has the volume {volume}"),
            (None, true) => format!("to restore them: acpctl backup restore {}/share/{name}", repository.name),
            (None, false) => format!("repository {} has no backup of it", repository.name),
        };
        notes.push(format!("share {name} keeps its present files; {remedy}"));
    }
    Ok(notes)
}

/// Refuses to write to a path that an admin has granted only for reading. The framework would not mount it.
fn read_only_path(share: &str) -> Failure {
    Failure::invalid(format!(
        "share {share} grants its path only for reading; to restore into a new share, add --as NAME; to restore the path, allow \
         writing until that is done: acpctl share set {share} --read-only=no"
    ))
}

/// Checks that a backup can be restored to the path of a share, if it has one.
pub(crate) async fn check_path(
    repository: &Repository,
    (share, backup): (&Object, &str),
    purpose: Purpose,
) -> Result<Outcome, Failure> {
    let Ok(ShareSpec { path: Some(path), read_only, .. }) = share.spec_as() else { return Ok(Outcome::Write) };
    let place = Place::look(&path).await?;
    if read_only && !place.is_served {
        return Err(read_only_path(&share.name));
    }
    // The answer takes long in a large repository.
    let is_file =
        place.content != Content::Other && crate::single_file::is_backup_of_file(repository, share, backup).await?;
    place.decide(purpose, is_file)
}

/// The work of a helper.
#[derive(Clone, Copy, PartialEq)]
enum Task {
    Store,
    Restore,
    /// Restores a share whose path is a file.
    RestoreFile,
}

/// Starts the helper for a share. Returns the connection to it, and a value that ends it.
async fn start_helper<'a>(
    api: &'a Api,
    share: &Name,
    task: Task,
) -> Result<(OwnedFd, AtEnd<impl FnMut() + use<'a>>), Failure> {
    let request = ShareRequest { share: share.clone() };
    let (opened, mut fds) = api.service("storage").call_fds::<OpenShare>(request, Vec::new()).await?;
    let ((near, far), is_read_only) = (socket_pair()?, task == Task::Store);
    if !is_read_only && opened.host_path.as_ref().is_some_and(|path| path.read_only) {
        return Err(read_only_path(share.as_str()));
    }
    let directory = fds.first().map(|_fd| if is_read_only { "directory-to-read" } else { "directory" });
    let names = directory.into_iter().chain(["worker"]).map(str::to_owned).collect();
    let host_paths = opened.host_path.map(|path| HostPath { read_only: is_read_only, ..path }).into_iter().collect();
    fds.push(far);
    let template = if task == Task::RestoreFile { "backup-single" } else { "backup-files" };
    let unit = Unit::new(api.client(), template, acp_io_daemon::new_uid().simple());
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
    // The next recovery would take the backup of an empty share for its data.
    check_not_lost(&find(to.api, &to.order.system.to_string()).await?, &to.api.context.node())?;
    store_files(to, false).await
}

/// Backs up the files that a restore is about to replace. The caller must not hold the lock for restores.
pub(crate) async fn keep_present_files(
    api: &Api,
    job: &JobHandle,
    repository: &Repository,
    name: &Name,
) -> Result<(), Failure> {
    job.step("waiting for another backup or restore", None);
    let _turn = repository.shared.turn().await;
    let share = find(api, name.as_str()).await?;
    check_unused(api, &share).await?;
    let order = JobDetail {
        repository: repository.uid,
        kind: BackupKind::Share,
        system: share.uid,
        schedule: None,
        until_ms: Some(wall_now().0 + BEFORE_RESTORE_KEEP_MS),
        snapshot: None,
    };
    let stored = async { store_files(&Destination::open(api, job, &order, repository).await?, true).await };
    let Err(failure) = stored.await else { return Ok(()) };
    let mut message = format!(
        "share {name} is unchanged, because its present files cannot be backed up first: {}; to restore into a new share, add \
         --as NAME",
        failure.message
    );
    if let Ok(ShareSpec { path: Some(path), .. }) = share.spec_as()
        && Place::look(&path).await.is_ok_and(|place| place.content == Content::Missing)
    {
        message +=
            &format!("; to restore the missing directory, mount its file system, or create it first: mkdir -p {path}");
    }
    Err(Failure { message, ..failure })
}

async fn store_files(to: &Destination<'_>, is_before_restore: bool) -> Result<(), Failure> {
    let share = find(to.api, &to.order.system.to_string()).await?;
    let (name, identity) = (to_name(&share.name)?, identity(to.api, &share).await?);
    let (helper, _end) = start_helper(to.api, &name, Task::Store).await?;
    let parent =
        to.stored(identity).iter().rfind(|backup| crate::format::is_readable(backup)).map(|backup| backup.id.clone());
    let state = BackedUpState { is_before_restore, ..to.state(BackupKind::Share, (share.uid, identity), name) };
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
        Err(failure) if failure.code == Code::AlreadyExists && has_it => {}
        result => result?,
    }
    let node = api.context.node();
    if check_not_lost(&share, &node).is_ok() {
        return Ok(());
    }
    end_loss(api, name, &node).await.map_err(|failure| Failure {
        message: format!(
            "the files of share {name} are back, but it still counts as lost: {}; to end that: {}",
            failure.message,
            command_to_accept(&share, &node)
        ),
        ..failure
    })
}

/// Records that a node has the files of a share again. Other nodes may lose or restore theirs at the same time.
async fn end_loss(api: &Api, name: &Name, node: &Name) -> Result<(), Failure> {
    // `Objects::edit` would ask a controller, which refuses this change from another node.
    let (cluster, mut attempts) = (api.service("cluster"), 1);
    loop {
        let request = GetRequest { linearizable: true, ..GetRequest::named(Kind::Share, name) };
        let share = cluster.call::<Get>(request).await?.object;
        let patch = ShareLoss::of(&share.spec).without(node).patch();
        let if_version = Some(share.version);
        let request = UpdateRequest { kind: Kind::Share, uid: share.uid, patch, runtime: None, if_version };
        match cluster.call::<Update>(request).await {
            Err(failure) if failure.code == Code::Conflict && attempts < EDIT_ATTEMPTS_MAX => attempts += 1,
            result => return result.map(drop),
        }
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
    let task = match crate::single_file::is_backup_of_file(repository, share, backup).await? {
        true => Task::RestoreFile,
        false => Task::Restore,
    };
    let (helper, _end) = start_helper(api, name, task).await?;
    let request = RestoreTreeRequest { backup: backup.to_owned(), if_empty };
    repository.worker().deadline(BACKUP_LIMIT).call_fds::<RestoreTree>(request, vec![helper]).await?;
    // Storage then reports that this node has files, so that new systems with the share are placed here.
    drop(api.service("storage").call_fds::<OpenShare>(ShareRequest { share: name.clone() }, Vec::new()).await);
    let mut record = repository.record();
    record.restored_shares.insert(share.uid, backup.to_owned());
    repository.save(&record)
}
