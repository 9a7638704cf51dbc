//! `acpctl network doctor`: asks every node how well it reaches the others.

use std::time::Duration;

use acp_base::{Failure, Name};
use acp_client::home::CLUSTER;
use acp_wire_api::{
    Empty,
    agent::ListMembers,
    cluster::{Domain, DomainPeer, GetDomain},
    network::ProbeHostFirewall,
};
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};

use super::{cluster::AGENT, domain};
use crate::{
    error,
    output::{Column, Style},
    session::Session,
};

/// Number of nodes that are asked at the same time.
const AT_ONCE: usize = 16;

/// Default timeout for one node.
const PATIENCE: Duration = Duration::from_secs(3);

const COLUMNS: &[Column] = &[
    Column("FROM", "/from", Style::Plain),
    Column("TO", "/node", Style::Plain),
    Column("SENT BY", "/route", Style::Plain),
    Column("RTT MS", "/round_trip_ms", Style::Plain),
    Column("LOSS %", "/loss_percent", Style::Plain),
    Column("MULTICAST LOSS %", "/multicast_loss_percent", Style::Plain),
    Column("MTU", "/mtu_bytes", Style::Plain),
    Column("CLOCK MS", "/clock_offset_ms", Style::Plain),
    Column("RING", "/ring", Style::State),
    Column("PROBLEM", "/problem", Style::Plain),
];

pub(super) async fn run(session: &mut Session) -> Result<u8, Failure> {
    let members = session.call::<ListMembers>(AGENT, Empty {}).await?.nodes;
    let names: Vec<Name> = members.iter().map(|member| member.name.clone()).collect();
    let is_server = |name: &Name| members.iter().any(|member| member.name == *name && !member.is_witness());
    let asked: Vec<(Name, Result<Domain, Failure>)> =
        stream::iter(names).map(|name| ask(session, name)).buffered(AT_ONCE).collect().await;
    let (mut rows, mut problems) = (Vec::new(), 0_usize);
    let answering = asked
        .iter()
        .filter(|(name, answer)| answer.is_ok() && is_server(name))
        .map(|(name, _answer)| probe(session, name));
    for blocked in stream::iter(answering).buffered(AT_ONCE).collect::<Vec<_>>().await.into_iter().flatten() {
        problems += 1;
        error::say(&blocked);
    }
    for (name, answer) in asked {
        match answer {
            Ok(domain) => {
                problems += usize::from(!domain.problem.is_empty());
                if !domain.problem.is_empty() {
                    error::say(&format!("{name}: {}", domain.problem));
                }
                rows.extend(domain.peers.iter().map(|peer| row(&name, domain.mtu_bytes, peer)));
            }
            Err(failure) => {
                problems += 1;
                error::say(&format!("{name} does not answer: {failure}"));
            }
        }
    }
    problems += rows.iter().filter(|row| !row["problem"].is_null()).count();
    session.out.list(&rows, COLUMNS)?;
    match problems {
        0 => Ok(crate::DONE),
        _ => Ok(acp_base::Code::Unavailable.exit_status()),
    }
}

async fn ask(session: &Session, name: Name) -> (Name, Result<Domain, Failure>) {
    let patience = session.timeout().unwrap_or(PATIENCE);
    let asked =
        async { session.acp().on(Some(&name)).service(CLUSTER)?.deadline(patience).call::<GetDomain>(Empty {}).await };
    let answer = asked.await;
    (name, answer)
}

fn row(from: &Name, needed: Option<u32>, peer: &DomainPeer) -> Value {
    let mut row = domain::row(peer);
    row["from"] = json!(from);
    row["problem"] = json!(acp_client::path_problem(peer, needed));
    row
}

/// Returns a sentence if the firewall of a host drops the traffic of guests. A node without the network service has no guests.
async fn probe(session: &Session, name: &Name) -> Option<String> {
    let reply = session.acp().on(Some(name)).call::<ProbeHostFirewall>("network", Empty {}).await.ok()?;
    reply.is_blocking.then(|| format!("{name}: {}", reply.summary))
}
