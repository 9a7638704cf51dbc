//! Requests to join a cluster without a token. An operator of the cluster approves or rejects the request.
//!
//! The authority is the one whose fingerprint was given, otherwise the one that answers first. The first reply contains
//! its fingerprint, which the user compares with the one that the cluster's operators see. **Invariant**: the authority
//! does not change during the request.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use acp_base::{Code, Failure};
use acp_io_daemon::{Call, Sink};
use acp_io_node_link::{Socket, dial_to_ask, dial_to_join};
use acp_io_pki::Fingerprint;
use acp_wire_api::{
    agent::{RequestJoin, RequestJoinReply, RequestJoinRequest},
    hub::{self, JoinAnswer, JoinOutcome, Newcomer},
};
use tokio::time::Instant;
use tokio_rustls::client::TlsStream;

use super::{
    JoinTerms, check_hash,
    join::{at, converse, is_of, own_address, port},
    joining_node, must_be_alone, settle, whole,
};
use crate::{
    dial,
    limits::{HUB_LIMIT, PAUSE_MIN, REQUEST_MAX},
    node::Node,
};

/// Sends the request until an operator has answered or the time is over. Fails immediately if the member cannot be
/// reached at the start.
pub(crate) async fn request(
    node: Arc<Node>,
    call: Call<RequestJoin>,
    sink: Sink<RequestJoin>,
) -> Result<RequestJoinReply, Failure> {
    let request = call.request;
    let wait = Duration::from_millis(request.wait_ms);
    if wait > REQUEST_MAX {
        return Err(Failure::invalid(format!("wait_ms: the limit is {} ms", REQUEST_MAX.as_millis())));
    }
    check_hash(request.root_key_hash.as_ref())?;
    {
        let _changing = node.changing.lock().await;
        must_be_alone(&node).await?;
    }
    let mut asked = PendingJoin::new(&node, &request, Instant::now() + wait).await?;
    let mut is_repeated = false;
    let answer = loop {
        match asked.once(&node, &sink).await {
            // The operator has approved the request between two attempts.
            Ok(answer) if is_repeated && answer.outcome == JoinOutcome::AlreadyJoined => {
                break JoinAnswer { outcome: JoinOutcome::Admitted, ..answer };
            }
            Ok(answer) => break answer,
            // The member or the leader has changed. A repeated request continues the same one.
            Err(failure) if failure.code == Code::Unavailable && Instant::now() < asked.until => {
                tracing::info!(reason = %failure, "repeating the join request");
                is_repeated = true;
                dial::pause(PAUSE_MIN * 5).await;
            }
            Err(failure) => return Err(failure),
        }
    };
    whole(Arc::clone(&node), asked.settle(node, answer, request.root_key_hash)).await
}

/// A join request in progress.
struct PendingJoin {
    member: SocketAddr,
    authority: Fingerprint,
    /// The connection from which the authority is known. It is used for the first attempt.
    first: Option<TlsStream<Socket>>,
    joining_node: Newcomer,
    address: SocketAddr,
    until: Instant,
}

impl PendingJoin {
    async fn new(node: &Node, request: &RequestJoinRequest, until: Instant) -> Result<Self, Failure> {
        let member = dial::parse(&request.member)?;
        let known = request.fingerprint.as_ref().map(|text| {
            let none = || Failure::invalid("fingerprint: a SHA-256 hash must have 64 hexadecimal digits");
            Fingerprint::parse(text).ok_or_else(none)
        });
        let dialled = match known.transpose()? {
            Some(known) => dial_to_join(member, known).await.map(|stream| (stream, known)),
            None => dial_to_ask(member).await,
        };
        let (stream, authority) = dialled.map_err(|error| error.failure(&at(member)))?;
        let address = own_address(node, &stream, request.address.as_deref(), port(node))?;
        let joining_node =
            joining_node(node, request.name.clone(), address, request.root_key_hash.clone(), request.witness).await?;
        Ok(Self { member, authority, first: Some(stream), joining_node, address, until })
    }

    /// Sends the request on one connection, and forwards preliminary answers to the caller until the final one.
    async fn once(&mut self, node: &Node, sink: &Sink<RequestJoin>) -> Result<JoinAnswer, Failure> {
        let stream = match self.first.take() {
            Some(stream) => stream,
            None => {
                let dialled = dial_to_join(self.member, self.authority).await;
                dialled.map_err(|error| error.failure(&at(self.member)))?
            }
        };
        let mut hub = converse(node, stream, self.member).await?;
        let left = self.until.saturating_duration_since(Instant::now());
        let request = hub::RequestJoinRequest {
            node: self.joining_node.clone(),
            wait_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
        };
        hub.ask::<hub::RequestJoin>(&request).await?;
        // The hub ends the request in time. This limit applies if it does not.
        let patience = self.until + HUB_LIMIT;
        loop {
            let late = |_late| Failure::unavailable(format!("the hub did not answer through {}", self.member));
            let next = tokio::time::timeout_at(patience, hub.next_of::<hub::RequestJoin>());
            let (answer, continues) = next.await.map_err(late)??;
            if answer.outcome != JoinOutcome::Waiting {
                return Ok(answer);
            }
            sink.send(self.reply(node, &answer)).await?;
            if !continues {
                return Err(Failure::unavailable(format!(
                    "the hub ended the request through {} too early",
                    self.member
                )));
            }
        }
    }

    fn reply(&self, node: &Node, answer: &JoinAnswer) -> RequestJoinReply {
        RequestJoinReply {
            outcome: answer.outcome,
            request: Some(answer.request),
            authority: self.authority.to_string(),
            fingerprint: node.identity.key.fingerprint().to_string(),
            joined: None,
        }
    }

    /// Makes this node a member if the request was approved.
    async fn settle(
        self,
        node: Arc<Node>,
        answer: JoinAnswer,
        root_key_hash: Option<String>,
    ) -> Result<RequestJoinReply, Failure> {
        let reply = self.reply(&node, &answer);
        if !matches!(answer.outcome, JoinOutcome::Admitted | JoinOutcome::AlreadyJoined) {
            return Ok(reply);
        }
        let nothing = || Failure::internal("the hub has admitted this node, but sent no certificate: try again");
        let admitted = answer.admitted.ok_or_else(nothing)?;
        is_of(&admitted, self.authority)?;
        let _changing = node.changing.lock().await;
        must_be_alone(&node).await?;
        let (me, address) = (self.joining_node.uid, self.address);
        let terms = JoinTerms { me, address, root_key_hash, token: None, has_entered: false };
        let joined = settle(&node, admitted, None, terms).await?;
        Ok(RequestJoinReply { joined: Some(joined), ..reply })
    }
}
