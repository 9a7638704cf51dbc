//! Keeps systems from starting with a share in a pool whose files are lost.

use acp_base::{Failure, Name};
use acp_wire_model::{Kind, notes::NOTES, repository::MUST_EXIST};
use serde_json::json;

use crate::calls::StepCalls;

/// Says why a system stays off, and how to start it.
pub(crate) fn without_backup(share: &str, is_in_pool: bool, system: &Name) -> String {
    let accept = if is_in_pool {
        format!(", or if it may be empty: acpctl share set {share} --unset tag.{MUST_EXIST}, and then")
    } else {
        String::new()
    };
    format!("it stays off, because share {share} has no backup; when its files are back{accept}: acpctl start {system}")
}

/// Tags a share as lost. Its restore removes the tag.
pub(crate) async fn mark(calls: &StepCalls<'_>, share: &Name) -> Result<(), Failure> {
    let uid = calls.acp.objects().get_consistent(Kind::Share, share.as_str()).await?.uid;
    calls.acp.objects().change(Kind::Share, uid, json!({ NOTES: { "tags": { MUST_EXIST: "" } } }), None).await.map(drop)
}
