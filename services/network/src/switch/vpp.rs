//! Ports in bridge domains of VPP, and VLAN devices. See `docs/how-to/switches.md` for what has run with a real VPP.
//!
//! **Invariant**: it changes only taps that are named like a network's internal port, and vhost-user interfaces whose
//! sockets are in the directory of the network service, and VLAN devices that have its tag.

use std::{collections::BTreeMap, path::Path};

use acp_io_command::Command;

use super::{Port, PortReport, PortReports, Ports, ovs::COMMAND_LIMIT, sockets::VhostSockets};

/// Beginning of the names of [`acp_core_network::switch_link`].
const TAP_PREFIX: &str = "acps";

/// Beginning of the tag of ACP's VLAN devices.
const TAG_PREFIX: &str = "acp-bd-";

/// First ID of the bridge domains that ACP creates. Operators use small numbers.
const DOMAINS_FROM: u32 = 10_000_000;

/// Maximum size of an output. An interface takes a few KiB.
const OUTPUT_BYTES_MAX: usize = 16 << 20;

const DOWN: &str = "VPP does not answer; check it with: systemctl status vpp";

/// Interface of VPP that belongs to ACP.
#[derive(Debug)]
struct Interface {
    name: String,
    /// Type as in the commands: `tap` or `vhost-user`.
    kind: &'static str,
    mtu: Option<u32>,
}

pub(super) async fn apply(directory: &Path, sockets: &VhostSockets, wanted: &Ports) -> Result<PortReports, String> {
    let socket = directory.join("cli.sock");
    if !socket.exists() {
        return if wanted.is_empty() { Ok(PortReports::new()) } else { Err(DOWN.to_owned()) };
    }
    let vppctl = async |line: &str| {
        let command = Command::new("vppctl").arg("-s").arg(&socket).args(line.split(' '));
        let output = tokio::time::timeout(COMMAND_LIMIT, command.stdout_bytes_max(OUTPUT_BYTES_MAX).run_ok()).await;
        output.ok().and_then(Result::ok).map(|output| output.text().trim().to_owned()).ok_or_else(|| DOWN.to_owned())
    };
    reconcile(&vppctl, sockets, wanted).await
}

async fn reconcile(
    vppctl: &impl AsyncFn(&str) -> Result<String, String>,
    sockets: &VhostSockets,
    wanted: &Ports,
) -> Result<PortReports, String> {
    // `vppctl` also exits with 0 if a command fails. A successful one prints nothing, or the name of a new interface.
    let change = async |line: String| match vppctl(&line).await? {
        output if output.contains(char::is_whitespace) => Err(format!("VPP reports: {output}")),
        output => Ok(output),
    };
    let mut kept = BTreeMap::new();
    let details = [vppctl("show tap").await?, vppctl("show vhost-user").await?];
    for (link, Interface { name, kind, mtu }) in details.iter().flat_map(|text| own_interfaces(text, sockets)) {
        if wanted.get(link).is_some_and(|port| mtu.is_none_or(|mtu| mtu == port.mtu)) {
            kept.insert(link, name);
        } else {
            change(format!("delete {kind} {name}")).await?;
        }
    }
    let mut unused = Vec::new();
    let vlans = vlan_devices(vppctl, &change, wanted, &mut unused).await?;
    let (domains, addresses) = (vppctl("show bridge-domain").await?, vppctl("show interface addr").await?);
    let connect = async |link: &str, Port { bridge, vlan, mtu, is_vhost_user, .. }: &Port| {
        let bridge = &vlans.get(&format!("{bridge}.{vlan}")).cloned().unwrap_or_else(|| Ok(bridge.clone()))?;
        // VPP would create a missing bridge domain, and a typo would go unnoticed.
        if !domains.lines().any(|line| line.split_whitespace().next() == Some(bridge)) {
            return Err(format!(
                "VPP has no bridge domain {bridge}; to create it: vppctl create bridge-domain {bridge}"
            ));
        }
        let name = match kept.get(link) {
            Some(name) if is_connected(&addresses, name, bridge) => return Ok(()),
            Some(name) => name.clone(),
            None if *is_vhost_user => {
                change(format!("create vhost-user socket {}", sockets.socket(link).display())).await?
            }
            None => change(format!("create tap host-if-name {link} host-mtu-size {mtu}")).await?,
        };
        change(format!("set interface l2 bridge {name} {bridge}")).await?;
        change(format!("set interface state {name} up")).await.map(drop)
    };
    let mut reports = PortReports::new();
    for (link, port) in wanted {
        let problem = connect(link, port).await.err();
        reports.insert(link.clone(), PortReport { port: port.clone(), problem, has_dpdk: true });
    }
    // Only now have the taps left them. One that the operator has added a port to stays.
    for domain in unused {
        drop(change(format!("create bridge-domain {domain} del")).await);
    }
    Ok(reports)
}

/// Creates the VLAN devices that the ports need, and deletes ACP's others. Returns the bridge domain of each, or its problem.
/// The domains of deleted devices are added to `unused`.
async fn vlan_devices(
    vppctl: &impl AsyncFn(&str) -> Result<String, String>,
    change: &impl AsyncFn(String) -> Result<String, String>,
    wanted: &Ports,
    unused: &mut Vec<String>,
) -> Result<BTreeMap<String, Result<String, String>>, String> {
    let needed: BTreeMap<String, &Port> = wanted
        .values()
        .filter(|port| port.vlan != 0)
        .map(|port| (format!("{}.{}", port.bridge, port.vlan), port))
        .collect();
    let addresses = vppctl("show interface addr").await?;
    let mut domains: BTreeMap<String, Result<String, String>> = BTreeMap::new();
    for name in addresses
        .lines()
        .filter_map(|line| line.split_once(" ("))
        .map(|(name, _state)| name)
        .filter(|name| name.contains('.'))
    {
        // It prints `NAME: TAG`. The tag has the bridge domain, so that an interrupted change is completed.
        let tag = vppctl(&format!("show interface {name} tag")).await?;
        let domain = tag.split_once(TAG_PREFIX).map(|(_name, domain)| domain.trim().to_owned());
        match domain {
            Some(domain) if !needed.contains_key(name) => {
                change(format!("set interface l3 {name}")).await?;
                change(format!("delete sub-interface {name}")).await?;
                unused.push(domain);
            }
            domain => drop(domains.insert(
                name.to_owned(),
                domain.ok_or_else(|| {
                    format!("ACP did not create {name}; to delete it: vppctl delete sub-interface {name}")
                }),
            )),
        }
    }
    for (name, Port { bridge: interface, vlan, .. }) in &needed {
        let known = domains.get(name).cloned();
        let connect = async {
            let domain = match known {
                Some(domain) => domain?,
                None => {
                    let used = vppctl("show bridge-domain").await?;
                    // After an interruption, a tag can name a domain that does not exist yet.
                    let tagged = || domains.values().flatten().chain(&*unused).map(String::as_str);
                    let existing = || used.lines().filter_map(|line| line.split_whitespace().next());
                    let is_free = |id: &String| existing().chain(tagged()).all(|other| other != id);
                    let domain = (DOMAINS_FROM..).map(|id| id.to_string()).find(is_free).unwrap_or_default();
                    change(format!("create sub-interfaces {interface} {vlan}")).await?;
                    change(format!("set interface tag {name} {TAG_PREFIX}{domain}")).await?;
                    domain
                }
            };
            if !is_connected(&addresses, name, &domain) {
                change(format!("set interface l2 bridge {name} {domain}")).await?;
                change(format!("set interface l2 tag-rewrite {name} pop 1")).await?;
                change(format!("set interface state {name} up")).await?;
            }
            Ok(domain)
        };
        let domain = connect.await;
        domains.insert(name.clone(), domain);
    }
    Ok(domains)
}

/// Parses `show tap` or `show vhost-user`. Returns the interfaces of ACP with the names of their ports.
fn own_interfaces<'a>(text: &'a str, sockets: &VhostSockets) -> impl Iterator<Item = (&'a str, Interface)> {
    text.split("Interface: ").skip(1).filter_map(|section| {
        let value = |key: &str| {
            let rest = section.lines().find_map(|line| line.trim().strip_prefix(key))?;
            Some(rest.split(' ').next()?.trim_matches('"'))
        };
        let (kind, link) = match value("socket filename ") {
            Some(path) => {
                ("vhost-user", path.rsplit('/').nth(1).filter(|link| sockets.socket(link) == Path::new(path))?)
            }
            None => ("tap", value("name ").filter(|link| link.starts_with(TAP_PREFIX))?),
        };
        let mtu = value("host-mtu-size ").and_then(|mtu| mtu.parse().ok());
        Some((link, Interface { name: section.split(' ').next()?.to_owned(), kind, mtu }))
    })
}

/// Returns whether `show interface addr` lists an interface as up and in this bridge domain.
fn is_connected(addresses: &str, name: &str, bridge: &str) -> bool {
    let (head, member) = (format!("{name} (up):"), format!("L2 bridge bd-id {bridge} "));
    addresses
        .lines()
        .map(str::trim)
        .skip_while(|line| *line != head)
        .nth(1)
        .is_some_and(|line| line.starts_with(&member))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Answers in the formats of published sessions, shortened and with other names.
    fn answer(line: &str, sockets: &VhostSockets) -> String {
        let tap =
            |number, name| format!("Interface: tap{number} (ifindex 2)\n  name \"{name}\"\n  host-mtu-size \"1500\"\n");
        let vhost = |number, path: &Path| {
            format!(
                "Interface: VirtualEthernet0/0/{number} (ifindex 3)\nvirtio_net_hdr_sz 12\n\n \
             socket filename {} type client errno \"Success\"\n",
                path.display()
            )
        };
        let text = match line {
            "show tap" => &[tap(0, "other"), tap(1, "acps1"), tap(2, "acps2")].concat(),
            "show vhost-user" => &[vhost(0, Path::new("/tmp/vm.sock")), vhost(1, &sockets.socket("acpt9"))].concat(),
            "show bridge-domain" => "  BD-ID   Index   BSN  Age(min)\n    1       7      0     off\n",
            "show interface addr" => {
                "tap1 (up):\n  L2 bridge bd-id 1 idx 7 shg 0\ntap2 (up):\n  L2 bridge bd-id 10 idx 1 shg 0\n"
            }
            _ if line.starts_with("create vhost-user") => "VirtualEthernet0/0/1",
            _ if line.starts_with("create tap") => "create tap: Device or resource busy",
            _ => "",
        };
        text.replace('\n', "\r\n")
    }

    #[tokio::test]
    async fn only_own_ports_that_differ_are_changed() {
        let (sockets, changes) = (VhostSockets::new(Path::new("/state")), RefCell::new(Vec::new()));
        let vppctl = async |line: &str| {
            changes.borrow_mut().extend((!line.starts_with("show")).then(|| line.to_owned()));
            Ok(answer(line, &sockets))
        };
        let wanted =
            [("acps1", "1"), ("acps2", "1"), ("acps3", "7"), ("acps4", "1"), ("acpt1", "1")].map(|(link, bridge)| {
                (
                    link.to_owned(),
                    Port {
                        bridge: bridge.to_owned(),
                        vlan: 0,
                        mtu: 1_500,
                        is_vhost_user: link == "acpt1",
                        is_vpp: true,
                    },
                )
            });
        let reports = reconcile(&vppctl, &sockets, &wanted.into()).await.expect("VPP answers");
        let failed: Vec<_> = reports.keys().filter(|link| reports[*link].problem.is_some()).collect();
        assert_eq!(failed, ["acps3", "acps4"]);
        assert_eq!(
            changes.take(),
            [
                "delete vhost-user VirtualEthernet0/0/1",
                "set interface l2 bridge tap2 1",
                "set interface state tap2 up",
                "create tap host-if-name acps4 host-mtu-size 1500",
                &format!("create vhost-user socket {}", sockets.socket("acpt1").display()),
                "set interface l2 bridge VirtualEthernet0/0/1 1",
                "set interface state VirtualEthernet0/0/1 up",
            ]
        );
    }
}
