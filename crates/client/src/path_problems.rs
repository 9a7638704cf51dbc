//! Describes the problems of the network path between two nodes.

use std::time::Duration;

use acp_wire_api::{
    cluster::{DatagramRoute, DomainPeer},
    hub::RingStateKind,
};

/// Loss of echoes from which a path has a problem, in permille. Failure detection and replication tolerate this loss,
/// but calls become slow.
const LOSS_MAX: u32 = 20;

/// Clock difference that counts as a problem, in milliseconds. With a larger difference, the logs of two nodes can no
/// longer be compared.
const OFFSET_MAX: i64 = 500;

/// Round-trip time that counts as a problem, in microseconds: one tenth of the time that failure detection waits for an
/// answer.
const ROUND_TRIP_MAX: u64 = 13_000;

/// Silence of another domain that counts as a problem. Relays report its nodes every 2 s.
const SILENCE_MAX: Duration = Duration::from_secs(7);

/// Describes the worst problem of the path to a node. `needed` is the maximum size of datagram packets.
pub fn path_problem(peer: &DomainPeer, needed: Option<u32>) -> Option<String> {
    if peer.route == DatagramRoute::Relay {
        return inter_domain_problem(peer);
    }
    let offset = peer.clock_offset_ms.unwrap_or(0);
    if peer.round_trip_us.is_none() {
        return Some("no reply to a ping yet".to_owned());
    }
    if peer.unicast_loss_permille.is_some_and(|loss| loss >= 1_000) {
        return Some("unreachable: no reply to pings".to_owned());
    }
    if peer.ring == Some(RingStateKind::Down) {
        return Some("failure detection considers the node dead".to_owned());
    }
    if let Some(loss) = peer.unicast_loss_permille.filter(|loss| *loss > LOSS_MAX) {
        return Some(format!("{}.{} % of the pings are lost", loss / 10, loss % 10));
    }
    if let Some((mtu, needed)) = peer.mtu_bytes.zip(needed).filter(|(mtu, needed)| mtu < needed) {
        return Some(format!("the path only transmits packets of up to {mtu} bytes, but datagrams need {needed}"));
    }
    if peer.is_multicast_received != peer.receives_multicast {
        let ways = if peer.is_multicast_received { "only from that node" } else { "only to that node" };
        return Some(format!("multicast works in one direction: {ways}"));
    }
    if peer.route == DatagramRoute::Unicast {
        return Some("multicast does not work; the node receives unicast copies".to_owned());
    }
    if offset.abs() > OFFSET_MAX {
        return Some(format!("its clock is {} ms {}", offset.abs(), if offset > 0 { "ahead" } else { "behind" }));
    }
    peer.round_trip_us
        .filter(|trip| *trip > ROUND_TRIP_MAX)
        .map(|trip| format!("the round-trip time is {} ms", trip / 1_000))
}

/// Describes the problem of the path to a node in another domain, whose status arrives through relays.
fn inter_domain_problem(peer: &DomainPeer) -> Option<String> {
    let silence = Duration::from_millis(peer.silent_for_ms.unwrap_or(u64::MAX));
    match &peer.via {
        None => Some("no relay has reported it yet".to_owned()),
        Some(via) if silence > SILENCE_MAX => {
            Some(format!("its domain is not reachable: relay {via} last reported it {} s ago", silence.as_secs()))
        }
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer() -> DomainPeer {
        DomainPeer {
            node: "n2".parse().expect("a name"),
            domain: None,
            via: None,
            address: String::new(),
            route: DatagramRoute::Multicast,
            route_age_ms: 1,
            receives_multicast: true,
            is_multicast_received: true,
            multicast_loss_permille: Some(0),
            unicast_loss_permille: Some(0),
            round_trip_us: Some(300),
            clock_offset_ms: Some(-3),
            mtu_bytes: Some(1_428),
            silent_for_ms: Some(10),
            is_synced: true,
            slots: 3,
            ring: Some(RingStateKind::Alive),
        }
    }

    #[test]
    fn each_path_problem_is_described_and_a_healthy_path_has_none() {
        assert_eq!(path_problem(&peer(), Some(1_428)), None);
        let abroad = |via: Option<&str>, silent_for_ms| DomainPeer {
            route: DatagramRoute::Relay,
            domain: Some("west".to_owned()),
            via: via.map(|via| via.parse().expect("a name")),
            silent_for_ms,
            round_trip_us: None,
            ..peer()
        };
        assert_eq!(path_problem(&abroad(Some("n4"), Some(2_000)), Some(1_428)), None);
        let cases = [
            (abroad(None, None), "no relay"),
            (abroad(Some("n4"), Some(9_000)), "relay n4 last reported it 9 s ago"),
            (DomainPeer { unicast_loss_permille: Some(1_000), ..peer() }, "unreachable"),
            (DomainPeer { unicast_loss_permille: None, round_trip_us: None, ..peer() }, "yet"),
            (DomainPeer { unicast_loss_permille: Some(105), ..peer() }, "10.5 %"),
            (DomainPeer { ring: Some(RingStateKind::Down), ..peer() }, "dead"),
            (DomainPeer { receives_multicast: false, ..peer() }, "one direction: only from that node"),
            (DomainPeer { is_multicast_received: false, ..peer() }, "one direction: only to that node"),
            (DomainPeer { mtu_bytes: Some(1_260), ..peer() }, "packets of up to 1260 bytes, but datagrams need 1428"),
            (
                DomainPeer {
                    route: DatagramRoute::Unicast,
                    is_multicast_received: false,
                    receives_multicast: false,
                    ..peer()
                },
                "copies",
            ),
            (DomainPeer { clock_offset_ms: Some(-86_400_000), ..peer() }, "behind"),
            (DomainPeer { round_trip_us: Some(90_000), ..peer() }, "90 ms"),
        ];
        for (peer, expected) in cases {
            let found = path_problem(&peer, Some(1_428)).expect("a problem");
            assert!(found.contains(expected), "{found:?} does not say {expected:?}");
        }
    }
}
