//! The units `resolver@node`, `resolver@guests`, `resolver@project-NAME` and `resolver@public`: dnsmasq processes that use the files of this
//! service.

use std::{net::IpAddr, path::Path};

use acp_core_network::bridge_link;
use acp_io_rpc::{Client, Unit};
use acp_wire_api::framework::SpawnUnitRequest;
use acp_wire_model::{network::NetworkSpec, object::DeclaredObject, zone::RESOLVER};

use crate::public::Public;

/// Template of the framework, with the common arguments.
const TEMPLATE: &str = "resolver";

/// Time in seconds for which others may cache public names. An old address may be used for that long after a change.
const PUBLIC_TTL_S: u32 = 60;

/// Names of the files for dnsmasq.
pub(crate) const HOSTS: &str = "hosts";
pub(crate) const GUEST_HOSTS: &str = "guests";
pub(crate) const SERVERS: &str = "servers";
pub(crate) const PUBLIC_HOSTS: &str = "public";

/// Returns the arguments of the resolver for the node itself.
pub(crate) fn for_node(state: &Path) -> Vec<String> {
    within(state, &["--bind-interfaces", &format!("{LISTEN}{RESOLVER}")], HOSTS)
}

/// Returns the arguments of the resolver for guests, which listens on their bridges.
pub(crate) fn for_guests(state: &Path, wires: &[String]) -> Vec<String> {
    let mut listening = vec!["--bind-dynamic", "--interface=acpb*", "--except-interface=lo"];
    listening.extend(wires.iter().map(String::as_str));
    within(state, &listening, GUEST_HOSTS)
}

/// Returns the arguments of the resolver for the guests of a project, which listens on the bridges of its networks.
pub(crate) fn for_project(state: &Path, hosts: &str, links: &[String]) -> Vec<String> {
    let links: Vec<String> = links.iter().map(|link| format!("--interface={link}")).collect();
    let listening = ["--bind-dynamic", "--except-interface=lo"].into_iter().chain(links.iter().map(String::as_str));
    within(state, &listening.collect::<Vec<_>>(), hosts)
}

/// Returns arguments that exclude the bridges of physical networks. There are no guests behind them that use this node,
/// and such a bridge may have the node's own address, on which everyone could then query all names.
pub(crate) fn wires(networks: &[DeclaredObject<NetworkSpec>]) -> Vec<String> {
    let wires = networks.iter().filter(|network| network.spec.uplink.is_some() || network.spec.trunk.is_some());
    let mut wires: Vec<String> =
        wires.map(|network| format!("--except-interface={}", bridge_link(network.uid))).collect();
    wires.sort_unstable();
    wires
}

fn within(state: &Path, listening: &[&str], file: &str) -> Vec<String> {
    let files = [format!("--servers-file={}", state.join(SERVERS).display()), hosts(state, file)];
    listening.iter().map(|argument| (*argument).to_owned()).chain(files).collect()
}

/// Returns the arguments of the resolver for everyone, which answers only names of public zones.
pub(crate) fn for_everybody(state: &Path, public: &Public, address: IpAddr) -> Vec<String> {
    let listening = ["--bind-interfaces".to_owned(), format!("{LISTEN}{address}"), hosts(state, PUBLIC_HOSTS)];
    let server = public.server().map(|server| format!("--auth-server={server},{address}"));
    let zones = public.domains.values().map(|domain| format!("--auth-zone={domain}"));
    listening.into_iter().chain(server).chain([format!("--auth-ttl={PUBLIC_TTL_S}")]).chain(zones).collect()
}

const LISTEN: &str = "--listen-address=";

fn hosts(state: &Path, file: &str) -> String {
    format!("--addn-hosts={}", state.join(file).display())
}

/// One of the units.
#[derive(Debug)]
pub(crate) struct Resolver {
    unit: Unit,
    /// PID at the last check.
    process: Option<u32>,
    /// Whether it has read the current files. False after a restart of this service, because that may have been
    /// interrupted in between.
    has_read: bool,
    /// Whether the unit does not exist.
    is_gone: bool,
}

impl Resolver {
    pub(crate) fn new(client: &Client, instance: &str) -> Self {
        Self { unit: Unit::new(client, TEMPLATE, instance), process: None, has_read: false, is_gone: false }
    }

    /// Records that the files have changed.
    pub(crate) fn outdate(&mut self) {
        self.has_read = false;
    }

    /// Returns whether nothing is left to do.
    pub(crate) fn is_settled(&self) -> bool {
        self.has_read || self.is_gone
    }

    /// Ensures that the unit runs and has read the current files. Returns the reason if it does not run.
    pub(crate) async fn ensure(&mut self, arguments: Vec<String>) -> Result<(), String> {
        self.is_gone = false;
        let at = arguments.iter().find_map(|argument| argument.strip_prefix(LISTEN)).unwrap_or("a bridge").to_owned();
        let status = self.unit.ensure(SpawnUnitRequest { arguments, ..SpawnUnitRequest::default() }).await;
        let (status, unit) = (status.map_err(|failure| failure.to_string())?, self.unit.name());
        if !status.state.is_up() {
            return Err(format!(
                "names are not resolved: {unit} is not running ({}); if another program uses port 53 of {at}, change \
                 the address of that program; see: acpctl service log {unit}",
                status.reason
            ));
        }
        if status.pid != self.process {
            // A new process reads the files by itself, and a signal could still kill it.
            (self.process, self.has_read) = (status.pid, false);
        } else if !self.has_read {
            self.unit.signal("HUP").await.map_err(|failure| failure.to_string())?;
            self.has_read = true;
            tracing::info!(unit, "updated the names of a resolver");
        }
        Ok(())
    }

    /// Ends the unit.
    pub(crate) async fn end(&mut self) -> Result<(), String> {
        if !self.is_gone {
            self.unit.remove().await.map_err(|failure| failure.to_string())?;
            self.is_gone = true;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use acp_base::Uid;
    use serde_json::json;

    use super::*;

    #[test]
    fn guest_resolver_excludes_networks_with_an_uplink_or_trunk() {
        let network = |uid, spec| {
            let spec = serde_json::from_value(spec).expect("a spec");
            DeclaredObject {
                uid: Uid::from_u128(uid),
                name: "lan".parse().expect("a name"),
                version: 1,
                runtime: Default::default(),
                spec,
            }
        };
        let networks = [
            network(1, json!({"address": "10.77.0.1/24"})),
            network(2, json!({"uplink": "eth0"})),
            network(3, json!({"trunk": "wire", "vlan": 40})),
        ];
        let expected = [2, 3].map(|uid| format!("--except-interface={}", bridge_link(Uid::from_u128(uid))));
        assert_eq!(wires(&networks), expected);
        assert!(for_guests(Path::new("/s"), &wires(&networks)).contains(&expected[0]));
    }
}
