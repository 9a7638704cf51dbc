//! Connects to a member at its address.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use acp_base::{Code, Failure, Name};
use acp_io_daemon::Tasks;
use acp_io_node_link::{Class, Link, LinkError, Socket};
use acp_wire_api::{
    cluster::{Get, GetRequest},
    hub,
};
use acp_wire_model::Kind;
use tokio_rustls::client::TlsStream;

use crate::{
    config::PORT_DEFAULT,
    limits::{PAUSE_MAX, SOCKET_LIMIT},
    member::Member,
    node::Node,
};

/// Reason why a member could not be reached.
#[derive(Clone, Debug)]
pub(crate) struct DialError {
    pub(crate) failure: Failure,
    /// Whether there was no answer at all, so that another route to the node may work. False if the member has rejected
    /// the connection.
    pub(crate) is_away: bool,
    /// Whether the member has answered that this node was removed.
    pub(crate) is_removed: bool,
}

impl DialError {
    /// Converts the error of a link, and adds the address of the member.
    pub(crate) fn of(error: LinkError, to: &hub::Member) -> Self {
        let is_away = matches!(
            error,
            LinkError::Unreachable(_) | LinkError::TimedOut(_) | LinkError::Closed | LinkError::Handshake(_)
        );
        let is_removed = matches!(error, LinkError::Unwelcome(acp_io_node_link::CertificateRejection::Removed));
        let mut failure = error.failure(&format!("{} at {}", to.name, to.address));
        if is_away {
            // Nothing was executed, and the caller's deadline has not expired.
            failure.code = Code::Unavailable;
        }
        Self { failure, is_away, is_removed }
    }
}

/// Returns the name of a connection class.
pub(crate) const fn word(class: Class) -> &'static str {
    match class {
        Class::Control => "control",
        Class::Calls => "calls",
        Class::Reverse => "reverse",
        Class::Bulk => "bulk",
        Class::Renewal => "renewal",
        Class::Join => "join",
    }
}

/// Opens a connection to a member.
pub(crate) async fn stream(member: &Member, to: &hub::Member, class: Class) -> Result<TlsStream<Socket>, DialError> {
    let address = to.address.parse::<SocketAddr>().map_err(|error| DialError {
        failure: Failure::internal(format!("node {}: {:?} is not a valid address: {error}", to.name, to.address)),
        is_away: false,
        is_removed: false,
    })?;
    metrics::counter!("acp_agent_dials_total", "class" => word(class)).increment(1);
    member.dialer.dial(address, to.uid, class).await.map_err(|error| DialError::of(error, to))
}

/// Opens a connection for much data. That for disks and guests uses the migration network, if both nodes are in one.
pub(crate) async fn bulk(
    node: &Node,
    member: &Member,
    to: &hub::Member,
    service: &str,
) -> Result<TlsStream<Socket>, Failure> {
    let is_migration =
        matches!(service, "hypervisor" | "storage") && migration_address(node, &node.name()).await?.is_some();
    let other = if is_migration { migration_address(node, &to.name).await? } else { None };
    let Some(other) = other else { return Ok(stream(member, to, Class::Bulk).await?) };
    let address = SocketAddr::new(other, parse(&to.address)?.port()).to_string();
    stream(member, &hub::Member { address, ..to.clone() }, Class::Bulk).await.map_err(|error| {
        let name = &to.name;
        let advice = format!(
            "that is its migration address; check the network, or run: acpctl node set {name} --unset migration-address"
        );
        Failure { message: format!("{}; {advice}", error.failure.message), ..error.failure }
    })
}

/// While the cluster service does not answer, returns its last answer, so that running transfers do not depend on it.
async fn migration_address(node: &Node, of: &Name) -> Result<Option<IpAddr>, Failure> {
    let cluster = node.context.client.own("cluster").deadline(SOCKET_LIMIT);
    let found = cluster.call::<Get>(GetRequest::named(Kind::Node, of)).await;
    let mut known = node.migration_addresses.lock();
    match found {
        Ok(found) => {
            let address = found.object.spec["migration_address"].as_str().and_then(|text| text.parse().ok());
            known.insert(of.clone(), address);
            Ok(address)
        }
        Err(failure) if failure.code == Code::NotFound => Ok(None),
        Err(failure) => known.get(of).copied().ok_or_else(|| failure.context("cannot look up the migration network")),
    }
}

/// Opens a link to a member, on which this node can open streams.
pub(crate) async fn link(member: &Member, to: &hub::Member, class: Class, tasks: &Tasks) -> Result<Link, DialError> {
    let stream = stream(member, to, class).await?;
    let link = Link::over(stream, tasks).await.map_err(|error| DialError::of(error, to))?;
    tracing::info!(node = %to.name, address = to.address, class = word(class), "link opened");
    Ok(link)
}

/// Parses an address in the form `IP` or `IP:PORT`.
pub(crate) fn parse(text: &str) -> Result<SocketAddr, Failure> {
    let bare = |text: &str| text.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    text.parse::<SocketAddr>().ok().or_else(|| bare(text).map(|ip| SocketAddr::new(ip, PORT_DEFAULT))).ok_or_else(
        || {
            Failure::invalid(format!(
                "{text:?} is not a valid address: give IP or IP:PORT, for example 10.0.0.1:{PORT_DEFAULT}"
            ))
        },
    )
}

/// Sleeps for this time, with 25% jitter, so that nodes that have lost the same peer do not reconnect at the same
/// moment.
pub(crate) async fn pause(length: Duration) {
    let chance = acp_io_daemon::new_uid().as_u128() & 0xff;
    let share = u32::try_from(chance).unwrap_or(0);
    tokio::time::sleep(length * 3 / 4 + length / 512 * share).await;
}

/// Returns the next, longer pause.
pub(crate) fn longer(pause: Duration) -> Duration {
    (pause * 2).min(PAUSE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_a_port_whether_or_not_it_is_given() {
        for (text, address) in [
            ("10.0.0.1", "10.0.0.1:9932"),
            ("10.0.0.1:1", "10.0.0.1:1"),
            ("fe80::1", "[fe80::1]:9932"),
            ("[fe80::1]", "[fe80::1]:9932"),
            ("[fe80::1]:7", "[fe80::1]:7"),
        ] {
            assert_eq!(parse(text).expect(text).to_string(), address);
        }
        for bad in ["", "n1", "10.0.0.1:", "10.0.0:1", "10.0.0.1:99999"] {
            assert_eq!(parse(bad).expect_err(bad).code, Code::InvalidArgument);
        }
    }
}
