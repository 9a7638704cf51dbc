//! Random sequences of freezing, reverting, cloning, reading, deleting and merging: each volume and each labelled layer keeps its content,
//! and so does each layer that is being read.

use std::collections::BTreeMap;

use acp_base::ByteSize;
use acp_core_storage::{
    CleanupStep, FileProperties, Inventory, LayerId, PoolFile, has_room, spare_bases, tidy, tidy_open,
};
use acp_wire_model::image::DiskFormat;
use proptest::prelude::*;

/// Number of blocks of a disk in the model.
const BLOCKS: u8 = 4;

#[derive(Clone, Debug)]
enum Operation {
    Write(usize, u8, u32),
    Freeze(usize, Option<Use>),
    /// Makes a volume a clone of one of the labelled layers.
    Stand(usize, usize),
    /// Begins to read a labelled layer, in place of the one that was read before.
    Read(usize),
    Forget(usize),
    Tidy(usize),
    /// Gives up bases that are in the way.
    Spare(bool),
}

/// Use of a labelled layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    Snapshot,
    Base,
}

/// Data of a file, and its backing file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct File {
    own: BTreeMap<u8, u32>,
    below: Option<PoolFile>,
}

#[derive(Debug, Default)]
struct Pool {
    files: BTreeMap<PoolFile, File>,
    kept: BTreeMap<PoolFile, Use>,
    /// Files of the chain that is being read. They must not change.
    read: BTreeMap<PoolFile, File>,
    layers: u32,
}

impl Pool {
    /// Lists the files of a chain, from the top down.
    fn chain(&self, place: &PoolFile) -> Vec<PoolFile> {
        std::iter::successors(Some(place.clone()), |place| self.files[place].below.clone()).collect()
    }

    fn read(&self, place: &PoolFile) -> Vec<u32> {
        let chain = self.chain(place);
        let block = |block| chain.iter().find_map(|place| self.files[place].own.get(&block)).copied().unwrap_or(0);
        (0..BLOCKS).map(block).collect()
    }

    fn freeze(&mut self, volume: &PoolFile, kept: Option<Use>) -> PoolFile {
        self.layers += 1;
        let layer = PoolFile::Layer(volume.volume_name().expect("a volume").clone(), LayerId(self.layers));
        let present = self.files.remove(volume).expect("there");
        self.files.insert(layer.clone(), present);
        self.files.insert(volume.clone(), File { own: BTreeMap::new(), below: Some(layer.clone()) });
        if let Some(kept) = kept {
            self.kept.insert(layer.clone(), kept);
        }
        layer
    }

    fn inventory(&self) -> Inventory {
        let mut inventory = Inventory::new();
        for (place, file) in &self.files {
            let backing = file.below.clone().map(|below| (below, DiskFormat::Qcow2));
            let size = ByteSize::mib(1);
            inventory.insert(
                place.clone(),
                FileProperties { format: DiskFormat::Qcow2, virtual_size: size, backing, problem: String::new() },
            );
        }
        inventory
    }

    fn is_kept(&self, place: &PoolFile) -> bool {
        self.kept.contains_key(place) || self.read.contains_key(place)
    }

    fn tidy(&mut self, chosen: usize) -> bool {
        let mut steps = tidy(&self.inventory(), |place| self.is_kept(place));
        if steps.is_empty() {
            return false;
        }
        match steps.remove(chosen % steps.len()) {
            CleanupStep::Remove(place) => drop(self.files.remove(&place)),
            CleanupStep::Merge { upper, lower } => {
                let mut merged = self.files.remove(&lower).expect("there");
                merged.own.extend(self.files.remove(&upper).expect("there").own);
                self.files.insert(upper, merged);
            }
        }
        true
    }

    /// Returns the bases that are given up.
    fn spare(&self, is_full: bool) -> Vec<PoolFile> {
        let is_base = |place: &PoolFile| self.kept.get(place) == Some(&Use::Base) && !self.read.contains_key(place);
        spare_bases(&self.inventory(), |place| self.is_kept(place), is_base, is_full)
    }

    /// Returns the labelled layer with this number.
    fn chosen(&self, layer: usize) -> Option<PoolFile> {
        self.kept.keys().nth(layer % self.kept.len().max(1)).cloned()
    }
}

fn deeds() -> impl Strategy<Value = Vec<Operation>> {
    let kept = prop_oneof![Just(None), Just(Some(Use::Snapshot)), Just(Some(Use::Base))];
    let deed = prop_oneof![
        4 => (0..2_usize, 0..BLOCKS, 1..1000_u32).prop_map(|(volume, block, value)| Operation::Write(volume, block, value)),
        6 => (0..2_usize, kept).prop_map(|(volume, kept)| Operation::Freeze(volume, kept)),
        1 => (0..2_usize, any::<usize>()).prop_map(|(volume, layer)| Operation::Stand(volume, layer)),
        1 => any::<usize>().prop_map(Operation::Read),
        1 => any::<usize>().prop_map(Operation::Forget),
        2 => any::<usize>().prop_map(Operation::Tidy),
        1 => any::<bool>().prop_map(Operation::Spare),
    ];
    proptest::collection::vec(deed, 1..120)
}

proptest! {
    #[test]
    fn cleanup_preserves_the_content_of_volumes_and_retained_layers(deeds in deeds()) {
        let volumes = ["a", "b"].map(|name| PoolFile::Volume(name.parse().expect("a name")));
        let mut pool = Pool::default();
        pool.files.extend(volumes.iter().map(|volume| (volume.clone(), File::default())));
        let mut expected: BTreeMap<PoolFile, Vec<u32>> = volumes.iter().map(|place| (place.clone(), pool.read(place))).collect();
        for deed in deeds {
            match deed {
                Operation::Write(volume, block, value) => {
                    pool.files.get_mut(&volumes[volume]).expect("there").own.insert(block, value);
                    expected.get_mut(&volumes[volume]).expect("known")[usize::from(block)] = value;
                }
                Operation::Freeze(volume, kept) => {
                    if !has_room(pool.chain(&volumes[volume]).len(), 0, 0) { continue }
                    let layer = pool.freeze(&volumes[volume], kept);
                    if kept.is_some() {
                        expected.insert(layer, expected[&volumes[volume]].clone());
                    }
                }
                Operation::Stand(volume, layer) => {
                    let Some(layer) = pool.chosen(layer) else { continue };
                    if !has_room(pool.chain(&layer).len(), 0, 0) { continue }
                    pool.freeze(&volumes[volume], None);
                    pool.files.get_mut(&volumes[volume]).expect("there").below = Some(layer.clone());
                    expected.insert(volumes[volume].clone(), expected[&layer].clone());
                }
                Operation::Read(layer) => {
                    let Some(layer) = pool.chosen(layer) else { continue };
                    pool.read = pool.chain(&layer).into_iter().map(|place| (place.clone(), pool.files[&place].clone())).collect();
                }
                Operation::Forget(layer) => {
                    let Some(layer) = pool.chosen(layer) else { continue };
                    pool.kept.remove(&layer);
                    expected.remove(&layer);
                }
                Operation::Tidy(chosen) => drop(pool.tidy(chosen)),
                Operation::Spare(is_full) => for base in pool.spare(is_full) {
                    prop_assert_eq!(pool.kept.remove(&base), Some(Use::Base), "{} is a user's", base);
                    expected.remove(&base);
                }
            }
            for (place, blocks) in &expected {
                prop_assert_eq!(&pool.read(place), blocks, "{}", place);
            }
            for (place, file) in &pool.read {
                prop_assert_eq!(pool.files.get(place), Some(file), "{} is being read", place);
            }
        }
        pool.read.clear();
        while pool.tidy(0) {}
        for (place, blocks) in &expected {
            prop_assert_eq!(&pool.read(place), blocks, "{} in the end", place);
        }
        // At most one unused layer remains below each volume, or below a layer on which several files depend.
        for place in pool.files.keys().filter(|place| matches!(place, PoolFile::Layer(..)) && !pool.kept.contains_key(place)) {
            let above = pool.inventory().above(place);
            prop_assert!(above.len() > 1 || matches!(above[..], [PoolFile::Volume(_)]), "{place} is left");
        }
        // Bases are given up until each volume has room for another layer, or has no base.
        while let spare @ [_, ..] = pool.spare(false).as_slice() {
            spare.iter().for_each(|base| {
                pool.kept.remove(base);
            });
            while pool.tidy(0) {}
        }
        let files = pool.inventory();
        for volume in &volumes {
            let chain = files.chain(volume).expect("it can be used");
            let has_base = chain.0.iter().any(|(place, _)| pool.kept.get(place) == Some(&Use::Base));
            let can_merge = tidy_open(&files, &chain, |place| pool.is_kept(place)).is_some();
            prop_assert!(has_room(chain.0.len(), 0, 0) || can_merge || !has_base, "{volume} has no room");
        }
    }
}
