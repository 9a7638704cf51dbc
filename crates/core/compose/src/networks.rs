//! Translates the networks, the names and the ports of a service.

use std::net::Ipv4Addr;

use acp_base::Name;
use acp_wire_model::{
    Kind, Object,
    cidr::Cidr,
    container::HOST_GATEWAY,
    forward::{Forward, RANGE_MAX},
    merge,
};
use serde_json::{Value, json};

use crate::{
    keys::Key,
    names::{OBJECT_MAX, PART_MAX, fit},
    services::{Instance, Translator},
};

/// Maximum length of a part of a name in DNS.
const LABEL_BYTES_MAX: usize = 63;

/// First number for the overlay of a stack. People choose small ones.
const VNI_MIN: u64 = 78_000;

impl<'a> Translator<'a> {
    pub(crate) fn nics(&mut self, system: &mut Instance<'a>) {
        let (service, mode) = (system.service.clone(), system.service.get("network_mode"));
        for key in ["dns", "dns_search"] {
            system.spec["container"][key] = json!(service.get(key).texts());
        }
        let mut names = self.names_of(&service);
        if !service.get("container_name").is_set() {
            let number = self.systems_of(&service).iter().take_while(|one| **one != system.name).count() + 1;
            names.push(format!("{}-{}-{number}", self.top.get("name").text().unwrap_or_default(), service.name()));
        }
        let mut first = None;
        match mode.text().as_deref().unwrap_or("bridge") {
            "none" => service.get("ports").same(),
            "host" => self.join_lan(&mode, system),
            "bridge" | "default" => first = self.join_networks(system, &names),
            other => match self.owner_of(other).and_then(|owner| self.systems_of(&owner).into_iter().next()) {
                Some(owner) => {
                    system.spec["container"]["network_of"] = json!(owner);
                    system.spec["container"]["depends_on"][owner.as_str()] = json!({ "condition": "started" });
                    self.result.restarts_with.push((system.name.clone(), owner));
                }
                None => mode.refuse("name a service of this stack, like service:vpn, or use networks"),
            },
        }
        for forward in self.forwards(&service) {
            match &first {
                Some(nic) => system.spec["nics"][nic]["forwards"][forward.key()] = json!(forward),
                None if mode.is_set() => {}
                None => service
                    .get("ports")
                    .refuse("the service is only in internal networks, where Docker ignores ports too"),
            }
        }
        self.extra_hosts(system, first.as_deref());
    }

    /// Returns the service that `service:NAME` or `container:NAME` means.
    pub(crate) fn owner_of(&self, text: &str) -> Option<Key<'a>> {
        match text.split_once(':')? {
            ("service", name) => self.service(name),
            (_container, name) => self.services.iter().find(|service| service.value["container_name"] == name).cloned(),
        }
    }

    /// Returns the names of a service in all its networks. `links: [db:database]` gives the service `db` another one.
    fn names_of(&self, service: &Key<'_>) -> Vec<String> {
        let links = self.services.iter().flat_map(|other| other.get("links").texts());
        let links = links.filter_map(|link| Some(link.strip_prefix(service.name())?.strip_prefix(':')?.to_owned()));
        links.chain([service.name().to_owned()]).chain(service.get("container_name").text()).collect()
    }

    /// Adds an interface for each network. Returns the first one that leads outside.
    fn join_networks(&mut self, Instance { service, spec, .. }: &mut Instance<'a>, names: &[String]) -> Option<String> {
        let mut networks = service.get("networks").children();
        if networks.is_empty() {
            networks.push(service.at("networks.default"));
        }
        let mut first = None;
        for settings in networks {
            let about = self.top.get("networks").get(settings.name());
            let mut aliases = [names, &settings.get("aliases").texts()].concat();
            let in_network = about.get("name").text().map(|network| format!("{}.{network}", service.name()));
            aliases.extend(in_network);
            // Docker's resolver does not answer for longer ones either.
            aliases.retain(|alias| alias.split('.').all(|label| label.len() <= LABEL_BYTES_MAX));
            aliases.sort_unstable();
            aliases.dedup();
            // Short names are looked up in the order of the interfaces. The stack's own networks come first, because
            // another stack on an external network may have a service with the same name.
            let start = if about.get("external").is_true() { "x-" } else { "" };
            let key = fit(&format!("{start}{}", settings.name()), PART_MAX).to_string();
            let mac = settings
                .get("mac_address")
                .text()
                .or_else(|| service.get("mac_address").text().filter(|_| first.is_none()));
            spec["nics"][&key] = json!({
                "network": self.network(&about),
                "aliases": aliases,
                "address": settings.get("ipv4_address").text(),
                "address6": settings.get("ipv6_address").text(),
                "mac": mac,
            });
            if !about.get("internal").is_true() {
                first = first.into_iter().chain([key]).min();
            }
        }
        first
    }

    fn join_lan(&mut self, mode: &Key<'_>, system: &mut Instance<'_>) {
        mode.changed("the container gets its own address in the LAN by DHCP, and does not share that of its node");
        let lan = self.all(Kind::Network).find(|network| !network.spec["uplink"].is_null());
        match lan {
            Some(lan) => system.spec["nics"]["lan"] = json!({ "network": lan.name }),
            None => self.need("a network in the LAN: acpctl network create lan --uplink CARD".to_owned()),
        }
    }

    fn extra_hosts(&mut self, system: &mut Instance<'_>, first: Option<&str>) {
        for entry in system.service.get("extra_hosts").children() {
            let text = entry.text().unwrap_or_default();
            let (host, address) = text.split_once(['=', ':']).unwrap_or_default();
            let field = &mut system.spec["container"]["hosts"][host];
            let address = address.trim_matches(['[', ']']);
            *field = json!(field.as_str().map_or_else(|| address.to_owned(), |earlier| format!("{earlier},{address}")));
            if let Some(nic) = first.filter(|_| address == HOST_GATEWAY) {
                system.spec["nics"][nic]["management"] = json!(true);
                if system.old.is_none_or(|old| old.spec["nics"][nic]["management"] != true) {
                    self.need_grant(format!("the services of the node for {}", system.service.name()));
                }
            }
        }
    }

    /// Declares a network unless it is external, and returns its name.
    fn network(&mut self, about: &Key<'_>) -> Name {
        let (given, is_external) = (about.get("name").text(), about.get("external").is_true());
        let usual = format!("{}_{}", self.top.get("name").text().unwrap_or_default(), about.name());
        let given = given.filter(|given| *given != usual);
        let name = match (&given, about.name()) {
            (Some(given), _) if self.cluster.limits.uses.contains(&format!("network/{given}")) => {
                fit(given, OBJECT_MAX)
            }
            (Some(given), _) => self.named(given, OBJECT_MAX),
            (None, "default") => self.name.clone(),
            (None, key) => self.named(&format!("{}-{key}", self.short(self.name)), OBJECT_MAX),
        };
        let (old, key) = (self.existing(Kind::Network, &name), (Kind::Network, name.clone()));
        // Like Docker Compose, a stack uses a network with the given name if somebody else has created it.
        if is_external || (given.is_some() && old.is_some_and(|old| !self.is_own(old))) {
            about.same();
            if old.is_none() && !self.result.assumed.contains_key(&key) {
                self.need(format!("the external network {name}: acpctl network create {name}"));
                let address = self.free_subnet();
                self.result.assumed.insert(key, json!({ "address": address, "nat": true }));
            }
        } else if !self.result.objects.contains_key(&key) {
            let spec = self.network_spec(about, old);
            self.declare(about, Kind::Network, &name, spec);
        }
        name
    }

    fn network_spec(&mut self, about: &Key<'_>, old: Option<&Object>) -> Value {
        ["attachable", "enable_ipv4"].iter().for_each(|key| about.at(key).same());
        if about.value["enable_ipv4"] == false {
            about.get("enable_ipv4").changed("the network has IPv4 too");
        }
        if about.at("ipam.driver").text().is_some_and(|driver| driver != "default") {
            about.at("ipam.driver").refuse("plugins are not supported; give a subnet in ipam.config");
        }
        if about.get("driver").text().is_some_and(|driver| driver != "bridge") {
            about.refuse("only the driver bridge is supported; create the network with acpctl, and make it external");
        } else if about.get("driver_opts").is_set() {
            about.get("driver_opts").changed("they are left out; to set fields of the network, use x-acp");
        }
        let mut spec =
            json!({ "address": old.map(|old| &old.spec["address"]), "nat": !about.get("internal").is_true() });
        for range in about.at("ipam.config").children() {
            let subnet = range.get("subnet").text().unwrap_or_default();
            let (start, length) = subnet.split_once('/').unwrap_or_default();
            let first = match start.parse::<Ipv4Addr>() {
                Ok(start) => Ipv4Addr::from_bits(start.to_bits().saturating_add(1)).to_string(),
                Err(_other) => format!("{}1", start.trim_end_matches('0')),
            };
            let field = if start.contains(':') { "address6" } else { "address" };
            spec[field] = json!(format!("{}/{length}", range.get("gateway").text().unwrap_or(first)));
            if range.get("ip_range").is_set() {
                range.get("ip_range").changed("addresses are assigned from the whole subnet");
            }
        }
        if about.get("enable_ipv6").is_true() && spec["address6"].is_null() {
            about.get("enable_ipv6").changed("the network has only IPv4; for IPv6, give a subnet in ipam");
        }
        if spec["address"].is_null() {
            spec["address"] = json!(self.free_subnet());
        }
        if self.is_floating {
            // An overlay connects services that fail over to different nodes.
            let used: Vec<u64> = self.network_specs().filter_map(|spec| spec["vni"].as_u64()).collect();
            spec["vni"] = json!(
                old.and_then(|old| old.spec["vni"].as_u64())
                    .or_else(|| (VNI_MIN..u64::MAX).find(|vni| !used.contains(vni)))
            );
        }
        // A firewall that somebody has given the network stays. Otherwise the next change would open all ports.
        spec["firewall"] = old.map(|old| old.spec["firewall"].clone()).unwrap_or_default();
        let mut all = json!({});
        merge(&mut all, &spec);
        merge(&mut all, &self.own_fields(about, old));
        all
    }

    fn network_specs(&self) -> impl Iterator<Item = &Value> {
        self.all(Kind::Network)
            .map(|network| &network.spec)
            .chain(self.result.objects.values())
            .chain(self.result.assumed.values())
    }

    fn free_subnet(&mut self) -> Option<String> {
        let used: Vec<Cidr> = self.network_specs().filter_map(|spec| spec["address"].as_str()?.parse().ok()).collect();
        let range =
            self.cluster.limits.subnets.iter().find(|range| range.contains('.')).map_or("10.78.0.0/16", String::as_str);
        let (first, length) = range
            .split_once('/')
            .and_then(|(first, length)| first.parse::<Ipv4Addr>().ok().zip(length.parse::<u8>().ok()))?;
        let count = 1_u32 << 24_u8.saturating_sub(length).min(8);
        let mut all =
            (0..count).map(|number| format!("{}/24", Ipv4Addr::from_bits(first.to_bits() + (number << 8) + 1)));
        let free = all.find(|text| text.parse().is_ok_and(|free: Cidr| used.iter().all(|used| !used.overlaps(&free))));
        if free.is_none() {
            self.need(format!("a free subnet of {range}; delete unused networks, or give a subnet in ipam"));
        }
        free
    }

    /// Returns the forwards of a service. Docker Compose has split its ranges, which are joined again.
    fn forwards(&mut self, service: &Key<'_>) -> Vec<Forward> {
        let mut all: Vec<Forward> = Vec::new();
        for port in service.get("ports").children() {
            let [address, outside, inside, protocol, _mode, _name, _application] =
                ["host_ip", "published", "target", "protocol", "mode", "name", "app_protocol"]
                    .map(|key| port.get(key).text().unwrap_or_default());
            // Docker takes any port of such a range.
            let last = outside.split_once('-').and_then(|(_first, last)| last.parse::<u16>().ok());
            let outside = outside.split('-').next().filter(|first| *first != "0").unwrap_or_default();
            let address = if address.is_empty() { address } else { address + ":" };
            let forward = match format!("{address}{outside}:{inside}/{protocol}").parse::<Forward>() {
                Ok(forward) => forward,
                Err(error) => {
                    port.refuse(error.to_string());
                    continue;
                }
            };
            let mut choices = (forward.port..=last.unwrap_or(forward.port)).map(|port| Forward { port, ..forward });
            let is_free = |one: &Forward| {
                self.user_of(*one).is_none() && !self.result.objects.values().any(|spec| has_port(spec, *one))
            };
            let forward = choices.find(is_free).unwrap_or(forward);
            let continues = |last: &&mut Forward| {
                let next = |first: u16| first.checked_add(last.count);
                (last.is_udp, last.address, next(last.port), next(last.to))
                    == (forward.is_udp, forward.address, Some(forward.port), Some(forward.to))
                    && last.port > 0
                    && last.count < RANGE_MAX
            };
            if let Some(user) = self.user_of(forward) {
                self.need(format!(
                    "{}: port {} is used by system {user}; choose another one",
                    port.path(),
                    forward.port
                ));
            } else if let Some(last) = all.last_mut().filter(continues) {
                last.count += 1;
            } else {
                all.push(forward);
            }
        }
        all
    }

    /// Returns a system of somebody else that has the port of a forward.
    fn user_of(&self, forward: Forward) -> Option<&'a str> {
        self.all(Kind::System)
            .filter(|system| !self.is_own(system))
            .find(|system| has_port(&system.spec, forward))
            .map(|system| system.name.as_str())
    }
}

fn has_port(spec: &Value, forward: Forward) -> bool {
    let nics = spec["nics"].as_object().into_iter().flatten();
    let texts = nics.flat_map(|(_name, nic)| nic["forwards"].as_object().into_iter().flatten());
    let mut others = texts.filter_map(|(_name, text)| text.as_str()?.parse::<Forward>().ok());
    forward.port > 0 && others.any(|other| other.is_udp == forward.is_udp && other.ports().contains(&forward.port))
}
