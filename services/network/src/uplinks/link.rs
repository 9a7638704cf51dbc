//! Creates the link for the uplink of a network: a network card of the node, a connection to a bridge of the host, or a
//! bond of several links.

use acp_base::Uid;
use acp_core_network::{Alias, LinkKind, Mac, ObservedLink, bond_link, bridge_mac, patch_links};
use acp_io_netlink::{Kind, Link};
use rustix::io::Errno;

use super::{DesiredUplink, LACP, Obstacle, Uplinks};
use crate::observe::find;

/// First byte of the highest locally administered hardware addresses.
const HIGHEST: u8 = 0xfe;

impl Uplinks {
    /// Returns the link that was attached as this uplink, if it exists.
    pub(super) async fn wire(&self, network: Uid, uplink: &str) -> Result<Option<ObservedLink>, Obstacle> {
        if uplink.contains('+') {
            return Ok(find(&self.netlink, &bond_link(network)).await?);
        }
        let [patch, _theirs] = patch_links(network);
        match find(&self.netlink, &patch).await? {
            Some(patch) => Ok(Some(patch)),
            None => Ok(find(&self.netlink, uplink).await?),
        }
    }

    /// Returns the link for the uplink of a network, and creates it if it is a connection to a bridge or a bond.
    pub(super) async fn link(&mut self, network: Uid, wish: &DesiredUplink) -> Result<ObservedLink, Obstacle> {
        let uplink = wish.link.as_str();
        if !uplink.contains('+') {
            let Some(link) = find(&self.netlink, uplink).await? else { return Err(self.missing(wish, uplink).await) };
            let is_theirs = link.kind == LinkKind::Bridge && !link.is_ours();
            return if is_theirs { self.patch(network, &link).await } else { Ok(link) };
        }
        let (is_lacp, uplink) = uplink.strip_prefix(LACP).map_or((false, uplink), |links| (true, links));
        let name = bond_link(network);
        let before = find(&self.netlink, &name).await?.map(|bond| bond.index);
        let mut free = Vec::new();
        for part in uplink.split('+') {
            let Some(link) = find(&self.netlink, part).await? else { return Err(self.missing(wish, part).await) };
            if before.is_some() && link.master == before {
                continue;
            }
            // The address has to be read before the link joins the bond, in which all links have the same one.
            if let Some(mac) = link.mac {
                self.notes.remember_card(part, mac)?;
            }
            self.is_free(&link).await?;
            let found = self.netlink.holdings(link.index).await?;
            if !found.is_empty() {
                return Err(Obstacle::Lasting(format!(
                    "{part} carries {found}: only links without addresses can be bonded"
                )));
            }
            free.push(link.index);
        }
        match self.netlink.create_bond(&name, is_lacp).await {
            Err(error) if !error.is(Errno::EXIST) => return Err(error.into()),
            Ok(()) | Err(_) => {}
        }
        let gone = || Obstacle::Passing(format!("{name} was just deleted"));
        let bond = find(&self.netlink, &name).await?.ok_or_else(gone)?;
        for link in free {
            // The kernel accepts only links that are down.
            self.netlink.set_down(link).await?;
            self.netlink.set_master(link, bond.index).await?;
        }
        self.netlink.set_alias(bond.index, &Alias(network).to_string()).await?;
        self.netlink.set_up(bond.index).await?;
        Ok(bond)
    }

    /// Creates a link to a bridge of the host. Nothing else on that bridge is changed.
    async fn patch(&self, network: Uid, theirs: &ObservedLink) -> Result<ObservedLink, Obstacle> {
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
        let card = self.notes.card(link);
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
                "{gone}; to list the links of the node: acpctl node show {}",
                self.context.node()
            ));
        };
        let uplink = wish.link.strip_prefix(LACP).unwrap_or(&wish.link);
        let parts: Vec<&str> = uplink.split('+').map(|part| if part == link { found } else { part }).collect();
        Obstacle::Lasting(format!(
            "{gone}: its network card is now called {found}; to use it: acpctl network set {} --at {},uplink={}",
            wish.name,
            self.context.node(),
            parts.join("+")
        ))
    }

    /// Deletes the bond or connection that was created for a network. Its links are free then.
    pub(super) async fn unbond(&self, network: Uid) -> Result<(), Obstacle> {
        let [patch, _theirs] = patch_links(network);
        for made in [bond_link(network), patch] {
            let found = find(&self.netlink, &made).await?;
            if let Some(found) = found.filter(|found| found.alias == Some(Alias(network).to_string())) {
                self.netlink.delete(found.index).await?;
            }
        }
        Ok(())
    }
}
