//! Moves the addresses of a link to the bridge whose port it becomes, tests the connection, and moves them back.
//!
//! **Invariant**: at every step, the node's addresses are on at least one of the two. An interrupted sequence can be
//! started again.

use std::{net::IpAddr, time::Duration};

use acp_base::Uid;
use acp_core_network::{ObservedLink, advertisements_sysctl, bridge_mac, no_ipv6_sysctl};
use acp_io_failpoint::point;
use acp_io_netlink::{Holdings, Netlink, NetlinkError};
use rustix::io::Errno;
use tokio::time::{Instant, sleep};

use crate::{effects::set_sysctl, error::StepError};

/// Time limit for neighbours to answer before anything is changed. On a local network, they need milliseconds.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// Time limit for them to answer through the bridge. Switches and other hosts may have to learn the new path.
const TRIAL_TIME: Duration = Duration::from_secs(10);

/// Pause between two checks of the answers.
const LOOK_PAUSE: Duration = Duration::from_millis(20);

/// Number of checks after which silent neighbours are asked again.
const LOOKS_PER_QUESTION: u32 = 25;

/// Maximum number of neighbours that have to answer if there is no gateway. The operator may be connected through any
/// of them.
const NEIGHBOURS_MAX: usize = 64;

/// Moves the routes back to a link. If the kernel rejects a route, the link is released anyway, unless it is down,
/// because then the kernel accepts no routes at all.
pub(super) async fn return_routes(netlink: &Netlink, link: u32, holdings: &Holdings) -> Result<(), NetlinkError> {
    match netlink.add_routes(link, holdings).await {
        Err(NetlinkError::Refused(error)) if error != Errno::NETDOWN => {
            tracing::warn!(%error, "lost a route while releasing a link");
            Ok(())
        }
        result => result,
    }
}

/// A link and a bridge.
#[derive(Debug)]
pub(super) struct BridgePort<'a> {
    pub(super) netlink: &'a Netlink,
    pub(super) link: ObservedLink,
    pub(super) bridge: ObservedLink,
    /// Network of the bridge.
    pub(super) network: Uid,
}

impl BridgePort<'_> {
    /// Makes the link a port of the bridge, which takes over its hardware address, addresses and routes. Open
    /// connections are interrupted for some milliseconds.
    pub(super) async fn join(&self, holdings: &Holdings) -> Result<(), StepError> {
        let (netlink, link, bridge) = (self.netlink, self.link.index, self.bridge.index);
        if !holdings.is_empty() {
            if let Some(mac) = self.link.mac {
                netlink.set_mac(bridge, mac.0).await?;
            }
            point("network.uplink.mac-set")?;
            if holdings.has_ipv6() {
                set_sysctl(&no_ipv6_sysctl(&self.bridge.name), "0")?;
                // The node continues to accept the advertisements of the site's router, even if it routes itself.
                set_sysctl(&advertisements_sysctl(&self.bridge.name), "2")?;
            }
            netlink.set_up(bridge).await?;
            netlink.add_addresses(bridge, holdings).await?;
            point("network.uplink.addresses-added")?;
        }
        if self.link.master != Some(bridge) {
            netlink.set_master(link, bridge).await?;
        }
        point("network.uplink.attached")?;
        netlink.set_up(link).await?;
        netlink.add_routes(bridge, holdings).await?;
        netlink.remove_routes(link, holdings).await?;
        point("network.uplink.routes-moved")?;
        netlink.remove_addresses(link, holdings).await?;
        Ok(point("network.uplink.addresses-removed")?)
    }

    /// Moves everything back to the link.
    pub(super) async fn part(&self, holdings: &Holdings) -> Result<(), StepError> {
        let (netlink, link, bridge) = (self.netlink, self.link.index, self.bridge.index);
        netlink.add_addresses(link, holdings).await?;
        point("network.uplink.addresses-returned")?;
        return_routes(netlink, link, holdings).await?;
        netlink.remove_routes(bridge, holdings).await?;
        point("network.uplink.routes-returned")?;
        if self.link.master == Some(bridge) {
            netlink.release(link).await?;
        }
        point("network.uplink.released")?;
        netlink.remove_addresses(bridge, holdings).await?;
        set_sysctl(&no_ipv6_sysctl(&self.bridge.name), "1")?;
        match netlink.set_mac(bridge, bridge_mac(self.network).0).await {
            // The bridge of a deleted network disappears as soon as it has no port.
            Err(error) if !error.is_missing() => return Err(error.into()),
            Ok(()) | Err(_) => {}
        }
        Ok(point("network.uplink.given-back")?)
    }

    /// Returns the neighbours that answer on the link now and will have to answer through the bridge: the gateways, or
    /// all neighbours if no gateway answers. The operator may be connected through one of them.
    pub(super) async fn answering(&self, holdings: &Holdings) -> Result<Vec<IpAddr>, NetlinkError> {
        let gateways = holdings.gateways();
        let known = self.netlink.neighbours(self.link.index).await?.into_iter().map(|(address, _)| address);
        let others = known.filter(|address| !gateways.contains(address)).take(NEIGHBOURS_MAX);
        let asked: Vec<IpAddr> = gateways.iter().copied().chain(others).collect();
        let awaited = if gateways.is_empty() { &asked } else { &gateways };
        let silent = self.silent(self.link.index, &asked, awaited, ANSWER_TIME_MAX).await?;
        let heard = |of: &[IpAddr]| of.iter().filter(|address| !silent.contains(address)).copied().collect::<Vec<_>>();
        Ok(if heard(&gateways).is_empty() { heard(&asked) } else { heard(&gateways) })
    }

    /// Returns the neighbours that do not answer through the bridge.
    pub(super) async fn lost(&self, heard: &[IpAddr]) -> Result<Vec<IpAddr>, NetlinkError> {
        self.silent(self.bridge.index, heard, heard, TRIAL_TIME).await
    }

    /// Returns those of `asked` that have not answered when all of `awaited` have, or when the time is over.
    async fn silent(
        &self,
        at: u32,
        asked: &[IpAddr],
        awaited: &[IpAddr],
        within: Duration,
    ) -> Result<Vec<IpAddr>, NetlinkError> {
        let (until, mut silent, mut looks) = (Instant::now() + within, asked.to_vec(), 0);
        while awaited.iter().any(|address| silent.contains(address)) && Instant::now() < until {
            if looks % LOOKS_PER_QUESTION == 0 {
                let known = self.netlink.neighbours(at).await?;
                for address in &silent {
                    let is_known = known.iter().any(|(known, _)| known == address);
                    self.netlink.ask_neighbour(at, *address, is_known).await?;
                }
            }
            looks += 1;
            sleep(LOOK_PAUSE).await;
            let known = self.netlink.neighbours(at).await?;
            silent.retain(|address| !known.contains(&(*address, true)));
        }
        Ok(silent)
    }
}
