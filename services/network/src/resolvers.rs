//! Default name servers for guests.

use std::{net::Ipv4Addr, path::Path};

use crate::config::NAME_SERVERS_MAX;

/// Files with the node's name servers. The first one may contain only a local resolver, which guests cannot reach. The
/// others contain the name servers that systemd-resolved and NetworkManager use.
const RESOLV_CONFS: [&str; 3] =
    ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf", "/run/NetworkManager/no-stub-resolv.conf"];

/// Returns the current name servers of the node, or `None` if guests can reach none of them.
pub(crate) fn of_node() -> Option<Vec<Ipv4Addr>> {
    first_reachable(&RESOLV_CONFS.map(Path::new))
}

fn first_reachable(files: &[&Path]) -> Option<Vec<Ipv4Addr>> {
    let texts = files.iter().filter_map(|file| std::fs::read_to_string(file).ok());
    texts.map(|text| reachable(&text)).find(|servers| !servers.is_empty())
}

/// Returns the IPv4 name servers of a resolv.conf(5), without the loopback addresses of a local resolver.
fn reachable(text: &str) -> Vec<Ipv4Addr> {
    let addresses = text.lines().filter_map(|line| line.strip_prefix("nameserver")?.trim().parse::<Ipv4Addr>().ok());
    addresses.filter(|address| !address.is_loopback() && !address.is_unspecified()).take(NAME_SERVERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_name_servers_reachable_by_guests_are_used() {
        let text = "# comment\nsearch lan\nnameserver 127.0.0.53\nnameserver\t9.9.9.9\nnameserver fe80::1\nnameserver 1.1.1.1\n";
        assert_eq!(reachable(text), [Ipv4Addr::new(9, 9, 9, 9), Ipv4Addr::new(1, 1, 1, 1)]);
        assert_eq!(reachable(&"nameserver 10.0.0.1\n".repeat(9)).len(), NAME_SERVERS_MAX);
        assert!(reachable("").is_empty());
    }

    #[test]
    fn stub_resolver_is_replaced_by_its_upstream_servers() {
        let directory = tempfile::tempdir().expect("a directory");
        let (stub, real) = (directory.path().join("stub"), directory.path().join("real"));
        let servers = || first_reachable(&[&stub, &real]);
        std::fs::write(&stub, "nameserver 127.0.0.53\noptions edns0 trust-ad\n").expect("our own directory");
        assert_eq!(servers(), None);
        for address in [[10, 0, 0, 53], [10, 0, 0, 54]].map(Ipv4Addr::from) {
            std::fs::write(&real, format!("nameserver {address}\n")).expect("our own directory");
            assert_eq!(servers(), Some(vec![address]));
        }
    }
}
