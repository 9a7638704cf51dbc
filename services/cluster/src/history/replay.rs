//! Describes log entries by applying them to an earlier state.
//!
//! All open streams share one state and the latest descriptions, so that streams at the end of the log need no rebuild. The
//! state is dropped with the last stream.

use std::{collections::BTreeMap, sync::Arc};

use acp_base::{Code, Failure};
use acp_core_cdb::{DescribedEntry, State};
use acp_io_log_store::Row;
use acp_wire_model::entry::Entry;

use super::History;

/// Number of descriptions that are kept for other streams. Each holds two versions of a spec.
const RECENT_MAX: usize = 256;

/// The shared state of all streams.
#[derive(Debug, Default)]
pub(super) struct Replay {
    state: Option<State>,
    /// The latest descriptions, by index and hash of their entries.
    recent: BTreeMap<(u64, [u8; 32]), DescribedEntry>,
}

/// Describes the entries of one stream.
#[derive(Debug)]
pub(crate) struct Describer {
    history: History,
    replay: Arc<tokio::sync::Mutex<Replay>>,
}

impl History {
    pub(crate) fn describer(&self) -> Describer {
        let mut shared = self.replay.lock();
        let replay = shared.upgrade().unwrap_or_default();
        *shared = Arc::downgrade(&replay);
        Describer { history: self.clone(), replay }
    }
}

impl Describer {
    /// Describes consecutive entries. Rows without an entry are of an unknown type.
    pub(crate) async fn describe(
        &self,
        rows: &[(&Row, Option<Entry>)],
    ) -> Result<Vec<Option<DescribedEntry>>, Failure> {
        let mut replay = self.replay.lock().await;
        let mut all = Vec::with_capacity(rows.len());
        for (row, entry) in rows {
            all.push(match (entry, replay.recent.get(&(row.index, row.hash))) {
                (None, _) => None,
                (_, Some(described)) => Some(described.clone()),
                (Some(entry), None) => Some(self.replay_entry(&mut replay, row, entry).await?),
            });
        }
        Ok(all)
    }

    async fn replay_entry(&self, replay: &mut Replay, row: &Row, entry: &Entry) -> Result<DescribedEntry, Failure> {
        let is_before = |state: &State| state.hash().link(&row.bytes).bytes() == row.hash;
        let mut state = match replay.state.take().filter(is_before) {
            Some(state) => state,
            None => match self.history.at(row.index - 1).await {
                // The entry is stored, but no snapshot before it.
                Err(failure) if failure.code == Code::FailedPrecondition => {
                    return Ok(State::default().describe_entry(entry));
                }
                state => state?,
            },
        };
        let described = state.replay(entry, &row.bytes);
        replay.state = Some(state);
        replay.recent.insert((row.index, row.hash), described.clone());
        if replay.recent.len() > RECENT_MAX {
            replay.recent.pop_first();
        }
        Ok(described)
    }
}
