//! Checks whether the node of a system has the hardware that its spec needs.

use std::time::Duration;

use acp_base::{ByteSize, Failure};
use acp_core_cdb::{Key, SlotView};
use acp_wire_model::{
    Kind, cpu_feature::CpuFeature, cpu_model::CpuModel, machine_type::MachineType, node::NodeStatus, object::Facet,
};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::App;
use crate::service::ObjectLookup;

/// Maximum time that a new system waits for the probe of its node, which takes some seconds after the node has started.
const PROBE_MAX: Duration = Duration::from_secs(10);

/// Pause between two checks of that probe.
const PROBE_LOOK_EVERY: Duration = Duration::from_millis(100);

impl App {
    /// Waits while the node of a new system probes its QEMU. The result determines the machine type and the CPU model.
    pub(super) async fn wait_for_probe(&self, kind: Kind, spec: &Value) -> Result<(), Failure> {
        let until = Instant::now() + PROBE_MAX;
        while self.check_host(kind, spec).await?.is_some_and(|host| host.accelerator.is_empty())
            && Instant::now() < until
        {
            sleep(PROBE_LOOK_EVERY).await;
        }
        Ok(())
    }

    /// Returns the status of a new system's node. Rejects a spec that the node can never fulfil: more processors or
    /// memory than it has, or a machine type or CPU model that it does not support. This is checked here because the log does
    /// not contain properties of hosts. If a node has not reported yet, the check happens when the system starts.
    pub(super) async fn check_host(&self, kind: Kind, spec: &Value) -> Result<Option<NodeStatus>, Failure> {
        let Some(node) = spec["node"].as_str().filter(|_| kind == Kind::System) else { return Ok(None) };
        let known = self.database.get(Kind::Node, Key::Name(node.to_owned())).await;
        let Ok(ObjectLookup { view: known, .. }) = known else { return Ok(None) };
        let read = |slot: &SlotView| serde_json::from_str::<NodeStatus>(slot.data.text()).ok();
        let Some(host) = known.slots.iter().filter(|slot| slot.facet == Facet::Status).find_map(read) else {
            return Ok(None);
        };
        let most = u64::from(host.cpus);
        if let Some(cpus) = spec["cpus"].as_u64().filter(|cpus| *cpus > most && most > 0) {
            return Err(Failure::invalid(format!("cpus is {cpus}, but node {node} has only {most}")));
        }
        if let Some(memory) = spec["memory_bytes"].as_u64().filter(|bytes| *bytes > host.memory_bytes) {
            let (memory, has) = (ByteSize(memory), ByteSize(host.memory_bytes));
            return Err(Failure::invalid(format!("memory is {memory}, but node {node} has only {has}")));
        }
        let machine = spec["vm"]["machine"].as_str().and_then(|machine| machine.parse::<MachineType>().ok());
        if let (Some(machine), Some(oldest), Some(newest)) = (machine, host.machine_oldest, host.machine_newest)
            && !(oldest..=newest).contains(&machine)
        {
            let text = format!(
                "vm.machine: the QEMU of node {node} does not support {machine}; it supports {oldest} to {newest}"
            );
            return Err(Failure::precondition(text));
        }
        let model = spec["vm"]["cpu_model"].as_str().and_then(|model| model.parse::<CpuModel>().ok());
        if let Some((wanted, best)) = model.zip(host.cpu_model).filter(|(wanted, best)| best < wanted) {
            let text = format!("vm.cpu_model: node {node} {} ({})", best.lacks(wanted), host.cpu_model_reason);
            return Err(Failure::precondition(text));
        }
        let features: Vec<CpuFeature> = serde_json::from_value(spec["vm"]["cpu_features"].clone()).unwrap_or_default();
        if let Some(feature) = host.cpu_model.and(CpuFeature::first_missing(&features, &host.cpu_features)) {
            let has = if host.cpu_features.is_empty() { "none".to_owned() } else { host.cpu_features.join(", ") };
            return Err(Failure::precondition(format!("vm.cpu_features: node {node} lacks {feature}; it has {has}")));
        }
        Ok(Some(host))
    }
}
