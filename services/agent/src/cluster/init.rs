//! Creates a new cluster with this node.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use acp_base::{Code, Failure, Uid};
use acp_io_failpoint::point;
use acp_wire_api::{
    agent::{InitClusterRequest, IntroduceRequest, JoinReply},
    hub::{
        self, AdmissionReply, InitCluster, Newcomer, RenewCertificate, RenewCertificateRequest, WatchDirectory,
        WatchDirectoryRequest,
    },
};
use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags};

use super::{JoinTerms, check_hash, join::port, joining_node, listen, must_be_alone, settle};
use crate::{dial, limits::HUB_LIMIT, node::Node, socket};

/// Lets this node's hub create a cluster.
pub(crate) async fn init(node: Arc<Node>, request: InitClusterRequest) -> Result<JoinReply, Failure> {
    let _changing = node.changing.lock().await;
    must_be_alone(&node).await?;
    check_hash(request.root_key_hash.as_ref())?;
    let (listener, port) = listen(&node).await?;
    let address = address(&node, request.address.as_deref(), port)?;
    let root_key_hash = request.root_key_hash;
    let ask = hub::InitClusterRequest {
        cluster: request.name,
        node: joining_node(&node, None, address, root_key_hash.clone(), false).await?,
    };
    let mut terms = JoinTerms { me: ask.node.uid, address, root_key_hash, token: None, has_entered: true };
    let id = "init";
    let mut hub = socket::connect(&node, "hub", None).await?;
    let admitted = match hub.call::<InitCluster>(&ask, id, HUB_LIMIT).await {
        Ok(admitted) => admitted,
        Err(refused) if matches!(refused.code, Code::FailedPrecondition | Code::AlreadyExists) => {
            let admitted = again(&node, &ask).await?.ok_or(refused)?;
            if request.address.is_none() {
                terms.address = known_address(&admitted, terms.me).unwrap_or(terms.address);
            }
            admitted
        }
        Err(failure) => return Err(failure),
    };
    point("agent.init.admitted")?;
    settle(&node, admitted, Some(listener), terms).await
}

/// Returns this node's data for its own hub, which adds it to the cluster of a backup that does not contain the node.
pub(crate) async fn introduce(node: Arc<Node>, request: IntroduceRequest) -> Result<Newcomer, Failure> {
    let _changing = node.changing.lock().await;
    must_be_alone(&node).await?;
    check_hash(request.root_key_hash.as_ref())?;
    let address = address(&node, request.address.as_deref(), port(&node))?;
    joining_node(&node, None, address, request.root_key_hash, false).await
}

/// Returns the address for connections from other nodes: the requested one, otherwise the configured one, otherwise the
/// first suitable address of the host.
fn address(node: &Node, asked: Option<&str>, port: u16) -> Result<SocketAddr, Failure> {
    match asked.or(node.config.address.as_deref()) {
        Some(text) => with_port(text, port),
        None => Ok(SocketAddr::new(own_address(node.config.listen.ip())?, port)),
    }
}

/// Returns the address of this node in the cluster's directory.
fn known_address(admitted: &AdmissionReply, me: Uid) -> Option<SocketAddr> {
    admitted.directory.nodes.iter().find(|member| member.uid == me)?.address.parse().ok()
}

/// Returns the existing cluster with this name if this node's hub already has its log. This happens if an earlier call
/// was interrupted, or after a restore. Returns `None` if the hub has another log or does not know the node.
async fn again(node: &Node, ask: &hub::InitClusterRequest) -> Result<Option<AdmissionReply>, Failure> {
    let mut hub = socket::connect(node, "hub", None).await?;
    hub.ask::<WatchDirectory>(&WatchDirectoryRequest { known: None, epoch: String::new() }).await?;
    let watched = tokio::time::timeout(HUB_LIMIT, hub.next::<WatchDirectory>()).await;
    let Ok(Ok(Some(directory))) = watched.map(|reply| reply.map(|reply| reply.directory)) else { return Ok(None) };
    let own = node.identity.key.fingerprint().to_string();
    let is_this = |member: &hub::Member| member.uid == ask.node.uid && member.fingerprint == own;
    if directory.cluster.name != ask.cluster || !directory.nodes.iter().any(is_this) {
        return Ok(None);
    }
    let mut hub = socket::connect(node, "hub", None).await?;
    let request = RenewCertificateRequest { signing_request: ask.node.signing_request.clone() };
    let certificate = hub.call::<RenewCertificate>(&request, "init", HUB_LIMIT).await?.certificate;
    Ok(Some(AdmissionReply { certificate, directory }))
}

/// Parses an address. If it contains no port, the port of this node is added.
pub(crate) fn with_port(text: &str, port: u16) -> Result<SocketAddr, Failure> {
    let mut address = dial::parse(text)?;
    if text.parse::<SocketAddr>().is_err() {
        address.set_port(port);
    }
    if address.ip().is_unspecified() || address.port() == 0 {
        return Err(Failure::invalid(format!("{text:?} is not an address at which other nodes can reach this node")));
    }
    Ok(address)
}

/// Returns the address on which this node listens if it is a specific one, otherwise the first suitable address of the
/// host.
fn own_address(listen: IpAddr) -> Result<IpAddr, Failure> {
    if !listen.is_unspecified() {
        return Ok(listen);
    }
    let failed = |error| Failure::unavailable(format!("cannot read the host's addresses: {error}"));
    let is_up =
        |flags: InterfaceFlags| flags.contains(InterfaceFlags::IFF_UP) && !flags.contains(InterfaceFlags::IFF_LOOPBACK);
    let mut found = getifaddrs().map_err(failed)?.filter(|entry| is_up(entry.flags)).filter_map(|entry| {
        let address = entry.address?;
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
    });
    found.find(|ip| is_dialled(*ip)).ok_or_else(|| {
        Failure::precondition("the host has only loopback and link-local addresses: give an address with --address")
    })
}

fn is_dialled(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => !v4.is_loopback() && !v4.is_link_local() && !v4.is_unspecified(),
        IpAddr::V6(v6) => !v6.is_loopback() && !v6.is_unicast_link_local() && !v6.is_unspecified(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_a_port_gets_the_listening_port() {
        assert_eq!(with_port("10.0.0.1", 7).expect("good").to_string(), "10.0.0.1:7");
        assert_eq!(with_port("10.0.0.1:8", 7).expect("good").to_string(), "10.0.0.1:8");
        for bad in ["0.0.0.0", "::", "10.0.0.1:0", "n1"] {
            assert_eq!(with_port(bad, 7).expect_err(bad).code, Code::InvalidArgument);
        }
        assert!(is_dialled([10, 0, 0, 1].into()));
        assert!(!is_dialled([127, 0, 0, 1].into()) && !is_dialled([169, 254, 0, 1].into()));
        assert!(!is_dialled(IpAddr::V6("fe80::1".parse().expect("an address"))));
    }
}
