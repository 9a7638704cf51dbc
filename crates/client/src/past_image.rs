//! Finds in the log which image a container had at an earlier time.

use acp_base::{Code, Failure, Uid};
use acp_io_rpc::ServiceClient;
use acp_wire_api::{
    Empty,
    cluster::{GetAt, GetAtReply, GetAtRequest, GetStatus},
};
use acp_wire_model::{Kind, system::SystemSpec};

/// Returns the ID of the image that a container had at a time, or `None` if the log does not reach back that far.
///
/// # Errors
/// If the cluster service does not answer.
pub async fn image_at(cluster: &ServiceClient, system: Uid, time_ms: u64) -> Result<Option<Uid>, Failure> {
    let (mut low, mut high) = (1, cluster.call::<GetStatus>(Empty {}).await?.index);
    let mut last = None;
    while low <= high {
        let index = low.midpoint(high);
        let request = GetAtRequest { kind: Kind::System, name: None, uid: Some(system), node: None, index };
        match read(cluster, request).await? {
            Some(past) if past.time_ms > time_ms => high = index - 1,
            past => (low, last) = (index + 1, past.map(|past| (index, past.spec))),
        }
    }
    let Some((index, spec)) = last else { return Ok(None) };
    let spec: Option<SystemSpec> = serde_json::from_value(spec).ok();
    let Some(image) = spec.as_ref().and_then(SystemSpec::image) else { return Ok(None) };
    let request = GetAtRequest { kind: Kind::Image, name: Some(image.to_string()), uid: None, node: None, index };
    Ok(read(cluster, request).await?.map(|image| image.uid))
}

/// Returns `None` if the object did not exist yet, or the log no longer has that entry.
async fn read(cluster: &ServiceClient, request: GetAtRequest) -> Result<Option<GetAtReply>, Failure> {
    match cluster.call::<GetAt>(request).await {
        Err(failure) if matches!(failure.code, Code::NotFound | Code::FailedPrecondition) => Ok(None),
        found => found.map(Some),
    }
}
