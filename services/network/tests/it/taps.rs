//! Tests of creating, attaching and counting taps.

use acp_base::{Code, Uid};
use acp_core_network::{Alias, bridge_link, tap_link};
use acp_dev_wait::{seen, wait_for_async};
use acp_io_netlink::{Kind as LinkKind, Link};
use acp_wire_model::{
    Kind, Object,
    network::{NetworkStats, TapStatus},
    object::Facet,
};
use serde_json::{Value, json};

use crate::harness::{LIMIT, Node, on_node};

const SYSTEM: Uid = Uid::from_u128(0x77);
const MAC: &str = "52:54:00:00:00:09";

/// Returns the spec of a system with one network interface.
fn spec(pinned_to: &str) -> Value {
    let nics = json!({ "lan": { "slot": 1, "network": "lan", "mac": MAC, "address": "10.77.0.9" } });
    json!({ "node": pinned_to, "cpus": 1, "memory_bytes": 67_108_864, "nics": nics })
}

pub(crate) fn declare(node: &Node) {
    node.cluster.declare_as(SYSTEM, Kind::System, "demo", spec("test"));
}

async fn network(node: &Node) -> u32 {
    node.create("lan", "10.77.0.1/24").await.expect("it comes up");
    node.link(&bridge_link(node.uid("lan"))).await.expect("it is there").index
}

/// Waits until taps of the network are reported, and returns them.
async fn wait_tap(node: &Node) -> Vec<TapStatus> {
    let taps = || node.status(node.uid("lan")).map(|status| status.taps).unwrap_or_default();
    wait_for_async("a tap", LIMIT, async || seen(taps(), |taps| !taps.is_empty())).await.expect("it is reported")
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn tap_is_attached_reports_stats_and_is_removed_on_close() {
    on_node(|node| async move {
        let bridge = network(&node).await;
        declare(&node);
        let (reply, tap) = node.open_tap(SYSTEM, "lan").await.expect("a tap");
        assert_eq!((Some(&reply.link), reply.mac.as_str(), reply.mtu), (tap_link(SYSTEM, 0).as_ref(), MAC, 1500));
        let link = node.link(&reply.link).await.expect("it is there");
        assert_eq!((link.kind, link.master, link.up), (LinkKind::Tap, Some(bridge), true));
        assert_eq!(link.alias, Some(Alias(SYSTEM).to_string()));
        let taps = wait_tap(&node).await;
        assert_eq!((taps[0].system.as_str(), taps[0].nic.as_str()), ("demo", "lan"));
        let mut frame = [0xff; 70];
        frame[..10].fill(0);
        frame[16..22].copy_from_slice(&[0x52, 0x54, 0, 0, 0, 9]);
        assert_eq!(rustix::io::write(&tap, &frame).expect("the tap takes a frame"), frame.len());
        let is_counted = |stats: &NetworkStats| stats.links[0].rx_packets > 0;
        let look = async || seen(node.stats(SYSTEM), |stats| stats.as_ref().is_some_and(is_counted));
        let counted = wait_for_async("the frame", LIMIT, look).await.expect("it is counted");
        assert_eq!(counted.expect("it is reported").links[0].link, reply.link);
        drop(tap);
        let gone = async || seen((node.link(&reply.link).await, node.stats(SYSTEM)), |left| *left == (None, None));
        wait_for_async("the end of the tap", LIMIT, gone).await.expect("it went with its descriptor");
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn opening_a_tap_waits_until_its_previous_holder_closes_it() {
    on_node(|node| async move {
        network(&node).await;
        declare(&node);
        let (_reply, first) = node.open_tap(SYSTEM, "lan").await.expect("a tap");
        let release = async {
            assert_eq!(wait_tap(&node).await.len(), 1);
            drop(first);
        };
        let (second, ()) = tokio::join!(node.open_tap(SYSTEM, "lan"), release);
        second.expect("the first let go of it");
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn opening_a_tap_waits_for_the_system_spec() {
    on_node(|node| async move {
        network(&node).await;
        let (opened, ()) = tokio::join!(node.open_tap(SYSTEM, "lan"), async { declare(&node) });
        let (reply, _tap) = opened.expect("it is waited for");
        assert!(node.link(&reply.link).await.is_some_and(|link| link.master.is_some()));
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn taps_survive_a_restart_and_reattach_to_a_recreated_bridge() {
    on_node(|mut node| async move {
        network(&node).await;
        declare(&node);
        let (reply, _tap) = node.open_tap(SYSTEM, "lan").await.expect("a tap");
        let before = node.link(&reply.link).await.expect("it is there");
        node.stop().await;
        let stopped = node.link(&reply.link).await.expect("it is there");
        assert_eq!((stopped.index, stopped.master, stopped.up), (before.index, before.master, true));
        node.start();
        let name = bridge_link(node.uid("lan"));
        crate::harness::ip(&["link", "delete", &name]);
        let links = async || node.link(&name).await.map(|bridge| bridge.index).zip(node.link(&reply.link).await);
        let is_attached = |(bridge, tap): &(u32, Link)| tap.master == Some(*bridge) && tap.index == before.index;
        let look = async || seen(links().await, |links| links.as_ref().is_some_and(is_attached));
        wait_for_async("the tap and the new bridge", LIMIT, look).await.expect("it is attached again");
    });
}

/// Reports the state of the declared system.
fn report(node: &Node, state: &str) {
    let data = json!({ "state": state, "intent": "on", "node": "test", "since_ms": 1 });
    node.cluster.publish_as("hypervisor@test", (Kind::System, "demo", SYSTEM), Facet::Status, data);
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn externally_removed_tap_is_reported_while_its_system_runs() {
    on_node(|node| async move {
        network(&node).await;
        declare(&node);
        let (reply, tap) = node.open_tap(SYSTEM, "lan").await.expect("a tap");
        report(&node, "running");
        wait_tap(&node).await;
        crate::harness::ip(&["link", "delete", &reply.link]);
        let reason = || node.status(node.uid("lan")).map(|status| status.reason).unwrap_or_default();
        let is_told = |reason: &String| reason.contains(&reply.link) && reason.contains("system demo");
        wait_for_async("word of the lost tap", LIMIT, async || seen(reason(), is_told)).await.expect("it is told");
        drop(tap);
        report(&node, "stopped");
        node.wait_up(node.uid("lan")).await;
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn tap_is_refused_without_a_matching_spec() {
    on_node(|node| async move {
        let unknown = node.open_tap(SYSTEM, "lan").await.expect_err("there is no such system");
        assert_eq!(unknown.code, Code::NotFound);
        // The database rejects a system without its network, and sends no systems of other nodes.
        let inject = |pinned_to: &str| {
            let (kind, name, spec) = (Kind::System, "demo".to_owned(), spec(pinned_to));
            node.cluster.inject(Object {
                kind,
                name,
                uid: SYSTEM,
                version: 1,
                spec,
                runtime: Default::default(),
                slots: Vec::new(),
            });
        };
        inject("test");
        let lost = node.open_tap(SYSTEM, "lan").await.expect_err("there is no such network");
        assert!(lost.message.contains("the network of interface lan"), "{lost}");
        network(&node).await;
        let beyond = node.open_tap(SYSTEM, "dmz").await.expect_err("it has one NIC");
        assert!(beyond.message.contains("has no network interface dmz"), "{beyond}");
        inject("elsewhere");
        // The daemon receives the declaration a moment later.
        let code = async || node.open_tap(SYSTEM, "lan").await.err().map(|failure| failure.code);
        let is_refused = |code: &Option<Code>| *code == Some(Code::FailedPrecondition);
        wait_for_async("the system to be elsewhere", LIMIT, async || seen(code().await, is_refused))
            .await
            .expect("refused");
        assert!(node.links().await.iter().all(|link| link.kind != LinkKind::Tap));
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn a_foreign_link_with_the_name_of_a_tap_is_left_alone() {
    on_node(|node| async move {
        network(&node).await;
        declare(&node);
        let name = tap_link(SYSTEM, 0).expect("it has few NICs");
        crate::harness::ip(&["tuntap", "add", "dev", &name, "mode", "tap"]);
        let before = node.link(&name).await.expect("it is there").index;
        let obstacle = node.open_tap(SYSTEM, "lan").await.expect_err("the name is taken");
        assert!(obstacle.message.contains("ACP did not create it"), "{obstacle}");
        let after = node.link(&name).await.expect("it is there");
        assert_eq!((after.index, after.alias, after.master), (before, None, None));
    });
}
