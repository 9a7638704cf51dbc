//! Simulated hub: voters, join requests and roles.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use acp_base::{Failure, Uid};
use acp_io_daemon::Router;
use acp_wire_api::{
    Empty, Method, agent,
    hub::{self, JoinOutcome, QuorumStatus, VoterStatus},
};

use super::bench::{RequestLog, answer, lab, member, name};

/// Returns the join request of node `n4`.
pub(super) const REQUEST: Uid = Uid::from_u128(0xa5);

fn noted<M: Method>(
    router: &mut Router,
    heard: &RequestLog,
    reply: impl Fn(M::Request) -> M::Reply + Send + Sync + 'static,
) where
    M::Request: Clone + Send + 'static,
{
    let mut routes = router.with(heard);
    routes.once::<M, _>(move |heard, call| {
        heard.note::<M>(&call.request);
        answer(reply(call.request))
    });
}

fn done<M: Method<Reply = Empty>>(router: &mut Router, heard: &RequestLog)
where
    M::Request: Clone + Send + 'static,
{
    noted::<M>(router, heard, |_request| Empty {});
}

fn quorum(leader: &str, degraded: &str) -> QuorumStatus {
    let voter = |number: u128, role: &str, lag_entries| VoterStatus {
        uid: Uid::from_u128(number),
        name: format!("n{number}"),
        role: role.to_owned(),
        lag_entries,
        contact_age_ms: lag_entries.map(|_known| 2_000),
    };
    QuorumStatus {
        node: name("n1"),
        epoch: "2-0a".into(),
        term: 4,
        leader: Some(name(leader)),
        degraded: degraded.to_owned(),
        applied: 99,
        max_voters: 3,
        voters: vec![voter(1, "leader", None), voter(2, "follower", Some(7)), voter(3, "learner", None)],
    }
}

pub(super) fn backup() -> hub::BackupReply {
    hub::BackupReply {
        version: 1,
        cluster: lab().uid,
        name: "lab".into(),
        index: 99,
        hash: "cc".repeat(32),
        time_ms: 1_000,
        image: "aW1hZ2U=".into(),
        authority: "-----BEGIN PRIVATE KEY-----".into(),
    }
}

/// Sends the present nodes, and then the removal of one. Each watch after the first one has missed that another node
/// has joined.
fn watch_nodes(router: &mut Router, heard: &RequestLog) {
    let (heard, watches) = (heard.clone(), Arc::new(AtomicU32::new(0)));
    router.stream::<hub::WatchNodes, _, _>(move |call, sink| {
        heard.note::<hub::WatchNodes>(&call.request);
        let is_first = watches.fetch_add(1, Ordering::Relaxed) == 0;
        async move {
            let event = |change, number, online| {
                let verdict = if online { hub::Verdict::Online } else { hub::Verdict::Offline };
                hub::NodeEvent {
                    change,
                    node: hub::NodePresence { node: member(number), online, verdict, liveness: None, for_ms: None },
                }
            };
            let reply = |current, events| hub::WatchNodesReply {
                revision: 7,
                current,
                events,
                age_ms: 0,
                degraded: String::new(),
            };
            let came = hub::NodeChange::Added;
            if is_first {
                sink.send(reply(true, vec![event(came, 1, true), event(came, 2, true)])).await?;
                sink.send(reply(false, vec![event(hub::NodeChange::Offline, 2, false)])).await?;
                return Err(Failure::unavailable("the hub is ending"));
            }
            sink.send(reply(true, [1, 2, 4].map(|number| event(came, number, number != 2)).to_vec())).await?;
            sink.send(reply(false, vec![event(hub::NodeChange::Removed, 4, true)])).await?;
            std::future::pending().await
        }
    });
}

pub(super) fn add_to_hub(router: &mut Router, heard: &RequestLog) {
    watch_nodes(router, heard);
    router.once::<hub::GetQuorum, _, _>(|_call| answer(quorum("n1", "")));
    noted::<hub::Transfer>(router, heard, |request| {
        quorum(request.to.as_ref().map_or("n2", |to: &acp_base::Name| to.as_str()), "")
    });
    noted::<hub::SetVoters>(router, heard, |_request| quorum("n1", ""));
    let plan = |obstacle: Option<&str>| hub::UpgradePlan {
        level: 1,
        to: 2,
        obstacles: obstacle.into_iter().map(str::to_owned).collect(),
        effects: vec!["programs that only support level 1 can no longer join this cluster".to_owned()],
    };
    let (asks, told) = (AtomicU32::new(0), plan);
    router.once::<hub::GetFeatureLevel, _, _>(move |_call| {
        // The first caller gets a plan with a node that is not upgraded yet.
        let is_first = asks.fetch_add(1, Ordering::Relaxed) == 0;
        answer(told(is_first.then_some("node n2 runs hub with level 1")))
    });
    noted::<hub::Upgrade>(router, heard, move |_request| hub::UpgradePlan { level: 2, ..plan(None) });
    noted::<hub::Recover>(router, heard, |request| {
        quorum("n1", if request.plan { "what n2 had acknowledged is lost" } else { "" })
    });
    noted::<hub::Backup>(router, heard, |_request| backup());
    noted::<hub::Restore>(router, heard, |request| {
        quorum("n1", if request.plan { "cluster lab restarts at entry 99" } else { "" })
    });
    done::<hub::Rename>(router, heard);
    done::<hub::Readdress>(router, heard);
    done::<hub::Park>(router, heard);
    done::<hub::Unpark>(router, heard);
    done::<hub::Approve>(router, heard);
    done::<hub::Reject>(router, heard);
    done::<hub::SetRole>(router, heard);
    router.once::<hub::ListRequests, _, _>(|_call| {
        let asked = |number: u128, request| hub::PendingJoinRequest {
            request,
            node: Uid::from_u128(number),
            name: name(&format!("n{number}")),
            address: format!("10.0.0.{number}:9932"),
            fingerprint: "dd".repeat(32),
            requested_ms: 1_000,
            until_ms: 2_000,
        };
        answer(hub::ListRequestsReply { requests: vec![asked(4, REQUEST), asked(5, Uid::from_u128(0xb6))] })
    });
    router.once::<hub::ListRoles, _, _>(|_call| {
        let (units, nodes) = (vec![name("api"), name("hub")], vec![name("n1")]);
        let role = hub::Role { name: name("edge"), units, nodes, requires: Vec::new(), bootstrap: Vec::new() };
        answer(hub::ListRolesReply { roles: vec![role] })
    });
}

pub(super) fn add_to_agent(router: &mut Router, heard: &RequestLog) {
    noted::<agent::Rejoin>(router, heard, |_request| joined());
    let mut routes = router.with(heard);
    routes.stream::<agent::RequestJoin, _>(|heard, call, sink| {
        heard.note::<agent::RequestJoin>(&call.request);
        async move {
            let reply = |outcome, joined| agent::RequestJoinReply {
                outcome,
                request: Some(REQUEST),
                authority: "ee".repeat(32),
                fingerprint: "dd".repeat(32),
                joined,
            };
            sink.send(reply(JoinOutcome::Waiting, None)).await?;
            match call.request.member.as_str() {
                "10.0.0.1" => Ok(reply(JoinOutcome::Admitted, Some(joined()))),
                "10.0.0.2" => Ok(reply(JoinOutcome::AlreadyJoined, Some(joined()))),
                "10.0.0.3" => Ok(reply(JoinOutcome::Rejected, None)),
                "10.0.0.4" => Ok(reply(JoinOutcome::TimedOut, None)),
                "10.0.0.5" => Ok(reply(JoinOutcome::Disabled, None)),
                other => Err(Failure::unavailable(format!("nobody answers at {other}"))),
            }
        }
    });
}

fn joined() -> agent::JoinReply {
    agent::JoinReply { cluster: lab(), node: member(1), root_key: true }
}
