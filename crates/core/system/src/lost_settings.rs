//! The settings that a system loses when it is created from a backup, because they do not fit its new node.

use acp_base::Name;
use acp_wire_model::system::{NicSpec, SystemSpec};

/// Compares the spec in a backup with that of the restored system, and returns a sentence for each loss. A copy is expected to
/// have other addresses and no forwarded ports.
pub fn lost_settings(stored: &SystemSpec, restored: &SystemSpec, is_copy: bool) -> Vec<String> {
    let mut lost = Vec::new();
    if stored.copies.is_some_and(|copies| copies.get() > 1) && restored.copies != stored.copies {
        let text = match is_copy {
            true => "it has one copy instead of two, and does not fail over until you set --copies 2",
            false => "it has one copy at first, and then gets the second one if another server can take it",
        };
        lost.push(text.to_owned());
    }
    for (name, disk) in &restored.disks.0 {
        if !disk.reserve && stored.disks.0.get(name).is_some_and(|old| old.reserve) {
            lost.push(format!("the space of disk {name} is not reserved until you set --disk {name},reserve=yes"));
        }
    }
    if let Some(model) = stored.vm.cpu_model.filter(|model| restored.vm.cpu_model != Some(*model)) {
        lost.push(format!("it gets another CPU model, because this node does not support {model}"));
    }
    for feature in stored.vm.cpu_features.iter().filter(|feature| !restored.vm.cpu_features.contains(feature)) {
        lost.push(format!("it loses the CPU feature {feature}, which this node lacks"));
    }
    for device in stored.devices.0.keys().filter(|device| !restored.devices.0.contains_key(*device)) {
        let reason = if is_copy { "it stays with the original" } else { "this node has no mapping for it" };
        lost.push(format!("it does not get the device {device}: {reason}"));
    }
    for image in stored.vm.cd.iter().filter(|image| !restored.vm.cd.contains(image)) {
        lost.push(format!("it does not get the CD {image}, because that image is gone"));
    }
    for (name, old) in stored.nics.0.iter().filter(|_nic| !is_copy) {
        if let Some(new) = restored.nics.0.get(name) {
            lost.extend(taken_by_others(name, old, new));
        }
    }
    lost
}

fn taken_by_others(name: &Name, old: &NicSpec, new: &NicSpec) -> Vec<String> {
    let mut lost = Vec::new();
    for (before, after) in [(&old.mac, &new.mac), (&old.address, &new.address), (&old.address6, &new.address6)] {
        if let (Some(address), None) = (before, after) {
            lost.push(format!("interface {name} gets a new address, because another system has {address}"));
        }
    }
    for (key, forward) in &old.forwards.0 {
        if !new.forwards.0.contains_key(key) {
            lost.push(format!("interface {name} loses the forwarded port {forward}, because another system has it"));
        }
    }
    lost
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(value: Value) -> SystemSpec {
        serde_json::from_value(value).expect("a spec")
    }

    #[test]
    fn each_lost_setting_is_named() {
        let stored = spec(json!({
            "node": "n1",
            "copies": 2,
            "disks": { "data": { "reserve": true } },
            "devices": { "gpu": {} },
            "nics": { "lan": { "address": "10.0.0.5", "forwards": { "ssh": "2222:22" } } },
            "vm": { "cpu_model": "x86-64-v4", "cpu_features": ["vmx"], "cd": ["tools"] },
        }));
        let restored = spec(json!({ "node": "n2", "disks": { "data": {} }, "nics": { "lan": {} } }));
        let lost = lost_settings(&stored, &restored, false);
        let expected = ["one copy", "disk data", "x86-64-v4", "vmx", "device gpu", "CD tools", "10.0.0.5", "2222:22"];
        assert_eq!(lost.len(), expected.len(), "{lost:?}");
        for (sentence, part) in lost.iter().zip(expected) {
            assert!(sentence.contains(part), "{part}: {sentence}");
        }
        assert_eq!(lost_settings(&stored, &restored, true).len(), 6, "a copy gets its own addresses and ports");
        assert!(lost_settings(&stored, &stored, false).is_empty());
    }
}
