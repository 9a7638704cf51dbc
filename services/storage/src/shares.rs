//! Shares: created as soon as they are declared, so that a lack of space is noticed before a system starts.

use std::{os::fd::OwnedFd, time::Duration};

use acp_base::{Failure, Uid};
use acp_io_daemon::{Call, Pace};
use acp_io_rpc::{Mirror, Reporter, find_declared};
use acp_wire_api::{
    Empty,
    cluster::GetRequest,
    storage::{OpenShare, ShareRequest},
    worker,
};
use acp_wire_model::{
    Kind,
    object::{DeclaredObject, Facet},
    share::{HostPath, OpenedShare, ShareSpec, ShareStatus},
};

use crate::{api::Api, view::PoolView};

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
    let path = share.spec.path.clone().unwrap_or_else(|| format!("{path}/shares/{}{end}", share.uid));
    ShareStatus { reason, observed: share.version, path }
}

async fn open(api: &Api, uid: Uid, spec: &ShareSpec) -> Result<(Empty, Vec<OwnedFd>), Failure> {
    if spec.path.is_some() {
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
    Ok((OpenedShare { host_path, read_only }, open(&api, found.uid, &spec).await?.1))
}
