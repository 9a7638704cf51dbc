//! Watches: they send the state, then all changes without a gap.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{BootInstant, Failure, Name, Uid};
use acp_core_cdb::{Cursor, CursorError, Event, RenderedView, View, WatchFilter};
use acp_io_daemon::{Call, Sink, boot_now, every};
use acp_wire_api::cluster::{Watch, WatchChange, WatchReply, WatchRequest};
use serde::Serialize;

use super::{App, list::Batches, secrets::Viewer, shares::OpenWatch, to_json};
use crate::{
    metrics,
    service::{WatchBatch, WatchStart},
};

/// Interval of the small batches of a monitor's watch, in which the changes of an object are merged. A monitor follows all objects of all
/// nodes, but judges them only once per second.
const MONITOR_INTERVAL: Duration = Duration::from_millis(50);

/// Number of events from which a watch may be behind, and does not pause.
const MANY_EVENTS: usize = 8;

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
    let WatchRequest { kinds, object, without_stats, local: here, uids, .. } = request;
    let viewer = Viewer::new(&call.caller);
    let mut pace = (call.caller.daemon() == Some("monitor")).then(|| every(MONITOR_INTERVAL));
    let filter = Arc::new(WatchFilter {
        kinds,
        object,
        without_stats,
        here,
        on_node,
        uids,
        with_deleted: viewer.watches_deleted(),
    });
    let mut watcher = Watcher { app: Arc::clone(&app), filter, sink, open, viewer, shown: BTreeMap::new() };
    let mut position = watcher.start(cursor).await?;
    loop {
        position = match app.database.follow(position, Arc::clone(&watcher.filter)).await? {
            WatchBatch::Lost => {
                metrics::resync();
                watcher.send_state(true).await?
            }
            WatchBatch::Events { events, position, cursor } => {
                let is_small = events.len() < MANY_EVENTS;
                let now = boot_now();
                let events = watcher.show(events).await?;
                let is_hidden = events.is_empty() && watcher.viewer.is_confined();
                let events = events.iter().map(|event| match event {
                    Event::Put(view) => ReplyEvent::of(WatchChange::Put, view, now),
                    Event::Delete(view) => ReplyEvent::of(WatchChange::Delete, view, now),
                });
                if !is_hidden {
                    watcher.send(events.collect(), cursor).await?;
                }
                if is_small && let Some(pace) = &mut pace {
                    pace.tick().await;
                }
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
    /// For a caller from whom objects are hidden: the names of those that were sent. One that becomes hidden counts as deleted.
    shown: BTreeMap<Uid, Arc<str>>,
}

impl Watcher {
    async fn show(&mut self, events: Vec<Event>) -> Result<Vec<Event>, Failure> {
        let split = |event| match event {
            Event::Put(view) => ((view.kind, view.uid, false), view),
            Event::Delete(view) => ((view.kind, view.uid, true), Arc::unwrap_or_clone(view)),
        };
        let (changes, views): (Vec<_>, Vec<_>) = events.into_iter().map(split).unzip();
        let (views, is_confined) = (self.viewer.show_all(&self.app.database, views).await?, self.viewer.is_confined());
        let event = |((kind, uid, is_gone), view): ((_, Uid, bool), Option<View>)| match view {
            Some(view) if !is_gone => {
                self.shown.extend(is_confined.then(|| (uid, Arc::clone(&view.name))));
                Some(Event::Put(view))
            }
            Some(view) if !is_confined => Some(Event::Delete(Arc::new(view))),
            last => {
                let name = self.shown.remove(&uid)?;
                Some(Event::Delete(Arc::new(last.unwrap_or(View { kind, name, uid, record: None, slots: Vec::new() }))))
            }
        };
        Ok(changes.into_iter().zip(views).filter_map(event).collect())
    }

    /// Continues from the cursor if possible, otherwise sends the state. Returns the position from which to follow.
    async fn start(&mut self, cursor: Option<Cursor>) -> Result<u64, Failure> {
        let Some(cursor) = cursor else { return self.send_state(false).await };
        // This watch does not know which objects the caller has got before.
        match self.app.database.resume(cursor).await?.filter(|_| !self.viewer.is_confined()) {
            None => self.send_state(true).await,
            Some(position) => {
                self.send(vec![ReplyEvent::bare(WatchChange::Synced)], cursor).await?;
                Ok(position)
            }
        }
    }

    /// Sends every object, then `synced`.
    async fn send_state(&mut self, is_resync: bool) -> Result<u64, Failure> {
        let _listing = self.open.share().listing().await?;
        let WatchStart { views, position, cursor } = self.app.database.begin(&self.filter).await?;
        let views: Vec<View> = self.viewer.show_all(&self.app.database, views).await?.into_iter().flatten().collect();
        self.shown =
            views.iter().filter(|_| self.viewer.is_confined()).map(|view| (view.uid, Arc::clone(&view.name))).collect();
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
