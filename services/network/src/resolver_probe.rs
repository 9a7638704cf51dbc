//! Checks whether guests can use this node as a name server, by sending a query to the address that they would use.
//!
//! This tests which program actually answers there. A name server of the host may have taken the port first.

use std::net::{IpAddr, Ipv6Addr};
use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use acp_base::Uid;
use acp_core_network::{DesiredNetwork, dhcp::Resolver};
use acp_wire_model::{
    host_name::HostName,
    zone::{PROBE, RESOLVER},
};
use tokio::{net::UdpSocket, time::timeout};

/// Time limit for an answer from this node.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(300);

/// Number of consecutive unanswered queries after which guests get other name servers. A resolver that is being
/// replaced, or that loads many names, may miss one.
const SILENT_MAX: u32 = 3;

/// Results of the queries at the bridges.
#[derive(Debug, Default)]
pub(crate) struct Resolvers(BTreeMap<Uid, ProbeHistory>);

#[derive(Debug, Default)]
struct ProbeHistory {
    has_answered: bool,
    silent: u32,
}

impl Resolvers {
    /// Sends a query for a name below `domain` to the bridge of this network.
    pub(crate) async fn look(&mut self, network: &DesiredNetwork, domain: &HostName) -> Resolver {
        let Some(gateway) = network.gateways().next() else { return Resolver::Absent };
        let answers = timeout(ANSWER_TIME_MAX, ask(gateway.address(), domain.as_str())).await;
        let is_ours = |answer: &[u8]| RESOLVER.parse().is_ok_and(|own: Ipv4Addr| answer.ends_with(&own.octets()));
        let heard = self.0.entry(network.uid).or_default();
        heard.note(matches!(answers, Ok(Ok(answer)) if is_ours(&answer)));
        match (heard.has_answered, heard.silent < SILENT_MAX) {
            (true, _) => Resolver::Answers(domain.clone()),
            (false, true) => Resolver::Starting,
            (false, false) => Resolver::Absent,
        }
    }

    pub(crate) fn forget(&mut self, network: Uid) {
        self.0.remove(&network);
    }
}

impl ProbeHistory {
    fn note(&mut self, answers: bool) {
        self.silent = if answers { 0 } else { self.silent.saturating_add(1) };
        self.has_answered = answers || self.has_answered && self.silent < SILENT_MAX;
    }
}

/// Asks a name server for the test name below `domain`, and returns its answer.
pub(crate) async fn ask(server: IpAddr, domain: &str) -> io::Result<Vec<u8>> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect((server, 53)).await?;
    socket.send(&question(domain)).await?;
    let mut answer = [0; 512];
    let length = socket.recv(&mut answer).await?;
    Ok(answer[..length].to_vec())
}

/// Builds a query for the address of the test name (RFC 1035, section 4).
fn question(domain: &str) -> Vec<u8> {
    // Query id, which is irrelevant for a single query; recursion desired; one question.
    let mut message = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in std::iter::once(PROBE).chain(domain.split('.')) {
        message.push(u8::try_from(label.len()).unwrap_or(0));
        message.extend(label.as_bytes());
    }
    // Root label; type A, class IN.
    message.extend([0, 0, 1, 0, 1]);
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolver_is_down_only_after_several_missed_probes() {
        let mut heard = ProbeHistory::default();
        let mut after = |answers: &[bool]| {
            answers.iter().for_each(|answers| heard.note(*answers));
            (heard.has_answered, heard.silent)
        };
        assert_eq!(after(&[false]), (false, 1));
        assert_eq!(after(&[true, false, false]), (true, 2));
        assert_eq!(after(&[false]), (false, 3));
        assert_eq!(after(&[true]), (true, 0));
    }
}
