//! Stand-in for the cluster service. It returns the node's id and systems, and records its calls.

use std::{
    path::Path,
    sync::{Arc, MutexGuard},
};

use acp_base::{Failure, Mutex, Uid};
use acp_io_daemon::{Call, Context, Router, new_uid};
use acp_wire_api::cluster::{
    GetStatus, JoinLog, JoinLogReply, JoinLogRequest, LeaveLog, List, ListReply, Status, Watch, WatchChange,
    WatchEvent, WatchReply,
};
use acp_wire_model::{Kind, Object};

/// State of the stand-in.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) node_uid: Uid,
    pub(crate) systems: Vec<&'static str>,
    /// Name of the node in its log, if it was renamed before the test watches it.
    pub(crate) name: Option<&'static str>,
    /// All accepted `JoinLog` requests.
    pub(crate) entered: Vec<JoinLogRequest>,
    /// Number of `LeaveLog` calls.
    pub(crate) parted: usize,
    /// Error for `JoinLog` requests.
    pub(crate) refusal: Option<Failure>,
}

/// The cluster service of one host.
#[derive(Clone, Debug)]
pub(crate) struct Database(Arc<Mutex<State>>);

impl Database {
    /// Starts it at `<directory>/cluster.sock`.
    pub(crate) fn start(directory: &Path) -> Self {
        let state =
            State { node_uid: new_uid(), systems: vec![], name: None, entered: vec![], parted: 0, refusal: None };
        let database = Self(Arc::new(Mutex::new(state)));
        let context = Context::for_test("cluster", directory, vec![]);
        context.serve(database.router()).expect("served");
        database
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    fn router(&self) -> Router {
        let mut router = Router::new();
        let mut routes = router.with(self);
        routes.once::<GetStatus, _>(|database, _call| std::future::ready(Ok(database.status())));
        routes.stream::<List, _>(|database, call, sink| {
            let mut objects = database.list(&call);
            // The list is sent in two replies, as a long one would be.
            let last = objects.split_off(objects.len() / 2);
            async move {
                sink.send(ListReply { objects, index: 7 }).await?;
                Ok(ListReply { objects: last, index: 7 })
            }
        });
        routes.stream::<Watch, _>(|database, _call, sink| {
            let state = database.lock();
            let node = state.name.map(|name| object(Kind::Node, name, state.node_uid));
            let events = node.map(|node| WatchEvent { change: WatchChange::Put, object: Some(node) });
            let reply = WatchReply { events: events.into_iter().collect(), cursor: String::new(), node: None };
            async move {
                sink.send(reply).await?;
                std::future::pending().await
            }
        });
        routes.once::<JoinLog, _>(|database, call| std::future::ready(database.enter(call.request)));
        routes.once::<LeaveLog, _>(|database, _call| std::future::ready(database.part()));
        router
    }

    fn status(&self) -> Status {
        Status {
            cluster: Uid::from_u128(1),
            node_uid: self.lock().node_uid,
            node: "test".parse().expect("a name"),
            epoch: "1-aaaa".to_owned(),
            index: 7,
            hash: "00".repeat(32),
            objects: 0,
            slots: 0,
            watches: 0,
            store_bytes: 0,
            stalled: String::new(),
            source: "hub".to_owned(),
            contact_age_ms: None,
            degraded: String::new(),
            feature_level: 1,
            anchor: 1,
            learner: None,
        }
    }

    fn list(&self, call: &Call<List>) -> Vec<Object> {
        assert_eq!(call.request.kind, Some(Kind::System), "systems alone are asked for");
        self.lock().systems.iter().map(|name| object(Kind::System, name, new_uid())).collect()
    }

    fn enter(&self, request: JoinLogRequest) -> Result<JoinLogReply, Failure> {
        let mut state = self.lock();
        if let Some(refusal) = &state.refusal {
            return Err(refusal.clone());
        }
        assert_eq!(request.node, state.node_uid, "a node enters as itself");
        state.entered.push(request);
        Ok(JoinLogReply { index: 7, accepted: 1, orphans: vec!["system old: the name is taken".to_owned()] })
    }

    fn part(&self) -> Result<JoinLogReply, Failure> {
        let mut state = self.lock();
        state.parted += 1;
        state.node_uid = new_uid();
        Ok(JoinLogReply { index: 1, accepted: 1, orphans: vec![] })
    }
}

fn object(kind: Kind, name: &str, uid: Uid) -> Object {
    Object {
        kind,
        name: name.to_owned(),
        uid,
        version: 1,
        spec: serde_json::Value::Null,
        runtime: Default::default(),
        slots: vec![],
    }
}
