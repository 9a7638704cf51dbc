//! `acpctl node join` and `rejoin`: adds this node to a cluster, with a token or by a join request.

use std::fmt::Write;

use acp_base::{Failure, listed};
use acp_wire_api::{
    Empty,
    agent::{AgentStatus, GetStatus, JoinCluster, JoinClusterRequest, JoinReply, Rejoin, RequestJoinRequest},
    hub::JoinPlan,
};
use acp_wire_model::Kind;

use super::{CANNOT, join_request};
use crate::{
    args::{JoinArgs, RejoinArgs},
    commands::cluster::{AGENT, entered, is_root_here, root_key_of, root_key_to_enter_with},
    error,
    output::to_value,
    root_key, secret,
    session::Session,
};

/// Hint for a missing token.
const HOW_TO_GIVE_ONE: &str =
    "give --token-file FILE, or --token-file - and the token on the standard input or at the terminal";

/// Kinds that people create for a whole cluster, so that a joining node cannot bring them.
const LEFT_BEHIND: [Kind; 12] = [
    Kind::Schedule,
    Kind::User,
    Kind::Grant,
    Kind::Provider,
    Kind::Project,
    Kind::Registry,
    Kind::Issuer,
    Kind::Rule,
    Kind::Element,
    Kind::Window,
    Kind::Manifest,
    Kind::TemplateList,
];

/// Maximum number of these objects that the question names.
const NAMED_MAX: usize = 20;

/// Asks before a join deletes objects of this node.
pub(super) async fn confirm_losses(session: &Session, status: &AgentStatus) -> Result<(), Failure> {
    if session.is_agreed() || status.cluster.is_some() {
        return Ok(());
    }
    let mut lost = Vec::new();
    for kind in LEFT_BEHIND {
        let objects = session.list(kind, Vec::new()).await?;
        lost.extend(objects.iter().map(|object| format!("{kind} {}", object.name)));
    }
    if lost.is_empty() {
        return Ok(());
    }
    let lost = listed(&lost, NAMED_MAX);
    session.confirm(&format!("delete {lost}, which this node cannot bring into a cluster (its systems stay)"))
}

/// Joins a cluster, either with a token or with a join request.
pub(super) async fn run(session: &mut Session, arguments: JoinArgs) -> Result<u8, Failure> {
    let JoinArgs { member, token, name, address, witness, plan, wait, fingerprint } = arguments;
    if witness {
        error::say("a witness stores the secrets of the cluster, like every voter: protect this host like a server");
    }
    let member = member.unwrap_or_default();
    let Some(token) = secret::token(token)? else {
        if member.is_empty() {
            return Err(Failure::invalid(format!("name a member, or pass a join code: {HOW_TO_GIVE_ONE}")));
        } else if plan {
            return Err(Failure::invalid(format!("a plan needs a token: {HOW_TO_GIVE_ONE}")));
        }
        let request = RequestJoinRequest {
            member,
            fingerprint,
            name,
            address,
            root_key_hash: None,
            witness,
            wait_ms: wait.millis(),
        };
        return join_request::run(session, request).await;
    };
    let before = session.call::<GetStatus>(AGENT, Empty {}).await?;
    let request = JoinClusterRequest { member, token, name, address, root_key_hash: None, witness };
    if plan {
        let is_root = is_root_here(session);
        let root_key_hash = is_root.then(|| root_key::draft(before.root_key_path.as_ref())).transpose()?;
        let plan = session
            .service(AGENT)?
            .plan_with_obstacles::<JoinCluster>(JoinClusterRequest { root_key_hash, ..request })
            .await?;
        plan.warnings.iter().for_each(|warning| error::say(&format!("note: {warning}")));
        return show(session, &plan.details::<JoinCluster>()?);
    }
    confirm_losses(session, &before).await?;
    let request = JoinClusterRequest { root_key_hash: root_key_to_enter_with(session, &before)?, ..request };
    let joined = session.call::<JoinCluster>(AGENT, request).await?;
    entered(session, &before, &joined, &is_member(&joined))
}

/// Joins the cluster again of which this node was a member.
pub(super) async fn again(session: &mut Session, arguments: RejoinArgs) -> Result<u8, Failure> {
    let RejoinArgs { member, token, address, witness } = arguments;
    let Some(token) = secret::token(token)? else {
        return Err(Failure::invalid(format!("a token is needed: {HOW_TO_GIVE_ONE}")));
    };
    let before = session.call::<GetStatus>(AGENT, Empty {}).await?;
    let root_key_hash = root_key_of(session, &before)?;
    let request = JoinClusterRequest { member, token, name: None, address, root_key_hash, witness };
    let joined = session.call::<Rejoin>(AGENT, request).await?;
    entered(session, &before, &joined, &format!("{} again", is_member(&joined)))
}

pub(super) fn is_member(joined: &JoinReply) -> String {
    let role = if joined.node.is_witness() { "witness" } else { "member" };
    format!("node {} at {} is a {role} of cluster {}", joined.node.name, joined.node.address, joined.cluster.name)
}

fn show(session: &mut Session, plan: &JoinPlan) -> Result<u8, Failure> {
    if session.out.is_for_people() {
        let text = render(plan);
        session.out.writer().text(&text)?;
    } else {
        session.out.object(&to_value(plan)?)?;
    }
    let refused = plan.code.as_deref().and_then(acp_base::Code::from_name).map_or(CANNOT, acp_base::Code::exit_status);
    Ok(if plan.obstacles.is_empty() { crate::DONE } else { refused })
}

/// Renders the plan of joining, with the obstacles first.
fn render(plan: &JoinPlan) -> String {
    let mut out = String::new();
    let mut line = |text: String| writeln!(out, "{text}").expect("a string takes everything");
    for obstacle in &plan.obstacles {
        line(format!("cannot join: {obstacle}"));
    }
    let can = if plan.obstacles.is_empty() { "can join" } else { "would join" };
    line(format!("this node {can} cluster {} ({}) of {} nodes", plan.cluster.name, plan.cluster.uid, plan.nodes));
    let root = if plan.root_key { "would have all rights" } else { "would have no rights" };
    line(format!("the root user of this node {root} on the others"));
    out
}
