//! Converts the cluster log of format 1: the store of `cluster`, and the Raft log of `hub`.

mod events;

use std::{collections::BTreeSet, fs, io, path::Path};

use acp_base::{Failure, Uid, sentence};
use acp_core_cdb::{Hash, Image, State};
use acp_core_formats::one::log::{self, StoredEntry, VoterLog};
use acp_io_log_store::{Anchor, Snapshot, Store, StoreError};
use acp_io_raft::{OfflineLog, OpenError};
use serde::{Deserialize, de::IgnoredAny};

/// The hub's record, which names the owner of its log. A field that is missing here would be logged as unknown.
#[derive(Deserialize)]
struct HubRecord {
    node: Option<Uid>,
    #[serde(rename = "prepared")]
    _prepared: Option<IgnoredAny>,
    #[serde(rename = "beginning")]
    _beginning: Option<IgnoredAny>,
    #[serde(rename = "above")]
    _above: Option<IgnoredAny>,
}

/// Replaces both copies of the log with the converted state.
pub(super) fn convert(state: &Path) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.map_err(|error| Failure::unavailable(format!("cannot convert the cluster log: {error}")))?;
    let refused = runtime.block_on(convert_replica(&state.join("cluster")))?;
    convert_voter(&state.join("hub"), &refused)?;
    convert_first_state(&state.join("hub/image.new"))
}

/// Converts the store. Returns the hashes of the entries whose refusal it had noted.
async fn convert_replica(directory: &Path) -> Result<BTreeSet<Hash>, Failure> {
    let (mut entries, mut refused) = (Vec::new(), BTreeSet::new());
    if !directory.join("cdb.sqlite").exists() {
        return Ok(refused);
    }
    let (store, recovered) = Store::open(directory, chain).map_err(store_failure)?;
    let snapshot = recovered.snapshot.as_ref();
    // The hub's snapshot can be older than that of the store, so its entries need earlier notes, too.
    let mut last = store.anchor().await.map_err(store_failure)?.index;
    while last < recovered.last.index {
        let rows = store.read(last + 1, recovered.last.index).await.map_err(store_failure)?.rows;
        last = rows.last().ok_or(StoreError::Broken { index: last + 1 }).map_err(store_failure)?.index;
        refused.extend(rows.iter().filter(|row| row.refused.is_some()).map(|row| Hash::from_bytes(row.hash)));
        let later = rows.into_iter().filter(|row| snapshot.is_none_or(|snapshot| snapshot.at.index < row.index));
        entries.extend(later.map(|row| StoredEntry { bytes: row.bytes, is_refused: row.refused.is_some() }));
    }
    if let Some(state) = log::replica(snapshot.map(|snapshot| snapshot.bytes.as_slice()), &entries)? {
        events::archive(directory, &store, snapshot.map_or(0, |snapshot| snapshot.at.index), &state).await?;
        let at = Anchor { index: state.index(), hash: state.hash().bytes(), time_ms: state.time().0 };
        store.reset(Snapshot { at, bytes: encode(&state) }).await.map_err(store_failure)?;
        tracing::info!(index = at.index, objects = state.len(), "converted the cluster log; it begins again here");
    }
    Ok(refused)
}

fn convert_voter(directory: &Path, refused: &BTreeSet<Hash>) -> Result<(), Failure> {
    let record = acp_io_state_file::read::<HubRecord>(&directory.join("hub.json"), 1);
    let record = record.map_err(|error| Failure::precondition(sentence(&error)))?;
    let Some(node) = record.and_then(|record| record.node) else { return Ok(()) };
    let Some(stored) = OfflineLog::open(directory, node).map_err(raft_failure)? else { return Ok(()) };
    let old = VoterLog { image: stored.image().to_vec(), committed: stored.committed(), tail: stored.tail() };
    match log::voter(&old, refused)? {
        Some(VoterLog { image, tail, .. }) => stored.replace(&image, tail).map_err(raft_failure),
        None => Ok(()),
    }
}

/// Converts the state with which an interrupted recovery or restore begins its log.
fn convert_first_state(path: &Path) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::unavailable(format!("cannot convert {}: {error}", path.display()));
    match fs::read(path) {
        Ok(image) if log::is_format_1(&image) => fs::write(path, encode(&log::state(&image)?)).map_err(failed),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(error)),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn chain(before: &[u8; 32], entry: &[u8]) -> [u8; 32] {
    Hash::from_bytes(*before).link(entry).bytes()
}

fn encode(state: &State) -> Vec<u8> {
    state.image().map(Image::encode).unwrap_or_default()
}

fn store_failure(error: StoreError) -> Failure {
    failure(&error, matches!(error, StoreError::Full | StoreError::Sqlite { .. } | StoreError::Io { .. }))
}

fn raft_failure(error: OpenError) -> Failure {
    failure(&error, matches!(error, OpenError::Full { .. } | OpenError::Store { .. }))
}

fn failure(error: &(impl std::error::Error + 'static), is_temporary: bool) -> Failure {
    let text = format!("cannot migrate the cluster log from format 1: {}", sentence(error));
    if is_temporary { Failure::unavailable(text) } else { Failure::precondition(text) }
}

#[cfg(test)]
mod tests;
