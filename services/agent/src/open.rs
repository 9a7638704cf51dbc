//! `Open`: connects a caller to a service on any node.

use crate::{
    authority::Credential,
    delegation::{self, PresentedCredential},
};
use acp_wire_api::orchestrator::ORCHESTRATOR;
use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio_util::sync::CancellationToken;

use acp_base::{Code, Failure, Name};
use acp_io_daemon::{Call, Caller};
use acp_io_node_link::{Class, Conversation, Socket, open_bulk};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    agent::{Hop, Open, OpenReply, OpenRequest},
    hub,
    routing::{self, Placement},
};
use tokio::sync::oneshot;
use tokio_rustls::client::TlsStream;

use crate::{
    authority::AccessBasis,
    context::{Context, hop},
    dial::{self, DialError},
    hub_session,
    limits::{ANSWER_MARGIN, LOOK_PAUSE},
    member::Member,
    node::Node,
    offline::unless_offline,
    proxy::{forward, forward_bulk},
    route::{self, Limits, RoutedStream},
    socket, standalone_keys,
};

/// Target of a caller's connection.
#[derive(Debug)]
enum Destination {
    /// The caller connects to the local socket itself.
    Here,
    Socket(UpgradedStream),
    Conversation(Conversation),
    Bulk(Box<TlsStream<Socket>>),
}

/// An open connection, before data is forwarded.
#[derive(Debug)]
struct OpenConnection {
    end: Destination,
    node: String,
    hops: Vec<Hop>,
    ground: AccessBasis,
}

type ProxyFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Opens the requested connection. Also returns the future that forwards the caller's data.
pub(crate) async fn open(
    node: Arc<Node>,
    call: Call<Open>,
) -> Result<(OpenReply, impl FnOnce(UpgradedStream) -> ProxyFuture + Send), Failure> {
    let limit = call.context.deadline.saturating_duration_since(tokio::time::Instant::now());
    let mut asked = OpenAttempt {
        is_root: call.caller.uid == 0 && call.request.service == ORCHESTRATOR,
        deadline: Instant::now() + time_to_open(limit),
        id: call.context.id,
        daemon: call.caller.daemon().map(str::to_owned),
        request: call.request,
    };
    admit(&call.caller, &asked.request)?;
    // A connection that was opened with a handle ends with it.
    let mut ended = CancellationToken::new();
    if let Some(handle) = asked.request.on_behalf {
        let (PresentedCredential { secret, from }, handle_ended) = node.handles.get(handle)?;
        ended = handle_ended;
        (asked.is_root, asked.request.key, asked.request.from) = (secret.is_none(), secret, from);
    }
    if asked.request.on_behalf.is_some() || asked.request.job.is_some() {
        asked.daemon = None;
    }
    socket::check(&asked.request.service, asked.request.instance.as_deref())?;
    let mut user = None;
    if let (Some(secret), Some(_from)) = (&asked.request.key, &asked.request.from) {
        // A stranger must not learn the names of nodes, nor cause traffic between them.
        let principal = node.verify(secret).await?.principal(None, None);
        user = principal.user.or(principal.uid).filter(|_| principal.rights.is_some());
    }
    let member = node.member();
    let way = match &member {
        Some(member) => find(&node, member, &asked).await?,
        None => open_standalone(&node, &asked).await?,
    };
    if let Some(secret) = &asked.request.key {
        crate::key_use::report(&node, secret, asked.request.from.clone()).await;
    }
    let reply = OpenReply { node: way.node, local: matches!(way.end, Destination::Here), hops: way.hops, user };
    let (end, ground) = (way.end, way.ground);
    let may_change_membership = asked.request.service == "agent";
    Ok((reply, move |io: UpgradedStream| -> ProxyFuture {
        Box::pin(forward_connection(node, member, end, (ground, may_change_membership), ended, io))
    }))
}

/// Returns the time for opening a connection, so that the answer still reaches the caller in time. If the time is
/// short, this is half of it.
fn time_to_open(limit: Duration) -> Duration {
    limit - ANSWER_MARGIN.min(limit / 2)
}

/// A request with its deadline.
#[derive(Debug)]
struct OpenAttempt {
    request: OpenRequest,
    /// Name of the calling daemon of this node, if it is one.
    daemon: Option<String>,
    /// Whether root of this node calls the orchestrator, or the orchestrator calls for root.
    is_root: bool,
    id: String,
    deadline: Instant,
}

impl OpenAttempt {
    fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    fn context(&self, to: &hub::Member, relayed: bool) -> Context {
        let (key, daemon) = (self.request.key.clone(), self.daemon.clone());
        Context {
            node: Some(to.uid),
            key,
            from: self.request.from.clone(),
            daemon,
            id: self.id.clone(),
            relayed,
            is_joining: false,
            is_delegated: self.request.on_behalf.is_some(),
            needs_handle: self.request.needs_handle,
            job: self.request.job,
        }
    }
}

/// Checks the caller's permission. Without an API key, only root and this node's daemons may connect, with the limited
/// rights of the node.
fn admit(caller: &Caller, request: &OpenRequest) -> Result<(), Failure> {
    let text = if caller.principal().is_some() {
        "only callers on this node can open connections, not callers from another node"
    } else if (request.on_behalf.is_some() || request.job.is_some()) && caller.daemon() != Some(ORCHESTRATOR) {
        "only the orchestrator can call for its callers and its jobs"
    } else if [request.key.is_some(), request.on_behalf.is_some(), request.job.is_some()]
        .iter()
        .filter(|has| **has)
        .count()
        > 1
    {
        "a connection has a key, a handle or a job, but not several of them"
    } else if request.key.is_none() && caller.uid != 0 && caller.daemon().is_none() {
        "only root and this node's daemons can reach services through the agent without a key: use --key-file"
    } else if request.from.is_some() && caller.uid != 0 && !matches!(caller.daemon(), Some("api" | "webapi")) {
        "only the daemons api and webapi can name the address of a caller"
    } else {
        return Ok(());
    };
    Err(Failure::new(Code::PermissionDenied, text))
}

/// Opens a connection on a node without a cluster.
async fn open_standalone(node: &Node, asked: &OpenAttempt) -> Result<OpenConnection, Failure> {
    let here = node.name();
    let uid = node.context.node_uid().map(|uid| uid.to_string());
    let is_other = |name: &&Name| **name != here && uid.as_deref() != Some(name.as_str());
    if let Some(name) = asked.request.node.as_ref().filter(is_other) {
        let text = format!("there is no node {name}: this node, {here}, is not in a cluster");
        return Err(Failure::not_found(text));
    }
    locally(node, asked).await
}

fn here(node: &Node, service: &str) -> OpenConnection {
    let name = node.name().to_string();
    let hops = vec![hop(&name, service, "socket", Instant::now())];
    OpenConnection { end: Destination::Here, node: name, hops, ground: AccessBasis::default() }
}

async fn find(node: &Node, member: &Arc<Member>, asked: &OpenAttempt) -> Result<OpenConnection, Failure> {
    let request = &asked.request;
    let is_single = request.controller || routing::placement(&request.service) == Some(Placement::Single);
    match &request.node {
        None if is_single => wait_for_single(node, member, asked).await,
        None => locally(node, asked).await,
        Some(name) => match member.named(name) {
            Some(to) if to.uid == member.me => locally(node, asked).await,
            Some(to) => {
                let reaching = reach(node, member, &to, asked, asked.left());
                // Daemons that call with their own rights can wait, and handle offline nodes themselves.
                let is_for_people = request.key.is_some() || asked.daemon.is_none();
                if is_for_people { unless_offline(node, member, &to, reaching).await } else { reaching.await }
            }
            // A node that was removed can still be called on itself.
            None if *name == node.context.node() && member.of(member.me).is_none() => locally(node, asked).await,
            None => Err(Failure::not_found(format!("there is no node {name} in cluster {}", member.cluster.name))),
        },
    }
}

/// Connects to the first controller that answers, and waits for one until the deadline.
async fn wait_for_single(node: &Node, member: &Arc<Member>, asked: &OpenAttempt) -> Result<OpenConnection, Failure> {
    loop {
        let mut failure = hub_session::none();
        // If this node's own hub does not answer, it may not have a log yet, or no longer.
        let (own, others): (Vec<_>, Vec<_>) = member.controllers().into_iter().partition(|to| to.uid == member.me);
        let is_off = !own.is_empty() && socket::is_off(node, &asked.request.service).await;
        if is_off && others.is_empty() {
            return Err(socket::off(node, &asked.request.service));
        }
        let is_own = !own.is_empty() && !is_off;
        let is_well = member.controllers.is_heard(member.me) && !member.controllers.is_shunned(member.me);
        if is_own && (others.is_empty() || is_well) {
            return locally(node, asked).await;
        }
        for to in others {
            let limit = asked.left().min(hub_session::limit(member));
            if limit.is_zero() {
                break;
            }
            match reach_within(node, member, &to, asked, limit).await {
                Err(error) if error.code == Code::Unavailable => failure = error,
                found => {
                    member.controllers.answered(to.uid);
                    return found;
                }
            }
            member.controllers.failed(to.uid);
        }
        if is_own {
            return locally(node, asked).await;
        }
        if asked.left() <= LOOK_PAUSE {
            return Err(
                failure.context(format!("{} was not reached before the time limit of the call", asked.request.service))
            );
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}

/// Connects to a node within this time limit.
async fn reach_within(
    node: &Node,
    member: &Arc<Member>,
    to: &hub::Member,
    asked: &OpenAttempt,
    limit: Duration,
) -> Result<OpenConnection, Failure> {
    let late = |_late| {
        let text = format!("{} at {} did not accept a connection within {} ms", to.name, to.address, limit.as_millis());
        Err(Failure::unavailable(text))
    };
    tokio::time::timeout(limit, reach(node, member, to, asked, limit)).await.unwrap_or_else(late)
}

/// Connects on this node. The caller uses the socket itself, unless it has a credential.
async fn locally(node: &Node, asked: &OpenAttempt) -> Result<OpenConnection, Failure> {
    let request = &asked.request;
    let key = match (&request.key, request.job) {
        (Some(secret), _) => node.verify(secret).await?,
        (None, Some(access)) => delegation::verify_own(node, access).await?,
        (None, None) if asked.is_root => Credential::root(),
        (None, None) => return Ok(here(node, &request.service)),
    };
    let presented =
        request.needs_handle.then(|| PresentedCredential { secret: request.key.clone(), from: request.from.clone() });
    let mut key = key.for_service(&request.service, request.on_behalf.is_some(), &node.handles, presented);
    let opening = Context::default().opening(&asked.request.service, asked.request.instance.as_deref());
    let started = Instant::now();
    let local_call;
    (local_call, key.guest) =
        socket::connect_for(node, &opening, key.principal(None, asked.request.from.as_deref()), &asked.id).await?;
    let name = node.name().to_string();
    let hops = vec![hop(&name, &asked.request.service, "socket", started)];
    Ok(OpenConnection {
        end: Destination::Socket(local_call.into_raw()),
        node: name,
        hops,
        ground: AccessBasis { peer: None, key: Some(key) },
    })
}

/// Connects to another node over its link, or over the reverse link that it has opened.
async fn reach(
    node: &Node,
    member: &Arc<Member>,
    to: &hub::Member,
    asked: &OpenAttempt,
    time: Duration,
) -> Result<OpenConnection, Failure> {
    let request = &asked.request;
    if request.on_behalf.is_some() && request.key.is_none() {
        let text = format!("root of this node has no API key for node {}: use --key-file", to.name);
        return Err(Failure::new(Code::PermissionDenied, text));
    }
    let ground = AccessBasis { peer: Some(to.uid), key: None };
    let opening = asked.context(to, false).opening(&request.service, request.instance.as_deref());
    if request.bulk {
        let started = Instant::now();
        let mut stream = dial::bulk(node, member, to, &request.service).await?;
        let opened = open_bulk(&mut stream, &opening, time).await;
        opened.map_err(|error| DialError::of(error, to).failure)?;
        let hops = vec![hop(&to.name, "agent", "new_link", started)];
        return Ok(OpenConnection {
            end: Destination::Bulk(Box::new(stream)),
            node: to.name.to_string(),
            hops,
            ground,
        });
    }
    // Calls between controllers, and from nodes to controllers, are not delayed by other calls.
    let class = if request.service == "hub" && request.key.is_none() && request.job.is_none() {
        Class::Control
    } else {
        Class::Calls
    };
    let has_other_way = member.is_controller() && member.peers.reverse(to.uid).is_some()
        || request.key.is_some() && member.controllers().iter().any(|hub| hub.uid != to.uid && hub.uid != member.me);
    let limits = Limits { time, has_other_way };
    let opened = match route::directly(&node.context.tasks, member, to, class, &opening, limits).await {
        Ok(opened) => opened,
        Err(unreached) if unreached.is_away => reach_by_reverse_link(node, member, to, asked, unreached).await?,
        Err(unreached) => return Err(unreached.failure),
    };
    let RoutedStream { conversation, hops } = opened;
    Ok(OpenConnection { end: Destination::Conversation(conversation), node: to.name.to_string(), hops, ground })
}

/// Connects to a node that does not accept connections, over its reverse link to this controller or another one.
async fn reach_by_reverse_link(
    node: &Node,
    member: &Arc<Member>,
    to: &hub::Member,
    asked: &OpenAttempt,
    unreached: DialError,
) -> Result<RoutedStream, Failure> {
    let request = &asked.request;
    if member.is_controller() {
        let opening = asked.context(to, false).opening(&request.service, request.instance.as_deref());
        if let Some(opened) = route::backwards(member, to, &opening, asked.left()).await {
            return opened;
        }
    }
    let others = member.controllers().into_iter().filter(|other| other.uid != to.uid && other.uid != member.me);
    let others: Vec<hub::Member> = others.collect();
    let Some(first) = others.first() else { return Err(unreached.failure) };
    if request.key.is_none() {
        let text = format!("{}; to reach it through {}, use an API key", unreached.failure.message, first.name);
        return Err(Failure { message: text, ..unreached.failure });
    }
    let opening = asked.context(to, true).opening(&request.service, request.instance.as_deref());
    let mut failure = unreached.failure;
    for through in others {
        let limits = Limits { time: asked.left().min(hub_session::limit(member)), has_other_way: false };
        let opened = route::directly(&node.context.tasks, member, &through, Class::Calls, &opening, limits).await;
        let refused = match opened {
            Ok(opened) => return Ok(opened),
            Err(refused) => refused,
        };
        let text = format!("{}; also failed through {}: {}", failure.message, through.name, refused.failure.message);
        failure = Failure { message: text, ..refused.failure };
        if failure.code != Code::Unavailable || asked.left().is_zero() {
            break;
        }
    }
    Err(failure)
}

/// Forwards the caller's data in a separate task. When the agent is drained, it continues as long as the caller waits
/// for an answer.
async fn forward_connection(
    node: Arc<Node>,
    member: Option<Arc<Member>>,
    end: Destination,
    (ground, may_change_membership): (AccessBasis, bool),
    ended: CancellationToken,
    io: UpgradedStream,
) {
    let Some(member) = member else {
        return if let (Destination::Socket(socket), Some(key)) = (end, ground.key) {
            standalone_keys::forward(node, io, socket, (key, may_change_membership), ended).await;
        };
    };
    let (over, is_over) = oneshot::channel::<()>();
    let tasks = node.context.tasks.clone();
    tasks.spawn("conversation", async move {
        let _over = over;
        let drain = &node.context.drain;
        let forwarding = async {
            match end {
                Destination::Here => {}
                Destination::Socket(socket) => forward(io, socket, &member, &ground, drain).await,
                Destination::Conversation(conversation) => forward(io, conversation, &member, &ground, drain).await,
                Destination::Bulk(stream) => forward_bulk((io, (*stream).into()), true, &member, &ground, drain).await,
            }
        };
        ended.run_until_cancelled(forwarding).await;
    });
    // Until then, the connection counts towards the limit of the caller.
    drop(is_over.await);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_with_a_short_time_limit_is_attempted() {
        let times = [0, 20, 100, 3_000].map(|ms| time_to_open(Duration::from_millis(ms)).as_millis());
        assert_eq!(times, [0, 10, 50, 2_800]);
    }
}
