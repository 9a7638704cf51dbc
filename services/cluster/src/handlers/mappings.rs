//! Checks new devices of a mapping against the reports of their nodes.
//!
//! A device that its host needs must never be saved in a mapping. At the next boot, the hypervisor could take the device
//! before the host has begun to use it.

use acp_base::{Code, Failure, Name};
use acp_core_cdb::{Key, Spec};
use acp_wire_model::{
    Kind,
    device::{DeviceState, DeviceStatus},
    entry::Action,
};
use serde_json::Value;

use super::App;

impl App {
    /// Rejects an action that adds an unknown or unavailable device to a mapping. The log checks everything else.
    pub(super) async fn check_mapping(&self, action: &Action) -> Result<(), Failure> {
        let (Action::Create { kind: Kind::Mapping, uid, spec, .. }
        | Action::Update { kind: Kind::Mapping, uid, patch: spec, .. }) = action
        else {
            return Ok(());
        };
        let uid = *uid;
        let old = self.database.look(move |state| state.get(uid).map(|record| record.spec.clone())).await?;
        for (node, devices) in spec["devices"].as_object().into_iter().flatten() {
            let Ok(node) = node.parse::<Name>() else { continue };
            for device in devices.as_array().into_iter().flatten().filter_map(Value::as_str) {
                if !matches!(&old, Some(Spec::Mapping(old)) if old.on(&node).iter().any(|known| known == device)) {
                    self.check_device(&node, device).await?;
                }
            }
        }
        Ok(())
    }

    async fn check_device(&self, node: &Name, device: &str) -> Result<(), Failure> {
        let status = match self.database.get(Kind::Device, Key::OnNode(node.clone(), device.to_owned())).await {
            Ok(found) => found.view.status().and_then(|slot| serde_json::from_str(slot.data.text()).ok()),
            Err(failure) if failure.code == Code::NotFound => None,
            Err(failure) => return Err(failure),
        };
        match status {
            None => {
                Err(Failure::not_found(format!("{node} has no device {device:?}; to list all: acpctl device list")))
            }
            Some(DeviceStatus { state: DeviceState::Unavailable, note, .. }) => {
                Err(Failure::precondition(format!("cannot map the device {device} of {node}: {note}")))
            }
            Some(_) => Ok(()),
        }
    }
}
