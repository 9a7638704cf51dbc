//! Lets calls to offline members fail immediately instead of waiting for them, if a person is the caller.

use std::{future::Future, pin::pin, sync::Arc};

use acp_base::{Code, Failure, Party, Retry};
use acp_wire_api::hub::{ListNodes, Member as Peer, MemberLiveness, NodeFilter, NodePresence};
use tokio::time::timeout;

use crate::{
    hub_session,
    limits::{OFFLINE_ASK_AFTER, OFFLINE_LIMIT, OFFLINE_MIN},
    member::Member,
    node::Node,
};

/// Connects to a member, unless the control plane reports it as offline. Connecting executes nothing, so it can be
/// cancelled.
pub(crate) async fn unless_offline<T>(
    node: &Node,
    member: &Arc<Member>,
    to: &Peer,
    reaching: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let mut reaching = pin!(reaching);
    let reached = match timeout(OFFLINE_ASK_AFTER, &mut reaching).await {
        Ok(reached) => reached,
        Err(_elapsed) => tokio::select! {
            reached = &mut reaching => reached,
            Some(offline) = ask(node, member, to) => return Err(offline),
        },
    };
    match reached {
        Err(failure) if failure.code == Code::Unavailable => Err(ask(node, member, to).await.unwrap_or(failure)),
        reached => reached,
    }
}

/// Returns why a member cannot be reached, if the control plane answers and knows that it is offline.
async fn ask(node: &Node, member: &Arc<Member>, to: &Peer) -> Option<Failure> {
    let asked = async {
        let mut hub = hub_session::connect_hub(node, member).await?;
        hub.call::<ListNodes>(&NodeFilter { online: Some(false), ..NodeFilter::default() }, "", OFFLINE_LIMIT).await
    };
    let offline = timeout(OFFLINE_LIMIT, asked).await.ok()?.ok()?.nodes;
    let text = sentence(offline.iter().find(|presence| presence.node.uid == to.uid)?)?;
    Some(Failure { retry: Retry::Never, ..Failure::unavailable(text).responsible(Party::Operator) })
}

/// Describes how long a member has been offline. Returns `None` while its daemons may only be restarting.
fn sentence(presence: &NodePresence) -> Option<String> {
    let name = &presence.node.name;
    if presence.node.parked {
        return Some(format!(
            "node {name} is parked and offline; after you have switched it on again: acpctl node unpark {name}"
        ));
    }
    // The verdict follows a moment after the end of the session. Until then, its age is the time that the node was online.
    let for_ms = presence.liveness.as_ref().filter(|judged| judged.state != MemberLiveness::Online)?.for_ms;
    (for_ms >= crate::millis(OFFLINE_MIN))
        .then(|| format!("node {name} has been offline for {}", format_duration(for_ms)))
}

/// Formats a duration in its largest unit.
fn format_duration(ms: u64) -> String {
    let seconds = ms / 1_000;
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_short() {
        let words = [5_000, 119_999, 720_000, 7_200_000, 864_000_000].map(format_duration);
        assert_eq!(words, ["5 s", "119 s", "12 min", "2 h", "10 days"]);
    }
}
