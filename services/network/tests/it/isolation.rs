//! Tests of the isolation with real connections between guests, the node, and a site with another node and servers.

use std::{
    fs::File,
    net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use acp_base::Uid;
use acp_core_network::{bridge_link, tap_link};
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_model::{Kind, entry::Action, node::GuestAccess, object::Facet};
use nix::sched::{CloneFlags, setns};
use serde_json::{Value, json};

use crate::{
    harness::{LIMIT, Node, ip, on_node},
    peers::{FakeAgent, HERE},
    wires::Space,
};

/// Time after which a connection counts as dropped. The kernel completes a local one within microseconds.
const SILENCE: Duration = Duration::from_millis(300);

const FAR: Uid = Uid::from_u128(0x62);

/// A server for an IP version: the last part of its address at the site, or the subnet and the last part for a guest.
#[derive(Clone, Copy, Debug)]
enum Target {
    Site(u8),
    Guest(u8, u8),
}

use Target::{Guest, Site};

const THIS_NODE: Target = Site(1);
const OTHER_NODE: Target = Site(2);
/// An address of the other node that is not in the directory.
const OTHER_NODE_TOO: Target = Site(3);
const NAS: Target = Site(9);
const STRANGER: Target = Site(50);

impl Target {
    fn addresses(self) -> [IpAddr; 2] {
        let texts = match self {
            Site(last) => [format!("192.0.2.{last}"), format!("2001:db8::{last}")],
            Guest(subnet, last) => [format!("10.{subnet}.0.{last}"), format!("fd00:{subnet}::{last}")],
        };
        texts.map(|text| text.parse().expect("an address"))
    }
}

/// Runs a function on a thread in the namespace.
fn inside<T: Send>(space: &Space, action: impl FnOnce() -> T + Send) -> T {
    let namespace = File::open(format!("/proc/{}/ns/net", space.0.id())).expect("it runs");
    let body = move || {
        setns(namespace, CloneFlags::CLONE_NEWNET).expect("root may");
        action()
    };
    thread::scope(|scope| scope.spawn(body).join().expect("it does not panic"))
}

fn listen(ports: &[u16]) -> Vec<TcpListener> {
    ports.iter().map(|port| TcpListener::bind(("::", *port)).expect("the port is free")).collect()
}

fn configure(space: &Space, own: &[Target], gateway: Target) {
    let lines = own.iter().map(|target| target.addresses()).flat_map(|[old, new]| {
        [format!("ip address add {old}/24 dev eth0"), format!("ip address add {new}/64 dev eth0 nodad")]
    });
    for line in lines.chain(gateway.addresses().map(|gateway| format!("ip route add default via {gateway}"))) {
        assert!(space.run(&line), "{line}");
    }
}

/// Connects the node to a site that routes everything through it.
fn site() -> Space {
    let site = Space::new();
    site.cable("uplink", "eth0");
    ip(&["address", "add", "192.0.2.1/24", "dev", "uplink"]);
    ip(&["address", "add", "2001:db8::1/64", "dev", "uplink", "nodad"]);
    ip(&["link", "set", "uplink", "up"]);
    configure(&site, &[OTHER_NODE, OTHER_NODE_TOO, NAS, STRANGER], THIS_NODE);
    site
}

async fn network(node: &Node, subnet: u8, mut spec: Value) {
    (spec["address"], spec["address6"]) = (json!(format!("10.{subnet}.0.1/24")), json!(format!("fd00:{subnet}::1/64")));
    node.create_with(&format!("net{subnet}"), spec).await.expect("it comes up");
}

/// Declares a system, and connects a namespace with its addresses to the bridge.
fn guest(node: &Node, subnet: u8, last: u8, mut nic: Value) -> Space {
    let (network, name) = (format!("net{subnet}"), format!("guest{subnet}-{last}"));
    let [old, new] = Guest(subnet, last).addresses();
    (nic["network"], nic["address"], nic["address6"]) = (json!(network), json!(old), json!(new));
    node.cluster.declare(Kind::System, &name, json!({ "node": "test", "nics": { "lan": nic } }));
    let space = Space::new();
    space.cable(&name, "eth0");
    ip(&["link", "set", &name, "master", &bridge_link(node.uid(&network)), "up"]);
    configure(&space, &[Guest(subnet, last)], Guest(subnet, 1));
    space
}

/// Waits until exactly the expected connections succeed, over IPv4 and IPv6.
async fn expect(cases: &[(&Space, Target, u16, bool)]) {
    let surprises = || {
        thread::scope(|scope| {
            let mut tries = Vec::new();
            for (row, (from, target, port, is_open)) in cases.iter().copied().enumerate() {
                for to in target.addresses().map(|address| SocketAddr::new(address, port)) {
                    let connects = move || inside(from, || TcpStream::connect_timeout(&to, SILENCE).is_ok());
                    tries.push(scope.spawn(move || (connects() != is_open).then(|| format!("row {row}: {to}"))));
                }
            }
            tries.into_iter().filter_map(|one| one.join().expect("it does not panic")).collect::<Vec<_>>()
        })
    };
    let look = async || seen(surprises(), Vec::is_empty);
    wait_for_async("the expected connections", LIMIT, look).await.expect("none differs");
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn only_forwarded_ports_and_replies_enter_a_network() {
    on_node(|node| async move {
        let site = site();
        for (subnet, spec) in [(77, json!({})), (78, json!({})), (79, json!({ "nat": false }))] {
            network(&node, subnet, spec).await;
        }
        let (other, neighbour) = (guest(&node, 77, 5, json!({})), guest(&node, 78, 6, json!({})));
        let database = guest(&node, 78, 5, json!({ "forwards": { "web": "8080:80" } }));
        let internal = guest(&node, 79, 5, json!({}));
        let _servers = [&site, &database, &internal].map(|space| inside(space, || listen(&[80, 6379])));
        let _resolver = listen(&[53]);
        expect(&[
            (&neighbour, Guest(78, 5), 6379, true),
            (&database, STRANGER, 80, true),
            (&site, THIS_NODE, 8080, true),
            (&other, THIS_NODE, 8080, true),
            (&neighbour, THIS_NODE, 8080, true),
            (&internal, Guest(79, 1), 53, true),
            (&site, Guest(78, 5), 6379, false),
            (&site, Guest(78, 5), 80, false),
            (&site, Guest(78, 1), 53, false),
            (&site, Guest(79, 5), 6379, false),
            (&other, Guest(78, 5), 6379, false),
            (&other, Guest(79, 5), 6379, false),
            (&internal, STRANGER, 80, false),
            (&internal, THIS_NODE, 8080, false),
        ])
        .await;
        TcpStream::connect("10.79.0.5:6379").expect("a node reaches its guests");
        network(&node, 78, json!({ "reachable": true })).await;
        node.create("mistake", "192.0.2.1/24").await.expect_err("this is the address of the node");
        expect(&[(&site, Guest(78, 5), 6379, true), (&other, Guest(78, 5), 6379, true), (&site, THIS_NODE, 53, true)])
            .await;
    });
}

/// Checks that a client gets a fragmented answer from its server, and nothing from another port of that host.
fn ask_by_udp(client: &Space, (host, address): (&Space, IpAddr)) {
    let bind = |space: &Space, address: SocketAddr| {
        let socket = inside(space, || UdpSocket::bind(address)).expect("the port is free");
        socket.set_read_timeout(Some(LIMIT)).expect("a valid time");
        socket
    };
    let [server, stranger] = [53, 54].map(|port| bind(host, (address, port).into()));
    let client = bind(client, "[::]:0".parse().expect("an address"));
    client.send_to(b"query", (address, 53)).expect("it is sent");
    let (_length, sender) = server.recv_from(&mut [0; 8]).expect("the query arrives");
    stranger.send_to(b"row", sender).expect("it is sent");
    server.send_to(&[7; 3_000], sender).expect("it is sent");
    assert_eq!(client.recv(&mut [0; 4_000]).expect("the answer arrives"), 3_000, "{address}");
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn a_container_on_trial_accepts_only_the_others_of_its_update() {
    on_node(|node| async move {
        let site = site();
        network(&node, 77, json!({})).await;
        let (web, other) = (guest(&node, 77, 6, json!({})), guest(&node, 77, 7, json!({})));
        assert!(web.run("ip link set eth0 address 52:54:00:00:00:06"));
        let forwards = json!({ "sql": "8080:80", "vpn": "51820:51820/udp" });
        let db = guest(&node, 77, 5, json!({ "slot": 1, "trusted": true, "forwards": forwards }));
        let uid = node.cluster.object(Kind::System, "guest77-5").uid;
        let tap = tap_link(uid, 0).expect("a name");
        ip(&["link", "set", "guest77-5", "down"]);
        ip(&["link", "set", "guest77-5", "name", &tap, "up"]);
        let set_trial = |trial: Value| {
            let (patch, runtime) = (json!({}), Some(json!({ "trial": trial })));
            node.cluster
                .order(Action::Update { kind: Kind::System, uid, patch, runtime, if_version: None })
                .expect("valid");
        };
        let _servers = [&site, &db].map(|space| inside(space, || listen(&[80])));
        let cases = |is_open| {
            let clients = [(&site, THIS_NODE, 8080, is_open), (&other, Guest(77, 5), 80, is_open)];
            [clients, [(&web, Guest(77, 5), 80, true), (&db, STRANGER, 80, true)]].concat()
        };
        set_trial(json!({ "job": FAR, "since_ms": 1, "peers": ["52:54:00:00:00:06"] }));
        expect(&cases(false)).await;
        let as_ingress = TcpStream::connect_timeout(&SocketAddr::from(([10, 77, 0, 5], 80)), SILENCE);
        as_ingress.expect_err("the node is a client too");
        for port in [514, 40000, 51820] {
            let server = inside(&db, || UdpSocket::bind(("0.0.0.0", port))).expect("the port is free");
            server.set_read_timeout(Some(LIMIT)).expect("a valid time");
            for from in [&other, &web] {
                inside(from, || UdpSocket::bind("0.0.0.0:0")?.send_to(b"row", ("10.77.0.5", port)))
                    .expect("it is sent");
            }
            assert_eq!(server.recv_from(&mut [0; 4]).expect("it arrives").1.ip(), Guest(77, 6).addresses()[0]);
        }
        for server in [STRANGER, Guest(77, 7)].into_iter().zip([&site, &other]) {
            server.0.addresses().into_iter().for_each(|address| ask_by_udp(&db, (server.1, address)));
        }
        set_trial(Value::Null);
        expect(&cases(true)).await;
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn a_node_routes_for_a_bridge_of_the_host_but_not_between_its_cards() {
    on_node(|mut node| async move {
        // A new namespace inherits this from the machine.
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "0").expect("root may");
        let site = site();
        let behind = |link: &str, subnet: u8| {
            let (space, [old, new]) = (Space::new(), Guest(subnet, 1).addresses());
            space.cable(&format!("card{subnet}"), "eth0");
            ip(&["link", "set", &format!("card{subnet}"), "up"]);
            ip(&["address", "add", &format!("{old}/24"), "dev", link]);
            ip(&["address", "add", &format!("{new}/64"), "dev", link, "nodad"]);
            configure(&space, &[Guest(subnet, 5)], Guest(subnet, 1));
            space
        };
        ip(&["link", "add", "virbr0", "up", "type", "bridge"]);
        let (storage, of_libvirt) = (behind("card88", 88), behind("virbr0", 89));
        ip(&["link", "set", "card89", "master", "virbr0"]);
        let _servers = [&site, &storage].map(|space| inside(space, || listen(&[80])));
        let cases =
            [(&of_libvirt, STRANGER, 80, true), (&site, Guest(88, 5), 80, false), (&storage, STRANGER, 80, false)];
        network(&node, 77, json!({})).await;
        expect(&cases).await;
        node.stop().await;
        node.start();
        node.delete("net77").await;
        expect(&cases).await;
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn a_host_that_was_a_router_before_routes_nothing_into_a_network() {
    on_node(|node| async move {
        for sysctl in ["ipv4/ip_forward", "ipv6/conf/all/forwarding"] {
            std::fs::write(format!("/proc/sys/net/{sysctl}"), "1").expect("root may");
        }
        let site = site();
        network(&node, 77, json!({})).await;
        network(&node, 78, json!({ "nat": false })).await;
        let (web, inner) = (guest(&node, 77, 5, json!({})), guest(&node, 78, 5, json!({})));
        let _servers = [&site, &web, &inner].map(|space| inside(space, || listen(&[80])));
        expect(&[
            (&web, STRANGER, 80, true),
            (&inner, STRANGER, 80, false),
            (&web, Guest(78, 5), 80, false),
            (&site, Guest(77, 5), 80, false),
            (&site, Guest(78, 5), 80, false),
        ])
        .await;
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn guests_reach_only_the_services_for_guests_on_every_node() {
    on_node(|mut node| async move {
        let site = site();
        let agent = FakeAgent::start(node.directory.path(), &[(HERE, "192.0.2.1:9932"), (FAR, "192.0.2.2:9932")]);
        node.cluster.declare_as(FAR, Kind::Node, "far", json!({}));
        let addresses = ["2001:db8::2", "192.0.2.3", "2001:db8::3"];
        let report = json!({ "guest_access": { "addresses": addresses, "tcp_ports": [8080], "udp_ports": [] } });
        node.cluster.publish_as("network@far", (Kind::Node, "far", FAR), Facet::Stats, report);
        network(&node, 77, json!({})).await;
        let _servers = (listen(&[53, 80, 9932, 9943]), inside(&site, || listen(&[22, 8080, 9932])));
        let plain = guest(&node, 77, 5, json!({ "forwards": { "web": "8081:80", "taken": "9943:443" } }));
        let monitor = guest(&node, 77, 6, json!({ "management": true }));
        let closed =
            [(Guest(77, 1), 9943), (THIS_NODE, 9932), (THIS_NODE, 80), (OTHER_NODE, 9932), (OTHER_NODE_TOO, 22)];
        let open = [(Guest(77, 1), 53), (OTHER_NODE, 8080), (STRANGER, 9932)];
        let mut cases = Vec::from(open.map(|(target, port)| (&plain, target, port, true)));
        cases.extend(closed.iter().flat_map(|&(to, port)| [(&plain, to, port, false), (&monitor, to, port, true)]));
        expect(&cases).await;

        // Other nodes would let their guests reach the program that uses port 9943 here.
        let reported = || node.report::<Value>(HERE, Facet::Stats).map(|stats| stats["guest_access"].clone());
        let addresses = ["192.0.2.1", "2001:db8::1"].map(str::to_owned).into();
        let wanted = Some(json!(GuestAccess { addresses, tcp_ports: vec![53, 8081], udp_ports: vec![53] }));
        wait_for_async("the report", LIMIT, async || seen(reported(), |said| *said == wanted)).await.expect("it comes");

        // The ingress shows that the restarted daemon has set its rules, although it cannot list the members.
        node.stop().await;
        agent.drain.cancel();
        assert!(agent.tasks.join(LIMIT).await);
        node.cluster.declare(Kind::Ingress, "shop", json!({ "host": "shop.example.org", "systems": ["guest77-5"] }));
        node.start();
        expect(&[(&plain, THIS_NODE, 80, true), (&plain, OTHER_NODE, 9932, false)]).await;
    });
}

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn guests_cannot_use_the_storage_of_the_cluster_in_the_name_of_their_node() {
    on_node(|node| async move {
        let site = site();
        network(&node, 77, json!({})).await;
        let (plain, monitor) = (guest(&node, 77, 5, json!({})), guest(&node, 77, 6, json!({ "management": true })));
        let _servers = inside(&site, || listen(&[80, 2049, 8000]));
        for (name, server) in [("old", "192.0.2.9"), ("new", "[2001:db8::9]")] {
            node.cluster.declare(Kind::Pool, name, json!({ "driver": "nfs", "source": format!("{server}:/vms") }));
            let location = format!("rest:http://{server}:8000/acp");
            node.cluster.declare(Kind::Repository, name, json!({ "location": location, "key": "k".repeat(64) }));
        }
        expect(&[
            (&plain, NAS, 2049, false),
            (&plain, NAS, 8000, false),
            (&plain, NAS, 80, true),
            (&plain, STRANGER, 2049, true),
            (&monitor, NAS, 2049, true),
            (&monitor, NAS, 8000, true),
        ])
        .await;

        // A server that ACP does not know sees no privileged port, and no datagram with a forged address.
        let server = inside(&site, || UdpSocket::bind("192.0.2.50:2049")).expect("the port is free");
        server.set_read_timeout(Some(LIMIT)).expect("a valid time");
        assert!(plain.run("ip address add 192.0.2.77/32 dev eth0"));
        for (from, address) in [(&plain, "192.0.2.77:700"), (&plain, "10.77.0.5:700"), (&monitor, "10.77.0.6:700")] {
            inside(from, || UdpSocket::bind(address)?.send_to(b"call", "192.0.2.50:2049")).expect("it is sent");
        }
        let mut senders = [(); 2].map(|()| server.recv_from(&mut [0; 4]).expect("it arrives").1);
        senders.sort_unstable();
        assert_eq!(senders.map(|sender| sender.ip()), [THIS_NODE.addresses()[0]; 2]);
        assert!(senders[0].port() == 700 && senders[1].port() >= 1024, "{senders:?}");
    });
}
