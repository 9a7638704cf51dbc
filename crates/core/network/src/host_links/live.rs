//! The addresses and routes that a link has now, as settings for networkd.

use std::net::IpAddr;

use serde_json::Value;

use super::{Manager, UnitFile};

/// Names of the types of a DHCP unique identifier (RFC 8415, section 11), from type 1.
const DUID_TYPES: [&str; 4] = ["link-layer-time", "vendor", "link-layer", "uuid"];

/// State of a link in the kernel and in its DHCP client.
#[derive(Clone, Debug, Default)]
pub struct LiveState {
    /// MTU in bytes.
    pub mtu: u32,
    /// Its `addr_info` from `ip -j address`, without link-local addresses.
    pub addresses: Vec<Value>,
    /// Its routes from `ip -j route show table all`.
    pub routes: Vec<Value>,
    /// DNS servers that systemd-resolved has for it.
    pub dns: Vec<IpAddr>,
    /// Search domains that systemd-resolved has for it.
    pub domains: Vec<String>,
    /// Identifier by which the DHCP server knows its lease (option 61); empty: the MAC address.
    pub client_id: Vec<u8>,
}

fn word(object: &Value, key: &str) -> Option<String> {
    object[key].as_str().map(str::to_owned).or_else(|| object[key].as_u64().map(|number| number.to_string()))
}

impl LiveState {
    fn is_dynamic(&self, family: &str) -> bool {
        self.addresses.iter().any(|address| address["family"] == family && address["dynamic"] == true)
    }

    fn static_addresses(&self) -> impl Iterator<Item = String> {
        let fixed = self.addresses.iter().filter(|address| address["dynamic"] != true);
        fixed.filter_map(|address| Some(format!("{}/{}", word(address, "local")?, address["prefixlen"])))
    }

    /// Describes a static IPv4 address that is not in the configuration of the manager. It may belong to keepalived, and must not
    /// become permanent.
    pub fn foreign_address(&self, configuration: &str) -> Option<String> {
        let is_configured = |address: &str| {
            configuration.split([' ', '\t', '\n', ',', '/']).any(|word| address.split('/').next() == Some(word))
        };
        let address = self.static_addresses().find(|address| !address.contains(':') && !is_configured(address))?;
        Some(format!("the address {address} of another program"))
    }

    /// Returns the addresses that a move to another link must keep. Temporary IPv6 addresses change.
    pub(super) fn lasting_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let lasting = self.addresses.iter().filter(|address| address["family"] == "inet" || address["dynamic"] != true);
        lasting.filter_map(|address| address["local"].as_str()?.parse().ok())
    }

    /// Returns the routes that neither the kernel, nor a router, nor the DHCP client has added.
    fn static_routes(&self) -> impl Iterator<Item = &Value> {
        self.routes.iter().filter(|route| {
            let is_leased = self.is_dynamic("inet")
                && route["dst"] == "default"
                && word(route, "gateway").is_some_and(|to| !to.contains(':'));
            route["type"].is_null()
                && !is_leased
                && !matches!(route["protocol"].as_str(), Some("kernel" | "ra" | "dhcp"))
        })
    }

    /// Returns the next hop of its first default route.
    pub(super) fn gateway(&self) -> Option<String> {
        self.routes.iter().filter(|route| route["dst"] == "default").find_map(|route| word(route, "gateway"))
    }

    pub(super) fn to_file(&self) -> UnitFile {
        let mut file = UnitFile::default();
        if self.mtu != crate::MTU {
            file.add("Link", "MTUBytes", self.mtu);
        }
        self.static_addresses().for_each(|address| file.add("Network", "Address", address));
        if self.is_dynamic("inet") {
            file.add("Network", "DHCP", "ipv4");
            file.add("DHCPv4", "UseDomains", "yes");
        } else {
            self.dns.iter().for_each(|server| file.add("Network", "DNS", server));
            self.domains.iter().for_each(|domain| file.add("Network", "Domains", domain));
        }
        for route in self.static_routes() {
            let is_on_link = route["flags"].as_array().is_some_and(|flags| flags.iter().any(|flag| flag == "onlink"));
            let keys = [
                ("Destination", "dst"),
                ("Gateway", "gateway"),
                ("Metric", "metric"),
                ("Table", "table"),
                ("PreferredSource", "prefsrc"),
            ];
            let pairs = keys
                .into_iter()
                .filter_map(|(ours, theirs)| Some((ours, word(route, theirs).filter(|value| value != "default")?)));
            let all = (route["dst"] == "default" && route["gateway"].is_null())
                .then(|| ("Destination", "0.0.0.0/0".to_owned()));
            file.add_section(
                "Route",
                pairs
                    .chain(all)
                    .chain(word(&route["metrics"][0], "mtu").map(|mtu| ("MTUBytes", mtu)))
                    .chain(is_on_link.then(|| ("GatewayOnLink", "yes".to_owned()))),
            );
        }
        file
    }

    /// Adds the settings with which another link, or another client, gets the same dynamic addresses.
    pub(super) fn keep_leases(&self, file: &mut UnitFile) {
        if self.is_dynamic("inet6") || self.routes.iter().any(|route| route["protocol"] == "ra") {
            // By default, networkd ignores routers on a bridge, and while the host forwards packets.
            file.set("Network", "IPv6AcceptRA", "yes");
        }
        match self.client_id.as_slice() {
            _ if !self.is_dynamic("inet") => {}
            [0xff, a, b, c, d, 0, kind @ 1..=4, data @ ..] => {
                file.set("DHCPv4", "ClientIdentifier", "duid");
                file.set("DHCPv4", "IAID", u32::from_be_bytes([*a, *b, *c, *d]));
                file.set("DHCPv4", "DUIDType", DUID_TYPES[usize::from(kind - 1)]);
                file.set(
                    "DHCPv4",
                    "DUIDRawData",
                    data.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":"),
                );
            }
            _ => file.set("DHCPv4", "ClientIdentifier", "mac"),
        }
    }

    /// Returns the lines for `ip -batch` that restore what this manager would not. Each lacks `dev NAME` at its end.
    pub(super) fn commands(&self, manager: Manager) -> Vec<String> {
        let mut lines = vec![format!("link set up mtu {}", self.mtu)];
        if manager == Manager::Nobody {
            lines.extend(self.static_addresses().map(|address| format!("address replace {address}")));
            let mut routes: Vec<&Value> = self.static_routes().collect();
            // A gateway must be reachable first.
            routes.sort_by_key(|route| !route["gateway"].is_null());
            lines.extend(routes.into_iter().map(|route| {
                let keys =
                    [("to", "dst"), ("via", "gateway"), ("metric", "metric"), ("table", "table"), ("src", "prefsrc")];
                let words =
                    keys.into_iter().filter_map(|(ours, theirs)| Some(format!(" {ours} {}", word(route, theirs)?)));
                format!("route replace{}", words.collect::<String>())
            }));
        }
        lines
    }
}

/// Returns the client identifier that dhclient and dhcpcd build from their DUID (RFC 4361).
pub fn client_id_of_duid(mac: [u8; 6], duid: &[u8]) -> Vec<u8> {
    [&[0xff], &mac[2..], duid].concat()
}

/// Reads the DUID in a lease file of dhclient, which has a line like `default-duid "\000\001.\"";`.
pub fn duid_of_dhclient(leases: &str) -> Option<Vec<u8>> {
    let mut rest =
        leases.lines().find_map(|line| line.strip_prefix("default-duid \"")?.strip_suffix("\";"))?.as_bytes();
    let mut duid = Vec::new();
    loop {
        let byte;
        (byte, rest) = match rest {
            [] => return Some(duid),
            [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', rest @ ..] => {
                ((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'), rest)
            }
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => (*byte, rest),
        };
        duid.push(byte);
    }
}
