//! Finds the parent of a backup, or the base of a restore, separately for each disk: the newest state that both the pool and
//! the repository have.

use acp_base::{Name, Uid};
use acp_core_system::series::order;
use acp_wire_api::{backup::worker::StoredBackup, storage::FrozenLayer};

/// Disk of a system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Disk {
    /// Its name in the spec.
    pub(crate) name: Name,
    /// Id of its pool, as a name.
    pub(crate) pool: Name,
    pub(crate) volume: Name,
}

impl Disk {
    /// Returns whether a frozen layer belongs to this disk.
    pub(crate) fn has(&self, layer: &FrozenLayer) -> bool {
        layer.volume == self.volume && layer.pool.to_string() == self.pool.as_str()
    }
}

/// Returns the newest backup whose restore point the disk still has as a layer. Both must have the same size, or they are not
/// the same state.
pub(crate) fn common<'a>(disk: &Disk, layers: &[FrozenLayer], stored: &'a [StoredBackup]) -> Option<&'a StoredBackup> {
    let is_there = |backup: &&StoredBackup| {
        // A disk with `backup=no` is stored without its data.
        let size = backup.disks.0.get(&disk.name).filter(|_size| !backup.state.omitted_disks.contains(&disk.name));
        let is_it = |layer: &FrozenLayer| {
            disk.has(layer)
                && layer.label.restore_point == backup.state.restore_point
                && size == Some(&layer.size_bytes)
        };
        layers.iter().any(is_it)
    };
    stored
        .iter()
        .filter(is_there)
        .filter(|backup| crate::format::is_readable(backup))
        .max_by_key(|backup| order(backup))
}

/// Returns whether the disk has a layer with this restore point.
pub(crate) fn has_layer(disk: &Disk, layers: &[FrozenLayer], restore_point: Uid) -> bool {
    layers.iter().any(|layer| disk.has(layer) && layer.label.restore_point == restore_point)
}

#[cfg(test)]
pub(crate) mod tests {
    use acp_base::ByteSize;
    use acp_wire_api::backup::BackedUpState;
    use acp_wire_model::{resource::Named, snapshot::Label};

    use super::*;

    fn name(name: &str) -> Name {
        name.parse().expect("a name")
    }

    fn layer(volume: &str, restore_point: u128) -> FrozenLayer {
        let label = Label { restore_point: Uid::from_u128(restore_point), ..Label::for_test("base") };
        FrozenLayer { depth: None, pool: Uid::from_u128(9), volume: name(volume), size_bytes: ByteSize(1024), label }
    }

    /// Returns a backup whose id and time are the same number.
    pub(crate) fn backup(restore_point: u128, disks: &[&str]) -> StoredBackup {
        let (uid, number) = (Uid::from_u128, u64::try_from(restore_point).expect("small"));
        let state = BackedUpState {
            sequence: number,
            ..BackedUpState::new(uid(1), uid(7), name("web"), uid(restore_point), number)
        };
        let disks: Named<ByteSize> = disks.iter().map(|disk| (name(disk), ByteSize(1024))).collect();
        StoredBackup { disks, ..StoredBackup::new(restore_point.to_string(), state) }
    }

    #[test]
    fn each_disk_has_its_own_newest_common_state() {
        let disk =
            |disk: &str| Disk { name: name(disk), pool: name(&Uid::from_u128(9).to_string()), volume: name(disk) };
        let layers = [layer("root", 1), layer("root", 2), layer("root", 4), layer("data", 1), layer("data", 3)];
        let stored = [backup(1, &["root", "data"]), backup(2, &["root"]), backup(3, &["root"]), backup(5, &["data"])];
        let found = |name: &str| common(&disk(name), &layers, &stored).map(|backup| backup.id.as_str());
        assert_eq!((found("root"), found("data"), found("other")), (Some("2"), Some("1"), None));
        let elsewhere = Disk { pool: name("fast"), ..disk("root") };
        assert_eq!(common(&elsewhere, &layers, &stored), None);
        assert!(
            has_layer(&disk("root"), &layers, Uid::from_u128(4))
                && !has_layer(&disk("data"), &layers, Uid::from_u128(4))
        );
    }
}
