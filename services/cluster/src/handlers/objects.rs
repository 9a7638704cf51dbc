//! Handlers that create, change, delete and read one object.

use std::{sync::Arc, time::Duration};

use acp_base::{Change, Code, Failure, Name, Uid, sentence};
use acp_core_cdb::{Key, View, check_patch_keys, check_spec_keys, limits::ENTRY_BYTES_MAX};
use acp_io_daemon::{Call, Caller, PreparedCall, boot_now};
use acp_wire_api::{
    Method,
    cluster::{
        AssignSystem, AssignSystemRequest, Create, Delete, DeleteReply, DeleteRequest, Get, GetReply, GetRequest, Note,
        NoteRequest, Rename, RenameRequest, Replace, ReplaceRequest, Update, UpdateRequest, WriteReply,
    },
    hub::Proposal,
};
use acp_wire_model::{
    Kind,
    deletion::DeletionChange,
    entry::Action,
    merge,
    notes::without_notes,
    resource::{conceal, has_secrets},
    runtime::Power,
    system::{DiskSpec, SystemSpec, SystemState},
};
use serde::Deserialize as _;
use serde_json::{Value, to_value};
use tokio::{sync::oneshot, time::sleep};

use super::{
    App,
    conditions::check_conditions,
    fields::{check_disk_progress, check_first_boot, check_time_zone},
    first_start::{check_keys, clean_keys},
    maintenance::keeps_maintenance,
    secrets::{Viewer, check_declares, is_writer, keeps_nodes},
};
use crate::{
    proposer::{PendingProposal, ProposalOutcome},
    service::ObjectLookup,
};

/// Time that a write waits for a failing disk before it reports the failure. Shorter problems are not reported.
const TROUBLE_MIN: Duration = Duration::from_millis(500);

/// Maximum time that a write waits until its entry arrives here.
const APPLY_MAX: Duration = Duration::from_secs(10);

/// Space in an entry for everything except the spec or patch.
const ENTRY_FRAME_BYTES: usize = 4 << 10;

pub(super) async fn create(app: Arc<App>, call: Call<Create>) -> Result<PreparedCall<WriteReply>, Failure> {
    // The keys of an archive are on its disks already.
    if !call.request.reassign {
        check_keys(&call.caller, call.request.kind, &call.request.spec)?;
    }
    let is_placed = call.request.kind == Kind::System && call.request.spec["node"].is_null();
    let (action, conflicts) = app.complete_new(call.request.clone(), super::writers::is_limited(&call.caller)).await?;
    let is_open = is_placed && !app.peers.borrow().is_alone();
    // A restore and the import of an archive create a container as it was.
    let is_new = call.caller.daemon().is_none() && call.caller.node().is_none() && !call.request.reassign;
    let new = (is_new && call.request.kind == Kind::System).then(|| action.clone());
    let prepared = Arc::clone(&app).prepare(call, action, |_caller, written| write_reply(written)).await?;
    // The log refuses what is invalid.
    if let Some(action) = new
        && let Ok(Some(preview)) = app.database.look(move |state| state.preview(&action)).await?
    {
        preview.check_container_files()?;
    }
    let prepared = prepared.map_plan(|plan| acp_wire_api::plan::Plan { warnings: conflicts, ..plan });
    Ok(if is_open { prepared.map_plan(super::plan::without_node) } else { prepared })
}

/// Creates the key of a repository: 256 random bits as hexadecimal digits.
pub(super) fn random_key() -> Result<String, Failure> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| Failure::internal(format!("there are no random numbers: {error}")))?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

pub(super) async fn update(app: Arc<App>, call: Call<Update>) -> Result<PreparedCall<WriteReply>, Failure> {
    let UpdateRequest { kind, uid, mut patch, runtime, if_version } = call.request.clone();
    runtime.iter().try_for_each(|patch| super::runtime::check_patch(&call.caller, kind, patch))?;
    check_patch_keys(kind, &patch)?;
    clean_keys(kind, &mut patch);
    if has_secrets(kind, &patch) {
        let revealed = app.database.look(move |state| {
            state.reveal(kind, uid, &mut patch);
            patch
        });
        patch = revealed.await?;
    }
    if kind == Kind::System && patch["vm"]["hardware"] == 0 {
        app.raise_hardware(uid, &mut patch).await?;
    }
    app.check_patch(&call.caller, kind, uid, &patch).await?;
    if kind == Kind::Repository {
        check_declares(&call.caller, kind)?;
        app.check_repository(uid, &mut patch).await?;
    }
    app.prepare(call, Action::Update { kind, uid, patch, runtime, if_version }, move |caller, written| {
        reply_for(caller, kind, written)
    })
    .await
}

pub(super) async fn replace(app: Arc<App>, call: Call<Replace>) -> Result<PreparedCall<WriteReply>, Failure> {
    let ReplaceRequest { kind, uid, mut spec, if_version } = call.request.clone();
    check_declares(&call.caller, kind)?;
    check_spec_keys(kind, &spec)?;
    clean_keys(kind, &mut spec);
    // The patch must also undo the changes that were confirmed on other nodes a moment ago.
    app.reach(Some(app.hubs.read_index().await?)).await?;
    let mut patch = app.database.look(move |state| state.replacement(kind, uid, &spec)).await??;
    app.check_patch(&call.caller, kind, uid, &patch).await?;
    if kind == Kind::Repository {
        check_declares(&call.caller, kind)?;
        app.check_repository(uid, &mut patch).await?;
    }
    app.prepare(call, Action::Update { kind, uid, patch, runtime: None, if_version }, move |caller, written| {
        reply_for(caller, kind, written)
    })
    .await
}

/// Returns the reply to a change, without the secrets that the caller may not see.
pub(super) fn reply_for(caller: &Caller, kind: Kind, mut written: WriteOutcome) -> WriteReply {
    if caller.daemon().is_none() && !Viewer::new(caller).sees_secrets(kind) {
        conceal(kind, &mut written.spec);
    }
    write_reply(written)
}

/// Returns whether the guest of a system is running or paused, according to its last report.
pub(super) fn is_running(system: &View) -> bool {
    let state = system.status().and_then(|slot| serde_json::from_value(slot.data.to_value()["state"].take()).ok());
    matches!(state, Some(SystemState::Running | SystemState::Paused))
}

pub(super) async fn rename(app: Arc<App>, call: Call<Rename>) -> Result<PreparedCall<WriteReply>, Failure> {
    let RenameRequest { kind, uid, name } = call.request.clone();
    app.prepare(call, Action::Rename { kind, uid, name }, move |caller, written| reply_for(caller, kind, written)).await
}

pub(super) async fn delete(app: Arc<App>, call: Call<Delete>) -> Result<PreparedCall<DeleteReply>, Failure> {
    let DeleteRequest { kind, uid } = call.request;
    // A deletion without the scope `admin` can be undone.
    let action = match kind == Kind::System && is_writer(&call.caller) {
        true => Action::Deletion { kind, uid, volume: None, change: DeletionChange::Trash },
        false => Action::Delete { kind, uid },
    };
    app.prepare(call, action, |_caller, written| DeleteReply { index: written.index }).await
}

pub(super) async fn note(app: Arc<App>, call: Call<Note>) -> Result<DeleteReply, Failure> {
    let NoteRequest { kind, uid, text } = call.request.clone();
    let written = app.propose(&call, &Action::Note { kind, uid, text }).await?;
    Ok(DeleteReply { index: written.index })
}

pub(super) async fn assign_system(app: Arc<App>, call: Call<AssignSystem>) -> Result<WriteReply, Failure> {
    let AssignSystemRequest { uid: system, to, version, reason } = call.request.clone();
    let here = app.here();
    let known = app.database.look(move |state| {
        let here = state.find(Kind::Node, here.as_str()).map(|node| node.uid);
        (here, state.lease(system).map(|lease| lease.term))
    });
    let (from, term) = known.await?;
    let from = from.ok_or_else(|| Failure::unavailable("the cluster log does not contain this node yet"))?;
    app.propose(&call, &Action::Move { system, from, to, version, term, replica: None, is_migration: true, reason })
        .await
        .map(write_reply)
}

pub(super) async fn get(app: Arc<App>, call: Call<Get>) -> Result<GetReply, Failure> {
    let GetRequest { kind, name, uid, node, min_index, linearizable, local, uids } = call.request;
    let key = key(name, uid, node)?;
    if linearizable {
        app.reach(Some(app.hubs.read_index().await?)).await?;
    }
    app.reach(min_index).await?;
    let viewer = Viewer::new(&call.caller);
    let asked = match &key {
        Key::Name(name) | Key::OnNode(_, name) => name.clone(),
        Key::Uid(uid) => uid.to_string(),
    };
    let missing = || Failure::from(crate::tenancy::missing(kind, &asked));
    let ObjectLookup { view, index, node, moved_at_version } = match app.database.get_as(kind, key, uids).await {
        Err(failure) if failure.code == Code::NotFound && viewer.is_confined() => {
            let sees = viewer.map(
                &app.database,
                vec![(kind, asked.clone())],
                |tenant, (kind, name)| tenant.sees(kind, &name, u64::MAX),
                |_| true,
            );
            return Err(if sees.await? == [true] { failure } else { missing() });
        }
        found => found?,
    };
    let view = viewer.show_all(&app.database, vec![view]).await?.pop().flatten().ok_or_else(missing)?;
    if view.is_deleted() && !viewer.finds_deleted(kind) {
        return Err(Failure::not_found(format!("this {kind} is in the recycle bin; see: acpctl trash list")));
    }
    let view = view.within(local).ok_or_else(not_here)?;
    Ok(GetReply { object: view.to_object(boot_now()), index, node, moved_at_version })
}

/// Error for an object that only other nodes report.
fn not_here() -> Failure {
    Failure::new(Code::NotFound, "no service on this node reports such an object")
}

/// Returns the key by which the caller selects an object.
pub(super) fn key(name: Option<String>, uid: Option<Uid>, node: Option<Name>) -> Result<Key, Failure> {
    match (name, uid, node) {
        (Some(name), None, Some(node)) => Ok(Key::OnNode(node, name)),
        (Some(name), None, None) => Ok(Key::Name(name)),
        (None, Some(uid), None) => Ok(Key::Uid(uid)),
        (None, Some(_), Some(_)) => Err(Failure::invalid("uid and node cannot be used together")),
        (Some(_), Some(_), _) | (None, None, _) => {
            Err(Failure::invalid("give either the name or the uid of the object"))
        }
    }
}

/// Result of a write that has been applied here.
#[derive(Debug)]
pub(super) struct WriteOutcome {
    /// Index of the entry.
    pub(super) index: u64,
    /// ID of the object.
    pub(super) uid: Uid,
    /// Spec after the write; null after a deletion.
    pub(super) spec: Value,
    /// Power intent of a floating system after the write.
    pub(super) power: Option<Power>,
}

impl App {
    /// Proposes the action, waits until it is applied here, and returns the result.
    pub(super) async fn propose<M: Method>(&self, call: &Call<M>, action: &Action) -> Result<WriteOutcome, Failure> {
        match self.check_action(&call.caller, action).await? {
            Some(unchanged) => Ok(unchanged),
            None => self.commit(call, action).await,
        }
    }

    /// Makes the checks of an action that the log does not make. Returns the object if the action would not change it.
    pub(super) async fn check_action(&self, caller: &Caller, action: &Action) -> Result<Option<WriteOutcome>, Failure> {
        if let Some(closed) = self.following.status().closed {
            return Err(closed);
        }
        self.has_room()?;
        let (kind, _uid) = subject(action)?;
        if !matches!(action, Action::Power { .. }) {
            let kind = if matches!(action, Action::Deletion { volume: Some(_), .. }) { Kind::Volume } else { kind };
            check_declares(caller, kind)?;
        }
        keeps_nodes(action)?;
        // The framework mounts the paths that shares grant, so no daemon may add one.
        if is_writer(caller) || (caller.daemon().is_some() && kind == Kind::Share) {
            // An admin may have changed the object on another node a moment ago.
            self.reach(Some(self.hubs.read_index().await?)).await?;
            let asked = action.clone();
            self.database.look(move |state| state.check_writer(&asked)).await??;
        }
        // The log derives `floating` for a mirror, so a request to change it would count as no change.
        self.check_mirror(action).await?;
        if let Some(unchanged) = self.unchanged_by(action).await? {
            return Ok(Some(unchanged));
        }
        if let Action::Update { kind: Kind::Node, patch, .. } = action {
            keeps_maintenance(patch)?;
        }
        if let Action::Update { kind: Kind::System, uid, patch, .. } = action {
            self.keeps_boot_disk(*uid, patch).await?;
            if caller.is_direct() {
                let asked = action.clone();
                self.database.look(move |state| state.check_stack_member(&asked)).await??;
            }
        }
        self.check_writer(caller, action).await?;
        if kind == Kind::System {
            let (asked, is_job) = (action.clone(), caller.is_delegated());
            self.database
                .look(move |state| {
                    state.check_new_disks(&asked).and_then(|()| state.check_volume_users(&asked, is_job))
                })
                .await??;
        }
        self.check_shares(caller, action).await?;
        self.check_mapping(action).await?;
        self.check_project(action).await?;
        self.keeps_an_admin(caller, action).await?;
        self.check_login(caller, action).await?;
        self.check_trash(Some(caller), action).await?;
        if caller.is_direct() {
            self.check_direct(action).await?;
        }
        if kind == Kind::Network {
            let asked = action.clone();
            self.database.look(move |state| state.shares_no_subnet(&asked)).await??;
        }
        Ok(None)
    }

    /// Proposes a checked action, and waits until it is applied here.
    pub(super) async fn commit<M: Method>(&self, call: &Call<M>, action: &Action) -> Result<WriteOutcome, Failure> {
        let (_kind, uid) = subject(action)?;
        self.record_capacity(call, action).await?;
        let index = self.order_for(call, action).await?;
        let record = self.database.written(index, uid).await?;
        let (spec, power) =
            record.map(|record| (Value::clone(&record.value), record.runtime.power)).unwrap_or_default();
        Ok(WriteOutcome { index, uid, spec, power })
    }

    /// Does the same for any action. Returns the index of its entry.
    pub(super) async fn order_for<M: Method>(&self, call: &Call<M>, action: &Action) -> Result<u64, Failure> {
        self.shares.pace_entry(&call.caller).await?;
        let action = to_value(action).map_err(|error| Failure::internal(format!("cannot encode an entry: {error}")))?;
        let bytes = action.to_string().len();
        let proposal =
            Proposal { actor: self.actor(&call.caller, &call.context), request: call.context.id.clone(), action };
        let (answer, ordered) = oneshot::channel();
        let ending = || Failure::unavailable("the cluster service is stopping");
        self.proposals.send(PendingProposal { proposal, bytes, answer }).await.map_err(|_unsent| ending())?;
        let ProposalOutcome { index, refused } =
            ordered.await.map_err(|_ended| ending().changed(Change::Unknown))??;
        let applied = self.applied(index).await;
        if let Some(refusal) = refused {
            return Err(refusal);
        }
        applied.map(|()| index)
    }

    /// Checks the parts of a patch that the log cannot check.
    pub(super) async fn check_patch(
        &self,
        caller: &Caller,
        kind: Kind,
        uid: Uid,
        patch: &Value,
    ) -> Result<(), Failure> {
        check_size(patch)?;
        check_first_boot(kind, patch)?;
        check_keys(caller, kind, patch)?;
        self.check_first_start(caller, uid, patch).await?;
        check_time_zone(kind, patch)?;
        self.check_only(kind, patch).await?;
        self.check_cpu_reserve(uid, patch).await?;
        self.check_disk_growth(uid, patch).await?;
        self.check_memory_in_use(uid, patch).await?;
        check_disk_progress(caller, patch)?;
        let changes = |fields: &[&str]| fields.iter().any(|field| patch.get(field).is_some());
        let changes_hardware =
            ["machine", "cpu_model", "cpu_features"].iter().any(|field| patch["vm"].get(field).is_some());
        if changes_hardware
            || changes(&["cpus", "cpu_set", "memory_bytes", "node", "object_kind", "condition", "systems"])
        {
            // If the object does not exist, the log rejects the entry.
            let known = self.database.get(kind, Key::Uid(uid)).await.ok().and_then(|found| found.view.record);
            let mut after = known.map(|record| Value::clone(&record.value)).unwrap_or_default();
            merge(&mut after, patch);
            check_conditions(kind, &after)?;
            self.check_host(kind, &after).await?;
        }
        Ok(())
    }

    /// Returns the object if the action would not change it. Then no entry is created, and watchers get no event.
    async fn unchanged_by(&self, action: &Action) -> Result<Option<WriteOutcome>, Failure> {
        let look = async || {
            let asked = action.clone();
            self.database.look(move |state| state.unchanged_by(&asked)).await
        };
        if look().await?.is_none() {
            return Ok(None);
        }
        // This replica may not have applied another confirmed write yet.
        self.reach(Some(self.hubs.read_index().await?)).await?;
        let record = look().await?;
        Ok(record.map(|record| WriteOutcome {
            index: record.version,
            uid: record.uid,
            spec: Value::clone(&record.value),
            power: record.runtime.power,
        }))
    }

    /// Rejects a patch that removes the boot disk of a running guest, because the guest would lose its file system
    /// immediately. This is checked here because the log does not know which systems run.
    pub(super) async fn keeps_boot_disk(&self, uid: Uid, patch: &Value) -> Result<(), Failure> {
        if patch.get("disks").is_none() {
            return Ok(());
        }
        // If the system does not exist or the spec is invalid, the log rejects the entry.
        let Ok(ObjectLookup { view, .. }) = self.database.get(Kind::System, Key::Uid(uid)).await else { return Ok(()) };
        let runs = is_running(&view);
        let Some(record) = view.record.filter(|_| runs) else { return Ok(()) };
        let mut after = Value::clone(&record.value);
        merge(&mut after, patch);
        let read = |spec: &Value| SystemSpec::deserialize(&*without_notes(spec)).ok();
        let Some((old, new)) = read(&record.value).zip(read(&after)) else { return Ok(()) };
        // The log lets the pool of a volume change only at the end of a move.
        let is_kept = |(name, disk): &(&Name, &DiskSpec)| {
            !old.starts_from(name) || new.disks.0.get(*name).is_some_and(|new| new.volume == disk.volume)
        };
        match old.disks.0.iter().find(|disk| !is_kept(disk)) {
            None => Ok(()),
            Some((disk, _spec)) => Err(Failure::precondition(format!(
                "cannot detach disk {disk} from system {name}: the system runs from it; stop the system first: \
                 acpctl system stop {name}",
                name = record.name
            ))),
        }
    }

    /// Rejects a write if its entry could not be stored here. The problem is over as soon as an entry is stored.
    fn has_room(&self) -> Result<(), Failure> {
        self.store.has_room().map_err(|error| {
            let text = sentence(&error);
            self.following.problem(text.clone());
            Failure::new(Code::ResourceExhausted, text)
        })
    }

    /// Waits until the entry is applied here. An error only concerns this replica: the write is in the log.
    async fn applied(&self, index: u64) -> Result<(), Failure> {
        let late = |reason: String| {
            Failure::unavailable(format!(
                "the change is entry {index} of the log, but this replica does not have it yet: {reason}"
            ))
            .changed(Change::Unknown)
        };
        let troubled = async {
            sleep(TROUBLE_MIN).await;
            self.following.troubled().await
        };
        tokio::select! {
            biased;
            reached = self.database.reach(index) => reached.map_err(|failure| late(failure.message)),
            problem = troubled => Err(late(problem)),
            () = sleep(APPLY_MAX) => Err(late(format!("it did not arrive within {APPLY_MAX:?}"))),
        }
    }
}

pub(super) fn write_reply(WriteOutcome { index, uid, spec, .. }: WriteOutcome) -> WriteReply {
    WriteReply { uid, index, spec }
}

/// Rejects a value that does not fit into an entry.
pub(super) fn check_size(value: &Value) -> Result<(), Failure> {
    let bytes = serde_json::to_vec(value).map_or(usize::MAX, |bytes| bytes.len());
    let most = ENTRY_BYTES_MAX - ENTRY_FRAME_BYTES;
    if bytes > most {
        return Err(Failure::invalid(format!("a spec of {bytes} bytes is too large; the limit is {most} bytes")));
    }
    Ok(())
}

/// Returns the object of an action.
fn subject(action: &Action) -> Result<(Kind, Uid), Failure> {
    Ok(match action {
        Action::Create { kind, uid, .. }
        | Action::Update { kind, uid, .. }
        | Action::Rename { kind, uid, .. }
        | Action::Delete { kind, uid, .. }
        | Action::Deletion { kind, uid, .. }
        | Action::Note { kind, uid, .. } => (*kind, *uid),
        Action::Move { system, .. } | Action::Power { system, .. } => (Kind::System, *system),
        _ => return Err(Failure::internal("this method accepts changes of declared objects only")),
    })
}
