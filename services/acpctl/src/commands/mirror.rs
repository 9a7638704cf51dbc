//! `acpctl mirror promote`, and the wait for a change of `--copies`.

use acp_base::{Failure, Name, listed};
use acp_wire_api::{
    Empty,
    cluster::{ListMirrors, PromoteMirror, PromoteMirrorRequest},
};
use serde_json::{Value, json};

use super::replica::lost_nodes;
use crate::{error::say, progress::Progress, session::Session};

/// Lets a system continue from a copy that may lack writes.
pub(super) async fn promote(session: &mut Session, (target, name): (Name, Name)) -> Result<u8, Failure> {
    let mirrors = session.acp().call::<ListMirrors>("cluster", Empty {}).await?.mirrors;
    let mirror = mirrors
        .into_iter()
        .find(|one| one.system == name && (one.node == target || one.partner.as_ref() == Some(&target)));
    let mirror =
        mirror.ok_or_else(|| Failure::not_found(format!("{target} has no copy of {name}; see: acpctl mirror list")))?;
    let other = if mirror.node == target { mirror.partner } else { Some(mirror.node) };
    say(&format!(
        "mirror of {name}: {}",
        Some(&mirror.detail).filter(|detail| !detail.is_empty()).map_or("protected", String::as_str)
    ));
    let powered_off = lost_nodes(session, other.as_ref().map_or("", Name::as_str)).await;
    let off = match powered_off.len() {
        0 => String::new(),
        count => format!(
            "confirm that {} {} powered off, and ",
            listed(&powered_off, count),
            if count > 1 { "are" } else { "is" }
        ),
    };
    session
        .confirm(&format!("{off}let {name} continue from the copy on {target}, without the writes that it lacks"))?;
    let request = PromoteMirrorRequest { target: target.clone(), system: name.clone(), powered_off };
    session.call_patiently::<PromoteMirror>("cluster", request).await?;
    let sentence = format!("system {name} is on {target}, and starts there if it was switched on");
    session.out.done(&sentence, &json!({ "name": name, "node": target })).map(|()| crate::DONE)
}

/// Waits until a system has the copies that these changed fields ask for.
pub(super) async fn wait(session: &Session, name: &Name, fields: &Value) -> Result<(), Failure> {
    if fields.get("copies").is_none() && fields.get("partner").is_none() {
        return Ok(());
    }
    let progress = Progress::new();
    session.acp().wait_for_copies(name.as_str(), fields["copies"] == 2, |detail| progress.say(detail)).await?;
    drop(progress);
    let mirrors = session.acp().call::<ListMirrors>("cluster", Empty {}).await.into_iter().flat_map(|all| all.mirrors);
    mirrors.filter(|one| one.system == *name && !one.detail.is_empty()).for_each(|one| say(&one.detail));
    Ok(())
}
