//! Connects a caller with a TCP port of a guest on this node.
//!
//! **Invariant**: a connection only goes to an address that the log assigns to this system, through the bridge of a network
//! whose addresses ACP manages. So a caller cannot reach other hosts with the address of the node.

use acp_wire_model::network::NetworkSpec;
use std::net::IpAddr;
use std::{io, net::SocketAddr, pin::Pin, sync::Arc, time::Duration};

use acp_base::{Code, Failure};
use acp_io_daemon::Context;
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    Empty,
    cluster::{Get, GetRequest},
    network::OpenTunnelRequest,
};
use acp_wire_model::{
    Kind, Object,
    system::{SystemSpec, SystemState, SystemStatus},
};
use tokio::{
    net::{TcpSocket, TcpStream},
    sync::Semaphore,
};

/// Maximum number of tunnels of a node. Each needs two descriptors and two buffers.
const TUNNELS_MAX: usize = 256;

/// Size of the buffer for each direction.
const BUFFER_BYTES: usize = 128 << 10;

/// Time limit for the guest to accept the connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

type Exchange = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The tunnels of this node.
#[derive(Clone, Debug)]
pub(crate) struct Tunnels {
    context: Context,
    places: Arc<Semaphore>,
}

impl Tunnels {
    pub(crate) fn new(context: &Context) -> Self {
        Self { context: context.clone(), places: Arc::new(Semaphore::new(TUNNELS_MAX)) }
    }

    pub(crate) async fn open(
        self,
        by: String,
        OpenTunnelRequest { name, port }: OpenTunnelRequest,
    ) -> Result<(Empty, impl FnOnce(UpgradedStream) -> Exchange + Send), Failure> {
        let full =
            |_full| Failure::new(Code::ResourceExhausted, format!("this node has {TUNNELS_MAX} tunnels, the maximum"));
        let place = Arc::clone(&self.places).try_acquire_owned().map_err(full)?;
        let system = self.get(Kind::System, name.as_str()).await?;
        let name = &system.name;
        tracing::info!(system = name, port, by, "tunnel requested");
        if system.status_as::<SystemStatus>().is_none_or(|status| status.state != SystemState::Running) {
            return Err(Failure::precondition(format!(
                "system {name} is not running on this node; to start it: acpctl start {name}"
            )));
        }
        let (bridge, address) = self.address_of(&system).await?;
        let connected = tokio::time::timeout(CONNECT_LIMIT, connect(&bridge, (address, port).into())).await;
        let mut guest = connected.unwrap_or_else(|_late| Err(io::ErrorKind::TimedOut.into())).map_err(|error| {
            let hint = match error.kind() {
                io::ErrorKind::ConnectionRefused => "no program listens there",
                _ => "the guest may still be booting, or a firewall blocks the port",
            };
            Failure::unavailable(format!("cannot connect to port {port} of {name} at {address}: {error}; {hint}"))
        })?;
        let serve = move |mut caller: UpgradedStream| -> Exchange {
            Box::pin(async move {
                // Either side may close the connection at any time.
                drop(
                    tokio::io::copy_bidirectional_with_sizes(&mut caller, &mut guest, BUFFER_BYTES, BUFFER_BYTES).await,
                );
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
    async fn address_of(&self, system: &Object) -> Result<(String, IpAddr), Failure> {
        let spec: SystemSpec =
            system.spec_as().map_err(|error| Failure::internal(format!("system {}: {error}", system.name)))?;
        let mut nics: Vec<_> = spec.nics.0.values().collect();
        nics.sort_by_key(|nic| nic.slot);
        for (nic, network) in nics.iter().filter_map(|nic| Some((nic, nic.network.as_ref()?))) {
            let network = self.get(Kind::Network, network.as_str()).await?;
            if let Some(address) = network.spec_as::<NetworkSpec>().ok().and_then(|spec| nic.routed_address(&spec)) {
                return Ok((acp_core_network::bridge_link(network.uid), address));
            }
        }
        // `acpctl` recognizes this text, and then connects to the guest itself.
        Err(Failure::precondition(format!(
            "system {0} has no address in a network of ACP; connect to it directly, or add one: acpctl set {0} --nic default",
            system.name
        )))
    }
}

async fn connect(bridge: &str, guest: SocketAddr) -> io::Result<TcpStream> {
    let socket = if guest.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.bind_device(Some(bridge.as_bytes()))?;
    socket.set_keepalive(true)?;
    socket.set_nodelay(true)?;
    socket.connect(guest).await
}
