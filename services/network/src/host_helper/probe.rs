//! Sends packets through the host's firewall, between short-lived network namespaces.
//!
//! Two namespaces play guests on a bridge that is named like ACP's others, and a third plays the outside. All neighbours and
//! forwarding entries are static, so no frame is flooded to a site. Ping would prove nothing: ufw lets it pass.

use std::{
    fs::File,
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    os::fd::AsFd as _,
    process::{Child, Stdio},
    time::Duration,
};

use acp_base::sentence;
use acp_core_network::host_firewall::Traffic;
use acp_io_command::Command;
use acp_io_rpc::until;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use socket2::{Domain, Socket, Type};
use tokio::time::Instant;

/// Time limit for a packet. It never leaves the host.
const PACKET_MAX: Duration = Duration::from_millis(700);

/// Number of attempts. The kernel needs up to a second until a new bridge sends, and another one to repeat a request of ARP.
const ATTEMPTS: usize = 4;

/// Time limit for a new namespace, and for a new port of a bridge.
const SETUP_MAX: Duration = Duration::from_secs(5);
const SETUP_PAUSE: Duration = Duration::from_millis(20);

/// Addresses from the end of the range for benchmarks (RFC 2544).
const NODE: Ipv4Addr = Ipv4Addr::new(198, 19, 255, 241);
const GUEST: Ipv4Addr = Ipv4Addr::new(198, 19, 255, 242);
const NEIGHBOUR: Ipv4Addr = Ipv4Addr::new(198, 19, 255, 243);
const UPLINK: Ipv4Addr = Ipv4Addr::new(198, 19, 255, 249);
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(198, 19, 255, 250);

const BRIDGE: &str = "acpb-probe";

/// DNS query for `version.bind` in the class CHAOS, which a resolver does not pass on.
const QUERY: &[u8] = b"\0\x01\0\0\0\x01\0\0\0\0\0\0\x07version\x04bind\0\0\x10\0\x03";

/// TCP port of the servers. Firewalls have no rule for it.
const PORT: u16 = 49_931;

/// A network namespace. It ends with this value, or when this process does, and takes its links along.
struct Namespace(Child);

impl Namespace {
    async fn new() -> Result<Self, String> {
        let child = std::process::Command::new("unshare")
            .args(["--net", "cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn();
        let namespace = Self(child.map_err(|error| format!("cannot run unshare: {error}"))?);
        let is_own = async || match [namespace.path(), "/proc/self/ns/net".to_owned()]
            .map(|path| std::fs::read_link(path).ok())
        {
            [Some(its), Some(ours)] if its != ours => Ok(()),
            _ => Err("cannot create a network namespace".to_owned()),
        };
        until(Instant::now() + SETUP_MAX, SETUP_PAUSE, "a network namespace", is_own).await?;
        Ok(namespace)
    }

    fn path(&self) -> String {
        format!("/proc/{}/ns/net", self.0.id())
    }

    /// Runs a function in a thread inside the namespace. Its sockets stay there.
    fn enter<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        let inside = || {
            move_into_link_name_space(File::open(self.path())?.as_fd(), Some(LinkNameSpaceType::Network))?;
            work()
        };
        std::thread::scope(|scope| scope.spawn(inside).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    }

    /// Connects the namespace with the host by the link `port`. `more` are further lines for `ip -batch` inside.
    async fn connect(&self, port: &str, address: Ipv4Addr, more: &str) -> Result<(), String> {
        // A bridge takes the lowest MAC address of its ports, and must keep its own.
        let (pid, mac) = (self.0.id(), mac(address));
        batch(None, &format!("link add {port} address fe:ff{} type veth peer name eth0 address {mac} netns {pid}\nlink set {port} addrgenmode none", &mac[5..])).await?;
        batch(
            Some(self),
            &format!("link set eth0 addrgenmode none\nlink set eth0 up\naddress add {address}/29 dev eth0\n{more}"),
        )
        .await
    }

    /// Returns whether a connection from this namespace to an address arrives at a server in the other one.
    fn reaches(&self, address: Ipv4Addr, server: &Self) -> io::Result<bool> {
        let _listener = server.enter(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)))?;
        self.enter(
            || Ok((0..ATTEMPTS).any(|_| TcpStream::connect_timeout(&(address, PORT).into(), PACKET_MAX).is_ok())),
        )
    }

    /// Returns whether a datagram to a port of the node arrives, and its answer too.
    fn asks(&self, from: u16, to: SocketAddr) -> io::Result<bool> {
        let open = |device: &str, port: u16| {
            let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
            socket
                .set_reuse_address(true)
                .and(socket.set_broadcast(true))
                .and(socket.bind_device(Some(device.as_bytes())))?;
            socket
                .set_read_timeout(Some(PACKET_MAX))
                .and(socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into()))?;
            Ok(UdpSocket::from(socket))
        };
        let server: UdpSocket = match open(BRIDGE, to.port()) {
            // A server of the host has the port on all links. Other checks report that.
            Err(error) if io::Error::kind(&error) == io::ErrorKind::AddrInUse => return Ok(true),
            server => server?,
        };
        let client = self.enter(|| open("eth0", from))?;
        let exchange = || {
            client.send_to(QUERY, to)?;
            // The node's resolver listens on all of ACP's bridges, and may answer instead.
            if let Ok((_length, asker)) = server.recv_from(&mut [0]) {
                server.send_to(b"!", asker)?;
            }
            client.recv(&mut [0])
        };
        Ok((0..ATTEMPTS).any(|_| exchange().is_ok()))
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // Waiting closes the standard input, which ends the process.
        drop(self.0.wait());
    }
}

fn mac(address: Ipv4Addr) -> String {
    format!("02:ac:c6:13:ff:{:02x}", address.octets()[3])
}

async fn batch(inside: Option<&Namespace>, lines: &str) -> Result<(), String> {
    let ip = inside.map_or_else(
        || Command::new("ip"),
        |inside| Command::new("nsenter").args([format!("--net={}", inside.path()), "ip".to_owned()]),
    );
    ip.args(["-batch", "-"]).stdin(format!("{lines}\n")).run_ok().await.map(drop).map_err(|error| sentence(&error))
}

/// Removes everything of a probe, also of an interrupted one. The kernel removes the links of a namespace too late.
async fn clean() {
    let links = ["acp-probe0", "acp-probe1", "acp-probe2", BRIDGE].map(|link| format!("link delete {link}\n")).concat();
    drop(Command::new("ip").args(["-force", "-batch", "-"]).stdin(links).run().await);
    drop(super::run("nft delete table ip acp_probe").await);
}

/// Returns the traffic that does not pass.
pub(super) async fn blocked(wanted: &[Traffic]) -> Result<Vec<Traffic>, String> {
    clean().await;
    let spaces = [Namespace::new().await?, Namespace::new().await?, Namespace::new().await?];
    let result = probe(wanted, &spaces).await;
    clean().await;
    result.map_err(|reason| format!("cannot probe the firewall: {reason}"))
}

async fn probe(wanted: &[Traffic], [guest, neighbour, outside]: &[Namespace; 3]) -> Result<Vec<Traffic>, String> {
    let knows = |other: Ipv4Addr| format!("neighbour add {other} lladdr {} dev eth0", mac(other));
    guest.connect("acp-probe0", GUEST, &format!("{}\nroute add default via {NODE}", knows(NEIGHBOUR))).await?;
    neighbour.connect("acp-probe1", NEIGHBOUR, &knows(GUEST)).await?;
    outside.connect("acp-probe2", OUTSIDE, &format!("route add default via {UPLINK}")).await?;
    batch(None, &format!("link add {BRIDGE} up type bridge\naddress add {NODE}/29 dev {BRIDGE}\naddress add {UPLINK}/29 dev acp-probe2\nlink set acp-probe2 up")).await?;
    let forward = format!(
        "table ip acp_probe {{\nchain in {{\ntype nat hook prerouting priority -100\nip daddr {UPLINK} tcp dport {PORT} dnat to {GUEST}\n}}\n}}\n"
    );
    Command::new("nft").args(["-f", "-"]).stdin(forward).run_ok().await.map_err(|error| sentence(&error))?;
    let (mut blocked, mut present) = (Vec::new(), "");
    for traffic in wanted {
        let bridge = if let Traffic::HostBridge(name) = traffic { name } else { BRIDGE };
        if bridge != std::mem::replace(&mut present, bridge) && !attach(bridge).await? {
            continue;
        }
        let passes = match traffic {
            Traffic::Dhcp => guest.asks(68, (Ipv4Addr::BROADCAST, 67).into()),
            Traffic::Dns => guest.asks(0, (NODE, 53).into()),
            Traffic::Bridged | Traffic::HostBridge(_) => guest.reaches(NEIGHBOUR, neighbour),
            Traffic::Routed => guest.reaches(OUTSIDE, outside),
            Traffic::Forwarded => outside.reaches(UPLINK, guest),
        };
        blocked.extend((!passes.map_err(|error| error.to_string())?).then(|| traffic.clone()));
    }
    Ok(blocked)
}

/// Makes the two guests ports of a bridge. Returns `false` if that would disturb its spanning tree.
async fn attach(bridge: &str) -> Result<bool, String> {
    let shown = super::rows(&format!("ip -j -d link show {bridge}")).await?;
    let Some(shown) = shown.first().filter(|shown| shown["linkinfo"]["info_data"]["stp_state"] == 0) else {
        return Ok(false);
    };
    for (port, address) in [("acp-probe0", GUEST), ("acp-probe1", NEIGHBOUR)] {
        // The MTU of a bridge is the smallest of its ports.
        batch(None, &format!("link set {port} mtu {} master {bridge} up", shown["mtu"])).await?;
        super::run(&format!("bridge fdb replace {} dev {port} master static", mac(address))).await?;
    }
    let forwards = async || {
        let ports = super::rows(&format!("ip -j -d link show master {bridge}")).await?;
        let is_ready = |port: &&serde_json::Value| {
            port["ifname"].as_str().is_some_and(|name| name.starts_with("acp-probe"))
                && port["linkinfo"]["info_slave_data"]["state"] == "forwarding"
        };
        if ports.iter().filter(is_ready).count() == 2 {
            Ok(true)
        } else {
            Err(format!("the new ports of {bridge} do not forward"))
        }
    };
    until(Instant::now() + SETUP_MAX, SETUP_PAUSE, "the ports of the probe", forwards).await
}
