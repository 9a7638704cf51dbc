//! Gives a stack the node of its recovered containers, and writes the files of its project there.

use std::collections::BTreeMap;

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
};

/// The recovery of a stack, after that of its containers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StackRecovery {
    name: Name,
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
        let files = recovery.files(acp, &stack).await?.into_keys();
        plan.effects.extend(files.map(|path| format!("{path} is written on {}, unless it exists", recovery.target)));
        all.insert(system, recovery);
    }
    Ok(all)
}

impl StackRecovery {
    async fn files(&self, acp: &Connection, stack: &Object) -> Result<BTreeMap<String, LocalFile>, Failure> {
        let spec: StackSpec =
            stack.spec_as().map_err(|error| Failure::internal(format!("stack {}: {error}", self.name)))?;
        let own = Share::all(acp).await?.into_iter().filter(|share| is_member(&share.object, &self.name));
        Ok(project_files::to_restore(&spec, &Vec::from_iter(own.filter_map(|share| share.spec.path))))
    }

    pub(super) async fn run(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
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
        let members = calls.acp.systems().list().await?.into_iter().filter(|system| is_member(system, &self.name));
        let nodes = members.map(|system| Ok(spec_of(&system)?.node)).collect::<Result<Vec<_>, Failure>>()?;
        if !nodes.contains(&self.target) {
            return Ok(Vec::new());
        } else if nodes.iter().all(|node| *node == self.target) {
            calls.acp.objects().change(Kind::Stack, stack.uid, json!({ "host": self.target }), None).await?;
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
        lines.splice(..0, (!written.is_empty()).then(|| format!("has {} on {}", written.join(", "), self.target)));
        Ok(lines)
    }
}
