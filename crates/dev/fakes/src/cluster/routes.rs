//! Handlers of the fake cluster service.

use std::{collections::BTreeSet, future::ready};

use acp_base::{Failure, Name, Uid};
use acp_core_cdb::{Changes, Event, Key, Publication, SlotReport, Spec, View, WatchFilter};
use acp_io_daemon::{PreparedCall, Router, Sink, boot_now, new_uid};
use acp_wire_api::{
    Empty, Method,
    cluster::{
        AssignSystem, AssignSystemRequest, Create, CreateRequest, Delete, DeleteReply, DeleteRequest, ForgetVolume,
        Get, GetAt, GetReply, GetRequest, GetStatus, List, ListReply, ListRequest, Note, NoteRequest, Publish,
        PublishReply, PublishRequest, Report, ReportPower, ReportPowerRequest, Retention, Status, Trash, TrashRequest,
        Update, UpdateRequest, Watch, WatchChange, WatchEvent, WatchReply, WatchRequest, WriteReply,
    },
    plan::Plan,
};
use acp_wire_model::{
    Kind,
    deletion::{DeletionChange, VolumeKey},
    entry::{Action, FEATURE_LEVEL, PowerReport},
};

use super::{CLUSTER, ClusterStandIn};

impl ClusterStandIn {
    pub(super) fn router(&self, reporter: &'static str) -> Router {
        let mut router = Router::new();
        let mut routes = router.with(self);
        routes.once::<Get, _>(|own, call| own.get(call.request));
        routes.once::<GetStatus, _>(|own, _call| ready(Ok(own.status())));
        routes.once::<GetAt, _>(|_own, _call| ready(Err(Failure::precondition("the stand-in keeps no log"))));
        routes.stream::<List, _>(|own, call, _sink| ready(Ok(own.list(&call.request))));
        routes.stream::<Watch, _>(|own, call, sink| own.watch(call.request, sink));
        routes.once::<Publish, _>(|own, call| ready(own.publish(reporter, call.request)));
        routes.once::<Create, _>(|own, call| {
            let CreateRequest { kind, name, uid, spec, .. } = call.request;
            let uid = uid.unwrap_or_else(new_uid);
            own.write::<Create>(uid, Action::Create { kind, name, uid, spec })
        });
        routes.planned::<Update, _>(|own, call| {
            let UpdateRequest { kind, uid, patch, runtime, if_version } = call.request;
            let written = own.write::<Update>(uid, Action::Update { kind, uid, patch, runtime, if_version });
            ready(Ok(PreparedCall::new(Plan::default(), written)))
        });
        routes.once::<acp_wire_api::cluster::Plan, _>(|_own, _call| {
            ready(Ok(acp_wire_api::cluster::PlanReply { plans: Vec::new() }))
        });
        routes.once::<AssignSystem, _>(|own, call| {
            let AssignSystemRequest { uid, to, version, reason } = call.request;
            own.write::<AssignSystem>(
                uid,
                Action::Move {
                    system: uid,
                    from: Self::NODE,
                    to,
                    version,
                    term: None,
                    replica: None,
                    is_migration: true,
                    reason,
                },
            )
        });
        routes.once::<ReportPower, _>(|own, call| async move {
            let ReportPowerRequest { uid, intent, observed } = call.request;
            let report = Some(PowerReport { node: Self::NODE, observed });
            own.write::<ReportPower>(uid, Action::Power { system: uid, intent, report }).await.map(|_reply| Empty {})
        });
        routes.once::<Delete, _>(|own, call| async move {
            let DeleteRequest { kind, uid } = call.request;
            Ok(DeleteReply { index: own.write::<Delete>(uid, Action::Delete { kind, uid }).await?.index })
        });
        routes.planned::<Trash, _>(|own, call| async move {
            let TrashRequest { uid, volume, purge, is_direct: _ } = call.request;
            let change = if purge {
                DeletionChange::Purge { full_pool: None, is_from_bin: false }
            } else {
                DeletionChange::Trash
            };
            let action = deletion(uid, volume, change);
            own.database.lock().state().preview(&action)?;
            let keep_ms = if purge { 0 } else { own.database.lock().state().trash_keep_ms() };
            let plan = Plan::default().with_details::<Trash>(&Retention { keep_ms });
            Ok(PreparedCall::new(plan, async move { own.write::<Trash>(uid, action).await.map(|_reply| Empty {}) }))
        });
        routes.once::<ForgetVolume, _>(|own, call| async move {
            let action = deletion(call.request.pool, Some(call.request.volume), DeletionChange::Forget);
            own.write::<ForgetVolume>(call.request.pool, action).await.map(|_reply| Empty {})
        });
        routes.once::<Note, _>(|own, call| ready(own.note(&call.context.by, call.request)));
        router
    }

    /// Returns the current name of the node.
    pub(super) fn node(&self) -> Name {
        self.database.lock().state().get(Self::NODE).expect("the last node cannot be deleted").name.clone()
    }

    fn index(&self) -> u64 {
        self.database.lock().state().index()
    }

    async fn write<M: Method>(self, uid: Uid, action: Action) -> Result<WriteReply, Failure> {
        self.hook.run::<M>("").await?;
        self.order(action)?;
        let spec = self.database.lock().state().get(uid).map(|record| (*record.value).clone());
        Ok(WriteReply { uid, index: self.index(), spec: spec.unwrap_or_default() })
    }

    fn note(&self, user: &str, NoteRequest { kind, uid, text }: NoteRequest) -> Result<DeleteReply, Failure> {
        self.order(Action::Note { kind, uid, text: text.clone() })?;
        let name = self.object(kind, &uid.to_string()).name;
        self.extras.lock().notes.push(format!("{user}: {name} {text}"));
        Ok(DeleteReply { index: self.index() })
    }

    async fn get(self, request: GetRequest) -> Result<GetReply, Failure> {
        self.hook.run::<Get>(request.kind.name()).await?;
        let key = match (request.uid, request.node, request.name.unwrap_or_default()) {
            (Some(uid), _, _) => Key::Uid(uid),
            (None, Some(node), called) => Key::OnNode(node, called),
            (None, None, called) => Key::Name(called),
        };
        let database = self.database.lock();
        let (state, view) = (database.state(), database.get(request.kind, &key)?);
        let view = view.within(request.local).ok_or_else(|| Failure::not_found("only other nodes report it"))?;
        let node = match view.record.as_ref().map(|record| &record.spec) {
            Some(Spec::System(system)) => state.find(Kind::Node, system.node.as_str()).map(|node| node.uid),
            _ => None,
        };
        let object = if request.uids { view.with_uids(state) } else { view }.to_object(boot_now());
        Ok(GetReply { node, moved_at_version: state.moved_at_version(object.uid), index: state.index(), object })
    }

    fn list(&self, request: &ListRequest) -> ListReply {
        let kinds = request.kind.as_slice();
        let stale = self.extras.lock().stale.as_ref().map(|database| database.list(kinds));
        let views = stale.filter(|_| request.min_index.is_none()).unwrap_or_else(|| self.database.lock().list(kinds));
        let views = views.into_iter().filter_map(|view| view.within(request.local));
        ListReply { objects: views.map(|view| view.to_object(boot_now())).collect(), index: self.index() }
    }

    fn status(&self) -> Status {
        Status {
            cluster: CLUSTER,
            node_uid: Self::NODE,
            node: self.node(),
            epoch: "1-a".to_owned(),
            index: self.index(),
            hash: String::new(),
            objects: 0,
            slots: 0,
            watches: 0,
            store_bytes: 0,
            stalled: String::new(),
            source: String::new(),
            contact_age_ms: None,
            degraded: String::new(),
            feature_level: FEATURE_LEVEL,
            anchor: 0,
            learner: None,
        }
    }

    fn publish(&self, reporter: &str, request: PublishRequest) -> Result<PublishReply, Failure> {
        let PublishRequest { incarnation, sequence, reports, replace } = request;
        let slot = |Report { kind, uid, name, facet, data }| SlotReport { kind, uid, name, facet, data };
        let slots = reports.iter().cloned().map(slot).collect();
        let publication = Publication { incarnation, sequence, reports: slots, replace };
        let reporter = format!("{reporter}@{}", self.node());
        let unknown = self.database.lock().publish(boot_now(), &reporter, publication)?;
        let mut extras = self.extras.lock();
        extras.reports.retain(|_key, _report| !replace);
        extras.reports.extend(reports.into_iter().map(|report| ((report.uid, report.facet), report)));
        extras.reports.retain(|_key, report| report.data.is_some());
        self.changed.send_replace(());
        Ok(PublishReply { unknown })
    }

    /// Sends the state, then each change.
    async fn watch(self, request: WatchRequest, sink: Sink<Watch>) -> Result<WatchReply, Failure> {
        let mut changed = self.changes();
        let WatchRequest { kinds, object, without_stats, local: here, on_node, uids, .. } = request;
        let filter = WatchFilter {
            object,
            with_deleted: true,
            kinds,
            without_stats,
            here,
            on_node: on_node.then_some(Self::NODE),
            uids,
        };
        let event = |change, view: &View| WatchEvent { change, object: Some(view.to_object(boot_now())) };
        let (views, mut position) = self.database.lock().watch_state(&filter);
        let mut events: Vec<WatchEvent> = views.iter().map(|view| event(WatchChange::Put, view)).collect();
        events.push(WatchEvent { change: WatchChange::Synced, object: None });
        let mut sent: BTreeSet<Uid> = views.iter().map(|view| view.uid).collect();
        let mut injected = 0;
        loop {
            if !events.is_empty() {
                sink.send(WatchReply { events, cursor: String::new(), node: Some(self.node()) }).await?;
            }
            let next = self.database.lock().changes(position, &filter);
            let Changes::Next { events: news, position: reached } = next else {
                return Err(Failure::unavailable("the watch is too far behind"));
            };
            let changes = news.iter().filter_map(|news| match news {
                Event::Put(view) => {
                    sent.insert(view.uid);
                    Some(event(WatchChange::Put, view))
                }
                // The real service may repeat a deletion, but a daemon must not depend on that.
                Event::Delete(view) => sent.remove(&view.uid).then(|| event(WatchChange::Delete, view)),
            });
            events = changes.collect();
            let objects = self.extras.lock().injected[injected..].to_vec();
            injected += objects.len();
            events.extend(objects.into_iter().map(|it| WatchEvent { change: WatchChange::Put, object: Some(it) }));
            if reached == position && events.is_empty() {
                changed.changed().await.map_err(|_ended| Failure::unavailable("the test is over"))?;
            }
            position = reached;
        }
    }
}

/// Returns the entry for a system, or for a volume of a pool on this node.
fn deletion(uid: Uid, volume: Option<Name>, change: DeletionChange) -> Action {
    let kind = if volume.is_some() { Kind::Pool } else { Kind::System };
    Action::Deletion {
        kind,
        uid,
        volume: volume.map(|name| VolumeKey { node: Some(ClusterStandIn::NODE), name }),
        change,
    }
}
