//! Checks a compose project, and makes its stack match it.
//!
//! **Invariant**: nothing changes before all images exist. After a later failure, the same call continues.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{Code, Failure, Name, Retry, Uid};
use acp_client::Connection;
use acp_core_compose::{Cluster, NewImage, Translation, project_files, stack_name, translate};
use acp_io_daemon::new_uid;
use acp_wire_api::{
    cluster::{ObjectPlan, PlanAction, PlanStep},
    orchestrator::{
        BuildImageRequest, UpStack,
        stack::{CheckStackRequest, CheckedKey, KeyVerdict, StackNeeds, StackReport, UpStackRequest},
    },
    plan::Plan,
};
use acp_wire_model::{Kind, Object, container::UNFILLED, notes::NOTES, stack::StackSpec};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Containers, StackStep, down::Removal};
use crate::{
    calls::{StepCalls, optional},
    compose,
    procedures::{Procedure, build, launch::Fetch},
    steps::Step,
    uploads::Uploads,
    versions::{Silence, find_outdated_node},
};

/// Time for the nodes to apply an object.
const APPLY_LIMIT: Duration = Duration::from_secs(3600);

/// Maximum size of the spec of a stack, which must fit into one entry of the log.
const SPEC_BYTES_MAX: usize = 240 << 10;

/// An object that a job creates or replaces.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Declaration {
    pub(crate) kind: Kind,
    pub(crate) name: Name,
    pub(crate) uid: Uid,
    pub(crate) spec: Value,
}

/// A project that was checked.
#[derive(Default)]
struct CheckedProject {
    translation: Translation,
    /// The objects of the cluster.
    objects: Vec<Object>,
    /// Plans of the objects that change.
    plans: Vec<ObjectPlan>,
}

impl CheckedProject {
    fn find(&self, kind: Kind, name: &Name) -> Option<&Object> {
        self.objects.iter().find(|object| object.kind == kind && object.name == name.as_str())
    }

    fn removal(&self, stack: &Name) -> Removal {
        let removed = self.translation.removed.iter().filter_map(|name| self.find(Kind::System, name));
        Removal::of(stack, removed, &self.translation.stack)
    }

    /// Returns the changes for a plan of the cluster.
    fn plan_steps(&self, stack: &Name) -> Vec<PlanStep> {
        let Translation { images, image_pool, assumed, objects, .. } = &self.translation;
        let pool = image_pool.as_ref().map_or("default", Name::as_str);
        let image = json!({ "pool": pool, "format": "oci", "size_bytes": 1, "virtual_size_bytes": 1, "sha256": "0".repeat(64) });
        let step = |kind, name: &Name, spec: &Value| {
            let action = if self.find(kind, name).is_some() { PlanAction::Replace } else { PlanAction::Create };
            PlanStep { spec: Some(spec.clone()), ..PlanStep::new(action, kind, name.clone()) }
        };
        let declared = assumed.iter().chain(objects).map(|((kind, name), spec)| step(*kind, name, spec));
        images
            .keys()
            .map(|name| step(Kind::Image, name, &image))
            .chain(self.removal(stack).plan_steps())
            .chain(declared)
            .collect()
    }

    /// Lets the cluster check the objects. Its refusal counts as that of a key.
    async fn plan(&mut self, acp: &Connection, stack: &Name) -> Result<(), Failure> {
        let planned = acp.objects().plan(self.plan_steps(stack)).await;
        let report = &mut self.translation.report;
        match planned {
            Ok(plans) => {
                self.plans = plans
                    .into_iter()
                    .filter(|plan| {
                        plan.action != PlanAction::Update && !plan.changes.is_empty()
                            || plan.action == PlanAction::Delete
                    })
                    .collect()
            }
            Err(failure) if failure.code == Code::PermissionDenied => {
                report.needs.others.push(format!("an admin: {}", failure.message))
            }
            Err(failure) if failure.retry == Retry::Later && failure.code != Code::ResourceExhausted => {
                return Err(failure);
            }
            Err(Failure { message, .. }) => {
                report.keys.push(CheckedKey {
                    path: "services".to_owned(),
                    verdict: KeyVerdict::Refused,
                    reason: message,
                    is_accepted: false,
                });
                report.verdict = KeyVerdict::Refused;
            }
        }
        for ObjectPlan { kind, name, action, changes, .. } in &self.plans {
            report.changes.push(match (action, self.translation.images.get(name).filter(|_| *kind == Kind::Image)) {
                (_, Some(NewImage::Fetched(reference))) => format!("fetch {reference}"),
                (_, Some(NewImage::Built(_))) => format!("build image {name}"),
                (PlanAction::Create, None) => format!("create {kind} {name}"),
                (PlanAction::Delete, None) => format!("move {kind} {name} to the recycle bin; its volumes stay"),
                _ => format!(
                    "change {kind} {name}: {}",
                    changed_fields(changes.iter().map(|change| change.path.as_str()))
                ),
            });
        }
        Ok(())
    }

    /// Returns the existing systems that have to stop before the objects change.
    fn to_stop(&self) -> Vec<&Object> {
        let is_held = |name: &Name| {
            self.translation
                .objects
                .get(&(Kind::System, name.clone()))
                .is_some_and(|spec| !spec[NOTES]["tags"][UNFILLED].is_null())
        };
        let needs_it = |plan: &&ObjectPlan| {
            plan.kind == Kind::System
                && (!plan.restart.is_empty() || plan.action == PlanAction::Delete || is_held(&plan.name))
        };
        let mut names: BTreeSet<&Name> = self.plans.iter().filter(needs_it).map(|plan| &plan.name).collect();
        for _level in &self.translation.restarts_with {
            let more: Vec<&Name> = self
                .translation
                .restarts_with
                .iter()
                .filter(|(_one, other)| names.contains(other))
                .map(|(one, _other)| one)
                .collect();
            names.extend(more);
        }
        names.into_iter().filter_map(|name| self.find(Kind::System, name)).collect()
    }
}

fn changed_fields<'a>(paths: impl Iterator<Item = &'a str>) -> String {
    let field = |path: &'a str| match path.trim_start_matches("container.").split('.').next().unwrap_or_default() {
        "revision" => "files that it has written outside its volumes are set aside for 7 days",
        field => field,
    };
    paths.map(field).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(", ")
}

async fn examine(acp: &Connection, uploads: &Uploads, request: &CheckStackRequest) -> Result<CheckedProject, Failure> {
    let (project, warnings) = match compose::resolve(&uploads.context, request).await? {
        Ok(resolved) => resolved,
        Err(files) => {
            let report = StackReport { needs: StackNeeds { files, ..StackNeeds::default() }, ..StackReport::default() };
            return Ok(CheckedProject {
                translation: Translation { report, ..Translation::default() },
                ..CheckedProject::default()
            });
        }
    };
    let name =
        request.name.clone().unwrap_or_else(|| stack_name(project.document["name"].as_str().unwrap_or_default()));
    // This read waits until the node has all confirmed changes.
    let mut objects = Vec::from_iter(optional(acp.objects().get_consistent(Kind::Stack, name.as_str()).await)?);
    let own = acp.objects().project_of(name.as_str()).await?;
    for kind in [Kind::System, Kind::Network, Kind::Share, Kind::Mapping, Kind::Image] {
        objects.extend(acp.objects().list_for(kind, &own).await?);
    }
    objects.extend(acp.objects().list(Kind::Pool, Vec::new()).await?);
    objects.extend(acp.objects().list_everywhere(Kind::Volume, Vec::new()).await?);
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let cluster = Cluster { node: uploads.context.node(), architecture, objects, project: own.name, limits: own.spec };
    let translation = translate(&name, &project, &request.source, &cluster);
    let mut checked = CheckedProject { translation, objects: cluster.objects, plans: Vec::new() };
    let report = &mut checked.translation.report;
    report.notes.extend(warnings.into_iter().collect::<BTreeSet<_>>());
    if report.needs.files.is_empty() && report.verdict != KeyVerdict::Refused {
        checked.plan(acp, &name).await?;
    }
    Ok(checked)
}

/// Returns the report about a project.
pub(crate) async fn check(
    acp: Connection,
    uploads: Uploads,
    request: CheckStackRequest,
) -> Result<StackReport, Failure> {
    Ok(examine(&acp, &uploads, &request).await?.translation.report)
}

/// Lists the reasons why a project cannot be applied.
fn obstacles(checked: &CheckedProject, request: &UpStackRequest) -> Vec<String> {
    let (StackReport { keys, needs, .. }, source) = (&checked.translation.report, &request.source);
    let mut all =
        Vec::from_iter(keys.iter().filter_map(|CheckedKey { path, verdict, reason, is_accepted }| match verdict {
            KeyVerdict::Refused => Some(format!("{path} is refused: {reason}")),
            KeyVerdict::Changed if !is_accepted => Some(format!("{path} needs --accept: {reason}")),
            KeyVerdict::Changed | KeyVerdict::Same => None,
        }));
    if !source.grant && !needs.grants.is_empty() {
        let has_path = needs.grants.iter().any(|grant| grant.starts_with('/') && !grant.starts_with("/dev/"));
        let instead = if has_path { "; --copy uploads directories to volumes instead" } else { "" };
        all.push(format!("an admin must --grant {}{instead}", needs.grants.join(", ")));
    }
    all.extend(needs.others.iter().map(|need| format!("it needs {need}")));
    all.extend(needs.files.iter().map(|path| format!("source.files must describe {path}")));
    let is_missing = |key: &&String| source.contexts.get(*key).is_none_or(|context| context.upload.is_none());
    let contexts = needs
        .uploads
        .iter()
        .filter(is_missing)
        .chain(needs.contexts.keys().filter(|key| !source.contexts.contains_key(*key)));
    all.extend(
        contexts.collect::<BTreeSet<_>>().into_iter().map(|key| format!("source.contexts needs an upload for {key}")),
    );
    let bytes = json!(checked.translation.stack).to_string().len();
    all.extend(
        (bytes > SPEC_BYTES_MAX).then(|| format!("its files have {bytes} bytes; the maximum is {SPEC_BYTES_MAX}")),
    );
    let there = checked.find(Kind::Stack, &request.name).and_then(|old| old.spec["directory"].as_str());
    // The new programs would get the data of another project.
    all.extend(there.filter(|there| request.is_default_name && *there != source.directory).map(|there| {
        format!("the stack comes from {there}; if this is the same project: acpctl stack up {}", request.name)
    }));
    all
}

/// Returns the steps that fetch and build the images.
async fn image_steps(acp: &Connection, uploads: &Uploads, translation: &Translation) -> Result<Vec<Step>, Failure> {
    let mut steps = Vec::new();
    for (name, image) in translation.images.clone() {
        let pool = translation.image_pool.clone();
        match image {
            NewImage::Fetched(reference) => steps.insert(0, Step::FetchImage(Fetch::named(&reference, name, pool))),
            NewImage::Built(acp_core_compose::Build { context, dockerfile_inline, args, target }) => {
                let (upload, file_bytes) = context
                    .upload
                    .zip(context.size_bytes)
                    .ok_or_else(|| Failure::invalid("a context lacks size_bytes"))?;
                let dockerfile = context.dockerfile.filter(|_| dockerfile_inline.is_none());
                let request = BuildImageRequest {
                    name,
                    upload,
                    file_bytes,
                    dockerfile,
                    dockerfile_inline,
                    args,
                    target,
                    network: None,
                    pool,
                };
                steps.extend(build::prepare(acp.clone(), uploads.clone(), request).await?.steps);
            }
        }
    }
    Ok(steps)
}

/// Refuses a request that would replace a version of the stack that its sender has not seen.
fn check_version(
    UpStackRequest { name, is_new, if_version, .. }: &UpStackRequest,
    found: Option<u64>,
) -> Result<(), Failure> {
    if *is_new && found.is_some() {
        return Err(Failure::new(
            Code::AlreadyExists,
            format!("name: stack {name} exists already; choose another name"),
        ));
    }
    if if_version.is_some() && *if_version != found {
        return Err(Failure::new(
            Code::Conflict,
            format!("somebody has changed stack {name} meanwhile; read it again"),
        ));
    }
    Ok(())
}

/// Plans `up`. `is_on_node` says that an admin calls from a node, so that the files of the project can be lost with a node.
pub(crate) async fn prepare(
    acp: Connection,
    uploads: Uploads,
    request: UpStackRequest,
    is_on_node: bool,
) -> Result<Procedure, Failure> {
    let UpStackRequest { name, source, is_default_name, timeout_ms, .. } = &request;
    // The name that Docker Compose chooses lacks the project.
    let has_project = acp.objects().project_of(name.as_str()).await?.is_full(name.as_str());
    let check =
        CheckStackRequest { name: (!is_default_name || has_project).then(|| name.clone()), source: source.clone() };
    let mut checked = examine(&acp, &uploads, &check).await?;
    let old = optional(acp.objects().get_consistent(Kind::Stack, name.as_str()).await)?;
    check_version(&request, old.as_ref().map(|old| old.version))?;
    let has_files = old.is_some_and(|old| old.spec_as::<StackSpec>().is_ok_and(|spec| spec.restores_source));
    let silence = if has_files { Silence::Ignored } else { Silence::MayBeOutdated };
    let warnings = if !is_on_node || source.keep {
        Vec::new()
    } else if let Some(reason) = find_outdated_node(&uploads.context.client, silence).await? {
        vec![format!("the stack keeps no copy of its files for a recovery until you repeat this, because {reason}")]
    } else {
        let too_large = project_files::store(&mut checked.translation.stack, source, SPEC_BYTES_MAX);
        too_large.iter().map(|path| format!("{path} is too large for the stack to keep a copy")).collect()
    };
    let Translation { report, objects, stack, .. } = &checked.translation;
    if report.name.as_ref().is_some_and(|chosen| chosen != name) {
        return Err(Failure::invalid("is_default_name: Docker Compose has chosen another name"));
    }
    let plan = Plan { effects: report.changes.clone(), warnings, ..Plan::default() }.with_details::<UpStack>(report);
    let plan = plan.with_obstacles(obstacles(&checked, &request)).check(|all| {
        Failure::precondition(format!(
            "stack {name} cannot be brought up, and nothing was changed:\n  {}",
            all.join("\n  ")
        ))
    })?;
    let declaration = |kind, name: &Name, spec| Declaration {
        kind,
        name: name.clone(),
        uid: checked.find(kind, name).map_or_else(new_uid, |old| old.uid),
        spec,
    };
    let (mut last, old) = (declaration(Kind::Stack, name, json!(stack)), checked.find(Kind::Stack, name));
    last.spec[NOTES] =
        old.map_or_else(|| json!({}), |old| json!(old.spec[NOTES].as_object().cloned().unwrap_or_default()));
    // The volumes are recorded before they exist, and the images when the systems have them.
    let mut first = last.clone();
    first.spec["images"] = json!(old.and_then(|old| old.spec["images"].as_object().cloned()).unwrap_or_default());
    let mut all: Vec<Declaration> =
        objects.iter().map(|((kind, name), spec)| declaration(*kind, name, spec.clone())).collect();
    let is_started = |one: &&Declaration| {
        one.kind == Kind::System
            && (report.copies.is_empty() || report.copies.iter().any(|copy| copy.system == one.name))
    };
    let started: Vec<Object> = all.iter().filter(is_started).map(Declaration::as_object).collect();
    let stopped = checked.to_stop();
    let locked: BTreeSet<Uid> =
        started.iter().chain(stopped.iter().copied()).map(|system| system.uid).chain([last.uid]).collect();
    all.retain(|one| checked.plans.iter().any(|plan| (plan.kind, &plan.name) == (one.kind, &one.name)));
    let rest = [
        StackStep::Stop(Containers::of(stopped, None)?),
        StackStep::Remove(checked.removal(name)),
        StackStep::Declare([first].into_iter().chain(all).chain([last]).collect()),
        StackStep::Start(Containers::of(&started, *timeout_ms)?),
    ];
    let steps =
        image_steps(&acp, &uploads, &checked.translation).await?.into_iter().chain(rest.map(Step::Stack)).collect();
    Ok(Procedure {
        verb: "stack-up",
        object: (Kind::Stack, name.to_string()),
        objects: locked.into_iter().collect(),
        steps,
        undone: None,
        plan,
    })
}

impl Declaration {
    fn as_object(&self) -> Object {
        let Self { kind, name, uid, spec } = self.clone();
        Object { kind, name: name.to_string(), uid, version: 0, spec, runtime: Default::default(), slots: Vec::new() }
    }
}

/// Creates or replaces objects in order, and waits until their nodes have applied them.
pub(super) async fn declare(calls: &StepCalls<'_>, all: &[Declaration]) -> Result<(), Failure> {
    let (objects, mut written) = (calls.acp.objects(), Vec::new());
    for Declaration { kind, name, uid, mut spec } in all.iter().cloned() {
        if let Some(image) = spec.pointer_mut("/disks/root/image") {
            *image =
                Fetch::result(calls, image.as_str().unwrap_or_default()).map_or_else(|| image.clone(), Value::from);
        }
        let reply = match optional(objects.get_consistent(kind, &uid.to_string()).await)? {
            Some(_old) => objects.replace(kind, uid, spec, None).await,
            None => objects.create_as(kind, name.clone(), uid, spec).await,
        };
        written.push((
            kind,
            uid,
            reply.map_err(|failure| failure.context(format!("cannot declare {kind} {name}")))?.index,
        ));
    }
    // A missing device is reported by the container that needs it.
    for (kind, uid, version) in written.into_iter().filter(|(kind, ..)| ![Kind::Stack, Kind::Mapping].contains(kind)) {
        calls.run.wait(objects.settled(kind, uid, version, APPLY_LIMIT)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_is_based_on_another_version_is_refused() {
        let code = |if_version: Option<u64>, found| {
            let request = json!({ "name": "shop", "source": { "directory": "/shop" }, "if_version": if_version });
            check_version(&serde_json::from_value(request).expect("a request"), found).err().map(|failure| failure.code)
        };
        assert_eq!([code(None, Some(7)), code(Some(7), Some(7))], [None; 2]);
        assert_eq!([code(Some(6), Some(7)), code(Some(6), None)], [Some(Code::Conflict); 2]);
    }
}
