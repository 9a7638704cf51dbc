//! Removes containers of a stack.
//!
//! **Invariant**: a container gives up its volumes before it goes to the recycle bin, so that they outlive it.

use std::collections::BTreeMap;

use acp_base::{Code, Failure, Name, Uid};
use acp_client::Connection;
use acp_wire_api::{
    cluster::{PlanAction, PlanStep},
    hypervisor::{DeleteSystem, DeleteSystemRequest},
    orchestrator::stack::DownStackRequest,
    plan::Plan,
    storage::{DeleteVolume, DeleteVolumeRequest},
};
use acp_wire_model::{Kind, Object, stack::StackSpec};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{Containers, Stack, StackStep, is_member};
use crate::{
    calls::{HYPERVISOR, STORAGE, StepCalls, System, optional, to_name},
    procedures::Procedure,
    steps::Step,
};

/// Containers to remove.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Removal {
    stack: Name,
    /// Each with the patch that detaches its volumes, and frees its addresses.
    systems: Vec<(Name, Uid, Value)>,
    /// The stack, and the patch that records the images of these containers.
    record: Option<(Uid, Value)>,
    /// Further objects to delete, unless something else uses them.
    others: Vec<(Kind, String, Uid)>,
    /// If the data is deleted too: the node with the volumes, and their pools by name.
    volumes: Option<(Option<Name>, BTreeMap<String, Name>)>,
}

impl Removal {
    pub(super) fn of<'a>(stack: &Name, systems: impl IntoIterator<Item = &'a Object>, spec: &StackSpec) -> Self {
        let entry = |system: &Object| {
            let is_volume = |(_name, disk): &(&String, &Value)| {
                disk["volume"].as_str().is_some_and(|name| spec.volumes.contains_key(name))
            };
            let disks = system.spec["disks"].as_object().into_iter().flatten().filter(is_volume);
            let disks: Map<String, Value> = disks.map(|(name, _disk)| (name.clone(), Value::Null)).collect();
            Some((
                system.name.parse().ok()?,
                system.uid,
                json!({ "disks": disks, "nics": null, "shares": null, "devices": null }),
            ))
        };
        Self {
            stack: stack.clone(),
            systems: systems.into_iter().filter_map(entry).collect(),
            record: None,
            others: Vec::new(),
            volumes: None,
        }
    }

    pub(super) fn plan_steps(&self) -> Vec<PlanStep> {
        let steps = |(name, _uid, patch): &(Name, Uid, Value)| {
            let step = |action| PlanStep::new(action, Kind::System, name.clone());
            [
                PlanStep { spec: Some(patch.clone()), ..step(PlanAction::Update) },
                PlanStep { force: true, ..step(PlanAction::Delete) },
            ]
        };
        self.systems.iter().flat_map(steps).collect()
    }

    pub(super) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let objects = calls.acp.objects();
        if let Some((stack, patch)) = &self.record {
            objects.change(Kind::Stack, *stack, patch.clone(), None).await?;
        }
        for (_name, uid, patch) in &self.systems {
            let Some(system) = System::find(&calls.acp, uid).await? else { continue };
            calls.applied(*uid, objects.change(Kind::System, *uid, patch.clone(), None).await?.index).await?;
            let request =
                DeleteSystemRequest { purge: self.volumes.is_some(), name: to_name(&uid.to_string())?, force: true };
            optional(calls.act::<DeleteSystem>(&system, request).await)?;
        }
        if let Some((node, volumes)) = &self.volumes {
            for (volume, pool) in volumes {
                let request: DeleteVolumeRequest =
                    serde_json::from_value(json!({ "pool": pool, "volume": volume, "if_exists": true, "purge": true }))
                        .map_err(|error| Failure::internal(error.to_string()))?;
                optional(calls.acp.on(node.as_ref()).call::<DeleteVolume>(STORAGE, request).await)?;
            }
        }
        for (kind, name, uid) in &self.others {
            match optional(objects.delete(*kind, *uid).await) {
                Err(failure) if matches!(failure.code, Code::FailedPrecondition | Code::Conflict) => {
                    calls.run.push_output("notes", format!("{kind} {name} stays: {}", failure.message));
                }
                deleted => deleted.map(drop)?,
            }
        }
        calls.summarize(match self.volumes {
            Some(_) => format!("stack {} is deleted", self.stack),
            None => format!("stack {} is down; the volumes that its file names stay, and the other files of its containers are in the recycle bin", self.stack),
        });
        Ok(())
    }
}

pub(crate) async fn prepare(
    acp: Connection,
    DownStackRequest { name, volumes }: DownStackRequest,
) -> Result<Procedure, Failure> {
    let stack = Stack::read(&acp, &name).await?;
    let unknown =
        || Failure::precondition(format!("the volumes of stack {name} are not known; first: acpctl stack up"));
    let object = stack.object.as_ref().ok_or_else(unknown)?;
    let spec = acp_core_compose::stack_of(object).ok_or_else(unknown)?;
    let (mut removal, mut plan) = (Removal::of(&name, &stack.members, &spec), Plan::default());
    for (system, _uid, _patch) in &removal.systems {
        let request = DeleteSystemRequest { purge: volumes, name: system.clone(), force: true };
        match acp.at_system(system).await?.service(HYPERVISOR)?.plan::<DeleteSystem>(request).await {
            // Others may mount its volumes, which it gives up first.
            Err(failure) if failure.code == Code::FailedPrecondition => {
                drop(acp.objects().plan(removal.plan_steps()).await?)
            }
            planned => drop(planned?),
        }
        plan.effects
            .push(format!("container {system} {}", if volumes { "is deleted" } else { "goes to the recycle bin" }));
    }
    let last = |system: &Object| {
        (acp_core_compose::last_image_key(&system.name), system.spec["disks"]["root"]["image"].clone())
    };
    removal.record =
        (!volumes).then(|| (object.uid, json!({ "images": stack.members.iter().map(last).collect::<Map<_, _>>() })));
    if volumes {
        stack.check_outsiders(&acp, &Vec::from_iter(&stack.members)).await?;
        for kind in [Kind::Share, Kind::Mapping, Kind::Network] {
            let own = acp.objects().list(kind, Vec::new()).await?.into_iter().filter(|object| is_member(object, &name));
            for object in own {
                plan.effects.push(format!("{kind} {} is deleted", object.name));
                if let Some(status) = object
                    .status_as::<acp_wire_model::share::ShareStatus>()
                    .filter(|status| kind == Kind::Share && !status.path.is_empty())
                {
                    plan.warnings.push(format!("the files in {} stay on the node", status.path));
                }
                removal.others.push((kind, object.name, object.uid));
            }
        }
        removal.others.push((Kind::Stack, name.to_string(), object.uid));
        plan.effects.extend(spec.volumes.keys().map(|volume| format!("volume {volume} is deleted")));
        removal.volumes = Some((spec.host, spec.volumes));
    }
    let steps = [StackStep::Stop(Containers::of(&stack.members, None)?), StackStep::Remove(removal)];
    Ok(stack.procedure("stack-down", steps.map(Step::Stack).into(), plan))
}
