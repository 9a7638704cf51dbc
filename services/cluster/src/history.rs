//! Rebuilds the state at an earlier index, from a snapshot and the entries after it.
//!
//! The oldest possible index is that of the anchor, the oldest stored snapshot.

mod replay;

use std::sync::Arc;

use acp_base::{Code, Failure, WallTime};
use acp_core_cdb::{Database, Outcome, PastChange, Selector, State, View, decode};
use acp_io_log_store::{Anchor, Row, Store, StoreError};
use acp_wire_model::Kind;
pub(crate) use replay::Describer;
use tokio::sync::Semaphore;

use crate::{
    error::{read_failure, sentence},
    handlers::secrets::Viewer,
};

/// Maximum number of states that are rebuilt at the same time. Each one needs as much memory as a replica.
const MAKING_MAX: usize = 1;

/// Maximum number of changes that an undo looks at. Each one keeps two versions of a spec in memory.
const CHANGES_MAX: usize = 100_000;

/// Rebuilds earlier states. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct History {
    store: Arc<Store>,
    making: Arc<Semaphore>,
    replay: Arc<acp_base::Mutex<std::sync::Weak<tokio::sync::Mutex<replay::Replay>>>>,
}

impl History {
    pub(crate) fn new(store: Arc<Store>) -> Self {
        Self { store, making: Arc::new(Semaphore::new(MAKING_MAX)), replay: Arc::default() }
    }

    /// Returns the state just after the entry with this index. The store must contain that entry.
    ///
    /// # Errors
    ///
    /// `FailedPrecondition` if the index is before the anchor. The message contains the oldest index and its time.
    pub(crate) async fn at(&self, index: u64) -> Result<State, Failure> {
        let making = Arc::clone(&self.making).acquire_owned().await;
        let _making = making.map_err(|_closed| Failure::internal("the semaphore is closed"))?;
        let snapshot = match self.store.snapshot_before(index).await {
            Ok(snapshot) => snapshot,
            Err(StoreError::BeforeAnchor { anchor }) => return Err(before_anchor(index, anchor)),
            Err(error) => return Err(read_failure(&error)),
        };
        let mut state = aside(move || match snapshot {
            Some(snapshot) => {
                State::restore(&snapshot.bytes).map_err(|error| Failure::new(Code::DataLoss, sentence(&error)))
            }
            None => Ok(State::default()),
        })
        .await?;
        while state.index() < index {
            let page = self.store.read(state.index() + 1, index).await.map_err(|error| read_failure(&error))?;
            if page.rows.is_empty() {
                return Err(Failure::new(Code::NotFound, format!("entry {index} does not exist yet")));
            }
            state = aside(move || apply(state, &page.rows)).await?;
        }
        Ok(state)
    }

    /// Returns the declared objects of these kinds that fulfil the conditions just after the entry with this index,
    /// sorted by name, and the time of that entry. Without kinds, it returns all.
    pub(crate) async fn list(
        &self,
        index: u64,
        kinds: Vec<Kind>,
        selectors: Vec<Selector>,
        viewer: Viewer,
    ) -> Result<(Vec<View>, WallTime), Failure> {
        let state = self.at(index).await?;
        aside(move || {
            let time = state.time();
            let views = Database::new(state).list(&kinds).into_iter();
            // Secrets are removed before the conditions are evaluated. Otherwise a condition could reveal them.
            let mut views: Vec<View> = views.map(|view| viewer.show(view)).collect();
            views.retain(|view| selectors.iter().all(|selector| selector.matches(view)));
            Ok((views, time))
        })
        .await
    }

    /// Returns the accepted changes from this time up to the entry with the index `end`.
    ///
    /// # Errors
    /// `FailedPrecondition` with the earliest time, if the log does not reach back that far.
    pub(crate) async fn changes_since(&self, from_ms: u64, end: u64) -> Result<Vec<PastChange>, Failure> {
        let time = async |index| self.entry(index).await.and_then(|row| Ok(decode(&row.bytes, index)?.time.0));
        let anchor = match self.store.snapshot_before(0).await {
            Err(StoreError::BeforeAnchor { anchor }) => Some(anchor),
            Ok(_) | Err(_) => None,
        };
        if let Some(oldest) = anchor.filter(|anchor| anchor.time_ms >= from_ms) {
            return Err(Failure::precondition(format!(
                "since: the log reaches back only to {}",
                WallTime(oldest.time_ms)
            )));
        }
        // Search for the last entry before that time.
        let (mut low, mut high) = (anchor.map_or(0, |anchor| anchor.index), end);
        while low < high {
            let middle = low + (high - low).div_ceil(2);
            if time(middle).await? < from_ms { low = middle } else { high = middle - 1 }
        }
        let (mut state, mut changes) = (self.at(low).await?, Vec::new());
        while state.index() < end {
            let page = self.store.read(state.index() + 1, end).await.map_err(|error| read_failure(&error))?;
            if page.rows.is_empty() || changes.len() > CHANGES_MAX {
                return Err(Failure::new(
                    Code::ResourceExhausted,
                    "since: the log has too many changes in this time; give a shorter one",
                ));
            }
            (state, changes) = aside(move || {
                for row in &page.rows {
                    changes.extend(state.replay_changes(&decode(&row.bytes, row.index)?, &row.bytes));
                }
                Ok((state, changes))
            })
            .await?;
        }
        Ok(changes)
    }

    /// Returns the entry with this index.
    pub(crate) async fn entry(&self, index: u64) -> Result<Row, Failure> {
        let page = self.store.read(index, index).await.map_err(|error| read_failure(&error))?;
        let row = page.rows.into_iter().next();
        row.ok_or_else(|| Failure::new(Code::NotFound, format!("entry {index} does not exist yet")))
    }
}

fn apply(mut state: State, rows: &[Row]) -> Result<State, Failure> {
    for row in rows {
        if let Outcome::Stalled(stall) = state.apply(&row.bytes) {
            return Err(stall.into());
        }
    }
    Ok(state)
}

/// Runs slow work on a separate thread.
pub(crate) async fn aside<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| Err(Failure::internal(format!("cannot rebuild an earlier state: {error}"))))
}

fn before_anchor(index: u64, oldest: Anchor) -> Failure {
    let Anchor { index: oldest, time_ms, hash: _ } = oldest;
    Failure::precondition(format!(
        "specs at index {index} are no longer kept: the oldest available index is {oldest}, written at {}",
        WallTime(time_ms)
    ))
}
