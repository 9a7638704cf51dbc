//! Name servers for names outside the cluster.

use std::{net::IpAddr, path::Path};

use acp_wire_model::zone::RESOLVER;

/// Files with the host's name servers. The first one may contain only resolvers that ask this one again. The others
/// contain the name servers that systemd-resolved and `NetworkManager` use.
const RESOLV_CONFS: [&str; 3] =
    ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf", "/run/NetworkManager/no-stub-resolv.conf"];

/// Addresses of this node's resolver, and of systemd-resolved, which uses it.
const ASKING_US: [&str; 3] = [RESOLVER, "127.0.0.53", "127.0.0.54"];

/// Returns the configured name servers, or the current ones of the host, in the format of dnsmasq's `servers-file`.
pub(crate) fn servers(configured: Option<&[IpAddr]>) -> String {
    let lines = |servers: &[String]| servers.iter().map(|server| format!("server={server}\n")).collect();
    match configured {
        Some(servers) => lines(&servers.iter().map(IpAddr::to_string).collect::<Vec<_>>()),
        None => lines(&of_host(&RESOLV_CONFS.map(Path::new))),
    }
}

fn of_host(files: &[&Path]) -> Vec<String> {
    let texts = files.iter().filter_map(|file| std::fs::read_to_string(file).ok());
    texts.map(|text| named(&text)).find(|servers| !servers.is_empty()).unwrap_or_default()
}

/// Returns the name servers of a resolv.conf(5).
fn named(text: &str) -> Vec<String> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next());
    lines.filter(|server| !ASKING_US.contains(server)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upstream_servers_exclude_the_own_resolver_and_the_local_stub() {
        let text =
            "# comment\nsearch lan\nnameserver 127.0.0.99\nnameserver\t127.0.0.1\nnameserver fe80::1%eth0 # router\n";
        assert_eq!(named(text), ["127.0.0.1", "fe80::1%eth0"]);
        let directory = tempfile::tempdir().expect("a directory");
        let (stub, real) = (directory.path().join("stub"), directory.path().join("real"));
        std::fs::write(&stub, "nameserver 127.0.0.53\n").expect("our own directory");
        std::fs::write(&real, "nameserver 127.0.0.99\nnameserver 10.0.0.53\n").expect("our own directory");
        assert_eq!(of_host(&[&stub, &real]), ["10.0.0.53"]);
        assert_eq!(servers(Some(&[[9, 9, 9, 9].into()])), "server=9.9.9.9\n");
    }
}
