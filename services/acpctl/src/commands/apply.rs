//! `acpctl apply`: makes objects match the specs in files.
//!
//! The cluster plans all steps together before the first one is made. The steps are not one transaction: after a
//! failure, the same command continues with the remaining ones.
//!
//! **Invariant**: an object is in the manifest before it is created, and until it is deleted. So an interrupted run
//! leaves no object that `--prune` does not know.

pub(super) mod files;
mod steps;

use std::{collections::BTreeSet, fmt::Write as _};

use acp_base::{ByteSize, Change, Failure, Name};
use acp_client::Connection;
use acp_wire_api::{
    cluster::{ObjectPlan, PlanAction, PlanRequest, PlanStep, PlannedChange, ProposeChanges},
    hypervisor::{DeleteSystem, DeleteSystemRequest},
    principal::KeyMode,
    storage::{DeleteImage, ImageRequest},
};
use acp_wire_model::{Kind, Object, manifest::ManifestSpec, notes::NOTES};
use serde_json::{Value, json};

use self::{
    files::DesiredObjects,
    steps::{Run, Step, key},
};
use super::{declare::settle, stack};
use crate::{args::ApplyArgs, error, output::to_value, session::Session, wait};

pub(super) async fn run(session: &mut Session, mut args: ApplyArgs) -> Result<u8, Failure> {
    if args.files.first().is_some_and(|path| stack::is_compose(path)) {
        let ApplyArgs { files, manifest: name, plan, prune: _ } = args;
        return stack::up(session, crate::args::UpArgs { name, files, plan, ..Default::default() }).await;
    }
    let (mut desired, included) = files::read(&args.files)?;
    if let Some(project) = session.project().await? {
        for ((kind, name), spec) in std::mem::take(&mut desired) {
            let is_short = kind.is_in_project() && !project.is_full(name.as_str());
            desired.insert((kind, if is_short { project.qualify(name.as_str())? } else { name }), spec);
        }
    }
    included.iter().for_each(|note| error::say(note));
    let (mut manifests, project) = (session.list(Kind::Manifest, Vec::new()).await?, session.project().await?);
    if let Some(project) = project {
        manifests.retain(|manifest| project.has(&manifest.name));
        manifests.iter_mut().for_each(|manifest| {
            manifest.name = acp_wire_model::project::short(&manifest.name, &project.name).to_owned()
        });
    }
    let is_named_by_directory = args.manifest.is_none();
    args.manifest = manifest_name(&args, &manifests)?
        .map(|name| project.map_or(Ok(name.clone()), |it| it.qualify(name.as_str())))
        .transpose()?;
    let changes = converge(session, &args, &desired, is_named_by_directory).await?;
    if changes > 0 && session.out.is_for_people() {
        session.out.writer().text("all changes are made\n")?;
    }
    Ok(crate::DONE)
}

/// Plans the changes, and makes them unless only the plan is wanted. Returns the
/// number of changes that were made.
async fn converge(
    session: &mut Session,
    args: &ApplyArgs,
    desired: &DesiredObjects,
    is_named_by_directory: bool,
) -> Result<usize, Failure> {
    let manifests = session.list(Kind::Manifest, Vec::new()).await?;
    let is_own = |manifest: &Object| args.manifest.as_ref().is_some_and(|name| manifest.name == name.as_str());
    let (mut own, others): (Vec<_>, Vec<_>) = manifests.into_iter().partition(is_own);
    let recorded = own.first().map(entries).transpose()?.unwrap_or_default();
    let kinds = desired.keys().map(|(kind, _name)| *kind).chain(recorded.objects.0.values().map(|entry| entry.kind));
    let mut existing = Vec::new();
    for kind in kinds.filter(|kind| kind.is_declared()).collect::<BTreeSet<_>>() {
        existing.extend(session.list(kind, Vec::new()).await?);
    }
    if let Some(name) = args.manifest.as_ref().filter(|_| is_named_by_directory) {
        steps::check_origin(name, desired, &existing, &recorded)?;
    }
    let Run { steps, mut manifest, notes } = steps::find(desired, &existing, &recorded, args.prune)?;
    check_owners(&steps, &others)?;
    let plans = session.acp().objects().plan(steps.iter().map(|step| step.change.clone()).collect()).await;
    let plans = plans.inspect_err(|_failure| notes.iter().for_each(|note| error::say(note)))?;
    let is_adopted = |step: &Step| args.manifest.is_some() && !recorded.objects.0.contains_key(&key(step.uid));
    let is_change = |(step, plan): &(Step, ObjectPlan)| {
        step.change.action != PlanAction::Replace || !plan.changes.is_empty() || is_adopted(step)
    };
    let changes: Vec<(Step, ObjectPlan)> = steps.into_iter().zip(plans).filter(is_change).collect();
    print(session, &changes)?;
    notes.iter().for_each(|note| error::say(note));
    if args.plan {
        return Ok(0);
    }
    let steps = changes.iter().map(|(step, _plan)| step.change.clone()).collect();
    if !changes.is_empty() && session.mode().await == Some(KeyMode::Propose) {
        if let Some(name) = &args.manifest {
            error::say(&format!(
                "note: a proposal does not change manifest {name}; the next apply without this key does"
            ));
        }
        return session.call::<ProposeChanges>("cluster", PlanRequest { steps }).await.map(|_empty| 0);
    } else if !changes.is_empty() {
        session.confirm(&format!("make the changes above ({})", summary(&changes)))?;
    }
    let Some(name) = &args.manifest else { return make(session, &changes).await.map(|()| changes.len()) };
    let before = record(session.acp(), name, own.pop(), &manifest).await?;
    make(session, &changes).await?;
    let deleted = changes.iter().filter(|(step, _plan)| step.change.action == PlanAction::Delete);
    deleted.for_each(|(step, _plan)| drop(manifest.objects.0.remove(&key(step.uid))));
    record(session.acp(), name, Some(before), &manifest).await.map(|_manifest| changes.len())
}

/// Returns the manifest of a run. A single directory names it if the run prunes, or if an earlier run did.
fn manifest_name(args: &ApplyArgs, manifests: &[Object]) -> Result<Option<Name>, Failure> {
    let of_directory = match args.files.as_slice() {
        [path] if path.is_dir() => path.canonicalize().ok().and_then(|path| path.file_name()?.to_str()?.parse().ok()),
        _ => None,
    };
    let is_wanted = |name: &Name| args.prune.is_some() || manifests.iter().any(|found| found.name == name.as_str());
    match args.manifest.clone().or(of_directory.filter(is_wanted)) {
        None if args.prune.is_some() => {
            Err(Failure::invalid("--prune needs a name under which it records the objects: add --manifest NAME"))
        }
        name => Ok(name),
    }
}

fn entries(manifest: &Object) -> Result<ManifestSpec, Failure> {
    manifest.spec_as().map_err(|error| Failure::internal(format!("cannot read manifest {}: {error}", manifest.name)))
}

/// Refuses objects that are in another manifest, because two sets of files would undo each other's changes.
fn check_owners(steps: &[Step], others: &[Object]) -> Result<(), Failure> {
    for manifest in others {
        let (owned, owner) = (entries(manifest)?.objects, &manifest.name);
        if let Some(Step { change, .. }) = steps.iter().find(|step| owned.0.contains_key(&key(step.uid))) {
            return Err(Failure::precondition(format!(
                "{} {} belongs to manifest {owner}: use --manifest {owner}, or release all its objects: acpctl manifest \
                 delete {owner}",
                change.kind, change.name
            )));
        }
    }
    Ok(())
}

/// Writes the manifest, and returns it. Fails if another run has changed it in the meantime.
async fn record(acp: &Connection, name: &Name, old: Option<Object>, spec: &ManifestSpec) -> Result<Object, Failure> {
    let (kind, mut spec) = (Kind::Manifest, to_value(spec)?);
    let written = match old {
        Some(old) if old.spec["objects"] == spec["objects"] => return Ok(old),
        Some(old) => {
            spec[NOTES] = old.spec[NOTES].clone();
            acp.objects().replace(kind, old.uid, spec, Some(old.version)).await?
        }
        None => acp.objects().create(kind, name.clone(), spec).await?,
    };
    Ok(Object {
        kind,
        name: name.to_string(),
        uid: written.uid,
        version: written.index,
        spec: written.spec,
        runtime: Default::default(),
        slots: vec![],
    })
}

/// Makes the changes in order, and stops at the first failure.
async fn make(session: &Session, changes: &[(Step, ObjectPlan)]) -> Result<(), Failure> {
    for (done, (step, _plan)) in changes.iter().enumerate() {
        make_one(session, step).await.map_err(|failure| {
            let (kind, name) = (step.change.kind, &step.change.name);
            let failure =
                failure.context(format!("stopped at {kind} {name}, after {done} of {} changes", changes.len()));
            if done > 0 { failure.changed(Change::Partial) } else { failure }
        })?;
    }
    Ok(())
}

async fn make_one(session: &Session, Step { uid, change }: &Step) -> Result<(), Failure> {
    let (objects, uid) = (session.acp().objects(), *uid);
    let PlanStep { action, kind, name, spec, to, if_version, force } = change.clone();
    let written = match (action, kind) {
        (PlanAction::Create, _) => objects.create_as(kind, name, uid, spec.unwrap_or_default()).await?,
        (PlanAction::Replace | PlanAction::Update, _) => {
            objects.replace(kind, uid, spec.unwrap_or_default(), if_version).await?
        }
        (PlanAction::Rename, _) => objects.rename(kind, uid, to.unwrap_or(name)).await?,
        (PlanAction::Delete, Kind::System) => {
            let delete = async |acp: &Connection| {
                let request = DeleteSystemRequest { purge: false, name: key(uid), force };
                session.patiently(acp).call::<DeleteSystem>("hypervisor", request).await
            };
            let (acp, started) = session.at_home(&key(uid), delete).await?;
            let Some(job) = started.job else { return Ok(()) };
            return wait::follow_there(session, &acp, "hypervisor", job).await.map(drop);
        }
        (PlanAction::Delete, Kind::Image) => {
            return session.call::<DeleteImage>("storage", ImageRequest { name: key(uid) }).await.map(drop);
        }
        (PlanAction::Delete, _) => return objects.delete(kind, uid).await.map(drop),
    };
    settle(session, kind, uid, written.index, true).await
}

/// Prints the changes: a diff for people, or a list for programs.
fn print(session: &mut Session, changes: &[(Step, ObjectPlan)]) -> Result<(), Failure> {
    let row = |(Step { change, .. }, plan): &(Step, ObjectPlan)| json!({ "action": change.action, "kind": change.kind, "name": change.name, "plan": plan });
    let diffs: String = changes.iter().map(|(step, plan)| diff(&step.change, plan)).collect();
    session.out.done(&format!("{diffs}{}", summary(changes)), &changes.iter().map(row).collect::<Vec<_>>())
}

fn summary(changes: &[(Step, ObjectPlan)]) -> String {
    let count = |action| changes.iter().filter(|(step, _plan)| step.change.action == action).count();
    let (created, deleted) = (count(PlanAction::Create), count(PlanAction::Delete));
    match changes.len() {
        0 => "no changes".to_owned(),
        all => format!("{created} to create, {} to change, {deleted} to delete", all - created - deleted),
    }
}

/// Returns the lines about one object.
fn diff(step: &PlanStep, plan: &ObjectPlan) -> String {
    let sign = match step.action {
        PlanAction::Create => '+',
        PlanAction::Delete => '-',
        PlanAction::Replace | PlanAction::Update | PlanAction::Rename => '~',
    };
    let field = |PlannedChange { path, old, new }: &PlannedChange| match (old, new) {
        (Some(old), Some(new)) => format!("~ {path}: {} -> {}", shown(path, old), shown(path, new)),
        (Some(old), None) => format!("- {path}: {}", shown(path, old)),
        (None, new) => format!("+ {path}: {}", shown(path, new.as_ref().unwrap_or(&Value::Null))),
    };
    let mut lines: Vec<String> = plan.changes.iter().map(field).collect();
    if lines.is_empty() && step.action == PlanAction::Replace {
        lines.push("exists, and is added to the manifest".to_owned());
    }
    lines.extend((!plan.restart.is_empty()).then(|| format!("needs a restart: {}", plan.restart.join(", "))));
    let is_kept = step.kind == Kind::System && step.action == PlanAction::Delete && plan.data_loss.is_empty();
    lines.extend(is_kept.then(|| "goes to the recycle bin".to_owned()));
    lines.extend(plan.data_loss.iter().map(|data| format!("loses {data}")));
    lines.extend(plan.warnings.iter().cloned());
    lines.iter().fold(format!("{sign} {} {}\n", step.kind, step.name), |mut text, line| {
        writeln!(text, "    {line}").expect("a string takes any text");
        text
    })
}

/// Formats a value on one line. A size gets a unit if that is exact.
fn shown(path: &str, value: &Value) -> String {
    let size = value.as_u64().filter(|_| path.ends_with("_bytes")).map(|bytes| ByteSize(bytes).to_string());
    size.filter(|size| !size.contains('.')).unwrap_or_else(|| value.to_string())
}
