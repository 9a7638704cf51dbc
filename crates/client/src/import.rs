//! The steps of an import that need the cluster. `acpctl` and the backup service share them.
//!
//! **Invariant**: the system is declared last. If that is not reached, the uploaded volumes are deleted, or the error names them.

use std::{fs::File, net::Ipv4Addr, sync::Arc, time::Duration};

use acp_base::{ByteSize, Change, Code, Failure, Name, Uid};
use acp_io_rpc::ServiceClient;
use acp_io_sparse_transfer::{TransferError, deliver, send};
use acp_wire_api::{
    backup::import::ImportPlan,
    cluster::{Create, CreateRequest, WriteReply},
    storage::{DeleteVolume, DeleteVolumeRequest, WriteVolume, WriteVolumeEnd, WriteVolumeRequest},
};
use acp_wire_model::{Kind, Object, image::DiskFormat, system::SystemSpec};
use serde_json::{Value, json};

use crate::Connection;

/// Time limit for the storage service to check a volume that has arrived.
const CHECK_MAX: Duration = Duration::from_secs(900);

/// Adds conflicts with objects of the cluster to the problems of a plan. The cluster checks again when the system is declared.
pub async fn check(acp: &Connection, plan: &mut ImportPlan) -> Result<(), Failure> {
    let ImportPlan { name, node, pool, disks, nics, problems, .. } = plan;
    if find(acp, Kind::System, name.as_str()).await?.is_some() {
        problems.push(format!("system {name} already exists; choose another name with --as NAME"));
    } else {
        for disk in &*disks {
            let volume = format!("{pool}/{}", disk.volume);
            if find(acp, Kind::Volume, &volume).await?.is_some() {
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

/// Returns the problems of a plan as a failure.
pub fn ensure_possible(plan: &ImportPlan) -> Result<(), Failure> {
    if plan.problems.is_empty() { Ok(()) } else { Err(Failure::precondition(plan.problems.join("\n  also: "))) }
}

/// Removes the static addresses of the guest from the spec, unless ACP can reserve them. Returns a sentence for each address in a
/// network whose addresses ACP assigns.
pub async fn reserve_addresses(acp: &Connection, spec: &mut SystemSpec) -> Result<Vec<String>, Failure> {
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
    match acp.objects().get(kind, name).await {
        Err(failure) if failure.code == Code::NotFound => Ok(None),
        found => found.map(Some),
    }
}

/// A system whose disks have been converted.
#[derive(Debug)]
pub struct ConvertedSystem<'a> {
    /// The plan.
    pub plan: &'a ImportPlan,
    /// Id of the system.
    pub uid: Uid,
    /// The spec.
    pub spec: Value,
    /// One qcow2 file for each disk of the plan that is not empty.
    pub files: Vec<File>,
}

impl ConvertedSystem<'_> {
    /// Uploads the volumes, and declares the system through `cluster`. Deletes the volumes if that fails, or if `interruption`
    /// returns first. `progress` gets the step, and the bytes that are done and in all.
    pub async fn create(
        mut self,
        acp: &Connection,
        cluster: &ServiceClient,
        interruption: impl Future<Output = Failure>,
        progress: impl Fn(&str, u64, u64),
    ) -> Result<WriteReply, Failure> {
        let (plan, mut volumes) = (self.plan, Vec::new());
        let uploaded = tokio::select! {
            biased;
            failure = interruption => Err(failure),
            uploaded = self.upload(acp, &mut volumes, progress) => uploaded,
        };
        let request =
            CreateRequest { kind: Kind::System, name: plan.name.clone(), uid: Some(self.uid), spec: self.spec };
        let failure = match uploaded {
            Ok(()) => match cluster.call::<Create>(request).await {
                Ok(written) => return Ok(written),
                Err(failure) if failure.changed == Change::Unknown => {
                    let advice = format!("if `acpctl system list` does not show {}, delete its volumes", plan.name);
                    return Err(leaving(failure, &advice, plan, &volumes));
                }
                Err(failure) => failure,
            },
            Err(failure) => failure,
        };
        let mut left = Vec::new();
        for volume in volumes {
            let (pool, if_exists, only_check) = (plan.pool.clone(), true, false);
            let request = DeleteVolumeRequest { pool, volume: volume.clone(), if_exists, only_check };
            if acp.call::<DeleteVolume>("storage", request).await.is_err() {
                left.push(volume);
            }
        }
        if left.is_empty() {
            return Err(Failure { message: format!("{}; nothing was imported", failure.message), ..failure });
        }
        Err(leaving(failure.changed(Change::Partial), "volumes may be left; to delete them", plan, &left))
    }

    /// Uploads the disks. Notes each volume that may exist afterwards in `volumes`.
    async fn upload(
        &mut self,
        acp: &Connection,
        volumes: &mut Vec<Name>,
        progress: impl Fn(&str, u64, u64),
    ) -> Result<(), Failure> {
        let mut files = std::mem::take(&mut self.files).into_iter();
        for (index, disk) in self.plan.disks.iter().enumerate() {
            if disk.is_empty {
                continue;
            }
            let what = format!("upload {}/{}", self.plan.pool, disk.volume);
            let file = Arc::new(files.next().ok_or_else(|| Failure::internal("a disk was not converted"))?);
            let total = file.metadata().map_err(|error| Failure::internal(format!("{what}: {error}")))?.len();
            let request = WriteVolumeRequest {
                firmware: Vec::new(),
                pool: self.plan.pool.clone(),
                volume: disk.volume.clone(),
                file_bytes: ByteSize(total),
                // Without a format, storage also checks that the partition table fits on the disk. That is not so for a
                // data disk that is a part of a RAID.
                format: (index > 0).then_some(DiskFormat::Qcow2),
                job: None,
                system: Some(self.uid),
            };
            let (_empty, stream) = acp.service("storage")?.bulk().upgrade::<WriteVolume>(request).await?;
            volumes.push(disk.volume.clone());
            let on_sent = |sent| {
                progress(&what, sent, total);
                Ok(())
            };
            let sending = |to| async move { send(&file, 0, to, on_sent).await.map_err(TransferError::Taker) };
            let said =
                deliver(stream, CHECK_MAX, sending).await.map_err(|error| Failure::unavailable(error.to_string()));
            if let Err(failure) = said.and_then(|said| WriteVolumeEnd::read(&said)) {
                if failure.code == Code::AlreadyExists {
                    // The volume belongs to somebody else.
                    volumes.pop();
                }
                return Err(failure.context(what));
            }
        }
        Ok(())
    }
}

/// Adds the command that deletes the remaining volumes to a failure.
fn leaving(failure: Failure, advice: &str, plan: &ImportPlan, volumes: &[Name]) -> Failure {
    let volumes: Vec<String> = volumes.iter().map(|volume| format!("{}/{volume}", plan.pool)).collect();
    let command = format!("acpctl --node {} volume delete {}", plan.node, volumes.join(" "));
    Failure { message: format!("{}; {advice}: {command}", failure.message), ..failure }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_guest_addresses_are_reserved() {
        let all = ["10.0.0.17", "10.0.0.1", "10.0.0.0", "10.0.0.255", "10.0.1.17", "x"];
        assert_eq!(
            all.map(|address| super::is_for_guests(address, "10.0.0.1/24")),
            [true, false, false, false, false, false]
        );
    }
}
