//! The program `acp-switch-ports`. It runs as root, because whoever can write to the database of Open vSwitch can run code
//! in the switch. Its arguments are the run directory of Open vSwitch and the state directory of the network service.
//! The run directory of VPP is `vpp` next to the former.
//!
//! **Invariants**: it changes only ports that have its mark. A port gets its VLAN in the transaction that creates it.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use acp_base::sentence;
use acp_io_command::Command;
use acp_wire_model::network::{is_switch_name, is_vpp_interface};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Port, PortReport, PortReports, Ports, failed, sockets::VhostSockets, vpp};

/// Time limit of each command.
pub(super) const COMMAND_LIMIT: Duration = Duration::from_secs(10);

/// Key in `external_ids` that marks the ports of ACP.
const MARK: &str = "acp";

/// Arguments of `ovs-vsctl` that print the four tables of [`Database`].
const QUERY: &str = "--format=json -- --columns=dpdk_initialized list Open_vSwitch \
                     -- --columns=name,ports,datapath_type list Bridge \
                     -- --columns=name,_uuid,tag,vlan_mode,external_ids list Port \
                     -- --columns=name,type,mtu_request,error list Interface";

/// Maximum size of their output. A port takes 200 bytes.
const TABLES_BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Deserialize)]
struct Table {
    headings: Vec<String>,
    data: Vec<Vec<Value>>,
}

/// Rows of a table as JSON objects, by their names.
type Rows = BTreeMap<String, Value>;

#[derive(Debug)]
struct Database {
    has_dpdk: bool,
    bridges: Rows,
    ports: Rows,
    interfaces: Rows,
}

impl Database {
    fn parse(text: &str) -> Option<Self> {
        let mut tables = serde_json::Deserializer::from_str(text).into_iter::<Table>();
        let mut next = || -> Option<Rows> {
            let Table { headings, data } = tables.next()?.ok()?;
            let rows = data.into_iter().map(|row| headings.iter().cloned().zip(row).collect::<Value>());
            Some(rows.map(|row| (row["name"].as_str().unwrap_or_default().to_owned(), row)).collect())
        };
        let has_dpdk = next()?.values().any(|switch| switch["dpdk_initialized"] == true);
        Some(Self { has_dpdk, bridges: next()?, ports: next()?, interfaces: next()? })
    }

    fn is_marked(&self, name: &str) -> bool {
        self.ports.get(name).is_some_and(|port| members(&port["external_ids"]).iter().any(|pair| pair[0] == MARK))
    }

    fn is_on(&self, name: &str, bridge: &str) -> bool {
        let found = self.ports.get(name).zip(self.bridges.get(bridge));
        found.is_some_and(|(port, bridge)| members(&bridge["ports"]).contains(&port["_uuid"]))
    }

    fn matches(&self, name: &str, wanted: &Port) -> bool {
        let Some((port, interface)) = self.ports.get(name).zip(self.interfaces.get(name)) else { return false };
        let found = json!([port["tag"], port["vlan_mode"], interface["type"], interface["mtu_request"]]);
        self.is_on(name, &wanted.bridge) && found == json!([wanted.vlan, "access", interface_type(wanted), wanted.mtu])
    }

    /// Returns why a port cannot be added.
    fn obstacle(&self, name: &str, Port { bridge, .. }: &Port) -> Option<String> {
        if !self.bridges.contains_key(bridge) {
            return Some(format!("Open vSwitch has no bridge {bridge}; to create it: ovs-vsctl add-br {bridge}"));
        }
        let is_foreign = self.interfaces.contains_key(name) && !self.is_marked(name);
        is_foreign.then(|| format!("ACP did not create the port {name}; to delete it: ovs-vsctl del-port {name}"))
    }

    fn report(&self, name: &str, port: Port) -> PortReport {
        let error = self.interfaces.get(name).and_then(|interface| interface["error"].as_str());
        let problem = self.obstacle(name, &port).or(error.map(|error| format!("Open vSwitch reports: {error}")));
        let is_userspace = self.bridges.get(&port.bridge).is_some_and(|bridge| bridge["datapath_type"] == "netdev");
        PortReport { port, problem, has_dpdk: self.has_dpdk && is_userspace }
    }

    /// Returns the arguments of `ovs-vsctl` that lead to the desired ports.
    fn changes(&self, wanted: &Ports, sockets: &VhostSockets) -> Vec<String> {
        let words = |line: String| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let stays = |name: &str| wanted.get(name).is_some_and(|port| self.is_on(name, &port.bridge));
        let stale = self.ports.keys().filter(|name| is_switch_name(name) && self.is_marked(name) && !stays(name));
        let mut arguments: Vec<String> =
            stale.flat_map(|name| words(format!("-- --if-exists del-port {name}"))).collect();
        for (name, port @ Port { bridge, vlan, mtu, is_vhost_user, .. }) in wanted {
            if self.matches(name, port) || self.obstacle(name, port).is_some() {
                continue;
            }
            arguments.extend(words(format!(
                "-- --may-exist add-port {bridge} {name} -- set Port {name} tag={vlan} vlan_mode=access external_ids:{MARK}=yes \
                 -- set Interface {name} type={} mtu_request={mtu}",
                interface_type(port)
            )));
            arguments
                .extend(is_vhost_user.then(|| format!("options:vhost-server-path={}", json!(sockets.socket(name)))));
        }
        arguments
    }
}

const fn interface_type(port: &Port) -> &'static str {
    if port.is_vhost_user { "dpdkvhostuserclient" } else { "internal" }
}

/// Returns the members of a set or a map. A set with one member is written as that member.
fn members(value: &Value) -> &[Value] {
    value[1].as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Entry point of `acp-switch-ports`.
pub fn switch_ports() -> ExitCode {
    let [run, state] = [1, 2].map(|at| PathBuf::from(std::env::args_os().nth(at).unwrap_or_default()));
    let sockets = VhostSockets::new(&state);
    acp_io_daemon::helper_main("acp-switch-ports", async |ports| apply(&run, &sockets, ports).await)
}

async fn apply(directory: &Path, sockets: &VhostSockets, wanted: Ports) -> Result<PortReports, String> {
    if !wanted.iter().all(|(name, port)| {
        name.starts_with(MARK)
            && is_switch_name(name)
            && (is_switch_name(&port.bridge) || port.is_vpp && is_vpp_interface(&port.bridge))
    }) {
        return Err("the request has an invalid name".to_owned());
    }
    let is_cleanup = wanted.is_empty();
    let (of_vpp, of_ovs): (Ports, Ports) = wanted.into_iter().partition(|(_name, port)| port.is_vpp);
    let vpp = vpp::apply(&directory.with_file_name("vpp"), sockets, &of_vpp).await;
    let ovs = apply_ovs(directory, sockets, of_ovs.clone()).await;
    if is_cleanup {
        return vpp.and(ovs);
    }
    // A switch that is down does not affect the ports of the other one.
    let results = [(vpp, of_vpp), (ovs, of_ovs)].into_iter();
    Ok(results.flat_map(|(result, ports)| result.unwrap_or_else(|problem| failed(ports, &problem))).collect())
}

async fn apply_ovs(directory: &Path, sockets: &VhostSockets, wanted: Ports) -> Result<PortReports, String> {
    if !Path::new("/usr/bin/ovs-vsctl").exists() {
        let missing = "this node lacks Open vSwitch: apt install openvswitch-switch";
        return if wanted.is_empty() { Ok(PortReports::new()) } else { Err(missing.to_owned()) };
    }
    let tool = |name| Command::new(name).env("OVS_RUNDIR", directory).time_limit(COMMAND_LIMIT);
    let down = |_error| "Open vSwitch does not answer; check it with: systemctl status openvswitch-switch".to_owned();
    let read = async || {
        let tables = tool("ovs-vsctl").args(QUERY.split(' ')).stdout_bytes_max(TABLES_BYTES_MAX).run_ok().await;
        Database::parse(&tables.map_err(down)?.text()).ok_or_else(|| "cannot read the output of ovs-vsctl".to_owned())
    };
    // The database also answers while the switch is down.
    tool("ovs-appctl").arg("version").run_ok().await.map_err(down)?;
    let mut database = read().await?;
    let changes = database.changes(&wanted, sockets);
    if !changes.is_empty() {
        tool("ovs-vsctl").args(changes).run_ok().await.map_err(|error| sentence(&error))?;
        database = read().await?;
    }
    Ok(wanted.into_iter().map(|(name, port)| (name.clone(), database.report(&name, port))).collect())
}
