//! Session of a node in a pool: its heartbeat, the pool's lock, and the eviction of silent nodes.
//!
//! The lock is Lamport's bakery algorithm on the slots, so it needs no quorum. Clocks only decide when a node is fenced.
//!
//! **Invariant**: the ticket and the uses of a session count until the store has fenced it, or it has left.

use std::{
    collections::BTreeMap,
    io,
    sync::{MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use acp_base::Mutex;
use acp_io_failpoint::point;

use crate::{
    Config,
    catalog::{Catalog, Change, Inode, ROOT},
    device::Device,
    log::Position,
    slots::{self, Slot},
    store::{CATALOG, Store, evicted},
};

/// Number of own heartbeats after which a silent node is evicted. Switching to another path of a SAN can take half of them.
const SILENCE_MAX: u32 = 120;

/// The same number if the cluster has assigned one of that node's disks to this node.
const SILENCE_AT_FAILOVER_MAX: u32 = 8;

/// Time limit for the pool's lock. It includes the eviction of a lost holder.
const LOCK_LIMIT: Duration = Duration::from_secs(120);

/// Shortest and longest pause between two looks at the queue.
const POLL_MIN: Duration = Duration::from_millis(1);
const POLL_MAX: Duration = Duration::from_millis(50);

/// Another node, as the last heartbeat saw it.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) slot: Slot,
    /// Number of own heartbeats since its last one. An outage of the whole storage adds none.
    silence: u32,
    is_failed_over: bool,
    is_fenced: bool,
}

impl Peer {
    pub(crate) const fn is_silent(&self) -> bool {
        self.silence >= SILENCE_AT_FAILOVER_MAX
    }

    const fn is_expired(&self) -> bool {
        self.is_fenced || self.silence >= SILENCE_MAX || self.is_failed_over && self.is_silent()
    }
}

#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) store: Box<dyn Store>,
    /// Number of this node's slot.
    pub(crate) slot: usize,
    pub(crate) catalog: Mutex<Catalog>,
    pub(crate) peers: Mutex<BTreeMap<usize, Peer>>,
    epoch: u64,
    device: Device,
    own: Mutex<Slot>,
    position: Mutex<Position>,
    /// Held while a thread has the pool's lock or waits for it. `false` until a renewal has succeeded.
    is_trusted: std::sync::Mutex<bool>,
    /// Set from a failed heartbeat until a renewal, so that a thread that waits for the lock gives up.
    has_lost_access: Mutex<bool>,
}

/// The pool's lock. The catalog is up to date while this value exists.
#[derive(Debug)]
pub(crate) struct PoolLock<'a> {
    session: &'a Session,
    _local: MutexGuard<'a, bool>,
}

impl PoolLock<'_> {
    /// Makes changes durable, all or none.
    pub(crate) fn commit(&self, changes: Vec<Change>) -> io::Result<()> {
        let Session { position, device, catalog, .. } = self.session;
        if changes.is_empty() { Ok(()) } else { position.lock().append(device, catalog, changes) }
    }

    /// Changes an inode.
    pub(crate) fn update(&self, number: u64, change: impl FnOnce(&mut Inode)) -> io::Result<()> {
        let mut inode = self.session.inode(number)?;
        change(&mut inode);
        self.commit(vec![Change::Inode(number, Some(inode))])
    }
}

impl Drop for PoolLock<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.session.write_slot(|own| own.ticket = None) {
            tracing::debug!(%error, "the next heartbeat will release the pool's lock");
        }
    }
}

impl Session {
    /// Begins a session, and fences the previous one of this node.
    pub(crate) fn begin(store: Box<dyn Store>, config: &Config, may_create: bool) -> io::Result<Self> {
        store.join(may_create)?;
        let device = Device::open_catalog(&store.attach(CATALOG)?)?;
        let previous = slots::read(&device)?.into_iter().find(|(_number, slot)| slot.node == config.node);
        let (number, epoch) = match &previous {
            Some((number, slot)) => (*number, slot.epoch + 1),
            None => (slots::claim(&device, config.node)?, 1),
        };
        let (node, name, key) = (config.node, config.node_name.clone(), store.key()?);
        let own = Slot { node, name, epoch, key, heartbeat: 0, ticket: None, fencing: 0, device_bytes: 0 };
        let session = Self::new(store, device, number, own);
        session.refresh()?;
        if let Some((_number, slot)) = previous.filter(|_slot| !session.catalog.lock().has_ended(number, epoch - 1)) {
            session.store.fence(&slot.key)?;
        }
        session.write_slot(|_own| {}).map(|()| session)
    }

    /// Continues the session of an earlier process, whose devices guests may still use.
    pub(crate) fn resume(store: Box<dyn Store>) -> io::Result<Self> {
        let (device, key) = (Device::open_catalog(&store.attach(CATALOG)?)?, store.key()?);
        store.renew(&|| check(&device, &key).map(drop))?;
        let (number, own) = check(&device, &key)?;
        Ok(Self::new(store, device, number, Slot { ticket: None, ..own }))
    }

    fn new(store: Box<dyn Store>, device: Device, slot: usize, own: Slot) -> Self {
        let (catalog, peers, position, has_lost_access) = Default::default();
        let (epoch, own, is_trusted) = (own.epoch, Mutex::new(own), true.into());
        Self { store, slot, catalog, peers, epoch, device, own, position, is_trusted, has_lost_access }
    }

    /// Removes the uses of this node's previous session, and gives a new pool its root directory.
    pub(crate) fn prepare(&self) -> io::Result<()> {
        let lock = self.lock()?;
        let root = self.inode(ROOT).unwrap_or(Inode { is_directory: true, mode: 0o700, links: 1, ..Inode::default() });
        lock.commit(vec![Change::Ended(self.slot, self.epoch - 1), Change::Inode(ROOT, Some(root))])
    }

    /// Ends the session. No volume may be attached.
    pub(crate) fn end(&self) -> io::Result<()> {
        self.lock()?.commit(vec![Change::Ended(self.slot, self.epoch)])?;
        self.store.leave()
    }

    pub(crate) fn inode(&self, number: u64) -> io::Result<Inode> {
        self.catalog.lock().inode(number)
    }

    /// Reads the changes of other nodes.
    pub(crate) fn refresh(&self) -> io::Result<()> {
        self.position.lock().follow(&self.device, &self.catalog)?;
        if self.catalog.lock().has_ended(self.slot, self.epoch) { Err(evicted()) } else { Ok(()) }
    }

    pub(crate) fn write_slot(&self, change: impl FnOnce(&mut Slot)) -> io::Result<()> {
        let mut own = self.own.lock();
        change(&mut own);
        own.heartbeat += 1;
        slots::write(&self.device, self.slot, &own)
    }

    /// Reads the slots of the other sessions that have not ended.
    pub(crate) fn others(&self) -> io::Result<Vec<(usize, Slot)>> {
        let mut slots = slots::read(&self.device)?;
        let catalog = self.catalog.lock();
        slots.retain(|(number, slot)| *number != self.slot && !catalog.has_ended(*number, slot.epoch));
        Ok(slots)
    }

    /// Writes a heartbeat, and reads those of the other nodes.
    pub(crate) fn beat(&self) -> io::Result<()> {
        self.write_slot(|_own| {}).inspect_err(|_error| *self.has_lost_access.lock() = true)?;
        self.refresh()?;
        let (others, mut peers) = (self.others()?, self.peers.lock());
        let mut before = std::mem::take(&mut *peers);
        for (number, slot) in others {
            let peer = match before.remove(&number).filter(|peer| peer.slot.epoch == slot.epoch) {
                Some(peer) if peer.slot.heartbeat == slot.heartbeat => Peer { silence: peer.silence + 1, ..peer },
                peer => {
                    Peer { slot, silence: 0, is_failed_over: false, is_fenced: peer.is_some_and(|peer| peer.is_fenced) }
                }
            };
            peers.insert(number, peer);
        }
        Ok(())
    }

    /// Restores the access to the store after a failed heartbeat, or when the store asks for it.
    pub(crate) fn renew(&self) -> io::Result<()> {
        if !self.store.needs_renewal() && !*self.has_lost_access.lock() {
            return Ok(());
        }
        let mut is_trusted = self.is_trusted.lock().unwrap_or_else(PoisonError::into_inner);
        *is_trusted = false;
        let key = self.own.lock().key.clone();
        self.store
            .renew(&|| check(&self.device, &key).map(drop))
            .inspect_err(|_error| *self.has_lost_access.lock() = true)?;
        tracing::info!("renewed the access to the storage");
        (*is_trusted, *self.has_lost_access.lock()) = (true, false);
        Ok(())
    }

    /// Prevents renewals, during which no device may be created or resumed.
    pub(crate) fn local_lock(&self) -> io::Result<MutexGuard<'_, bool>> {
        let is_trusted = self.is_trusted.lock().unwrap_or_else(PoisonError::into_inner);
        if *is_trusted { Ok(is_trusted) } else { Err(no_access()) }
    }

    /// Waits for the pool's lock. Evicts the nodes that have been silent for too long.
    pub(crate) fn lock(&self) -> io::Result<PoolLock<'_>> {
        let lock = PoolLock { session: self, _local: self.local_lock()? };
        self.write_slot(|own| own.ticket = Some(0))?;
        let ticket = self.others()?.iter().filter_map(|(_number, slot)| slot.ticket).max().unwrap_or(0) + 1;
        self.write_slot(|own| own.ticket = Some(ticket))?;
        let (deadline, mut pause) = (Instant::now() + LOCK_LIMIT, POLL_MIN);
        let fenced = loop {
            let fenced = self.fence_expired()?;
            let is_ahead = |(number, slot): &(usize, Slot)| {
                slot.ticket.is_some_and(|other| (other, *number) < (ticket, self.slot))
                    && !fenced.contains(&(*number, slot.epoch))
            };
            let Some((_number, ahead)) = self.others()?.into_iter().find(is_ahead) else { break fenced };
            if *self.has_lost_access.lock() {
                return Err(no_access());
            }
            if Instant::now() >= deadline {
                return Err(io::Error::other(format!(
                    "node {} does not release the pool's lock: check its storage",
                    ahead.name
                )));
            }
            std::thread::sleep(pause);
            pause = POLL_MAX.min(pause * 2);
        };
        self.refresh()?;
        lock.commit(fenced.iter().map(|(slot, epoch)| Change::Ended(*slot, *epoch)).collect())?;
        self.peers.lock().retain(|number, peer| !fenced.contains(&(*number, peer.slot.epoch)));
        self.own.lock().fencing = 0;
        Ok(lock)
    }

    /// Returns the slots and epochs of the sessions that are fenced, but have not ended in the catalog.
    fn fence_expired(&self) -> io::Result<Vec<(usize, u64)>> {
        let mut expired = self.peers.lock().clone();
        expired.retain(|_number, peer| peer.is_expired());
        for (number, Peer { slot, .. }) in expired.iter().filter(|(_number, peer)| !peer.is_fenced) {
            tracing::warn!(node = slot.name, "evicting a node whose heartbeat on the storage has stopped");
            self.write_slot(|own| own.fencing |= 1 << number)?;
            let failed = |error| io::Error::other(format!("cannot fence node {}: {error}", slot.name));
            self.store.fence(&slot.key).map_err(failed)?;
            point("block-pool.evict.fenced")?;
            self.peers.lock().entry(*number).and_modify(|peer| peer.is_fenced = peer.slot.epoch == slot.epoch);
        }
        Ok(expired.into_iter().map(|(number, peer)| (number, peer.slot.epoch)).collect())
    }

    /// Evicts the nodes that have been silent for too long. The limit is short for those in `failed_over`.
    pub(crate) fn evict(&self, failed_over: &[usize]) -> io::Result<()> {
        let mut peers = self.peers.lock();
        peers.iter_mut().for_each(|(number, peer)| peer.is_failed_over |= failed_over.contains(number));
        let is_due = peers.values().any(Peer::is_expired);
        drop(peers);
        if is_due { self.lock().map(drop) } else { Ok(()) }
    }
}

/// Returns the slot of the session with this key, unless another node has evicted it or has begun to.
fn check(device: &Device, key: &str) -> io::Result<(usize, Slot)> {
    // The slots come first, because a node clears its bit after it has changed the catalog.
    let (slots, catalog) = (slots::read(device)?, Mutex::default());
    Position::default().follow(device, &catalog)?;
    let catalog = catalog.into_inner();
    let mut live = slots.iter().filter(|(number, slot)| !catalog.has_ended(*number, slot.epoch));
    let own = live.clone().find(|(_number, slot)| slot.key == key).ok_or_else(evicted)?;
    if live.any(|(_number, slot)| slot.fencing & (1 << own.0) != 0) { Err(evicted()) } else { Ok(own.clone()) }
}

fn no_access() -> io::Error {
    io::Error::other("this node cannot write to the storage")
}
