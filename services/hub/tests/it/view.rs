//! Tests of the list of nodes: filters, and the stream of changes.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use acp_base::{Code, Uid};
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::{
    Scope,
    hub::{self as api, ListNodes, NodeChange, NodeFilter, RoleRequest, WatchNodes, WatchNodesReply},
    principal::PrincipalKind,
};

use crate::{
    node::{LIMIT, Node, PrincipalClient, directory, valid},
    peer::{Peer, key},
    world::World,
};

/// Maximum silence that the interface promises.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Roles in the test of a slow reader.
const ROLES: usize = 40;

/// Returns the request that gives a role with one unit to these nodes.
fn role(name: &str, nodes: &[&str]) -> RoleRequest {
    let nodes = Some(nodes.iter().map(|node| valid(node)).collect());
    RoleRequest { name: valid(name), units: Some(vec![valid("relay")]), nodes, requires: None, bootstrap: None }
}

fn with_role(name: &str) -> NodeFilter {
    NodeFilter { role: Some(valid(name)), ..NodeFilter::default() }
}

async fn names(node: &Node, filter: NodeFilter) -> Vec<String> {
    let reply = node.call::<ListNodes>(filter).await.expect("a list");
    reply.nodes.into_iter().map(|node| node.node.name.to_string()).collect()
}

async fn watch(node: &Node, filter: NodeFilter) -> PrincipalClient {
    node.acting(key("looker", Scope::Read)).await.stream::<WatchNodes>(&filter).await
}

fn told(reply: &WatchNodesReply) -> Vec<(&str, NodeChange)> {
    reply.events.iter().map(|event| (event.node.node.name.as_str(), event.change)).collect()
}

/// Returns the next reply with events.
async fn news(watch: &mut PrincipalClient) -> WatchNodesReply {
    loop {
        let (reply, _continues) = watch.next::<WatchNodes>().await.expect("it goes on");
        if !reply.events.is_empty() {
            return reply;
        }
    }
}

/// A watch that omits new verdicts. The leader makes them at its own times, also about members that never connect.
struct MemberWatch {
    watch: PrincipalClient,
    members: BTreeMap<Uid, api::NodePresence>,
}

impl MemberWatch {
    async fn open(node: &Node, filter: NodeFilter) -> Self {
        Self { watch: watch(node, filter).await, members: BTreeMap::new() }
    }

    /// Returns the next reply, and whether more follow.
    async fn next(&mut self) -> (WatchNodesReply, bool) {
        let (mut reply, continues) = self.watch.next::<WatchNodes>().await.expect("it goes on");
        let verdict = |node: &api::NodePresence| node.liveness.as_ref().map(|liveness| liveness.state);
        reply.events.retain(|api::NodeEvent { change, node }| {
            let before = self.members.insert(node.node.uid, node.clone());
            let is_judged_anew =
                before.is_some_and(|before| before.node == node.node && verdict(&before) != verdict(node));
            !(*change == NodeChange::Changed && is_judged_anew)
        });
        (reply, continues)
    }

    /// Returns the next reply with events.
    async fn news(&mut self) -> WatchNodesReply {
        loop {
            let (reply, _continues) = self.next().await;
            if !reply.events.is_empty() {
                return reply;
            }
        }
    }
}

#[tokio::test]
async fn nodes_are_filtered_by_role_and_presence() {
    let directory = directory();
    let (second, third) = (Peer::new("n2", 2), Peer::new("n3", 3));
    let (node, _first) = Node::with_members(directory.path(), &[&second, &third]).await;
    node.call::<api::SetRole>(role("edge", &["n2", "n3"])).await.expect("a role");
    node.call::<api::Rename>(api::RenameRequest { name: valid("n2"), to: valid("west") }).await.expect("renamed");
    let last = node.applied().await;
    node.call::<api::SetRole>(role("edge", &["west", "n3"])).await.expect("a role");
    assert_eq!(node.applied().await, last, "a change that changes nothing has no entry");
    assert_eq!(names(&node, with_role("edge")).await, ["n3", "west"]);

    node.call::<api::SetRole>(role("edge", &["n3"])).await.expect("a role");
    let all = NodeFilter::default;
    assert_eq!(names(&node, NodeFilter { service: Some(valid("relay")), ..all() }).await, ["n3"]);
    assert_eq!(names(&node, NodeFilter { online: Some(true), ..with_role("edge") }).await, [""; 0]);
    assert_eq!(names(&node, NodeFilter { controller: Some(true), ..all() }).await, ["n1"]);
    let watch = node.acting(third.principal(PrincipalKind::Node)).await.watch(None).await;
    let online = NodeFilter { online: Some(true), ..all() };
    let heard = async || seen(names(&node, online.clone()).await, |found| *found == ["n3"]);
    wait_for_async("n3 to be online", LIMIT, heard).await.expect("it watches");
    drop(watch);
    node.stop().await;
}

#[tokio::test]
async fn invalid_requests_are_rejected_and_roles_need_an_admin() {
    let directory = directory();
    let second = Peer::new("n2", 2);
    let (node, _first) = Node::with_members(directory.path(), &[&second]).await;
    let missing = node.call::<api::SetRole>(role("edge", &["n9"])).await.expect_err("nobody");
    assert_eq!((missing.code, missing.message.as_str()), (Code::NotFound, "there is no member named n9"));
    for principal in [key("ci", Scope::Write), second.principal(PrincipalKind::Node)] {
        let denied = node.acting(principal).await.call::<api::SetRole>(role("edge", &["n2"])).await;
        assert_eq!(denied.expect_err("it is admin's").code, Code::PermissionDenied);
    }
    let edgy = NodeFilter { role: Some(valid("edgy")), ..NodeFilter::default() };
    let refused = node.call::<ListNodes>(edgy.clone()).await.expect_err("no such role");
    assert_eq!(
        (refused.code, refused.message.as_str()),
        (Code::NotFound, "there is no role edgy; see the list of roles")
    );
    let refused = watch(&node, edgy).await.next::<WatchNodes>().await.expect_err("no such role");
    assert_eq!(refused.code, Code::NotFound);
    let service = NodeFilter { service: Some(valid("ape")), ..NodeFilter::default() };
    let refused = node.call::<ListNodes>(service).await.expect_err("no such service");
    assert!(refused.code == Code::InvalidArgument && refused.message.starts_with("ape is not a service"), "{refused}");
    node.stop().await;
}

#[tokio::test]
async fn a_node_watch_sends_all_nodes_then_changes_and_heartbeats() {
    let directory = directory();
    let (second, third) = (Peer::new("n2", 2), Peer::new("n3", 3));
    let (node, _first) = Node::with_members(directory.path(), &[&second]).await;
    node.call::<api::SetRole>(role("edge", &[])).await.expect("a role");
    let mut all = MemberWatch::open(&node, NodeFilter::default()).await;
    let (reply, continues) = all.next().await;
    assert_eq!((reply.current, continues, reply.revision), (true, true, 4));
    assert_eq!(told(&reply), [("n1", NodeChange::Added), ("n2", NodeChange::Added)]);
    let mut edge = MemberWatch::open(&node, with_role("edge")).await;
    let (reply, _continues) = edge.next().await;
    assert_eq!((reply.current, reply.events.len()), (true, 0));

    node.call::<api::SetRole>(role("edge", &["n2"])).await.expect("a role");
    let reply = all.news().await;
    assert_eq!((reply.current, reply.revision, told(&reply)), (false, 5, vec![("n2", NodeChange::Changed)]));
    assert_eq!(told(&edge.news().await), [("n2", NodeChange::Added)]);

    let online = node.acting(second.principal(PrincipalKind::Node)).await.watch(None).await;
    assert_eq!(told(&all.news().await), [("n2", NodeChange::Online)]);
    assert!(edge.news().await.events[0].node.online);
    drop(online);
    assert_eq!(told(&all.news().await), [("n2", NodeChange::Offline)]);
    assert_eq!(told(&edge.news().await), [("n2", NodeChange::Offline)]);

    let (_reply, token) = node.token(1).await;
    node.join(&token, &third).await.expect("it joins");
    assert_eq!(told(&all.news().await), [("n3", NodeChange::Added)]);
    node.call::<api::RemoveNode>(api::RemoveNodeRequest { name: valid("n2"), force: false }).await.expect("removed");
    assert_eq!(told(&all.news().await), [("n2", NodeChange::Removed)]);
    assert_eq!(told(&edge.news().await), [("n2", NodeChange::Removed)]);

    let heard = Instant::now();
    let (reply, _continues) = all.next().await;
    assert_eq!((reply.current, reply.events.len()), (false, 0));
    assert!(heard.elapsed() < SILENCE_MAX, "{:?} of silence", heard.elapsed());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root; run `cargo xtask test`"]
async fn members_stay_online_when_the_leader_changes() {
    let mut world = World::of_three_voters().await;
    let leader = world.leader().await;
    let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
    let all_online = NodeFilter { online: Some(true), ..NodeFilter::default() };
    for at in 0..3 {
        let online = async || {
            let listed = world.hub(at).call::<ListNodes>(all_online.clone()).await.map(|reply| reply.nodes.len());
            seen(listed, |listed| *listed == Ok(3))
        };
        wait_for_async("all to be online by the word of each", LIMIT, online)
            .await
            .expect("they watch")
            .expect("a list");
    }
    let looker = PrincipalClient::at(&world.socket(others[0]), key("looker", Scope::Read)).await.expect("it listens");
    let mut watch = looker.stream::<WatchNodes>(&NodeFilter::default()).await;
    let (first, _continues) = watch.next::<WatchNodes>().await.expect("it comes first");
    assert!(
        first.current && first.events.len() == 3 && first.events.iter().all(|event| event.node.online),
        "{first:?}"
    );

    // The agents that watched at the leader switch to other hubs.
    world.kill(leader);
    let gone = format!("n{}", leader + 1);
    let change = async || world.hub(others[1]).call::<api::SetRole>(role("edge", &[&gone])).await;
    wait_for_async("two of three to order", LIMIT, change).await.expect("there is another leader");
    let mut heard = Vec::new();
    loop {
        let reply = news(&mut watch).await;
        heard.extend(told(&reply).into_iter().map(|(name, change)| (name.to_owned(), change)));
        if reply.events.iter().any(|event| event.node.node.roles.contains(&valid("edge"))) {
            break;
        }
    }
    assert!(heard.iter().all(|(_, change)| *change == NodeChange::Changed), "{heard:?}");

    world.part(leader);
    while !heard.contains(&(gone.clone(), NodeChange::Offline)) {
        let reply = news(&mut watch).await;
        heard.extend(told(&reply).into_iter().map(|(name, change)| (name.to_owned(), change)));
    }
    assert_eq!(heard.iter().filter(|(_, change)| *change == NodeChange::Offline).count(), 1, "{heard:?}");
}

mod slow {
    use super::*;

    #[tokio::test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    async fn a_slow_reader_gets_only_the_latest_state() {
        let directory = directory();
        let others = [Peer::new("n2", 2), Peer::new("n3", 3)];
        let (node, _first) = Node::with_members(directory.path(), &others.each_ref()).await;
        // The members have so many roles with long names that one round of changes has about 8 KiB.
        let roles = (0..ROLES).map(|at| role(&format!("{at:0>63}"), &["n1", "n2", "n3"]));
        for role in roles {
            node.call::<api::SetRole>(role).await.expect("a role");
        }
        let mut slow = watch(&node, NodeFilter::default()).await;
        slow.next::<WatchNodes>().await.expect("it comes first");
        // More data than the socket buffers hold.
        let (rounds, begun) = (120, Instant::now());
        // The server disconnects a reader that stalls for 30 s, so a busy machine makes fewer changes.
        for round in (0..rounds).take_while(|_round| begun.elapsed().as_secs() < 20) {
            let nodes: &[&str] = if round % 2 == 0 { &["n1", "n2", "n3"] } else { &[] };
            node.call::<api::SetRole>(role("edge", nodes)).await.expect("a role");
        }
        // The newest state differs from all before, so that it is sent in any case.
        node.call::<api::SetRole>(role("last", &["n1"])).await.expect("a role");
        let newest = node.directory().await.revision;
        let mut replies = 0;
        loop {
            let reply = news(&mut slow).await;
            replies += 1;
            if reply.revision == newest {
                assert!(reply.events.iter().any(|event| event.node.node.roles.contains(&valid("last"))), "{reply:?}");
                break;
            }
        }
        assert!(replies < rounds / 2, "{replies} replies of {rounds} changes");
        node.stop().await;
    }
}
