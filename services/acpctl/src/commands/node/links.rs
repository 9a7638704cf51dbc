//! `acpctl node link` and `acpctl node firewall`: the network of a host.

use acp_base::{Failure, Name};
use acp_wire_api::{
    Empty, Method,
    hub::{Readdress, ReaddressRequest},
    jobs::StartedJob,
    network::{ConfirmLink, LinkRequest, ListLinks, OpenHostFirewall, ResetLink, SetLink, SetLinkRequest},
};
use acp_wire_model::{Kind, resource::BoundedU32};
use serde_json::json;

use crate::{
    args::{FirewallVerb, LinkArgs, LinkVerb},
    commands::{in_turn::in_turn, procedure::output},
    error,
    output::{Column, Style},
    session::Session,
    wait,
};

const NETWORK: &str = "network";

const COLUMNS: &[Column] = &[
    Column("NODE", "/node", Style::Plain),
    Column("LINK", "/link", Style::Plain),
    Column("STATE", "/state", Style::State),
    Column("ADDRESSES", "/addresses", Style::Joined),
    Column("MTU", "/mtu", Style::Plain),
    Column("MANAGER", "/manager", Style::Plain),
    Column("USED BY", "/used_by", Style::Plain),
];

pub(super) async fn run(session: &mut Session, verb: LinkVerb) -> Result<u8, Failure> {
    match verb {
        LinkVerb::List { nodes } => list(session, nodes).await,
        LinkVerb::Set { target, addresses, gateway, dns, mtu, bond, copy_again } => {
            let (mtu, bond) = (mtu.and_then(BoundedU32::new), serde_json::from_value(json!(bond)).unwrap_or_default());
            let request = SetLinkRequest { link: target.link.clone(), addresses, gateway, dns, mtu, bond, copy_again };
            change::<SetLink>(session, &target, request, "set").await
        }
        LinkVerb::Reset(target) => {
            change::<ResetLink>(session, &target, LinkRequest { link: target.link.clone() }, "reset").await
        }
        LinkVerb::Confirm { name } => {
            let reply = session.acp().on(Some(&name)).call::<ConfirmLink>(NETWORK, Empty {}).await?;
            let mut done = format!("node {name} keeps the change of its link");
            if let Some(address) = reply.address.clone() {
                let advice =
                    format!("{done}, but the cluster has its old address (acpctl node readdress {name} {address})");
                done += &format!(", and the cluster reaches it at {address}");
                session
                    .call::<Readdress>("hub", ReaddressRequest { name: Some(name), address })
                    .await
                    .map_err(|failure| failure.context(advice))?;
            }
            session.out.done(&done, &reply).map(|()| crate::DONE)
        }
    }
}

async fn list(session: &mut Session, mut nodes: Vec<Name>) -> Result<u8, Failure> {
    if nodes.is_empty() {
        let all = session.list(Kind::Node, Vec::new()).await?;
        nodes = all.iter().filter(|node| !node.runtime.is_witness).filter_map(|node| node.name.parse().ok()).collect();
    }
    let (mut rows, mut status) = (Vec::new(), crate::DONE);
    for node in &nodes {
        match session.acp().on(Some(node)).call::<ListLinks>(NETWORK, Empty {}).await {
            Ok(reply) => rows.extend(reply.links.into_iter().map(|link| {
                let mut row = json!(link);
                (row["node"], row["state"]) = (json!(node), json!(if link.carrier { "up" } else { "down" }));
                row
            })),
            Err(failure) if nodes.len() == 1 => return Err(failure),
            Err(failure) => {
                error::say(&format!("{node} does not answer: {failure}"));
                status = failure.code.exit_status();
            }
        }
    }
    session.out.list(&rows, COLUMNS).map(|()| status)
}

async fn change<M: Method<Reply = StartedJob>>(
    session: &mut Session,
    target: &LinkArgs,
    request: M::Request,
    done: &str,
) -> Result<u8, Failure> {
    let acp = session.acp().on(Some(&target.name));

    let started = session.patiently(&acp).call::<M>(NETWORK, request).await?;
    let object = format!("link {} of node {}", target.link, target.name);
    let job = started.job.ok_or_else(|| Failure::internal("the network service has started no job"))?;
    if target.wait.no_wait {
        return session
            .out
            .done(&format!("{object}: job {job} continues; {}", wait::how_to_follow(&acp, job)), &started)
            .map(|()| crate::DONE);
    }
    let ended = wait::follow_there(session, &acp, NETWORK, job).await?;
    let note = output(&ended, "note").as_str().map(|note| format!(": {note}")).unwrap_or_default();
    session.out.done(&format!("{object} is {done}{note}"), &ended).map(|()| crate::DONE)
}

pub(super) async fn open_firewall(
    session: &mut Session,
    FirewallVerb::Open { nodes }: FirewallVerb,
) -> Result<u8, Failure> {
    if nodes.is_empty() {
        let reply = session.call_patiently::<OpenHostFirewall>(NETWORK, Empty {}).await?;
        return session.out.done(&reply.summary, &reply).map(|()| crate::DONE);
    }
    let open = async |session: &mut Session, node: &Name| {
        let reply =
            session.patiently(&session.acp().on(Some(node))).call::<OpenHostFirewall>(NETWORK, Empty {}).await?;
        session.out.done(&format!("node {node}: {}", reply.summary), &reply).map(|()| crate::DONE)
    };
    in_turn(session, Kind::Node, &nodes, open).await
}
