//! Decides which of QEMU's fast paths a virtual machine gets, and describes the result.

use crate::migrate::release;

/// First major version of QEMU without locks for I/O contexts. With an I/O thread, 7.2 aborts during migrations (ADR 0053).
const IO_THREAD_FROM: u32 = 9;

/// Returns whether virtio disks get a thread of their own with this version of QEMU.
pub fn has_io_thread(qemu: &str) -> bool {
    release(qemu).is_some_and(|(major, _minor)| major >= IO_THREAD_FROM)
}

/// Describes the paths of virtio disks and network cards, and what a faster one needs.
pub fn describe(qemu: &str, has_vhost_net: bool) -> String {
    let disks = match has_io_thread(qemu) {
        true => "an I/O thread".to_owned(),
        false => format!("the main thread (an I/O thread needs QEMU {IO_THREAD_FROM})"),
    };
    let network = if has_vhost_net { "vhost-net" } else { "QEMU (vhost-net needs KVM and /dev/vhost-net)" };
    format!("virtio disks use {disks}; packets pass through {network}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_path_names_what_the_fast_one_needs() {
        assert_eq!(describe("10.0.2", true), "virtio disks use an I/O thread; packets pass through vhost-net");
        assert!(describe("8.2.0", true).contains("needs QEMU 9") && describe("9.0.0", false).contains("needs KVM"));
        assert!(!has_io_thread(""));
    }
}
