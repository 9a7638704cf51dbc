//! Connections to services that other nodes open here: identifies the caller, checks the permissions, and connects it
//! to the service.
//!
//! **Invariant**: a service receives the caller's identity before any data of the connection. A forwarded connection
//! has only the permissions of its key.

use crate::delegation::{self, PresentedCredential};
use std::{sync::Arc, time::Instant};

use acp_base::{Code, Failure, Mutex, Uid};
use acp_io_node_link::{
    Class, Conversation, ConversationHeader, Handler, Link, Socket, accept_bulk, limits::OPEN_LIMIT,
};
use acp_io_pki::{Certificate, Fingerprint};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::principal::Principal;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::server::TlsStream;

use crate::{
    authority::{self, AccessBasis, KeyError},
    context::{AcceptReply, Context, hop},
    hub_session,
    member::Member,
    node::Node,
    peers::{ConnectionGuard, StreamGuard},
    proxy::{forward, forward_bulk},
    route::{self, Limits, RoutedStream},
    socket,
};

/// A connected peer.
#[derive(Debug)]
pub(crate) struct Inbound {
    node: Arc<Node>,
    member: Arc<Member>,
    class: Class,
    peer: Option<(Uid, Fingerprint)>,
    address: String,
    place: ConnectionGuard,
    /// Principal of the last connection. A change is logged.
    last: Mutex<Option<String>>,
}

/// Target of a connection.
#[derive(Debug)]
pub(crate) struct Target {
    end: Destination,
    ground: AccessBasis,
    _seat: StreamGuard,
}

#[derive(Debug)]
enum Destination {
    /// Socket of a service.
    Socket(UpgradedStream),
    /// Stream to the next node.
    Passed(Conversation),
}

/// A rejected connection, with the label for the metric if it is counted.
struct Rejection {
    reason: Option<&'static str>,
    failure: Failure,
}

impl From<Failure> for Rejection {
    fn from(failure: Failure) -> Self {
        let reason = match failure.code {
            Code::PermissionDenied => Some("denied"),
            Code::ResourceExhausted => Some("full"),
            _ => None,
        };
        Self { reason, failure }
    }
}

impl From<KeyError> for Rejection {
    fn from(error: KeyError) -> Self {
        Self { reason: Some(error.label()), failure: error.into() }
    }
}

impl Inbound {
    pub(crate) fn new(
        node: Arc<Node>,
        member: Arc<Member>,
        class: Class,
        peer: Option<Certificate>,
        address: &str,
        place: ConnectionGuard,
    ) -> Self {
        let peer = peer.map(|peer| (peer.identity.node, peer.key));
        Self { node, member, class, peer, address: address.to_owned(), place, last: Mutex::default() }
    }

    /// Handles a bulk connection from start to end.
    pub(crate) async fn bulk(&self, mut stream: TlsStream<Socket>) {
        let accepted = accept_bulk(&mut stream, OPEN_LIMIT, async |opening| self.take(opening).await).await;
        match accepted {
            Ok((Target { end: Destination::Socket(socket), ground, _seat }, _answer)) => {
                forward_bulk((socket, stream.into()), false, &self.member, &ground, &self.node.context.drain).await;
            }
            Ok((target, _answer)) => self.forward(target, stream).await,
            Err(error) => tracing::debug!(%error, "cannot open a bulk connection"),
        }
    }

    /// Allows this node to open streams to the peer over this link.
    pub(crate) fn offer(&self, link: Link) {
        self.place.offer(link);
    }

    /// Returns whether a connection to a service is open on this link.
    pub(crate) fn is_busy(&self) -> bool {
        self.place.conversations() > 0
    }

    /// Closes the streams that this node has opened over the reverse link of the peer.
    pub(crate) fn cut(&self) {
        if let Some(link) =
            self.peer.filter(|_| self.class == Class::Reverse).and_then(|(uid, _)| self.member.peers.reverse(uid))
        {
            link.cut();
        }
    }

    async fn take(&self, opening: ConversationHeader) -> Result<(Target, Value), Failure> {
        let context = Context::read(&opening)?;
        let taken = self.lead(&opening, &context).await;
        if let Err(Rejection { reason: Some(reason), failure }) = &taken {
            self.node.refused.note(reason, &self.from(), &failure.message, &context.id);
        }
        taken.map_err(|turned| turned.failure)
    }

    /// Opens the target of a connection.
    async fn lead(&self, opening: &ConversationHeader, context: &Context) -> Result<(Target, Value), Rejection> {
        let seat = self.place.register_stream()?;
        socket::check(&opening.service, opening.instance.as_deref())?;
        let (principal, mut ground) = self.principal(opening, context).await?;
        let is_here = context.node.is_none_or(|node| node == self.member.me);
        let (end, answer) = if !is_here {
            let opened = self.pass_on(opening, context).await?;
            (Destination::Passed(opened.conversation), AcceptReply { hops: opened.hops })
        } else if self.class == Class::Join && !self.member.is_controller() {
            let opened = self.pass_newcomer_on(opening, context).await?;
            (Destination::Passed(opened.conversation), AcceptReply { hops: opened.hops })
        } else {
            self.log(&principal, opening, &context.id);
            let started = Instant::now();
            let (local_call, guest) = socket::connect_for(&self.node, opening, principal, &context.id).await?;
            if let Some(key) = &mut ground.key {
                key.guest = guest;
            }
            let hops = vec![hop(self.node.name(), &opening.service, "socket", started)];
            (Destination::Socket(local_call.into_raw()), AcceptReply { hops })
        };
        let answer = serde_json::to_value(answer).map_err(|error| Failure::internal(error.to_string()))?;
        Ok((Target { end, ground, _seat: seat }, answer))
    }

    /// Identifies the caller.
    async fn principal(
        &self,
        opening: &ConversationHeader,
        context: &Context,
    ) -> Result<(Principal, AccessBasis), Rejection> {
        let directory = self.member.directory();
        let via = self.peer.map(|(uid, _key)| uid);
        let ground = AccessBasis { peer: via, key: None };
        let is_narrow = matches!(self.class, Class::Control | Class::Join | Class::Renewal) || context.is_joining;
        if is_narrow && opening.service != "hub" {
            return Err(denied("this kind of connection can only be used for the hub").into());
        }
        let (uid, fingerprint) = match (self.class, self.peer) {
            (Class::Join, _) | (_, None) => return Ok((authority::of_newcomer(None), ground)),
            (_, Some(peer)) => peer,
        };
        if self.class == Class::Renewal {
            return Ok((authority::of_renewal(&directory, uid, fingerprint), ground));
        }
        if context.is_joining {
            return Ok((authority::of_newcomer(via), ground));
        }
        match &context.key {
            Some(secret) => {
                let presented = context
                    .needs_handle
                    .then(|| PresentedCredential { secret: Some(secret.clone()), from: context.from.clone() });
                let key = self.member.verify(secret)?.for_service(
                    &opening.service,
                    context.is_delegated,
                    &self.node.handles,
                    presented,
                );
                Ok((key.principal(via, context.from.as_deref()), AccessBasis { key: Some(key), ..ground }))
            }
            None if context.relayed => Err(denied("a connection that another node forwards needs an API key").into()),
            None if let Some(access) = context.job => {
                let job = delegation::verify(&self.member, access, uid).await?;
                Ok((job.principal(via, None), AccessBasis { key: Some(job), ..ground }))
            }
            None => {
                let daemon = context.daemon.clone();
                Ok((Principal { daemon, ..authority::of_node(&directory, uid) }, ground))
            }
        }
    }

    /// Forwards a connection to its target node, because the caller cannot connect to that directly.
    async fn pass_on(&self, opening: &ConversationHeader, context: &Context) -> Result<RoutedStream, Failure> {
        let is_asked = context.relayed && self.class == Class::Calls;
        let to = context.node.and_then(|node| self.member.of(node));
        let Some(to) = to.filter(|_| is_asked && self.member.is_controller()) else {
            let here = self.node.context.node();
            return Err(Failure::precondition(format!(
                "the connection is for another node, and node {here} does not forward it"
            )));
        };
        if context.key.is_none() {
            return Err(denied("only connections with an API key are forwarded"));
        }
        if let Some(opened) = route::backwards(&self.member, &to, opening, OPEN_LIMIT).await {
            return opened;
        }
        let limits = Limits { time: OPEN_LIMIT, has_other_way: false };
        let opened = route::directly(&self.node.context.tasks, &self.member, &to, Class::Calls, opening, limits).await;
        opened.map_err(|unreached| unreached.failure)
    }

    /// Forwards a new node's connection to the control plane.
    async fn pass_newcomer_on(&self, opening: &ConversationHeader, context: &Context) -> Result<RoutedStream, Failure> {
        let mut failure = hub_session::none();
        for to in self.member.controllers() {
            let context =
                Context { node: Some(to.uid), is_joining: true, id: context.id.clone(), ..Context::default() };
            let opening = context.opening(&opening.service, None);
            let limits = Limits { time: OPEN_LIMIT.min(hub_session::limit(&self.member)), has_other_way: false };
            let opened =
                route::directly(&self.node.context.tasks, &self.member, &to, Class::Calls, &opening, limits).await;
            failure = match opened {
                Ok(opened) => return Ok(opened),
                Err(unreached) => unreached.failure,
            };
            self.member.controllers.failed(to.uid);
        }
        Err(failure)
    }

    /// Logs when the caller on this link changes.
    fn log(&self, principal: &Principal, opening: &ConversationHeader, id: &str) {
        let name =
            principal.name.as_ref().map(ToString::to_string).or_else(|| principal.uid.map(|uid| uid.to_string()));
        let who = format!("{:?} {}", principal.kind, name.unwrap_or_default());
        let mut last = self.last.lock();
        let (from, service) = (self.from(), &opening.service);
        if last.as_ref() == Some(&who) {
            tracing::debug!(from, principal = who, service, id, "conversation");
        } else {
            tracing::info!(from, principal = who, service, id, "first connection of a principal");
            *last = Some(who);
        }
    }

    fn from(&self) -> String {
        self.peer.map_or_else(|| self.address.clone(), |(uid, _key)| self.member.name_of(uid))
    }

    async fn forward<S: AsyncRead + AsyncWrite + Unpin>(&self, target: Target, stream: S) {
        let drain = &self.node.context.drain;
        match target.end {
            Destination::Socket(socket) => forward(stream, socket, &self.member, &target.ground, drain).await,
            Destination::Passed(next) => forward(stream, next, &self.member, &target.ground, drain).await,
        }
    }
}

fn denied(text: &str) -> Failure {
    Failure::new(Code::PermissionDenied, text)
}

impl Handler for Inbound {
    type Target = Target;

    async fn open(&self, opening: ConversationHeader) -> Result<(Target, Value), Failure> {
        self.take(opening).await
    }

    async fn run(&self, target: Target, conversation: Conversation) {
        self.forward(target, conversation).await;
    }
}
