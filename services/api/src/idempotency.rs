//! Stored responses to requests with an `Idempotency-Key`, so that a repeated request is not executed twice.
//!
//! The request is recorded on disk before it is executed, and its response is recorded before it is sent. If the
//! process crashes in between, the result is unknown, and a repeated request gets an error that says so. This module
//! does not execute requests.
//!
//! **Invariants**: A request is executed at most once while its record exists. No secrets are stored: requests are
//! stored as hashes, objects without their secrets, and responses that consist of a secret without their body.

mod file;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use acp_base::{Code, Failure, Mutex, Party, Uid, from_hex, to_hex};
use acp_io_daemon::wall_now;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{
    limits::{ANSWER_KEPT_MS, ANSWERS_MAX, ANSWERS_PER_KEY_MAX, SWEEP_MS},
    problem::Refusal,
};

/// Identity of a request: API key and idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    owner: Uid,
    /// Hash of API key and idempotency key. It is also the name of the record.
    digest: [u8; 32],
}

impl Ticket {
    pub fn new(owner: Uid, idempotency_key: &str) -> Self {
        let hash = Sha256::new_with_prefix(owner.as_u128().to_be_bytes()).chain_update(idempotency_key);
        Self { owner, digest: hash.finalize().into() }
    }

    fn file_name(&self) -> String {
        to_hex(&self.digest)
    }
}

/// Hash of method, target and body of a request. It detects that a key is reused for a different request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint([u8; 32]);

impl Fingerprint {
    pub fn new(method: &str, target: &str, body: &[u8]) -> Self {
        let hash = Sha256::new_with_prefix(method).chain_update([0]).chain_update(target).chain_update([0]);
        Self(hash.chain_update(body).finalize().into())
    }
}

/// A stored response.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredResponse {
    pub status: u16,
    pub media_type: String,
    pub location: Option<String>,
    /// Body of the response. `None` if it was not stored, for the reason in `reason`.
    pub body: Option<String>,
    /// Reason why the body was not stored.
    #[serde(default)]
    pub reason: String,
}

/// A record on disk.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Record {
    owner: Uid,
    digest: String,
    fingerprint: String,
    started_ms: u64,
    answer: Option<StoredResponse>,
}

/// A record in memory, without the response.
#[derive(Clone, Copy, Debug)]
pub struct IndexEntry {
    fingerprint: Fingerprint,
    started_ms: u64,
    pub stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The request is being executed.
    Running,
    /// The response is on disk.
    Answered,
    /// An earlier process started the request, and the result is unknown.
    Unknown,
}

/// Next step for a request.
#[derive(Debug, PartialEq)]
pub enum BeginOutcome {
    /// Execute the request. It has been recorded.
    Fresh,
    /// Send this stored response.
    Answered(StoredResponse),
}

/// The stored responses. Cheap to clone.
#[derive(Clone, Debug)]
pub struct IdempotencyStore {
    directory: PathBuf,
    pub index: Arc<Mutex<Index>>,
}

#[derive(Debug, Default)]
pub struct Index {
    pub requests: BTreeMap<Ticket, IndexEntry>,
    swept_ms: u64,
}

impl IdempotencyStore {
    /// Reads the records of an earlier process. Blocks.
    ///
    /// # Errors
    /// If the directory cannot be read, or a newer version of ACP has written there.
    pub fn open(directory: PathBuf) -> Result<Self, acp_io_state_file::RecordError> {
        let now = wall_now().0;
        let mut index = Index { requests: BTreeMap::new(), swept_ms: now };
        for record in file::read_all(&directory)? {
            let Some((ticket, remembered)) = remember(&record) else { continue };
            if is_over(&remembered, now) || index.requests.len() == ANSWERS_MAX {
                file::remove(&directory, &ticket);
            } else {
                index.requests.insert(ticket, remembered);
            }
        }
        Ok(Self { directory, index: Arc::new(Mutex::new(index)) })
    }

    /// Records a new request, or returns the stored response of a repeated one.
    pub async fn begin(&self, ticket: Ticket, fingerprint: Fingerprint) -> Result<BeginOutcome, Refusal> {
        let started_ms = wall_now().0;
        match self.admit(ticket, fingerprint, started_ms)? {
            Stage::Answered => self.kept(ticket).await.map(BeginOutcome::Answered),
            Stage::Unknown => Err(Refusal::outcome_unknown()),
            Stage::Running => {
                let written = self.write(ticket, fingerprint, started_ms, None).await;
                written.map(|()| BeginOutcome::Fresh).map_err(|failure| {
                    self.index.lock().requests.remove(&ticket);
                    Refusal::from(failure)
                })
            }
        }
    }

    /// Stores the response of a request. It is on disk when this function returns.
    pub async fn end(&self, ticket: Ticket, answer: StoredResponse) {
        let Some(remembered) = self.index.lock().requests.get(&ticket).copied() else { return };
        let written = self.write(ticket, remembered.fingerprint, remembered.started_ms, Some(answer)).await;
        let stage = match written {
            Ok(()) => Stage::Answered,
            Err(failure) => {
                tracing::error!(%failure, "a response was not stored: if the request is repeated, its result is \
                    reported as unknown");
                Stage::Unknown
            }
        };
        if let Some(remembered) = self.index.lock().requests.get_mut(&ticket) {
            remembered.stage = stage;
        }
    }

    /// Deletes the record of a request that changed nothing, so that it can be repeated.
    pub async fn forget(&self, ticket: Ticket) {
        let directory = self.directory.clone();
        blocking(move || {
            file::remove(&directory, &ticket);
            Ok(())
        })
        .await
        .unwrap_or_else(|failure| tracing::warn!(%failure, "cannot remove the record of a request"));
        self.index.lock().requests.remove(&ticket);
    }

    /// Marks the request as running if it is new. Otherwise returns its stage.
    pub fn admit(&self, ticket: Ticket, fingerprint: Fingerprint, now: u64) -> Result<Stage, Refusal> {
        let mut index = self.index.lock();
        if now.saturating_sub(index.swept_ms) > SWEEP_MS || index.requests.len() >= ANSWERS_MAX {
            self.sweep(&mut index, now);
        }
        match index.requests.get(&ticket).filter(|known| !is_over(known, now)) {
            Some(known) if known.fingerprint != fingerprint => return Err(Refusal::other_request()),
            Some(known) if known.stage == Stage::Running => return Err(Refusal::still_running()),
            Some(known) => return Ok(known.stage),
            None => {}
        }
        let own = index.requests.keys().filter(|known| known.owner == ticket.owner).count();
        if own >= ANSWERS_PER_KEY_MAX || index.requests.len() >= ANSWERS_MAX {
            return Err(full().into());
        }
        index.requests.insert(ticket, IndexEntry { fingerprint, started_ms: now, stage: Stage::Running });
        Ok(Stage::Running)
    }

    /// Removes expired records. A running request keeps its record.
    fn sweep(&self, index: &mut Index, now: u64) {
        index.swept_ms = now;
        index.requests.retain(|ticket, remembered| {
            let is_kept = !is_over(remembered, now);
            if !is_kept {
                file::remove(&self.directory, ticket);
            }
            is_kept
        });
    }

    async fn kept(&self, ticket: Ticket) -> Result<StoredResponse, Refusal> {
        let directory = self.directory.clone();
        let record = blocking(move || file::read(&directory, &ticket)).await?;
        let answer = record.and_then(|record| record.answer).ok_or_else(Refusal::outcome_unknown)?;
        if answer.body.is_none() { Err(Refusal::answer_not_kept(&answer.reason)) } else { Ok(answer) }
    }

    async fn write(
        &self,
        ticket: Ticket,
        print: Fingerprint,
        started_ms: u64,
        answer: Option<StoredResponse>,
    ) -> Result<(), Failure> {
        let (owner, digest, fingerprint) = (ticket.owner, ticket.file_name(), to_hex(&print.0));
        let record = Record { owner, digest, fingerprint, started_ms, answer };
        let directory = self.directory.clone();
        blocking(move || file::write(&directory, &ticket, &record)).await
    }
}

/// Runs disk operations on a thread where blocking is allowed.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, std::io::Error> + Send + 'static,
) -> Result<T, Failure> {
    let done = tokio::task::spawn_blocking(work).await;
    let done = done.map_err(|error| Failure::unavailable(format!("the API is ending: {error}")))?;
    done.map_err(|error| {
        Failure::unavailable(format!("responses cannot be stored: {error}")).responsible(Party::Operator)
    })
}

const fn is_over(remembered: &IndexEntry, now: u64) -> bool {
    let is_running = matches!(remembered.stage, Stage::Running);
    !is_running && now.saturating_sub(remembered.started_ms) >= ANSWER_KEPT_MS
}

pub fn full() -> Failure {
    let text = format!(
        "the limit of stored responses is reached ({ANSWERS_PER_KEY_MAX} per API key, {ANSWERS_MAX} in total, kept \
            for 24 hours): send requests without Idempotency-Key, or wait"
    );
    Failure::new(Code::ResourceExhausted, text).responsible(Party::Caller)
}

fn remember(record: &Record) -> Option<(Ticket, IndexEntry)> {
    let stage = if record.answer.is_some() { Stage::Answered } else { Stage::Unknown };
    let ticket = Ticket { owner: record.owner, digest: digest(&record.digest)? };
    let fingerprint = Fingerprint(digest(&record.fingerprint)?);
    Some((ticket, IndexEntry { fingerprint, started_ms: record.started_ms, stage }))
}

fn digest(text: &str) -> Option<[u8; 32]> {
    from_hex(text)?.try_into().ok()
}
