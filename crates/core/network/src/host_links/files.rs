//! The difference between two sets of ACP's files: what to write for the trial and for good, and what to check.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

use super::{Host, LinkFiles, Manager, NOTES, Request, UnitFile, ifupdown, settings};

/// Directory of the files that last.
pub const PERMANENT_DIRECTORY: &str = "/etc/systemd/network";

/// Beginning of their names. networkd uses the first file that matches a link, and those of hosts begin with 10 or more.
pub const PREFIX: &str = "05-acp-";

/// Directory of the files on trial. A power failure removes them.
pub const TRIAL_DIRECTORY: &str = "/run/systemd/network";

/// Beginning of their names. With the same name, a file in `/etc` would hide them.
pub const TRIAL_PREFIX: &str = "04-acp-";

/// Path below `/etc` or `/run`, and content, of the settings that make networkd leave the routes of other programs alone.
pub const NETWORKD_SETTINGS: (&str, &str) =
    ("systemd/networkd.conf.d/acp.conf", "[Network]\nManageForeignRoutes=no\nManageForeignRoutingPolicyRules=no\n");

/// Path of the host's DNS settings.
pub const RESOLV_CONF: &str = "/etc/resolv.conf";

const HEADER: &str = "# Written by ACP. You can edit this file, then run `networkctl reload`.\n";

/// New contents of files by path. `None` deletes a file.
pub type FileChanges = BTreeMap<String, Option<String>>;

/// A change of the host's links.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// ACP's files before the change.
    pub before: LinkFiles,
    /// ACP's files after it.
    pub after: LinkFiles,
    /// The link that has the addresses afterwards.
    pub top: String,
    /// Addresses that it must have then.
    pub addresses: BTreeSet<IpAddr>,
    /// Links whose addresses move to it.
    pub moved_from: Vec<String>,
    /// MTU of each changed link before the change.
    pub mtus: BTreeMap<String, u32>,
    /// Files to write for the trial.
    pub trial: FileChanges,
    /// Files to write afterwards.
    pub commit: FileChanges,
    /// Content of `resolv.conf` before and after the change, if ACP keeps that file.
    pub resolv_conf: Option<[String; 2]>,
    /// The effects, as sentences.
    pub effects: Vec<String>,
}

impl LinkFiles {
    /// Returns the cards and other links that have a file here but not in `other`, with their previous managers.
    pub fn cards_without<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (&'a String, Manager)> {
        let own = self.networks.iter().filter(|(link, _file)| !other.networks.contains_key(*link));
        own.filter_map(|(link, file)| Some((link, Manager::before(file)?)))
    }

    /// Returns the bonds, VLANs and bridges that `other` does not have.
    pub fn devices_without<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a String> {
        self.devices.keys().filter(|link| !other.devices.contains_key(*link))
    }

    fn by_name(&self) -> BTreeMap<String, &UnitFile> {
        let networks = self.networks.iter().map(|(link, file)| (format!("{link}.network"), file));
        networks.chain(self.devices.iter().map(|(link, file)| (format!("{link}.netdev"), file))).collect()
    }
}

impl Host {
    /// Returns the cards whose file of networkd or netplan was edited after ACP had copied it, with the path of that file.
    pub fn edited_sources(&self) -> impl Iterator<Item = (&String, &String)> {
        self.files.networks.iter().filter_map(|(name, file)| {
            let (path, source) = self.links.get(name)?.source.as_ref()?;
            (file.get(NOTES, "Checksum")? != settings::checksum(source)).then_some((name, path))
        })
    }
}

impl Change {
    pub(super) fn new(host: &Host, after: LinkFiles, request: &Request) -> Self {
        let link = request.link().split('+').next().unwrap_or_default();
        let mut change = Self { before: host.files.clone(), top: after.top(link), after, ..Self::default() };
        let links: Vec<_> = host.links.iter().filter(|(name, _link)| change.links().contains(name)).collect();
        change.mtus = links.iter().map(|(name, link)| ((*name).clone(), link.live.mtu)).collect();
        let is_moved = |name: &str| change.after.top(name) == change.top || change.before.top(link) == name;
        let addressed = links.iter().filter(|(name, link)| is_moved(name) && !link.live.addresses.is_empty());
        change.moved_from =
            addressed.clone().map(|(name, _link)| (*name).clone()).filter(|name| *name != change.top).collect();
        let is_replaced = matches!(request, Request::Set(set) if !set.addresses.is_empty() || set.copy_again);
        if let Some(file) = change.after.networks.get(&change.top) {
            let kept = addressed.filter(|_| !is_replaced).flat_map(|(_name, link)| link.live.lasting_addresses());
            change.addresses = kept.chain(settings::addresses(file).map(|prefix| prefix.address())).collect();
        }
        if change.before != change.after {
            change.trial = change.trial_files(host);
            change.resolv_conf = change.resolv_conf(host, request);
            change.commit = change.permanent_files(host);
            change.effects = change.describe();
        }
        change
    }

    /// Returns the links whose file changes.
    pub fn links(&self) -> BTreeSet<&String> {
        let (before, after) = (&self.before.networks, &self.after.networks);
        before.keys().chain(after.keys()).filter(|link| before.get(*link) != after.get(*link)).collect()
    }

    /// Returns whether it deletes a bond, VLAN or bridge.
    pub fn deletes_devices(&self) -> bool {
        self.before.devices_without(&self.after).next().is_some()
    }

    fn trial_files(&self, host: &Host) -> FileChanges {
        let (before, path) = (self.before.by_name(), |name: &str| format!("{TRIAL_DIRECTORY}/{TRIAL_PREFIX}{name}"));
        let changed = self.after.by_name().into_iter().filter(|(name, file)| before.get(name) != Some(file));
        let mut files: FileChanges = changed.map(|(name, file)| (path(&name), Some(file.to_string()))).collect();
        for (link, _manager) in self.before.cards_without(&self.after) {
            let source = host.links.get(link).and_then(|link| link.source.as_ref());
            let mut file =
                source.map_or_else(|| UnitFile::parse("[Link]\nUnmanaged=yes"), |(_path, source)| source.clone());
            file.remove_sections("Match", |_section| true);
            file.add("Match", "Name", link);
            files.insert(path(&format!("{link}.network")), Some(file.to_string()));
        }
        files
    }

    /// Without systemd-resolved, networkd does not write `resolv.conf`, and the previous manager would empty it.
    fn resolv_conf(&self, host: &Host, request: &Request) -> Option<[String; 2]> {
        let before = host.resolv_conf.clone()?;
        if let Request::Set(set) = request
            && !set.dns.is_empty()
        {
            let others = before.lines().filter(|line| !line.starts_with("nameserver")).map(|line| format!("{line}\n"));
            let after = set.dns.iter().map(|server| format!("nameserver {server}\n")).chain(others).collect();
            return Some([before, after]);
        }
        let mut taken = self.after.cards_without(&self.before);
        let is_needed = !self.addresses.is_empty()
            && taken.any(|(_link, manager)| matches!(manager, Manager::Ifupdown | Manager::NetworkManager));
        is_needed.then(|| [before.clone(), before])
    }

    fn permanent_files(&self, host: &Host) -> FileChanges {
        let mut files: FileChanges =
            host.file_names.iter().map(|name| (format!("{PERMANENT_DIRECTORY}/{name}"), None)).collect();
        let before = self.before.by_name();
        for (name, file) in self.after.by_name() {
            let path = format!("{PERMANENT_DIRECTORY}/{PREFIX}{name}");
            // A file that does not change keeps the comments of the operator.
            if files.remove(&path).is_none() || before.get(&name) != Some(&file) {
                files.insert(path, Some(format!("{HEADER}{file}")));
            }
        }
        files.insert(
            format!("/etc/{}", NETWORKD_SETTINGS.0),
            (!self.after.networks.is_empty()).then(|| NETWORKD_SETTINGS.1.to_owned()),
        );
        let mut interfaces = host.interfaces.clone();
        let taken = self.after.cards_without(&self.before).map(|card| (card, true));
        for ((link, manager), is_taken) in taken.chain(self.before.cards_without(&self.after).map(|card| (card, false)))
        {
            if manager == Manager::Ifupdown {
                let edit = if is_taken { ifupdown::disable } else { ifupdown::enable };
                interfaces.values_mut().for_each(|text| *text = edit(text, link));
            } else if manager == Manager::NetworkManager {
                let mac = self.after.networks.get(link).and_then(|file| file.get("Match", "PermanentMACAddress"));
                let device = mac.map_or_else(|| format!("interface-name:{link}"), |mac| format!("mac:{mac}"));
                let dns = if self.resolv_conf.is_some() { "[main]\ndns=none\n" } else { "" };
                let text = format!("[device-acp-{link}]\nmatch-device={device}\nmanaged=0\n{dns}");
                files.insert(format!("/etc/NetworkManager/conf.d/90-acp-{link}.conf"), is_taken.then_some(text));
            }
        }
        files.extend(
            interfaces
                .into_iter()
                .filter(|(path, text)| host.interfaces[path].lines().ne(text.lines()))
                .map(|(path, text)| (path, Some(text))),
        );
        files
    }

    fn describe(&self) -> Vec<String> {
        let (before, after) = (&self.before, &self.after);
        let kind = |files: &LinkFiles, link: &str| {
            files.devices[link].get("NetDev", "Kind").unwrap_or("link").replace("vlan", "VLAN")
        };
        let taken = after.cards_without(before).map(|(link, manager)| match manager {
            Manager::Nobody | Manager::Networkd => format!("ACP writes the file of {link} for systemd-networkd"),
            other => format!("systemd-networkd takes over {link} from {}", other.name()),
        });
        let mut effects: Vec<String> = taken.collect();
        effects
            .extend(after.devices_without(before).map(|link| format!("the {} {link} is created", kind(after, link))));
        effects
            .extend(before.devices_without(after).map(|link| format!("the {} {link} is deleted", kind(before, link))));
        effects.extend(
            before.cards_without(after).map(|(link, _manager)| format!("{link} gets its previous configuration")),
        );
        if let Some(file) = after.networks.get(&self.top) {
            let mut words: Vec<String> = settings::addresses(file).map(|address| address.to_string()).collect();
            words.extend(file.get("DHCPv4", "SendRelease").map(|_value| "an address by DHCP".to_owned()));
            words.extend(words.is_empty().then(|| "no address".to_owned()));
            words.extend(
                file.all("Network", "Gateway")
                    .chain(file.all("Route", "Gateway"))
                    .map(|gateway| format!("gateway {gateway}")),
            );
            words.extend(file.all("Network", "DNS").map(|server| format!("DNS server {server}")));
            words.extend(file.get("Link", "MTUBytes").map(|mtu| format!("MTU {mtu}")));
            effects.push(format!("{} has {}", self.top, words.join(", ")));
        }
        effects.extend(self.resolv_conf.as_ref().map(|_contents| {
            format!("{RESOLV_CONF} is a static file from now on, because systemd-resolved does not run")
        }));
        effects
    }
}
