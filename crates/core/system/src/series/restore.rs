//! Decides what a restore or a revert does with each disk of an existing system, and with the image of a container.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{ByteSize, Name};
use acp_wire_model::system::SystemSpec;

/// Content of a disk in a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredContent {
    /// Its data.
    Data,
    /// Only its size, because it had `backup=no`.
    Size,
    /// The backup does not contain the disk.
    Nothing,
}

/// Effect of a restore on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskEffect {
    /// Its content is replaced.
    Revert,
    /// Its volume is lost, and is created again.
    Recreate,
    /// The disk does not change.
    Keep,
}

/// The disks that a request selects.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskSelection<'a> {
    /// The only disk; `None`: all.
    pub only: Option<&'a Name>,
    /// Whether disks that still have their volumes are left out.
    pub lost_only: bool,
}

impl DiskSelection<'_> {
    /// Returns the effect on a disk of the system, and the sentence for the plan.
    pub fn effect(self, disk: &Name, stored: StoredContent, is_lost: bool) -> (DiskEffect, &'static str) {
        use DiskEffect::{Keep, Recreate, Revert};
        match (stored, is_lost) {
            (StoredContent::Nothing, _) => (Keep, "the backup does not contain it"),
            (StoredContent::Size, false) => (Keep, "it had backup=no"),
            _ if self.only.is_some_and(|only| only != disk) => (Keep, "another disk was selected"),
            (StoredContent::Size, true) => (Recreate, "its volume is lost; it had backup=no, so it is created empty"),
            (StoredContent::Data, true) => (Recreate, "its volume is lost; it is created from the backup"),
            (StoredContent::Data, false) if self.lost_only => (Keep, "its volume is not lost"),
            (StoredContent::Data, false) => (Revert, "its present content is kept as a snapshot for a week"),
        }
    }
}

/// Effect on the image of a container, if the snapshot or the backup has another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageEffect {
    /// The container gets the earlier image again.
    Revert,
    /// The container keeps its image, because other disks keep the data that this image has written.
    Keep,
    /// The files on this disk are visible only with the earlier image, but other disks need the present one.
    Conflict(Name),
}

/// Decides about the image. `restored` are the disks that go back; `has_left_disks` is set if others could, but were not selected.
pub fn image_effect(spec: &SystemSpec, restored: &BTreeSet<&Name>, has_left_disks: bool) -> ImageEffect {
    if restored.is_empty() {
        return ImageEffect::Keep;
    } else if !has_left_disks {
        return ImageEffect::Revert;
    }
    let own = spec.disks.0.iter().find(|(name, disk)| restored.contains(name) && disk.mount.as_deref() == Some("/"));
    own.map_or(ImageEffect::Keep, |(name, _disk)| ImageEffect::Conflict(name.clone()))
}

/// Explains an [`ImageEffect::Conflict`].
pub fn describe_conflict(system: &Name, disk: &Name) -> String {
    format!(
        "cannot restore only disk {disk} of {system}: its files belong to an earlier image, which may not work with the present \
         data of the other disks; omit --disk to restore all disks with that image"
    )
}

/// Returns the space that fetched disks need in each pool. A container without layered disks also gets a copy of each.
pub fn space_needed<'a>(
    fetched: impl IntoIterator<Item = (&'a Name, ByteSize)>,
    is_copied: bool,
) -> BTreeMap<&'a Name, ByteSize> {
    let mut needed = BTreeMap::new();
    for (pool, bytes) in fetched {
        let sum: &mut ByteSize = needed.entry(pool).or_insert(ByteSize(0));
        sum.0 = sum.0.saturating_add(bytes.0.saturating_mul(if is_copied { 2 } else { 1 }));
    }
    needed
}

#[cfg(test)]
mod tests {
    use acp_wire_model::system::DiskSpec;

    use super::*;

    fn name(text: &str) -> Name {
        text.parse().expect("a name")
    }

    #[test]
    fn only_data_from_the_backup_replaces_a_disk_that_exists() {
        use DiskEffect::{Keep, Recreate, Revert};
        let (disk, other) = (name("data"), name("root"));
        let grid = |selection: DiskSelection<'_>| {
            [StoredContent::Data, StoredContent::Size, StoredContent::Nothing]
                .map(|stored| [false, true].map(|is_lost| selection.effect(&disk, stored, is_lost).0))
        };
        assert_eq!(grid(DiskSelection::default()), [[Revert, Recreate], [Keep, Recreate], [Keep, Keep]]);
        assert_eq!(
            grid(DiskSelection { only: None, lost_only: true }),
            [[Keep, Recreate], [Keep, Recreate], [Keep, Keep]]
        );
        assert_eq!(grid(DiskSelection { only: Some(&other), lost_only: false }), [[Keep; 2]; 3]);
    }

    #[test]
    fn an_earlier_image_returns_only_with_all_its_data() {
        let (own, data) = (name("own"), name("data"));
        let at = |mount: &str| DiskSpec { mount: Some(mount.to_owned()), ..DiskSpec::default() };
        let disks = [(own.clone(), at("/")), (data.clone(), at("/data"))].into_iter().collect();
        let spec = SystemSpec { disks, ..SystemSpec::on(name("n1")) };
        assert_eq!(image_effect(&spec, &[&own, &data].into(), false), ImageEffect::Revert);
        assert_eq!(image_effect(&spec, &[&data].into(), true), ImageEffect::Keep);
        assert_eq!(image_effect(&spec, &[&own].into(), true), ImageEffect::Conflict(own.clone()));
        assert_eq!(image_effect(&spec, &BTreeSet::new(), false), ImageEffect::Keep);
    }

    #[test]
    fn the_disks_of_a_pool_need_their_sum() {
        let (fast, bulk) = (name("fast"), name("bulk"));
        let fetched = [(&fast, ByteSize(60)), (&bulk, ByteSize(5)), (&fast, ByteSize(60))];
        assert_eq!(space_needed(fetched, false), [(&fast, ByteSize(120)), (&bulk, ByteSize(5))].into());
        assert_eq!(space_needed(fetched, true)[&bulk], ByteSize(10));
    }
}
