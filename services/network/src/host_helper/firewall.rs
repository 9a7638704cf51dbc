//! Registers with the firewalls of the host.

use std::time::Duration;

use acp_base::sentence;
use acp_core_network::host_firewall::{Firewall, Traffic, cluster_ports, other_rules};
use acp_io_command::Command;
use acp_wire_model::network::is_switch_name;
use serde::{Deserialize, Serialize};

use super::{probe, run};

/// Time limit for the commands of one firewall. Each starts Python.
const REGISTER_MAX: Duration = Duration::from_secs(60);

/// Default port of the web interface.
const WEB_PORT: u16 = 9943;

/// The traffic that the guests of a node need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProbeRequest {
    pub(crate) traffic: Vec<Traffic>,
    /// Whether ACP may add its rules to ufw, firewalld and Docker.
    pub(crate) registers: bool,
}

/// Traffic that the host's firewall drops.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BlockedTraffic {
    pub(crate) traffic: Vec<Traffic>,
    /// Shell commands that let it pass.
    pub(crate) remedy: String,
}

/// Returns the firewalls that are active in this network namespace.
async fn active() -> Vec<Firewall> {
    let mut found = Vec::new();
    found
        .extend(run("ufw status").await.is_ok_and(|status| status.contains("Status: active")).then_some(Firewall::Ufw));
    found.extend(run("firewall-cmd --state").await.is_ok().then_some(Firewall::Firewalld));
    for program in ["iptables", "ip6tables"] {
        found.extend(run(&format!("{program} -S DOCKER-USER")).await.is_ok().then_some(Firewall::Docker(program)));
    }
    found
}

/// Returns whether a reload of firewalld would lose rules, such as one for SSH.
async fn has_unsaved_rules() -> bool {
    let rules = async |scope: &str| {
        let zones = run(&format!("firewall-cmd {scope}--list-all-zones")).await.unwrap_or_default();
        let is_rule =
            |line: &&str| ["services: ", "ports: ", "sources: ", "rule "].iter().any(|key| line.starts_with(key));
        zones.lines().map(str::trim).filter(is_rule).map(str::to_owned).collect::<Vec<_>>()
    };
    let (now, saved) = (rules("").await, rules("--permanent ").await);
    now.iter().any(|rule| !saved.contains(rule))
}

async fn run_all(lines: &[String]) -> Result<(), String> {
    let shell = Command::new("sh").arg("-c").arg(lines.join(" && ")).time_limit(REGISTER_MAX);
    shell.run_ok().await.map(drop).map_err(|error| sentence(&error))
}

/// Probes the firewall. If it drops traffic, adds ACP's rules and probes again.
pub(super) async fn probe_and_register(request: &ProbeRequest, may_change: bool) -> Result<BlockedTraffic, String> {
    let bridges = request
        .traffic
        .iter()
        .filter_map(|traffic| if let Traffic::HostBridge(name) = traffic { Some(name.clone()) } else { None });
    let bridges: Vec<String> = bridges.collect();
    if !bridges.iter().all(|name| is_switch_name(name)) {
        return Err("the request has an invalid name".to_owned());
    }
    let mut traffic = probe::blocked(&request.traffic).await?;
    if traffic.is_empty() {
        return Ok(BlockedTraffic::default());
    }
    let mut commands: Vec<Vec<String>> =
        active().await.iter().map(|firewall| firewall.allow_guests(&bridges)).collect();
    if request.registers && may_change && !commands.is_empty() && !has_unsaved_rules().await {
        for lines in std::mem::take(&mut commands) {
            if let Err(reason) = run_all(&lines).await {
                eprintln!("cannot register with the firewall: {reason}");
                commands.push(lines);
            }
        }
        traffic = probe::blocked(&request.traffic).await?;
    }
    if commands.is_empty() && !traffic.is_empty() {
        let listing = serde_json::from_str(&run("nft -j -t list chains").await?).unwrap_or_default();
        commands.push(other_rules(&listing, &traffic, &bridges));
    }
    let remedy = Some(commands.concat().join(" && ")).filter(|remedy| !remedy.is_empty());
    Ok(BlockedTraffic {
        traffic,
        remedy: remedy.unwrap_or_else(|| "iptables-legacy-save # then change the rules that it lists".to_owned()),
    })
}

pub(super) async fn open(cluster_port: u16) -> Result<String, String> {
    let ports = cluster_ports(cluster_port, crate::overlay_paths::TUNNEL_PORT, WEB_PORT);
    let firewalls: Vec<Firewall> =
        active().await.into_iter().filter(|firewall| !matches!(firewall, Firewall::Docker(_))).collect();
    if firewalls.is_empty() {
        return Err(format!(
            "neither ufw nor firewalld is active; if the host has other rules, allow {} and VRRP there",
            ports.join(", ")
        ));
    }
    for firewall in firewalls {
        run_all(&firewall.open(&ports)).await?;
    }
    Ok(format!("opened {} and VRRP", ports.join(", ")))
}
