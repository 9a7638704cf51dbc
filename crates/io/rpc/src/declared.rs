//! Looks up declared objects, and confirms that an object does not exist.
//!
//! The database of a node may lack changes that another node has confirmed, or a change whose reply was lost. An
//! outdated object is good enough for a caller that wants to change it, because the log rejects conflicts. A missing
//! object is not: the caller would conclude that there is nothing to delete.

use acp_base::{Code, Failure};
use acp_wire_api::cluster::{Get, GetReply, GetRequest};

use crate::ServiceClient;

/// Gets an object from a cluster service. If a declared object is missing, repeats the request as a linearizable read.
/// Reported objects are not in the log, so their request is not repeated.
///
/// # Errors
/// `NotFound` only if the object does not exist. An error of the control plane, if it cannot confirm that. Otherwise
/// the errors of [`Get`].
pub async fn find_declared(cluster: &ServiceClient, request: GetRequest) -> Result<GetReply, Failure> {
    let missing = match cluster.call::<Get>(request.clone()).await {
        Err(failure) if failure.code == Code::NotFound && request.kind.is_declared() => failure,
        answer => return answer,
    };
    let newest = GetRequest { linearizable: true, ..request };
    cluster.call::<Get>(newest).await.map_err(|failure| match failure.code {
        Code::NotFound => failure,
        _ => failure.context(format!("{}, unless it has just been created", missing.message)),
    })
}
