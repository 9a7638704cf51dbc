//! Names that a container resolves without a name server: those of its spec, and those of its networks.
//!
//! The service `dns` writes a file for each network, with lines of the form `NAME ADDRESS` in lower case.

use std::{fs, net::IpAddr};

use acp_wire_model::{container::HOST_GATEWAY, system::ContainerSpec};

use crate::{links, paths::NAMES};

/// Returns the content of `/etc/hosts`. `node` has the addresses of the node.
pub(crate) fn hosts_file(
    spec: &ContainerSpec,
    host_name: &str,
    own: &[String],
    node: &[String],
    say: impl Fn(&str),
) -> String {
    let mut lines = vec!["127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n".to_owned()];
    for (name, addresses) in &spec.hosts.0 {
        for address in addresses.split(',') {
            match if address == HOST_GATEWAY { node.first().map(String::as_str) } else { Some(address) } {
                Some(address) => lines.push(format!("{address}\t{name}\n")),
                None => {
                    say(&format!("{name} has no address, because the node is the gateway of none of its interfaces"))
                }
            }
        }
    }
    lines.extend(own.iter().map(|address| format!("{address}\t{host_name}\n")));
    lines.concat()
}

/// Returns the files of the container's networks. They are read for each query, so changes apply at once.
pub(crate) fn tables() -> impl Iterator<Item = String> {
    let networks = links::known().networks.clone();
    networks.into_iter().filter_map(|network| fs::read_to_string(format!("{NAMES}/{network}")).ok())
}

/// Returns the addresses of a name in the first network that has it.
pub(crate) fn addresses(mut tables: impl Iterator<Item = String>, name: &str) -> Option<Vec<IpAddr>> {
    tables.find_map(|table| {
        let found = table.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        Some(found.collect::<Vec<_>>()).filter(|found| !found.is_empty())
    })
}

/// Returns the system for a name like `7.0.77.10.in-addr.arpa`.
pub(crate) fn owner(mut tables: impl Iterator<Item = String>, reverse: &str) -> Option<String> {
    let end = format!(" {}", reverse.strip_suffix(".in-addr.arpa")?.rsplit('.').collect::<Vec<_>>().join("."));
    tables.find_map(|table| table.lines().find_map(|line| line.strip_suffix(&end)).map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_network_with_a_name_decides() {
        let tables = || {
            ["db-1 10.0.0.2\ndb 10.0.0.2\ndb 10.0.0.3\n", "db 10.1.0.2\nweb 10.1.0.22\n"].map(str::to_owned).into_iter()
        };
        assert_eq!(addresses(tables(), "db"), Some(vec![[10, 0, 0, 2].into(), [10, 0, 0, 3].into()]));
        assert_eq!((addresses(tables(), "web").map(|all| all.len()), addresses(tables(), "we")), (Some(1), None));
        assert_eq!(owner(tables(), "2.0.0.10.in-addr.arpa").as_deref(), Some("db-1"));
        assert_eq!(owner(tables(), "2.0.0.0.in-addr.arpa"), None);
    }

    #[test]
    fn extra_hosts_have_several_addresses_or_that_of_the_node() {
        let hosts = serde_json::json!({ "hosts": { "both": "10.0.0.9,fd00::9", "node": "host-gateway" } });
        let text = hosts_file(
            &serde_json::from_value(hosts).expect("valid"),
            "Me",
            &["10.0.0.2".into()],
            &["10.0.0.1".into()],
            |_| (),
        );
        assert!(text.ends_with("10.0.0.9\tboth\nfd00::9\tboth\n10.0.0.1\tnode\n10.0.0.2\tMe\n"), "{text}");
    }
}
