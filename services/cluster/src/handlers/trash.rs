//! Handlers for protection against deletion, and for the recycle bin.

use std::{sync::Arc, time::Duration};

use acp_base::{Code, Failure, Name, Uid};
use acp_core_cdb::{Key, Spec, State, TrashEntry, check_keep};
use acp_io_daemon::{Call, Caller, PreparedCall};
use acp_wire_api::{
    Empty, Method,
    cluster::{
        ForgetVolume, GetRetention, ListTrash, ListTrashReply, ObjectPlan, PlanAction, ProtectionRequest, PurgeTrash,
        PurgeTrashReply, Retention, SetRetention, Trash, TrashItem, TrashRequest, Undelete, UndeleteRequest,
    },
    plan::Plan,
};
use acp_wire_model::{
    Kind,
    deletion::{DeletionChange, VolumeKey, keep_in_words},
    entry::Action,
    resource::KindInfo,
    volume::VolumeStatus,
};

use super::{App, objects::is_running};

/// Time for which a purge waits for the node that deletes the data, and the interval at which it looks.
const PURGE_WAIT: Duration = Duration::from_secs(20);
const LOOK_PAUSE: Duration = Duration::from_millis(50);

pub(super) async fn protect<M: Method<Request = ProtectionRequest, Reply = Empty>>(
    app: Arc<App>,
    call: Call<M>,
    change: DeletionChange,
) -> Result<PreparedCall<Empty>, Failure> {
    app.reach(Some(app.hubs.read_index().await?)).await?;
    let ProtectionRequest { kind, name, node } = call.request.clone();
    let action = match kind {
        Kind::Volume => {
            let (uid, volume) = app.find_volume(&name, node).await?;
            Action::Deletion { kind: Kind::Pool, uid, volume: Some(volume), change }
        }
        _ if node.is_some() => return Err(Failure::invalid("node: only a volume needs this")),
        _ => Action::Deletion {
            kind,
            uid: app.database.get(kind, Key::Name(name)).await?.view.uid,
            volume: None,
            change,
        },
    };
    app.prepare(call, action, |_caller, _written| Empty {}).await
}

pub(super) async fn trash(app: Arc<App>, call: Call<Trash>) -> Result<PreparedCall<Empty>, Failure> {
    let TrashRequest { uid, volume, purge, is_direct } = call.request.clone();
    let change =
        if purge { DeletionChange::Purge { full_pool: None, is_from_bin: false } } else { DeletionChange::Trash };
    let action = app.own_deletion(uid, volume, change).await?;
    if is_direct {
        app.check_direct(&action).await?;
    }
    let prepared = Arc::clone(&app).prepare(call, action, |_caller, _written| Empty {}).await?;
    let keep_ms = if purge { 0 } else { app.database.look(State::trash_keep_ms).await? };
    Ok(prepared.map_plan(|plan| plan.with_details::<Trash>(&Retention { keep_ms })))
}

pub(super) async fn forget_volume(app: Arc<App>, call: Call<ForgetVolume>) -> Result<Empty, Failure> {
    let action = app.own_deletion(call.request.pool, Some(call.request.volume.clone()), DeletionChange::Forget).await?;
    app.propose(&call, &action).await.map(|_written| Empty {})
}

pub(super) async fn list(app: Arc<App>, call: Call<ListTrash>) -> Result<ListTrashReply, Failure> {
    let all = app.database.look(State::trash).await?.into_iter().map(item).collect();
    let visible = |tenant: crate::tenancy::Tenant<'_>, item: TrashItem| {
        tenant.sees(item.kind, &item.name, item.deleted_ms).then_some(item)
    };
    let entries = super::secrets::Viewer::new(&call.caller).map(&app.database, all, visible, Some).await?;
    Ok(ListTrashReply { entries: entries.into_iter().flatten().collect() })
}

pub(super) async fn undelete(app: Arc<App>, call: Call<Undelete>) -> Result<PreparedCall<TrashItem>, Failure> {
    let UndeleteRequest { name, r#as, reassign } = call.request.clone();
    let entry = app.find_in_trash(name).await?;
    let action = entry.action(DeletionChange::Untrash { name: r#as.clone(), reassign });
    let name = r#as.map_or_else(|| entry.name.clone(), |name| name.to_string());
    app.prepare(call, action, move |_caller, _written| TrashItem { name, ..item(entry) }).await
}

pub(super) async fn purge(app: Arc<App>, call: Call<PurgeTrash>) -> Result<PreparedCall<PurgeTrashReply>, Failure> {
    let entry = app.find_in_trash(call.request.name.clone()).await?;
    let (action, uid) = (entry.purge(), entry.uid);
    let plan = if call.context.is_plan { app.plan_deletion(action.clone()).await? } else { Plan::default() };
    Ok(PreparedCall::new(plan, async move {
        app.propose(&call, &action).await?;
        let is_gone = || async {
            let is_there = app.database.look(move |state| state.trash().iter().any(|entry| entry.uid == uid)).await?;
            if is_there { Err(Failure::unavailable("its node has not deleted the data yet")) } else { Ok(()) }
        };
        let gone = acp_io_rpc::until(tokio::time::Instant::now() + PURGE_WAIT, LOOK_PAUSE, "a purge", is_gone).await;
        Ok(PurgeTrashReply { is_done: gone.is_ok() })
    }))
}

pub(super) async fn get_retention(app: Arc<App>, _call: Call<GetRetention>) -> Result<Retention, Failure> {
    Ok(Retention { keep_ms: app.database.look(State::trash_keep_ms).await? })
}

pub(super) async fn set_retention(app: Arc<App>, call: Call<SetRetention>) -> Result<PreparedCall<Empty>, Failure> {
    let keep_ms = call.request.keep_ms;
    check_keep(keep_ms)?;
    let plan = Plan::effect(match keep_ms {
        0 => "deletions destroy data at once; existing entries of the recycle bin stay".to_owned(),
        _ => format!("the recycle bin keeps new entries for {}", keep_in_words(keep_ms)),
    });
    Ok(PreparedCall::new(plan, async move {
        app.order_for(&call, &Action::TrashSettings { keep_ms }).await.map(|_index| Empty {})
    }))
}

fn item(TrashEntry { uid, name, node, volume, size_bytes, deletion, .. }: TrashEntry) -> TrashItem {
    let kind = if volume.is_some() { Kind::Volume } else { Kind::System };
    let (deleted_ms, until_ms, is_purging) = (deletion.at_ms, deletion.until_ms, deletion.is_purging);
    TrashItem { uid, kind, name, node, size_bytes, deleted_ms, by: deletion.by, until_ms, is_purging }
}

impl App {
    async fn find_in_trash(&self, name: String) -> Result<TrashEntry, Failure> {
        self.reach(Some(self.hubs.read_index().await?)).await?;
        Ok(self.database.look(move |state| state.find_in_trash(&name)).await??)
    }

    /// Returns the entry for a system, or for a volume that this node sees in a pool.
    async fn own_deletion(&self, uid: Uid, volume: Option<Name>, change: DeletionChange) -> Result<Action, Failure> {
        let Some(name) = volume else {
            // The system may have failed over, and may run on its new node.
            if self.database.get(Kind::System, Key::Uid(uid)).await?.node != Some(self.peers.borrow().node) {
                return Err(Failure::not_found("the system is on another node"));
            }
            return Ok(Action::Deletion { kind: Kind::System, uid, volume: None, change });
        };
        let pool = self.database.get(Kind::Pool, Key::Uid(uid)).await?.view.record;
        let is_shared = pool.is_some_and(|pool| matches!(&pool.spec, Spec::Pool(spec) if spec.shared));
        let node = (!is_shared).then(|| self.peers.borrow().node);
        Ok(Action::Deletion { kind: Kind::Pool, uid, volume: Some(VolumeKey { node, name }), change })
    }

    /// Returns the pool and the key of a reported volume.
    async fn find_volume(&self, name: &str, node: Option<Name>) -> Result<(Uid, VolumeKey), Failure> {
        let (views, _index) = self.database.list(vec![Kind::Volume]).await?;
        let named = views.iter().filter(|view| &*view.name == name);
        let found =
            named.filter_map(|view| serde_json::from_value::<VolumeStatus>(view.status()?.data.to_value()).ok());
        let mut found: Vec<_> =
            found.filter(|status| node.is_none() || status.node.is_none() || status.node == node).collect();
        found.dedup_by(|one, other| one.node == other.node);
        let status = match (found.pop(), found.is_empty()) {
            (Some(only), true) => only,
            (Some(_one), false) => {
                return Err(Failure::invalid(format!("several nodes have a volume {name}: select one with --node")));
            }
            (None, _) => {
                return Err(Failure::new(
                    Code::NotFound,
                    format!("there is no volume {name}; see: acpctl volume list"),
                ));
            }
        };
        let uid = async |kind, name: &Name| {
            Ok::<_, Failure>(self.database.get(kind, Key::Name(name.to_string())).await?.view.uid)
        };
        let node = match &status.node {
            Some(node) => Some(uid(Kind::Node, node).await?),
            None => None,
        };
        Ok((uid(Kind::Pool, &status.pool).await?, VolumeKey { node, name: status.volume }))
    }

    /// Refuses to move a system that runs to the recycle bin, and anything that its project has no room for there. The hypervisor
    /// stops a system itself, after this check.
    pub(super) async fn check_trash(&self, caller: Option<&Caller>, action: &Action) -> Result<(), Failure> {
        let Action::Deletion { kind, uid, volume, change: DeletionChange::Trash } = action else { return Ok(()) };
        let (asked, volume) = (action.clone(), volume.clone());
        let new = self.database.look(move |state| {
            let entries = state.trash_of(state.preview(&asked).ok()??.after.as_deref()?);
            entries.into_iter().find(|entry| entry.volume == volume)
        });
        let Some(entry) = new.await? else { return Ok(()) };
        let (name, view) = (&entry.name, self.database.get(*kind, Key::Uid(*uid)).await?.view);
        if *kind == Kind::System && caller.is_some_and(|caller| caller.daemon().is_none()) && is_running(&view) {
            return Err(Failure::precondition(format!(
                "cannot delete system {name}: it is running; stop it: acpctl stop {name}"
            )));
        }
        Ok(self.database.look(move |state| state.check_room_in_bin(&entry)).await??)
    }

    /// Refuses a user's deletion or rename that would break a stack, or the work of a job.
    pub(super) async fn check_direct(&self, action: &Action) -> Result<(), Failure> {
        let check = async || {
            let asked = action.clone();
            self.database.look(move |state| state.check_direct(&asked, acp_io_daemon::wall_now())).await
        };
        if check().await?.is_ok() {
            return Ok(());
        }
        // The job may have ended a moment ago.
        self.reach(Some(self.hubs.read_index().await?)).await?;
        Ok(check().await??)
    }

    /// Runs the rules of the log for the entry `Deletion`, and describes its result.
    pub(super) async fn plan_deletion(&self, action: Action) -> Result<Plan, Failure> {
        let Action::Deletion { kind, volume, change, .. } = action.clone() else { return Ok(Plan::default()) };
        let look = move |state: &State| state.preview(&action).map(|preview| (preview, state.trash_keep_ms()));
        let (preview, keep_ms) = self.database.look(look).await??;
        let Some(record) = preview.and_then(|preview| preview.after) else { return Ok(Plan::default()) };
        let (kind, name, object) = match volume {
            Some(volume) => (Kind::Volume, volume.name.clone(), format!("volume {}/{}", record.name, volume.name)),
            None => (kind, record.known_name().clone(), format!("{kind} {}", record.known_name())),
        };
        let deletion = |data_loss| {
            vec![ObjectPlan {
                kind,
                name,
                action: PlanAction::Delete,
                after: None,
                changes: vec![],
                restart: vec![],
                data_loss,
                warnings: vec![],
            }]
        };
        Ok(match change {
            DeletionChange::Protect => Plan::effect(format!("{object} is protected against deletion")),
            DeletionChange::Unprotect => Plan::effect(format!("{object} can be deleted again")),
            DeletionChange::Untrash { .. } => Plan::effect(format!("{object} is taken out of the recycle bin")),
            DeletionChange::Trash if keep_ms > 0 => Plan {
                changes: deletion(vec![]),
                ..Plan::effect(format!("{object} is moved to the recycle bin for {}", keep_in_words(keep_ms)))
            },
            DeletionChange::Trash | DeletionChange::Purge { .. } | DeletionChange::Forget => {
                let data = KindInfo::of(kind).map_or("its data and its snapshots", |about| about.data_loss);
                Plan { changes: deletion(vec![data.to_owned()]), ..Plan::default() }
            }
        })
    }
}
