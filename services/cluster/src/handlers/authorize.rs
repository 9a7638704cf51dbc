//! The handler `Authorize`: checks a call that another daemon has received, and prepares what its key or its project needs first.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Name, Uid};
use acp_core_cdb::{GUEST_NOTE, Key, Record, Refusal, Spec, State};
use acp_io_daemon::{Call, wall_now};
use acp_wire_api::{
    MethodDescription, Scope, Target,
    cluster::{Authorize, AuthorizeReply},
    hypervisor::{TakeSnapshot, TakeSnapshotRequest},
    principal::{KeyMode, Rights},
};
use acp_wire_model::{Kind, deletion::KEEP_DEFAULT_MS, entry::Action, project::DEFAULT};
use serde_json::Value;

use super::App;
use crate::tenancy::{
    Tenant,
    calls::{Request, Reversible, UNDO_SNAPSHOT},
};

/// Time for which one snapshot covers the changes of an undoable key, in milliseconds.
const SNAPSHOT_PERIOD_MS: u64 = 3_600_000;

/// Time limit for that snapshot.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(25);

/// An allowed call.
#[derive(Debug)]
struct Permit {
    project: String,
    owner: Option<Record>,
    reversible: Reversible,
}

impl App {
    /// Decides with the present state. A missing object may be too new for this replica, so that is asked again.
    pub(super) async fn as_tenant<T: Send + 'static>(
        &self,
        rights: &Rights,
        actor: &str,
        decide: impl Fn(Tenant<'_>) -> Result<T, Refusal> + Clone + Send + 'static,
    ) -> Result<T, Failure> {
        let look = async || {
            let (rights, actor, decide) = (rights.clone(), actor.to_owned(), decide.clone());
            self.database.look(move |state| decide(Tenant { state, rights: &rights, actor: &actor })).await
        };
        match look().await? {
            Err(refusal) if refusal.code == Code::NotFound => match self.hubs.read_index().await {
                Ok(index) => self.reach(Some(index)).await.and(Ok(look().await??)),
                Err(_no_quorum) => Err(refusal.into()),
            },
            result => Ok(result?),
        }
    }
}

pub(super) async fn authorize(app: Arc<App>, call: Call<Authorize>) -> Result<AuthorizeReply, Failure> {
    let (request, actor) = (&call.request, call.context.by.as_str());
    let rights =
        request.principal.rights.as_ref().ok_or_else(|| Failure::invalid("principal: an admin needs no check"))?;
    if let Some(system) = request.instance.clone() {
        let look = move |tenant: Tenant<'_>| {
            Ok((tenant.guest_scope(&system)?, tenant.state.find(Kind::System, &system).cloned()))
        };
        let (scope, system) = app.as_tenant(rights, actor, look).await?;
        if let Some(system) =
            system.filter(|_| scope == Scope::Exec && rights.mode == Some(KeyMode::Undoable) && !request.only_check)
        {
            app.snapshot_for_undo(&call, &system).await?;
        }
        return Ok(AuthorizeReply { scope: Some(scope), jobs: Vec::new() });
    }
    let method = description(&request.method)?;
    if let Some(jobs) = request.parameters.as_array().cloned() {
        return app.as_tenant(rights, actor, move |tenant| Ok(permitted_jobs(tenant, &method, &jobs))).await;
    }
    let parameters = Arc::new(request.parameters.clone());
    let look = move |tenant: Tenant<'_>| {
        let request = Request { method: &method, parameters: &parameters };
        let place = tenant.check_call(request)?;
        let reversible = request.reversible(place.as_ref());
        let (project, owner) = place.map_or((DEFAULT.to_owned(), None), |place| (place.project, place.owner.cloned()));
        let is_deletion = ["Delete", "DeleteSystem", "DeleteVolume"].contains(&method.short_name());
        let volume = format!("{}/{}", request.text("pool"), request.text("volume"));
        let is_lost = is_deletion
            && (parameters["purge"] == true || !has_room_in_bin(tenant.state, &project, owner.as_ref(), &volume));
        Ok(Permit { reversible: if is_lost { Reversible::No } else { reversible }, project, owner })
    };
    let permit = app.as_tenant(rights, actor, look).await?;
    let asked = Request { method: &method, parameters: &request.parameters };
    let is_change = method.is_change() && !request.only_check;
    match (rights.mode, permit.reversible, &permit.owner) {
        (Some(KeyMode::Propose), ..) if is_change => return Err(app.propose_call(&call, asked).await),
        (Some(KeyMode::Propose), ..)
            if method.access.scope > Scope::Read && !method.is_change() && method.short_name() != "Plan" =>
        {
            return Err(Failure::new(
                Code::PermissionDenied,
                format!("{actor} can only read specs and propose changes"),
            ));
        }
        // The procedure of a job was allowed as a whole.
        (Some(KeyMode::Undoable), Reversible::No, _) if !request.principal.is_delegated => {
            let text = format!("this cannot be undone, and {actor} makes only changes that can: use another key");
            return Err(Failure::new(Code::PermissionDenied, text));
        }
        (Some(KeyMode::Undoable), Reversible::BySnapshot, Some(system)) if !request.only_check => {
            app.snapshot_for_undo(&call, system).await?
        }
        _ => {}
    }
    app.reserve(&call, asked, permit.project).await.map(|()| AuthorizeReply::default())
}

fn description(name: &str) -> Result<MethodDescription, Failure> {
    static ALL: std::sync::LazyLock<BTreeMap<&str, MethodDescription>> = std::sync::LazyLock::new(|| {
        acp_wire_api::all()
            .into_iter()
            .flat_map(|interface| interface.methods)
            .map(|method| (method.name, method))
            .collect()
    });
    ALL.get(name)
        .copied()
        .ok_or_else(|| Failure::new(Code::PermissionDenied, format!("the cluster service does not know {name}")))
}

/// Returns the jobs on which the caller can use a method.
fn permitted_jobs(tenant: Tenant<'_>, method: &MethodDescription, jobs: &[Value]) -> AuthorizeReply {
    let scope = method.access.scope;
    let may_change = |job: &Value| {
        let object = job["object_kind"].as_str().and_then(|kind| kind.parse().ok()).zip(job["object_name"].as_str());
        // Procedures can be cancelled only with the scope write.
        let scope = if job["actor"].is_string() { Scope::Write } else { scope };
        let is_own = job["actor"]
            .as_str()
            .and_then(acp_core_cdb::caller_of)
            .is_some_and(|one| Some(one) == acp_core_cdb::caller_of(tenant.actor));
        is_own
            || (tenant.rights.mode != Some(KeyMode::Propose)
                && object.is_some_and(|(kind, name)| tenant.require(scope, kind, name).is_ok()))
    };
    let is_about_one = matches!(method.target, Target::Object { .. });
    let permitted =
        jobs.iter().filter(|job| tenant.sees_job(job) && (scope == Scope::Read || !is_about_one || may_change(job)));
    AuthorizeReply { jobs: permitted.filter_map(|job| job["id"].as_str()?.parse().ok()).collect(), scope: None }
}

/// Whether the recycle bin would keep a deleted object. It holds the disk quota of a project once more.
fn has_room_in_bin(state: &State, project: &str, owner: Option<&Record>, volume: &str) -> bool {
    let bytes: u64 = match owner.map(|owner| &owner.spec) {
        Some(Spec::System(system)) => {
            system.disks.0.values().filter_map(|disk| disk.size_bytes).map(|size| size.0).sum()
        }
        Some(_without_data) => return true,
        None => state.reserved_bytes(project, volume),
    };
    let quota = state.project(project).and_then(|spec| spec.disk_bytes);
    state.trash_keep_ms() > 0
        && quota.is_none_or(|quota| state.usage(project).deleted_bytes.saturating_add(bytes) <= quota.0)
}

impl App {
    /// Gives a system a snapshot, unless it has one for this key and this hour, and records that the key may change its data.
    async fn snapshot_for_undo(&self, call: &Call<Authorize>, system: &Record) -> Result<(), Failure> {
        let Spec::System(spec) = &system.spec else { return Ok(()) };
        if let Some((share, _mount)) = spec.shares.0.iter().find(|(_name, mount)| !mount.read_only) {
            let text = format!(
                "this cannot be undone: {} writes to the share {share}, which has no snapshots; use another key",
                system.name
            );
            return Err(Failure::new(Code::PermissionDenied, text));
        } else if !spec.has_volumes() {
            return Ok(());
        }
        let key = call.request.principal.uid.unwrap_or(Uid::from_u128(0)).tail(6);
        let snapshot: Name =
            format!("{UNDO_SNAPSHOT}{key}-{}", wall_now().0 / SNAPSHOT_PERIOD_MS).parse().expect("it is a name");
        if self.database.get(Kind::Snapshot, Key::Name(format!("{}/{snapshot}", system.name))).await.is_err() {
            let keep_ms =
                Some(self.database.look(State::trash_keep_ms).await?).filter(|ms| *ms > 0).or(Some(KEEP_DEFAULT_MS));
            let request =
                TakeSnapshotRequest { name: system.name.clone(), snapshot: snapshot.clone(), keep_ms, memory: false };
            let node = Some(&spec.node).filter(|node| **node != self.here());
            match self
                .maintainer
                .client
                .on(node)
                .service("hypervisor")
                .deadline(SNAPSHOT_LIMIT)
                .call::<TakeSnapshot>(request)
                .await
            {
                Err(failure) if failure.code != Code::AlreadyExists => {
                    return Err(failure.context(format!("an undoable key needs a snapshot of {} first", system.name)));
                }
                Ok(_) | Err(_) => {}
            }
        }
        // Only the node of a system can write notes about it.
        let note = Action::Note { kind: Kind::System, uid: system.uid, text: format!("{GUEST_NOTE}{snapshot}") };
        match self.order_for(call, &note).await {
            Err(failure) if failure.code == Code::PermissionDenied && spec.node != self.here() => Ok(()),
            written => written.map(drop),
        }
    }

    /// Checks the disk quota for a call that needs space, and reserves that of a volume in the log.
    async fn reserve(&self, call: &Call<Authorize>, asked: Request<'_>, project: String) -> Result<(), Failure> {
        let own = project.clone();
        if !self.database.look(move |state| state.project(&own).is_some_and(|spec| spec.disk_bytes.is_some())).await? {
            return Ok(());
        }
        let given = ["size_bytes", "file_bytes"].into_iter().find_map(|field| asked.parameters[field].as_u64());
        let name = |pool: &str, volume: &str| {
            format!("{}/{}", asked.parameters[pool].as_str().unwrap_or(DEFAULT), asked.text(volume))
        };
        let size = async |kind, name: String| {
            let view = self.database.get(kind, Key::Name(name)).await.ok()?.view;
            let declared = view.record.as_ref().and_then(|image| image.value["virtual_size_bytes"].as_u64());
            declared.or_else(|| view.status()?.data.to_value()["size_bytes"].as_u64())
        };
        let (volume, bytes) = match asked.method.short_name() {
            // The spec of a system counts these.
            "WriteVolume" if !asked.text("system").is_empty() => (None, given),
            "CreateVolume" | "WriteVolume" | "ExpandVolume" => {
                let frozen =
                    format!("{}/{}", asked.text("pool"), asked.text("snapshot").split('@').next().unwrap_or_default());
                let source =
                    size(Kind::Image, asked.text("image").to_owned()).await.or(size(Kind::Volume, frozen).await);
                (Some(name("pool", "volume")), given.max(source))
            }
            "UploadPart" if asked.parameters["offset"].as_u64() > Some(0) => return Ok(()),
            "UploadPart" if asked.parameters["is_volume"] == true => (Some(name("pool", "name")), given),
            "CloneVolume" => (Some(name("pool", "target")), size(Kind::Volume, name("pool", "volume")).await),
            "CopyVolume" => (Some(name("target_pool", "target")), size(Kind::Volume, name("pool", "volume")).await),
            "ImportImage" | "UploadImage" | "UploadPart" | "TakeSnapshot" => (None, given),
            _ => return Ok(()),
        };
        let (own, key, bytes) = (project.clone(), volume.clone(), bytes.unwrap_or(1));
        let check = move |state: &State| {
            let known = state
                .reservations(&own)
                .find(|(name, _one)| Some(*name) == key.as_ref())
                .map_or(0, |(_name, one)| one.bytes);
            state.check_space(&own, bytes.saturating_sub(known))
        };
        self.database.look(check).await??;
        let Some(volume) = volume.filter(|_| !call.request.only_check) else { return Ok(()) };
        let project = project.parse().map_err(|error| Failure::internal(format!("project {project}: {error}")))?;
        self.order_for(
            call,
            &Action::Reserve { project, volumes: BTreeMap::from([(volume, bytes)]), is_measured: false },
        )
        .await
        .map(drop)
    }
}
