//! Network links of the container. They are in the network namespace of this process.

use std::{
    fs::{self, File},
    io::{self, Seek as _, Write as _},
    process::Command,
};

use acp_wire_model::container::Link;
use rustix::fs::{MemfdFlags, memfd_create};

use crate::{
    children,
    error::{ContainerError, ErrorContext as _, or_not},
    scratch::RESOLV_CONF,
};

/// Sysctls that allow every user of a container to bind ports below 1024 and to ping, as under Docker.
const RIGHTS: [(&str, &str); 2] =
    [("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0"), ("/proc/sys/net/ipv4/ping_group_range", "0 65535")];

/// Sets those sysctls. Errors are not fatal: a program that lacks a right reports that itself.
pub(crate) fn give_rights() {
    RIGHTS.iter().for_each(|(path, value)| or_not(fs::write(path, value)));
}

pub(crate) fn set_loopback_up() -> Result<(), ContainerError> {
    ip("link set lo up\n").trying("set its loopback link up")
}

/// Sets the addresses and the default route of a link. Existing ones are not an error.
pub(crate) fn set(link: &Link) -> Result<(), ContainerError> {
    ip(&commands(link)).trying(format!("set up its link {}", link.name))?;
    let is_first = || fs::metadata(RESOLV_CONF).map_or(true, |file| file.len() == 0);
    if link.name_servers.is_empty() || !(link.gateway.is_some() || is_first()) {
        return Ok(());
    }
    fs::write(RESOLV_CONF, resolv_conf(link)).trying("write its name servers")
}

/// Returns the name servers of a single link. Programs accept the first answer that a name does not exist, and the
/// servers of another network may know fewer names.
fn resolv_conf(Link { name_servers, domain, .. }: &Link) -> String {
    let search = domain.iter().map(|domain| format!("search {domain}\n"));
    search.chain(name_servers.iter().map(|server| format!("nameserver {server}\n"))).collect()
}

fn commands(Link { name, address, gateway, address6, gateway6, .. }: &Link) -> String {
    let address = address.iter().map(|address| format!("address replace {address} dev {name}\n"));
    // Duplicate address detection is disabled. It would take a second, in which programs cannot use the address.
    let address6 = address6.iter().map(|address| format!("address replace {address} dev {name} nodad\n"));
    let gateways = gateway.iter().chain(gateway6).map(|gateway| format!("route replace default via {gateway}\n"));
    address.chain(address6).chain([format!("link set {name} up\n")]).chain(gateways).collect()
}

/// Executes these commands with `ip`.
fn ip(commands: &str) -> io::Result<()> {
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
    fn a_link_is_set_up_as_far_as_it_is_known() {
        let bare = Link { name: "eth0".to_owned(), ..Link::default() };
        assert_eq!(commands(&bare), "link set eth0 up\n");
        let full = Link { address: Some("10.0.0.5/24".to_owned()), gateway: Some("10.0.0.1".to_owned()), ..bare };
        let expected = "address replace 10.0.0.5/24 dev eth0\nlink set eth0 up\nroute replace default via 10.0.0.1\n";
        assert_eq!(commands(&full), expected);
        let names =
            Link { name_servers: vec!["10.0.0.1".to_owned()], domain: Some("acp.internal".to_owned()), ..full.clone() };
        assert_eq!(resolv_conf(&names), "search acp.internal\nnameserver 10.0.0.1\n");
        let (address6, gateway6) = (Some("fd00::5/64".to_owned()), Some("fd00::1".to_owned()));
        let both = commands(&Link { address6, gateway6, ..full });
        assert!(both.contains("fd00::5/64 dev eth0 nodad\nlink") && both.ends_with("default via fd00::1\n"), "{both}");
    }
}
