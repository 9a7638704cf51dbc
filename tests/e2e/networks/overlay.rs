//! Overlay network across all nodes: the guests of all nodes are neighbours, and each one uses its own node as the
//! gateway.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    process::Command,
    thread,
    time::Duration,
};

use acp_dev_testkit::{namespace::Namespace, wait_for};
use anyhow::{Context as _, Result, ensure};

use crate::fixtures::{
    cluster::{Cluster, NodeId},
    unique_name,
    world::LIMIT,
};

cases! {
    gate {
        guests_of_all_nodes_reach_each_other: neighbours;
    }
}

const NETWORK: &str = "span";
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 64, 0, 1);
/// Port on which each simulated guest sends its name.
const PORT: u16 = 7_007;
/// Time after which an answer counts as missing.
const SILENCE: Duration = Duration::from_secs(2);

/// Simulated guest: a network namespace behind a port of the bridge.
struct Guest {
    at: NodeId,
    namespace: Namespace,
    address: Ipv4Addr,
}

impl Guest {
    fn attach(cluster: &Cluster, at: NodeId) -> Result<Self> {
        let address = Ipv4Addr::new(10, 64, 1, 1 + at as u8);
        let namespace = Namespace::named(&unique_name("guest"));
        let guest = Self { at, namespace, address };
        guest.namespace.ensure()?;
        let path = guest.namespace.path().to_str().context("a path of ours")?;
        let shown = cluster.json(at, &["network", "show", NETWORK])?;
        let bridge = shown["status"]["link"].as_str().with_context(|| format!("no bridge: {shown}"))?;
        let node = cluster.layout(at).namespace();
        node.run(|| ip(&format!("link add guest0 type veth peer name eth0 netns {path}")))?;
        node.run(|| ip(&format!("link set guest0 master {bridge} up")))?;
        guest.namespace.run(|| {
            ip(&format!("address add {address}/18 dev eth0"))?;
            ip("link set eth0 mtu 1300 up")?;
            answer(address, format!("guest of {}", at.name()))
        })?;
        Ok(guest)
    }

    /// Returns the name of the guest that answers at an address.
    fn ask(&self, address: Ipv4Addr) -> Result<String> {
        self.namespace.run(|| ask(address))
    }

    /// Sends three ARP requests for the gateway's address. Exactly one node must answer each time, although all nodes
    /// have this address.
    fn ensure_one_gateway(&self) -> Result<()> {
        let arping = || {
            let words = ["arping", "-b", "-c", "3", "-w", "5", "-I", "eth0", &GATEWAY.to_string()];
            let output = Command::new("busybox").args(words).output().context("cannot run busybox")?;
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        };
        let said = wait_for("arping to send all requests in its time", LIMIT, || {
            let said: String = self.namespace.run(arping).map_err(|error| format!("{error:#}"))?;
            if said.contains("Sent 3 probe") { Ok(said) } else { Err(said) }
        })?;
        ensure!(said.matches("reply from").count() == 3, "the guest of {} received {said}", self.at.name());
        Ok(())
    }

    fn wait_answer(&self, address: Ipv4Addr, wanted: &str) -> Result<()> {
        wait_for(&format!("{wanted} to answer the guest of {}", self.at.name()), LIMIT, || match self.ask(address) {
            Ok(said) if said == wanted => Ok(()),
            other => Err(format!("{other:?}")),
        })
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        if let Err(error) = self.namespace.remove() {
            eprintln!("a guest stays: {error:#}");
        }
    }
}

fn ip(words: &str) -> Result<()> {
    let output = Command::new("ip").args(words.split(' ')).output()?;
    ensure!(output.status.success(), "ip {words}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn ask(address: Ipv4Addr) -> Result<String> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::from((address, PORT)), SILENCE)?;
    stream.set_read_timeout(Some(SILENCE))?;
    let mut said = String::new();
    stream.read_to_string(&mut said)?;
    Ok(said)
}

/// Sends the guest's name to each client until the program ends.
fn answer(address: Ipv4Addr, name: String) -> Result<()> {
    let listener = TcpListener::bind((address, PORT))?;
    thread::spawn(move || listener.incoming().flatten().try_for_each(|mut stream| stream.write_all(name.as_bytes())));
    Ok(())
}

fn neighbours(cluster: &Cluster) -> Result<()> {
    let create = ["network", "create", NETWORK, "--vni", "7", "--address", "10.64.0.1/18"];
    let said = cluster.acpctl(NodeId::N1, &create)?;
    let guests = NodeId::ALL.map(|at| Guest::attach(cluster, at));
    let [one, two, three] = guests;
    let guests = [one?, two?, three?];
    if said.status != 0 {
        // The kernel has no WireGuard. Then nothing may be sent unencrypted.
        ensure!(said.stderr.contains("--encrypt=no"), "{said:?}");
        let heard = guests[0].ask(guests[2].address);
        ensure!(heard.is_err(), "unencrypted traffic left the node: {heard:?}");
        cluster.run(NodeId::N2, &["network", "set", NETWORK, "--encrypt=no"])?;
    }
    for from in &guests {
        for to in &guests {
            from.wait_answer(to.address, &format!("guest of {}", to.at.name()))?;
        }
        // All nodes have the gateway's address, and the guest's replies must reach its own node.
        let heard = cluster.layout(from.at).namespace().run(|| ask(from.address))?;
        ensure!(heard == format!("guest of {}", from.at.name()), "the node heard {heard}");
        from.ensure_one_gateway()?;
    }
    cluster.run(NodeId::N3, &["--yes", "network", "delete", NETWORK])?;
    wait_for("the overlay's links to go", LIMIT, || {
        let links = NodeId::ALL.map(|at| cluster.layout(at).namespace().links().unwrap_or_default()).concat();
        if links.iter().any(|link| link.starts_with("acpx")) { Err(format!("{links:?}")) } else { Ok(()) }
    })
}
