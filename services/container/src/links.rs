//! Network links of the container. They are in the network namespace of this process.

use std::{
    fs::{self, File},
    io::{self, Seek as _, Write as _},
    process::Command,
    sync::{LazyLock, Mutex, MutexGuard, PoisonError},
};

use acp_wire_model::{container::Link, resource::Named, system::ContainerSpec};
use rustix::{
    fs::{MemfdFlags, memfd_create},
    mount::{MountFlags, mount},
};

use crate::{
    children,
    error::{ContainerError, ErrorContext as _, or_not},
    paths::{ETC, RESOLV_CONF},
    resolver,
};

/// Sysctls that allow every user of a container to bind ports below 1024 and to ping, as under Docker. The others
/// announce its addresses, because neighbours may remember them from a deleted container.
const RIGHTS: [(&str, &str); 4] = [
    ("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0"),
    ("/proc/sys/net/ipv4/ping_group_range", "0 65535"),
    ("/proc/sys/net/ipv4/conf/default/arp_notify", "1"),
    ("/proc/sys/net/ipv6/conf/default/ndisc_notify", "1"),
];

/// Addresses and name servers from the links so far, and from the spec.
#[derive(Clone, Debug, Default)]
pub(crate) struct NameSettings {
    addresses: Vec<String>,
    /// The name servers and domains of the networks, as in `resolv.conf`.
    pub(crate) of_networks: String,
    /// Name servers for all other domains.
    pub(crate) upstream: Vec<String>,
    search: Vec<String>,
    /// IDs of its networks.
    pub(crate) networks: Vec<String>,
    /// Addresses of its node, that of the default route first.
    pub(crate) hosts: Vec<String>,
    /// Whether a resolver answers at 127.0.0.11.
    has_resolver: bool,
}

static KNOWN: LazyLock<Mutex<NameSettings>> = LazyLock::new(Mutex::default);

pub(crate) fn known() -> MutexGuard<'static, NameSettings> {
    KNOWN.lock().unwrap_or_else(PoisonError::into_inner)
}

impl NameSettings {
    /// As under Docker, the queries pass the resolver, and a name is first looked up as it is written.
    fn write(&self) -> Result<(), ContainerError> {
        let name_servers = Vec::from_iter(self.has_resolver.then(|| resolver::ADDRESS.to_string()));
        let own = Link { name_servers, gateway: Some(String::new()), search: self.search.clone(), ..Link::default() };
        let options = if self.has_resolver { "options ndots:0\n" } else { "" };
        fs::write(RESOLV_CONF, resolv_conf(&self.of_networks, &own) + options).trying("write its name servers")
    }
}

/// Makes the resolver the only name server of the container.
pub(crate) fn use_resolver() -> Result<(), ContainerError> {
    let mut known = known();
    known.has_resolver = true;
    known.write()
}

/// Returns the addresses that the host name of the container stands for.
pub(crate) fn addresses() -> Vec<String> {
    Some(known().addresses.clone()).filter(|all| !all.is_empty()).unwrap_or_else(|| vec!["127.0.1.1".to_owned()])
}

/// Creates the directory for its files in `/etc`, and writes the name servers and domains of the spec.
pub(crate) fn prepare(spec: &ContainerSpec) -> Result<(), ContainerError> {
    fs::create_dir(ETC).trying("create the directory for its hosts")?;
    mount("etc", ETC, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, c"mode=0755,size=16m")
        .trying("mount the directory for its hosts")?;
    *known() = NameSettings { upstream: spec.dns.clone(), search: spec.dns_search.clone(), ..NameSettings::default() };
    known().write()
}

/// Sets those sysctls. Errors are not fatal: a program that lacks a right reports that itself.
pub(crate) fn give_rights() {
    RIGHTS.iter().for_each(|(path, value)| or_not(fs::write(path, value)));
}

/// Sets the kernel parameters of the spec.
pub(crate) fn set_parameters(parameters: &Named<String>) -> Result<(), ContainerError> {
    parameters.0.iter().try_for_each(|(name, value)| {
        let path = format!("/proc/sys/{}", name.as_str().replace('.', "/"));
        fs::write(path, value).trying(format!("set the kernel parameter {name}"))
    })
}

pub(crate) fn set_loopback_up() -> Result<(), ContainerError> {
    ip("link set lo up\n").trying("set its loopback link up")
}

/// Sets the addresses and the default route of a link. Existing ones are not an error.
pub(crate) fn set(link: &Link) -> Result<(), ContainerError> {
    ip(&commands(link)).trying(format!("set up its link {}", link.name))?;
    if link.uses_dhcp {
        crate::dhcp::start(link).trying(format!("ask for an address on {}", link.name))?;
    }
    let mut known = known();
    known.addresses.extend(
        link.address.iter().chain(&link.address6).filter_map(|address| address.split('/').next()).map(str::to_owned),
    );
    known.networks.extend(link.network.map(|network| network.to_string()));
    let at = if link.gateway.is_some() { 0 } else { known.hosts.len() };
    known.hosts.splice(at..at, link.host.clone());
    known.of_networks = resolv_conf(&known.of_networks, link);
    known.write()
}

/// Adds a link to `resolv.conf`. It has the search domains of all links, but the name servers of only one: programs
/// accept the first answer that a name does not exist, and the servers of another network may know fewer names.
fn resolv_conf(before: &str, link: &Link) -> String {
    let known = |key| before.lines().filter_map(move |line| line.strip_prefix(key)).flat_map(str::split_whitespace);
    let mut servers: Vec<&str> = known("nameserver ").collect();
    if servers.is_empty() || (link.gateway.is_some() && !link.name_servers.is_empty()) {
        servers = link.name_servers.iter().map(String::as_str).collect();
    }
    // The domain of the cluster comes after those of the networks.
    let mut domains: Vec<&str> = known("search ").filter(|known| !link.search.iter().any(|new| new == known)).collect();
    domains.extend(link.search.iter().map(String::as_str));
    let search = (!domains.is_empty()).then(|| format!("search {}\n", domains.join(" ")));
    search.into_iter().chain(servers.iter().map(|server| format!("nameserver {server}\n"))).collect()
}

fn commands(Link { name, address, gateway, address6, gateway6, .. }: &Link) -> String {
    let address = address.iter().map(|address| format!("address replace {address} brd + dev {name}\n"));
    // Duplicate address detection is disabled. It would take a second, in which programs cannot use the address.
    let address6 = address6.iter().map(|address| format!("address replace {address} dev {name} nodad\n"));
    let gateways = gateway.iter().chain(gateway6).map(|gateway| format!("route replace default via {gateway}\n"));
    address.chain(address6).chain([format!("link set {name} up\n")]).chain(gateways).collect()
}

/// Executes these commands with `ip`.
pub(crate) fn ip(commands: &str) -> io::Result<()> {
    let mut batch = File::from(memfd_create("links", MemfdFlags::CLOEXEC)?);
    batch.write_all(commands.as_bytes())?;
    batch.rewind()?;
    let mut command = Command::new("ip");
    command.args(["-batch", "-"]).stdin(batch);
    let (status, said) = children::run(command)?;
    if status == 0 { Ok(()) } else { Err(io::Error::other(said.trim().to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_is_configured_with_the_available_settings() {
        let bare = Link { name: "eth0".to_owned(), ..Link::default() };
        assert_eq!(commands(&bare), "link set eth0 up\n");
        let full = Link { address: Some("10.0.0.5/24".to_owned()), gateway: Some("10.0.0.1".to_owned()), ..bare };
        let expected =
            "address replace 10.0.0.5/24 brd + dev eth0\nlink set eth0 up\nroute replace default via 10.0.0.1\n";
        assert_eq!(commands(&full), expected);
        let names = |server: &str, network: &str, link: &Link| Link {
            name_servers: vec![server.to_owned()],
            search: vec![format!("{network}.net.acp"), "acp".to_owned()],
            ..link.clone()
        };
        let both =
            resolv_conf(&resolv_conf("", &names("10.0.0.1", "a", &full)), &names("10.1.0.1", "b", &Link::default()));
        assert_eq!(both, "search a.net.acp b.net.acp acp\nnameserver 10.0.0.1\n");
        let (address6, gateway6) = (Some("fd00::5/64".to_owned()), Some("fd00::1".to_owned()));
        let both = commands(&Link { address6, gateway6, ..full });
        assert!(both.contains("fd00::5/64 dev eth0 nodad\nlink") && both.ends_with("default via fd00::1\n"), "{both}");
    }
}
