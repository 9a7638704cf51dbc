//! Decides whether a qcow2 layer passes on the discards of its guest.

use super::LayerIo;
use crate::migrate::{release, version};

/// Returns the value of QEMU's option `discard` for a qcow2 layer.
pub(super) fn of_qcow2(io: LayerIo, qemu: &str) -> &'static str {
    if io == LayerIo::ThickDevice || corrupts_files(qemu) { "ignore" } else { "unmap" }
}

/// Returns further arguments for a guest that boots. Before 9.1, QEMU also frees clusters for a write of zeros, in spite of
/// `discard=ignore`, so the disks do not offer such writes. A guest that arrives with its memory may use them already.
pub fn boot_arguments(qemu: &str) -> Vec<String> {
    let properties = ["virtio-blk-device.write-zeroes=off", "scsi-hd.discard_granularity=0"];
    let needed = properties.into_iter().filter(|_| release(qemu).is_none_or(|release| release < (9, 1)));
    needed.flat_map(|property| ["-global", property]).map(str::to_owned).collect()
}

/// Returns whether this QEMU frees a cluster for a discard while a write to it is in flight. The cluster then stays in use
/// without a reference, and is allocated a second time. QEMU's commit `b8bfb1478d` has fixed that.
fn corrupts_files(qemu: &str) -> bool {
    !matches!(version(qemu), Some((10, 0, 11..) | (10, 2, 4..) | (11, 0, 2..) | (11, 1.., _) | (12.., _, _)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fixed_qemu_gets_discards() {
        for qemu in ["", "7.2.22 (Debian 1:7.2+dfsg-7+deb12u18)", "10.0.2", "10.0.10", "10.1.5", "10.2.3", "11.0.1"] {
            assert_eq!(of_qcow2(LayerIo::Cached, qemu), "ignore", "{qemu}");
        }
        for qemu in ["10.0.11", "10.0.13 (Debian 1:10.0.13+ds-0+deb13u1)", "10.2.4", "11.0.2", "11.1.0", "12.0.0"] {
            assert_eq!(of_qcow2(LayerIo::Direct, qemu), "unmap", "{qemu}");
            assert_eq!(of_qcow2(LayerIo::ThickDevice, qemu), "ignore", "{qemu}");
        }
        assert!(boot_arguments("7.2.22").contains(&"virtio-blk-device.write-zeroes=off".to_owned()));
        assert!(boot_arguments("10.0.2").is_empty());
    }
}
