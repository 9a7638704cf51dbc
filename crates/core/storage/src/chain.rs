//! The backing chains of the files in a pool.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::ByteSize;
use acp_wire_model::image::DiskFormat;

use crate::PoolFile;

/// Maximum length of a chain, in files. Each layer costs a lookup per cluster read and a file descriptor per start.
pub const CHAIN_LAYERS_MAX: usize = 16;

/// Returns whether another layer fits on a chain of this many files, so that there is still room for `free` more. `bases` of the files can
/// be given up: see [`spare_bases`](crate::spare_bases).
pub const fn has_room(files: usize, bases: usize, free: usize) -> bool {
    files < CHAIN_LAYERS_MAX && files - bases + free < CHAIN_LAYERS_MAX
}

/// Properties of a file in a pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileProperties {
    /// Format, from the file's name.
    pub format: DiskFormat,
    /// Size of the disk in bytes.
    pub virtual_size: ByteSize,
    /// Backing file, if any.
    pub backing: Option<(PoolFile, DiskFormat)>,
    /// Reason why the file cannot be used; empty if it can be used.
    pub problem: String,
}

/// The files of a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory(BTreeMap<PoolFile, FileProperties>);

/// A volume and all its backing files, from the top down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain(pub Vec<(PoolFile, DiskFormat)>);

/// Reason why a file cannot be used or changed. Nothing has changed. A retry helps only after the pool's files have changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainError {
    /// The file does not exist.
    #[error("there is no {0} in this pool")]
    Missing(PoolFile),
    /// A backing file does not exist.
    #[error("{above} cannot be used: the {below} it is based on is missing")]
    BackingMissing {
        /// The file with the reference.
        above: PoolFile,
        /// The backing file.
        below: PoolFile,
    },
    /// A file of the chain cannot be used.
    #[error("{place} cannot be used: {problem}")]
    Unusable {
        /// The file.
        place: PoolFile,
        /// Reason.
        problem: String,
    },
    /// The backing file has a different format than the header above it says.
    #[error("{above} cannot be used: the {below} it is based on has another format than its header says")]
    BackingFormat {
        /// The file with the reference.
        above: PoolFile,
        /// The backing file.
        below: PoolFile,
    },
    /// The chain contains a loop.
    #[error("{0} is based on itself")]
    Loop(PoolFile),
    /// The chain is too long.
    #[error("the chain of linked clones below {0} is longer than {CHAIN_LAYERS_MAX} files: make a full clone instead")]
    TooLong(PoolFile),
    /// The file is a container image, not a disk.
    #[error("{0} is a container's image and no disk: create the system with --type container")]
    Container(PoolFile),
    /// Unreadable files may depend on this file.
    #[error(
        "it is not known whether {unread} is based on {place}, since it cannot be read: mend or delete {unread} first"
    )]
    Unknown {
        /// The file.
        place: PoolFile,
        /// The file that cannot be read.
        unread: PoolFile,
    },
    /// Other files depend on this file.
    #[error("{place} is the base of {}: delete {} first", list(above), them(above))]
    HasClones {
        /// The file.
        place: PoolFile,
        /// The files directly above it.
        above: Vec<PoolFile>,
    },
}

fn list(places: &[PoolFile]) -> String {
    let names: Vec<_> = places.iter().map(ToString::to_string).collect();
    names.join(", ")
}

fn them(places: &[PoolFile]) -> &'static str {
    if places.len() == 1 { "it" } else { "them" }
}

impl Inventory {
    /// Creates an empty inventory.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a file, and returns the previous entry for the same place.
    pub fn insert(&mut self, place: PoolFile, facts: FileProperties) -> Option<FileProperties> {
        self.0.insert(place, facts)
    }

    /// Returns the properties of a file.
    pub fn get(&self, place: &PoolFile) -> Option<&FileProperties> {
        self.0.get(place)
    }

    /// Iterates over all files, ordered by place.
    pub fn iter(&self) -> impl Iterator<Item = (&PoolFile, &FileProperties)> {
        self.0.iter()
    }

    /// Returns the files whose direct backing file is this one.
    pub fn above(&self, place: &PoolFile) -> Vec<PoolFile> {
        let backed = |facts: &FileProperties| facts.backing.as_ref().is_some_and(|(below, _)| below == place);
        self.0.iter().filter(|(_, facts)| backed(facts)).map(|(above, _)| above.clone()).collect()
    }

    /// Lists the files with unreadable headers. Each may depend on any other file, so nothing that it may need can be deleted.
    pub fn unread(&self) -> impl Iterator<Item = &PoolFile> {
        // Images have no backing file, and neither have raw disks.
        let is_unread = |(place, facts): &(&PoolFile, &FileProperties)| {
            let can_stand = !matches!(place, PoolFile::Image(_)) && facts.format == DiskFormat::Qcow2;
            can_stand && facts.backing.is_none() && !facts.problem.is_empty()
        };
        self.0.iter().filter(is_unread).map(|(place, _)| place)
    }

    /// Returns the chain from this file down, if all its files are usable.
    pub fn chain(&self, top: &PoolFile) -> Result<Chain, ChainError> {
        let mut facts = self.usable(top)?;
        let mut place = top;
        let mut seen = BTreeSet::from([top]);
        let mut layers = vec![(top.clone(), facts.format)];
        while let Some((below, format)) = &facts.backing {
            if !seen.insert(below) {
                return Err(ChainError::Loop(below.clone()));
            }
            if layers.len() == CHAIN_LAYERS_MAX {
                return Err(ChainError::TooLong(top.clone()));
            }
            facts = self.below(place, below, *format)?;
            layers.push((below.clone(), *format));
            place = below;
        }
        Ok(Chain(layers))
    }

    /// Checks that the file may be written to or changed. No file may depend on it, because that would corrupt the clones.
    pub fn check_write(&self, place: &PoolFile) -> Result<Chain, ChainError> {
        self.check_remove(place)?;
        self.chain(place)
    }

    /// Checks that the file may be removed. It does not have to be usable, but no file may depend on it.
    pub fn check_remove(&self, place: &PoolFile) -> Result<(), ChainError> {
        let above = self.above(place);
        if !above.is_empty() {
            return Err(ChainError::HasClones { place: place.clone(), above });
        }
        // Unreadable files block only the removal of images: nearly every disk is based on an image, and hardly any on a volume.
        match self.unread().next().filter(|_| matches!(place, PoolFile::Image(_))) {
            Some(unread) => Err(ChainError::Unknown { place: place.clone(), unread: unread.clone() }),
            None => Ok(()),
        }
    }

    /// Checks that a new layer may use this file as its backing file.
    pub fn check_layer_above(&self, place: &PoolFile) -> Result<&FileProperties, ChainError> {
        let chain = self.chain(place)?;
        if chain.0.len() >= CHAIN_LAYERS_MAX {
            return Err(ChainError::TooLong(place.clone()));
        }
        match self.usable(place)? {
            facts if facts.format == DiskFormat::Oci => Err(ChainError::Container(place.clone())),
            facts => Ok(facts),
        }
    }

    fn usable(&self, place: &PoolFile) -> Result<&FileProperties, ChainError> {
        let facts = self.0.get(place).ok_or_else(|| ChainError::Missing(place.clone()))?;
        if facts.problem.is_empty() {
            return Ok(facts);
        }
        Err(ChainError::Unusable { place: place.clone(), problem: facts.problem.clone() })
    }

    fn below(&self, above: &PoolFile, below: &PoolFile, format: DiskFormat) -> Result<&FileProperties, ChainError> {
        match self.usable(below) {
            Ok(facts) if facts.format == format => Ok(facts),
            Ok(_other) => Err(ChainError::BackingFormat { above: above.clone(), below: below.clone() }),
            Err(ChainError::Missing(_)) => {
                Err(ChainError::BackingMissing { above: above.clone(), below: below.clone() })
            }
            Err(other) => Err(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(name: &str) -> PoolFile {
        PoolFile::Volume(name.parse().expect("a name"))
    }

    fn facts(backing: Option<&str>) -> FileProperties {
        let backing = backing.map(|name| (volume(name), DiskFormat::Qcow2));
        FileProperties { format: DiskFormat::Qcow2, virtual_size: ByteSize::mib(1), backing, problem: String::new() }
    }

    fn inventory(files: &[(&str, Option<&str>)]) -> Inventory {
        let mut inventory = Inventory::new();
        for (name, backing) in files {
            inventory.insert(volume(name), facts(*backing));
        }
        inventory
    }

    #[test]
    fn a_chain_is_ordered_from_top_to_bottom() {
        let files = inventory(&[("a", Some("b")), ("b", Some("c")), ("c", None)]);
        let names: Vec<_> = files.chain(&volume("a")).expect("a chain").0.into_iter().map(|layer| layer.0).collect();
        assert_eq!(names, [volume("a"), volume("b"), volume("c")]);
        assert_eq!(files.check_write(&volume("a")).map(|chain| chain.0.len()), Ok(3));
    }

    #[test]
    fn a_backing_file_cannot_be_written_or_removed() {
        let files = inventory(&[("a", Some("c")), ("b", Some("c")), ("c", None)]);
        let error = ChainError::HasClones { place: volume("c"), above: vec![volume("a"), volume("b")] };
        assert_eq!(files.check_write(&volume("c")), Err(error.clone()));
        assert_eq!(files.check_remove(&volume("c")), Err(error.clone()));
        assert_eq!(error.to_string(), "volume \"c\" is the base of volume \"a\", volume \"b\": delete them first");
        assert_eq!(files.check_remove(&volume("a")), Ok(()));
    }

    #[test]
    fn a_broken_chain_is_rejected_with_the_broken_link() {
        let mut files = inventory(&[("a", Some("b")), ("b", Some("gone")), ("x", Some("y")), ("y", Some("x"))]);
        let missing = ChainError::BackingMissing { above: volume("b"), below: volume("gone") };
        assert_eq!(files.chain(&volume("a")), Err(missing));
        assert_eq!(files.chain(&volume("x")), Err(ChainError::Loop(volume("x"))));
        assert_eq!(files.chain(&volume("none")), Err(ChainError::Missing(volume("none"))));
        files.insert(volume("gone"), FileProperties { format: DiskFormat::Raw, ..facts(None) });
        let format = ChainError::BackingFormat { above: volume("b"), below: volume("gone") };
        assert_eq!(files.chain(&volume("a")), Err(format));
        files.insert(volume("gone"), FileProperties { problem: "it is cut off".into(), ..facts(None) });
        let unusable = ChainError::Unusable { place: volume("gone"), problem: "it is cut off".into() };
        assert_eq!(files.chain(&volume("a")), Err(unusable));
    }

    #[test]
    fn an_image_cannot_be_removed_while_an_unreadable_disk_may_depend_on_it() {
        let mut files = inventory(&[("a", None)]);
        let (image, unread) = (PoolFile::Image(acp_base::Uid::from_u128(1)), volume("a"));
        files.insert(image.clone(), facts(None));
        assert_eq!(files.check_remove(&image), Ok(()));
        files.insert(unread.clone(), FileProperties { problem: "it cannot be read".into(), ..facts(None) });
        let refused = ChainError::Unknown { place: image.clone(), unread: unread.clone() };
        assert_eq!(files.check_remove(&image), Err(refused));
        assert_eq!(files.check_remove(&unread), Ok(()), "it can be deleted itself");
        files
            .insert(unread, FileProperties { problem: "it is cut off".into(), format: DiskFormat::Raw, ..facts(None) });
        assert_eq!(files.check_remove(&image), Ok(()), "a raw disk stands on nothing");
    }

    #[test]
    fn chain_length_is_limited() {
        let names: Vec<String> = (0..=CHAIN_LAYERS_MAX).map(|index| format!("v{index}")).collect();
        let mut files = Inventory::new();
        for (index, name) in names.iter().enumerate() {
            files.insert(volume(name), facts(index.checked_sub(1).map(|below| names[below].as_str())));
        }
        let last = volume(&names[CHAIN_LAYERS_MAX - 1]);
        assert_eq!(files.chain(&last).map(|chain| chain.0.len()), Ok(CHAIN_LAYERS_MAX));
        assert_eq!(files.check_layer_above(&last), Err(ChainError::TooLong(last.clone())));
        let above = volume(&names[CHAIN_LAYERS_MAX]);
        assert_eq!(files.chain(&above), Err(ChainError::TooLong(above.clone())));
        assert!(files.check_layer_above(&volume(&names[CHAIN_LAYERS_MAX - 2])).is_ok());
    }

    #[test]
    fn a_schedule_leaves_spare_layers_and_does_not_count_bases() {
        assert_eq!([13, 14, 15].map(|files| has_room(files, 0, 2)), [true, false, false]);
        assert_eq!([13, 14, 15].map(|files| has_room(files, 2, 2)), [true, true, true]);
        assert_eq!([(15, 0), (16, 0), (16, 3)].map(|(files, bases)| has_room(files, bases, 0)), [true, false, false]);
    }

    proptest::proptest! {
        /// For any graph of references, every chain ends, has a bounded length, and contains each file once.
        #[test]
        fn every_chain_is_finite_and_has_no_duplicates(links in proptest::collection::vec(proptest::option::of(0_usize..24), 24)) {
            let names: Vec<String> = (0..links.len()).map(|index| format!("v{index}")).collect();
            let mut files = Inventory::new();
            for (name, link) in names.iter().zip(&links) {
                files.insert(volume(name), facts(link.map(|below| names[below].as_str())));
            }
            for name in &names {
                if let Ok(Chain(layers)) = files.chain(&volume(name)) {
                    let distinct: BTreeSet<_> = layers.iter().map(|layer| &layer.0).collect();
                    proptest::prop_assert_eq!(distinct.len(), layers.len());
                    proptest::prop_assert!(layers.len() <= CHAIN_LAYERS_MAX);
                }
            }
        }
    }
}
