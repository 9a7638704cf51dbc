//! Shares: created as soon as they are declared, so that a lack of space is noticed before a system starts.

use std::{os::fd::OwnedFd, time::Duration};

use acp_base::{Failure, Name, Uid};
use acp_io_daemon::{Call, Pace};
use acp_io_rpc::{Mirror, Reporter, find_declared};
use acp_wire_api::{
    Empty,
    cluster::{GetRequest, ListRequest},
    storage::{OpenShare, ShareRequest},
    worker,
};
use acp_wire_model::{
    Kind,
    object::{DeclaredObject, Facet},
    share::{HostPath, OpenedShare, ShareSpec, ShareStatus},
    system::SystemSpec,
};

use crate::{
    api::{Api, volume_file},
    view::PoolView,
    volumes::user_of,
};

/// Interval between checks of all shares. Shares that could not be created are tried again.
const INTERVAL: Duration = Duration::from_secs(30);

/// Creates and checks the shares of this node.
pub(crate) async fn run(api: Api, reporter: Reporter) {
    let mut mirror = Mirror::new(api.context.client.clone(), vec![Kind::Share]).on_node().with_uids();
    let mut reconciler = api.context.reconciler("shares", Pace::every(INTERVAL));
    while reconciler.due_on(&mut mirror).await {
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
    let opened = open(api, share.uid, &share.spec).await;
    let reason = opened.err().map(|failure| failure.message).unwrap_or_default();
    let path = api.look(|view| view.pools.get(&share.spec.pool).map(PoolView::path)).unwrap_or_default();
    let end = if share.spec.size_bytes.is_some() { ".ext4" } else { "" };
    let own = || if share.spec.volume.is_some() { String::new() } else { format!("{path}/shares/{}{end}", share.uid) };
    let path = share.spec.path.clone().unwrap_or_else(own);
    ShareStatus { reason, observed: share.version, path }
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
    let spec = found.spec_as::<ShareSpec>();
    let spec = spec.map_err(|error| Failure::internal(format!("the spec of share {share} cannot be read: {error}")))?;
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
