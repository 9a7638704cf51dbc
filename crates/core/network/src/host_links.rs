//! Cards, bonds, VLANs and bridges of the host, as files of systemd-networkd (ADR 0046).
//!
//! [`Host::change`] edits a copy of ACP's files. [`Change::trial`] and [`Change::commit`] return the files to write. A root helper
//! of the network service reads the host, writes the files and runs the programs.
//!
//! **Invariant**: a text of a request reaches a file only after it was parsed, or found among the links of the host.

mod files;
pub mod ifupdown;
mod live;
mod settings;
mod unit_file;

use std::collections::BTreeMap;

use acp_wire_api::network::SetLinkRequest;
use acp_wire_model::network::Bond;
pub use files::{
    Change, FileChanges, NETWORKD_SETTINGS, PERMANENT_DIRECTORY, PREFIX, RESOLV_CONF, TRIAL_DIRECTORY, TRIAL_PREFIX,
};
pub use live::{LiveState, client_id_of_duid, duid_of_dhclient};
use serde::{Deserialize, Serialize};
pub use unit_file::UnitFile;

use crate::{BRIDGE_PREFIX, LINK_NAME_LEN_MAX};

/// Beginning of the names of the host's bridges that ACP creates.
pub const HOST_BRIDGE_PREFIX: &str = "acph";

/// Beginning of the names of bonds.
pub const BOND_PREFIX: &str = "acpo";

/// Section with ACP's notes in a file. systemd ignores it.
pub const NOTES: &str = "X-ACP";

/// Advice for a link that ACP does not take over.
const OWN_BRIDGE: &str =
    "configure it with the host's tools; for guests, create a bridge there and use that as the uplink";

/// Program that configures a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Manager {
    /// None. The link may have addresses that somebody has added by hand.
    #[default]
    Nobody,
    /// systemd-networkd with a file of the host, or of netplan.
    Networkd,
    /// ifupdown.
    Ifupdown,
    /// NetworkManager.
    NetworkManager,
}

impl Manager {
    /// Returns its name for users and for the notes in a file.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Nobody => "nobody",
            Self::Networkd => "networkd",
            Self::Ifupdown => "ifupdown",
            Self::NetworkManager => "NetworkManager",
        }
    }

    /// Returns the manager that a link had before it got this file.
    pub fn before(file: &UnitFile) -> Option<Self> {
        let all = [Self::Nobody, Self::Networkd, Self::Ifupdown, Self::NetworkManager];
        all.into_iter().find(|manager| file.get(NOTES, "Previous") == Some(manager.name()))
    }
}

/// A link of the host.
#[derive(Clone, Debug, Default)]
pub struct HostLink {
    /// Kind as the kernel names it; empty for a card.
    pub kind: String,
    /// Present MAC address.
    pub mac: String,
    /// MAC address of the hardware, if it has one.
    pub permanent_mac: Option<String>,
    /// Bridge or bond of which it is a port.
    pub master: Option<String>,
    /// Its manager, apart from ACP's files.
    pub manager: Manager,
    /// Path and content of the file with which the host's networkd configures it, or did before.
    pub source: Option<(String, UnitFile)>,
    /// Addresses, routes and DNS servers that it has now.
    pub live: LiveState,
    /// A feature that would be lost under networkd, like `Wi-Fi`.
    pub unsupported: Option<String>,
}

/// ACP's files, by the names of their links.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkFiles {
    /// Files `.network`.
    pub networks: BTreeMap<String, UnitFile>,
    /// Files `.netdev`, which create bonds, VLANs and bridges.
    pub devices: BTreeMap<String, UnitFile>,
}

/// The network configuration of a host.
#[derive(Clone, Debug, Default)]
pub struct Host {
    /// Its links by name.
    pub links: BTreeMap<String, HostLink>,
    /// ACP's files.
    pub files: LinkFiles,
    /// Names of these files. A card may have another name by now.
    pub file_names: Vec<String>,
    /// Configuration files of ifupdown, by path.
    pub interfaces: BTreeMap<String, String>,
    /// Content of `resolv.conf`, unless systemd-resolved runs.
    pub resolv_conf: Option<String>,
}

/// A change that an operator or a network asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Changes the settings of a link.
    Set(SetLinkRequest),
    /// Returns a link to its previous manager.
    Reset(String),
    /// Puts a link into a bridge, if it has none, and applies the MTU and the bond mode of the request.
    AddBridge(SetLinkRequest),
    /// Takes a link out of its bridge. It is reset if ACP manages it only for that bridge.
    RemoveBridge(String),
}

impl Request {
    /// Returns the link as the request names it.
    pub fn link(&self) -> &str {
        match self {
            Self::Set(request) | Self::AddBridge(request) => &request.link,
            Self::Reset(link) | Self::RemoveBridge(link) => link,
        }
    }
}

impl LinkFiles {
    fn master(&self, link: &str) -> Option<String> {
        let file = self.networks.get(link)?;
        file.get("Network", "Bond").or(file.get("Network", "Bridge")).map(str::to_owned)
    }

    /// Returns the link that has the addresses of this one: its bridge, its bond, or the link itself.
    pub fn top(&self, link: &str) -> String {
        // A card is in a bond, and that in a bridge. The limit ends a loop in edited files.
        std::iter::successors(Some(link.to_owned()), |link| self.master(link)).take(3).last().unwrap_or_default()
    }

    /// Returns all links with the same top.
    fn stack(&self, link: &str) -> Vec<String> {
        self.networks.keys().filter(|other| self.top(other) == self.top(link)).cloned().collect()
    }

    fn file(&mut self, link: &str) -> &mut UnitFile {
        self.networks.entry(link.to_owned()).or_default()
    }

    fn add_device(&mut self, name: &str, text: &str) {
        self.devices.insert(name.to_owned(), UnitFile::parse(&format!("[NetDev]\nName={name}\n{text}")));
        self.file(name).set("Match", "Name", name);
    }

    fn remove(&mut self, link: &str) {
        self.networks.remove(link);
        self.devices.remove(link);
        for file in self.networks.values_mut() {
            file.take(|_section, key, value| ["VLAN", "Bridge"].contains(&key) && value == link);
        }
    }

    /// Moves the addresses, routes and DNS servers of a link to another one.
    fn move_settings(&mut self, from: &str, to: &str) {
        let mut settings = self.file(from).take(|section, key, _value| !settings::stays_with_link(section, key));
        if let Some(mtu) = self.file(from).get("Link", "MTUBytes") {
            settings.set("Link", "MTUBytes", mtu);
        }
        self.file(to).take(|section, key, _value| !settings::stays_with_link(section, key));
        self.file(to).append(settings);
    }
}

impl Host {
    /// Returns the change for a request.
    ///
    /// # Errors
    /// The reason why the request is refused, with a remedy.
    pub fn change(&self, request: &Request) -> Result<Change, String> {
        let mut files = self.files.clone();
        match request {
            Request::Set(set) | Request::AddBridge(set) => {
                let link = self.adopt(&mut files, &set.link, set.bond)?;
                let is_uplink = self
                    .links
                    .get(&link)
                    .and_then(|link| link.master.as_ref())
                    .is_some_and(|master| master.starts_with(BRIDGE_PREFIX));
                let is_for_network = matches!(request, Request::AddBridge(_));
                if is_for_network || is_uplink && set.addresses.iter().any(|address| address != "none") {
                    self.add_bridge(&mut files, &link);
                }
                for link in files.stack(&link).iter().filter(|_| !is_for_network) {
                    files.file(link).set(NOTES, "SetByOperator", "yes");
                }
                settings::apply(self, &mut files, &link, set)?;
            }
            Request::Reset(link) => {
                let link = self.managed(link)?;
                let is_used = |other: &HostLink| other.master.as_ref() == Some(&files.top(&link));
                if self.links.iter().any(|(name, other)| name.starts_with("acpq") && is_used(other)) {
                    return Err(format!(
                        "a network uses {link} as its uplink; delete it or change its uplink first: acpctl network list"
                    ));
                }
                reset(&mut files, &link)?;
            }
            Request::RemoveBridge(link) => {
                let Ok(link) = self.managed(link) else { return Ok(Change::new(self, files, request)) };
                let (stack, bridge) = (files.stack(&link), files.top(&link));
                if stack.iter().all(|link| files.networks[link].get(NOTES, "SetByOperator").is_none()) {
                    reset(&mut files, &link)?;
                } else if let Some(port) = stack
                    .iter()
                    .find(|port| bridge.starts_with(HOST_BRIDGE_PREFIX) && files.master(port).as_ref() == Some(&bridge))
                {
                    files.move_settings(&bridge, port);
                    files.remove(&bridge);
                }
            }
        }
        settings::complete(&mut files);
        Ok(Change::new(self, files, request))
    }

    /// Returns the first link of a name like `eno1+eno2`, if ACP manages it.
    fn managed(&self, name: &str) -> Result<String, String> {
        let link = name.split('+').next().filter(|link| self.files.networks.contains_key(*link));
        link.map(str::to_owned).ok_or_else(|| format!("ACP does not manage {name}; see: acpctl node link list"))
    }

    /// Adds the files for a card, bond or VLAN that has none yet. Returns the name of its link.
    fn adopt(&self, files: &mut LinkFiles, name: &str, mode: Option<Bond>) -> Result<String, String> {
        if name.contains('+') {
            return self.adopt_bond(files, name, mode);
        } else if mode.is_some() {
            return Err("bond: give the cards to bond, like eno1+eno2".to_owned());
        }
        match name.rsplit_once('.').filter(|_| !self.links.contains_key(name) && !files.networks.contains_key(name)) {
            None => self.adopt_card(files, name)?,
            Some((parent, tag)) => {
                let tag =
                    tag.parse::<u32>().ok().filter(|number| (1..=4094).contains(number) && number.to_string() == tag);
                let tag = tag.ok_or_else(|| format!("link: {name:?} does not end with a VLAN tag from 1 to 4094"))?;
                if name.len() > LINK_NAME_LEN_MAX {
                    return Err(format!("link: {name} is longer than the kernel's limit of {LINK_NAME_LEN_MAX} bytes"));
                }
                self.adopt_card(files, parent)?;
                if let Some(bond) = files.file(parent).get("Network", "Bond") {
                    return Err(format!("link: {parent} is part of a bond; give {bond}.{tag}"));
                }
                files.file(parent).add("Network", "VLAN", name);
                files.add_device(name, &format!("Kind=vlan\n[VLAN]\nId={tag}"));
            }
        }
        Ok(name.to_owned())
    }

    fn adopt_card(&self, files: &mut LinkFiles, name: &str) -> Result<(), String> {
        if files.networks.contains_key(name) {
            return Ok(());
        }
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
        let link = self
            .links
            .get(name)
            .filter(|link| is_plain && !name.starts_with("acp") && name != "lo" && !link.mac.is_empty());
        let link = link.ok_or_else(|| format!("the host has no network card {name:?}; see: acpctl node link list"))?;
        if let Some(master) = link.master.as_ref().filter(|master| !master.starts_with(BRIDGE_PREFIX)) {
            return Err(format!("{name} is already a port of {master}; use that link"));
        } else if let Some(feature) = &link.unsupported {
            return Err(format!("{name} uses {feature}, which ACP cannot take over: {OWN_BRIDGE}"));
        } else if !["", "veth"].contains(&link.kind.as_str())
            && matches!(link.manager, Manager::Ifupdown | Manager::NetworkManager)
        {
            return Err(format!("{name} is a {} that {} creates: {OWN_BRIDGE}", link.kind, link.manager.name()));
        }
        files.networks.insert(name.to_owned(), settings::adopted(name, link));
        Ok(())
    }

    fn adopt_bond(&self, files: &mut LinkFiles, name: &str, mode: Option<Bond>) -> Result<String, String> {
        let mut cards: Vec<&str> = name.split('+').collect();
        cards.iter().try_for_each(|card| self.adopt_card(files, card))?;
        let word = |mode| if mode == Bond::Lacp { "802.3ad" } else { "active-backup" };
        if let Some(master) = cards.iter().find_map(|card| files.master(card)) {
            let ports: Vec<&String> =
                files.networks.keys().filter(|port| files.master(port).as_ref() == Some(&master)).collect();
            let present = files.devices.get(&master).and_then(|device| device.get("Bond", "Mode"));
            cards.sort_unstable();
            return match present.filter(|present| ports == cards && mode.is_none_or(|mode| word(mode) == *present)) {
                Some(_mode) => Ok(master),
                None => Err(format!(
                    "{} already belongs to {master}, with other cards or another mode; reset that link first",
                    ports[0]
                )),
            };
        }
        let mut addressed = cards.iter().filter(|card| settings::has_addresses(&files.networks[**card]));
        let first = *addressed.next().unwrap_or(&cards[0]);
        if let Some(second) = addressed.next() {
            return Err(format!(
                "both {first} and {second} have addresses; remove those of one card first, with --address none"
            ));
        } else if cards.iter().enumerate().any(|(at, card)| cards[..at].contains(card)) {
            return Err(format!("link: {name} names a card twice"));
        }
        let (bond, mode) = (self.free_name(files, BOND_PREFIX), word(mode.unwrap_or_default()));
        let mac = self.links.get(first).map_or("none", |card| &card.mac);
        files.add_device(
            &bond,
            &format!(
                "Kind=bond\nMACAddress={mac}\n[Bond]\nMode={mode}\nMIIMonitorSec=100ms\nTransmitHashPolicy=layer2+3"
            ),
        );
        files.move_settings(first, &bond);
        for card in cards {
            files.file(card).take(|section, key, _value| !settings::stays_with_link(section, key));
            files.file(card).set("Network", "Bond", &bond);
        }
        Ok(bond)
    }

    fn add_bridge(&self, files: &mut LinkFiles, link: &str) {
        let port = files.top(link);
        if port.starts_with(HOST_BRIDGE_PREFIX) {
            return;
        }
        let (bridge, of_bond) = (self.free_name(files, HOST_BRIDGE_PREFIX), files.devices.get(&port));
        let of_card = self.links.get(&port).map(|card| card.mac.as_str());
        let mac = of_bond.and_then(|bond| bond.get("NetDev", "MACAddress")).or(of_card).unwrap_or("none").to_owned();
        // Multicast of guests and nodes would be lost without a querier.
        files.add_device(
            &bridge,
            &format!("Kind=bridge\nMACAddress={mac}\n[Bridge]\nSTP=no\nForwardDelaySec=0\nMulticastSnooping=no"),
        );
        files.move_settings(&port, &bridge);
        files.file(&port).set("Network", "Bridge", &bridge);
    }

    fn free_name(&self, files: &LinkFiles, prefix: &str) -> String {
        let mut names = (0_u32..).map(|number| format!("{prefix}{number}"));
        names.find(|name| !self.links.contains_key(name) && !files.devices.contains_key(name)).unwrap_or_default()
    }
}

fn reset(files: &mut LinkFiles, link: &str) -> Result<(), String> {
    let stack = files.stack(link);
    let vlans = stack.iter().flat_map(|link| files.networks[link].all("Network", "VLAN"));
    if let Some(vlan) = vlans.collect::<Vec<_>>().into_iter().find(|vlan| files.devices.contains_key(*vlan)) {
        return Err(format!("the VLAN {vlan} needs {link}; reset that link first"));
    }
    stack.iter().for_each(|link| files.remove(link));
    Ok(())
}
