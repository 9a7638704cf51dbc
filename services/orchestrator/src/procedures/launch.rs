//! Creates and starts a system. One that does not start is kept, with its log.

use acp_base::{Code, Failure, Name, Uid};
use acp_client::Connection;
use acp_core_storage::{Reference, image_pool};
use acp_io_daemon::new_uid;
use acp_wire_api::{
    cluster::{Create, CreateRequest},
    orchestrator::LaunchSystemRequest,
    plan::Plan,
    storage::{DeleteImage, ImageRequest, ImportImage, ImportImageRequest},
};
use acp_wire_model::{Kind, Object};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Procedure;
use crate::{
    calls::{STORAGE, StepCalls, System, optional, result_of},
    steps::Step,
};

/// Path of the image in the spec of a system.
const IMAGE: &str = "/disks/root/image";

pub(crate) async fn prepare(acp: Connection, request: LaunchSystemRequest) -> Result<Procedure, Failure> {
    let LaunchSystemRequest { name, mut spec, timeout_ms } = request;
    let mut fetch = None;
    if let Some(text) = spec.pointer(IMAGE).and_then(Value::as_str).filter(|text| Reference::is_one(text)) {
        let (reference, pool) = (Reference::parse(text)?, image_pool(&spec));
        let images = acp.objects().list(Kind::Image, Vec::new()).await?;
        match reference.find(&images, pool.as_ref()) {
            Some(found) => spec["disks"]["root"]["image"] = json!(found.name),
            None => fetch = Some(Fetch::new(&reference, pool, &images)?),
        }
        // Programs of such images expect a network.
        if spec.get("nics").is_none() {
            spec["nics"] = json!({ "default": {} });
        }
    }
    let new = NewSystem { uid: new_uid(), name: name.clone(), spec, is_kept: true, summary: String::new() };
    let mut plan = match &fetch {
        Some(fetch) => {
            check_free(&acp, Kind::System, &name).await?;
            let mut plan = fetch.plan().without_checking("the spec, which depends on the image");
            plan.effects.push(format!("system {name} is created"));
            plan
        }
        None => new.plan(&acp).await?,
    };
    plan.effects.push(format!("system {name} is started"));
    let start = FirstStart { system: new.uid, is_placed: new.spec["node"].is_null(), timeout_ms };
    Ok(Procedure {
        verb: "system-launch",
        object: (Kind::System, name.to_string()),
        objects: vec![new.uid],
        steps: fetch
            .map(Step::FetchImage)
            .into_iter()
            .chain([Step::CreateSystem(new), Step::StartNewSystem(start)])
            .collect(),
        undone: None,
        plan: plan.without_checking("whether its guest starts"),
    })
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

/// Fetches the current version of an image from a registry. Its output `image` is an older image if that has the same
/// content. The image stays after a failure.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Fetch {
    url: String,
    name: Name,
    pool: Option<Name>,
}

impl Fetch {
    pub(super) fn new(reference: &Reference, pool: Option<Name>, images: &[Object]) -> Result<Self, Failure> {
        let name = reference.free_name(|name| images.iter().any(|image| image.name == name))?;
        Ok(Self { url: reference.url().to_owned(), name, pool })
    }

    pub(super) fn plan(&self) -> Plan {
        let effect = format!("{} is fetched", self.url.trim_start_matches("docker://"));
        Plan::effect(effect).without_checking("whether the registry has the image")
    }

    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (acp, reference) = (&calls.acp, Reference::parse(&self.url)?);
        let (name, pool, url) = (self.name.clone(), self.pool.clone(), Some(self.url.clone()));
        let request =
            ImportImageRequest { name, pool, url, volume: None, source: None, checksum: None, allow_local: false };
        let fetched = async {
            let id = calls.start_child::<ImportImage>(acp, STORAGE, request).await?;
            result_of(&calls.follow(acp, STORAGE, id).await?)
        };
        fetched.await.map_err(|failure| failure.context(format!("cannot fetch {reference}")))?;
        let new = optional(acp.objects().get_consistent(Kind::Image, self.name.as_str()).await)?;
        let images = acp.objects().list(Kind::Image, Vec::new()).await?;
        let Some(new) = new else {
            // An earlier attempt has deleted the duplicate, after it had recorded the older image.
            return if calls.run.output("image").is_string() {
                Ok(())
            } else {
                Err(Failure::not_found("the new image was deleted"))
            };
        };
        let old = reference.find_same(&images, &new, self.pool.as_ref());
        calls.run.set_output("image", old.map_or(&new.name, |old| &old.name));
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
}

impl NewSystem {
    fn request(&self) -> CreateRequest {
        CreateRequest { kind: Kind::System, name: self.name.clone(), uid: Some(self.uid), spec: self.spec.clone() }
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
        if calls.run.output("created_ms").is_null() {
            calls.run.set_output("created_ms", calls.system(self.uid).await?.status.map(|status| status.since_ms));
        }
        Ok(())
    }

    /// Deletes the system, unless somebody has started it.
    pub(crate) async fn delete(&self, calls: &StepCalls<'_>) -> Result<bool, Failure> {
        let Some(system) = System::find(&calls.acp, &self.uid).await? else { return Ok(true) };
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
    timeout_ms: Option<u64>,
}

impl FirstStart {
    pub(super) const fn of(system: Uid) -> Self {
        Self { system, is_placed: false, timeout_ms: None }
    }
    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let System { name, spec, status, .. } = calls.system(self.system).await?;
        // An earlier attempt may have run the program of a container to its end.
        if !status.is_some_and(|status| acp_core_system::dependency::is_completed(&status)) {
            calls
                .start(self.system)
                .await
                .map_err(|failure| failure.context(format!("system {name} is created, but not started")))?;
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
