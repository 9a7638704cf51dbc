//! Sends the log to replicas, from their position, or after a snapshot.
//!
//! This node's own replica receives everything that is applied here. All others receive only what a majority has
//! applied, with a checkpoint at the end of each reply.

use std::{sync::Arc, time::Duration};

use acp_base::{Failure, to_base64, to_hex};
use acp_core_cdb::State;
use acp_io_daemon::{Call, Sink};
use acp_wire_api::{
    cluster::{Checkpoint, FollowReply, FollowRequest, SnapshotPiece},
    hub as api,
};
use tokio::time::{Instant, timeout_at};

use super::App;
use crate::{founding::epoch_number, local_voter::blocking, log::Page};

/// Maximum silence of a stream. The interface promises 2 s; the difference allows for the network.
const HEARTBEAT: Duration = Duration::from_millis(1_500);

/// Minimum pause between replies to this node's own replica if no caller waits for the entries. Each reply makes the
/// replica sync the disk. After a longer pause, entries are sent immediately.
const GATHER_PAUSE: Duration = Duration::from_millis(10);

/// Size of a snapshot piece in one reply, in bytes.
const PIECE_BYTES: usize = 512 << 10;

/// Position from which a replica can continue.
enum FollowStart {
    /// After this index.
    After(u64),
    /// The replica is ahead of this hub. Wait until this hub has the entries.
    Wait,
    /// Only after a snapshot.
    Anew,
}

/// The stream to a replica.
struct Follower {
    app: Arc<App>,
    sink: Sink<api::Follow>,
    /// Whether this is the replica of this node.
    is_ours: bool,
    /// Last time at which entries were sent.
    sent: Option<Instant>,
}

/// Sends the log to a replica until it disconnects.
pub(super) async fn follow(
    app: Arc<App>,
    call: Call<api::Follow>,
    sink: Sink<api::Follow>,
) -> Result<FollowReply, Failure> {
    let is_ours = call.caller.principal().is_none();
    let mut follower = Follower { app, sink, is_ours, sent: None };
    match follower.run(call.request).await {
        Err(failure) => Err(failure),
        Ok(never) => match never {},
    }
}

impl Follower {
    async fn run(&mut self, request: FollowRequest) -> Result<!, Failure> {
        let mut at = loop {
            match self.beginning(&request)? {
                FollowStart::After(index) => break index,
                FollowStart::Anew => break self.send_snapshot().await?,
                FollowStart::Wait => self.wait(self.up_to()).await?,
            }
        };
        // The first reply is sent immediately, even without new entries.
        self.sink.send(self.reply()).await?;
        loop {
            self.wait(at).await?;
            self.gather(at).await;
            let up_to = self.up_to();
            if up_to <= at {
                continue;
            }
            at = match self.app.replica.page(at, up_to) {
                Some(page) => self.send_page(page).await?,
                // The replica was too slow, or this hub has a new log.
                None => self.send_snapshot().await?,
            };
        }
    }

    fn beginning(&self, request: &FollowRequest) -> Result<FollowStart, Failure> {
        let at = *self.app.replica.position().borrow();
        let cluster = at.cluster.ok_or_else(|| self.app.local_voter.no_log())?;
        if request.cluster != cluster && self.is_ours && request.any_cluster {
            return Ok(FollowStart::Anew);
        }
        if request.cluster != cluster {
            let text = format!("this hub has the log of cluster {cluster}, not of {}", request.cluster);
            return Err(Failure::precondition(text));
        }
        if epoch_number(&request.epoch) > epoch_number(&at.epoch_text()) {
            let text =
                format!("the replica is in epoch {}, but this hub is still in {}", request.epoch, at.epoch_text());
            return Err(Failure::unavailable(text));
        }
        if request.index > at.index {
            let is_ahead = request.epoch == at.epoch_text();
            return Ok(if is_ahead { FollowStart::Wait } else { FollowStart::Anew });
        }
        let is_on_the_chain =
            self.app.replica.hash_at(request.index).is_some_and(|hash| to_hex(&hash.bytes()) == request.hash);
        Ok(if is_on_the_chain { FollowStart::After(request.index) } else { FollowStart::Anew })
    }

    /// Returns the last index that may be sent.
    fn up_to(&self) -> u64 {
        let applied = self.app.replica.position().borrow().index;
        if self.is_ours { applied } else { self.checkpoint().map_or(0, |checkpoint| checkpoint.index.min(applied)) }
    }

    /// Returns the newest checkpoint of this epoch.
    fn checkpoint(&self) -> Option<Checkpoint> {
        let epoch = self.app.replica.position().borrow().epoch_text();
        self.app.commit_progress.checkpoint().borrow().clone().filter(|checkpoint| checkpoint.epoch == epoch)
    }

    fn reply(&self) -> FollowReply {
        FollowReply {
            snapshot: None,
            entries: Vec::new(),
            checkpoint: None,
            head: self.app.replica.position().borrow().index,
            degraded: self.app.degraded.reason(),
        }
    }

    /// Collects entries after this index if no caller on this node waits for them.
    async fn gather(&self, at: u64) {
        if let Some(sent) = self.sent.filter(|_| self.is_ours) {
            drop(timeout_at(sent + GATHER_PAUSE, self.app.replica.is_expected_after(at)).await);
        }
    }

    /// Waits until there may be entries after this index. Sends heartbeats meanwhile.
    async fn wait(&self, at: u64) -> Result<(), Failure> {
        let (mut position, mut checkpoint) = (self.app.replica.position(), self.app.commit_progress.checkpoint());
        let mut degraded = self.app.degraded.watch();
        let ending = |_gone| Failure::unavailable("the hub is stopping");
        let mut due = Instant::now() + HEARTBEAT;
        loop {
            position.mark_unchanged();
            checkpoint.mark_unchanged();
            degraded.mark_unchanged();
            if position.borrow().cluster.is_none() {
                return Err(self.app.local_voter.no_log());
            }
            if self.up_to() > at {
                return Ok(());
            }
            tokio::select! {
                changed = position.changed() => changed.map_err(ending)?,
                changed = checkpoint.changed() => changed.map_err(ending)?,
                changed = degraded.changed() => {
                    changed.map_err(ending)?;
                    self.sink.send(self.reply()).await?;
                }
                () = tokio::time::sleep_until(due) => {
                    self.sink.send(self.reply()).await?;
                    due = Instant::now() + HEARTBEAT;
                }
            }
        }
    }

    async fn send_page(&mut self, page: Page) -> Result<u64, Failure> {
        self.sent = Some(Instant::now());
        let Page { entries, last, hash } = page;
        let checkpoint = if self.is_ours { None } else { self.app.commit_progress.vouch(last, hash) };
        let entries = entries.iter().map(|bytes| to_base64(bytes)).collect();
        self.sink.send(FollowReply { entries, checkpoint, ..self.reply() }).await?;
        Ok(last)
    }

    /// Sends the current state as soon as a checkpoint covers it. Returns its index.
    async fn send_snapshot(&self) -> Result<u64, Failure> {
        let image = self.app.replica.read(State::image).ok_or_else(|| self.app.local_voter.no_log())?;
        let (index, hash) = (image.index(), image.hash());
        while self.up_to() < index {
            self.wait(self.up_to()).await?;
        }
        let bytes = blocking(move || image.encode()).await?;
        let total = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        let mut offset = 0;
        for piece in bytes.chunks(PIECE_BYTES) {
            let snapshot = Some(SnapshotPiece { index, offset, total, bytes: to_base64(piece) });
            let checkpoint = if self.is_ours { None } else { self.app.commit_progress.vouch(index, hash) };
            self.sink.send(FollowReply { snapshot, checkpoint, ..self.reply() }).await?;
            offset += u64::try_from(piece.len()).unwrap_or(u64::MAX);
        }
        Ok(index)
    }
}
