//! Starts containers in the order of their dependencies. A failure stops nothing, and keeps only the containers from
//! starting that depend on the failed one.

use std::collections::BTreeMap;

use acp_base::{Code, Failure, Name, Retry, Uid};
use acp_client::Connection;
use acp_wire_api::{orchestrator::StartStackRequest, plan::Plan};
use acp_wire_model::{Kind, notes::NOTES};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Procedure;
use crate::{
    calls::{StepCalls, spec_of, to_name},
    steps::Step,
};

pub(crate) async fn prepare(acp: Connection, request: StartStackRequest) -> Result<Procedure, Failure> {
    let StartStackRequest { name, systems, ignore_dependencies, timeout_ms } = request;
    let mut members = acp.systems().list().await?;
    members.retain(|system| system.spec[NOTES]["tags"]["stack"] == name.as_str() && system.spec["type"] == "container");
    if let Some(missing) =
        systems.iter().flatten().find(|wanted| members.iter().all(|member| member.name != wanted.as_str()))
    {
        return Err(Failure::not_found(format!("stack {name} has no container {missing}")));
    }
    if members.is_empty() && systems.is_none() {
        return Err(Failure::not_found(format!("there is no stack {name}; see: acpctl system list --by stack")));
    }
    members
        .retain(|member| systems.as_ref().is_none_or(|wanted| wanted.iter().any(|name| name.as_str() == member.name)));
    let mut waiting = BTreeMap::new();
    for member in &members {
        waiting.insert(
            to_name(&member.name)?,
            (member.uid, spec_of(member)?.container.depends_on.0.into_keys().collect()),
        );
    }
    let stack = Stack { groups: in_order(waiting), ignore_dependencies, timeout_ms };
    let effects = stack
        .groups
        .iter()
        .flatten()
        .map(|(name, _uid)| format!("container {name} is started unless it runs"))
        .collect();
    Ok(Procedure {
        verb: "stack-start",
        object: (Kind::Manifest, name.to_string()),
        objects: members.iter().map(|member| member.uid).collect(),
        steps: if members.is_empty() { Vec::new() } else { vec![Step::StartStack(stack)] },
        undone: None,
        plan: Plan { effects, ..Plan::default() }.without_checking("whether their programs work"),
    })
}

/// Groups containers so that each one comes after those that it depends on. A cycle becomes one group.
fn in_order(mut waiting: BTreeMap<Name, (Uid, Vec<Name>)>) -> Vec<Vec<(Name, Uid)>> {
    let mut groups = Vec::new();
    while !waiting.is_empty() {
        let is_free = |others: &[Name]| others.iter().all(|other| !waiting.contains_key(other));
        let is_cycle = !waiting.values().any(|(_uid, others)| is_free(others));
        let free = waiting.iter().filter(|(_name, (_uid, others))| is_cycle || is_free(others));
        let group: Vec<_> = free.map(|(name, (uid, _others))| (name.clone(), *uid)).collect();
        waiting.retain(|name, _system| group.iter().all(|(started, _uid)| started != name));
        groups.push(group);
    }
    groups
}

/// The containers of a stack.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Stack {
    /// Containers that can start at the same time.
    groups: Vec<Vec<(Name, Uid)>>,
    ignore_dependencies: bool,
    timeout_ms: Option<u64>,
}

impl Stack {
    pub(crate) async fn start(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let (mut started, mut skipped, mut failures) = (Vec::new(), Vec::new(), Vec::new());
        for group in &self.groups {
            let results = join_all(group.iter().map(|(_name, uid)| self.bring_up(calls, *uid, &skipped))).await;
            for ((name, uid), result) in group.iter().zip(results) {
                match result {
                    Ok(()) => started.push((name, *uid)),
                    Err(failure) if ends_step(&failure) => return Err(failure),
                    Err(failure) => {
                        skipped.push(name);
                        failures.push(failure.context(format!("{name} was not started")));
                    }
                }
            }
        }
        let states = join_all(started.iter().map(|(_name, uid)| calls.wait_until_ready(*uid, self.timeout_ms))).await;
        let mut lines = Vec::new();
        for ((name, _uid), state) in started.iter().zip(states) {
            match state {
                Ok(state) => lines.push(format!("system {name} {state}")),
                Err(failure) if ends_step(&failure) => return Err(failure),
                // The failure of a dependency has been reported with the container that needs it.
                Err(failure) if failures.iter().any(|known| known.message.contains(&failure.message)) => {}
                Err(failure) => failures.push(failure),
            }
        }
        calls.summarize(lines.join("\n"));
        let Some(last) = failures.last() else { return Ok(()) };
        let all: Vec<&str> = failures.iter().map(|failure| failure.message.as_str()).collect();
        let note = "the services that were started keep running; to start the others, repeat the command";
        Err(Failure { retry: Retry::Never, ..Failure::new(last.code, format!("{}\n{note}", all.join("\n"))) })
    }

    /// Waits for the dependencies of a container. Then starts it, or restarts it if it has pending changes. The status of
    /// the `skipped` ones is that of an earlier run.
    async fn bring_up(&self, calls: &StepCalls<'_>, uid: Uid, skipped: &[&Name]) -> Result<(), Failure> {
        // An earlier attempt has started it. Another start would run a finished migration again.
        if calls.run.output("started").as_array().is_some_and(|started| started.contains(&json!(uid))) {
            return Ok(());
        }
        let system = calls.system(uid).await?;
        for (other, wanted) in system.spec.container.depends_on.0.iter().filter(|_| !self.ignore_dependencies) {
            let met = async {
                if skipped.contains(&other) {
                    return Err(Failure::precondition(format!("it depends on {other}, which was not started")));
                }
                calls.wait_for(calls.acp.systems().get(other).await?.uid, wanted.condition, self.timeout_ms).await
            };
            match met.await {
                Err(failure) if wanted.optional && !ends_step(&failure) => {
                    calls.run.push_output("notes", format!("{} starts anyway: {}", system.name, failure.message));
                }
                met => met?,
            }
        }
        if calls.system(uid).await?.status.is_some_and(|status| !status.pending.is_empty()) {
            calls.stop(uid).await?;
        }
        calls.start(uid).await?;
        calls.run.push_output("started", uid);
        calls.run.store_outputs()
    }
}

/// Whether a failure concerns the job, and not one container.
fn ends_step(failure: &Failure) -> bool {
    failure.code == Code::Cancelled || failure.retry == Retry::Later && failure.code != Code::ResourceExhausted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_start_after_their_dependencies_and_a_cycle_starts_together() {
        let name = |text: &str| to_name(text).expect("a name");
        let all = [("web", "migrate db"), ("migrate", "db"), ("db", "elsewhere"), ("a", "b"), ("b", "a")];
        let waiting = all.map(|(one, others)| (name(one), (Uid::from_u128(0), others.split(' ').map(name).collect())));
        let groups = in_order(waiting.into());
        let names: Vec<Vec<_>> =
            groups.iter().map(|group| group.iter().map(|(name, _uid)| name.as_str()).collect()).collect();
        assert_eq!(names, [vec!["db"], vec!["migrate"], vec!["web"], vec!["a", "b"]]);
    }
}
