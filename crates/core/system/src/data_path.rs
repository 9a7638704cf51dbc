//! Decides which of QEMU's fast paths a virtual machine gets, and describes the result.

use acp_wire_model::system::{NicModel, SystemSpec};

use crate::migrate::release;

/// First major version of QEMU without locks for I/O contexts. With an I/O thread, 7.2 aborts during migrations (ADR 0053).
const IO_THREAD_FROM: u32 = 9;

/// Returns whether virtio disks get a thread of their own with this version of QEMU.
pub fn has_io_thread(qemu: &str) -> bool {
    release(qemu).is_some_and(|(major, _minor)| major >= IO_THREAD_FROM)
}

/// Describes the paths of virtio disks and network cards, and what a faster one needs.
pub fn describe(spec: &SystemSpec, has_io_thread: bool, has_vhost_net: bool) -> String {
    let disks = match has_io_thread {
        true => "an I/O thread".to_owned(),
        false => format!("the main thread (an I/O thread needs QEMU {IO_THREAD_FROM})"),
    };
    let mut text = format!("virtio disks use {disks}");
    let virtio = if has_vhost_net { "vhost-net" } else { "QEMU (vhost-net needs KVM and /dev/vhost-net)" };
    for (model, cards, path) in [
        (NicModel::Virtio, "virtio", virtio),
        (NicModel::E1000e, "e1000e", "QEMU"),
        (NicModel::VhostUser, "vhost-user", "the switch"),
    ] {
        if spec.nics.0.values().any(|nic| nic.model.unwrap_or_default() == model) {
            text += &format!("; {cards} cards use {path}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_path_names_what_the_fast_one_needs() {
        let mut spec = SystemSpec::on("n1".parse().expect("a name"));
        assert_eq!(describe(&spec, true, false), "virtio disks use an I/O thread");
        spec.nics.0.insert("first".parse().expect("a name"), Default::default());
        assert_eq!(describe(&spec, true, true), "virtio disks use an I/O thread; virtio cards use vhost-net");
        assert!(
            describe(&spec, false, true).contains("needs QEMU 9") && describe(&spec, true, false).contains("needs KVM")
        );
        assert_eq!(["", "8.2.0", "9.0.0", "10.0.2"].map(has_io_thread), [false, false, true, true]);
    }
}
