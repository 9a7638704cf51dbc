//! Compares an imported machine with the objects of the cluster.

use std::net::Ipv4Addr;

use acp_base::Failure;
use acp_client::Connection;
use acp_wire_api::orchestrator::import::ImportPlan;
use acp_wire_model::{Kind, Object, repository::BackupStatus, system::SystemSpec};
use serde_json::{Value, json};

use crate::calls::optional;

/// Adds conflicts with objects of the cluster to the problems of a plan. The cluster checks again when the system is declared.
pub(super) async fn check(acp: &Connection, plan: &mut ImportPlan) -> Result<(), Failure> {
    let ImportPlan { name, node, pool, disks, nics, problems, settings, .. } = plan;
    if find(acp, Kind::System, name.as_str()).await?.is_some() {
        problems.push(format!("system {name} already exists; choose another name with --as NAME"));
    } else {
        for disk in disks {
            let (volume, exists) = super::volumes::unreserved(acp, pool, disk.volume.as_str()).await?;
            disk.volume.clone_from(&volume);
            if exists {
                let volume = format!("{pool}/{volume}");
                problems.push(format!("volume {volume} already exists; delete it, or use --as NAME"));
            }
        }
    }
    let is_on_node = |found: Option<Object>| {
        let has_node = |nodes: &Vec<Value>| nodes.is_empty() || nodes.contains(&json!(node));
        found.is_some_and(|object| object.spec["nodes"].as_array().is_none_or(has_node))
    };
    if !is_on_node(find(acp, Kind::Pool, pool.as_str()).await?) {
        problems.push(format!("there is no pool {pool} on {node}; choose one with --pool POOL"));
    }
    let systems = acp.objects().list(Kind::System, Vec::new()).await?;
    let is_same = |system: &&Object| {
        settings.identity.is_some_and(|identity| system.uid == identity || system.spec["identity"] == json!(identity))
    };
    problems.extend(
        systems
            .iter()
            .find(is_same)
            .map(|other| format!("system {} has the same UUID; for a copy, use --new-macs", other.name)),
    );
    // The new system would continue them, and its schedule would delete them in time.
    let backups = acp.objects().list(Kind::Backup, Vec::new()).await?;
    let is_inherited = |series: &&Object| {
        series
            .status_as::<BackupStatus>()
            .is_some_and(|status| status.from.is_none() && Some(status.system_uid) == settings.identity)
    };
    problems.extend(backups.iter().find(is_inherited).map(|series| {
        format!(
            "the backups {} belong to an earlier system with the same UUID; delete them, or for a copy, use --new-macs",
            series.name
        )
    }));
    for nic in &*nics {
        let Some(network) = &nic.network else { continue };
        if !is_on_node(find(acp, Kind::Network, network.as_str()).await?) {
            problems.push(format!("there is no network {network} on {node}; choose one with --network [OLD=]NETWORK"));
        }
        let Some(mac) = &nic.mac else { continue };
        if let Some(other) = with_nic(&systems, |nic| nic["mac"] == *mac) {
            problems.push(format!("system {other} has the MAC address {mac}; for a copy, use --new-macs"));
        }
    }
    problems.dedup();
    Ok(())
}

/// Removes the static addresses of the guest from the spec, unless ACP can reserve them. Returns a sentence for each address in a
/// network whose addresses ACP assigns.
pub(super) async fn reserve_addresses(acp: &Connection, spec: &mut SystemSpec) -> Result<Vec<String>, Failure> {
    let (systems, mut remarks) = (acp.objects().list(Kind::System, Vec::new()).await?, Vec::new());
    for (name, nic) in &mut spec.nics.0 {
        let (Some(address), Some(network)) = (nic.address.take(), &nic.network) else { continue };
        let found = acp.objects().get(Kind::Network, network.as_str()).await?;
        let Some(subnet) = found.spec["address"].as_str() else { continue };
        let obstacle = match with_nic(&systems, |nic| nic["address"] == address && nic["network"] == network.as_str()) {
            Some(other) => format!("belongs to system {other}"),
            None if !is_for_guests(&address, subnet) => format!("is not available in network {network} ({subnet})"),
            None => {
                remarks.push(format!("nic {name} keeps the address {address}"));
                nic.address = Some(address);
                continue;
            }
        };
        remarks.push(format!("the guest's static address {address} {obstacle}: change it in the guest, or use DHCP"));
    }
    Ok(remarks)
}

/// Returns whether a guest can have an address in the subnet of a bridge, like `10.0.0.1/24`.
fn is_for_guests(address: &str, subnet: &str) -> bool {
    let fits = || {
        let (bridge, length) = subnet.split_once('/')?;
        let [address, bridge] = [address, bridge].map(|text| text.parse::<Ipv4Addr>().ok().map(u32::from));
        let (address, bridge, hosts) = (address?, bridge?, u32::MAX.checked_shr(length.parse().ok()?)?);
        Some(address != bridge && address | hosts == bridge | hosts && ![0, hosts].contains(&(address & hosts)))
    };
    fits().unwrap_or(false)
}

/// Returns the name of a system with such an interface.
fn with_nic(systems: &[Object], is_it: impl Fn(&Value) -> bool) -> Option<&str> {
    let has_it = |system: &&Object| system.spec["nics"].as_object().is_some_and(|nics| nics.values().any(&is_it));
    systems.iter().find(has_it).map(|system| system.name.as_str())
}

async fn find(acp: &Connection, kind: Kind, name: &str) -> Result<Option<Object>, Failure> {
    optional(acp.objects().get(kind, name).await)
}
