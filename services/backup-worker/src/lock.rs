//! Locks in restic's format, so that `restic prune` does not delete data of a running backup.
//!
//! A backup and ACP's own prune can run at the same time, because prune only marks data at first, and a backup verifies its
//! result. Restic does neither, so it and ACP exclude each other as restic's commands do. The same applies to a node that
//! deletes data without marking it first.
//!
//! **Invariants**: whoever takes a lock first writes it and then looks for others, so that of two processes at least one
//! notices the other. The age of a lock is determined with the clock of the file system, so the clocks of nodes may differ.
//! Other servers do not tell their time. There, as in restic, the clocks of nodes must agree within some minutes.

use std::{
    io,
    sync::{Arc, mpsc},
    thread::JoinHandle,
    time::{Duration, SystemTime},
};

use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key, Nonce, aead::Aead as _};
use bytes::Bytes;
use rustic_core::{jiff::Timestamp, repofile::MasterKey};
use serde::{Deserialize, Serialize};

use crate::{
    error::WorkerError,
    repository::Access,
    store::{Kind, id_of},
};

/// Interval in which a lock is renewed, as in restic.
const RENEWAL: Duration = Duration::from_secs(5 * 60);

/// Age from which a lock belongs to a process that has crashed, as in restic.
const STALE: Duration = Duration::from_secs(30 * 60);

/// Maximum size of an unpacked lock. Restic's locks have about 200 bytes.
const LOCK_BYTES_MAX: usize = 64 * 1024;

/// End of the host name in locks of ACP. Restic checks the process of a lock that seems to be from its own host, with a
/// signal that would end this one, so this must never be a host's name.
const MARK: &str = " (ACP)";

/// Process that locks a repository. There is one for each repository and node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) node: String,
    /// Name of the unit, and its cluster.
    pub(crate) unit: String,
}

/// Purpose of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Reading and adding data.
    Use,
    /// Marking unused data, and deleting what was marked a week ago.
    Prune,
    /// Deleting unused data immediately. Nobody else may work on the repository.
    Delete,
}

/// Content of a lock.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Content {
    time: Timestamp,
    exclusive: bool,
    /// Whether the lock of an ACP node also excludes backups of other nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    alone: bool,
    #[serde(default)]
    hostname: String,
    #[serde(default)]
    username: String,
    #[serde(default)]
    pid: u32,
}

impl Content {
    fn new(owner: &Owner, purpose: Purpose) -> Self {
        Self {
            time: Timestamp::now(),
            exclusive: purpose != Purpose::Use,
            alone: purpose == Purpose::Delete,
            hostname: format!("{}{MARK}", owner.node),
            username: owner.unit.clone(),
            pid: std::process::id(),
        }
    }

    fn is_of(&self, owner: &Owner) -> bool {
        self.hostname.strip_suffix(MARK) == Some(&owner.node) && self.username == owner.unit
    }

    /// Returns whether the owner of this lock prevents an operation.
    fn prevents(&self, purpose: Purpose, age: Duration) -> bool {
        age <= STALE
            && match (purpose, self.hostname.ends_with(MARK)) {
                (Purpose::Use, true) => self.alone,
                (Purpose::Prune, true) | (Purpose::Use, false) => self.exclusive,
                (Purpose::Prune, false) | (Purpose::Delete, _) => true,
            }
    }

    fn describe(&self) -> String {
        format!("{} on {} since {:.0}", self.username, self.hostname, self.time)
    }
}

/// Lock that is renewed until it is dropped.
#[derive(Debug)]
pub(crate) struct Lock {
    /// Dropping it ends the thread.
    end: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Lock {
    /// Locks the repository.
    pub(crate) fn take(access: &Arc<Access>, purpose: Purpose) -> Result<Self, WorkerError> {
        if access.request.read_only {
            return Ok(Self { end: None, thread: None });
        }
        let unwritten = || WorkerError::io("lock the repository");
        let name = write(access, purpose).map_err(unwritten())?;
        let others = read_all(access, &name).map_err(unwritten());
        let found = others.map(|others| others.into_iter().find(|(_, other, age)| other.prevents(purpose, *age)));
        if !matches!(found, Ok(None)) {
            access.store.remove(Kind::Lock, &name).map_err(unwritten())?;
        }
        if let Some((_, other, _)) = found? {
            return Err(WorkerError::Locked(other.describe()));
        }
        let (end, is_over) = mpsc::channel();
        let access = Arc::clone(access);
        let renew = move || keep(&access, purpose, name, &is_over);
        let thread = std::thread::Builder::new().name("lock".to_owned()).spawn(renew).map_err(unwritten())?;
        Ok(Self { end: Some(end), thread: Some(thread) })
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        drop(self.end.take());
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the thread that renews a lock has panicked");
        }
    }
}

/// Renews a lock until `is_over` is closed, and then removes it.
fn keep(access: &Access, purpose: Purpose, mut name: String, is_over: &mpsc::Receiver<()>) {
    while is_over.recv_timeout(RENEWAL) == Err(mpsc::RecvTimeoutError::Timeout) {
        let renewed = write(access, purpose)
            .and_then(|next| access.store.remove(Kind::Lock, &std::mem::replace(&mut name, next)));
        if let Err(error) = renewed {
            // The backup notices by itself if it lacks data afterwards.
            tracing::warn!(%error, "cannot renew the lock in the repository; trying again later");
        }
    }
    if let Err(error) = access.store.remove(Kind::Lock, &name) {
        tracing::warn!(%error, "cannot remove the lock in the repository; restic ignores it after 30 min");
    }
}

/// Removes the locks of an earlier process of this unit, which has crashed.
pub(crate) fn remove_left(access: &Access) -> io::Result<()> {
    let left = read_all(access, "")?.into_iter().filter(|(_, content, _)| content.is_of(&access.owner));
    left.into_iter().try_for_each(|(name, ..)| access.store.remove(Kind::Lock, &name))
}

/// Fails with the owner while unused data is being marked. A backup that is verified at this time could lose data
/// immediately afterwards.
pub(crate) fn check_not_pruned(access: &Access) -> Result<(), WorkerError> {
    let locks = read_all(access, "").map_err(WorkerError::io("read the locks of the repository"))?;
    let other = locks.into_iter().find(|(_, other, age)| other.exclusive && other.prevents(Purpose::Prune, *age));
    other.map_or(Ok(()), |(_, other, _)| Err(WorkerError::Locked(other.describe())))
}

fn write(access: &Access, purpose: Purpose) -> io::Result<String> {
    let content = serde_json::to_vec(&Content::new(&access.owner, purpose)).map_err(io::Error::other)?;
    let file = encrypt(&access.key, &content)?;
    let name = id_of(&file);
    access.store.write(Kind::Lock, &name, &[Bytes::from(file)])?;
    Ok(name)
}

/// Reads all locks except the named one, with their names and ages. Unreadable ones are skipped, as in restic.
fn read_all(access: &Access, except: &str) -> io::Result<Vec<(String, Content, Duration)>> {
    let directory = access.store.directory();
    let now = directory.map_or_else(|| Ok(SystemTime::now()), |directory| directory.now())?;
    let names = access.store.list(Kind::Lock)?.into_iter().map(|(name, _)| name).filter(|name| name != except);
    let mut locks = Vec::new();
    for name in names {
        let file = match access.store.read(Kind::Lock, &name) {
            // A server that fails to send a lock must not make it look absent.
            Err(error) if directory.is_none() && error.kind() != io::ErrorKind::NotFound => return Err(error),
            file => file.ok(),
        };
        let read = || {
            let content: Content =
                serde_json::from_slice(&unpack(decrypt(&access.key, &file?)?, LOCK_BYTES_MAX)?).ok()?;
            let written = directory.map_or(Ok(content.time.into()), |directory| directory.modified(Kind::Lock, &name));
            Some((name.clone(), content, now.duration_since(written.ok()?).unwrap_or_default()))
        };
        locks.extend(read());
    }
    Ok(locks)
}

fn cipher(key: &MasterKey) -> Aes256CtrPoly1305Aes {
    Aes256CtrPoly1305Aes::new(Key::from_slice(&[&key.encrypt[..], &key.mac.k, &key.mac.r].concat()))
}

pub(crate) fn encrypt(key: &MasterKey, content: &[u8]) -> io::Result<Vec<u8>> {
    let mut nonce = Nonce::default();
    getrandom::fill(&mut nonce).map_err(io::Error::other)?;
    let encrypted = cipher(key).encrypt(&nonce, content).map_err(|error| io::Error::other(error.to_string()))?;
    Ok([&nonce[..], &encrypted].concat())
}

pub(crate) fn decrypt(key: &MasterKey, file: &[u8]) -> Option<Vec<u8>> {
    let (nonce, rest) = file.split_at_checked(16)?;
    cipher(key).decrypt(Nonce::from_slice(nonce), rest).ok()
}

/// Unpacks a file of restic: JSON, or a 2 followed by compressed JSON.
pub(crate) fn unpack(content: Vec<u8>, bytes_max: usize) -> Option<Vec<u8>> {
    match content.split_first() {
        Some((2, packed)) => zstd::bulk::decompress(packed, bytes_max).ok(),
        _ => Some(content),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock(exclusive: bool) -> Content {
        let owner = Owner { node: "n1".to_owned(), unit: "backup-worker@nas".to_owned() };
        Content { exclusive, ..Content::new(&owner, Purpose::Use) }
    }

    #[test]
    fn restic_locks_follow_restic_rules_and_acp_locks_allow_use_during_a_prune() {
        let restic = |exclusive| Content { hostname: "n1".to_owned(), ..lock(exclusive) };
        let prevents = |lock: Content, age| (lock.prevents(Purpose::Use, age), lock.prevents(Purpose::Prune, age));
        assert_eq!(prevents(restic(false), STALE), (false, true));
        assert_eq!(prevents(restic(true), STALE), (true, true));
        assert_eq!(prevents(lock(false), STALE), (false, false));
        assert_eq!(prevents(lock(true), STALE), (false, true));
        assert_eq!(prevents(restic(true), STALE * 2), (false, false));
        let deletes = Content { alone: true, ..lock(true) };
        assert_eq!(prevents(deletes, STALE), (true, true));
        assert!(lock(false).prevents(Purpose::Delete, STALE) && !lock(true).prevents(Purpose::Delete, STALE * 2));
    }

    #[test]
    fn locks_are_encrypted_and_can_be_compressed() {
        let (key, text) = (MasterKey::new(), br#"{"time":"2026-12-23T01:02:03.5+01:00","exclusive":true}"#);
        let file = encrypt(&key, text).expect("encrypted");
        assert_eq!(decrypt(&key, &file).as_deref(), Some(&text[..]));
        assert_eq!(decrypt(&MasterKey::new(), &file), None);
        assert_eq!(decrypt(&key, &file[..12]), None);
        let packed = [&[2][..], &zstd::bulk::compress(text, 3).expect("compressed")].concat();
        let content: Content =
            serde_json::from_slice(&unpack(packed, LOCK_BYTES_MAX).expect("unpacked")).expect("a lock of restic");
        assert!(content.exclusive);
    }
}
