//! Removes a node from the cluster by a call to its agent. The node's connections are closed when its membership ends,
//! sometimes before the reply has arrived.

use std::time::Duration;

use acp_base::{Change, Code, Failure, Name};
use acp_io_rpc::{ServiceClient, until};
use acp_wire_api::{
    Empty,
    agent::{LeaveCluster, LeaveClusterRequest, ListMembers},
};
use tokio::time::Instant;

/// Time limit for the other members to learn that the node has left, if its reply was lost. Usually this takes
/// milliseconds.
const HEARD_WITHIN: Duration = Duration::from_secs(5);
/// Delay before the list of members is read again.
const PAUSE: Duration = Duration::from_millis(50);

/// Removes a node from its cluster. `there` is the agent of the node. `here` is the agent of a remaining node, which
/// says whether the node is gone if the reply is lost. In this case, the node may still be deleting its cluster state
/// for a moment.
///
/// # Errors
/// Errors of [`LeaveCluster`].
pub async fn leave(there: &ServiceClient, here: &ServiceClient, node: &Name, force: bool) -> Result<(), Failure> {
    let failure = match there.call::<LeaveCluster>(LeaveClusterRequest { force }).await {
        Ok(Empty {}) => return Ok(()),
        Err(failure) if failure.code == Code::Unavailable && failure.changed == Change::Unknown => failure,
        Err(failure) => return Err(failure),
    };
    let look = || async {
        let members = here.call::<ListMembers>(Empty {}).await?;
        if members.nodes.iter().any(|member| member.name == *node) { Err(failure.clone()) } else { Ok(()) }
    };
    until(Instant::now() + HEARD_WITHIN, PAUSE, "the removal of a node", look).await
}
