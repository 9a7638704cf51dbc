//! Plans the removal and merging of frozen layers that no snapshot needs.
//!
//! **Invariants**: a volume, and every layer with a label, reads the same before and after each step. A volume itself is never merged, so a
//! merge ends no matter how fast the guest writes. While a file cannot be read, all others stay, because it may depend on any of them.

use std::collections::BTreeSet;

use acp_wire_model::image::DiskFormat;

use crate::{CHAIN_LAYERS_MAX, Chain, Inventory, PoolFile};

/// A possible next step for the layers of a pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CleanupStep {
    /// No file depends on this layer: remove it.
    Remove(PoolFile),
    /// Only `upper` depends on `lower`: the data of `upper` is written to `lower`, which then takes the name of `upper`.
    Merge {
        /// Layer whose content is kept.
        upper: PoolFile,
        /// Layer below, which no snapshot needs.
        lower: PoolFile,
    },
}

/// Returns the next steps: one removal if possible, because it frees space, otherwise all possible merges, in any order. `is_kept` tells
/// whether a layer has a label.
pub fn tidy(files: &Inventory, is_kept: impl Fn(&PoolFile) -> bool) -> Vec<CleanupStep> {
    let unread: Vec<&PoolFile> = files.unread().collect();
    let mut merges = Vec::new();
    for (place, facts) in files.iter() {
        if !matches!(place, PoolFile::Layer(..)) || is_kept(place) {
            continue;
        }
        match files.above(place).as_slice() {
            [] if unread.iter().all(|unread| *unread == place) => return vec![CleanupStep::Remove(place.clone())],
            [upper @ PoolFile::Layer(..)] if unread.is_empty() => {
                let can_write = |place: &PoolFile| {
                    let facts = files.get(place);
                    facts.is_some_and(|facts| facts.problem.is_empty() && facts.format == DiskFormat::Qcow2)
                };
                if facts.problem.is_empty() && can_write(place) && can_write(upper) {
                    merges.push(CleanupStep::Merge { upper: upper.clone(), lower: place.clone() });
                }
            }
            _ => {}
        }
    }
    merges
}

/// Finds a merge below a volume of a running system. Only QEMU can do this merge, because it has the files open. Returns the position of
/// the lower layer in the chain. No other chain uses any file from there up, because it would read the result of the next merge.
pub fn tidy_open(files: &Inventory, chain: &Chain, is_kept: impl Fn(&PoolFile) -> bool) -> Option<usize> {
    if files.unread().next().is_some() {
        return None;
    }
    let own = chain.0.iter().skip(1).take_while(|(place, _)| files.above(place).len() == 1).count();
    let is_layer = |at: usize| matches!(chain.0[at], (PoolFile::Layer(..), DiskFormat::Qcow2));
    (2..=own).rev().find(|at| is_layer(*at) && is_layer(*at - 1) && !is_kept(&chain.0[*at].0))
}

/// Returns the bases to give up, so that there is room for the snapshots of users: the lowest one of each chain that has the maximum length
/// and nothing to merge, and all of them if the pool is full. `is_base` tells whether a layer is only a base, and `is_kept` whether it has
/// any label. Without its base, the next backup reads the whole disk.
pub fn spare_bases(
    files: &Inventory,
    is_kept: impl Fn(&PoolFile) -> bool,
    is_base: impl Fn(&PoolFile) -> bool,
    is_full: bool,
) -> Vec<PoolFile> {
    let mut spare = BTreeSet::new();
    for (place, _) in files.iter() {
        if is_full && is_base(place) {
            spare.insert(place.clone());
        }
        let Ok(chain) = files.chain(place) else { continue };
        if chain.0.len() >= CHAIN_LAYERS_MAX && tidy_open(files, &chain, &is_kept).is_none() {
            spare.extend(chain.0.into_iter().map(|(place, _)| place).rfind(|place| is_base(place)));
        }
    }
    spare.into_iter().collect()
}

/// Returns the files through which all readers of a layer read it, beginning directly above the layer. Data that one of these files
/// replaces is therefore unused. The list ends with the first layer that has a label, because that layer can be read without the files
/// above it.
pub fn above_layer(files: &Inventory, layer: &PoolFile, is_kept: impl Fn(&PoolFile) -> bool) -> Vec<PoolFile> {
    let mut found: Vec<PoolFile> = Vec::new();
    while found.len() < CHAIN_LAYERS_MAX
        && let [above] = files.above(found.last().unwrap_or(layer)).as_slice()
    {
        found.push(above.clone());
        if !matches!(above, PoolFile::Layer(..)) || is_kept(above) {
            break;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use acp_base::ByteSize;

    use super::*;
    use crate::FileProperties;

    fn place(text: &str) -> PoolFile {
        PoolFile::of_volume(text).expect(text)
    }

    #[test]
    fn live_merge_picks_the_lowest_pair_with_an_unused_layer_and_never_the_top() {
        let names = ["web", "web@00000004", "web@00000003", "web@00000002", "web@00000001"];
        let mut files = Inventory::new();
        for (at, name) in names.iter().enumerate() {
            let backing = names.get(at + 1).map(|below| (place(below), DiskFormat::Qcow2));
            let (format, virtual_size) = (DiskFormat::Qcow2, ByteSize::mib(1));
            files.insert(place(name), FileProperties { format, virtual_size, backing, problem: String::new() });
        }
        let chain = files.chain(&place("web")).expect("a chain");
        let found = |files: &Inventory, kept: &[usize]| {
            tidy_open(files, &chain, |place| kept.iter().any(|at| chain.0[*at].0 == *place))
        };
        for (kept, lower) in [(&[1, 2, 3, 4][..], None), (&[2, 3, 4], None), (&[1, 3, 4], Some(2)), (&[1], Some(4))] {
            assert_eq!(found(&files, kept), lower, "{kept:?} are kept");
        }
        let above = |kept: &[usize]| {
            let above = above_layer(&files, &chain.0[3].0, |place| kept.iter().any(|at| chain.0[*at].0 == *place));
            above.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let (second, first, top) =
            ("layer 00000003 of volume \"web\"", "layer 00000004 of volume \"web\"", "volume \"web\"");
        assert_eq!((above(&[]), above(&[2])), (vec![second.into(), first.into(), top.into()], vec![second.into()]));
        // A clone reads the layer: neither the layer nor the files below it may change.
        let facts = FileProperties {
            backing: Some((place("web@00000003"), DiskFormat::Qcow2)),
            ..files.get(&place("web")).expect("there").clone()
        };
        files.insert(place("clone"), facts.clone());
        assert_eq!(
            above_layer(&files, &place("web@00000002"), |_| false),
            [place("web@00000003")],
            "it is read by two"
        );
        assert_eq!(found(&files, &[]), None);
        // An unreadable clone may still depend on the layer: nothing is written or removed.
        files.insert(
            place("clone"),
            FileProperties { backing: None, problem: "it cannot be opened".to_owned(), ..facts },
        );
        assert_eq!((found(&files, &[]), tidy(&files, |_| false)), (None, Vec::new()));
        files
            .insert(place("web"), FileProperties { backing: None, ..files.get(&place("web")).expect("there").clone() });
        assert_eq!(tidy(&files, |_| false), [], "it may stand on the layer that nothing else stands on");
    }
}
