//! Information about the API itself and about the caller.

use acp_base::Failure;
use acp_wire_api::{Scope, principal::Principal};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{call::Call, operation::Operation, response::OkResponse};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/health", "getHealth", "Returns whether this API works. Needs no API key.", health),
        Operation {
            scope: Some(Scope::Read),
            ..Operation::get("/self", "getSelf", "Returns the owner and the scope of the API key.", own)
        },
    ]
}

/// State of the API.
#[derive(Debug, Serialize, ToSchema)]
struct ApiHealth {
    /// Whether requests can be served.
    ready: bool,
    /// Reason why requests cannot be served; empty if they can.
    reason: String,
    /// Name of this node.
    node: String,
    /// Version of the program.
    version: &'static str,
}

async fn health(call: Call) -> Result<OkResponse<ApiHealth>, Failure> {
    let reason = call.app.health.reason();
    let node = call.app.context.node().to_string();
    Ok(OkResponse(ApiHealth { ready: reason.is_empty(), reason, node, version: env!("CARGO_PKG_VERSION") }))
}

async fn own(call: Call) -> Result<OkResponse<Principal>, Failure> {
    let identity = call.identity.as_deref();
    identity
        .map(|identity| OkResponse(identity.principal.clone()))
        .ok_or_else(|| Failure::internal("nobody was identified"))
}
