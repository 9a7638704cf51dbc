//! Watches: they send the state, then all changes without a gap.

use std::sync::Arc;

use acp_base::{BootInstant, Failure, Name, Uid};
use acp_core_cdb::{Cursor, CursorError, Event, RenderedView, View, WatchFilter};
use acp_io_daemon::{Call, Sink, boot_now};
use acp_wire_api::cluster::{Watch, WatchChange, WatchReply, WatchRequest};
use serde::Serialize;

use super::{App, list::Batches, secrets::Viewer, shares::OpenWatch, to_json};
use crate::{
    metrics,
    service::{WatchBatch, WatchStart},
};

/// A [`WatchReply`] whose objects are already JSON.
#[derive(Debug, Serialize)]
struct Reply<'a> {
    events: Vec<ReplyEvent<'a>>,
    cursor: String,
    node: Name,
}

/// An event of a [`Reply`].
#[derive(Debug, Serialize)]
struct ReplyEvent<'a> {
    change: WatchChange,
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<RenderedView<'a>>,
}

impl<'a> ReplyEvent<'a> {
    const fn bare(change: WatchChange) -> Self {
        Self { change, object: None }
    }

    const fn of(change: WatchChange, view: &'a View, now: BootInstant) -> Self {
        Self { change, object: Some(view.rendered(now)) }
    }
}

pub(super) async fn watch(app: Arc<App>, call: Call<Watch>, sink: Sink<Watch>) -> Result<WatchReply, Failure> {
    let open = app.shares.open_watch(&call.caller)?;
    let request = call.request;
    let cursor: Option<Cursor> = match &request.cursor {
        None => None,
        Some(text) => Some(text.parse().map_err(|error: CursorError| Failure::invalid(error.to_string()))?),
    };
    let on_node = request.on_node.then(|| app.peers.borrow().node);
    let WatchRequest { kinds, without_stats, local: here, uids, .. } = request;
    let viewer = Viewer::new(&call.caller);
    let filter =
        Arc::new(WatchFilter { kinds, without_stats, here, on_node, uids, with_deleted: viewer.watches_deleted() });
    let watcher = Watcher { app: Arc::clone(&app), filter, sink, open, viewer };
    let mut position = watcher.start(cursor).await?;
    loop {
        position = match app.database.follow(position, Arc::clone(&watcher.filter)).await? {
            WatchBatch::Lost => {
                metrics::resync();
                watcher.send_state(true).await?
            }
            WatchBatch::Events { events, position, cursor } => {
                let now = boot_now();
                let events: Vec<Event> = events.into_iter().map(|event| watcher.show(event)).collect();
                let events = events.iter().map(|event| match event {
                    Event::Put(view) => ReplyEvent::of(WatchChange::Put, view, now),
                    Event::Delete(view) => ReplyEvent::of(WatchChange::Delete, view, now),
                });
                watcher.send(events.collect(), cursor).await?;
                position
            }
        };
    }
}

struct Watcher {
    app: Arc<App>,
    filter: Arc<WatchFilter>,
    sink: Sink<Watch>,
    open: OpenWatch,
    viewer: Viewer,
}

impl Watcher {
    fn show(&self, event: Event) -> Event {
        match event {
            Event::Put(view) => Event::Put(self.viewer.show(view)),
            Event::Delete(view) => Event::Delete(Arc::new(self.viewer.show(Arc::unwrap_or_clone(view)))),
        }
    }

    /// Continues from the cursor if possible, otherwise sends the state. Returns the position from which to follow.
    async fn start(&self, cursor: Option<Cursor>) -> Result<u64, Failure> {
        let Some(cursor) = cursor else { return self.send_state(false).await };
        match self.app.database.resume(cursor).await? {
            None => self.send_state(true).await,
            Some(position) => {
                self.send(vec![ReplyEvent::bare(WatchChange::Synced)], cursor).await?;
                Ok(position)
            }
        }
    }

    /// Sends every object, then `synced`.
    async fn send_state(&self, is_resync: bool) -> Result<u64, Failure> {
        let _listing = self.open.share().listing().await?;
        let WatchStart { views, position, cursor } = self.app.database.begin(&self.filter).await?;
        let views: Vec<View> = views.into_iter().map(|view| self.viewer.show(view)).collect();
        // A watch cannot continue from an incomplete state. A caller that returns with this cursor gets the whole state
        // again.
        let incomplete = Cursor { boot: Uid::from_u128(0), ..cursor };
        let mut batches = Batches::new(&views);
        let mut events: Vec<_> = is_resync.then(|| ReplyEvent::bare(WatchChange::Resync)).into_iter().collect();
        loop {
            let (batch, now) = (batches.next_batch(), boot_now());
            events.extend(batch.iter().map(|view| ReplyEvent::of(WatchChange::Put, view, now)));
            if batches.is_empty() {
                events.push(ReplyEvent::bare(WatchChange::Synced));
                self.send(events, cursor).await?;
                return Ok(position);
            }
            self.send(std::mem::take(&mut events), incomplete).await?;
        }
    }

    async fn send(&self, events: Vec<ReplyEvent<'_>>, cursor: Cursor) -> Result<(), Failure> {
        let reply = to_json(&Reply { events, cursor: cursor.to_string(), node: self.app.here() })?;
        self.sink.send_json(reply).await
    }
}
