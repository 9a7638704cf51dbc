//! Handlers that change the runtime state of systems.

use std::sync::Arc;

use acp_base::Failure;
use acp_core_cdb::Key;
use acp_io_daemon::{Call, Caller, PreparedCall};
use acp_wire_api::{
    Empty,
    cluster::{ForgetStaleCopy, ForgetStaleCopyRequest, ReportPower, ReportPowerRequest, RequestPower},
    plan::Plan,
};
use acp_wire_model::{
    Kind,
    entry::{Action, PowerReport},
    runtime::Power,
};
use serde_json::{Value, json};

use super::App;

pub(super) async fn request_power(app: Arc<App>, call: Call<RequestPower>) -> Result<PreparedCall<Power>, Failure> {
    let system = app.database.get(Kind::System, Key::Name(call.request.name.clone())).await?.view.uid;
    let action = Action::Power { system, intent: call.request.intent, report: None };
    app.check_action(&call.caller, &action).await?;
    Ok(PreparedCall::new(
        Plan::effect("the log records the request, and the node of the system follows it"),
        async move {
            app.commit(&call, &action)
                .await?
                .power
                .ok_or_else(|| Failure::not_found("the system was deleted meanwhile"))
        },
    ))
}

pub(super) async fn report_power(app: Arc<App>, call: Call<ReportPower>) -> Result<Empty, Failure> {
    let ReportPowerRequest { uid, intent, observed } = call.request;
    let node = app.database.get(Kind::Node, Key::Name(app.here().to_string())).await?.view.uid;
    let action = Action::Power { system: uid, intent, report: Some(PowerReport { node, observed }) };
    app.propose(&call, &action).await.map(|_written| Empty {})
}

pub(super) async fn forget_stale_copy(
    app: Arc<App>,
    call: Call<ForgetStaleCopy>,
) -> Result<PreparedCall<Empty>, Failure> {
    let ForgetStaleCopyRequest { name, disk } = &call.request;
    app.reach(Some(app.hubs.read_index().await?)).await?;
    let system = app.database.get(Kind::System, Key::Name(name.to_string())).await?.view;
    if system.record.as_ref().is_none_or(|record| !record.runtime.stale_copies.0.contains_key(disk)) {
        return Err(Failure::precondition(format!(
            "disk {disk} of system {name} has no unused copy; see: acpctl system show {name}"
        )));
    }
    let runtime = Some(json!({ "stale_copies": { disk.as_str(): null } }));
    let (uid, if_version) = (system.uid, Some(system.version()));
    let action = Action::Update { kind: Kind::System, uid, patch: json!({}), runtime, if_version };
    app.prepare(call, action, |_caller, _written| Empty {}).await
}

/// Rejects a patch of the runtime state that this caller may not write.
pub(super) fn check_patch(caller: &Caller, kind: Kind, patch: &Value) -> Result<(), Failure> {
    let allowed: &[&str] = match (kind, caller.daemon()) {
        (Kind::System, Some("hypervisor")) => &["created_volumes", "disk_generation", "hold", "stale_copies"],
        (Kind::System, None) => &["previous_image", "rollbacks", "trial"],
        _ => &[],
    };
    let fields = patch.as_object().ok_or_else(|| Failure::invalid("runtime: give an object with fields"))?;
    match fields.keys().find(|field| !allowed.contains(&field.as_str())) {
        None => Ok(()),
        Some(field) => Err(Failure::invalid(format!("runtime.{field}: this field cannot be changed directly"))),
    }
}
