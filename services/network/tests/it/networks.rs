//! Tests of creating, repairing and deleting networks.

use std::net::Ipv4Addr;

use acp_base::Uid;
use acp_core_network::{Alias, bridge_link};
use acp_dev_wait::{seen, wait_for_async};
use acp_io_netlink::{Kind as LinkKind, Link};
use acp_wire_model::{
    Kind,
    network::{NetworkState, NetworkStats, NetworkStatus},
    unit::UnitState,
};
use serde_json::json;

use crate::{
    harness::{LIMIT, Node, ip, on_node, read},
    peers::UnitView,
};

const UID: Uid = Uid::from_u128(0x42);

/// Waits until a link exists and fulfils a condition.
async fn wait_link(node: &Node, name: &str, is_wanted: impl Fn(&Link) -> bool) {
    let look = async || seen(node.link(name).await, |link| link.as_ref().is_some_and(&is_wanted));
    wait_for_async("the link", LIMIT, look).await.expect("it is put right");
}

/// Waits until the state of a network fulfils a condition, and returns it.
async fn wait_status(
    node: &Node,
    uid: Uid,
    is_wanted: impl Fn(&Option<NetworkStatus>) -> bool,
) -> Option<NetworkStatus> {
    wait_for_async("the network's state", LIMIT, async || seen(node.status(uid), &is_wanted))
        .await
        .expect("it is reported")
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn a_network_comes_up() {
    on_node(|node| async move {
        node.create("lan", "10.77.0.1/24").await.expect("it comes up");
        let uid = node.uid("lan");
        let bridge = node.link(&bridge_link(uid)).await.expect("its bridge is there");
        assert_eq!((bridge.kind, bridge.up), (LinkKind::Bridge, true));
        assert_eq!(bridge.alias, Some(Alias(uid).to_string()));
        assert_eq!(bridge.addresses, [(Ipv4Addr::new(10, 77, 0, 1), 24)]);
        assert_eq!(read("/proc/sys/net/ipv4/ip_forward"), "1");
        assert_eq!(read(format!("/proc/sys/net/ipv6/conf/{}/disable_ipv6", bridge.name)), "1");
        node.wait_up(uid).await;
        let status = node.status(uid).expect("it is reported");
        assert_eq!((status.link, status.reason.as_str()), (bridge.name.clone(), ""));
        let unit = node.framework.unit(uid).expect("its DHCP server was asked for");
        assert!(unit.arguments.contains(&format!("--interface={}", bridge.name)), "{unit:?}");
        let is_counted = |stats: &NetworkStats| stats.links[0].link == bridge.name;
        let look = async || seen(node.stats(uid), |stats| stats.as_ref().is_some_and(is_counted));
        wait_for_async("the network's counters", LIMIT, look).await.expect("they are reported");
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn daemon_restart_changes_nothing() {
    on_node(|mut node| async move {
        node.create("lan", "10.77.0.1/24").await.expect("it comes up");
        let uid = node.uid("lan");
        node.wait_up(uid).await;
        node.stop().await;
        let before = node.links().await.into_iter().map(|link| (link.index, link.name, link.alias)).collect::<Vec<_>>();
        let changes = node.changes();
        assert!(changes.len() >= 2, "{changes:?}");
        node.cluster.forget_reports();
        node.start();
        node.wait_up(uid).await;
        let after = node.links().await.into_iter().map(|link| (link.index, link.name, link.alias)).collect::<Vec<_>>();
        assert_eq!(before, after);
        assert_eq!(node.changes(), changes);
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn externally_deleted_bridge_is_recreated() {
    on_node(|node| async move {
        node.create("lan", "10.77.0.1/24").await.expect("it comes up");
        let name = bridge_link(node.uid("lan"));
        let first = node.link(&name).await.expect("it is there").index;
        ip(&["link", "delete", &name]);
        let is_whole =
            |link: &Link| link.index != first && link.up && link.addresses.len() == 1 && link.alias.is_some();
        wait_link(&node, &name, is_whole).await;
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn externally_changed_address_is_restored() {
    on_node(|node| async move {
        node.create("lan", "10.77.0.1/24").await.expect("it comes up");
        let name = bridge_link(node.uid("lan"));
        ip(&["address", "flush", "dev", &name]);
        ip(&["address", "add", "10.99.0.1/24", "dev", &name]);
        ip(&["link", "set", &name, "down"]);
        wait_link(&node, &name, |link| link.up && link.addresses == [(Ipv4Addr::new(10, 77, 0, 1), 24)]).await;
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn foreign_link_with_the_bridge_name_is_reported_and_left_alone() {
    on_node(|node| async move {
        let name = bridge_link(UID);
        ip(&["link", "add", &name, "type", "bridge"]);
        let before = node.link(&name).await;
        node.cluster.declare_as(UID, Kind::Network, "lan", json!({ "address": "10.77.0.1/24" }));
        let status = wait_status(&node, UID, Option::is_some).await.expect("it is reported");
        assert_eq!(status.state, NetworkState::Degraded);
        assert!(status.reason.contains(&format!("ip link delete {name}")), "{}", status.reason);
        assert_eq!(
            node.link(&name).await.map(|link| (link.index, link.alias, link.up)),
            before.map(|link| (link.index, None, false))
        );
        ip(&["link", "delete", &name]);
        node.wait_up(UID).await;
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn overlapping_subnet_is_rejected() {
    on_node(|node| async move {
        ip(&["link", "add", "uplink", "type", "bridge"]);
        ip(&["address", "add", "10.77.3.4/16", "dev", "uplink"]);
        let reason = node.create("lan", "10.77.0.1/24").await.expect_err("it overlaps");
        assert!(reason.contains("10.77.0.1/24 overlaps 10.77.3.4/16 of link uplink"), "{reason}");
        assert_eq!(
            (node.link(&bridge_link(node.uid("lan"))).await, node.framework.unit(node.uid("lan"))),
            (None, None)
        );
        node.create("first", "10.78.0.1/24").await.expect("it comes up");
        let reason = node.create("second", "10.78.0.129/25").await.expect_err("it overlaps");
        assert!(reason.contains("overlaps 10.78.0.1/24 of network first"), "{reason}");
        node.delete("first").await;
        node.wait_up(node.uid("second")).await;
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn uplink_mtu_and_route_changes_are_tracked() {
    on_node(|node| async move {
        node.create("lan", "10.77.0.1/24").await.expect("it comes up");
        let uid = node.uid("lan");
        ip(&["link", "add", "uplink", "type", "bridge"]);
        ip(&["link", "set", "uplink", "mtu", "1400", "up"]);
        ip(&["address", "add", "192.0.2.2/24", "dev", "uplink"]);
        ip(&["route", "add", "default", "via", "192.0.2.1"]);
        let mtu = "--dhcp-option=option:mtu,1400".to_owned();
        let is_told = |unit: &Option<UnitView>| unit.as_ref().is_some_and(|unit| unit.arguments.contains(&mtu));
        let look = async || seen(node.framework.unit(uid), is_told);
        wait_for_async("a DHCP server that tells the MTU", LIMIT, look).await.expect("it is replaced");
        ip(&["route", "add", "10.77.0.0/16", "via", "192.0.2.1"]);
        let is_crossed =
            |status: &NetworkStatus| status.reason.contains("this node reaches 10.77.0.0/16 by link uplink");
        wait_status(&node, uid, |status| status.as_ref().is_some_and(is_crossed)).await;
        ip(&["route", "delete", "10.77.0.0/16"]);
        node.wait_up(uid).await;
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn changed_network_reports_its_version_once_the_spec_is_applied() {
    on_node(|node| async move {
        node.create("lan", "10.77.0.1/24").await.expect("it comes up");
        let uid = node.uid("lan");
        let version = node.cluster.declare(Kind::Network, "lan", json!({ "address": "10.79.0.1/24" })).version;
        wait_status(&node, uid, |status| status.as_ref().is_some_and(|status| status.observed == version)).await;
        let bridge = node.link(&bridge_link(uid)).await.expect("its bridge is there");
        assert_eq!(bridge.addresses, [(Ipv4Addr::new(10, 79, 0, 1), 24)]);
        let unit = node.framework.unit(uid).expect("it has a DHCP server");
        assert!(unit.arguments.iter().any(|argument| argument.contains("10.79.0.")), "{unit:?}");
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn deleting_leaves_nothing() {
    on_node(|node| async move {
        node.create("lan", "10.77.0.1/24").await.expect("it comes up");
        node.create("inner", "10.78.0.1/24").await.expect("it comes up");
        let inner = node.uid("inner");
        node.delete("lan").await;
        assert!(node.link(&bridge_link(inner)).await.is_some() && node.framework.unit(inner).is_some());
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn a_dhcp_server_that_fails_degrades_its_network() {
    on_node(|node| async move {
        node.create("lan", "10.77.0.1/24").await.expect("it comes up");
        let uid = node.uid("lan");
        node.framework.lose_units();
        let unit = async || seen(node.framework.unit(uid), Option::is_some);
        wait_for_async("the DHCP server", LIMIT, unit).await.expect("it is asked for again");
        node.framework.keep_in(UnitState::Backoff);
        let degraded = |status: &Option<NetworkStatus>| {
            status.as_ref().is_some_and(|status| status.state == NetworkState::Degraded)
        };
        let status = wait_status(&node, uid, degraded).await.expect("it is reported");
        assert_eq!(status.reason, "DHCP: its unit is backoff");
        node.framework.keep_in(UnitState::Ready);
        node.wait_up(uid).await;
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn units_and_bridges_of_networks_deleted_during_downtime_are_removed() {
    on_node(|mut node| async move {
        node.create("lan", "10.77.0.1/24").await.expect("it comes up");
        let uid = node.uid("lan");
        node.stop().await;
        node.cluster.delete(Kind::Network, "lan");
        node.start();
        let left = async || (node.framework.unit(uid), node.link(&bridge_link(uid)).await);
        let gone = async || seen(left().await, |left| *left == (None, None));
        wait_for_async("the end of unit and bridge", LIMIT, gone).await.expect("they are removed");
    });
}
