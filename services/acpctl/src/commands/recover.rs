//! `acpctl recover`.

use acp_base::Failure;
use acp_wire_api::{
    cluster::{RecoverNodeRequest, RecoveredSystem},
    orchestrator::{ORCHESTRATOR, RecoverNode},
};

use super::procedure;
use crate::{args::RecoverVerb, error::say, output::now_ms, session::Session};

/// Exit status of a plan that leaves a system behind.
const INCOMPLETE: u8 = 1;

pub(super) async fn run(session: &mut Session, verb: RecoverVerb) -> Result<u8, Failure> {
    let RecoverVerb::Node { name, systems, on, no_start, plan: is_plan, wait } = verb;
    let (request, acp) = (RecoverNodeRequest { name: name.clone(), systems, on, no_start }, session.patient());
    let plan = acp.service(ORCHESTRATOR)?.plan::<RecoverNode>(request.clone()).await?;
    let found = plan.details::<RecoverNode>()?;
    let lines: Vec<String> = found.systems.iter().map(describe).collect();
    plan.warnings.iter().for_each(|warning| say(&format!("note: {warning}")));
    if is_plan || lines.is_empty() {
        let text = if lines.is_empty() { format!("node {name} has no system to recover") } else { lines.join("\n") };
        session.out.done(&text, &found)?;
        return Ok(if found.systems.iter().all(|row| row.problem.is_empty()) { crate::DONE } else { INCOMPLETE });
    }
    lines.iter().for_each(|line| say(line));
    session.confirm(&format!(
        "confirm that {name} is powered off, and continue its systems from these copies, losing all later changes and the \
         snapshots that the copies lack"
    ))?;
    procedure::run::<RecoverNode>(session, &acp, request, wait).await
}

fn describe(RecoveredSystem { name, source, target, start, problem }: &RecoveredSystem) -> String {
    let Some(target) = target else { return format!("{name}: cannot be recovered: {problem}") };
    let source =
        source.as_ref().map_or_else(|| "it has no data".to_owned(), |copy| format!("from {}", copy.describe(now_ms())));
    let state = match (start, problem.as_str()) {
        (true, _) => "it is started",
        (false, "") => "it stays off",
        (false, problem) => problem,
    };
    format!("{name}: to {target}, {source}; {state}")
}
