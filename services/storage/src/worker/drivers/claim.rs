//! Assigns a btrfs device to one node, because two hosts on one LUN would destroy the file system.
//!
//! **Invariants**: at most one node of a pool formats a device. Only the node in its label mounts it.

use std::{
    fs::File,
    io::{self, Seek as _, SeekFrom},
    os::unix::fs::FileExt as _,
};

use acp_base::Uid;
use rustix::fs::{Mode, OFlags};

use crate::worker::WorkerError;

/// Beginning of the label. The ID of the node follows.
const LABEL: &str = "acp-node-";

/// Distance of the claim from the end of the device. `mkfs.btrfs` erases the last 2 MiB.
const FROM_END_BYTES: u64 = 4 << 20;

const BLOCK_BYTES: usize = 4_096;

/// Buffer for direct I/O.
#[derive(PartialEq)]
#[repr(align(4096))]
struct Block([u8; BLOCK_BYTES]);

pub(crate) fn label(node: Uid) -> String {
    format!("{LABEL}{node}")
}

/// Returns whether a label assigns its file system to a node.
pub(crate) fn is_assigned(label: &str) -> bool {
    label.starts_with(LABEL)
}

/// Checks that the label of a file system names this node.
pub(crate) fn check_label(device: &str, found: &str, node: Uid) -> Result<(), WorkerError> {
    let own = label(node);
    if found == own {
        return Ok(());
    }
    let problem = if is_assigned(found) { "belongs to another node" } else { "is not assigned to a node" };
    Err(WorkerError::Mount(format!(
        "{device} {problem}, and nodes cannot share btrfs: remove this node from the pool's --nodes, or, if no other \
         host has it mounted, run: btrfs filesystem label {device} {own}"
    )))
}

/// Obtains the right to format an empty device. The nodes of a new pool all find it empty at the same time.
pub(crate) fn claim_empty(device: &str, pool: Uid, node: Uid) -> Result<(), WorkerError> {
    if compete(device, pool, node).map_err(WorkerError::io(format!("claim {device}")))? {
        return Ok(());
    }
    Err(WorkerError::Mount(format!(
        "another node has claimed {device}, and nodes cannot share btrfs: give the pool only one of them in --nodes; \
         if it works on neither, delete it and create it again"
    )))
}

/// Runs Lamport's splitter on the device: at most one node wins, possibly none. Blocks of earlier pools are ignored.
fn compete(device: &str, pool: Uid, node: Uid) -> io::Result<bool> {
    // `EXCL` fails if this host uses the device.
    let flags = OFlags::RDWR | OFlags::DIRECT | OFlags::SYNC | OFlags::EXCL | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::open(device, flags, Mode::empty())?);
    let first = file.seek(SeekFrom::End(0))?.saturating_sub(FROM_END_BYTES) / BLOCK_BYTES as u64;
    let [candidate, gate, winner] = [0, 1, 2].map(|number| (first + number) * BLOCK_BYTES as u64);
    let [own, closed] = [format!("{pool} {node}"), pool.to_string()].map(|text| {
        let mut block = Block([0; BLOCK_BYTES]);
        block.0[..text.len()].copy_from_slice(text.as_bytes());
        block
    });
    let holds = |at: u64, expected: &Block| {
        let mut found = Block([0; BLOCK_BYTES]);
        file.read_exact_at(&mut found.0, at).map(|()| found == *expected)
    };
    file.write_all_at(&own.0, candidate)?;
    if !holds(gate, &closed)? {
        file.write_all_at(&closed.0, gate)?;
        if holds(candidate, &own)? {
            file.write_all_at(&own.0, winner)?;
        }
    }
    holds(winner, &own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_most_one_node_formats_and_mounts_a_device() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        file.as_file().set_len(8 << 20).expect("enlarged");
        let (device, uid) = (file.path().to_str().expect("a path"), Uid::from_u128);
        let wins = |pool, node| compete(device, uid(pool), uid(node)).expect("direct I/O");
        assert_eq!([wins(1, 1), wins(1, 2), wins(1, 1), wins(2, 2)], [true, false, true, true]);
        for pool in 3..50 {
            std::thread::scope(|scope| {
                let nodes = [1, 2].map(|node| scope.spawn(move || wins(pool, node)));
                assert_ne!(nodes.map(|node| node.join().expect("ends")), [true, true]);
            });
        }
        let mounts = |found: &str| check_label(device, found, uid(1)).is_ok();
        assert_eq!([&label(uid(1)), &label(uid(2)), "data"].map(mounts), [true, false, false]);
    }
}
