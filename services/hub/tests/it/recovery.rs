//! Tests of backups and of recovery.

use std::{collections::BTreeSet, path::Path};

use acp_base::{Code, Failure, Uid};
use acp_io_daemon::{Context, Router};
use acp_wire_api::{
    Empty, Method, Scope,
    agent::{self, GetStatus, Introduce, ListMembers, ListMembersReply},
    hub::{self as api, BackupReply, BackupRequest, CreateKeyRequest, PrepareRequest, RecoverRequest, RestoreRequest},
    principal::PrincipalKind,
};
use acp_wire_model::format::Format;
use tokio::sync::watch;

use crate::{
    node::{LIMIT, Node, directory, valid},
    peer::Peer,
    world::agent_status,
};

async fn restore(node: &Node, backup: &BackupReply, plan: bool) -> Result<api::QuorumStatus, Failure> {
    let request = RestoreRequest { backup: backup.clone(), plan, address: None, root_key_hash: None };
    node.call::<api::Restore>(request).await
}

async fn refused(node: &Node, backup: &BackupReply) -> Failure {
    restore(node, backup, false).await.expect_err("it is refused")
}

async fn key(node: &Node, name: &str) {
    let request = CreateKeyRequest {
        name: valid(name),
        scope: Scope::Read,
        lifetime_ms: None,
        user: None,
        projects: Vec::new(),
        mode: None,
    };
    node.call::<api::CreateKey>(request).await.expect("a key");
}

/// Stand-in for the node's agent. It returns the cluster of the node, and the data for joining.
struct Agent {
    context: Context,
    cluster: watch::Sender<Option<api::Cluster>>,
    joining_node: watch::Sender<Option<api::Newcomer>>,
    members: watch::Sender<Vec<api::Member>>,
}

impl Agent {
    fn start(directory: &Path, cluster: Option<api::Cluster>) -> Self {
        let mut interface = agent::interface();
        interface.methods.retain(|method| [GetStatus::NAME, Introduce::NAME, ListMembers::NAME].contains(&method.name));
        let context = Context::for_test("agent", directory, vec![interface]);
        let (cluster, told) = watch::channel(cluster);
        let mut router = Router::new();
        router.once::<GetStatus, _, _>(move |_call| {
            let cluster = told.borrow().clone();
            std::future::ready(Ok(agent_status(Uid::from_u128(1), "n1", cluster)))
        });
        let (joining_node, presented) = watch::channel(None);
        router.once::<Introduce, _, _>(move |_call| {
            let joining_node = presented.borrow().clone();
            std::future::ready(joining_node.ok_or_else(|| Failure::unavailable("nobody is here")))
        });
        let (members, listed) = watch::channel(Vec::new());
        router.once::<ListMembers, _, _>(move |_call| {
            let nodes = listed.borrow().clone();
            std::future::ready(Ok(ListMembersReply { nodes, revision: 0, epoch: String::new(), age_ms: None }))
        });
        context.serve(router).expect("it serves");
        context.ready();
        Self { context, cluster, joining_node, members }
    }

    async fn stop(self) {
        self.context.drain.cancel();
        assert!(self.context.tasks.join(LIMIT).await, "tasks are left");
    }
}

#[tokio::test]
async fn a_cluster_is_restored_from_its_backup() {
    let (old, new) = (directory(), directory());
    let second = Peer::new("n2", 2);
    let (node, first) = Node::with_members(old.path(), &[&second]).await;
    let told = node.directory().await;
    let backup = node.call::<api::Backup>(BackupRequest {}).await.expect("a backup");
    assert!(backup.authority.contains("PRIVATE KEY") && !format!("{backup:?}").contains("PRIVATE"));
    assert_eq!(refused(&node, &backup).await.code, Code::Unavailable, "whether it is in a cluster is not known");
    node.stop().await;

    let (node, agent) = (Node::founded(new.path()).await, Agent::start(new.path(), Some(told.cluster.clone())));
    let member = refused(&node, &backup).await;
    assert!(member.code == Code::FailedPrecondition && member.message.contains("must leave it first"), "{member}");
    agent.cluster.send_replace(None);
    let said = restore(&node, &backup, true).await.expect("a plan").degraded;
    assert!(said.contains("cluster prod restarts") && said.contains("2 members"), "{said}");
    assert_eq!(node.status().await.cluster, None, "a plan changes nothing");
    let damaged = BackupReply { index: backup.index + 1, ..backup.clone() };
    assert_eq!(refused(&node, &damaged).await.code, Code::InvalidArgument);
    let status = restore(&node, &backup, false).await.expect("restored");
    assert!(status.epoch.starts_with("2-"), "{status:?}");
    let again = node.directory().await;
    assert_eq!((again.cluster.clone(), again.authority.clone()), (told.cluster.clone(), told.authority));
    let controllers: Vec<bool> = again.nodes.iter().map(|node| node.controller).collect();
    assert_eq!((controllers, again.epoch.clone()), (vec![true, false], status.epoch.clone()));
    let here = refused(&node, &backup).await;
    assert!(here.message.contains("to make the node a member again: acpctl cluster init prod"), "{here}");
    node.stop().await;

    let node = Node::start(new.path());
    assert_eq!(node.directory().await, again);
    let (_reply, token) = node.token(1).await;
    node.join(&token, &Peer::new("n3", 3)).await.expect("the old authority signs");
    assert_eq!(node.init(&first).await.expect("the same as before").directory.cluster, told.cluster);
    node.stop().await;
    agent.stop().await;
}

#[tokio::test]
async fn each_restore_of_a_single_voter_starts_a_later_epoch() {
    let directory = directory();
    let (node, _first) = Node::with_members(directory.path(), &[]).await;
    let cluster = node.directory().await.cluster;
    let agent = Agent::start(directory.path(), Some(cluster));
    key(&node, "before").await;
    let backup = node.call::<api::Backup>(BackupRequest {}).await.expect("a backup");
    for epoch in ["2-", "3-"] {
        key(&node, "after").await;
        let status = restore(&node, &backup, false).await.expect("restored");
        assert!(status.epoch.starts_with(epoch), "above every epoch that this node has seen: {status:?}");
        let names: Vec<String> = node.directory().await.keys.into_iter().map(|key| key.name).collect();
        assert_eq!(names, ["before"]);
    }
    let other = BackupReply { cluster: Uid::from_u128(7), ..backup };
    let refused = refused(&node, &other).await;
    assert!(refused.message.contains("the backup is from another one"), "{refused}");
    node.stop().await;
    agent.stop().await;
}

/// Both epochs started with a backup that is older than either.
#[tokio::test]
async fn a_node_can_switch_to_another_epoch_with_the_same_number() {
    let directory = directory();
    let leader = Peer::new("n2", 2);
    let (node, first) = Node::with_members(directory.path(), &[&leader]).await;
    let told = node.directory().await;
    let agent = Agent::start(directory.path(), Some(told.cluster.clone()));
    let controller = |member: &api::Member| api::Member { controller: true, ..member.clone() };
    agent.members.send_replace(told.nodes.iter().map(controller).collect());
    for (epoch, is_kept) in [(told.epoch.as_str(), true), ("1-ffffffff", false)] {
        let (group, authority) = (Uid::from_u128(9), String::new());
        let (cluster, node_uid) = (told.cluster.uid, first.uid);
        let request = PrepareRequest { cluster, epoch: epoch.to_owned(), group, node: node_uid, authority };
        let mut acting = node.acting(leader.principal(PrincipalKind::Node)).await;
        acting.call::<api::Prepare>(request).await.expect("a controller asks");
        assert_eq!(node.applied().await > 0, is_kept, "{epoch}");
    }
    node.stop().await;
    agent.stop().await;
}

#[tokio::test]
async fn the_log_of_a_single_node_is_restored_only_there() {
    let directory = directory();
    let (node, agent) = (Node::founded(directory.path()).await, Agent::start(directory.path(), None));
    let backup = node.call::<api::Backup>(BackupRequest {}).await.expect("a backup");
    assert_eq!((backup.name.as_str(), backup.authority.as_str(), backup.index), ("", "", 2));
    let said = restore(&node, &backup, true).await.expect("a plan").degraded;
    assert_eq!(said, "the log of this single node restarts at entry 2 with 1 objects");
    let status = restore(&node, &backup, false).await.expect("restored");
    assert!(status.epoch.starts_with("2-") && node.applied().await == 3, "{status:?}");
    node.stop().await;
    agent.stop().await;

    let other = self::directory();
    let (node, agent) = (Node::start(other.path()), Agent::start(other.path(), None));
    node.found(&Peer::new("n7", 7)).await.expect("a log");
    let refused = refused(&node, &backup).await;
    assert!(refused.message.contains("can only be restored on that node"), "{refused}");
    node.stop().await;
    agent.stop().await;
}

/// The new machine has only the name and address of the old one.
#[tokio::test]
async fn a_node_missing_in_the_backup_can_restore_the_cluster() {
    let (old, new) = (directory(), directory());
    let (node, _first) = Node::with_members(old.path(), &[&Peer::new("n2", 2)]).await;
    let told = node.directory().await;
    let backup = node.call::<api::Backup>(BackupRequest {}).await.expect("a backup");
    node.stop().await;

    let machine = Peer { uid: Uid::from_u128(7), root_key_hash: Some("ab".repeat(32)), ..Peer::new("n1", 1) };
    let (node, agent) = (Node::start(new.path()), Agent::start(new.path(), None));
    node.found(&machine).await.expect("a log");
    let own = api::Newcomer { systems: vec![valid("own")], ..machine.presents() };
    agent.joining_node.send_replace(Some(own));
    let guests = refused(&node, &backup).await;
    assert!(guests.code == Code::FailedPrecondition && guests.message.contains("has its own systems"), "{guests}");
    assert!(!new.path().join("state/hub/authority.key").exists(), "nothing was changed");

    agent.joining_node.send_replace(Some(machine.presents()));
    let said = restore(&node, &backup, true).await.expect("a plan").degraded;
    assert!(said.contains("with the same name is renamed to n1-lost"), "{said}");
    let status = restore(&node, &backup, false).await.expect("restored");
    assert!(status.epoch.starts_with("2-"), "{status:?}");
    let again = node.directory().await;
    assert_eq!((&again.cluster, &again.authority), (&told.cluster, &told.authority));
    let members = |directory: &api::Directory| {
        let member = |node: &api::Member| (node.uid.as_u128(), node.name.to_string(), node.controller);
        directory.nodes.iter().map(member).collect::<BTreeSet<_>>()
    };
    let expected = [(1, "n1-lost", false), (2, "n2", false), (7, "n1", true)];
    assert_eq!(members(&again), expected.map(|(uid, name, controls)| (uid, name.to_owned(), controls)).into());
    assert!(again.keys.iter().any(|key| key.name == "root@n1" && key.hash == "ab".repeat(32)), "{:?}", again.keys);
    let addresses: BTreeSet<&str> = again.nodes.iter().map(|node| node.address.as_str()).collect();
    assert!(addresses.contains("10.0.0.1:9932") && addresses.len() == 3, "{addresses:?}");
    node.stop().await;

    let node = Node::start(new.path());
    assert_eq!(members(&node.directory().await), members(&again));
    let (_reply, token) = node.token(1).await;
    node.join(&token, &Peer::new("n3", 3)).await.expect("the old authority signs");
    node.stop().await;
    agent.stop().await;
}

#[tokio::test]
async fn a_hub_without_its_directory_starts_from_the_replica() {
    let directory = directory();
    let (node, first) = Node::with_members(directory.path(), &[]).await;
    key(&node, "ci").await;
    let (told, image) = (node.directory().await, node.call::<api::Backup>(BackupRequest {}).await.expect("one").image);
    let state = node.state();
    node.stop().await;
    let lost = |keep: &str| {
        for file in std::fs::read_dir(&state).expect("readable").map(|file| file.expect("readable").path()) {
            if !file.to_string_lossy().contains(keep) {
                std::fs::remove_file(file).expect("there");
            }
        }
    };
    lost("authority");
    let request = api::BootstrapRequest { node: first.uid, name: valid("n1"), image: Some(image.clone()) };
    let node = Node::start(directory.path());
    let founded = node.call::<api::Bootstrap>(request.clone()).await.expect("a log");
    assert!(founded.epoch.starts_with("2-"), "what others may have of the old one is not known: {founded:?}");
    assert_eq!(node.call::<api::Bootstrap>(request.clone()).await.expect("the same again"), founded);
    assert_eq!(node.directory().await.keys, told.keys);
    node.stop().await;

    lost("nothing");
    let node = Node::start(directory.path());
    let refused = node.call::<api::Bootstrap>(request).await.expect_err("nobody can sign");
    assert_eq!(refused.code, Code::FailedPrecondition);
    assert!(refused.message.contains("restore both from a backup"), "{refused}");
    node.stop().await;
}

#[tokio::test]
async fn a_retired_hub_deletes_its_key_and_can_create_a_cluster() {
    let directory = directory();
    let (node, first) = Node::with_members(directory.path(), &[]).await;
    let refused = node.call::<api::Recover>(RecoverRequest { plan: false }).await.expect_err("there is a quorum");
    assert_eq!(refused.code, Code::FailedPrecondition);
    node.call::<api::Retire>(Empty {}).await.expect("retired");
    assert!(!node.state().join("authority.key").exists());
    assert_eq!((node.status().await.cluster, node.applied().await), (None, 0));
    let again = node.found(&first).await.expect("a log");
    assert!(again.epoch.starts_with("1-"));
    assert_eq!(node.applied().await, 2, "its beginning and its level");
    node.stop().await;
}

#[tokio::test]
async fn a_backup_is_marked_and_a_newer_one_is_refused() {
    let directory = directory();
    let (node, _first) = Node::with_members(directory.path(), &[]).await;
    let backup = node.call::<api::Backup>(BackupRequest {}).await.expect("a backup");
    assert_eq!(backup.version, Format::NEWEST.number());
    let version = backup.version + 1;
    let newer = refused(&node, &BackupReply { version, ..backup }).await;
    assert!(newer.message.starts_with(&format!("the backup has format {version}, and this version")), "{newer}");
    node.stop().await;
}
