//! Tests with several controllers: selection, failover, and the newest directory.

use std::time::{Duration, Instant};

use acp_base::Code;
use acp_dev_wait::{seen, wait_for_async};
use acp_wire_api::{Empty, Scope, agent as api, daemon::GetHealth, hub::Directory};

use crate::{
    hub::Hub,
    world::{Host, LIMIT, cluster, wanted},
};

/// Starts a cluster in which `n1`, `n2` and `n3` are controllers and `n4` is not.
async fn three() -> (Vec<Host>, Host) {
    let (n1, mut others) = cluster(&["n2", "n3", "n4"]).await;
    let n4 = others.pop().expect("three of them");
    let mut controllers = vec![n1];
    for mut host in others {
        let uid = host.uid().await;
        controllers[0].hub.promote(&mut host, uid);
        controllers.push(host);
    }
    for host in controllers.iter().chain([&n4]) {
        host.knows(&controllers[0].hub).await;
    }
    (controllers, n4)
}

/// Returns the index of the controller that the node has a session with, as soon as there is one.
async fn session(controllers: &[Host], node: &Host) -> usize {
    let uid = node.uid().await;
    let look = async || controllers.iter().position(|host| host.hub.is_watching(uid)).ok_or("nowhere");
    wait_for_async("a session", LIMIT, look).await.expect("there is one")
}

async fn is_in_session_with(hub: &Hub, node: &Host) {
    let uid = node.uid().await;
    let look = async || seen(hub.is_watching(uid), |is_watching| *is_watching);
    wait_for_async("a session at this controller", LIMIT, look).await.expect("there is one");
}

#[tokio::test]
async fn the_next_controller_takes_over_and_returns_the_session() {
    let (mut controllers, n4) = three().await;
    for host in &controllers {
        is_in_session_with(&host.hub, host).await;
        let (own, _io) = host.open(wanted("hub", None, None)).await.expect("its own");
        assert!(own.local && own.node == host.name.as_str(), "{own:?}");
    }
    // The session moves to the controller that the node's calls use.
    let (opened, _io) = n4.open(wanted("hub", None, None)).await.expect("its controller");
    let first = controllers.iter().position(|host| host.name.as_str() == opened.node).expect("one of them");
    is_in_session_with(&controllers[first].hub, &n4).await;
    let uid = n4.uid().await;
    let is_elsewhere = || {
        let mut others = controllers.iter().enumerate().filter(|(index, _)| *index != first);
        others.any(|(_, host)| host.hub.is_watching(uid))
    };
    let left = async || seen(is_elsewhere(), |is_elsewhere| !is_elsewhere);
    wait_for_async("the end of the session that it had", LIMIT, left).await.expect("it has moved");
    // The hub is silent although its host is online, so no closed connection reveals the failure.
    controllers[first].hub.silence(true);
    let since = Instant::now();
    let look = async || seen(is_elsewhere(), |is_elsewhere| *is_elsewhere);
    wait_for_async("another session", LIMIT, look).await.expect("one of them takes over");
    assert!(since.elapsed() < Duration::from_secs(8), "{:?}", since.elapsed());
    let (opened, _io) = n4.open(wanted("hub", None, None)).await.expect("another controller");
    assert_ne!(opened.node, controllers[first].name.as_str(), "whoever was silent is not asked first");
    controllers[first].hub.silence(false);
    is_in_session_with(&controllers[first].hub, &n4).await;
    // If the controller is killed, sessions and calls switch to another one immediately.
    controllers[first].kill();
    let brief = n4.agent().deadline(Duration::from_secs(10));
    let (opened, _io) = brief.upgrade::<api::Open>(wanted("hub", None, None)).await.expect("there are two left");
    assert_ne!(opened.node, controllers[first].name.as_str());
    let uid = n4.uid().await;
    let look = async || {
        let mut others = controllers.iter().enumerate().filter(|(index, _)| *index != first);
        if others.any(|(_, host)| host.hub.is_watching(uid)) { Ok(()) } else { Err("at none of the others") }
    };
    wait_for_async("a session at another one", LIMIT, look).await.expect("there is one");
}

#[tokio::test]
async fn a_hub_without_a_quorum_is_replaced_by_a_working_one() {
    let (controllers, n4) = three().await;
    let first = session(&controllers, &n4).await;
    controllers[first].hub.degrade("there is no leader");
    let uid = n4.uid().await;
    let look = async || seen(controllers[first].hub.is_watching(uid), |is_watching| !is_watching);
    wait_for_async("the session to end", LIMIT, look).await.expect("it does");
    assert_ne!(session(&controllers, &n4).await, first);
    // The first message of the new controller arrives just after the session starts.
    let is_well = async || seen(n4.health(), String::is_empty);
    wait_for_async("the control plane to be heard", LIMIT, is_well).await.expect("by the other one");
}

#[tokio::test]
async fn a_named_hub_is_called_directly_or_over_a_reverse_link() {
    let (controllers, n4) = three().await;
    for host in &controllers {
        let (opened, _io) = n4.open(wanted("hub", Some(host), None)).await.expect("that one's");
        assert!(opened.node == host.name.as_str() && !opened.local, "{opened:?}");
        let (own, _io) = host.open(wanted("hub", Some(host), None)).await.expect("its own");
        assert!(own.local, "{own:?}");
    }
    n4.has_links("keyless conversations with hubs to be of the control class", |links| {
        controllers
            .iter()
            .all(|host| links.iter().any(|link| link.class == "control" && link.name == host.name.as_str()))
    })
    .await;
    // The address of `n5` belongs to another host, so nobody can connect to it. It has a reverse link to each
    // controller.
    let hidden = Host::started("n5").await;
    let address = Some(crate::world::address().to_string());
    let request = api::JoinClusterRequest { address, ..hidden.joining(&n4, &controllers[0].hub.token()) };
    hidden.agent().call::<api::JoinCluster>(request).await.expect("through a member that is no controller");
    let key = controllers[0].hub.key("ops", Scope::Admin, None);
    for host in controllers.iter().chain([&n4, &hidden]) {
        host.knows(&controllers[0].hub).await;
    }
    for host in &controllers {
        host.has_links("its reverse link", |links| {
            links.iter().any(|link| link.class == "reverse" && link.name == "n5")
        })
        .await;
        let service = host.client.on(Some(&hidden.name)).service("network").deadline(LIMIT);
        service.call::<GetHealth>(Empty {}).await.expect("over the reverse link");
    }
    let mut controllers = controllers;
    n4.delete(&hidden, &key, "a").await.expect("through a controller");
    controllers[0].kill();
    controllers[1].kill();
    let (reply, _io) = n4.open(wanted("network", Some(&hidden), Some(&key))).await.expect("through the last one");
    assert_eq!(reply.hops[0].node, "n3", "{:?}", reply.hops);
    let keyless = n4.agent().deadline(Duration::from_secs(2));
    let keyless = keyless.upgrade::<api::Open>(wanted("network", Some(&hidden), None)).await.expect_err("no key");
    assert_eq!(keyless.code, Code::Unavailable, "{keyless}");
}

async fn has(host: &Host, what: &str, is_wanted: impl Fn(&api::ListMembersReply) -> bool) {
    let list = async || {
        let members = host.agent().call::<api::ListMembers>(Empty {}).await.expect("members");
        seen(members, |members| is_wanted(members))
    };
    wait_for_async(what, LIMIT, list).await.expect("it comes to be so");
}

#[tokio::test]
async fn only_a_newer_directory_replaces_the_current_one() {
    let (controllers, mut n4) = three().await;
    let hub = &controllers[0].hub;
    let old = hub.directory();
    hub.begin_epoch("2-bbbb");
    let newer = hub.directory();
    assert!(newer.revision < old.revision, "it counts anew");
    has(&n4, "the newer epoch", |members| members.revision == newer.revision).await;
    // The node uses a directory before it has stored it, so that a full disk delays no revocation.
    let file = n4.directory.path().join("state/agent/member.json");
    let stored = async || seen(std::fs::read_to_string(&file).unwrap_or_default(), |text| text.contains("2-bbbb"));
    wait_for_async("the newer epoch to be stored", LIMIT, stored).await.expect("it is");
    // Every hub returns the old directory, then an older revision of the current epoch. The node adopts neither.
    let mut behind = newer.clone();
    behind.nodes.retain(|member| member.name.as_str() != "n3");
    behind.revision -= 1;
    for shown in [old, behind] {
        for host in &controllers {
            host.hub.show(Some(Directory::clone(&shown)));
        }
        // After a restart, each new session starts with that directory, which proves that it was received.
        n4.kill();
        n4.start().await;
        session(&controllers, &n4).await;
        has(&n4, "the newer one still", |members| members.revision == newer.revision && members.nodes.len() == 4).await;
    }
    // A directory of another epoch with the same number is reported but not adopted.
    let forked = Directory { epoch: "2-cccc".to_owned(), revision: newer.revision + 9, ..newer.clone() };
    for host in &controllers {
        host.hub.show(Some(forked.clone()));
    }
    let look = async || seen(n4.health(), |health| health.contains("another epoch of the same number"));
    wait_for_async("the node to say so", LIMIT, look).await.expect("it does");
    has(&n4, "its own still", |members| members.revision == newer.revision).await;
    for host in &controllers {
        host.hub.show(None);
    }
    hub.key("ops", Scope::Read, None);
    n4.knows(hub).await;
    let look = async || seen(n4.health(), String::is_empty);
    wait_for_async("the node to be well again", LIMIT, look).await.expect("it is");
}

#[tokio::test]
async fn a_new_address_in_the_configuration_is_announced() {
    let (n1, mut others) = cluster(&["n2"]).await;
    let elsewhere = crate::world::address();
    others[0].kill();
    others[0].address = Some(elsewhere.to_string());
    others[0].start().await;
    let told = format!("{elsewhere}:9932");
    has(&n1, "the new address", |members| members.nodes.iter().any(|node| node.address == told)).await;
    others[0].knows(&n1.hub).await;
    assert_eq!(others[0].status().await.address, Some(told));
}

#[tokio::test]
async fn leave_succeeds_if_one_controller_confirms_the_removal_while_others_lag() {
    let (controllers, n4) = three().await;
    let informed = &controllers[(session(&controllers, &n4).await + 1) % controllers.len()];
    let before = informed.hub.directory();
    for host in &controllers {
        host.hub.degrade("the leader cannot reach a majority of the voters");
        host.hub.show((host.name != informed.name).then(|| before.clone()));
    }
    informed.hub.remove(n4.uid().await);
    informed.knows(&informed.hub).await;
    n4.agent()
        .call::<api::LeaveCluster>(api::LeaveClusterRequest { force: false })
        .await
        .expect("it is removed already");
    assert!(n4.status().await.cluster.is_none());
}
