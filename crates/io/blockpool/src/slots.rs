//! Slots: one block of the catalog's volume per node. Only that node writes to it, and all nodes read it.
//!
//! Two more blocks per slot decide which node gets it, as in Lamport's fast mutual exclusion: a candidate and a door.

use std::io;

use acp_base::Uid;
use serde::{Deserialize, Serialize};

use crate::{
    device::{BLOCK, Device, index},
    log::{decode, encode, retry},
};

/// Maximum number of nodes that use a pool during its life.
const SLOTS_MAX: usize = 128;

/// Number of slots that are read at a time.
const SLOTS_PER_READ: usize = 4;

const CANDIDATE: u64 = 0;
const DOOR: u64 = BLOCK;
const CONTENT: u64 = 2 * BLOCK;
const SLOT_BYTES: u64 = 3 * BLOCK;

/// State of a node. Its record fits into one sector, which is written atomically.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Slot {
    pub(crate) node: Uid,
    pub(crate) name: String,
    /// Number of the node's session, from 1.
    pub(crate) epoch: u64,
    /// Key that fences the session.
    pub(crate) key: String,
    /// Counter that each write increases.
    pub(crate) heartbeat: u64,
    /// Place in the queue for the pool's lock. 0 while the node chooses one.
    pub(crate) ticket: Option<u64>,
    /// One bit for each slot that this node fences. The bit is set before the fence, and until the catalog records it.
    pub(crate) fencing: u128,
    /// Size of the device below the store, as this node sees it.
    pub(crate) device_bytes: u64,
}

const fn offset(slot: usize) -> u64 {
    BLOCK + slot as u64 * SLOT_BYTES
}

/// Reads all slots that are in use, with their numbers.
pub(crate) fn read(device: &Device) -> io::Result<Vec<(usize, Slot)>> {
    retry(|| {
        let mut slots = Vec::new();
        for first in (0..SLOTS_MAX).step_by(SLOTS_PER_READ) {
            let blocks = device.read(offset(first), SLOTS_PER_READ as u64 * SLOT_BYTES)?;
            for (number, blocks) in (first..).zip(blocks.chunks(index(SLOT_BYTES))) {
                if decode::<bool>(&blocks[index(DOOR)..])?.is_none() {
                    return Ok(slots);
                }
                slots.extend(decode(&blocks[index(CONTENT)..])?.map(|slot| (number, slot)));
            }
        }
        Ok(slots)
    })
}

pub(crate) fn write(device: &Device, number: usize, slot: &Slot) -> io::Result<()> {
    device.write(offset(number) + CONTENT, &encode(slot)?)
}

/// Takes a slot that no other node gets. If several nodes try the same slot at once, it may stay unused.
pub(crate) fn claim(device: &Device, node: Uid) -> io::Result<usize> {
    for number in 0..SLOTS_MAX {
        let (candidate, door) = (offset(number) + CANDIDATE, offset(number) + DOOR);
        let is_closed = || retry(|| decode::<bool>(&device.read(door, BLOCK)?)).map(|door| door.is_some());
        if is_closed()? {
            continue;
        }
        device.write(candidate, &encode(&node)?)?;
        if is_closed()? {
            continue;
        }
        device.write(door, &encode(&true)?)?;
        if retry(|| decode(&device.read(candidate, BLOCK)?))? == Some(node) {
            return Ok(number);
        }
    }
    Err(io::Error::other(format!("{SLOTS_MAX} nodes have used this pool, which is the limit: create another pool")))
}
