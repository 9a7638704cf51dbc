//! Translates the networks and the ports of a service.

use acp_base::Name;
use acp_wire_model::{Kind, cidr::Cidr, forward::Forward, merge};
use serde_json::{Value, json};

use super::{Translator, entries, is_true, items, name, own_fields, texts};

/// Maximum number of ports in a range.
const RANGE_MAX: u16 = 64;

/// First number for the overlay of a stack. People choose small ones.
const VNI_MIN: u64 = 78_000;

impl Translator<'_> {
    pub(super) fn nics(&mut self, key: &str, service: &Value, spec: &mut Value) -> Result<(), String> {
        let usual = json!({ "default": null });
        let networks = match service["network_mode"].as_str() {
            Some("none") => return Ok(()),
            None | Some("bridge" | "default") => {
                Some(&service["networks"]).filter(|given| given.is_object()).unwrap_or(&usual)
            }
            Some(mode) => {
                return Err(format!(
                    "network_mode: each container has its own network, so {mode} is not supported; use ports"
                ));
            }
        };
        // `links: [db:database]` gives the service `db` another name.
        let links = self.services.values().flat_map(|other| texts(&other["links"]));
        let links =
            links.filter_map(|link| link.split_once(':').filter(|(to, _alias)| *to == key).map(|(_to, alias)| alias));
        let own = [Some(key), service["container_name"].as_str(), service["hostname"].as_str()];
        let names: Vec<String> = own.into_iter().flatten().chain(links).map(str::to_owned).collect();
        let mut first: Option<String> = None;
        for (network, settings) in entries(networks) {
            let mut aliases: Vec<&str> = names.iter().map(String::as_str).chain(texts(&settings["aliases"])).collect();
            aliases.sort_unstable();
            aliases.dedup();
            // Short names are looked up in the order of the interfaces. The stack's own networks come first, because
            // another stack on an external network may have a service with the same name.
            let about = &self.project.document["networks"][network];
            let key = if is_external(about) { format!("x-{network}") } else { network.clone() };
            let nic = &mut spec["nics"][&key];
            *nic = json!({ "network": self.network(network)?, "aliases": aliases });
            if let Some(address) = settings.get("ipv4_address") {
                nic["address"] = address.clone();
            }
            if !is_true(&about["internal"]) {
                first = first.into_iter().chain([key]).min();
            }
        }
        for port in items(&service["ports"]) {
            for forward in self.forwards(key, port).map_err(|reason| format!("ports: {reason}"))? {
                let nic = first.as_ref().ok_or("ports: the service is only in internal networks")?;
                spec["nics"][nic]["forwards"][format!("{}{}", forward.protocol(), forward.port)] = json!(forward);
            }
        }
        Ok(())
    }

    /// Declares a network unless it is external, and returns its name.
    fn network(&mut self, key: &str) -> Result<Name, String> {
        let project = self.project;
        let settings = match project.document["networks"].get(key) {
            None if key != "default" => return Err(format!("networks: {key} is not defined")),
            settings => settings.unwrap_or(&Value::Null),
        };
        if is_external(settings) {
            let network = name(settings["name"].as_str().or(settings["external"]["name"].as_str()).unwrap_or(key))?;
            return self.existing(Kind::Network, &network).map(|_found| network.clone()).ok_or_else(|| {
                format!("networks: {network} is external; to create it: acpctl network create {network} --address 10.79.0.1/24")
            });
        }
        if let Some(driver) = settings["driver"].as_str().filter(|driver| *driver != "bridge") {
            return Err(format!(
                "networks: {key} has the driver {driver}; create it with acpctl, and make it external"
            ));
        }
        let network = match settings["name"].as_str() {
            Some(given) => name(given)?,
            None if key == "default" => project.name.clone(),
            None => self.own_name(key)?,
        };
        if !self.stack.objects.contains_key(&(Kind::Network, network.clone())) {
            let old =
                self.existing(Kind::Network, &network).and_then(|old| old.spec["address"].as_str().map(str::to_owned));
            let address = match settings["ipam"]["config"][0]["subnet"].as_str() {
                Some(subnet) => {
                    first_address(subnet).ok_or_else(|| format!("networks: {subnet:?} is no IPv4 subnet"))?
                }
                None => old.or_else(|| self.free_subnet()).ok_or("networks: all subnets of 10.78.0.0/16 are in use")?,
            };
            let mut spec = json!({ "address": address, "nat": !is_true(&settings["internal"]) });
            if self.settings.floating {
                spec["vni"] = self.vni(&network);
            }
            merge(&mut spec, &own_fields(Kind::Network, settings)?);
            self.declare(Kind::Network, &network, spec)?;
        }
        Ok(network)
    }

    /// Returns the number of an overlay, which connects services that fail over to different nodes.
    fn vni(&self, network: &Name) -> Value {
        let old = self.existing(Kind::Network, network).and_then(|old| old.spec["vni"].as_u64());
        let specs = self.cluster.objects.iter().map(|object| &object.spec).chain(self.stack.objects.values());
        let used: Vec<u64> = specs.filter_map(|spec| spec["vni"].as_u64()).collect();
        json!(old.or_else(|| (VNI_MIN..u64::MAX).find(|vni| !used.contains(vni))))
    }

    fn free_subnet(&self) -> Option<String> {
        let specs = self.cluster.objects.iter().map(|object| &object.spec).chain(self.stack.objects.values());
        let used: Vec<Cidr> = specs.filter_map(|spec| spec["address"].as_str()?.parse().ok()).collect();
        let mut all = (0..=u8::MAX).map(|third| format!("10.78.{third}.1/24"));
        all.find(|text| text.parse().is_ok_and(|free: Cidr| used.iter().all(|used| !used.overlaps(&free))))
    }

    /// Parses `[[ADDRESS:]PORTS:]PORTS[/PROTOCOL]`, or the long form.
    fn forwards(&mut self, key: &str, port: &Value) -> Result<Vec<Forward>, String> {
        let field = |field: &str| port[field].as_str().unwrap_or_default();
        let long = format!("{}:{}:{}/{}", field("host_ip"), field("published"), field("target"), field("protocol"));
        let text = port.as_str().unwrap_or(&long);
        let (ports, protocol) = text.split_once('/').unwrap_or((text, ""));
        let mut parts = ports.rsplitn(3, ':');
        let [inside, outside, address] = [(); 3].map(|()| parts.next().unwrap_or_default());
        let is_everywhere = ["", "0.0.0.0", "::", "[::]"].contains(&address);
        if outside.is_empty() || !is_everywhere {
            // Forwarding a port on all addresses would expose what was meant to be private.
            self.note(format!(
                "service {key}: port {inside} is not forwarded, because that needs a fixed port on all addresses of the \
                 node; the node and its ingresses reach it at the container's own address"
            ));
            return Ok(Vec::new());
        }
        let range = |text: &str| {
            let (from, to) = text.split_once('-').unwrap_or((text, text));
            Some(from.parse::<u16>().ok()?..=to.parse().ok()?)
                .filter(|range| (1..=RANGE_MAX.into()).contains(&range.len()))
        };
        let ranges = range(outside).zip(range(inside)).filter(|(outside, inside)| outside.len() == inside.len());
        let (outside, inside) = ranges.filter(|_| ["", "tcp", "udp"].contains(&protocol)).ok_or_else(|| {
            format!("{text:?} is not like 8080:80 or 53:53/udp; a range has at most {RANGE_MAX} ports")
        })?;
        Ok(outside.zip(inside).map(|(port, to)| Forward { is_udp: protocol == "udp", port, to }).collect())
    }
}

/// Returns the first address of a subnet with the prefix length.
fn first_address(subnet: &str) -> Option<String> {
    let (address, length) = subnet.split_once('/')?;
    let first = address.parse::<std::net::Ipv4Addr>().ok()?.to_bits().checked_add(1)?;
    Some(format!("{}/{length}", std::net::Ipv4Addr::from_bits(first)))
}

fn is_external(settings: &Value) -> bool {
    is_true(&settings["external"]) || settings["external"].is_object()
}
