//! Tests that confirmed entries survive all disk faults. Each run has a seed, which is printed when the test fails.

use std::path::Path;

use acp_dev_seeded_rng::{Tier, tiers};
use acp_io_log_store::{Anchor, Retention, Row, Snapshot, Store, StoreError};

use crate::{
    anchor, chain,
    disk::{Dice, Disk, Fault},
    rows, scratch,
    vfs::Vfs,
};

/// Number of times that a store is opened per run, and of writes each time.
const LIVES: u64 = 4;
const WRITES: u64 = 24;
/// Number of disk operations within which a fault occurs. A store performs about as many until it is closed.
const SPAN: u64 = 220;
/// Maximum number of attempts to open a store on a disk that fails occasionally.
const OPENS: usize = 4;

/// Entries that the store must contain.
#[derive(Debug, Default)]
struct ExpectedEntries {
    /// All confirmed entries, by index starting at 1.
    entries: Vec<Row>,
    /// Batches that have failed with an unknown result since the last confirmation. At most one of them may be found.
    in_doubt: Vec<Vec<Row>>,
}

impl ExpectedEntries {
    fn last(&self) -> Anchor {
        self.entries.last().map_or_else(Anchor::default, anchor)
    }

    /// Creates a batch that follows the last entry. All batches are different, even if they have the same indexes.
    fn batch(&self, dice: &mut Dice) -> Vec<Row> {
        let Anchor { mut index, mut hash, .. } = self.last();
        let mut row = || {
            index += 1;
            let bytes = dice.roll(u64::MAX).to_le_bytes().repeat(1 + dice.index(800));
            hash = chain(&hash, &bytes);
            Row { index, hash, time_ms: index * 1_000, bytes, refused: None }
        };
        let rows = (0..=4).map(|_| row()).collect::<Vec<_>>();
        rows.into_iter().take(1 + dice.index(5)).collect()
    }

    /// Checks that the opened store contains all confirmed entries, and at most one complete batch with an unknown
    /// result.
    async fn kept(&mut self, store: &Store, last: Anchor) {
        let first = store.verify().await.expect("readable").first;
        let mut found = Vec::new();
        while found.len() as u64 + first <= last.index {
            let page = store.read(found.len() as u64 + first, last.index).await.expect("readable");
            assert!(!page.rows.is_empty(), "a gap");
            found.extend(page.rows);
        }
        let skipped = usize::try_from(first - 1).expect("small");
        let strip = |rows: &[Row]| rows.iter().map(|row| (row.index, row.hash, row.bytes.clone())).collect::<Vec<_>>();
        let promised = strip(self.entries.get(skipped..).unwrap_or_default());
        let found_here = strip(&found);
        assert!(found_here.len() >= promised.len(), "{} of {} are there", found_here.len(), promised.len());
        assert_eq!(found_here[..promised.len()], promised, "acknowledged entries are as they were");
        let more = &found[promised.len()..];
        if !more.is_empty() {
            let is_whole = self.in_doubt.iter().any(|batch| strip(batch) == strip(more));
            assert!(is_whole, "what nobody acknowledged is there whole or not at all");
            self.entries.extend_from_slice(more);
        }
        self.in_doubt.clear();
        assert_eq!(last, self.last());
    }
}

fn plan(disk: &mut Disk, dice: &mut Dice) {
    for _fault in 0..dice.roll(4) {
        let fault = [Fault::Io, Fault::Full, Fault::Torn][dice.index(3)];
        let (start, length) = (dice.roll(SPAN), [1, 1, 3, 20][dice.index(4)]);
        (start..start + length).for_each(|after| disk.plan(after, fault));
    }
    disk.plan(dice.roll(SPAN), Fault::Stop);
}

async fn write(store: &Store, promised: &mut ExpectedEntries, dice: &mut Dice) {
    let result = match dice.roll(10) {
        0 => store.snapshot(Snapshot { at: promised.last(), bytes: vec![1; 1 + dice.index(9_000)] }).await,
        1 => {
            let retention = Retention { age: std::time::Duration::MAX, bytes: dice.roll(20_000) };
            crate::compact(store, retention, 0).await.map(drop)
        }
        2 => store.refuse(vec![(promised.last().index, "because".into())]).await,
        _ => {
            let batch = promised.batch(dice);
            let result = store.append(batch.clone()).await;
            match &result {
                Ok(()) => {
                    promised.entries.extend(batch);
                    promised.in_doubt.clear();
                }
                Err(StoreError::Full) => {}
                Err(_in_doubt) => promised.in_doubt.push(batch),
            }
            result
        }
    };
    assert!(matches!(result, Ok(()) | Err(StoreError::Full | StoreError::Sqlite { .. })), "{result:?}");
}

/// Opens the store with planned faults, checks it, and writes until the machine stops or all writes are done.
async fn live(vfs: &Vfs, directory: &Path, promised: &mut ExpectedEntries, dice: &mut Dice) {
    plan(&mut vfs.disk(), dice);
    let mut attempts = 0;
    let opened = loop {
        attempts += 1;
        match Store::open_through(vfs.name(), directory, chain) {
            Ok(opened) => break Some(opened),
            Err(StoreError::Full | StoreError::Sqlite { .. }) if vfs.disk().is_stopped() => break None,
            Err(StoreError::Full | StoreError::Sqlite { .. }) if attempts < OPENS => {}
            Err(StoreError::Full | StoreError::Sqlite { .. }) => vfs.disk().mend(),
            Err(error) => panic!("a healthy database was refused: {error:?}"),
        }
    };
    if let Some((store, recovered)) = opened {
        promised.kept(&store, recovered.last).await;
        for _write in 0..WRITES {
            write(&store, promised, dice).await;
        }
        if dice.roll(4) > 0 {
            vfs.disk().stop();
        }
    }
}

fn run(vfs: &Vfs, seed: u64) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let directory = scratch();
    let (mut dice, mut promised) = (Dice(seed), ExpectedEntries::default());
    *vfs.disk() = Disk::new(seed);
    for _life in 0..LIVES {
        runtime.block_on(live(vfs, directory.path(), &mut promised, &mut dice));
        if vfs.disk().is_stopped() {
            vfs.disk().start(dice.roll(3) > 0);
        }
        vfs.disk().mend();
    }
    let (store, recovered) = Store::open_through(vfs.name(), directory.path(), chain).expect("a healthy disk");
    runtime.block_on(promised.kept(&store, recovered.last));
}

/// Two commits fail during their sync, and the second one is shorter. Frames of both remain after the next commit. If
/// this counted as damage, a healthy database could no longer be opened.
#[tokio::test]
async fn leftovers_of_failed_commits_are_not_treated_as_corruption() {
    let vfs = Vfs::register("leftovers");
    let directory = scratch();
    *vfs.disk() = Disk::new(1);
    let (store, recovered) = Store::open_through(vfs.name(), directory.path(), chain).expect("a healthy disk");
    let batch = rows(recovered.last, 1);
    let mut last = anchor(&batch[0]);
    store.append(batch).await.expect("stored");
    for entries in [2_000, 300] {
        vfs.disk().plan_at_sync(Fault::Io);
        let error = store.append(rows(last, entries)).await.expect_err("not synchronised");
        assert!(matches!(error, StoreError::Sqlite { .. }), "{error:?}");
    }
    let batch = rows(last, 1);
    last = anchor(&batch[0]);
    store.append(batch).await.expect("the disk works again");
    vfs.disk().stop();
    drop(store);
    vfs.disk().start(false);
    let (store, recovered) = Store::open_through(vfs.name(), directory.path(), chain).expect("nothing is damaged");
    assert_eq!(recovered.last, last);
    drop(store);
}

/// A process dies between writing and syncing an entry. The next process finds the entry and uses it. After that, a
/// power failure must not remove it.
#[tokio::test]
async fn entries_recovered_on_open_are_durable() {
    let vfs = Vfs::register("handed-out");
    for seed in 0..16 {
        let directory = scratch();
        *vfs.disk() = Disk::new(seed);
        let open = || Store::open_through(vfs.name(), directory.path(), chain).expect("nothing is damaged");
        let (store, recovered) = open();
        let batch = rows(recovered.last, 1);
        let first = anchor(&batch[0]);
        store.append(batch).await.expect("stored");
        vfs.disk().plan_at_sync(Fault::Stop);
        store.append(rows(first, 1)).await.expect_err("the process ends");
        drop(store);
        vfs.disk().start(false);
        let (store, recovered) = open();
        assert_eq!(recovered.last.index, 2, "written, and found");
        vfs.disk().stop();
        drop(store);
        vfs.disk().start(true);
        let (_store, again) = open();
        assert_eq!(again.last, recovered.last, "seed {seed}");
    }
}

fn acknowledged_entries_survive_every_fault(tier: Tier) {
    // A name is registered only once in a process.
    let vfs = Vfs::register(if tier == Tier::Gate { "faults" } else { "many-faults" });
    for seed in tier.seeds(6, 120) {
        let outcome = std::panic::catch_unwind(|| run(vfs, seed));
        assert!(outcome.is_ok(), "seed {seed}: repeat it with ACP_SEED={seed}");
    }
}

tiers!(acknowledged_entries_survive_every_fault);
