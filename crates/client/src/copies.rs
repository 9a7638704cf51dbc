//! Specs for copies of systems.
//!
//! **Invariant**: a copy does not share anything that must be unique.

use acp_base::Name;
use acp_wire_model::{
    resource::{CONCEALED, Named},
    system::{CloudSpec, NicSpec, SystemSpec, VmSpec},
};

/// Returns a spec for another system. It lacks everything that must be unique, except the volumes of the disks, and
/// passwords that the caller could not read.
pub fn without_identity(spec: &SystemSpec) -> SystemSpec {
    let nic = |(name, nic): (&Name, &NicSpec)| {
        let forwards = Named::default();
        (
            name.clone(),
            NicSpec { mac: None, address: None, address6: None, forwards, aliases: Vec::new(), ..nic.clone() },
        )
    };
    // A caller who may not see the password cannot copy it to the new spec. The cloned disk already contains the
    // password.
    let mut cloud = spec
        .vm
        .cloud_init
        .clone()
        .map(|cloud| CloudSpec { password: cloud.password.filter(|shown| shown != CONCEALED), ..cloud });
    // A configuration for the MAC addresses of the original would leave the copy without a network.
    let is_for_original = |text: &mut String| {
        spec.nics.0.values().filter_map(|nic| nic.mac.as_deref()).any(|mac| text.to_lowercase().contains(mac))
    };
    drop(cloud.as_mut().and_then(|cloud| cloud.network_config.take_if(is_for_original)));
    // The copy would take the devices of the original while that is off, including the data on passed-through disks.
    let devices = Named::default();
    SystemSpec {
        identity: None,
        vm: VmSpec { cloud_init: cloud, ..spec.vm.clone() },
        devices,
        nics: spec.nics.0.iter().map(nic).collect(),
        ..spec.clone()
    }
}
