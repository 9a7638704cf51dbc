//! Accepts connections from other nodes, and restricts them according to their certificate and class.

use std::{net::SocketAddr, sync::Arc};

use acp_base::sentence;
use acp_io_daemon::accept;
use acp_io_node_link::{AcceptedConnection, Class, Link, LinkError, serve};
use tokio::net::{TcpListener, TcpStream};

use crate::{
    config::Config,
    dial,
    inbound::Inbound,
    limits::{JOIN_LIMIT, PAUSE_MIN, REQUEST_MAX},
    member::Member,
    node::Node,
};

/// Listens on the configured address. On a host without IPv6, it listens on all IPv4 addresses.
pub(crate) async fn listen(config: &Config) -> std::io::Result<TcpListener> {
    match TcpListener::bind(config.listen).await {
        Err(_no_ipv6) if config.listen.is_ipv6() && config.listen.ip().is_unspecified() => {
            TcpListener::bind(SocketAddr::from(([0, 0, 0, 0], config.listen.port()))).await
        }
        bound => bound,
    }
}

/// Accepts connections until the membership ends.
pub(crate) async fn run(node: Arc<Node>, member: Arc<Member>, listener: Option<TcpListener>) {
    let listener = match listener {
        Some(listener) => listener,
        None => listen_with_retry(&node).await,
    };
    let welcome = |(tcp, from)| {
        node.context.tasks.spawn("visit", serve_connection(Arc::clone(&node), Arc::clone(&member), tcp, from));
    };
    accept(&node.context.drain, || listener.accept(), welcome).await;
}

/// Waits until the port is free. Meanwhile this node can connect to others, and is reachable over its links to the
/// controllers.
async fn listen_with_retry(node: &Node) -> TcpListener {
    let mut pause = PAUSE_MIN;
    loop {
        match listen(&node.config).await {
            Ok(listener) => {
                node.problems.set("door", None);
                return listener;
            }
            Err(error) => {
                let text = format!(
                    "cannot listen at {}: {error}; other nodes cannot connect to this node",
                    node.config.listen
                );
                tracing::warn!(%error, listen = %node.config.listen, "cannot listen");
                node.problems.set("door", Some(text));
            }
        }
        dial::pause(pause).await;
        pause = dial::longer(pause);
    }
}

/// Handles one connection from the handshake to its end.
async fn serve_connection(node: Arc<Node>, member: Arc<Member>, tcp: TcpStream, from: SocketAddr) {
    let address = from.ip().to_canonical();
    let admitted = tokio::select! {
        () = node.context.drain.cancelled() => return,
        () = member.left.cancelled() => return,
        admitted = member.gate.admit(tcp, address) => admitted,
    };
    match admitted {
        Ok(accepted) => receive(node, member, accepted, &address.to_string()).await,
        Err(error) => node.refused.note(label(&error), &address.to_string(), &sentence(&error), ""),
    }
}

async fn receive(node: Arc<Node>, member: Arc<Member>, accepted: AcceptedConnection, address: &str) {
    let AcceptedConnection { class, peer, stream } = accepted;
    let uid = peer.as_ref().map(|peer| peer.identity.node);
    let place = match member.peers.enter(uid, class) {
        Ok(place) => place,
        Err(failure) => return node.refused.note("full", address, &failure.message, ""),
    };
    metrics::counter!("acp_agent_visits_total", "class" => dial::word(class)).increment(1);
    let (over, left) = (place.over.clone(), member.left.clone());
    let (tasks, drain) = (node.context.tasks.clone(), node.context.drain.clone());
    let inbound = Arc::new(Inbound::new(node, member, class, peer, address, place));
    let stay = async {
        match class {
            Class::Bulk => inbound.bulk(stream).await,
            Class::Reverse => {
                let Ok(link) = Link::over(stream, &tasks).await else { return };
                inbound.offer(link.clone());
                tokio::select! {
                    () = link.ended() => {}
                    () = drain.cancelled() => {}
                }
            }
            Class::Control | Class::Calls | Class::Renewal | Class::Join => {
                if let Err(error) = serve(stream, Arc::clone(&inbound), tasks, drain).await {
                    tracing::debug!(%error, class = dial::word(class), "a peer's link has ended");
                }
            }
        }
    };
    tokio::select! {
        () = over.cancelled() => inbound.cut(),
        () = left.cancelled() => inbound.cut(),
        () = overstayed(class, &inbound) => {}
        () = stay => {}
    }
}

/// Waits until a connection for joining or renewal has been open for too long: idle, or longer than an operator is
/// waited for.
async fn overstayed(class: Class, inbound: &Inbound) {
    if !matches!(class, Class::Join | Class::Renewal) {
        return std::future::pending().await;
    }
    let came = tokio::time::Instant::now();
    loop {
        tokio::time::sleep(JOIN_LIMIT).await;
        let is_waiting = class == Class::Join && inbound.is_busy() && came.elapsed() < REQUEST_MAX + JOIN_LIMIT;
        if !is_waiting {
            return;
        }
    }
}

/// Returns the label for the metric of rejected connections.
fn label(error: &LinkError) -> &'static str {
    match error {
        LinkError::Refused(refusal) => refusal.label(),
        LinkError::Unwelcome(_) => "unwelcome",
        LinkError::Protocol => "protocol",
        LinkError::TimedOut(_) => "timeout",
        LinkError::Crowded | LinkError::Full(_) => "crowded",
        LinkError::Unreachable(_)
        | LinkError::Handshake(_)
        | LinkError::Closed
        | LinkError::Oversized(_)
        | LinkError::Garbage
        | LinkError::Denied(_) => "handshake",
    }
}
