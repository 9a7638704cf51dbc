//! Shares: created as soon as they are declared, so that a lack of space is noticed before a system starts.

use std::{
    fs::File,
    os::{fd::OwnedFd, unix::fs::FileExt as _},
    time::Duration,
};

use acp_base::{Failure, Name, Uid};
use acp_io_daemon::{Call, Pace};
use acp_io_rpc::{Mirror, Reporter, find_declared};
use acp_wire_api::{
    Empty,
    cluster::{GetRequest, ListRequest},
    hypervisor::SystemRequest,
    storage::{CheckExportReply, OpenShare, ShareRequest},
    worker,
};
use acp_wire_model::{
    Kind, Object,
    notes::Notes,
    object::{DeclaredObject, Facet},
    repository::NO_BACKUP,
    share::{HostPath, OpenedShare, ShareSpec, ShareStatus, check_not_lost},
    system::SystemSpec,
};

use crate::{
    api::{Api, volume_file},
    view::PoolView,
    volumes::user_of,
};

/// Interval between checks of all shares. Shares that could not be created are tried again.
const INTERVAL: Duration = Duration::from_secs(30);

/// Position of `s_mtime` in a file with ext4: the time of its last writable mount, or 0.
const MOUNT_TIME_OFFSET: u64 = 1024 + 0x2c;

/// Creates and checks the shares of this node.
pub(crate) async fn run(api: Api, reporter: Reporter) {
    // When the last system leaves a share, only the report of its files keeps the next one on this node.
    let mut mirror = Mirror::new(api.context.client.clone(), vec![Kind::Share, Kind::System]).on_node().with_uids();
    let mut reconciler = api.context.reconciler("shares", Pace::every(INTERVAL));
    loop {
        tokio::select! {
            is_due = reconciler.due_on(&mut mirror) => if !is_due { return },
            () = api.share_opened.notified() => {
                reconciler.trigger();
                continue;
            }
        }
        let (shares, mut problem) = (mirror.all::<ShareSpec>(), Ok(()));
        if mirror.is_whole() {
            reporter.retain(Kind::Share, |uid| shares.iter().any(|share| share.uid == uid));
        }
        for share in shares {
            let status = look(&api, &share).await;
            reporter.put(Kind::Share, share.uid, None, Facet::Status, &status);
            if !status.reason.is_empty() {
                problem = Err(format!("share {}: {}", share.name, status.reason));
            }
        }
        reconciler.done(problem);
    }
}

async fn look(api: &Api, share: &DeclaredObject<ShareSpec>) -> ShareStatus {
    let (opened, reason) = match open(api, share.uid, &share.spec).await {
        Ok((Empty {}, mut fds)) => (fds.pop(), String::new()),
        Err(failure) => (None, failure.message),
    };
    // The files of a shared pool are on no node, and its server may hang.
    let is_local = api.look(|view| view.pools.get(&share.spec.pool).is_some_and(|pool| !pool.kept.shared));
    let has_size = share.spec.size_bytes.is_some();
    let has_files = match opened.filter(|_opened| is_local) {
        Some(opened) => tokio::task::spawn_blocking(move || has_files(opened, has_size)).await.unwrap_or_default(),
        None => false,
    };
    let path = api.look(|view| view.pools.get(&share.spec.pool).map(PoolView::path)).unwrap_or_default();
    let end = if share.spec.size_bytes.is_some() { ".ext4" } else { "" };
    let own = || if share.spec.volume.is_some() { String::new() } else { format!("{path}/shares/{}{end}", share.uid) };
    let path = share.spec.path.clone().unwrap_or_else(own);
    ShareStatus { reason, observed: share.version, path, has_files }
}

/// Returns whether the directory of a share has entries, or whether its file system was ever mounted for writing.
fn has_files(share: OwnedFd, has_size: bool) -> bool {
    if has_size {
        let mut time = [0; 4];
        return File::from(share).read_exact_at(&mut time, MOUNT_TIME_OFFSET).is_ok() && time != [0; 4];
    }
    let mut entries = rustix::fs::Dir::new(share).into_iter().flatten().map_while(Result::ok);
    entries.any(|entry| ![c".", c".."].contains(&entry.file_name()))
}

async fn open(api: &Api, uid: Uid, spec: &ShareSpec) -> Result<(Empty, Vec<OwnedFd>), Failure> {
    if spec.path.is_some() || spec.volume.is_some() {
        return Ok((Empty {}, Vec::new()));
    }
    api.ready_pool(&spec.pool).await?;
    let (order, worker) =
        (worker::OpenShareRequest { share: uid, size_bytes: spec.size_bytes }, api.worker(&spec.pool));
    api.await_reply(&spec.pool, worker.call_fds::<worker::OpenShare>(order, Vec::new())).await
}

/// Opens a share for a system.
pub(crate) async fn open_share(api: Api, call: Call<OpenShare>) -> Result<(OpenedShare, Vec<OwnedFd>), Failure> {
    let ShareRequest { share } = call.request;
    let request = GetRequest { local: Some(true), uids: true, ..GetRequest::named(Kind::Share, &share) };
    let found = find_declared(&api.cluster(), request).await?.object;
    // A restore brings the files back.
    if call.caller.daemon() != Some("backup") {
        check_not_lost(&found, &api.node())?;
    }
    let spec = found.spec_as::<ShareSpec>();
    let spec = spec.map_err(|error| Failure::internal(format!("the spec of share {share} cannot be read: {error}")))?;
    api.share_opened.notify_one();
    let read_only = spec.read_only;
    let host_path =
        spec.path.clone().map(|path| HostPath { grant: Some(found.uid), path, subpath: String::new(), read_only });
    let fds = match &spec.volume {
        Some(volume) => open_volume(&api, &share, &spec.pool, volume).await?,
        None => open(&api, found.uid, &spec).await?.1,
    };
    Ok((OpenedShare { host_path, read_only, is_volume: spec.volume.is_some() }, fds))
}

/// Opens the volume of a share. Without its container on this node, it would be a stale copy, or in no backup.
async fn open_volume(api: &Api, share: &Name, pool: &Name, volume: &Name) -> Result<Vec<OwnedFd>, Failure> {
    api.ready_pool(pool).await?;
    let holder = user_of(api, pool, volume).await?;
    if !holder.is_some_and(|holder| holder.spec_as::<SystemSpec>().is_ok_and(|spec| spec.copies_disks())) {
        return Err(Failure::precondition(format!(
            "the volume {}/{volume} of share {share} is no disk of a container on node {}; bring that container back, or attach \
             the volume to another one without layered disks",
            api.pool_name(pool),
            api.node()
        )));
    }
    let order = worker::OpenRequest {
        file: volume_file(volume),
        is_incoming: false,
        is_shared: true,
        created_for: None,
        owner: None,
    };
    Ok(api.await_reply(pool, api.worker(pool).call_fds::<worker::Open>(order, Vec::new())).await?.1)
}

/// Returns whether a share has this volume.
pub(crate) async fn has_volume(api: &Api, pool: &Name, volume: &Name) -> Result<bool, Failure> {
    let request = ListRequest { kind: Some(Kind::Share), selectors: Vec::new(), min_index: None, local: Some(true) };
    let (shares, pool) = (api.cluster().list(request).await?, api.pool_name(pool));
    Ok(shares.iter().any(|share| share.spec["volume"] == volume.as_str() && share.spec["pool"] == pool.as_str()))
}

pub(crate) async fn check_export(api: Api, request: SystemRequest) -> Result<CheckExportReply, Failure> {
    let request = GetRequest { local: Some(true), ..GetRequest::named(Kind::System, &request.name) };
    let system = find_declared(&api.cluster(), request).await?.object;
    Ok(CheckExportReply { notes: check_archive(&api, &system).await? })
}

/// Refuses the export of a system that writes files outside its disks. Returns notes about the shares that it only reads.
pub(crate) async fn check_archive(api: &Api, system: &Object) -> Result<Vec<String>, Failure> {
    let spec: SystemSpec =
        system.spec_as().map_err(|error| Failure::internal(format!("system {}: {error}", system.name)))?;
    let is_disposable = Notes::of(&system.spec).tags.0.keys().any(|tag| tag.as_str() == NO_BACKUP);
    if spec.is_container() && !spec.container.read_only && !spec.has_own_disk() && !is_disposable {
        let name = &system.name;
        return Err(Failure::precondition(format!(
            "{name} has no disk at /, so the archive would lack the files that it writes outside its disks; to move them to one: \
             acpctl set {name} --disk own,size=10GiB,mount=/ && acpctl restart {name}"
        )));
    }
    let request = ListRequest { kind: Some(Kind::Share), selectors: Vec::new(), min_index: None, local: Some(true) };
    acp_wire_model::share::check_export(&system.name, &spec, &api.cluster().list(request).await?)
}
