//! Tests with two nodes: joining and leaving a cluster, remote hubs, and sources that send invalid data.

use std::{collections::BTreeMap, net::SocketAddr};

use acp_base::{EpochId, Name, Uid, to_base64};
use acp_cluster::Config;
use acp_core_membership::{Command, Digest, NewNode, NewToken};
use acp_dev_fakes::{HubStandIn, Nodes};
use acp_dev_wait::wait_for_async;
use acp_io_rpc::Replies;
use acp_wire_api::{
    Empty,
    cluster::{self as api, JoinLogRequest, Watch, WatchChange, WatchRequest},
    hub::BootstrapRequest,
};
use acp_wire_model::{Kind, entry::Action};
use serde_json::json;

use crate::node::{LIMIT, Node, all, next, system, valid};

const FAR: Uid = Uid::from_u128(0x0200);

/// A cluster on `n2`, and the single node `n1`.
struct Pair {
    nodes: Nodes,
    far: HubStandIn,
    near: Node,
    _folder: tempfile::TempDir,
}

fn member(uid: Uid, name: &str, port: u16) -> NewNode {
    serde_json::from_value(json!({
        "uid": uid,
        "name": name,
        "address": SocketAddr::from(([192, 0, 2, 1], port)),
        "key": Digest::of(name.as_bytes()),
        "root_key": null,
        "systems": [],
    }))
    .expect("a node")
}

fn command(hub: &HubStandIn, command: &Command) {
    let command = serde_json::to_value(command).expect("JSON");
    let outcome = hub.order("test", "", Action::Membership { command }).expect("ordered");
    assert_eq!(outcome.refused, None);
}

impl Pair {
    async fn start() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let far = HubStandIn::open(folder.path());
        let mut nodes = Nodes::start();
        nodes.add("n2", "hub", HubStandIn::interfaces(), far.router());
        let near = Node::start_as("n1", &nodes.run("n1"), Config::default());
        far.begin(BootstrapRequest { node: FAR, name: valid("n2"), image: None }).expect("founded");
        let cluster = far.state().identity().expect("founded").cluster;
        let node = member(FAR, "n2", 1);
        command(&far, &Command::Init { cluster, name: valid("prod"), authority: "00".into(), node });
        let key = far.controller(FAR, &valid("n2")).key;
        command(&far, &Command::SetController { node: FAR, checkpoint_key: Some(key) });
        let token = NewToken {
            uid: Uid::from_u128(7),
            digest: Digest::of(b"token"),
            lifetime_ms: 60_000,
            uses: 3,
            no_root_key: true,
        };
        command(&far, &Command::CreateToken(token));
        let uid = near.status().await.node_uid;
        command(&far, &Command::Join { token: Digest::of(b"token"), node: member(uid, "n1", 2) });
        Self { nodes, far, near, _folder: folder }
    }

    async fn enter_request(&self) -> JoinLogRequest {
        let state = self.far.state();
        JoinLogRequest {
            cluster: state.identity().expect("founded").cluster,
            epoch: state.epoch().expect("founded").to_string(),
            node: self.near.status().await.node_uid,
            controllers: vec![self.far.controller(FAR, &valid("n2"))],
        }
    }

    async fn enter(&self) -> Result<api::JoinLogReply, acp_base::Failure> {
        let request = self.enter_request().await;
        self.near.service().call::<api::JoinLog>(request).await
    }

    /// Waits until the near replica has all entries of the far hub.
    async fn caught_up(&self) {
        let look = async || {
            let (there, here) = (self.far.state().hash().to_string(), self.near.status().await);
            if there == here.hash { Ok(()) } else { Err(format!("{here:?}")) }
        };
        wait_for_async("the replica", LIMIT, look).await.expect("it catches up");
    }
}

/// A watch that knows the objects, and panics if an object of this node disappears.
struct ObjectWatch {
    replies: Replies<Watch>,
    known: BTreeMap<Uid, String>,
}

impl ObjectWatch {
    async fn open(node: &Node) -> Self {
        let request = WatchRequest {
            object: None,
            kinds: vec![Kind::System],
            cursor: None,
            without_stats: true,
            local: None,
            on_node: false,
            uids: false,
        };
        let replies = node.service().stream::<Watch>(request).await.expect("open");
        let mut eye = Self { replies, known: BTreeMap::new() };
        eye.see_to_synced().await;
        eye
    }

    /// Reads events until `synced`. Returns the objects.
    async fn see_to_synced(&mut self) -> BTreeMap<Uid, String> {
        loop {
            let reply = next(&mut self.replies).await.expect("goes on").expect("no error");
            for event in reply.events {
                match (event.change, event.object) {
                    (WatchChange::Put, Some(object)) => drop(self.known.insert(object.uid, object.name)),
                    (WatchChange::Delete, Some(object)) => panic!("{} has vanished", object.name),
                    (WatchChange::Resync, _) => self.known.clear(),
                    (WatchChange::Synced, _) => return self.known.clone(),
                    (change, None) => panic!("{change:?} without an object"),
                }
            }
        }
    }
}

#[tokio::test]
async fn a_node_joins_and_leaves_a_cluster_with_its_objects() {
    let pair = Pair::start().await;
    let own = pair.near.create(Kind::System, "own", on_n1()).await.expect("free").uid;
    let obstacle = pair.near.create(Kind::System, "db", on_n1()).await.expect("free").uid;
    let theirs = Uid::from_u128(0x300);
    let mut spec = system();
    spec["node"] = json!("n2");
    let action = Action::Create { kind: Kind::System, name: valid("db"), uid: theirs, spec };
    pair.far.order("test", "", action).expect("ordered");
    let epoch = EpochId { number: 3, id: Uid::from_u128(0x301) };
    pair.far.order("test", "", Action::EndEpoch { epoch, reason: "recover".to_owned() }).expect("ordered");
    let alone = pair.near.status().await;

    let refused = pair.enter().await.expect_err("its system db would be lost");
    assert!(refused.code == acp_base::Code::AlreadyExists && refused.message.contains("system db ("), "{refused}");
    assert_eq!(pair.near.get(Kind::System, "db").await.expect("the node keeps its log").uid, obstacle);
    assert!(pair.far.state().get(own).is_none(), "nothing is declared");
    pair.near.service().call::<api::LeaveLog>(Empty {}).await.expect("it has not entered");
    assert_eq!(pair.near.status().await.cluster, alone.cluster);
    let delete = Action::Delete { kind: Kind::System, uid: obstacle };
    assert_eq!(pair.near.hub().order("test", "", delete).expect("ordered").refused, None);
    let is_gone = async || pair.near.get(Kind::System, "db").await.map_or(Ok(()), |db| Err(format!("{db:?}")));
    wait_for_async("the deletion", LIMIT, is_gone).await.expect("the node follows its own log");

    let mut eye = ObjectWatch::open(&pair.near).await;
    let entered = pair.enter().await.expect("the far hub answers");
    assert_eq!((entered.accepted, entered.orphans.len()), (1, 0), "{entered:?}");
    let seen = eye.see_to_synced().await;
    assert_eq!(seen, BTreeMap::from([(own, "own".to_owned()), (theirs, "db".to_owned())]));
    let status = pair.near.status().await;
    assert_eq!((status.node_uid, status.node.as_str()), (alone.node_uid, "n1"));
    assert_eq!(status.cluster, pair.far.state().identity().expect("founded").cluster);
    assert!(pair.near.hub().state().identity().is_none(), "the own hub has forgotten its log");
    let again = pair.enter().await.expect("the same again");
    assert_eq!((again.accepted, again.orphans.len()), (1, 0));

    let written = pair.near.create(Kind::System, "more", on_n1()).await.expect("ordered far away");
    assert_eq!(pair.far.state().get(written.uid).map(|record| record.name.to_string()), Some("more".into()));
    pair.caught_up().await;
    assert_eq!(pair.near.status().await.source, "hub@n2");

    let mut eye = ObjectWatch::open(&pair.near).await;
    let parted = pair.near.service().call::<api::LeaveLog>(Empty {}).await.expect("the own hub answers");
    assert_eq!(parted.accepted, 2, "{parted:?}");
    let seen = eye.see_to_synced().await;
    assert_eq!(seen, BTreeMap::from([(own, "own".to_owned()), (written.uid, "more".to_owned())]));
    let status = pair.near.status().await;
    assert_eq!(status.node_uid, alone.node_uid);
    assert_ne!(status.source, "hub@n2");
    assert!(status.epoch.starts_with("3-") && status.epoch != epoch.to_string(), "what it has seen: {}", status.epoch);
    assert!(status.cluster != alone.cluster && status.cluster != pair.far.state().identity().expect("founded").cluster);
    pair.near.create(Kind::System, "db", on_n1()).await.expect("its own names again");
    pair.near.stop().await;
    let near = Node::start_as("n1", &pair.nodes.run("n1"), Config::default());
    assert_eq!(near.list(all(Kind::System)).await.expect("listed").len(), 3, "the next life goes on alone");
    near.stop().await;
}

#[tokio::test]
async fn objects_follow_the_new_name_of_their_node() {
    let pair = Pair::start().await;
    let own = pair.near.create(Kind::System, "own", on_n1()).await.expect("free").uid;
    let node = pair.near.status().await.node_uid;
    command(&pair.far, &Command::Rename { node, to: valid("west") });
    let entered = pair.enter().await.expect("the far hub answers");
    assert_eq!((entered.accepted, entered.orphans.len()), (1, 0), "{entered:?}");
    let there = pair.far.state().get(own).map(|record| record.value["node"].clone());
    assert_eq!(there, Some(json!("west")));
    assert_eq!(pair.near.status().await.node.as_str(), "west");
    pair.near.stop().await;
}

/// Waits until the near replica reports that its node was removed.
async fn taken_out(near: &Node) {
    let look = async || match near.status().await {
        status if status.degraded.contains("removed from its cluster") => Ok(()),
        status => Err(format!("{status:?}")),
    };
    wait_for_async("the departure", LIMIT, look).await.expect("it is said");
}

#[tokio::test]
async fn a_system_is_refused_on_another_node_than_its_local_share() {
    let pair = Pair::start().await;
    pair.enter().await.expect("the far hub answers");
    let near = &pair.near;
    near.create(Kind::Pool, "bulk", json!({})).await.expect("a pool");
    near.create(Kind::Share, "docs", json!({"pool": "bulk"})).await.expect("a share");
    let with_docs = |node: &str| json!({"node": node, "shares": {"docs": {}}});
    let first =
        Action::Create { kind: Kind::System, name: valid("first"), uid: Uid::from_u128(0x300), spec: with_docs("n2") };
    assert_eq!(pair.far.order("test", "", first).expect("ordered").refused, None);

    let created = near.create(Kind::System, "second", with_docs("n1")).await.expect_err("its files are on n2");
    let uid = near.create(Kind::System, "second", on_n1()).await.expect("without the share").uid;
    let patch = json!({"shares": {"docs": {}}});
    let request = api::UpdateRequest { kind: Kind::System, uid, patch, runtime: None, if_version: None };
    let changed = near.service().call::<api::Update>(request).await.expect_err("its files are on n2");
    for failure in [created, changed] {
        assert!(failure.message.contains("share docs, which are in a local pool of n2"), "{failure}");
    }

    let request = api::TakeOverSystemRequest { name: valid("first"), target: valid("n1"), backup: Some("1".into()) };
    let failure = near.service().call::<api::TakeOverSystem>(request).await.expect_err("the files would stay behind");
    assert!(failure.message.ends_with("acpctl recover node n2 --systems first"), "{failure}");
}

fn on_n1() -> serde_json::Value {
    let mut spec = system();
    spec["node"] = json!("n1");
    spec
}

#[tokio::test]
async fn a_removed_node_does_not_report_its_objects_as_deleted() {
    let pair = Pair::start().await;
    let own = pair.near.create(Kind::System, "own", on_n1()).await.expect("free").uid;
    pair.enter().await.expect("the far hub answers");
    pair.caught_up().await;
    let node = pair.near.status().await.node_uid;
    let mut eye = ObjectWatch::open(&pair.near).await;
    command(&pair.far, &Command::Leave { node });
    taken_out(&pair.near).await;
    assert_eq!(pair.near.get(Kind::System, "own").await.expect("it is there still").uid, own);
    let failure = pair.near.create(Kind::System, "lost", on_n1()).await.expect_err("it accepts no changes");
    // The node was about to become a controller when it left.
    pair.near.hub().prepare();
    assert_eq!(failure.changed, acp_base::Change::None, "{failure}");
    let parted = pair.near.service().call::<api::LeaveLog>(Empty {}).await.expect("the own hub answers");
    assert_eq!(parted.accepted, 1, "{parted:?}");
    // The watch panics if an object disappears, so there was no such event between the removal and the resync.
    assert_eq!(eye.see_to_synced().await, BTreeMap::from([(own, "own".to_owned())]));
    pair.near.create(Kind::System, "more", on_n1()).await.expect("it goes on alone");
    pair.near.stop().await;
}

#[tokio::test]
async fn a_readmitted_node_declares_its_objects_again() {
    let pair = Pair::start().await;
    let own = pair.near.create(Kind::System, "own", on_n1()).await.expect("free").uid;
    pair.enter().await.expect("the far hub answers");
    let deleted = pair.near.create(Kind::System, "deleted", on_n1()).await.expect("ordered far away").uid;
    pair.caught_up().await;
    let node = pair.near.status().await.node_uid;
    let mut eye = ObjectWatch::open(&pair.near).await;
    let rejoin = || Command::Rejoin { token: Digest::of(b"token"), node: member(node, "n1", 2) };

    command(&pair.far, &Command::Remove { name: valid("n1") });
    taken_out(&pair.near).await;
    assert!(pair.far.state().get(own).is_none(), "the cluster has it no more");
    command(&pair.far, &rejoin());
    let entered = pair.enter().await.expect("in the same epoch");
    assert_eq!((entered.accepted, entered.orphans.len()), (2, 0), "{entered:?}");
    assert_eq!(eye.see_to_synced().await.len(), 2);
    assert!(pair.far.state().get(own).is_some(), "it is declared again");
    pair.caught_up().await;

    // The node is off while it is removed and added again, and while those entries are compacted. So it receives only a
    // snapshot without its objects.
    pair.near.stop().await;
    let delete = Action::Delete { kind: Kind::System, uid: deleted };
    assert_eq!(pair.far.order("test", "", delete).expect("ordered").refused, None);
    command(&pair.far, &Command::Leave { node });
    command(&pair.far, &rejoin());
    pair.far.compact();
    let near = Node::start_as("n1", &pair.nodes.run("n1"), Config::default());
    let pair = Pair { near, ..pair };
    taken_out(&pair.near).await;
    assert_eq!(pair.near.get(Kind::System, "own").await.expect("it is there still").uid, own);
    let entered = pair.enter().await.expect("in the same epoch");
    assert_eq!((entered.accepted, entered.orphans.len()), (1, 1), "what was deleted stays deleted: {entered:?}");
    pair.caught_up().await;
    assert_eq!(pair.near.get(Kind::System, "own").await.expect("it is there").uid, own);
    pair.near.stop().await;
}

/// Waits until the near replica follows this source.
async fn follows(near: &Node, source: &str) {
    let look = async || match near.status().await {
        status if status.source == source => Ok(()),
        status => Err(format!("{status:?}")),
    };
    wait_for_async(source, LIMIT, look).await.expect("it is followed");
}

#[tokio::test]
async fn a_dismissed_controller_switches_to_a_hub_with_a_quorum() {
    let pair = Pair::start().await;
    pair.enter().await.expect("the far hub answers");
    let node = pair.near.status().await.node_uid;
    let key = pair.near.hub().controller(node, &valid("n1")).key;
    command(&pair.far, &Command::SetController { node, checkpoint_key: Some(key) });
    pair.near.hub().begin_with(&pair.far.state());
    follows(&pair.near, "hub").await;
    pair.caught_up().await;
    // The node's own hub does not receive this entry.
    pair.near.hub().degrade("the leader cannot reach a majority of the voters");
    command(&pair.far, &Command::SetController { node, checkpoint_key: None });
    pair.caught_up().await;
    let status = pair.near.status().await;
    assert_eq!((status.source.as_str(), status.degraded.as_str()), ("hub@n2", ""));
    pair.near.create(Kind::System, "a", on_n1()).await.expect("ordered far away");
    pair.near.stop().await;
}

#[tokio::test]
async fn the_own_hub_is_followed_while_no_hub_has_a_quorum() {
    let pair = Pair::start().await;
    pair.enter().await.expect("the far hub answers");
    let node = pair.near.status().await.node_uid;
    let key = pair.near.hub().controller(node, &valid("n1")).key;
    command(&pair.far, &Command::SetController { node, checkpoint_key: Some(key) });
    pair.near.hub().begin_with(&pair.far.state());
    follows(&pair.near, "hub").await;
    pair.far.degrade("far away");
    let (asked, mut seen) = tokio::sync::watch::channel(0);
    pair.far.tamper(move |reply| {
        asked.send_modify(|count| *count += 1);
        Some(reply)
    });
    pair.near.hub().degrade("here");
    let looked = tokio::time::timeout(LIMIT, seen.wait_for(|count| *count >= 2)).await;
    assert!(*looked.expect("it looks for another one").expect("the hub lives") >= 2);
    assert_eq!(pair.near.status().await.source, "hub");
    pair.far.degrade("");
    follows(&pair.near, "hub@n2").await;
    pair.near.hub().degrade("");
    follows(&pair.near, "hub").await;
    pair.near.stop().await;
}

#[tokio::test]
async fn an_interrupted_switch_continues_after_a_restart() {
    let pair = Pair::start().await;
    let mut spec = system();
    spec["node"] = json!("n1");
    let own = pair.near.create(Kind::System, "own", spec).await.expect("free").uid;
    // The data of the far hub is invalid, so the node neither joins nor loses its state.
    pair.far.tamper(|mut reply| {
        if let Some(checkpoint) = &mut reply.checkpoint {
            checkpoint.signature = "00".repeat(64);
        }
        Some(reply)
    });
    let failure = pair.enter().await.expect_err("forged");
    assert!(failure.message.contains("its signature does not match the key of controller"), "{failure}");
    let name: Name = valid("n1");
    assert_eq!(pair.near.get(Kind::System, "own").await.expect("as before").uid, own);
    pair.near.stop().await;
    pair.far.tamper(Some);
    let near = Node::start_as(name.as_str(), &pair.nodes.run("n1"), Config::default());
    let there = pair.far.state().identity().expect("founded").cluster;
    let entered = async || match near.status().await {
        status if status.cluster == there => Ok(()),
        status => Err(status.degraded),
    };
    wait_for_async("the cluster", LIMIT, entered).await.expect("it goes on by itself");
    assert_eq!(near.get(Kind::System, "own").await.expect("taken along").uid, own);
    let retired = async || match near.hub().state().identity() {
        None => Ok(()),
        Some(_) => Err("it has its log"),
    };
    wait_for_async("the own hub", LIMIT, retired).await.expect("it forgets");
    near.stop().await;
}

#[tokio::test]
async fn a_hub_with_invalid_data_is_avoided_and_its_data_rejected() {
    let pair = Pair::start().await;
    pair.enter().await.expect("the far hub answers");
    pair.caught_up().await;
    let before = pair.near.status().await;
    pair.far.tamper(|mut reply| {
        for entry in &mut reply.entries {
            *entry = to_base64(b"forged");
        }
        Some(reply)
    });
    let spec = json!({"node": "n2", "cpus": 1, "memory_bytes": 64 << 20});
    let action = Action::Create { kind: Kind::System, name: valid("x"), uid: Uid::from_u128(0x400), spec };
    pair.far.order("test", "", action).expect("ordered");
    let refused = async || {
        let status = pair.near.status().await;
        let is_said = status.degraded.contains("do not match its checkpoint") || status.source.is_empty();
        if is_said { Ok(status) } else { Err(status.degraded) }
    };
    let status = wait_for_async("the refusal", LIMIT, refused).await.expect("it is said");
    assert_eq!((status.index, status.hash), (before.index, before.hash));
    pair.near.stop().await;
}
