//! Gives a stack the node of its recovered containers, and writes the files of its project there.
//!
//! **Invariant**: a stack keeps its lost host until its files are written, so that the next recovery finds it.

use std::collections::{BTreeMap, BTreeSet};

use acp_base::{Code, Failure, Name};
use acp_client::Connection;
use acp_core_compose::project_files;
use acp_wire_api::{
    backup::{RestoreFile, RestoreFileRequest},
    cluster::RecoveredSystem,
    orchestrator::stack::LocalFile,
    plan::Plan,
};
use acp_wire_model::{
    Kind, Object,
    stack::{STACK_TAG, StackSpec},
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{
    BACKUP, record,
    shares::{self, Share, tag},
};
use crate::{
    calls::{StepCalls, optional, spec_of, to_name},
    procedures::stack::is_member,
    steps::Step,
};

/// The recovery of a stack, after that of its containers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StackRecovery {
    pub(crate) name: Name,
    target: Name,
}

/// Returns the recovery of each stack of these systems, by the name of its last container.
pub(super) async fn plan(
    acp: &Connection,
    rows: &[RecoveredSystem],
    systems: &[Object],
    plan: &mut Plan,
) -> Result<BTreeMap<Name, StackRecovery>, Failure> {
    let (mut last, mut all) = (BTreeMap::new(), BTreeMap::new());
    for row in rows {
        let stack =
            systems.iter().find(|system| system.name == row.name.as_str()).and_then(|system| tag(system, STACK_TAG));
        if let Some((stack, target)) = stack.and_then(|stack| to_name(&stack).ok()).zip(row.target.clone()) {
            last.insert(stack, (row.name.clone(), target));
        }
    }
    for (name, (system, target)) in last {
        let Some(stack) = optional(acp.objects().get(Kind::Stack, name.as_str()).await)? else { continue };
        let recovery = StackRecovery { name, target };
        plan.effects.extend(recovery.describe(acp, &stack).await?);
        all.insert(system, recovery);
    }
    Ok(all)
}

/// Returns a step for each stack of the lost nodes whose containers are all on one other node already.
pub(in crate::procedures) async fn left_behind(
    acp: &Connection,
    lost: &[Name],
    plan: &mut Plan,
) -> Result<Vec<Step>, Failure> {
    let mut steps = Vec::new();
    for stack in acp.objects().list(Kind::Stack, Vec::new()).await? {
        if !stack.spec_as::<StackSpec>().is_ok_and(|spec| spec.host.is_some_and(|host| lost.contains(&host))) {
            continue;
        }
        let name = to_name(&stack.name)?;
        let mut nodes = nodes_of(acp, &name).await?;
        let Some(target) = nodes.pop_first() else { continue };
        if nodes.is_empty() && !lost.contains(&target) {
            plan.effects.push(format!("stack {name} is assigned to {target}, which has its containers"));
            let recovery = StackRecovery { name, target };
            plan.effects.extend(recovery.describe(acp, &stack).await?);
            steps.push(Step::RecoverStack(recovery));
        }
    }
    Ok(steps)
}

/// Returns the nodes of the containers of a stack.
async fn nodes_of(acp: &Connection, stack: &Name) -> Result<BTreeSet<Name>, Failure> {
    let systems = acp.systems().list().await?;
    systems.iter().filter(|system| is_member(system, stack)).map(|system| Ok(spec_of(system)?.node)).collect()
}

impl StackRecovery {
    async fn describe(&self, acp: &Connection, stack: &Object) -> Result<Vec<String>, Failure> {
        let files = self.files(acp, stack).await?.into_keys();
        Ok(files.map(|path| format!("{path} is written on {}, unless it exists", self.target)).collect())
    }

    async fn files(&self, acp: &Connection, stack: &Object) -> Result<BTreeMap<String, LocalFile>, Failure> {
        let spec: StackSpec =
            stack.spec_as().map_err(|error| Failure::internal(format!("stack {}: {error}", self.name)))?;
        let own = Share::all(acp).await?.into_iter().filter(|share| is_member(&share.object, &self.name));
        Ok(project_files::to_restore(&spec, &Vec::from_iter(own.filter_map(|share| share.spec.path))))
    }

    pub(crate) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let problem = |failure: Failure| {
            format!("{}; to see its resolved file: acpctl stack config {}", failure.message, self.name)
        };
        match self.attempt(calls).await {
            Err(failure) if matches!(failure.code, Code::Cancelled | Code::PermissionDenied) => return Err(failure),
            Ok(lines) if lines.is_empty() => {}
            result => {
                record(calls, &format!("stack/{}", self.name), result.map(|lines| lines.join("; ")).map_err(problem))
            }
        }
        Ok(())
    }

    /// Returns the result as clauses.
    async fn attempt(&self, calls: &StepCalls<'_>) -> Result<Vec<String>, Failure> {
        let stack = calls.acp.objects().get_consistent(Kind::Stack, self.name.as_str()).await?;
        let nodes = nodes_of(&calls.acp, &self.name).await?;
        if !nodes.contains(&self.target) {
            return Ok(Vec::new());
        }
        let (mut written, mut lines) = (Vec::new(), Vec::new());
        for (path, LocalFile { text, owner, .. }) in self.files(&calls.acp, &stack).await? {
            let share = shares::grant(calls, &path, &self.target).await?;
            let request = RestoreFileRequest { share, text: text.unwrap_or_default().into(), owner };
            let result =
                calls.uploads.context.client.on(Some(&self.target)).service(BACKUP).call::<RestoreFile>(request).await;
            shares::revoke(calls).await?;
            match result {
                Ok(_empty) => written.push(path),
                Err(failure) if failure.code == Code::AlreadyExists => lines.push(failure.message),
                Err(failure) => return Err(failure),
            }
        }
        if nodes.len() == 1 {
            calls.acp.objects().change(Kind::Stack, stack.uid, json!({ "host": self.target }), None).await?;
        }
        lines.splice(..0, (!written.is_empty()).then(|| format!("has {} on {}", written.join(", "), self.target)));
        Ok(lines)
    }
}
