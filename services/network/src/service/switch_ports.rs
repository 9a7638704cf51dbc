//! Decides which ports Open vSwitch and VPP need.

use std::{io, os::fd::OwnedFd, time::Duration};

use acp_base::{Failure, Uid};
use acp_core_network::{DesiredState, MTU, switch_link};
use acp_io_netlink::TapError;
use acp_wire_api::network::OpenTapReply;
use acp_wire_model::{
    network::{NetworkSpec, VPP, switch_bridge},
    resource::BoundedU32,
};

use super::Service;
use crate::{
    error::OpenError,
    faults::Faults,
    switch::{Port, PortReport, Ports},
    taps::TapPlan,
};

/// Pause between two checks whether a starting QEMU has created its socket.
const SOCKET_PAUSE: Duration = Duration::from_millis(100);

impl Service {
    /// Returns the internal port of a network, if its uplink on this node is a bridge of Open vSwitch or VPP.
    pub(super) fn switch_port(&self, network: Uid) -> Option<Port> {
        let spec = self.objects.declared::<NetworkSpec>(network)?.spec;
        let uplink = spec.uplink_on(&self.here())?;
        let bridge = switch_bridge(uplink)?.to_owned();
        let (vlan, mtu) = (spec.vlan.map_or(0, BoundedU32::get), spec.mtu.map_or(MTU, BoundedU32::get));
        Some(Port { bridge, vlan, mtu, is_vhost_user: false, is_vpp: uplink.starts_with(VPP) })
    }

    /// Sets the desired ports. A vhost-user interface that needs the packet filter loses its port.
    pub(super) fn want_ports(&mut self, desired: &DesiredState, faults: &mut Faults) {
        let internal = |network: &Uid| Some((switch_link(*network), self.switch_port(*network)?));
        let mut ports: Ports = desired.bridges.keys().filter_map(internal).collect();
        for tap in desired.taps.values().filter(|tap| self.vhost_links.get(&tap.link) == Some(&true)) {
            let of_network = switch_link(tap.network);
            let port = ports.get(&of_network).filter(|_| tap.is_trusted && tap.firewall.is_none()).cloned();
            let problem = |name: &str| self.switch.report(name)?.problem;
            let problem = match port {
                Some(port) => {
                    ports.insert(tap.link.clone(), Port { is_vhost_user: true, ..port });
                    problem(&tap.link).filter(|_| problem(&of_network).is_none())
                }
                None => Some("vhost-user does not support its new settings; restart the system".to_owned()),
            };
            if let Some(problem) = problem {
                let reason =
                    format!("interface {} of system {} has no connection: {problem}", tap.nic, tap.system_name);
                faults.reasons.entry(tap.network).or_default().push(reason);
            }
        }
        self.switch.wanted.send_if_modified(|known| known.replace(ports) != *known);
    }

    /// Schedules another reconcile while a QEMU is creating its socket.
    pub(super) fn await_sockets(&mut self) {
        if self.vhost_links.values().any(|is_ready| !is_ready) {
            self.schedule.within(SOCKET_PAUSE);
        }
    }

    /// Creates the directory for the socket of a vhost-user interface. QEMU would hang if the switch did not connect.
    pub(super) fn open_socket(&mut self, tap: &TapPlan) -> Result<(OpenTapReply, Vec<OwnedFd>), OpenError> {
        let network = tap.network();
        let down = |reason: String| OpenError::SwitchDown { network: network.name.to_string(), reason };
        let port = match self.switch.report(&switch_link(network.uid)) {
            None => return Err(down("its port is being added".to_owned())),
            Some(PortReport { problem: Some(problem), .. }) => return Err(down(problem)),
            Some(PortReport { has_dpdk: true, port, .. }) => port,
            Some(PortReport { port, .. }) => {
                return Err(OpenError::Asked(Failure::precondition(format!(
                    "vhost-user needs DPDK, which the bridge {} of Open vSwitch does not use on this node: set it up, or \
                     give the interface model=virtio",
                    port.bridge
                ))));
            }
        };
        self.vhost_links = self.sockets.sweep();
        let reply = tap.reply(port.mtu);
        match self.sockets.open(&reply.link) {
            Ok(directory) => Ok((reply, vec![directory.into()])),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(TapError::Busy(reply.link).into()),
            Err(error) => {
                Err(OpenError::Asked(Failure::unavailable(format!("cannot prepare a vhost-user socket: {error}"))))
            }
        }
    }
}
