//! Joins a cluster through any of its members.

use std::{net::SocketAddr, sync::Arc};

use acp_base::{Code, Failure};
use acp_io_daemon::wall_now;
use acp_io_failpoint::point;
use acp_io_node_link::{Class, Link, Socket, dial_to_join};
use acp_io_pki::Fingerprint;
use acp_wire_api::{
    agent::{JoinCluster, JoinClusterRequest, JoinReply},
    hub::{AdmissionReply, Join, JoinRequest, Newcomer, PlanJoin},
    plan::Plan,
};
use tokio_rustls::client::TlsStream;

use super::{JoinTerms, check_hash, finish, init::with_port, joining_node, listen, must_be_alone, settle};
use crate::{
    config::PORT_DEFAULT,
    context::{AcceptReply, Context},
    dial,
    limits::HUB_LIMIT,
    local_call::LocalCall,
    node::Node,
};

/// A join token: `acpt.<fingerprint of the authority>.<secret>`.
pub(super) struct Token {
    pub(super) authority: Fingerprint,
    pub(super) secret: String,
    pub(super) hash: String,
    /// The addresses of the join code `acpj/<address>,<address>/<token>`.
    members: Vec<String>,
}

/// Number of digits of the secret in a token.
const SECRET_DIGITS: usize = 64;

impl Token {
    pub(super) fn read(text: &str) -> Result<Self, Failure> {
        // A mail program may have broken the line.
        let text: String = text.split_whitespace().collect();
        let Some(code) = text.strip_prefix("acpj/") else { return Self::read_alone(&text) };
        let (members, token) = code.split_once('/').unwrap_or_default();
        match Self::read_alone(token) {
            Ok(token) if token.secret.len() == SECRET_DIGITS => {
                Ok(Self { members: members.split(',').map(str::to_owned).collect(), ..token })
            }
            _ => Err(Failure::invalid("token: the join code is incomplete; copy all of it")),
        }
    }

    fn read_alone(text: &str) -> Result<Self, Failure> {
        let parts = text.strip_prefix("acpt.").and_then(|rest| rest.split_once('.'));
        let read = parts.and_then(|(authority, secret)| Some((Fingerprint::parse(authority)?, secret)));
        let (authority, secret) = read.filter(|(_, secret)| !secret.is_empty()).ok_or_else(|| {
            Failure::invalid(
                "the token is malformed: a token consists of acpt., the fingerprint of the authority, a dot and a \
                 secret",
            )
        })?;
        Ok(Self {
            authority,
            secret: secret.to_owned(),
            hash: Fingerprint::of(text.as_bytes()).to_string(),
            members: Vec::new(),
        })
    }
}

/// Returns what joining would do.
pub(crate) async fn plan(node: &Arc<Node>, request: &JoinClusterRequest) -> Result<Plan, Failure> {
    let token = Token::read(&request.token)?;
    check_hash(request.root_key_hash.as_ref())?;
    if node.member().is_some() {
        must_be_alone(node).await?;
    }
    let mut asking = ask(node, &token, request, port(node)).await?;
    let request = JoinRequest { token: token.secret, node: asking.joining_node };
    let asked_ms = wall_now().0;
    let found = asking.hub.call::<PlanJoin>(&request, "plan-join", HUB_LIMIT).await?;
    let code = found.code.as_deref().and_then(Code::from_name).unwrap_or(Code::FailedPrecondition);
    let plan = Plan::effect(format!(
        "this node joins cluster {}, which then has {} nodes",
        found.cluster.name,
        found.nodes + 1
    ));
    let warnings = [
        "the users, sessions and API keys of this node end",
        "its schedules, projects, registries and other settings for a whole cluster are deleted",
        "after the join, repeat `acpctl stack up` for each of its stacks, so that a recovery also writes their directories",
    ];
    let mut plan = Plan { warnings: warnings.map(str::to_owned).into(), ..plan };
    plan.warnings.extend(clock_warning(asked_ms, wall_now().0, found.now_ms));
    let plan = plan.with_obstacles(found.obstacles.clone()).with_details::<JoinCluster>(&found);
    plan.check(|obstacles| Failure::new(code, obstacles.join("; ")))
}

/// Compares the time of the cluster with the own times before and after the call that has returned it.
fn clock_warning(asked_ms: u64, answered_ms: u64, cluster_ms: u64) -> Option<String> {
    let (ahead, behind) = (asked_ms.saturating_sub(cluster_ms), cluster_ms.saturating_sub(answered_ms));
    let (seconds, side) = (ahead.max(behind) / 1000, if ahead > behind { "ahead of" } else { "behind" });
    (seconds > 0).then(|| {
        format!(
            "the clock of this node is {seconds} s {side} that of the cluster; use the same time server on all hosts"
        )
    })
}

/// Joins a cluster. If this node has already joined with the same token, it returns the same reply.
pub(crate) async fn join(node: Arc<Node>, request: JoinClusterRequest) -> Result<JoinReply, Failure> {
    let _changing = node.changing.lock().await;
    let token = Token::read(&request.token)?;
    check_hash(request.root_key_hash.as_ref())?;
    if let Some(member) = node.member()
        && member.token().await.as_ref() == Some(&token.hash)
        && member.of(member.me).is_some_and(|own| own.is_witness()) == request.witness
    {
        return finish(&node, &member, request.root_key_hash.as_ref()).await;
    }
    must_be_alone(&node).await?;
    let (listener, port) = listen(&node).await?;
    let mut asking = ask(&node, &token, &request, port).await?;
    let (admitted, terms) = admit(&mut asking, token, request.root_key_hash).await?;
    settle(&node, admitted, Some(listener), terms).await
}

/// Asks the hub to admit this node with the token.
pub(super) async fn admit(
    asking: &mut JoinAttempt,
    token: Token,
    root_key_hash: Option<String>,
) -> Result<(AdmissionReply, JoinTerms), Failure> {
    let join = JoinRequest { token: token.secret, node: asking.joining_node.clone() };
    let admitted = asking.hub.call::<Join>(&join, "join", HUB_LIMIT).await?;
    point("agent.join.admitted")?;
    is_of(&admitted, token.authority)?;
    let (me, address) = (asking.joining_node.uid, asking.address);
    Ok((admitted, JoinTerms { me, address, root_key_hash, token: Some(token.hash), has_entered: false }))
}

/// Checks that the answer comes from the cluster with this authority.
pub(super) fn is_of(admitted: &AdmissionReply, expected: Fingerprint) -> Result<(), Failure> {
    let authority = acp_base::from_hex(&admitted.directory.authority).map(|der| Fingerprint::of(&der));
    if authority == Some(expected) {
        return Ok(());
    }
    Err(Failure::internal("the member's answer belongs to another cluster than its certificate authority"))
}

/// Returns the port on which this node listens as a member.
pub(super) const fn port(node: &Node) -> u16 {
    match node.config.listen.port() {
        0 => PORT_DEFAULT,
        port => port,
    }
}

/// A connection to the hub, and the data that this node sends.
pub(super) struct JoinAttempt {
    pub(super) hub: LocalCall,
    pub(super) joining_node: Newcomer,
    pub(super) address: SocketAddr,
}

/// Connects to the member, and determines this node's address for connections from others.
pub(super) async fn ask(
    node: &Node,
    token: &Token,
    request: &JoinClusterRequest,
    port: u16,
) -> Result<JoinAttempt, Failure> {
    let given = std::slice::from_ref(&request.member);
    let mut reached =
        Err(Failure::invalid("token: this is no whole join code; with a token, also give the address of a member"));
    for text in if request.member.is_empty() { &token.members } else { given } {
        let member = dial::parse(text)?;
        let dialled = dial_to_join(member, token.authority).await;
        reached = dialled.map(|stream| (member, stream)).map_err(|error| error.failure(&at(member)));
        if reached.is_ok() {
            break;
        }
    }
    let (member, stream) = reached.map_err(|mut failure| {
        if matches!(failure.code, Code::Unavailable | Code::DeadlineExceeded) {
            failure.message += "; if that node has a firewall, run there: acpctl node firewall open";
        }
        failure
    })?;
    let address = own_address(node, &stream, request.address.as_deref(), port)?;
    let hub = converse(node, stream, member).await?;
    let joining_node =
        joining_node(node, request.name.clone(), address, request.root_key_hash.clone(), request.witness).await?;
    Ok(JoinAttempt { hub, joining_node, address })
}

/// Describes a member that is only known by its address, for messages.
pub(super) fn at(member: SocketAddr) -> String {
    format!("at {member}")
}

/// Returns the requested or configured address, otherwise the local address of the connection to the member.
pub(super) fn own_address(
    node: &Node,
    stream: &TlsStream<Socket>,
    asked: Option<&str>,
    port: u16,
) -> Result<SocketAddr, Failure> {
    let nowhere = |error| Failure::unavailable(format!("the connection has no address: {error}"));
    match asked.or(node.config.address.as_deref()) {
        Some(text) => with_port(text, port),
        None => {
            Ok(SocketAddr::new(stream.get_ref().0.get_ref().local_addr().map_err(nowhere)?.ip().to_canonical(), port))
        }
    }
}

/// Opens a new node's connection to the hub. Refuses a member of format 1, because today's rules would give its log another
/// result than its cluster has acknowledged.
pub(super) async fn converse(node: &Node, stream: TlsStream<Socket>, member: SocketAddr) -> Result<LocalCall, Failure> {
    let tasks = &node.context.tasks;
    let link = Link::over(stream, tasks).await.map_err(|error| error.failure(&at(member)))?;
    let opening = Context { id: dial::word(Class::Join).to_owned(), ..Context::default() }.opening("hub", None);
    let conversation = link.open(&opening, HUB_LIMIT).await.map_err(|error| error.failure(&at(member)))?;
    if AcceptReply::is_of_format_1(&conversation) {
        return Err(Failure::precondition(format!(
            "cannot join through {member}: that node runs a version of ACP with format 1; upgrade ACP on all nodes of \
             its cluster first"
        )));
    }
    LocalCall::over(conversation, &format!("the hub through {member}"), tasks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_answer_is_no_wrong_clock() {
        assert_eq!(clock_warning(10_000, 15_000, 12_000), None);
        assert!(clock_warning(10_000, 10_100, 7_000).is_some_and(|text| text.contains("3 s ahead")));
        assert!(clock_warning(10_000, 10_100, 70_100).is_some_and(|text| text.contains("60 s behind")));
    }

    #[test]
    fn only_a_well_formed_token_is_parsed() {
        let (authority, secret) = ("ab".repeat(32), "cd".repeat(32));
        let token = Token::read(&format!("acpt.{authority}.{secret}")).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!((token.authority.to_string(), token.secret), (authority.clone(), secret.clone()));
        let code = format!("acpj/10.0.0.1:9932,[fd00::1]:9932/acpt.{authority}\n.{secret}");
        let whole = Token::read(&code).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!((whole.members.len(), whole.secret), (2, secret.clone()));
        assert!((0..code.len()).all(|length| Token::read(&code[..length]).is_err()), "a cut code is refused");
        for bad in [
            String::new(),
            secret.clone(),
            format!("acpt.{authority}"),
            format!("acpt.{authority}."),
            format!("acpt.x.{secret}"),
        ] {
            assert!(Token::read(&bad).is_err(), "{bad}");
        }
    }
}
