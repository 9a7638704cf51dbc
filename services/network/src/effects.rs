//! Executes the steps of a plan.
//!
//! **Invariant**: just before a link is changed, it is looked up again and must belong to ACP. It is then addressed by
//! its index, which the kernel does not soon reuse for another link.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, UdpSocket},
};

use acp_base::Uid;
use acp_core_network::{Alias, DesiredNetwork, OVERLAY_PORT, ObservedLink, Step, no_ipv6_sysctl, overlay_mac};
use acp_io_failpoint::point;
use acp_io_netlink::{Netlink, NetlinkError, Vxlan};
use rustix::io::Errno;

use crate::{
    error::StepError,
    observe::{find, sysctl_path},
};

/// Executes one step. It succeeds if the result already exists.
pub(crate) async fn perform(netlink: &Netlink, step: &Step) -> Result<(), StepError> {
    act(netlink, step).await?;
    Ok(point(name(step))?)
}

/// Returns the name of the failpoint after a step.
const fn name(step: &Step) -> &'static str {
    match step {
        Step::CreateBridge { .. } => "network.step.bridge-created",
        Step::MarkBridge { .. } => "network.step.bridge-marked",
        Step::SetSysctl { .. } => "network.step.sysctl-set",
        Step::RemoveAddress { .. } => "network.step.address-removed",
        Step::AddAddress { .. } => "network.step.address-added",
        Step::SetUp { .. } => "network.step.up",
        Step::Attach { .. } => "network.step.attached",
        Step::SetMtu { .. } => "network.step.mtu-set",
        Step::StandOverlay { .. } => "network.step.overlay-stands",
        Step::SetRemotes { .. } => "network.step.remotes-set",
        Step::StandVlan { .. } => "network.step.vlan-stands",
        Step::DeleteWay { .. } => "network.step.way-deleted",
        Step::DeleteBridge { .. } => "network.step.bridge-deleted",
    }
}

async fn act(netlink: &Netlink, step: &Step) -> Result<(), StepError> {
    match step {
        Step::CreateBridge { network, link, mac } => create_bridge(netlink, *network, link, mac.0).await,
        Step::MarkBridge { network, link } => {
            let bridge = bridge(netlink, *network, link).await?;
            Ok(netlink.set_alias(bridge.index, &Alias(*network).to_string()).await?)
        }
        Step::SetSysctl { key, value, .. } => set_sysctl(key, value),
        Step::RemoveAddress { network, link, address } => {
            let bridge = bridge(netlink, *network, link).await?;
            done_if(
                netlink.remove_address(bridge.index, address.address(), address.length()).await,
                NetlinkError::is_missing,
            )
        }
        Step::AddAddress { network, link, address } => {
            let bridge = bridge(netlink, *network, link).await?;
            let added = netlink.add_address(bridge.index, address.address(), address.length()).await;
            done_if(added, |error| error.is(Errno::EXIST))
        }
        Step::SetUp { link, .. } => Ok(netlink.set_up(ours(netlink, link).await?.index).await?),
        Step::SetMtu { link, mtu, .. } => Ok(netlink.set_mtu(ours(netlink, link).await?.index, *mtu).await?),
        Step::Attach { network, link, bridge: name } => {
            let bridge = bridge(netlink, *network, name).await?;
            Ok(netlink.set_master(ours(netlink, link).await?.index, bridge.index).await?)
        }
        Step::StandOverlay { network, link, bridge: name, vni, local, mtu } => {
            let vxlan = Vxlan { id: *vni, local: Some(*local) };
            let created = netlink.create_vxlan(link, overlay_mac(*network).0, vxlan, OVERLAY_PORT).await;
            done_if(created, |error| error.is(Errno::EXIST))?;
            netlink.set_mtu(ours(netlink, link).await?.index, *mtu).await?;
            plug_in(netlink, *network, link, name).await
        }
        Step::StandVlan { network, link, bridge: name, trunk, tag } => {
            let below = ours(netlink, trunk).await?.index;
            let tag = u16::try_from(*tag).unwrap_or(u16::MAX);
            let created = netlink.create_vlan(link, overlay_mac(*network).0, below, tag).await;
            done_if(created, |error| error.is(Errno::EXIST))?;
            plug_in(netlink, *network, link, name).await
        }
        Step::SetRemotes { link, remotes, .. } => set_remotes(netlink, ours(netlink, link).await?.index, remotes).await,
        Step::DeleteWay { link, .. } => match ours(netlink, link).await {
            Ok(link) => done_if(netlink.delete(link.index).await, NetlinkError::is_missing),
            Err(StepError::Missing(_)) => Ok(()),
            Err(error) => Err(error),
        },
        Step::DeleteBridge { network, link } => match bridge(netlink, *network, link).await {
            Ok(bridge) => done_if(netlink.delete(bridge.index).await, NetlinkError::is_missing),
            Err(StepError::Missing(_)) => Ok(()),
            Err(error) => Err(error),
        },
    }
}

/// Marks the link that connects a network to the outside, and makes it a port of the network's bridge.
async fn plug_in(netlink: &Netlink, network: Uid, link: &str, name: &str) -> Result<(), StepError> {
    let index = ours(netlink, link).await?.index;
    netlink.set_alias(index, &Alias(network).to_string()).await?;
    set_sysctl(&no_ipv6_sysctl(link), "1")?;
    netlink.set_master(index, bridge(netlink, network, name).await?.index).await?;
    Ok(netlink.set_up(index).await?)
}

/// Sets the nodes to which the link of an overlay leads.
async fn set_remotes(netlink: &Netlink, link: u32, wanted: &BTreeSet<IpAddr>) -> Result<(), StepError> {
    let found = netlink.remotes().await?;
    let found: BTreeSet<IpAddr> = found.into_iter().filter(|(at, _)| *at == link).map(|(_, remote)| remote).collect();
    for remote in wanted.difference(&found) {
        done_if(netlink.add_remote(link, *remote).await, |error| error.is(Errno::EXIST))?;
    }
    for remote in found.difference(wanted) {
        done_if(netlink.remove_remote(link, *remote).await, |error| error.is(Errno::NOENT))?;
    }
    Ok(())
}

/// Writes a sysctl. Ignores one that does not exist.
pub(crate) fn set_sysctl(key: &str, value: &str) -> Result<(), StepError> {
    match std::fs::write(sysctl_path(key), value) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StepError::Sysctl { key: key.to_owned(), source: error })
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

async fn create_bridge(netlink: &Netlink, network: Uid, link: &str, mac: [u8; 6]) -> Result<(), StepError> {
    match netlink.create_bridge(link, mac).await {
        Err(error) if error.is(Errno::EXIST) => bridge(netlink, network, link).await.map(drop)?,
        result => result?,
    }
    set_sysctl(&acp_core_network::own_arp_sysctl(link), "1")
}

async fn bridge(netlink: &Netlink, network: Uid, name: &str) -> Result<ObservedLink, StepError> {
    let found = find(netlink, name).await?.ok_or_else(|| StepError::Missing(name.to_owned()))?;
    if found.is_bridge_of(network) { Ok(found) } else { Err(StepError::NotOurs(name.to_owned())) }
}

async fn ours(netlink: &Netlink, name: &str) -> Result<ObservedLink, StepError> {
    let found = find(netlink, name).await?.ok_or_else(|| StepError::Missing(name.to_owned()))?;
    if found.is_ours() { Ok(found) } else { Err(StepError::NotOurs(name.to_owned())) }
}

/// Makes the kernel report the IPv4 address of a network's bridge again, if the bridge has it.
pub(crate) async fn renew_address(netlink: &Netlink, network: &DesiredNetwork) -> Result<(), StepError> {
    let Some(address) = network.address else { return Ok(()) };
    let bridge = bridge(netlink, network.uid, &network.link).await?;
    // The other reconciler decides when an address is added.
    if UdpSocket::bind((address.address(), 0)).is_ok() {
        netlink.renew_address(bridge.index, address.address().into(), address.prefix()).await?;
    }
    Ok(())
}

fn done_if(result: Result<(), NetlinkError>, is_done: impl Fn(&NetlinkError) -> bool) -> Result<(), StepError> {
    match result {
        Err(error) if !is_done(&error) => Err(StepError::Netlink(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}
