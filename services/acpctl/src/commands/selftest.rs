//! `acpctl selftest`: starts the job, and prints its checks.

use acp_base::{Failure, Name};
use acp_wire_api::orchestrator::{Selftest, SelftestRequest};
use serde_json::json;

use super::procedure;
use crate::{args::Wait, session::Session};

pub(super) async fn run(session: &mut Session, nodes: Vec<Name>, wait: Wait) -> Result<u8, Failure> {
    let (acp, request) = (session.acp().clone(), SelftestRequest { nodes });
    let Some(job) = procedure::until_halted::<Selftest>(session, &acp, request, wait).await? else {
        return Ok(crate::DONE);
    };
    let [nodes, checks] =
        ["nodes", "checks"].map(|key| procedure::output(&job, key).as_array().cloned().unwrap_or_default());
    if session.out.is_for_people() {
        // A table would cut off the remedies.
        for check in &checks {
            let [node, name, result, detail] =
                ["node", "name", "result", "detail"].map(|key| check[key].as_str().unwrap_or_default());
            session.out.writer().text(&format!("{result}  {node}  {name:<9}  {detail}\n"))?;
        }
    } else {
        session.out.value(&json!({ "nodes": nodes, "checks": checks }))?;
    }
    let job = procedure::succeeded(job)?;
    if session.out.is_for_people() {
        session.out.writer().text(&format!("{}\n", procedure::summary(&job)))?;
    }
    Ok(crate::DONE)
}
