//! Stores the last log position in a small file next to the database (the witness).
//!
//! If the write-ahead log is missing, truncated or damaged near its end, SQLite behaves as if it had never been longer.
//! The witness detects this: it contains the index and hash of an entry that was on stable storage. When the store is
//! opened, the log must contain this entry.
//!
//! The witness is written up to [`LAG`] after a commit, so that no commit waits for it. Newer entries are not
//! protected. A missing witness is accepted, because it is normal for a new or a restored database.
//!
//! **Invariant**: the witness is never ahead of the data on stable storage.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread::{self, JoinHandle},
    time::Duration,
};

use crate::{
    error::StoreError,
    rows::{Anchor, Chain},
};

/// Name of the witness file.
pub(crate) const FILE: &str = "cdb.witness";

/// Version of the format. Newer versions are rejected.
const VERSION: i64 = 1;

/// Maximum delay between a commit and the update of the witness, and the minimum interval between updates. The updates
/// put no noticeable load on the disk. If the last half second of writes is lost, the operator notices it without the
/// witness.
const LAG: Duration = Duration::from_millis(500);

/// Reads the witness. Returns `None` if it does not exist. A damaged witness is renamed, because it contains no data
/// that is needed.
pub(crate) fn read(directory: &Path, chain: Chain) -> Result<Option<(u64, [u8; 32])>, StoreError> {
    let path = directory.join(FILE);
    let text = match fs::read(&path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StoreError::io("read the witness of the database")(error)),
    };
    let mut words = text.split_ascii_whitespace();
    let (name, version) = (words.next(), words.next().and_then(|version| version.parse::<i64>().ok()));
    let (Some("acp-witness"), Some(found)) = (name, version) else { return set_aside(&path) };
    if found > VERSION {
        return Err(StoreError::Newer { path, found, known: VERSION });
    }
    match words.next().and_then(|index| index.parse().ok()).zip(words.next().and_then(bytes)) {
        Some((index, hash)) if text == format(chain, index, &hash) => Ok(Some((index, hash))),
        _ => set_aside(&path),
    }
}

fn set_aside<T>(path: &Path) -> Result<Option<T>, StoreError> {
    tracing::error!(path = %path.display(), "the witness of the database is damaged and was set aside");
    fs::rename(path, path.with_extension("witness.damaged"))
        .map_err(StoreError::io("set the damaged witness aside"))?;
    Ok(None)
}

/// Formats the witness as one line: name, version, index, hash, and a checksum.
fn format(chain: Chain, index: u64, hash: &[u8; 32]) -> String {
    let seal = chain(hash, format!("acp-witness {VERSION} {index}").as_bytes());
    format!("acp-witness {VERSION} {index} {} {}\n", hex(hash), hex(&seal))
}

fn hex(bytes: &[u8; 32]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn bytes(hex: &str) -> Option<[u8; 32]> {
    let pair = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
    let bytes: Option<Vec<u8>> = (0..hex.len()).step_by(2).map(pair).collect();
    bytes?.try_into().ok()
}

fn write(directory: &Path, text: &str) -> io::Result<()> {
    let path = directory.join(FILE);
    let aside = path.with_extension("witness.new");
    let mut file = File::create(&aside)?;
    file.write_all(text.as_bytes())?;
    file.sync_data()?;
    // Do not sync the directory. After a crash, an older witness is valid too.
    fs::rename(aside, path)
}

/// Position that the witness should contain.
#[derive(Debug, Default)]
struct TargetPosition {
    at: Anchor,
    closing: bool,
}

#[derive(Debug, Default)]
struct Shared {
    directory: PathBuf,
    wanted: Mutex<TargetPosition>,
    changed: Condvar,
    /// Locked while the file is written or deleted.
    file: Mutex<()>,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, TargetPosition> {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reports commits to the thread that writes the witness. It is cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Witness(Arc<Shared>);

impl Witness {
    /// Starts the thread that writes the witness of the store in this directory. The current position of the store is
    /// `at`.
    pub(crate) fn start(directory: &Path, chain: Chain, at: Anchor) -> io::Result<(Self, JoinHandle<()>)> {
        let wanted = Mutex::new(TargetPosition { at, closing: false });
        let shared = Arc::new(Shared { directory: directory.to_owned(), wanted, ..Shared::default() });
        let own = Arc::clone(&shared);
        let thread = thread::Builder::new().name("cdb-witness".into()).spawn(move || run(chain, &own))?;
        Ok((Self(shared), thread))
    }

    /// Records that the log is on stable storage up to this position. Never waits for a disk.
    pub(crate) fn reached(&self, at: Anchor) {
        self.0.lock().at = at;
        self.0.changed.notify_one();
    }

    /// Deletes the witness and syncs the directory, because the store's content is about to be replaced. There is no
    /// witness until the next call of [`Self::reached`].
    pub(crate) fn forget(&self) -> Result<(), StoreError> {
        let removing = || StoreError::io("remove the witness of the database");
        let _file = self.0.file.lock().unwrap_or_else(PoisonError::into_inner);
        self.0.lock().at = Anchor::default();
        match fs::remove_file(path(&self.0.directory)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(removing()(error)),
            Ok(()) | Err(_) => {}
        }
        File::open(&self.0.directory).and_then(|directory| directory.sync_all()).map_err(removing())
    }

    /// Writes the last position immediately, and ends the thread.
    pub(crate) fn close(&self) {
        self.0.lock().closing = true;
        self.0.changed.notify_one();
    }
}

fn run(chain: Chain, shared: &Shared) {
    let (mut written, mut failing) = (Anchor::default(), false);
    loop {
        let is_idle = |wanted: &mut TargetPosition| !wanted.closing && (wanted.at == written || wanted.at.index == 0);
        let due = shared.changed.wait_while(shared.lock(), is_idle).unwrap_or_else(PoisonError::into_inner);
        let lagged = shared.changed.wait_timeout_while(due, LAG, |wanted| !wanted.closing);
        drop(lagged.unwrap_or_else(PoisonError::into_inner));
        let _file = shared.file.lock().unwrap_or_else(PoisonError::into_inner);
        let (at, closing) = {
            let wanted = shared.lock();
            (wanted.at, wanted.closing)
        };
        if at.index > 0 && at != written {
            match write(&shared.directory, &format(chain, at.index, &at.hash)) {
                Ok(()) => (written, failing) = (at, false),
                // The write is repeated until it succeeds. Log only the first failure.
                Err(error) if !failing => {
                    failing = true;
                    tracing::warn!(%error, "cannot write the witness of the database");
                }
                Err(_still) => {}
            }
        }
        if closing {
            return;
        }
    }
}

/// Returns the path of the witness, for messages.
pub(crate) fn path(directory: &Path) -> PathBuf {
    directory.join(FILE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(before: &[u8; 32], bytes: &[u8]) -> [u8; 32] {
        let mut hash = *before;
        for (at, byte) in bytes.iter().enumerate() {
            hash[at % 32] = hash[at % 32].wrapping_mul(31).wrapping_add(*byte).wrapping_add(1);
        }
        hash
    }

    #[test]
    fn a_corrupt_witness_is_never_trusted() {
        let directory = tempfile::tempdir().expect("a directory");
        assert_eq!(read(directory.path(), chain).expect("readable"), None, "a missing one is fine");
        let good = format(chain, 7, &[9; 32]);
        write(directory.path(), &good).expect("written");
        assert_eq!(read(directory.path(), chain).expect("readable"), Some((7, [9; 32])));
        for at in 0..good.len() {
            let mut bytes = good.clone().into_bytes();
            bytes[at] ^= 1;
            fs::write(path(directory.path()), bytes).expect("written");
            // If the changed byte has increased the version, the file is rejected and not renamed.
            if let Ok(said) = read(directory.path(), chain) {
                assert_eq!(said, None, "byte {at}");
                assert!(directory.path().join("cdb.witness.damaged").exists());
            }
        }
    }

    #[test]
    fn a_witness_of_a_newer_version_is_rejected_and_kept() {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(path(directory.path()), "acp-witness 2 whatever").expect("written");
        let error = read(directory.path(), chain).expect_err("newer");
        assert!(matches!(error, StoreError::Newer { found: 2, known: 1, .. }), "{error:?}");
        assert!(error.to_string().contains("cdb.witness has layout 2"), "{error}");
        assert!(path(directory.path()).exists());
    }
}
