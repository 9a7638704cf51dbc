//! Properties of a virtual machine that its guest sees and that its spec does not contain: the CPU features that it has got at its
//! start, and the number from which its generation ID is derived.
//!
//! **Invariant**: the number grows before the disks return to an earlier state. A restart, a migration and a failover keep it. A
//! node stores it first, so that a revert needs no quorum, and the log has it before another node can run the system.

use std::{fs, path::PathBuf};

use acp_base::Failure;
use acp_core_system::{
    additions::Additions,
    command_line::{Accelerator, frees_zeroed_clusters},
    cpu,
};
use acp_io_rpc::Client;
use acp_wire_api::{
    cluster::{ListRequest, Update, UpdateRequest},
    hypervisor::MachineHost,
    vmm::Hardware,
};
use acp_wire_model::{Kind, cpu_model::CpuModel, node::NodeStatus};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{memory::unwritable, subject::Subject};
use crate::{host::accelerator, persist};

/// Time limit for the list of the nodes. Without it, a guest gets the features of this node.
const NODES_LIMIT: std::time::Duration = std::time::Duration::from_secs(2);

/// Content of the file of a system.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Identity {
    cpu_features: Vec<String>,
    disk_generation: u64,
    /// Whether the last QEMU was started with an I/O thread. The installed one may be newer.
    #[serde(default)]
    has_io_thread: bool,
    /// See [`Additions::has_no_write_zeroes`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_no_write_zeroes: bool,
}

fn path(system: &Subject) -> PathBuf {
    persist::identity_file(&system.memory)
}

fn read(system: &Subject) -> Result<Identity, Failure> {
    let stored: Identity =
        persist::read(&path(system)).map_err(|error| unwritable(&path(system), &error))?.unwrap_or_default();
    Ok(Identity { disk_generation: stored.disk_generation.max(system.disk_generation), ..stored })
}

fn write(system: &Subject, identity: &Identity) -> Result<(), Failure> {
    if read(system)? == *identity {
        return Ok(());
    }
    let path = path(system);
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| persist::write(&path, identity))
        .map_err(|error| unwritable(&path, &error))
}

/// Returns whether the running QEMU of the system with this directory for saved memory has an I/O thread.
pub(crate) fn has_io_thread(memory: &std::path::Path) -> Option<bool> {
    Some(persist::read::<Identity>(&persist::identity_file(memory)).ok()?.unwrap_or_default().has_io_thread)
}

/// Describes the running guest, for the QEMU that takes it over.
pub(crate) async fn of_guest(system: &Subject) -> Result<MachineHost, Failure> {
    let Identity { cpu_features, disk_generation, .. } = read(system)?;
    Ok(MachineHost { cpu_features, disk_generation, ..accelerator::machine_host(&system.verdict, &system.spec).await? })
}

/// Returns the IDs of the additions of the running guest, which has this hardware.
pub(crate) fn addition_ids(system: &Subject, hardware: &Hardware) -> Result<Vec<String>, Failure> {
    let mut additions = Additions::of(hardware);
    additions.has_no_write_zeroes = read(system)?.has_no_write_zeroes;
    Ok(additions.ids())
}

/// Completes the additions of a QEMU that is about to start, and records them. If it continues a guest, `cpu_flags` has the names of
/// the features of that guest.
pub(crate) async fn prepare(
    client: &Client,
    system: &Subject,
    additions: &mut Additions,
    continues: bool,
) -> Result<(), Failure> {
    let (node, model) = (accelerator::status(&system.verdict).await?, system.spec.cpu_model());
    let cpu_features = match model {
        _ if node.accelerator != Accelerator::Kvm.name() => Vec::new(),
        _ if continues => std::mem::take(&mut additions.cpu_flags),
        CpuModel::Host => node.cpu_features.clone(),
        _ => common_features(client, system, &node).await,
    };
    // The names may come from another node, or from a file in a pool.
    if let Some(missing) = cpu_features.iter().find(|feature| !node.cpu_features.contains(feature)) {
        return Err(Failure::precondition(format!(
            "its guest uses the CPU feature {missing:?}, which this node lacks"
        )));
    }
    additions.has_one_thread = acp_core_system::migrate::misses_writes(&node.accelerator, &node.qemu);
    additions.has_io_thread = acp_core_system::data_path::has_io_thread(&node.qemu);
    if !continues {
        additions.has_no_write_zeroes = frees_zeroed_clusters(&node.qemu);
    }
    let is_plain = model == CpuModel::Host && !continues;
    additions.cpu_flags =
        if is_plain { Vec::new() } else { cpu::exact_flags(model, &cpu_features, &node.cpu_features) };
    additions.disk_generation = additions.disk_generation.max(read(system)?.disk_generation);
    let Additions { disk_generation, has_io_thread, has_no_write_zeroes, .. } = *additions;
    write(system, &Identity { cpu_features, disk_generation, has_io_thread, has_no_write_zeroes })
}

/// Returns the optional features of all nodes to which the running guest could migrate.
async fn common_features(client: &Client, system: &Subject, own: &NodeStatus) -> Vec<String> {
    let request = ListRequest { kind: Some(Kind::Node), selectors: Vec::new(), min_index: None, local: Some(false) };
    let nodes = client.service("cluster").deadline(NODES_LIMIT).list(request).await.unwrap_or_default();
    let guest = MachineHost { qemu: String::new(), ..MachineHost::of(own, &system.spec) };
    let is_possible = |node: &NodeStatus| {
        node.cpu_model.is_some()
            && acp_core_placement::fit(&system.spec, node, acp_core_placement::Way::Live(&guest)).is_empty()
    };
    let others: Vec<NodeStatus> = nodes.iter().filter_map(|node| node.status_as()).filter(is_possible).collect();
    cpu::common_features(&others.iter().chain([own]).map(|node| node.cpu_features.as_slice()).collect::<Vec<_>>())
}

/// Gives a virtual machine a new generation ID for its next start.
pub(crate) async fn renew(client: &Client, system: &Subject) -> Result<(), Failure> {
    if system.spec.is_container() {
        return Ok(());
    }
    let identity = read(system)?;
    write(system, &Identity { disk_generation: identity.disk_generation + 1, ..identity })?;
    if system.spec.floating { publish(client, system).await } else { Ok(()) }
}

/// Writes the number to the log, if only this node has it.
pub(crate) async fn publish(client: &Client, system: &Subject) -> Result<(), Failure> {
    let generation = read(system)?.disk_generation;
    if generation == system.disk_generation {
        return Ok(());
    }
    let runtime = Some(json!({ "disk_generation": generation }));
    let request = UpdateRequest { kind: Kind::System, uid: system.uid, patch: json!({}), runtime, if_version: None };
    client.service("cluster").call::<Update>(request).await.map(drop)
}
