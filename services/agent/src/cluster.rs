//! Joining and leaving a cluster.
//!
//! Each operation is a request to the hub, then one write on this node, then a call to the cluster service. After a
//! crash at any point, the same call can be repeated: the hub admits the same node with the same key again, and accepts
//! that a node has already left. A missing call to the cluster service is also made after the next start.

mod init;
mod join;
mod leave;
mod rejoin;
mod request;
mod witness;

use std::{future::Future, net::SocketAddr, sync::Arc};

use acp_base::{Code, Failure, Name, Uid, sentence};
use acp_io_daemon::Caller;
use acp_io_pki::{Fingerprint, PkiError};
use acp_wire_api::{
    Empty,
    agent::{JoinReply, LeaveClusterRequest},
    framework::PrepareRootKey,
    hub::{AdmissionReply, Newcomer},
};
pub(crate) use init::{init, introduce, with_port};
pub(crate) use join::{join, plan};
pub(crate) use leave::leave;
pub(crate) use rejoin::rejoin;
pub(crate) use request::request;
use tokio::{net::TcpListener, sync::oneshot};

use crate::{
    database, listener,
    member::{Member, MemberError},
    node::Node,
    persist::Record,
};

/// Completes a change of the membership even if the caller stops waiting, because half a change is useless.
pub(crate) async fn whole<T: Send + 'static>(
    node: Arc<Node>,
    change: impl Future<Output = Result<T, Failure>> + Send + 'static,
) -> Result<T, Failure> {
    let (done, answer) = oneshot::channel();
    node.context.tasks.spawn("membership", async move {
        // The caller may have stopped waiting.
        drop(done.send(change.await));
    });
    answer.await.map_err(|_dropped| Failure::unavailable("the agent is stopping").changed(acp_base::Change::Unknown))?
}

/// Gives root of this host a key for the other nodes if the caller has a key or a session, and so cannot store one.
pub(crate) async fn add_root_key(node: &Node, caller: &Caller, hash: &mut Option<String>) -> Result<(), Failure> {
    if hash.is_none() && caller.principal().is_some() {
        *hash = Some(node.context.client.own("framework").call::<PrepareRootKey>(Empty {}).await?.hash);
    }
    Ok(())
}

/// Checks that a hash consists of 64 hexadecimal digits.
fn check_hash(hash: Option<&String>) -> Result<(), Failure> {
    match hash {
        Some(hash) if Fingerprint::parse(hash).is_none() => {
            Err(Failure::invalid("root_key_hash: a SHA-256 hash must have 64 hexadecimal digits"))
        }
        _ => Ok(()),
    }
}

/// Rejects a node that is already in a cluster, and completes the end of an earlier membership.
async fn must_be_alone(node: &Node) -> Result<(), Failure> {
    match node.member() {
        Some(member) => {
            let name = &member.cluster.name;
            Err(Failure::precondition(format!(
                "this node is already in cluster {name}; to leave it: acpctl node leave"
            )))
        }
        None => database::part(node).await,
    }
}

/// Opens the port before anything else, so that other nodes can connect to the new member immediately.
async fn listen(node: &Node) -> Result<(TcpListener, u16), Failure> {
    let failed = |error| {
        let text = format!("cannot listen at {}: {error}; see listen in agent.toml", node.config.listen);
        Failure::precondition(text).responsible(acp_base::Party::Operator)
    };
    let listener = listener::listen(&node.config).await.map_err(failed)?;
    let port = listener.local_addr().map_err(failed)?.port();
    Ok((listener, port))
}

/// Returns the data that this node sends to a hub: its id (from its certificate if it is a member, otherwise from the
/// cluster service), the systems that it would add to the cluster, and another name if one was requested.
async fn joining_node(
    node: &Node,
    name: Option<Name>,
    address: SocketAddr,
    root_key_hash: Option<String>,
    is_witness: bool,
) -> Result<Newcomer, Failure> {
    let failed = |error: PkiError| Failure::internal(sentence(&error));
    let request = node.identity.key.request().map_err(failed)?;
    let uid = match node.member() {
        Some(member) => member.me,
        None => {
            node.identify(database::status(node).await?.node_uid);
            node.uid()
        }
    };
    Ok(Newcomer {
        uid,
        name: name.unwrap_or_else(|| node.name()),
        address: address.to_string(),
        signing_request: acp_base::to_hex(request.der()),
        root_key_hash,
        systems: database::systems(node).await?,
        witness: witness::describe(is_witness)?,
    })
}

/// Data with which the node has asked to join.
#[derive(Debug)]
struct JoinTerms {
    /// ID of the node in the request.
    me: Uid,
    address: SocketAddr,
    root_key_hash: Option<String>,
    /// Hash of the token.
    token: Option<String>,
    /// Whether the cluster service already follows the cluster's log.
    has_entered: bool,
}

/// Stores the hub's answer, starts the membership, and lets the cluster service switch to the cluster's log.
async fn settle(
    node: &Arc<Node>,
    admitted: AdmissionReply,
    listener: Option<TcpListener>,
    terms: JoinTerms,
) -> Result<JoinReply, Failure> {
    let AdmissionReply { certificate, directory } = admitted;
    let was_alone = node.member().is_none();
    let (address, entered) = (terms.address.to_string(), terms.has_entered);
    let record = Record { certificate, address, token: terms.token, entered, directory };
    // The answer is verified before it is stored.
    let unusable = |error| Failure::internal(format!("the hub's answer is not valid: {}", sentence(&error)));
    let member = Member::new(&node.identity.key, node.store.clone(), record.clone()).map_err(unusable)?;
    if member.me != terms.me {
        return Err(unusable(MemberError::NotOurs));
    }
    keep(node, record.clone()).await.map_err(|error| {
        let text = format!(
            "the cluster has admitted this node, but the node cannot store its membership: {error}; repeat the call"
        );
        Failure::new(Code::Unavailable, text).changed(acp_base::Change::Partial)
    })?;
    let member = node.begin(record, listener).map_err(unusable)?;
    match database::enter_first(node, &member).await {
        Ok(()) => joined(&member, terms.root_key_hash.as_ref()),
        Err(refusal) if was_alone && refusal.code == Code::AlreadyExists => Err(withdraw(node, refusal).await),
        Err(failure) => Err(not_switched(&failure)),
    }
}

/// Ends a new membership because the cluster refuses objects of this node. Returns the error for the caller.
async fn withdraw(node: &Arc<Node>, refusal: Failure) -> Failure {
    if let Err(failure) = leave::leave_locked(node, LeaveClusterRequest { force: false }).await {
        tracing::warn!(reason = %failure, "cannot end the membership in a cluster that refuses objects of this node");
        return not_switched(&refusal);
    }
    node.problems.set("database", None);
    let text = format!("this node has not joined, and keeps its objects: {refusal}, and join again with a new token");
    Failure::new(refusal.code, text)
}

/// Stores the membership. Replaces the previous one if there is one.
async fn keep(node: &Node, record: Record) -> std::io::Result<()> {
    match node.member() {
        Some(before) => before.replace_with(record).await,
        None => {
            let store = node.store.clone();
            crate::member::blocking(move || store.write(&record)).await
        }
    }
}

/// Completes the membership: the cluster service switches to the cluster's log.
async fn finish(node: &Arc<Node>, member: &Arc<Member>, root_key_hash: Option<&String>) -> Result<JoinReply, Failure> {
    database::enter_first(node, member).await.map_err(|failure| not_switched(&failure))?;
    joined(member, root_key_hash)
}

/// Returns the error for a member whose cluster service still has its old log.
fn not_switched(failure: &Failure) -> Failure {
    let text = format!("this node is a member, but its database has not switched to the cluster log yet: {failure}");
    Failure::new(failure.code, format!("{text}; the agent keeps trying; repeat the call to see the result"))
        .changed(acp_base::Change::Partial)
}

/// Returns the reply for the caller that joined the cluster.
fn joined(member: &Member, root_key_hash: Option<&String>) -> Result<JoinReply, Failure> {
    let directory = member.directory();
    let root_key = root_key_hash.is_some_and(|hash| directory.keys.iter().any(|key| key.hash == *hash));
    let missing = || Failure::internal("the cluster has admitted this node, but does not list it");
    let node = member.of(member.me).ok_or_else(missing)?;
    Ok(JoinReply { cluster: member.cluster.clone(), node, root_key })
}
