//! Tests changed, truncated and missing files. Either all confirmed entries are found, or the store is rejected.
//! Entries are never lost silently.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use acp_dev_wait::{seen, wait_for_async};
use acp_io_log_store::{Anchor, Store, StoreError};

use crate::{anchor, chain, rows, scratch};

/// Number of commits in the damaged write-ahead log, and of entries per commit.
const COMMITS: u64 = 30;
const ENTRIES: u64 = 2;
/// Distance between the tested bytes. It is coprime to the size of a frame, so that all positions in a frame are
/// tested.
const STEP: usize = 431;
/// Time limit for the witness. Normally, it is written within half a second, but a busy machine may take longer.
const WITNESS_LIMIT: Duration = Duration::from_secs(20);

/// Size of the file header, and of a frame.
const HEADER: usize = 32;
const FRAME: usize = 24 + 4_096;

const FILES: [&str; 3] = ["cdb.sqlite", "cdb.sqlite-wal", "cdb.witness"];

fn log(directory: &Path) -> PathBuf {
    directory.join(FILES[1])
}

/// Returns the used part of the write-ahead log, plus one preallocated frame.
fn used(directory: &Path) -> Vec<u8> {
    let mut bytes = fs::read(log(directory)).expect("a log");
    let last = bytes.iter().rposition(|byte| *byte != 0).expect("a commit");
    bytes.truncate(HEADER + ((last - HEADER) / FRAME + 2) * FRAME);
    bytes
}

/// Creates the files of a store with many commits after a crash, with an up-to-date witness.
async fn crashed() -> (tempfile::TempDir, Anchor) {
    let (directory, copy) = (scratch(), scratch());
    let (store, mut recovered) = Store::open(directory.path(), chain).expect("a new store");
    for _commit in 0..COMMITS {
        let batch = rows(recovered.last, ENTRIES);
        recovered.last = anchor(batch.last().expect("not empty"));
        store.append(batch).await.expect("stored");
    }
    let due = format!("acp-witness 1 {} ", recovered.last.index);
    let witness = || fs::read_to_string(directory.path().join(FILES[2])).unwrap_or_default();
    let look = async || seen(witness(), |text| text.starts_with(&due));
    wait_for_async("the witness", WITNESS_LIMIT, look).await.expect("it follows");
    copy_files(directory.path(), copy.path());
    (copy, recovered.last)
}

fn copy_files(from: &Path, to: &Path) {
    for file in FILES {
        fs::copy(from.join(file), to.join(file)).expect("copied");
    }
}

/// Opens a copy of the store with this write-ahead log.
fn open_with(intact: &Path, bytes: &[u8], witnessed: bool) -> (tempfile::TempDir, Result<Anchor, StoreError>) {
    let copy = scratch();
    copy_files(intact, copy.path());
    fs::write(log(copy.path()), bytes).expect("written");
    if !witnessed {
        fs::remove_file(copy.path().join(FILES[2])).expect("removed");
    }
    let opened = Store::open(copy.path(), chain).map(|(_store, recovered)| recovered.last);
    (copy, opened)
}

#[tokio::test]
async fn a_flipped_bit_in_the_log_never_causes_silent_data_loss() {
    let (intact, last) = crashed().await;
    let bytes = used(intact.path());
    for at in (0..56).chain((56..bytes.len()).step_by(STEP)) {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1 << (at % 8);
        let (copy, opened) = open_with(intact.path(), &damaged, true);
        match opened {
            Ok(found) => assert_eq!(found, last, "byte {at}"),
            Err(error) => {
                assert!(error.is_data_loss(), "byte {at}: {error:?}");
                assert_eq!(fs::read(log(copy.path())).expect("kept"), damaged, "byte {at}: evidence is kept");
            }
        }
    }
}

#[tokio::test]
async fn damage_before_the_last_commits_is_found_without_a_witness() {
    let (intact, _last) = crashed().await;
    let bytes = used(intact.path());
    let commit = |at: usize| bytes[HEADER + at * FRAME + 4..HEADER + at * FRAME + 8] != [0; 4];
    let frames = (bytes.len() - HEADER) / FRAME;
    let commits: Vec<usize> = (0..frames).filter(|at| commit(*at)).collect();
    // There must be two complete commits after the commit with the damaged frame.
    let end = HEADER + (commits[commits.len() - 4] + 1) * FRAME;
    for at in (0..56).chain((56..end).step_by(STEP * 3)) {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1 << (at % 8);
        let (_copy, opened) = open_with(intact.path(), &damaged, false);
        assert!(matches!(opened, Err(StoreError::LogDamaged { .. })), "byte {at}: {opened:?}");
    }
}

#[tokio::test]
async fn a_truncated_or_missing_log_is_rejected() {
    let (intact, last) = crashed().await;
    let bytes = used(intact.path());
    for length in (0..bytes.len() - FRAME).step_by(STEP * 17) {
        let (_copy, opened) = open_with(intact.path(), &bytes[..length], true);
        let said = opened.expect_err("shorter than it was");
        assert!(matches!(said, StoreError::Shorter { index, .. } if index == last.index), "{length}: {said:?}");
    }
    fs::remove_file(log(intact.path())).expect("removed");
    let error = Store::open(intact.path(), chain).expect_err("missing");
    assert!(matches!(error, StoreError::Shorter { last: 0, .. }) && error.is_data_loss(), "{error:?}");
}

#[tokio::test]
async fn an_older_database_opens_only_after_the_witness_is_removed() {
    let directory = scratch();
    let older = scratch();
    let (store, recovered) = Store::open(directory.path(), chain).expect("a new store");
    store.append(rows(recovered.last, 3)).await.expect("stored");
    drop(store);
    fs::copy(directory.path().join(FILES[0]), older.path().join(FILES[0])).expect("copied");
    let (store, recovered) = Store::open(directory.path(), chain).expect("opens");
    store.append(rows(recovered.last, 3)).await.expect("stored");
    drop(store);
    fs::copy(older.path().join(FILES[0]), directory.path().join(FILES[0])).expect("put back");
    let error = Store::open(directory.path(), chain).expect_err("older");
    let witness = directory.path().join(FILES[2]);
    assert!(matches!(error, StoreError::Shorter { last: 3, index: 6, .. }), "{error:?}");
    assert!(error.to_string().contains(&format!("remove {}", witness.display())), "{error}");
    fs::remove_file(witness).expect("removed");
    let (_store, recovered) = Store::open(directory.path(), chain).expect("on purpose");
    assert_eq!(recovered.last.index, 3);
}
