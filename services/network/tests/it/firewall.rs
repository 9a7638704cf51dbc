//! Tests of firewalls with real connections between links of containers.

use std::{
    fs::File,
    net::{SocketAddr, TcpStream},
    os::unix::fs::PermissionsExt as _,
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use acp_base::Uid;
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::network as api;
use acp_wire_model::{
    Kind, Object,
    firewall::{FirewallStatus, Reach},
    object::Facet,
};
use nix::sched::{CloneFlags, setns};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::harness::{LIMIT, Node, on_node, run};

/// TCP port on which each guest answers.
const PORT: &str = "80";

/// A guest: a process with its own link and a server.
struct Guest {
    process: Child,
    server: Child,
    address: String,
    address6: String,
}

impl Drop for Guest {
    fn drop(&mut self) {
        for process in [&mut self.server, &mut self.process] {
            drop(process.kill());
            drop(process.wait());
        }
    }
}

impl Guest {
    /// Starts a guest in the network with the same name as the interface.
    async fn start(node: &Node, last: u8, network: &str, firewall: Option<&str>) -> Self {
        let uid = Uid::from_u128(u128::from(last) + 0x100);
        declare(node, uid, last, network, firewall);
        let process = Command::new("unshare").args(["--net", "sleep", "600"]).spawn().expect("it can be run");
        let id = process.id();
        let own = std::fs::read_link("/proc/thread-self/ns/net").expect("it has one");
        let theirs =
            async || seen(std::fs::read_link(format!("/proc/{id}/ns/net")).ok(), |link| *link != Some(own.clone()));
        wait_for_async("its own links", LIMIT, theirs).await.expect("it has them");
        let nic = network.parse().expect("a name");
        let request = api::OpenTapRequest {
            system: uid,
            nic,
            process: Some(id),
            incoming: None,
            queues: None,
            checks_address: false,
        };
        // The daemon learns of the system by a watch.
        let open = async || node.client.service("network").call_fds::<api::OpenTap>(request.clone(), Vec::new()).await;
        let opened = wait_for_async("a pair of links", LIMIT, open).await;
        let link = opened.expect("they are created").0.inside.expect("one of them is inside");
        let (address, gateway) = (link.address.expect("an address"), link.gateway.expect("a way out"));
        let (address6, gateway6) = (link.address6.expect("an address"), link.gateway6.expect("a way out"));
        let name = link.name;
        for words in [
            "link set lo up".to_owned(),
            format!("address add {address} dev {name}"),
            format!("address add {address6} dev {name} nodad"),
            format!("link set {name} up"),
            format!("route add default via {gateway}"),
            format!("route add default via {gateway6}"),
        ] {
            run(
                "nsenter",
                &[&[&*format!("--net=/proc/{id}/ns/net"), "ip"][..], &words.split(' ').collect::<Vec<_>>()].concat(),
            );
        }
        let mut server = Command::new("nsenter");
        server.arg(format!("--net=/proc/{id}/ns/net")).args(["busybox", "httpd", "-f", "-p", PORT]);
        let server = server.current_dir(node.directory.path()).stderr(Stdio::null()).spawn().expect("it can be run");
        let bare = |address: &str| address.split('/').next().unwrap_or_default().to_owned();
        let guest = Self { process, server, address: bare(&address), address6: bare(&address6) };
        let answers = async || if guest.reaches(&guest.address).await { Ok(()) } else { Err("no answer") };
        wait_for_async("its server", LIMIT, answers).await.expect("it answers");
        guest
    }

    /// Returns whether the guest can connect to the server at an address. The tested daemon continues on the same
    /// thread.
    async fn reaches(&self, address: &str) -> bool {
        let namespace = File::open(format!("/proc/{}/ns/net", self.process.id())).expect("it runs");
        let server = SocketAddr::new(address.parse().expect("an address"), PORT.parse().expect("a port"));
        let (done, result) = oneshot::channel();
        // The kernel makes the connection alone, so a busy machine does not look like a firewall.
        thread::spawn(move || {
            setns(namespace, CloneFlags::CLONE_NEWNET).expect("root may");
            done.send(TcpStream::connect_timeout(&server, Duration::from_secs(1)).is_ok())
        });
        result.await.expect("it does not panic")
    }
}

fn declare(node: &Node, uid: Uid, last: u8, network: &str, firewall: Option<&str>) {
    let subnet = if network == "lan" { 77 } else { 78 };
    let (mac, address) = (format!("52:54:00:00:00:{last:02x}"), format!("10.{subnet}.0.{last}"));
    let nic = json!({ "slot": 1, "network": network, "mac": mac, "address": address, "firewall": firewall });
    let spec = json!({ "node": "test", "nics": { network: nic } });
    node.cluster.declare_as(uid, Kind::System, &format!("guest{last}"), spec);
}

/// Declares the rules and waits until they are active.
async fn rules(node: &Node, rules: Value) -> FirewallStatus {
    let Object { uid, version, .. } = node.cluster.declare(Kind::Firewall, "web", json!({ "rules": rules }));
    let status = || node.report::<FirewallStatus>(uid, Facet::Status);
    let is_done = |status: &Option<FirewallStatus>| status.as_ref().is_some_and(|status| status.observed == version);
    wait_for_async("the rules", LIMIT, async || seen(status(), is_done)).await.expect("they hold").expect("it is said")
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn rules_hold_in_both_directions_and_families() {
    on_node(|node| async move {
        for (name, subnet) in [("lan", 77), ("dmz", 78)] {
            node.create_with(
                name,
                json!({ "address": format!("10.{subnet}.0.1/24"), "address6": format!("fd00:{subnet}::1/64"), "reachable": true }),
            )
            .await
            .expect("it comes up");
        }
        let status = rules(&node, json!({})).await;
        let inside = Guest::start(&node, 9, "dmz", Some("web")).await;
        let neighbour = Guest::start(&node, 8, "dmz", None).await;
        let outside = Guest::start(&node, 7, "lan", None).await;
        let enters = async || [outside.reaches(&inside.address).await, outside.reaches(&inside.address6).await];
        let leaves = async || [inside.reaches(&outside.address).await, inside.reaches(&outside.address6).await];
        assert_eq!((enters().await, leaves().await), ([false; 2], [true; 2]), "without rules: answers alone");
        assert_eq!(
            neighbour.reaches(&inside.address).await,
            status.applies_to == Reach::OtherNetworks,
            "{:?}",
            status.applies_to
        );

        rules(
            &node,
            json!({ "http": { "protocol": "tcp", "port": 80 }, "site": { "action": "drop", "peer": "fd00::/16" } }),
        )
        .await;
        assert_eq!(enters().await, [true, false], "the rule with a peer says more");
        node.cluster.declare(Kind::Firewall, "friends", json!({}));
        rules(&node, json!({ "friends": { "peer": "friends" }, "no": { "direction": "out", "action": "drop", "peer": "10.77.0.0/24" } })).await;
        assert_eq!((enters().await, leaves().await), ([false; 2], [false, true]));
        declare(&node, Uid::from_u128(0x107), 7, "lan", Some("friends"));
        let look = async || if enters().await == [true; 2] { Ok(()) } else { Err("it is shut out") };
        wait_for_async("a friend to be let in", LIMIT, look).await.expect("it is one now");
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn a_guest_whose_rules_cannot_be_set_gets_no_link() {
    on_node(|mut node| async move {
        node.create("lan", "10.77.0.1/24").await.expect("it comes up");
        rules(&node, json!({})).await;
        node.stop().await;
        let nft = node.directory.path().join("nft");
        std::fs::write(&nft, "#!/bin/sh\n[ -e \"$0.mended\" ] || [ \"$*\" != '-j -f -' ] || { echo no hook >&2; exit 1; }\nexec nft \"$@\"\n")
            .expect("our own directory");
        std::fs::set_permissions(&nft, std::fs::Permissions::from_mode(0o755)).expect("our own file");
        node.start();
        let guest = Uid::from_u128(0x109);
        let plain = Uid::from_u128(0x108);
        declare(&node, guest, 9, "lan", Some("web"));
        declare(&node, plain, 8, "lan", None);
        for system in [guest, plain] {
            let refused = node.open_tap(system, "lan").await.expect_err("it would not be isolated").message;
            assert!(refused.contains("cannot apply its packet filter rules on this node: "), "{refused}");
            assert!(refused.contains("no hook"), "{refused}");
        }
        std::fs::write(nft.with_extension("mended"), "").expect("our own directory");
        node.open_tap(guest, "lan").await.expect("its firewall holds");
    });
}
