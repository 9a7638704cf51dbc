//! Connects a caller with a TCP port of a guest on this node.
//!
//! **Invariant**: a connection only goes to an address that the log assigns to this system, through the bridge of a network
//! whose addresses ACP manages. So a caller cannot reach other hosts with the address of the node.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use acp_base::{Code, Failure, Name, Uid};
use acp_io_daemon::{Caller, Context, Full, Permit, Quota};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    Empty,
    cluster::{Get, GetRequest},
    network::OpenTunnelRequest,
};
use acp_wire_model::{
    Kind, Object,
    network::NetworkSpec,
    system::{SystemSpec, SystemState, SystemStatus},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    net::{TcpSocket, TcpStream},
    time::timeout,
};

use crate::lan_addresses::LanInterface;

/// Maximum number of tunnels of a node. Each needs two descriptors and two buffers.
const TUNNELS_MAX: usize = 256;

/// Maximum number of tunnels of one user. The same number is reserved for admins.
const TUNNELS_PER_USER_MAX: usize = 64;

/// Time for which a guest may be silent after the caller has sent everything. The caller may be gone.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// Size of the buffer for each direction.
const BUFFER_BYTES: usize = 128 << 10;

/// Time limit for the guest to accept the connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

type Exchange = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The tunnels of this node.
#[derive(Clone, Debug)]
pub(crate) struct Tunnels {
    context: Context,
    /// By user; `None` stands for all admins.
    places: Quota<Option<Uid>>,
}

impl Tunnels {
    pub(crate) fn new(context: &Context) -> Self {
        Self { context: context.clone(), places: Quota::default() }
    }

    pub(crate) async fn open(
        self,
        caller: Caller,
        OpenTunnelRequest { name, port }: OpenTunnelRequest,
    ) -> Result<(Empty, impl FnOnce(UpgradedStream) -> Exchange + Send), Failure> {
        let user = caller.principal().filter(|principal| principal.rights.is_some()).and_then(|it| it.user.or(it.uid));
        let (place, by) = (take_place(&self.places, user)?, caller.actor());
        let system = self.get(Kind::System, name.as_str()).await?;
        let name = &system.name;
        tracing::info!(system = name, port, by, "tunnel requested");
        if system.status_as::<SystemStatus>().is_none_or(|status| status.state != SystemState::Running) {
            return Err(Failure::precondition(format!(
                "system {name} is not running on this node; to start it: acpctl start {name}"
            )));
        }
        let (bridge, address) = self.address_of(&system, user.is_none()).await?;
        let connected = timeout(CONNECT_LIMIT, connect(&bridge, (address, port).into())).await;
        let guest = connected.unwrap_or_else(|_late| Err(io::ErrorKind::TimedOut.into())).map_err(|error| {
            let hint = match error.kind() {
                io::ErrorKind::ConnectionRefused => "no program listens there",
                _ => "the guest may still be booting, or a firewall blocks the port",
            };
            Failure::unavailable(format!("cannot connect to port {port} of {name} at {address}: {error}; {hint}"))
        })?;
        let serve = move |caller: UpgradedStream| -> Exchange {
            Box::pin(async move {
                // Either side may close the connection at any time.
                drop(forward(caller, guest).await);
                drop(place);
            })
        };
        Ok((Empty {}, serve))
    }

    async fn get(&self, kind: Kind, name: &str) -> Result<Object, Failure> {
        let request = GetRequest { local: Some(true), ..GetRequest::named(kind, name) };
        Ok(self.context.client.service("cluster").call::<Get>(request).await?.object)
    }

    /// Returns the bridge and the address of the first interface in a network with a subnet.
    async fn address_of(&self, system: &Object, is_for_admin: bool) -> Result<(String, IpAddr), Failure> {
        let spec: SystemSpec =
            system.spec_as().map_err(|error| Failure::internal(format!("system {}: {error}", system.name)))?;
        let mut nics: Vec<_> = spec.nics.0.iter().collect();
        nics.sort_by_key(|(_name, nic)| nic.slot);
        let mut on_lan = Vec::new();
        for (name, nic, network) in nics.into_iter().filter_map(|(name, nic)| Some((name, nic, nic.network.as_ref()?)))
        {
            let network = self.get(Kind::Network, network.as_str()).await?;
            let (bridge, Ok(spec)) = (acp_core_network::bridge_link(network.uid), network.spec_as::<NetworkSpec>())
            else {
                continue;
            };
            if let Some(address) = nic.routed_address(&spec) {
                return Ok((bridge, address));
            }
            // On a private switch, a writer can give a guest the address of any other host.
            on_lan.extend(spec.is_physical().then_some((name, nic, spec, bridge)));
        }
        // The members of a project have less access than an admin, so they gain most from misleading one.
        let needs_subnet = match system.name.rsplit_once('.').filter(|_| is_for_admin) {
            Some((_name, project)) => {
                !self.get(Kind::Project, project).await.is_err_and(|no| no.code == Code::NotFound)
            }
            None => false,
        };
        let mut found = Vec::new();
        for (name, nic, network, bridge) in &on_lan {
            let interface = LanInterface { nic, network, bridge, needs_subnet };
            found.extend(interface.addresses(&observed(system, name)).await);
        }
        let usable: Vec<String> = found.iter().flatten().map(ToString::to_string).collect();
        let remedy = format!("to go through its node, add an interface: acpctl set {} --nic default", system.name);
        let name = &system.name;
        Err(match found.into_iter().find_map(Result::err) {
            _ if on_lan.is_empty() => Failure::precondition(format!(
                "system {name} is in no network that can be reached from outside; {remedy}"
            )),
            // `acpctl` recognizes this text, and then connects to the guest itself.
            _ if !usable.is_empty() => Failure::precondition(format!(
                "system {name} has no address in a network of ACP; connect directly to {}; {remedy}",
                usable.join(" or ")
            )),
            Some(reason) => Failure::unavailable(format!("cannot connect to {name}: {reason}; {remedy}")),
            None => Failure::unavailable(format!("cannot connect to {name}: it has no address yet; {remedy}")),
        })
    }
}

/// Returns the addresses that a guest was seen to use on one interface.
fn observed(system: &Object, nic: &Name) -> Vec<IpAddr> {
    let links = system.slots.iter().filter_map(|slot| slot.data["links"].as_array()).flatten();
    let addresses = links.filter(|link| link["nic"] == nic.as_str()).filter_map(|link| link["addresses"].as_array());
    addresses.flatten().filter_map(|address| address.as_str()?.parse().ok()).collect()
}

fn take_place(places: &Quota<Option<Uid>>, user: Option<Uid>) -> Result<Permit<Option<Uid>>, Failure> {
    let (own_max, max) =
        user.map_or((TUNNELS_MAX, TUNNELS_MAX), |_user| (TUNNELS_PER_USER_MAX, TUNNELS_MAX - TUNNELS_PER_USER_MAX));
    places.take(user, own_max, max).map_err(|full| {
        let text = match full {
            Full::Owner(max) => format!("you have {max} tunnels on this node, the maximum; close some"),
            Full::Total(max) => format!("this node has {max} tunnels, the maximum"),
        };
        Failure::new(Code::ResourceExhausted, text)
    })
}

/// Copies data in both directions until both have ended.
async fn forward(caller: impl AsyncRead + AsyncWrite, guest: impl AsyncRead + AsyncWrite) -> io::Result<()> {
    let ((from_caller, mut to_caller), (mut from_guest, mut to_guest)) =
        (tokio::io::split(caller), tokio::io::split(guest));
    let has_sent_all = AtomicBool::new(false);
    let send = async {
        tokio::io::copy_buf(&mut BufReader::with_capacity(BUFFER_BYTES, from_caller), &mut to_guest).await?;
        has_sent_all.store(true, Ordering::Relaxed);
        to_guest.shutdown().await
    };
    let receive = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let is_limited = has_sent_all.load(Ordering::Relaxed);
            match timeout(SILENCE_MAX, from_guest.read(&mut buffer)).await {
                Ok(Ok(0)) => return to_caller.shutdown().await,
                Ok(read) => to_caller.write_all(&buffer[..read?]).await.and(to_caller.flush().await)?,
                Err(_silent) if is_limited => return Ok(()),
                Err(_silent) => {}
            }
        }
    };
    tokio::try_join!(send, receive).map(drop)
}

async fn connect(bridge: &str, guest: SocketAddr) -> io::Result<TcpStream> {
    let socket = if guest.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.bind_device(Some(bridge.as_bytes()))?;
    socket.set_keepalive(true)?;
    socket.set_nodelay(true)?;
    socket.connect(guest).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_leave_tunnels_to_each_other_and_to_admins() {
        let places = Quota::default();
        let take_all = |user| (0..=TUNNELS_MAX).map_while(|_| take_place(&places, user).ok()).collect::<Vec<_>>();
        let taken = [Some(1), Some(2), Some(3), Some(4), None].map(|user| take_all(user.map(Uid::from_u128)));
        assert_eq!(taken.each_ref().map(Vec::len), [64, 64, 64, 0, 64]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_guest_keeps_its_tunnel_only_while_the_caller_is_there() {
        let ((mut caller, near), (mut guest, far)) = (tokio::io::duplex(64), tokio::io::duplex(64));
        let mut tunnel = Box::pin(forward(near, far));
        assert!(timeout(SILENCE_MAX * 10, &mut tunnel).await.is_err());
        caller.shutdown().await.expect("open");
        assert!(timeout(SILENCE_MAX / 2, &mut tunnel).await.is_err());
        guest.write_all(b"late").await.expect("open");
        timeout(SILENCE_MAX * 2, &mut tunnel).await.expect("it ends").expect("no error");
        assert_eq!(caller.read(&mut [0; 8]).await.expect("the answer"), 4);
    }
}
