//! Fake of `acp.hub`: the real session table of a leader, with a log in memory. Also a fake agent that connects to it.

use std::{
    future::Future,
    path::{Path, PathBuf},
    pin::Pin,
    sync::Arc,
};

use acp_base::{Failure, Mutex, Uid};
use acp_core_lease::{Fact, Renewal, Sessions, Timing};
use acp_dev_fakes::ClusterStandIn;
use acp_io_daemon::{Router, boot_now};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    agent::{Open, OpenReply, OpenRequest},
    hub::{RenewSession, RenewSessionReply, RenewSessionRequest},
};
use acp_wire_model::entry::{FEATURE_LEVEL, LeaseAct};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, copy, copy_bidirectional, split},
    net::UnixStream,
};

use super::{World, target};

/// ID of the tested node.
pub(crate) const HERE: Uid = ClusterStandIn::NODE;

/// ID of another node.
pub(crate) const THERE: Uid = Uid::from_u128(102);

type CopyTask = Pin<Box<dyn Future<Output = ()> + Send>>;

pub(crate) fn router(world: &World) -> Router {
    let mut router = Router::new();
    let sessions = Arc::new(Mutex::new(None));
    let mut routes = router.with(world);
    routes.once::<RenewSession, _>(move |w, call| renew(w, Arc::clone(&sessions), call.request));
    router
}

/// Creates a fake agent that reports every service to be on this node, except those of the other one.
pub(crate) fn agent(world: &World, directory: &Path) -> Router {
    let (mut router, there, world) = (Router::new(), directory.join(target::NODE), world.clone());
    router.upgrade::<Open, _, _, _, _>(move |call| {
        let level = world.lock().target_level;
        open(there.clone(), level, call.request)
    });
    router
}

async fn open(
    there: PathBuf,
    level: Option<u32>,
    request: OpenRequest,
) -> Result<(OpenReply, impl FnOnce(UpgradedStream) -> CopyTask), Failure> {
    let is_there = request.node.is_some_and(|node| node.as_str() == target::NODE || node.as_str() == THERE.to_string());
    let socket = there.join(request.service).with_extension("sock");
    let node = if is_there { target::NODE } else { "test" };
    let reply = OpenReply { node: node.to_owned(), local: !is_there, hops: Vec::new(), user: None };
    let serve = move |mut near: UpgradedStream| -> CopyTask {
        Box::pin(async move {
            if is_there {
                let mut far = UnixStream::connect(socket).await.expect("the other node has this service");
                // Either end may be gone.
                match level {
                    Some(level) => forward_with_level(near, far, level).await,
                    None => drop(copy_bidirectional(&mut near, &mut far).await),
                }
            }
        })
    };
    std::future::ready(Ok((reply, serve))).await
}

/// Forwards calls, and replaces the feature level in their replies. A fake daemon cannot report another one itself.
async fn forward_with_level(near: UpgradedStream, far: UnixStream, level: u32) {
    let ((mut from_near, mut to_near), (from_far, mut to_far)) = (split(near), far.into_split());
    let [own, other] = [FEATURE_LEVEL, level].map(|level| format!("\"feature_level\":{level}"));
    let forward_replies = async {
        let mut replies = BufReader::new(from_far).split(0);
        while let Ok(Some(reply)) = replies.next_segment().await {
            let reply = String::from_utf8_lossy(&reply).replace(&own, &other) + "\0";
            drop(to_near.write_all(reply.as_bytes()).await);
        }
    };
    tokio::select! {
        () = forward_replies => {}
        _ended = copy(&mut from_near, &mut to_far) => {}
    }
}

async fn renew(
    world: World,
    sessions: Arc<Mutex<Option<Sessions>>>,
    request: RenewSessionRequest,
) -> Result<RenewSessionReply, Failure> {
    world.called::<RenewSession>("").await?;
    let now = boot_now();
    let fact = |system: Uid| world.lock().leases.get(&system).copied();
    let renewal = {
        let timing = Timing::of_ttl(world.lock().ttl.unwrap_or(Timing::DEFAULT.ttl())).expect("within the bounds");
        let mut sessions = sessions.lock();
        sessions.get_or_insert_with(|| Sessions::new_leader(now, timing)).renew(HERE, &request, now, fact)?
    };
    order(&world, &renewal);
    Ok(renewal.reply(fact, |node| if node == THERE { "there".to_owned() } else { "test".to_owned() }))
}

/// Applies the lease entries to the log, as the cluster service does.
fn order(world: &World, renewal: &Renewal) {
    world.change(|state| {
        for (system, act) in renewal.acts() {
            let fact = state.leases.entry(*system).or_insert(Fact { holder: None, term: 0 });
            *fact = match act {
                LeaseAct::Grant { node } => Fact { holder: Some(*node), term: fact.term + 1 },
                LeaseAct::Release { .. } | LeaseAct::Revoke { .. } => Fact { holder: None, ..*fact },
            };
        }
    });
}
