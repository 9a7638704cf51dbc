//! Accepts connections and starts a task for each of them, up to a limit.

use std::{
    os::{fd::OwnedFd, unix::net::UnixListener},
    sync::{Arc, atomic::AtomicU64},
};

use acp_base::{Code, Failure};
use acp_io_varlink::{Budget, HeldMax, Listener, Peer};
use tokio::time::Instant;

use crate::{Context, Fatal, Router, accept};

mod authorization;
mod closing_errors;
mod common;
mod connection;
mod connection_limit;
mod refusals;
mod varlink_service;

use connection_limit::{ConnectionLimit, ConnectionPermit};
pub use refusals::Refusals;

/// Maximum size of a call, in bytes. A publication of 1,000 slots fits.
pub(crate) const CALL_BYTES_MAX: usize = 1024 * 1024;
/// Memory limits for incomplete messages, calls in progress and unread replies: 16 messages of the maximum size per
/// user, and four times that in total. Most users never have more than one call in progress.
const HELD_MAX: HeldMax = HeldMax { uid_bytes: 16 * CALL_BYTES_MAX, total_bytes: 64 * CALL_BYTES_MAX };

/// Server of a daemon. It stops when the daemon shuts down.
#[derive(Clone, Debug)]
pub struct Server {
    shared: Arc<Shared>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) context: Context,
    pub(crate) router: Router,
    pub(crate) started: Instant,
    pub(crate) calls: AtomicU64,
    places: Arc<ConnectionLimit>,
    budget: Arc<Budget>,
    refusals: Refusals,
}

impl Server {
    pub(crate) fn start(context: &Context, mut router: Router, listener: UnixListener) -> Result<Self, Fatal> {
        common::add_routes(&mut router, context);
        let missing = router.missing(&context.interfaces);
        if !missing.is_empty() {
            return Err(Fatal::internal(format!("methods without a handler: {}", missing.join(", "))));
        }
        let listener = listener.set_nonblocking(true).and_then(|()| Listener::new(listener.into()));
        let listener = listener.map_err(|error| Fatal::temporary(format!("cannot listen: {error}")))?;
        let shared = Arc::new(Shared {
            context: context.clone(),
            router,
            started: Instant::now(),
            calls: AtomicU64::new(0),
            places: Arc::default(),
            budget: Budget::new(HELD_MAX),
            refusals: Refusals::default(),
        });
        common::attach(&shared);
        let own = Arc::clone(&shared);
        context.tasks.spawn("accept", async move {
            accept(&own.context.drain, || listener.accept(), |socket| accept_connection(socket, &own)).await;
        });
        Ok(Self { shared })
    }

    /// Returns the number of open connections.
    pub fn connections(&self) -> usize {
        self.shared.connection_count()
    }
}

impl Shared {
    pub(crate) fn connection_count(&self) -> usize {
        self.places.taken()
    }

    /// Reserves a place for a connection of this user.
    fn admit(&self, uid: u32) -> Result<ConnectionPermit, Failure> {
        let is_ours = uid == 0 || self.context.identities.daemon(uid).is_some();
        self.places.take(uid, is_ours).map_err(|full| {
            let text = format!("{} already has {full}, the maximum: close some", self.context.noun);
            Failure::new(Code::ResourceExhausted, text).responsible(acp_base::Party::Caller)
        })
    }
}

fn accept_connection(socket: OwnedFd, shared: &Arc<Shared>) {
    let peer = match Peer::of(&socket) {
        Ok(peer) => shared.context.identities.identify(peer),
        Err(error) => {
            tracing::warn!(%error, "rejected a connection: cannot get the credentials of the caller");
            return;
        }
    };
    if let Err(error) = acp_io_varlink::limit_send_buffer(&socket) {
        tracing::debug!(%error, "cannot limit the kernel's send buffer for replies");
    }
    match shared.admit(peer.uid) {
        Ok(place) => match connection::Connection::new(socket, peer, Arc::clone(shared)) {
            Ok(connection) => {
                shared.context.tasks.spawn("connection", async move {
                    let _place = place;
                    connection::converse(connection).await;
                });
            }
            Err(error) => tracing::warn!(%error, "cannot serve a connection"),
        },
        Err(failure) => {
            metrics::counter!("acp_connections_refused_total").increment(1);
            shared.context.tasks.spawn("refuse connection", closing_errors::refuse(socket, failure));
        }
    }
}
