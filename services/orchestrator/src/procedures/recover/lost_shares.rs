//! Keeps systems from starting with a share in a pool whose files are lost.

use acp_base::{Failure, Name};
use acp_wire_model::{Kind, share::ShareLoss};

use crate::calls::StepCalls;

/// Says why a system stays off, and how to start it.
pub(crate) fn without_backup(share: &str, is_in_pool: bool, system: &Name) -> String {
    // The refusal of the start names the commands for the system's node.
    let accept = if is_in_pool { ", or to see how it can start without them" } else { "" };
    format!("it stays off, because share {share} has no backup; when its files are back{accept}: acpctl start {system}")
}

/// Tags a share as lost on a node, or on all. Its restore ends that.
pub(crate) async fn mark(calls: &StepCalls<'_>, share: &str, node: Option<&Name>) -> Result<(), Failure> {
    change(calls, share, |loss| node.map_or(ShareLoss::Everywhere, |node| loss.with(node))).await
}

/// Changes the loss of a share. Other nodes may lose or restore their files at the same time.
pub(crate) async fn change(
    calls: &StepCalls<'_>,
    share: &str,
    edit: impl Fn(ShareLoss) -> ShareLoss,
) -> Result<(), Failure> {
    calls.acp.objects().edit(Kind::Share, share, |spec| edit(ShareLoss::of(spec)).patch()).await.map(drop)
}
