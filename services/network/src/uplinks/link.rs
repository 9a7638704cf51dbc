//! Finds the links of an uplink, and connects a network with a bridge of the host.

use acp_base::Uid;
use acp_core_network::{Alias, BRIDGE_PREFIX, Mac, ObservedLink, bridge_link, bridge_mac, patch_links};
use acp_io_netlink::{Kind, Link};
use rustix::io::Errno;

use super::{DesiredUplink, Obstacle, Uplinks};
use crate::observe::{find, observed_link};

/// First byte of the highest locally administered hardware addresses.
const HIGHEST: u8 = 0xfe;

impl Uplinks {
    /// Returns the first link of an uplink, and the last of the bonds and bridges above it, which may be the link itself.
    pub(super) async fn find_card(&mut self, wish: &DesiredUplink) -> Result<(ObservedLink, ObservedLink), Obstacle> {
        let links: Vec<ObservedLink> = self.netlink.links().await?.into_iter().map(observed_link).collect();
        let mut first = None;
        for name in wish.request.link.split('+') {
            let Some(link) = links.iter().find(|link| link.name == name) else {
                return Err(self.missing(wish, name).await);
            };
            let Some(mac) = link.mac.filter(|_| !link.is_ours() && !name.starts_with(BRIDGE_PREFIX) && name != "lo")
            else {
                return Err(Obstacle::Lasting(format!(
                    "{name} is not connected to a physical network: use a network card of the node"
                )));
            };
            // All links of a bond have the same address.
            if link.master.is_none() {
                self.record(|records| drop(records.cards.insert(name.to_owned(), mac.to_string())))?;
            }
            first.get_or_insert(link);
        }
        let above = |link: &&ObservedLink| links.iter().find(|other| Some(other.index) == link.master);
        let found = first.cloned().zip(std::iter::successors(first, above).last().cloned());
        found.ok_or_else(|| Obstacle::Lasting("the uplink has no name".to_owned()))
    }

    /// Creates a link to a bridge of the host. Nothing else on that bridge is changed.
    pub(super) async fn patch(&self, network: Uid, theirs: &ObservedLink) -> Result<ObservedLink, Obstacle> {
        let [name, other] = patch_links(network);
        match self.netlink.create_patch([&name, &other]).await {
            Err(error) if !error.is(Errno::EXIST) => return Err(error.into()),
            Ok(()) | Err(_) => {}
        }
        let gone = || Obstacle::Passing(format!("the link to {} was just deleted", theirs.name));
        let port = find(&self.netlink, &other).await?.ok_or_else(gone)?;
        let link = find(&self.netlink, &name).await?.ok_or_else(gone)?;
        // The MTU of a bridge is the smallest of its ports.
        for end in [&port, &link].into_iter().filter(|end| end.mtu != theirs.mtu) {
            self.netlink.set_mtu(end.index, theirs.mtu).await?;
        }
        if port.master != Some(theirs.index) {
            // A bridge uses the lowest hardware address of its ports. The site knows the host by that address, so the
            // new port must not change it.
            let Mac(own) = bridge_mac(network);
            self.netlink.set_mac(port.index, [HIGHEST, own[1], own[2], own[3], own[4], own[5]]).await?;
            self.netlink.set_master(port.index, theirs.index).await?;
        }
        self.netlink.set_alias(link.index, &Alias(network).to_string()).await?;
        self.netlink.set_up(port.index).await?;
        Ok(link)
    }

    /// Returns the error for a missing link, with the new name of its network card if it was found. Another kernel or
    /// slot can change the name.
    async fn missing(&self, wish: &DesiredUplink, link: &str) -> Obstacle {
        let gone = format!("link {link} does not exist");
        let card = self.records.cards.get(link).and_then(|mac| mac.parse().ok());
        let links = self.netlink.links().await.unwrap_or_default();
        // Links on top of a network card have the same address.
        let is_above =
            |kind: &Kind| matches!(kind, Kind::Other(kind) if ["bond", "macvlan", "vlan"].contains(&kind.as_str()));
        let is_card = |found: &&Link| {
            let is_link = !matches!(found.kind, Kind::Bridge | Kind::Tap) && !is_above(&found.kind);
            is_link && found.mac.is_some() && found.mac.map(Mac) == card
        };
        let Some(found) = links.iter().find(is_card).map(|found| &found.name) else {
            return Obstacle::Lasting(format!(
                "{gone}; to list the links of the node: acpctl node link list {}",
                self.context.node()
            ));
        };
        let uplink = &wish.request.link;
        let parts: Vec<&str> = uplink.split('+').map(|part| if part == link { found } else { part }).collect();
        Obstacle::Lasting(format!(
            "{gone}: its network card is now called {found}; to use it: acpctl network set {} --at {},uplink={}",
            wish.name,
            self.context.node(),
            parts.join("+")
        ))
    }

    /// Takes the uplink out of a network's bridge.
    pub(super) async fn disconnect(&self, network: Uid, uplink: &str) -> Result<(), Obstacle> {
        let [patch, _theirs] = patch_links(network);
        if let Some(patch) = find(&self.netlink, &patch).await? {
            self.netlink.delete(patch.index).await?;
        }
        let bridge = find(&self.netlink, &bridge_link(network)).await?.map(|bridge| bridge.index);
        if let Some(card) = find(&self.netlink, uplink).await?.filter(|card| bridge.is_some() && card.master == bridge)
        {
            self.netlink.release(card.index).await?;
        }
        Ok(())
    }
}
