//! Tests of DHCP with real guests and an unprivileged dnsmasq.

use std::{
    fs::File,
    net::{Ipv6Addr, SocketAddrV6, UdpSocket},
    time::Duration,
};

use acp_core_network::bridge_link;
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_model::Kind;
use nix::{
    net::if_::if_nametoindex,
    sched::{CloneFlags, setns},
};
use serde_json::json;
use tokio::process;

use crate::{
    harness::{LIMIT, Node, ip, on_node},
    taps::declare,
};

const MAC: &str = "52:54:00:00:00:09";
const OTHER_MAC: &str = "52:54:00:00:00:10";
/// Script for udhcpc. It sets the address, and writes the received values and events to files next to the one in
/// `LEASE`.
const SCRIPT: &str = r#"#!/bin/sh
echo "$1" >> "$LEASE.events"
[ "$1" = bound ] || exit 0
ip address replace "$ip/$mask" dev eth0
echo "$ip/$mask $router $dns $hostname" > "$LEASE"
"#;

/// A guest: a network namespace whose link is attached to the bridge.
struct Guest {
    keeper: process::Child,
    directory: tempfile::TempDir,
}

impl Guest {
    async fn attached_to(bridge: &str, mac: &str) -> Self {
        let keeper = process::Command::new("unshare").args(["--net", "sleep", "600"]).kill_on_drop(true).spawn();
        let keeper = keeper.expect("util-linux is installed");
        let guest = Self { keeper, directory: tempfile::tempdir().expect("a directory") };
        let ours = std::fs::read_link("/proc/thread-self/ns/net").expect("our namespace");
        let theirs = || std::fs::read_link(guest.namespace()).ok();
        let look = async || seen(theirs(), |theirs| theirs.as_ref().is_some_and(|theirs| *theirs != ours));
        wait_for_async("the guest's namespace", LIMIT, look).await.expect("it is made");
        let pid = guest.pid().to_string();
        let port = format!("port-{pid}");
        ip(&["link", "add", &port, "type", "veth", "peer", "name", "eth0", "address", mac]);
        ip(&["link", "set", &port, "master", bridge, "up"]);
        ip(&["link", "set", "eth0", "netns", &pid]);
        assert!(guest.run(&["ip", "link", "set", "eth0", "up"]).await);
        std::fs::write(guest.path("script"), SCRIPT).expect("our own directory");
        assert!(guest.run(&["chmod", "+x", &guest.path("script")]).await);
        guest
    }

    fn pid(&self) -> u32 {
        self.keeper.id().expect("it runs")
    }

    fn namespace(&self) -> String {
        format!("/proc/{}/ns/net", self.pid())
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).to_string_lossy().into_owned()
    }

    fn command(&self, arguments: &[&str]) -> process::Command {
        let mut command = process::Command::new("nsenter");
        command.arg(format!("--net={}", self.namespace())).args(arguments).env("LEASE", self.path("lease"));
        command
    }

    /// Runs a program in the guest's namespace. The tested daemon continues on the same thread.
    async fn run(&self, arguments: &[&str]) -> bool {
        self.command(arguments).status().await.expect("util-linux is installed").success()
    }

    /// Gets a lease and keeps it, with a client identifier that all guests from one image share.
    async fn keep_lease(&self) -> process::Child {
        let script = self.path("script");
        let client = ["busybox", "udhcpc", "-i", "eth0", "-f", "-T", "1", "-A", "1", "-s", &script];
        let client = self
            .command(&[&client[..], &["-C", "-x", "0x3d:01020304"]].concat())
            .kill_on_drop(true)
            .spawn()
            .expect("util-linux is installed");
        self.wait_event("bound").await;
        client
    }

    /// Waits until the DHCP client reports this event last. Returns all events.
    async fn wait_event(&self, last: &str) -> String {
        let events = || std::fs::read_to_string(self.path("lease.events")).unwrap_or_default();
        let look = async || seen(events(), |events| events.lines().last() == Some(last));
        wait_for_async("word of the DHCP client", LIMIT, look).await.expect("it comes")
    }

    /// Requests a lease until the answer fulfils the condition.
    async fn wait_lease(&self, is_wanted: impl Fn(&Option<String>) -> bool) -> Option<String> {
        wait_for_async("the lease", LIMIT, async || seen(self.lease().await, &is_wanted))
            .await
            .expect("it comes or goes")
    }

    /// Requests a lease and returns the received values: address with prefix length, router, name server, host name.
    async fn lease(&self) -> Option<String> {
        let script = self.path("script");
        let asked =
            self.run(&["busybox", "udhcpc", "-i", "eth0", "-f", "-q", "-n", "-t", "2", "-T", "1", "-s", &script]).await;
        asked.then(|| std::fs::read_to_string(self.path("lease")).expect("the script wrote it").trim_end().to_owned())
    }
}

async fn served(node: &Node) -> Guest {
    node.framework.run_programs();
    node.create("lan", "10.77.0.1/24").await.expect("it comes up");
    Guest::attached_to(&bridge_link(node.uid("lan")), MAC).await
}

fn declare_other(node: &Node, name: &str, address: &str) {
    let nics = json!({ "lan": { "slot": 1, "network": "lan", "mac": OTHER_MAC, "address": address } });
    let spec = json!({ "node": "test", "cpus": 1, "memory_bytes": 67_108_864, "nics": nics });
    node.cluster.declare(Kind::System, name, spec);
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn dhcp_lease_matches_the_spec() {
    on_node(|node| async move {
        let guest = served(&node).await;
        declare(&node);
        let lease = guest.wait_lease(Option::is_some).await;
        assert_eq!(lease.as_deref(), Some("10.77.0.9/24 10.77.0.1 9.9.9.9 demo"));
    });
}

/// Returns the address that a DHCPv6 server offers for this hardware address on `eth0` of a namespace.
fn offered6(namespace: &str, mac: [u8; 6]) -> Option<Ipv6Addr> {
    let namespace = File::open(namespace).expect("it is there");
    let ask = move || {
        setns(namespace, CloneFlags::CLONE_NEWNET).expect("root may enter it");
        let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 546)).ok()?;
        socket.set_read_timeout(Some(Duration::from_secs(1))).ok()?;
        let servers = SocketAddrV6::new("ff02::1:2".parse().ok()?, 547, 0, if_nametoindex("eth0").ok()?);
        // Solicit message (type 1), with the client identifier (option 1, a hardware address) and a request for one
        // address (option 3).
        let asker = [&[1, 0, 0, 7, 0, 1, 0, 10, 0, 3, 0, 1][..], &mac].concat();
        let wish = [0, 3, 0, 12, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0];
        socket.send_to(&[&asker[..], &wish].concat(), servers).ok()?;
        let mut answer = [0; 512];
        let length = socket.recv(&mut answer).ok()?;
        // The offered address is in option 5, which has 24 bytes.
        let at = answer[..length].windows(4).position(|head| head == [0, 5, 0, 24])?;
        Some(<[u8; 16]>::try_from(answer.get(at + 4..at + 20)?).ok()?.into())
    };
    std::thread::spawn(ask).join().expect("it does not panic")
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn guest_gets_its_ipv6_address_and_a_router_advertisement() {
    on_node(|node| async move {
        node.framework.run_programs();
        let spec = json!({ "address": "10.77.0.1/24", "address6": "fd00:77::1/64" });
        node.create_with("lan", spec).await.expect("it comes up");
        declare(&node);
        let guest = Guest::attached_to(&bridge_link(node.uid("lan")), MAC).await;
        let own: Ipv6Addr = "fd00:77::5054:ff:fe00:9".parse().expect("an address");
        let offered = || offered6(&guest.namespace(), [0x52, 0x54, 0, 0, 0, 9]);
        let look = async || seen(offered(), |offered| *offered == Some(own));
        wait_for_async("its IPv6 address", LIMIT, look).await.expect("it is offered");
        let routes = async || guest.run(&["sh", "-c", "ip -6 route show default | grep -q 'proto ra'"]).await;
        let look = async || if routes().await { Ok(()) } else { Err("no default route") };
        wait_for_async("word of the router", LIMIT, look).await.expect("it comes");
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn deleted_system_gets_no_dhcp_lease() {
    on_node(|node| async move {
        let guest = served(&node).await;
        declare(&node);
        guest.wait_lease(Option::is_some).await;
        node.framework.age_units();
        node.cluster.delete(Kind::System, "demo");
        guest.wait_lease(Option::is_none).await;
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn released_address_is_reassigned_immediately() {
    on_node(|node| async move {
        let guest = served(&node).await;
        declare(&node);
        guest.wait_lease(Option::is_some).await;
        node.framework.age_units();
        let unit = || node.framework.unit(node.uid("lan")).map(|unit| unit.uid);
        let first = unit();
        node.cluster.delete(Kind::System, "demo");
        let look = async || seen(unit(), |now| now.is_some() && *now != first);
        wait_for_async("another DHCP server", LIMIT, look).await.expect("it is started");
        declare_other(&node, "heir", "10.77.0.9");
        assert!(guest.run(&["ip", "link", "set", "eth0", "address", OTHER_MAC]).await);
        let lease = guest.wait_lease(Option::is_some).await;
        assert_eq!(lease.as_deref(), Some("10.77.0.9/24 10.77.0.1 9.9.9.9 heir"));
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn guests_from_one_image_keep_their_leases() {
    on_node(|node| async move {
        let guest = served(&node).await;
        declare(&node);
        declare_other(&node, "twin", "10.77.0.10");
        let twin = Guest::attached_to(&bridge_link(node.uid("lan")), OTHER_MAC).await;
        let (client, _twins) = (guest.keep_lease().await, twin.keep_lease().await);
        let pid = client.id().expect("it runs");
        assert!(guest.run(&["sh", "-c", &format!("kill -USR1 {pid}")]).await);
        let events = guest.wait_event("renew").await;
        assert!(!events.contains("nak"), "{events}");
    });
}
