//! Connections of this node's guests to USB devices of other nodes. They end with this process, and the next one plugs the
//! devices in again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{Failure, Mutex, Name, Uid};
use acp_core_system::passthrough::plug_remote_usb;
use acp_io_daemon::Context;
use acp_io_rpc::{UpgradedStream, socket_pair};
use acp_wire_api::hypervisor::{ConnectUsb, ConnectUsbRequest};
use tokio::{
    io::{copy, split},
    net::UnixStream,
    time::interval,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    operations::hotplug::Plug,
    port::{OwnerHandle, Request},
};

/// Time limit for the other node to take the device from its driver. Other operations on the system wait meanwhile.
const CONNECT_LIMIT: Duration = Duration::from_secs(20);

/// Minimum time between two connections, if a device fails at once.
const RECONNECT_PAUSE: Duration = Duration::from_secs(2);

/// The connections, by system and port. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct UsbClients {
    context: Context,
    owner: OwnerHandle,
    connections: Arc<Mutex<BTreeMap<(Uid, u32), Connection>>>,
}

#[derive(Debug)]
struct Connection {
    device: Name,
    ended: CancellationToken,
    _end_on_drop: DropGuard,
}

impl UsbClients {
    pub(crate) fn new(context: &Context, owner: OwnerHandle) -> Self {
        Self { context: context.clone(), owner, connections: Arc::default() }
    }
}

impl Plug {
    /// Returns the device of the spec that is connected to a port. The other node ends a connection whose device no longer
    /// belongs to the mapping.
    pub(crate) fn connected_usb(&self, port: u32) -> Option<Name> {
        let mut connections = self.usb.connections.lock();
        connections.retain(|_port, connection| !connection.ended.is_cancelled());
        let name = &connections.get(&(self.uid, port))?.device;
        self.spec.devices.0.contains_key(name).then(|| name.clone())
    }

    /// Gives the guest a free device of another node.
    pub(crate) async fn connect_usb(&self, port: u32, name: &Name, node: &Name) -> Result<(), Failure> {
        let there = self.client.on(Some(node)).service("hypervisor").deadline(CONNECT_LIMIT);
        // Unlike a bulk connection, the link between the agents notices a lost node while the device is idle.
        let (_empty, stream) =
            there.upgrade::<ConnectUsb>(ConnectUsbRequest { system: self.uid, device: name.clone() }).await?;
        let (ours, theirs) = socket_pair()?;
        self.apply(plug_remote_usb(port), vec![theirs]).await?;
        let (ended, owner, device) = (CancellationToken::new(), self.usb.owner.clone(), name.clone());
        let connection = Connection { device, ended: ended.clone(), _end_on_drop: ended.clone().drop_guard() };
        self.usb.connections.lock().insert((self.uid, port), connection);
        self.usb.context.spawn("usb", async move {
            let mut pause = interval(RECONNECT_PAUSE);
            pause.reset();
            ended.run_until_cancelled(forward(stream, ours)).await;
            ended.cancel();
            pause.tick().await;
            // The owner task may have ended.
            drop(owner.send(Request::UsbChanged).await);
        });
        Ok(())
    }
}

/// Forwards data until either side ends.
pub(crate) async fn forward(stream: UpgradedStream, mut socket: UnixStream) {
    let ((mut from_node, mut to_node), (mut from_process, mut to_process)) = (split(stream), socket.split());
    let result = tokio::select! {
        result = copy(&mut from_node, &mut to_process) => result,
        result = copy(&mut from_process, &mut to_node) => result,
    };
    tracing::debug!(?result, "the connection of a USB device has ended");
}
