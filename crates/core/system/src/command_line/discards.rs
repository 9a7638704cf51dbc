//! Decides whether a qcow2 layer passes on the discards of its guest.

use super::LayerIo;
use crate::migrate::{release, version};

/// Returns the value of QEMU's option `discard` for a qcow2 layer.
pub(super) fn of_qcow2(io: LayerIo, qemu: &str) -> &'static str {
    if io == LayerIo::ThickDevice || corrupts_files(qemu) { "ignore" } else { "unmap" }
}

/// Properties with which disks offer their guest no write of zeros that may free space.
pub(super) const NO_WRITE_ZEROES: [&str; 2] = ["virtio-blk-device.write-zeroes=off", "scsi-hd.discard_granularity=0"];

/// Returns whether this QEMU frees clusters for a write of zeros, in spite of `discard=ignore`.
pub fn frees_zeroed_clusters(qemu: &str) -> bool {
    release(qemu).is_none_or(|release| release < (9, 1))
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
        assert_eq!(["", "7.2.22", "9.0.2", "9.1.0"].map(frees_zeroed_clusters), [true, true, true, false]);
    }
}
