//! Restores the state from the store when the daemon starts.

use std::path::Path;

use acp_base::{Name, Uid};
use acp_core_cdb::{Hash, Outcome, Stall, State, decode};
use acp_io_daemon::new_uid;
use acp_io_log_store::{RecoveredState, Row, Store, StoreError};
use acp_wire_model::entry::Action;

use crate::{
    error::RunError,
    identity::{Identity, Record},
};

/// A node of format 2 stored a batch from another node first, and noted its refusals in a second transaction. This is the
/// maximum size of a batch from a hub.
const UNNOTED_MAX: u64 = 512;

/// Hash chain of the database, in the form that the store needs.
fn chain(before: &[u8; 32], entry: &[u8]) -> [u8; 32] {
    Hash::from_bytes(*before).link(entry).bytes()
}

/// Opens the store and verifies the entries since its newest snapshot. Blocks; no other task runs yet.
pub(crate) fn open(directory: &Path) -> Result<(Store, RecoveredState), StoreError> {
    Store::open(directory, chain)
}

/// Returns the state at the end of the stored log.
pub(crate) async fn bring_up(store: &Store, recovered: &RecoveredState) -> Result<State, RunError> {
    let mut state = match &recovered.snapshot {
        Some(snapshot) => State::restore(&snapshot.bytes)?,
        None => State::default(),
    };
    replay(store, &mut state, recovered.last.index).await?;
    Ok(state)
}

/// Returns the identity of this node: from its record, otherwise from the store (if the record was lost),
/// otherwise a new one. Fails if the framework uses a name that neither the record, the cluster nor the log knows,
/// because then the database belongs to another node.
pub(crate) async fn identify(
    record: &Record,
    store: &Store,
    state: &State,
    given: &Name,
) -> Result<Identity, RunError> {
    let known = record.read()?;
    let stored = state.identity().map(|identity| (identity.node, identity.node_name.clone()));
    let was_known = known.is_some();
    let mut identity = known.unwrap_or_else(|| {
        let (node, name) = stored.unwrap_or_else(|| (new_uid(), given.clone()));
        Identity { node, name, cluster: None, controllers: Vec::new(), intent: None }
    });
    let in_cluster = state.get(identity.node).map(|record| &record.name);
    let is_strange = identity.name != *given && in_cluster != Some(given);
    if is_strange && !was_called(store, state.index(), identity.node, given).await? {
        return Err(RunError::OtherNode { stored: identity.name, given: given.clone() });
    }
    let is_news = !was_known || identity.name != *given;
    identity.name = given.clone();
    if is_news {
        record.write(&identity).map_err(RunError::Identity)?;
    }
    Ok(identity)
}

/// Returns whether the stored log has ever given this name to the node. If the node was renamed twice, its framework
/// may still use the name in between.
async fn was_called(store: &Store, last: u64, node: Uid, name: &Name) -> Result<bool, StoreError> {
    let mut next = store.anchor().await?.index + 1;
    while next <= last {
        let page = store.read(next, last).await?;
        if page.rows.iter().any(|row| renames(row, node, name)) {
            return Ok(true);
        }
        let Some(read) = page.rows.last() else { break };
        next = read.index + 1;
    }
    Ok(false)
}

fn renames(row: &Row, node: Uid, name: &Name) -> bool {
    let Ok(entry) = decode(&row.bytes, row.index) else { return false };
    let Action::Membership { command } = entry.action else { return false };
    row.refused.is_none()
        && command["type"] == "rename"
        && command["node"] == node.to_string()
        && command["to"] == name.as_str()
}

/// Applies the stored log from the state's position to its end, or to the first entry of a newer version. Each entry has
/// the outcome that was acknowledged. If this version cannot give it that outcome, nothing is served or changed.
async fn replay(store: &Store, state: &mut State, last: u64) -> Result<(), RunError> {
    let noted = noted_up_to(store, state.index(), last).await?;
    let mut refusals = Vec::new();
    while state.index() < last && state.stalled().is_none() {
        let page = store.read(state.index() + 1, last).await?;
        if page.rows.is_empty() {
            return Err(StoreError::Broken { index: state.index() + 1 }.into());
        }
        for row in page.rows {
            match apply_row(state, &row, noted) {
                Outcome::Refused(refusal) if row.refused.is_none() => {
                    tracing::warn!(index = row.index, reason = refusal.message, "found an unmarked rejected log entry");
                    refusals.push((row.index, refusal.message));
                }
                Outcome::Done(_) | Outcome::Refused(_) => {}
                Outcome::Stalled(stall @ Stall::Contradiction { .. }) => return Err(RunError::Replay(stall)),
                Outcome::Stalled(_) => break,
            }
            if state.hash().bytes() != row.hash {
                return Err(StoreError::Broken { index: row.index }.into());
            }
        }
    }
    if !refusals.is_empty() {
        store.refuse(refusals).await?;
    }
    Ok(())
}

/// Returns the index up to which the store has noted all refusals. Later entries can belong to the last batch. `snapshot` is
/// the index of the newest snapshot.
async fn noted_up_to(store: &Store, snapshot: u64, last: u64) -> Result<u64, StoreError> {
    let mut noted = snapshot.max(last.saturating_sub(UNNOTED_MAX));
    let mut next = noted + 1;
    while next <= last {
        let rows = store.read(next, last).await?.rows;
        next = rows.last().ok_or(StoreError::Broken { index: next })?.index + 1;
        noted = rows.iter().rfind(|row| row.refused.is_some()).map_or(noted, |row| row.index);
    }
    Ok(noted)
}

/// Applies the next stored entry, with the outcome that it had when it was new. After the index `noted`, a missing note does
/// not prove that an entry was accepted.
fn apply_row(state: &mut State, row: &Row, noted: u64) -> Outcome {
    let hash = state.hash().link(&row.bytes);
    // A node without a cluster follows only its own hub, and stores those entries together with their notes.
    let can_lack_note = row.index > noted && state.members().founded().is_some();
    match decode(&row.bytes, state.index() + 1) {
        Ok(entry) if can_lack_note => state.follow(Ok(entry), hash),
        Ok(entry) => state.follow_stored(entry, hash, row.refused.as_deref()),
        Err(stall) => state.follow(Err(stall), hash),
    }
}
