//! Stable uids of volumes, snapshots and disks.

use acp_base::{Name, Uid};
use acp_wire_model::snapshot::Label;
use sha2::{Digest, Sha256};
use uuid::Builder;

/// Returns the uid of a volume: the first 16 bytes of SHA-256 over the pool's uid, the volume's name, and its file's inode number and
/// creation time, marked as a UUID of version 8. It survives restarts, and a new volume with the same name gets a new one.
pub fn volume_uid(pool: Uid, volume: &Name, file_identity: &str) -> Uid {
    uid_of(pool, [volume.as_str(), file_identity])
}

/// Returns the uid of a snapshot. All of its disks have the same restore point, also on other nodes.
pub(crate) fn snapshot_uid(label: &Label) -> Uid {
    uid_of(label.system, ["", &label.restore_point.to_string()])
}

/// Returns the uid under which a system's snapshots stay on a node that it has left.
pub(crate) fn former_system_uid(system: Uid, suffix: &str) -> Uid {
    uid_of(system, [suffix, ""])
}

/// Returns the uid of a disk from its serial number, or from the uid of its node and its device name if it has none.
pub(crate) fn device_uid(node: &str, name: &str) -> Uid {
    uid_of(Uid::from_u128(0), [node, name])
}

fn uid_of(owner: Uid, parts: [&str; 2]) -> Uid {
    let mut hash = Sha256::new();
    hash.update(owner.as_u128().to_be_bytes());
    for part in parts {
        hash.update([0]);
        hash.update(part);
    }
    let digest = hash.finalize();
    let bytes = digest.first_chunk::<16>().expect("SHA-256 has 32 bytes");
    Builder::from_custom_bytes(*bytes).into_uuid().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_uid_is_stable_and_unique() {
        let pool = Uid::from_u128(7);
        let name: Name = "disk".parse().expect("a name");
        let uid = volume_uid(pool, &name, "1-2");
        assert_eq!(uid, volume_uid(pool, &name, "1-2"));
        assert_eq!(uid.simple().as_bytes()[12], b'8');
        for other in [
            volume_uid(pool, &name, "1-3"),
            volume_uid(Uid::from_u128(8), &name, "1-2"),
            volume_uid(pool, &"disk1".parse().expect("a name"), "-2"),
        ] {
            assert_ne!(uid, other);
        }
    }
}
