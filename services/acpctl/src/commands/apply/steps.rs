//! Finds the steps that make the cluster match the files, in an order in which they can be made.
//!
//! **Invariant**: only objects whose uids are in the manifest are deleted.

use std::collections::BTreeSet;

use acp_base::{Failure, Name, Uid};
use acp_wire_api::cluster::{PlanAction, PlanStep};
use acp_wire_model::{
    Kind, Object,
    manifest::{ManifestEntry, ManifestSpec},
    notes::without_notes,
    resource::{KindInfo, Resource},
};
use serde::Deserialize as _;
use serde_json::Value;

use super::files::DesiredObjects;
use crate::args::Prune;

/// Maximum number of objects that a refusal names.
const NAMED_MAX: usize = 8;

/// A change of one object.
#[derive(Clone, Debug)]
pub(super) struct Step {
    /// ID of the object, also of a new one.
    pub(super) uid: Uid,
    pub(super) change: PlanStep,
}

/// The steps of one run.
#[derive(Debug, Default)]
pub(super) struct Run {
    pub(super) steps: Vec<Step>,
    /// The objects in the files, and all that were in the manifest and still exist.
    pub(super) manifest: ManifestSpec,
    /// Messages about objects that have left the files but are not deleted.
    pub(super) notes: Vec<String>,
}

/// Returns the key of an object in a manifest.
pub(super) fn key(uid: Uid) -> Name {
    uid.to_string().parse().expect("a uid is a valid name")
}

/// Refuses files that have nothing in common with the manifest of their directory's name. Another directory with that
/// name has probably written it, and the two would prune each other's objects.
pub(super) fn check_origin(
    manifest: &Name,
    desired: &DesiredObjects,
    existing: &[Object],
    recorded: &ManifestSpec,
) -> Result<(), Failure> {
    let entries: Vec<_> = existing.iter().filter_map(|object| recorded.objects.0.get(&key(object.uid))).collect();
    if entries.is_empty() || entries.iter().any(|entry| desired.contains_key(&(entry.kind, entry.name.clone()))) {
        return Ok(());
    }
    let names: Vec<String> = entries.iter().map(|entry| format!("{} {}", entry.kind, entry.name)).collect();
    Err(Failure::precondition(format!(
        "manifest {manifest} has {}, and these files have none of them; if the files are from another directory, add \
         --manifest with a new name; if they replace those objects, add --manifest {manifest}",
        acp_base::listed(&names, NAMED_MAX)
    )))
}

/// Returns the steps: renames, then specs in the order of the kinds, then deletions in the opposite order.
pub(super) fn find(
    desired: &DesiredObjects,
    existing: &[Object],
    recorded: &ManifestSpec,
    prune: Option<Prune>,
) -> Result<Run, Failure> {
    let mut run = Run::default();
    let mut writes = Vec::new();
    for ((kind, name), spec) in desired {
        let (kind, entry) = (*kind, ManifestEntry { kind: *kind, name: name.clone() });
        let is_named = |object: &&Object| object.kind == kind && object.name == name.as_str();
        let was_named = |object: &&Object| {
            let is_in_files = || object.name.parse().is_ok_and(|name| desired.contains_key(&(kind, name)));
            object.kind == kind && recorded.objects.0.get(&key(object.uid)) == Some(&entry) && !is_in_files()
        };
        let object = existing.iter().find(is_named).or_else(|| existing.iter().find(was_named));
        if let Some(renamed) = object.filter(|object| !is_named(object)) {
            let change = PlanStep { to: Some(name.clone()), ..step_for(PlanAction::Rename, renamed)? };
            run.steps.push(Step { uid: renamed.uid, change });
        }
        if object.is_none() && kind == Kind::Image {
            let text = format!("image {name} does not exist; import it first: acpctl image import {name}");
            return Err(Failure::not_found(text));
        }
        let uid = object.map_or_else(|| uuid::Uuid::now_v7().into(), |object| object.uid);
        let action = if object.is_some() { PlanAction::Replace } else { PlanAction::Create };
        let if_version = object.map(|object| object.version);
        let change = PlanStep { spec: Some(spec.clone()), if_version, ..PlanStep::new(action, kind, name.clone()) };
        writes.push(Step { uid, change });
        run.manifest.objects.0.insert(key(uid), entry);
    }
    if !run.steps.is_empty() {
        // A rename changes the versions of all objects that refer to the name.
        writes.iter_mut().for_each(|write| write.change.if_version = None);
    }
    run.steps.extend(in_order(writes));
    run.prune(existing, recorded, prune)?;
    Ok(run)
}

impl Run {
    /// Adds the deletions of the recorded objects that are not in the files.
    fn prune(&mut self, existing: &[Object], recorded: &ManifestSpec, prune: Option<Prune>) -> Result<(), Failure> {
        let mut deletions = Vec::new();
        for object in existing {
            let (Object { kind, name, uid, .. }, key) = (object, key(object.uid));
            let is_in_files = self.manifest.objects.0.contains_key(&key);
            // The kind of an entry decides who may write it.
            let entry = recorded.objects.0.get(&key).filter(|entry| entry.kind == *kind && !is_in_files);
            let Some(entry) = entry else { continue };
            self.manifest.objects.0.insert(key, entry.clone());
            let has_data = KindInfo::of(*kind).is_some_and(|about| !about.data_loss.is_empty());
            match prune {
                Some(Prune::Specs) | None if has_data => {
                    self.notes.push(format!(
                        "{kind} {name} is not in the files; it holds data, so only --prune=data deletes it"
                    ));
                }
                None => self.notes.push(format!("{kind} {name} is not in the files; --prune deletes it")),
                Some(_) => {
                    let spec = Some(object.spec.clone());
                    let change = PlanStep { spec, force: true, ..step_for(PlanAction::Delete, object)? };
                    deletions.push(Step { uid: *uid, change });
                }
            }
        }
        // The specs were only needed for the order.
        let deletions = in_order(deletions).into_iter().rev();
        self.steps.extend(deletions.map(|step| Step { change: PlanStep { spec: None, ..step.change }, ..step }));
        Ok(())
    }
}

fn step_for(action: PlanAction, object: &Object) -> Result<PlanStep, Failure> {
    let name = object.name.parse().map_err(|error| Failure::internal(format!("{:?}: {error}", object.name)))?;
    Ok(PlanStep::new(action, object.kind, name))
}

/// Sorts steps so that each object comes after those that it refers to, like a VLAN after its trunk. Objects that refer
/// to each other keep their order.
fn in_order(mut steps: Vec<Step>) -> Vec<Step> {
    // A project comes after what it uses, and before its own objects. Users and grants can name all of them.
    let projects: Vec<Name> =
        steps.iter().filter(|step| step.change.kind == Kind::Project).map(|step| step.change.name.clone()).collect();
    steps.sort_by_key(|Step { change, .. }| {
        let is_in_one = projects
            .iter()
            .any(|project| acp_wire_model::project::suffix(change.name.as_str()) == Some(project.as_str()));
        (
            if change.kind.is_in_project() && is_in_one { Kind::Project.max(change.kind) } else { change.kind },
            change.kind != Kind::Project,
            change.kind,
        )
    });
    let needs =
        |step: Step| (step.change.spec.as_ref().map(|spec| peers(step.change.kind, spec)).unwrap_or_default(), step);
    let mut waiting: Vec<(BTreeSet<Name>, Step)> = steps.into_iter().map(needs).collect();
    let mut sorted = Vec::new();
    while let Some((_, first)) = waiting.first() {
        let of_kind = || waiting.iter().take_while(|(_, step)| step.change.kind == first.change.kind);
        let is_ready = |(needs, step): &(BTreeSet<Name>, Step)| {
            needs.is_empty() || of_kind().all(|(_, other)| other.uid == step.uid || !needs.contains(&other.change.name))
        };
        let next = of_kind().position(is_ready).unwrap_or(0);
        sorted.push(waiting.remove(next).1);
    }
    sorted
}

macro_rules! peers {
    ($(#[doc = $about:literal] $kind:ident $name:literal $plural:literal $spec:ty;)*) => {
        /// Returns the objects of its own kind that a spec refers to.
        fn peers(kind: Kind, spec: &Value) -> BTreeSet<Name> {
            let mut found = BTreeSet::new();
            $(if kind == Kind::$kind && let Ok(mut spec) = <$spec>::deserialize(&*without_notes(spec)) {
                spec.names(&mut |of, name| found.extend((of == kind).then(|| name.clone())));
            })*
            found
        }
    };
}

acp_wire_model::declared!(peers);

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn another_directory_with_the_same_name_cannot_use_the_manifest() {
        let name = |text: &str| text.parse::<Name>().expect("valid");
        let (kind, uid) = (Kind::Schedule, Uid::from_u128(7));
        let (spec, runtime, slots) = (json!({}), Default::default(), Vec::new());
        let nightly = [Object { kind, name: "nightly".to_owned(), uid, version: 1, spec, runtime, slots }];
        let mut recorded = ManifestSpec::default();
        recorded.objects.0.insert(key(uid), ManifestEntry { kind, name: name("nightly") });
        let check = |names: &[&str], existing: &[Object]| {
            let desired = names.iter().map(|one| ((kind, name(one)), json!({}))).collect();
            check_origin(&name("infra"), &desired, existing, &recorded)
        };
        for foreign in [&["weekly"][..], &[]] {
            let refusal = check(foreign, &nightly).expect_err("nothing in common").message;
            assert!(refusal.contains("schedule nightly") && refusal.ends_with("--manifest infra"), "{refusal}");
        }
        check(&["nightly", "weekly"], &nightly).expect("the same files, with a new object");
        check(&["weekly"], &[]).expect("nothing is left to prune");
    }
}
