//! Tests of networks with a connection to the outside: a link, a VLAN, or the tunnel to other nodes.

use std::{
    fs,
    process::{Child, Command, Stdio},
};

use acp_base::Uid;
use acp_core_network::{TUNNEL_LINK, bridge_link, overlay_link, patch_links, vlan_link};
use acp_dev_wait::{seen, wait_for, wait_for_async};
use acp_io_netlink::Link;
use acp_wire_model::{
    Kind,
    network::{NetworkStatus, UplinkState},
    object::Facet,
};
use serde_json::{Value, json};

use crate::{
    harness::{LIMIT, Node, ip, on_node, run},
    peers::{FakeAgent, HERE},
};

const WIRE: Uid = Uid::from_u128(0x51);
const DMZ: Uid = Uid::from_u128(0x52);
const SPAN: Uid = Uid::from_u128(0x53);
/// Key of a node that does not exist.
const KEY: &str = "sdFLwsQkobbZj3DFeyRGdwg/XzeGBsUeGtV5AqdbT1w=";

/// Declares a network and waits until it is applied.
async fn declare(node: &Node, uid: Uid, name: &str, spec: Value) -> NetworkStatus {
    let version = node.cluster.declare_as(uid, Kind::Network, name, spec).version;
    let is_done = |status: &Option<NetworkStatus>| status.as_ref().is_some_and(|status| status.observed == version);
    let status = wait_for_async("the network to be done", LIMIT, async || seen(node.status(uid), is_done)).await;
    status.expect("it says so").expect("it is there")
}

/// Returns whether the kernel supports links of this kind.
fn has(kind: &str) -> bool {
    let made = Command::new("ip").args(["link", "add", "probe", "type", kind]).stderr(Stdio::null()).status();
    let is_made = made.expect("iproute2 is installed").success();
    if is_made {
        ip(&["link", "delete", "probe"]);
    }
    is_made
}

/// A separate network namespace.
pub(crate) struct Space(pub(crate) Child);

impl Space {
    pub(crate) fn new() -> Self {
        let child = Command::new("unshare").args(["--net", "sh", "-c", "ip link set lo up; exec sleep 600"]).spawn();
        let space = Self(child.expect("util-linux is installed"));
        let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/net")).expect("it runs");
        let own = namespace("thread-self");
        let look = || seen(namespace(&space.0.id().to_string()), |its| *its != own);
        wait_for("the other namespace", LIMIT, look).expect("it is made");
        space
    }

    pub(crate) fn run(&self, line: &str) -> bool {
        let (pid, words) = (self.0.id().to_string(), line.split(' '));
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &pid]).args(words).stdout(Stdio::null()).stderr(Stdio::null());
        command.status().expect("util-linux is installed").success()
    }

    /// Creates a pair of links between this namespace and the other one.
    pub(crate) fn cable(&self, here: &str, there: &str) {
        ip(&["link", "add", here, "type", "veth", "peer", "name", there, "netns", &self.0.id().to_string()]);
        assert!(self.run(&format!("ip link set {there} up")));
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

async fn wait_reached(from: &Space, address: &str) {
    let ping = format!("busybox ping -c 1 -W 1 {address}");
    let look = async || seen(from.run(&ping), |is_reached| *is_reached);
    wait_for_async(&format!("an answer of {address}"), LIMIT, look).await.expect("it answers");
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn uplink_is_attached_to_the_bridge_and_released() {
    on_node(|node| async move {
        ip(&["link", "add", "eth7", "type", "veth", "peer", "name", "port7"]);
        ip(&["link", "set", "port7", "up"]);
        let status = declare(&node, WIRE, "wire", json!({ "uplink": "eth7" })).await;
        assert_eq!((status.uplink, status.reason.as_str()), (Some(UplinkState::Attached), ""));
        let bridge = node.link(&bridge_link(WIRE)).await.expect("its bridge is there");
        let link = node.link("eth7").await.expect("it is there");
        assert_eq!((link.master, link.up), (Some(bridge.index), true));
        for (cable, said) in [("down", "eth7 has no carrier"), ("up", "")] {
            ip(&["link", "set", "port7", cable]);
            let is_said = |status: &Option<NetworkStatus>| {
                status.as_ref().is_some_and(|it| it.reason.is_empty() == said.is_empty() && it.reason.starts_with(said))
            };
            let look = async || seen(node.status(WIRE), is_said);
            wait_for_async(&format!("what a cable means that is {cable}"), LIMIT, look).await.expect("it is said");
        }
        let status = declare(&node, DMZ, "other", json!({ "uplink": "eth7" })).await;
        assert!(status.reason.contains(&format!("eth7 is already a port of {}", bridge.name)), "{status:?}");
        node.delete("wire").await;
        let look = async || seen(node.status(DMZ), |status| status.as_ref().is_some_and(|it| it.reason.is_empty()));
        wait_for_async("the link to be the other network's", LIMIT, look).await.expect("it is free");
        node.delete("other").await;
        assert_eq!(node.link("eth7").await.map(|link| link.master), Some(None));
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn network_addresses_are_removed_while_an_uplink_is_attached() {
    on_node(|node| async move {
        ip(&["link", "add", "eth7", "type", "veth", "peer", "name", "port7"]);
        ip(&["link", "set", "port7", "up"]);
        let served = json!({ "address": "10.77.0.1/24", "address6": "fd00:77::1/64" });
        for (spec, is_wire) in [(&served, false), (&json!({ "uplink": "eth7" }), true), (&served, false)] {
            let status = declare(&node, WIRE, "lan", spec.clone()).await;
            assert_eq!(status.reason, "", "{spec}");
            let bridge = node.link(&bridge_link(WIRE)).await.expect("it is there");
            let link = node.link("eth7").await.expect("it is there");
            let count = |link: &Link| (link.addresses.len(), link.addresses6.len());
            assert_eq!((count(&bridge), count(&link)), (if is_wire { (0, 0) } else { (1, 1) }, (0, 0)), "{spec}");
            assert_eq!(link.master == Some(bridge.index), is_wire, "{spec}");
        }
        node.delete("lan").await;
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn renamed_node_keeps_its_uplinks() {
    on_node(|node| async move {
        ip(&["link", "add", "eth7", "type", "veth", "peer", "name", "port7"]);
        ip(&["link", "set", "port7", "up"]);
        for name in ["test", "west"] {
            node.cluster.rename(Kind::Node, "test", name);
            let at = json!({ "uplink": "eth6", "at": { name: { "uplink": "eth7" } } });
            let status = declare(&node, WIRE, "wire", at).await;
            assert_eq!((status.uplink, status.reason.as_str()), (Some(UplinkState::Attached), ""));
        }
        node.delete("wire").await;
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn a_bridge_of_the_host_stays_as_it_is() {
    on_node(|node| async move {
        ip(&["link", "add", "br0", "type", "bridge"]);
        ip(&["address", "add", "192.0.2.1/24", "dev", "br0"]);
        // The address of the bridge is that of its port, and almost any other address is lower.
        ip(&["link", "add", "eth9", "address", "f2:00:00:00:00:07", "type", "veth", "peer", "name", "site"]);
        ip(&["link", "set", "eth9", "master", "br0"]);
        ip(&["link", "set", "br0", "up"]);
        let before = node.link("br0").await.expect("it is there");
        let at = json!({ "uplink": "eth7", "at": { "test": { "uplink": "br0" } }, "mtu": 1400 });
        let status = declare(&node, WIRE, "wire", at).await;
        assert_eq!((status.uplink, status.reason.as_str()), (Some(UplinkState::Attached), ""));
        let guest = Space::new();
        guest.cable("guest", "eth0");
        ip(&["link", "set", "guest", "master", &bridge_link(WIRE), "up"]);
        assert!(guest.run("ip address add 192.0.2.2/24 dev eth0"));
        wait_reached(&guest, "192.0.2.1").await;
        assert_eq!(node.link(&bridge_link(WIRE)).await.map(|bridge| bridge.mtu), Some(1400));
        let after = node.link("br0").await.expect("it is there");
        assert_eq!((after.master, after.mac, after.addresses), (None, before.mac, before.addresses));
        drop(guest);
        node.delete("wire").await;
        assert_eq!(node.link(&patch_links(WIRE)[1]).await, None);
    });
}

/// A daemon of Open vSwitch. Dropping it kills the daemon.
struct SwitchDaemon(Child);

impl Drop for SwitchDaemon {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn a_port_of_open_vswitch_is_attached_again_when_it_returns() {
    on_node(|node| async move {
        let directory = tempfile::tempdir().expect("a directory");
        let command = |line: &str| {
            let mut command = Command::new("env");
            command.args(line.split(' ')).current_dir(&directory);
            command.envs(["OVS_RUNDIR", "OVS_DBDIR", "OVS_LOGDIR"].map(|name| (name, directory.path())));
            command
        };
        let start = |line| SwitchDaemon(command(line).spawn().expect("Open vSwitch is installed"));
        let succeeds = |line: &str| assert!(command(line).status().is_ok_and(|status| status.success()), "{line}");
        let configure = |line| succeeds(&format!("ovs-vsctl --retry --timeout=20 {line}"));
        succeeds("ovsdb-tool create");
        let _database = start("ovsdb-server --remote=punix:db.sock");
        configure("--no-wait init");
        let switch = start("ovs-vswitchd");
        let (site, guest) = (Space::new(), Space::new());
        site.cable("eth7", "eth0");
        ip(&["link", "set", "eth7", "up"]);
        assert!(site.run("ip address add 192.0.2.1/24 dev eth0"));
        configure("add-br br0 -- set Bridge br0 datapath_type=netdev -- add-port br0 eth7 tag=40");
        configure("add-port br0 guests40 tag=40 -- set Interface guests40 type=internal");

        let status = declare(&node, WIRE, "wire", json!({ "uplink": "guests40" })).await;
        assert_eq!((status.uplink, status.reason.as_str()), (Some(UplinkState::Attached), ""));
        guest.cable("guest", "eth0");
        ip(&["link", "set", "guest", "master", &bridge_link(WIRE), "up"]);
        assert!(guest.run("ip address add 192.0.2.2/24 dev eth0"));
        wait_reached(&guest, "192.0.2.1").await;

        drop(switch);
        ip(&["link", "delete", "guests40"]);
        let is_missed = |status: &Option<NetworkStatus>| {
            status.as_ref().is_some_and(|it| it.reason.contains("guests40 does not exist"))
        };
        wait_for_async("the report of the missing port", LIMIT, async || seen(node.status(WIRE), is_missed))
            .await
            .expect("it is reported");
        let _switch = start("ovs-vswitchd");
        wait_reached(&guest, "192.0.2.1").await;
        drop(guest);
        node.delete("wire").await;
        assert_eq!(node.link("guests40").await.map(|link| link.master), Some(None));
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn encrypted_overlay_uses_the_tunnel_or_is_not_created() {
    on_node(|node| async move {
        let far = Uid::from_u128(0x62);
        let _agent = FakeAgent::start(node.directory.path(), &[(HERE, "192.0.2.1:9932"), (far, "192.0.2.2:9932")]);
        node.cluster.declare_as(far, Kind::Node, "far", json!({}));
        node.cluster.publish_as("network@far", (Kind::Node, "far", far), Facet::Stats, json!({ "tunnel_key": KEY }));
        let status = declare(&node, SPAN, "span", json!({ "vni": 7, "address": "10.64.0.1/18" })).await;
        if !has("wireguard") {
            assert!(status.reason.contains("acpctl network set span --encrypt=no"), "{status:?}");
            assert_eq!(node.link(&overlay_link(SPAN)).await, None);
            return;
        }
        let is_whole = |link: &Option<Link>| link.as_ref().is_some_and(|link| link.up && link.mtu == 1350);
        let look = async || seen(node.link(&overlay_link(SPAN)).await, is_whole);
        let link = wait_for_async("the overlay's link", LIMIT, look).await.expect("it is made").expect("it is there");
        assert!(run("wg", &["show", TUNNEL_LINK, "peers"]).contains(KEY));
        let entries = run("bridge", &["fdb", "show", "dev", &link.name]);
        assert!(entries.contains("00:00:00:00:00:00 dst fd61:6370::62"), "{entries}");
    });
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "needs root, and VLAN links; run `cargo xtask test --all`"]
    fn a_guest_reaches_its_vlan() {
        on_node(|node| async move {
            let (site, guest) = (Space::new(), Space::new());
            assert!(site.run("ip link add switch type bridge") && site.run("ip link set switch up"));
            site.cable("eth7", "port7");
            assert!(site.run("ip link set port7 master switch"));
            let has_vlans = site.run("ip link add link switch name tagged type vlan id 40");
            assert!(has_vlans, "unmet need: this kernel has no VLAN links");
            assert!(site.run("ip link set tagged up"));
            assert!(site.run("ip address add 10.40.0.1/24 dev tagged"));
            declare(&node, WIRE, "wire", json!({ "uplink": "eth7" })).await;
            declare(&node, DMZ, "dmz", json!({ "trunk": "wire", "vlan": 40 })).await;
            assert!(node.link(&vlan_link(DMZ)).await.is_some_and(|link| link.up));
            guest.cable("guest", "eth0");
            ip(&["link", "set", "guest", "master", &bridge_link(DMZ), "up"]);
            assert!(guest.run("ip address add 10.40.0.2/24 dev eth0"));
            wait_reached(&guest, "10.40.0.1").await;
            drop(guest);
            node.delete("dmz").await;
            node.delete("wire").await;

            assert_eq!(node.link("eth7").await.map(|link| link.master), Some(None));
        });
    }
}
