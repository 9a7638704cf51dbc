//! Creates and starts a system. One whose guest has started is kept, with its log.

use acp_base::{Code, Failure, Name, Uid};
use acp_client::Connection;
use acp_core_storage::{Reference, image_pool};
use acp_io_daemon::new_uid;
use acp_wire_api::{
    Empty,
    cluster::{Create, CreateRequest, PlanAction, PlanStep, Protect, ProtectionRequest},
    orchestrator::LaunchSystemRequest,
    plan::Plan,
    storage::{DeleteImage, ImageRequest, ImportImage, ImportImageRequest, ReadCatalogue},
};
use acp_wire_model::{
    Kind, Object,
    project::{qualify, short},
    system::{ExitReason, SystemState},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Procedure;
use crate::{
    calls::{STORAGE, StepCalls, System, optional, result_of},
    steps::Step,
};

/// Similarity from which a name is suggested for an unknown one, between 0 and 1.
const LIKENESS_MIN: f64 = 0.85;

/// Output of a job whose new system could not be started.
const NOT_STARTED: &str = "not_started";

/// Path of the image in the spec of a system.
const IMAGE: &str = "/disks/root/image";

pub(crate) async fn prepare(acp: Connection, request: LaunchSystemRequest) -> Result<Procedure, Failure> {
    let names = request.names()?;
    let LaunchSystemRequest { name, mut spec, defaults, no_start, delete_on_failure, protect, timeout_ms, .. } =
        request;
    if names.len() > 1 && delete_on_failure {
        return Err(Failure::invalid("count: several systems are always kept after a failure"));
    }
    let fetch = find_image(&acp, &name, &mut spec).await?;
    let unchecked = |fetch: &Fetch| fetch.plan().without_checking("the spec, which depends on the image");
    let mut plan = fetch.as_ref().map(unchecked).unwrap_or_default();
    let (mut steps, mut objects) = (Vec::from_iter(fetch.clone().map(Step::FetchImage)), Vec::new());
    for name in &names {
        let (summary, is_kept) = (format!("system {name} is created"), !delete_on_failure);
        let new = NewSystem { defaults, is_kept, summary, ..NewSystem::new(new_uid(), name.clone(), spec.clone()) };
        if fetch.is_some() || !objects.is_empty() {
            check_free(&acp, Kind::System, name).await?;
            plan.effects.push(format!("system {name} is created"));
        } else {
            plan = new.plan(&acp).await?;
        }
        plan.effects.extend((!no_start).then(|| format!("system {name} is started")));
        let system = new.uid;
        let start = FirstStart { system, is_placed: new.spec["node"].is_null(), is_kept, timeout_ms };
        objects.push(system);
        steps.push(Step::CreateSystem(new));
        steps.extend(
            (!no_start)
                .then_some(Step::StartNewSystem(start))
                .into_iter()
                .chain(protect.then_some(Step::Protect(system))),
        );
    }
    if names.len() > 1 {
        check_equal(&acp, &names, &spec, fetch.is_some()).await?;
        let state = if no_start { "created" } else { "running" };
        steps.push(Step::Summarize(format!("systems {} to {} are {state}", names[0], names[names.len() - 1])));
    }
    if !no_start {
        plan = plan.without_checking("whether its guest starts");
    }
    let object = (Kind::System, names[0].to_string());
    Ok(Procedure { verb: "system-launch", object, objects, steps, undone: None, plan })
}

/// Checks that all systems can have the same spec, which is impossible with a port or a static address, and fit into the quota.
async fn check_equal(acp: &Connection, names: &[Name], spec: &Value, lacks_image: bool) -> Result<(), Failure> {
    let step = |name: &Name| PlanStep {
        spec: Some(spec.clone()),
        ..PlanStep::new(PlanAction::Create, Kind::System, name.clone())
    };
    if lacks_image { Ok(()) } else { acp.objects().plan(names.iter().map(step).collect()).await.map(drop) }
}

/// Replaces a reference in a spec by the name of its image. Returns the step that fetches an image which is missing.
async fn find_image(acp: &Connection, system: &Name, spec: &mut Value) -> Result<Option<Fetch>, Failure> {
    let Some(text) = spec.pointer(IMAGE).and_then(Value::as_str).map(str::to_owned) else { return Ok(None) };
    let (pool, is_reference) = (image_pool(spec), Reference::is_one(&text));
    let project = acp.objects().project_of(system.as_str()).await?;
    let images = acp.objects().list_for(Kind::Image, &project).await?;
    let (own, is_id) = (qualify(&text, &project.name), text.parse::<Uid>().is_ok());
    // The cluster completes a short name, and explains why it refuses that of another project.
    if is_id || (!is_reference && images.iter().any(|image| image.name == text || image.name == own)) {
        return Ok(None);
    }
    if is_reference {
        let reference = Reference::parse(&text)?;
        // Programs of such images expect a network.
        if spec.get("nics").is_none() && spec["container"]["network_of"].is_null() {
            spec["nics"] = json!({ "default": {} });
        }
        let Some(found) = reference.find(&images, pool.as_ref()) else {
            return Fetch::new(&reference, pool, &project.name, &images).map(Some);
        };
        spec["disks"]["root"]["image"] = json!(found.name);
        return Ok(None);
    }
    let catalogue = acp.call::<ReadCatalogue>(STORAGE, Empty {}).await?.images;
    if let Some(known) = catalogue.iter().find(|known| known.name.as_str() == short(&text, &project.name)) {
        return Ok(Some(Fetch { url: None, name: project.qualify(known.name.as_str())?, pool }));
    } else if project.is_full(&text) && !project.has(&text) {
        return Ok(None);
    }
    // A bare word is never sent to a registry: a typing error could fetch the image of a stranger.
    let names = images.iter().map(|image| image.name.as_str()).chain(catalogue.iter().map(|known| known.name.as_str()));
    let likeness = |name: &str| strsim::jaro_winkler(name, &text);
    let nearest = names
        .filter(|name| likeness(name) >= LIKENESS_MIN)
        .max_by(|one, other| likeness(one).total_cmp(&likeness(other)));
    let guess = nearest.map(|name| format!(" (the nearest name is {name})")).unwrap_or_default();
    let guess = match project.name.as_str() {
        acp_wire_model::project::DEFAULT => guess,
        own => format!(" in project {own}{guess}; an admin can add one to the --uses of the project"),
    };
    Err(Failure::not_found(format!(
        "there is no image {text}{guess}; for a container from a registry, write {text}:latest; to list images: acpctl image search"
    )))
}

/// Protects a new system against deletion.
pub(crate) async fn protect(calls: &StepCalls<'_>, system: Uid) -> Result<(), Failure> {
    let request = ProtectionRequest { kind: Kind::System, name: system.to_string(), node: None };
    calls.acp.service("cluster")?.of_controller().call::<Protect>(request).await.map(drop)
}

/// Fails if the name is already used.
pub(super) async fn check_free(acp: &Connection, kind: Kind, name: &Name) -> Result<(), Failure> {
    match optional(acp.objects().get(kind, name.as_str()).await)? {
        Some(_found) => Err(Failure::new(
            Code::AlreadyExists,
            format!("there is already {} {name}: choose another name", kind.one()),
        )),
        None => Ok(()),
    }
}

/// Fetches an image of the catalogue, or the current version of one in a registry. Its output `image` is an older image if that has the same
/// content. The image stays after a failure.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Fetch {
    /// URL in a registry; absent: the name is in the catalogue.
    url: Option<String>,
    name: Name,
    pool: Option<Name>,
}

impl Fetch {
    pub(super) fn new(
        reference: &Reference,
        pool: Option<Name>,
        project: &str,
        images: &[Object],
    ) -> Result<Self, Failure> {
        let name = reference.free_name(project, |name| images.iter().any(|image| image.name == name))?;
        Ok(Self::named(reference, name, pool))
    }

    pub(super) fn named(reference: &Reference, name: Name, pool: Option<Name>) -> Self {
        Self { url: Some(reference.url().to_owned()), name, pool }
    }

    /// Returns the image that the step with this name has fetched, or has found to be the same.
    pub(super) fn result(calls: &StepCalls<'_>, name: &str) -> Option<String> {
        calls.run.output(&format!("image {name}")).as_str().map(str::to_owned)
    }

    pub(super) fn plan(&self) -> Plan {
        Plan::effect(format!("{} is fetched", self.source())).without_checking("whether the server has the image")
    }

    fn source(&self) -> &str {
        self.url.as_deref().map_or(self.name.as_str(), |url| url.trim_start_matches("docker://"))
    }

    /// Runs the import. If another caller is importing the same image of the catalogue, waits for that.
    async fn import(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (acp, Self { url, name, pool }) = (&calls.acp, self.clone());
        let request =
            ImportImageRequest { name, pool, url, volume: None, source: None, checksum: None, allow_local: false };
        let id = match calls.start_child_for::<ImportImage>(acp, STORAGE, self.name.as_str(), request).await {
            Err(failure) if self.url.is_none() && matches!(failure.code, Code::Conflict | Code::AlreadyExists) => {
                let jobs = acp.call::<acp_wire_api::jobs::List>(STORAGE, Empty {}).await?.jobs;
                let is_it =
                    |job: &&acp_wire_model::job::Job| job.object_name == self.name.as_str() && !job.state.is_final();
                let Some(job) = jobs.iter().find(is_it) else {
                    return optional(acp.objects().get_consistent(Kind::Image, self.name.as_str()).await)?
                        .map(drop)
                        .ok_or(failure);
                };
                job.id
            }
            started => started?,
        };
        result_of(&calls.follow(acp, STORAGE, id).await?)
    }

    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        self.import(calls).await.map_err(|failure| failure.context(format!("cannot fetch {}", self.source())))?;
        let Some(url) = &self.url else {
            calls.run.set_output("image", &self.name);
            return Ok(());
        };
        let (acp, reference) = (&calls.acp, Reference::parse(url)?);
        let new = optional(acp.objects().get_consistent(Kind::Image, self.name.as_str()).await)?;
        let images = acp.objects().list_for(Kind::Image, &acp.objects().project_of(self.name.as_str()).await?).await?;
        let Some(new) = new else {
            // An earlier attempt has deleted the duplicate, after it had recorded the older image.
            return if Self::result(calls, self.name.as_str()).is_some() {
                Ok(())
            } else {
                Err(Failure::not_found("the new image was deleted"))
            };
        };
        let old = reference.find_same(&images, &new, self.pool.as_ref());
        for key in ["image".to_owned(), format!("image {}", self.name)] {
            calls.run.set_output(&key, old.map_or(&new.name, |old| &old.name));
        }
        if old.is_some() {
            calls.run.store_outputs()?;
            acp.call::<DeleteImage>(STORAGE, ImageRequest { name: self.name.clone() }).await?;
        }
        Ok(())
    }

    pub(crate) async fn cancel(calls: &StepCalls<'_>) -> Result<(), Failure> {
        let Some(child) = calls.child(&calls.acp, STORAGE).await? else { return Ok(()) };
        calls.cancel(&calls.acp, &child).await
    }
}

/// Creates a system, with the image or the spec from an earlier step.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NewSystem {
    pub(super) uid: Uid,
    pub(super) name: Name,
    pub(super) spec: Value,
    /// Whether the system stays after a failure.
    pub(crate) is_kept: bool,
    pub(super) summary: String,
    /// See [`CreateRequest`].
    pub(super) defaults: bool,
    pub(super) reassign: bool,
}

impl NewSystem {
    /// Returns the step for a system with exactly this spec, which stays after a failure.
    pub(super) const fn new(uid: Uid, name: Name, spec: Value) -> Self {
        Self { uid, name, spec, is_kept: true, summary: String::new(), defaults: false, reassign: false }
    }

    fn request(&self) -> CreateRequest {
        let request = CreateRequest::new(Kind::System, self.name.clone(), Some(self.uid), self.spec.clone());
        CreateRequest { defaults: self.defaults, reassign: self.reassign, ..request }
    }

    pub(super) async fn plan(&self, acp: &Connection) -> Result<Plan, Failure> {
        acp.service("cluster")?.of_controller().plan::<Create>(self.request()).await
    }

    pub(crate) async fn create(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (mut request, fetched) = (self.request(), calls.run.output("image"));
        if let Some(image) = request.spec.pointer_mut(IMAGE).filter(|_| fetched.is_string()) {
            *image = fetched;
        }
        request.spec = Some(calls.run.output("spec")).filter(Value::is_object).unwrap_or(request.spec);
        let version = match calls.acp.service("cluster")?.of_controller().call::<Create>(request).await {
            Ok(written) => written.index,
            // An earlier attempt may have created it.
            Err(failure) => System::find(&calls.acp, &self.uid).await?.ok_or(failure)?.object.version,
        };
        calls.run.set_output("system", self.uid);
        calls.summarize(self.summary.clone());
        calls.applied(self.uid, version).await?;
        if self.spec["copies"] == 2 {
            calls.run.wait(calls.acp.wait_for_copies(self.name.as_str(), true, |_progress| {})).await?;
        }
        if calls.run.output("created_ms").is_null() {
            calls.run.set_output("created_ms", calls.system(self.uid).await?.status.map(|status| status.since_ms));
        }
        Ok(())
    }

    /// Deletes the system, unless somebody has started it.
    pub(crate) async fn delete(&self, calls: &StepCalls<'_>) -> Result<bool, Failure> {
        let Some(system) = System::find(&calls.acp, &self.uid).await? else { return Ok(true) };
        if calls.is_marked(NOT_STARTED) {
            return calls.delete_system(&system, true).await.map(|()| true);
        }
        let (created_ms, since_ms) =
            (calls.run.output("created_ms").as_u64(), system.status.as_ref().map(|status| status.since_ms));
        if system.is_on() || (created_ms.is_some() && created_ms != since_ms) {
            calls.run.push_output("notes", format!("system {} is kept, because it may have run", system.name));
            return Ok(false);
        }
        calls.delete_system(&system, false).await.map(|()| true)
    }
}

/// Starts a new system, and waits until a container works.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FirstStart {
    system: Uid,
    /// Whether the cluster has chosen its node.
    is_placed: bool,
    /// Whether the system stays if it cannot be started.
    is_kept: bool,
    timeout_ms: Option<u64>,
}

impl FirstStart {
    pub(super) const fn of(system: Uid) -> Self {
        Self { system, is_placed: false, is_kept: true, timeout_ms: None }
    }
    async fn start(&self, calls: &StepCalls<'_>, name: &Name) -> Result<(), Failure> {
        let Err(failure) = calls.start(self.system).await else { return Ok(()) };
        let System { status, spec, .. } = calls.system(self.system).await?;
        // The output of a container says why its program cannot run.
        let has_run = status.is_some_and(|status| match status.exit {
            None | Some(ExitReason::StartFailed) => matches!(status.state, SystemState::Running | SystemState::Paused),
            Some(_exit) => spec.is_container() || status.state != SystemState::Failed,
        });
        if self.is_kept || has_run {
            return Err(failure.context(format!("system {name} is created, but not started")));
        }
        if failure.retry == acp_base::Retry::Never || failure.code == Code::ResourceExhausted {
            calls.mark(NOT_STARTED)?;
        }
        Err(failure.context(format!("cannot start {name}")))
    }

    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let System { name, spec, status, .. } = calls.system(self.system).await?;
        // An earlier attempt may have run the program of a container to its end.
        if !status.is_some_and(|status| acp_core_system::dependency::is_completed(&status)) {
            self.start(calls, &name).await?;
        }
        let state = match spec.is_container() {
            true => calls.wait_until_ready(self.system, self.timeout_ms).await,
            false => Ok("is running"),
        };
        let state = state.map_err(|failure| failure.context(format!("system {name} is created")))?;
        let node = if self.is_placed { format!(" on {}", spec.node) } else { String::new() };
        calls.summarize(format!("system {name} {state}{node}"));
        Ok(())
    }
}
