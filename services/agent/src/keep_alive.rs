//! Sends keep-alives to the hub of this node's session, so often that a silence is meaningful.
//!
//! Not part of this module: the session itself (`hub_session.rs`).

use std::{sync::Arc, time::Duration};

use acp_base::Failure;
use acp_io_daemon::every;
use acp_wire_api::{
    Empty,
    hub::{self, KeepAlive},
};
use tokio::time::timeout;

use crate::{dial, hub_session::connect_hub_at, limits::PAUSE_MIN, member::Member, node::Node};

/// Interval of the keep-alives: four within the silence after which a node may be considered dead, so two can be lost.
const PERIOD: Duration = Duration::from_millis(500);

/// Time limit for one keep-alive, including the connection to the hub. After that, a new connection is tried.
const LIMIT: Duration = Duration::from_secs(2);

/// Sends keep-alives forever, on one connection as long as it works.
pub(crate) async fn run(node: &Node, member: &Arc<Member>, with: hub::Member) -> ! {
    loop {
        let failure = match on_one_conversation(node, member, &with).await {
            Ok(never) => match never {},
            Err(failure) => failure,
        };
        tracing::debug!(controller = %with.name, reason = %failure, "cannot send keep-alives to a controller");
        dial::pause(PAUSE_MIN).await;
    }
}

async fn on_one_conversation(node: &Node, member: &Arc<Member>, with: &hub::Member) -> Result<!, Failure> {
    let late = |_late| Failure::unavailable(format!("the hub on {} did not answer in time", with.name));
    let mut local_call = timeout(LIMIT, connect_hub_at(node, member, with)).await.map_err(late)??;
    let mut period = every(PERIOD);
    loop {
        period.tick().await;
        local_call.call::<KeepAlive>(&Empty {}, "", LIMIT).await?;
    }
}
