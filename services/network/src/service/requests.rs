//! Creates taps on request.

use acp_wire_model::{network::NetworkSpec, prefix::Prefix};
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use acp_base::Failure;
use acp_core_network::NetworkInput;
use acp_wire_api::network::OpenTapReply;
use acp_wire_model::{
    host_name::HostName,
    zone::{self, ZoneSpec},
};
use futures_util::FutureExt as _;

use super::{CHANGES_MAX, Service};
use crate::{
    error::OpenError,
    handlers::OpenTap,
    resolvers,
    taps::{TapPlan, coming_system},
};

impl Service {
    /// Creates the requested tap, and applies the rules for its guest before the caller gets an answer.
    pub(super) async fn answer(&mut self, command: OpenTap) {
        let OpenTap { request, answer } = command;
        // An update closes a container before it starts it, and that change may still be in the queue.
        (0..CHANGES_MAX).map_while(|_| self.objects.next().now_or_never()).for_each(drop);
        let is_on_trial = self.objects.get(request.system).is_some_and(|system| system.runtime.trial.is_some());
        let planned = TapPlan::new(&self.here(), &self.objects, &request);
        if self.tracks_bridges.is_none() && planned.as_ref().is_ok_and(TapPlan::has_firewall) {
            self.tracks_bridges = self.guard.tracks_bridges().await;
        }
        let mut result = match planned {
            Ok(tap) if tap.is_unprotected(self.tracks_bridges) => Err(tap.unprotected()),
            Ok(tap) if tap.is_vhost_user => self.open_socket(&tap),
            Ok(tap) => self.open(tap).await,
            Err(error) => Err(error),
        };
        let link = result.as_ref().ok().map(|(reply, _tap)| reply.link.clone());
        if result.is_ok() {
            self.coming.extend(coming_system(&self.objects, &request).map(|system| (system.uid, system)));
            // The link carries no traffic before the caller has the answer.
            if is_on_trial || self.unfiltered.is_some() || !link.is_some_and(|link| self.guarded.contains(&link)) {
                self.reconcile().await;
            }
            // The isolation and a firewall must be active before the guest starts.
            if let Some(reason) = &self.unfiltered {
                let text = format!("cannot apply its packet filter rules on this node: {reason}");
                result = Err(OpenError::Asked(Failure::unavailable(text)));
            }
        }
        // If the caller has stopped waiting, the file descriptor is closed and the tap disappears.
        drop(answer.send(result));
        self.look_soon();
    }

    async fn open(&mut self, tap: TapPlan) -> Result<(OpenTapReply, Vec<OwnedFd>), OpenError> {
        let mut bridge = tap.bridge(&self.netlink).await?;
        if bridge.is_none() {
            self.reconcile().await;
            bridge = tap.bridge(&self.netlink).await?;
        }
        match bridge {
            Some(bridge) => tap.open(&self.netlink, &bridge, self.names_of(tap.network())).await,
            None => Err(self.no_bridge(&tap)),
        }
    }

    /// Returns the name servers and the search domain for a container in this network. As for guests with DHCP, this is
    /// only the node itself if it answers, because some programs ask all name servers and accept the first answer that
    /// a name does not exist.
    fn names_of(&self, network: &NetworkInput) -> (Vec<IpAddr>, Option<HostName>) {
        let zones = self.objects.all::<ZoneSpec>();
        let zone = zones.into_iter().find(|zone| zone.name.as_str() == zone::DEFAULT && self.name_servers.is_none());
        // Networks without DHCP were not tested.
        let silent = &self.dhcp.silent;
        let is_silent = silent.contains(&network.uid) || (!network.spec.dhcp && !silent.is_empty());
        let NetworkSpec { address, address6, .. } = &network.spec;
        let bridge = address.as_ref().or(address6.as_ref()).and_then(|text| text.parse::<Prefix>().ok());
        if let (Some(zone), Some(bridge), false) = (zone, bridge, is_silent) {
            return (vec![bridge.address()], Some(zone.spec.domain));
        }
        let others =
            self.name_servers.clone().or_else(resolvers::of_node).filter(|_| network.spec.nat && address.is_some());
        (others.into_iter().flatten().map(IpAddr::V4).collect(), None)
    }

    fn no_bridge(&self, tap: &TapPlan) -> OpenError {
        let network = tap.network();
        let snapshot = self.snapshot.borrow().clone();
        let status = snapshot.as_ref().and_then(|networks| networks.get(&network.uid));
        let reason = status.map_or_else(|| "its bridge is missing".to_owned(), |status| status.reason.clone());
        OpenError::NoBridge { network: network.name.to_string(), reason }
    }
}
