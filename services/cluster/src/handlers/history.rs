//! Handlers for earlier versions of specs, and for `Undo`.

use std::sync::Arc;

use acp_base::{Code, Failure};
use acp_core_cdb::{Database, Selector, State, View, decode};
use acp_core_formats::event_archive::undo_refusal;
use acp_io_daemon::{Call, PreparedCall, Sink};
use acp_wire_api::cluster::{
    GetAt, GetAtReply, GetAtRequest, ListAt, ListAtReply, ListAtRequest, PastObject, Undo, WriteReply,
};
use acp_wire_model::{Kind, entry::Action};
use serde_json::Value;

use super::{
    App,
    list::{Batches, selectors},
    objects::{key, reply_for, write_reply},
    secrets::Viewer,
};

pub(super) async fn get_at(app: Arc<App>, call: Call<GetAt>) -> Result<GetAtReply, Failure> {
    let GetAtRequest { kind, name, uid, node, index } = call.request;
    has_spec(kind)?;
    let key = key(name, uid, node)?;
    app.is_past(index).await?;
    let state = app.history.at(index).await?;
    let time_ms = state.time().0;
    let view = Viewer::new(&call.caller).show(Database::new(state).get(kind, &key)?);
    let PastObject { uid, name, version, spec, .. } = past(&view).ok_or_else(|| no_spec(kind))?;
    Ok(GetAtReply { uid, name, version, spec, time_ms })
}

/// Lists objects at an earlier index. Each user can have one such list at a time, because it holds its own state until
/// the last batch is read.
pub(super) async fn list_at(app: Arc<App>, call: Call<ListAt>, sink: Sink<ListAt>) -> Result<ListAtReply, Failure> {
    let ListAtRequest { kind, selectors: asked, index } = call.request;
    kind.map_or(Ok(()), has_spec)?;
    let selectors = selectors(asked)?;
    if selectors.iter().any(Selector::is_on_reports) {
        let text = "the log does not contain reported data: select past objects by name, uid or keys below spec";
        return Err(Failure::invalid(text));
    }
    app.is_past(index).await?;
    let share = app.shares.of(&call.caller);
    let _listing = share.past_listing().await?;
    let viewer = Viewer::new(&call.caller);
    let (views, time) = app.history.list(index, kind.into_iter().collect(), selectors, viewer).await?;
    let mut batches = Batches::new(&views);
    loop {
        let objects = batches.next_batch().iter().filter_map(past).collect();
        let reply = ListAtReply { objects, time_ms: time.0 };
        if batches.is_empty() {
            return Ok(reply);
        }
        sink.send(reply).await?;
    }
}

fn past(view: &View) -> Option<PastObject> {
    let record = view.record.as_ref()?;
    Some(PastObject {
        kind: view.kind,
        uid: view.uid,
        name: view.name.to_string(),
        version: record.version,
        spec: Value::clone(&record.value),
    })
}

fn has_spec(kind: Kind) -> Result<(), Failure> {
    if kind.is_declared() { Ok(()) } else { Err(no_spec(kind)) }
}

fn no_spec(kind: Kind) -> Failure {
    Failure::invalid(format!("{} has no spec: the log contains declared objects only, not reported ones", kind.one()))
}

impl App {
    /// Checks that the log has an entry with this index, as far as this replica knows. When this returns, the entry is
    /// in the store.
    async fn is_past(&self, index: u64) -> Result<(), Failure> {
        if index == 0 {
            return Err(Failure::invalid("index is 0; the first entry has index 1"));
        }
        let newest = self.database.look(State::index).await?;
        if index > newest {
            let text = format!("entry {index} does not exist yet: the newest one on this node is entry {newest}");
            return Err(Failure::not_found(text));
        }
        self.stored(index).await.map(drop)
    }
}

/// Proposes the opposite of an entry, on condition that the object has not changed since.
pub(super) async fn undo(app: Arc<App>, call: Call<Undo>) -> Result<PreparedCall<WriteReply>, Failure> {
    let index = call.request.index;
    app.is_past(index).await?;
    if app.archive.visible(&call.caller).await?.is_some_and(|archived| index <= archived.last) {
        return Err(Failure::precondition(undo_refusal(index)));
    }
    let row = app.history.entry(index).await?;
    let entry = decode(&row.bytes, index).map_err(|stall| Failure::new(Code::Unimplemented, stall.to_string()))?;
    let described = app.history.at(index - 1).await?.replay(&entry, &row.bytes);
    let (rights, actor) = (call.caller.principal().and_then(|principal| principal.rights.clone()), call.caller.actor());
    let action = app
        .database
        .look(move |state| {
            let tenant = rights.as_ref().map(|rights| crate::tenancy::Tenant { state, rights, actor: &actor });
            if tenant.is_some_and(|tenant| {
                !tenant.rights.reads_cluster() && !super::log::sees_entry(tenant, &entry, &described)
            }) {
                return Err(Failure::not_found(format!("there is no event {index} in your projects")));
            } else if let Some(reason) = row.refused {
                return Err(Failure::precondition(format!(
                    "entry {index} changed nothing: it was rejected ({reason})"
                )));
            }
            let action = state.undo(&entry, &described)?;
            tenant.iter().try_for_each(|tenant| tenant.check_action(&action))?;
            Ok(action)
        })
        .await??;
    if call.caller.is_delegated() && !matches!(action, Action::Update { kind: Kind::System, .. }) {
        return Err(Failure::invalid(format!("event {index} is no change of a system")));
    }
    // An undo must not do more than the same change would.
    if let Action::Update { kind, uid, patch, .. } = &action {
        app.check_patch(&call.caller, *kind, *uid, patch).await?;
    }
    let shown = match action {
        Action::Update { kind, .. } | Action::Rename { kind, .. } | Action::Deletion { kind, .. } => Some(kind),
        _ => None,
    };
    app.prepare(call, action, move |caller, written| match shown {
        Some(kind) => reply_for(caller, kind, written),
        None => write_reply(written),
    })
    .await
}
