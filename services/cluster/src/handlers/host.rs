//! Checks whether the node of a system has the hardware that its spec needs.

use std::time::Duration;

use acp_base::{ByteSize, Failure, Uid};
use acp_core_cdb::{Key, SlotView};
use acp_core_placement::{RejectReason, Way, common_hardware, common_machine_type, fit};
use acp_wire_model::{Kind, node::NodeStatus, object::Facet, system::SystemSpec};
use serde_json::{Value, json};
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
        if let Some(memory) = spec["memory_bytes"].as_u64().filter(|bytes| *bytes > host.memory_bytes) {
            let (memory, has) = (ByteSize(memory), ByteSize(host.memory_bytes));
            return Err(Failure::invalid(format!("memory is {memory}, but node {node} has only {has}")));
        }
        // Other fields may still be missing or invalid. The log checks those.
        let vm = ["machine", "cpu_model", "cpu_features"].iter().map(|field| (*field, &spec["vm"][*field]));
        let vm: Value =
            vm.filter(|(_field, value)| !value.is_null()).map(|(field, value)| (field, value.clone())).collect();
        let hardware =
            json!({ "node": node, "cpus": spec["cpus"].as_u64().unwrap_or(1), "cpu_set": spec["cpu_set"], "vm": vm });
        let Ok(hardware) = serde_json::from_value::<SystemSpec>(hardware) else { return Ok(Some(host)) };
        // A system can wait for KVM.
        match fit(&hardware, &host, Way::Boot).into_iter().find(|obstacle| *obstacle != RejectReason::NoKvm) {
            Some(RejectReason::Processors { has, wants }) => {
                Err(Failure::invalid(format!("cpus is {wants}, but node {node} has only {has}")))
            }
            Some(obstacle @ RejectReason::CpuModel { .. }) if !host.cpu_model_reason.is_empty() => {
                Err(Failure::precondition(format!(
                    "{}: node {node} {obstacle} ({})",
                    obstacle.field(),
                    host.cpu_model_reason
                )))
            }
            Some(obstacle) => Err(Failure::precondition(format!("{}: node {node} {obstacle}", obstacle.field()))),
            None => Ok(Some(host)),
        }
    }

    /// Puts the newest hardware version and machine type that all possible nodes of a system support into its patch.
    pub(super) async fn raise_hardware(&self, uid: Uid, patch: &mut Value) -> Result<(), Failure> {
        let (name, view) =
            (self.database.look(move |state| Some(state.get(uid)?.name.clone())).await?, self.placer.view().await?);
        let Some(system) = name.and_then(|name| view.system(&name)) else { return Ok(()) };
        patch["vm"]["hardware"] = json!(common_hardware(&view, system).max(system.spec.hardware()));
        if patch["vm"]["machine"].is_null() {
            patch["vm"]["machine"] = json!(common_machine_type(&view, system).max(system.spec.vm.machine));
        }
        Ok(())
    }
}
