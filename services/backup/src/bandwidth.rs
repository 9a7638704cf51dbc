//! Divides the limit of a repository or a schedule among the nodes that send. The uplink of a site is shared.

use std::{collections::BTreeSet, time::Duration};

use acp_base::{ByteSize, Failure, Uid};
use acp_core_system::schedule::share_of_bandwidth;
use acp_io_daemon::wall_now;
use acp_wire_api::cluster::{Get, GetRequest};
use acp_wire_model::Kind;

use crate::api::Api;

/// Interval in which a sender reports itself, and counts the others.
pub(crate) const PERIOD: Duration = Duration::from_secs(1);
/// Age from which a report belongs to a node that has failed.
const REPORT_AGE_MAX_MS: u64 = 30_000;

/// Returns the bytes per second that this node may send now; 0: there is no limit. `report` is called with the time if there is one.
pub(crate) async fn rate(
    api: &Api,
    kind: Kind,
    uid: Uid,
    report: impl FnOnce(Option<u64>),
) -> Result<ByteSize, Failure> {
    let object = api
        .service("cluster")
        .call::<Get>(GetRequest { local: Some(false), ..GetRequest::of(kind, uid) })
        .await?
        .object;
    let sending =
        object.slots.iter().filter(|slot| slot.data["sending_ms"].is_u64() && slot.age_ms < REPORT_AGE_MAX_MS);
    let (here, now) = (api.context.node(), wall_now());
    let senders: BTreeSet<&str> = sending.filter_map(|slot| slot.node()).chain([here.as_str()]).collect();
    let limit = object.spec["bandwidth_bytes"].as_u64().map(ByteSize);
    report(limit.map(|_limit| now.0));
    Ok(ByteSize(share_of_bandwidth(limit, object.spec["bandwidth_hours"].as_str(), senders.len(), now)))
}

/// Calls its function when it is dropped.
pub(crate) struct AtEnd<F: FnMut()>(pub(crate) F);

impl<F: FnMut()> Drop for AtEnd<F> {
    fn drop(&mut self) {
        self.0();
    }
}
