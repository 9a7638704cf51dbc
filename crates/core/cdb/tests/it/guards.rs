//! Checks against deletions and renames that nobody meant.

use acp_base::{Code, Uid, WallTime};
use acp_core_cdb::Refusal;
use acp_core_membership::Command;
use acp_wire_api::{delegation::Delegation, principal::PrincipalKind};
use acp_wire_model::{Kind, deletion::DeletionChange, entry::Action};
use serde_json::json;

use crate::world::{World, guest, name, uid};

const NOW: WallTime = WallTime(2_000);

/// Returns a cluster with the stack `old`, and the IDs of the stack, its container and its network.
fn with_stack() -> (World, [Uid; 3]) {
    let mut world = World::of_two();
    let notes = json!({"tags": {"stack": "old"}});
    let mut web = guest("n1", "web");
    web["notes"] = notes.clone();
    let uids = [
        (Kind::Stack, "old", json!({"host": "n1", "images": {"old-web": "box"}, "volumes": {"old-data": "default"}})),
        (Kind::System, "old-web", web),
        (Kind::Network, "old", json!({"address": "10.9.0.1/24", "notes": notes})),
    ];
    let uids = uids.map(|(kind, name, spec)| world.create(kind, name, spec).expect("free").record.uid);
    (world, uids)
}

fn check(world: &World, action: &Action) -> Result<(), Refusal> {
    world.state().check_direct(action, NOW)
}

fn rename(kind: Kind, uid: Uid, to: &str) -> Action {
    Action::Rename { kind, uid, name: name(to) }
}

#[test]
fn a_node_keeps_its_name_while_a_share_is_lost_on_it() {
    let mut world = World::of_two();
    world.create(Kind::Share, "docs", json!({ "notes": { "tags": { "must-exist": "n2" } } })).expect("a share");
    let check = |node| world.state().check_node_rename(world.uid_of(Kind::Node, node));
    assert!(check("n2").is_err_and(|refusal| refusal.message.contains("lost the files of share docs")));
    assert_eq!(check("n1"), Ok(()));
}

#[test]
fn a_stack_and_its_parts_keep_their_names() {
    let (world, [stack, web, network]) = with_stack();
    for (kind, uid) in [(Kind::Stack, stack), (Kind::System, web), (Kind::Network, network)] {
        let refusal = check(&world, &rename(kind, uid, "new")).expect_err("the next `up` would not find it");
        assert!(refusal.code == Code::FailedPrecondition && refusal.message.contains("stack old"), "{refusal}");
    }
    let lan = world.state().find(Kind::Network, "lan").expect("there").uid;
    check(&world, &rename(Kind::Network, lan, "new")).expect("it is no part of a stack");
}

#[test]
fn a_tag_takes_nothing_out_of_a_stack_and_puts_nothing_into_it() {
    let (mut world, [_stack, web, network]) = with_stack();
    let other = world.create(Kind::System, "pc", guest("n1", "pc")).expect("free").record.uid;
    let change = |kind, uid, notes| Action::Update {
        kind,
        uid,
        patch: json!({"notes": notes}),
        runtime: None,
        if_version: None,
    };
    let (untag, tag) = (json!({"tags": {"stack": null}}), json!({"tags": {"stack": "old"}}));
    for action in [
        change(Kind::System, web, untag.clone()),
        change(Kind::System, web, json!(null)),
        change(Kind::Network, network, untag.clone()),
        change(Kind::System, other, tag.clone()),
        Action::Create { kind: Kind::System, name: name("new"), uid: uid(0x900), spec: json!({"notes": tag}) },
    ] {
        assert!(check(&world, &action).expect_err("the file decides").message.contains("stack old"), "{action:?}");
    }
    check(&world, &change(Kind::System, web, json!({"tags": {"prod": ""}}))).expect("another tag");
    check(&world, &change(Kind::System, other, json!({"tags": {"stack": "lamp"}}))).expect("no stack has this name");
    world.update(Kind::System, web, json!({"notes": untag})).expect("the log allows it");
    check(&world, &change(Kind::System, web, tag)).expect("this repairs the stack");
}

#[test]
fn a_renamed_stack_or_container_can_get_its_name_back() {
    for (kind, at, back) in [(Kind::Stack, 0, "old"), (Kind::System, 1, "old-web")] {
        let (mut world, uids) = with_stack();
        world.order(rename(kind, uids[at], "new"));
        assert!(world.state().find(kind, "new").is_some());
        check(&world, &rename(kind, uids[at], back)).expect("this repairs the stack");
    }
}

#[test]
fn a_stack_is_only_deleted_after_its_containers_and_volumes() {
    let (mut world, [stack, web, _network]) = with_stack();
    let delete = Action::Delete { kind: Kind::Stack, uid: stack };
    let refusal = check(&world, &delete).expect_err("its container runs").message;
    assert!(refusal.contains("container old-web") && refusal.ends_with("acpctl stack down old --volumes"), "{refusal}");
    world.delete(Kind::System, web).expect("unused");
    assert!(check(&world, &delete).expect_err("its volume is left").message.contains("volume old-data"));
    world.update(Kind::Stack, stack, json!({"volumes": null})).expect("valid");
    check(&world, &delete).expect("nothing is left");
}

#[test]
fn a_system_is_not_deleted_while_a_job_works_on_it() {
    let (mut world, [_stack, web, _network]) = with_stack();
    let delegation = Delegation {
        job: uid(0x70B),
        procedure: "stack-restore".to_owned(),
        node: uid(1),
        principal_kind: PrincipalKind::Root,
        principal: None,
        generation: 0,
        objects: vec![web],
        expires_ms: 3_000,
    };
    world.command(Command::Delegate { delegation }).expect("free");
    let deletion = |change| Action::Deletion { kind: Kind::System, uid: web, volume: None, change };
    let purge = DeletionChange::Purge { full_pool: None, is_from_bin: false };
    let trash = deletion(DeletionChange::Trash);
    for action in [trash.clone(), deletion(purge), Action::Delete { kind: Kind::System, uid: web }] {
        let refusal = check(&world, &action).expect_err("the job needs it");
        assert!(refusal.code == Code::Conflict && refusal.message.contains("(stack-restore)"), "{refusal}");
    }
    world.state().check_direct(&trash, WallTime(3_000)).expect("the job has expired");
    world.command(Command::EndDelegation { job: uid(0x70B) }).expect("it ends");
    check(&world, &trash).expect("the job has ended");
}

#[test]
fn the_leader_lets_only_one_of_two_nodes_have_an_empty_local_share() {
    use acp_core_cdb::{Outcome, decode, encode};
    let mut world = World::of_two_with(json!({}));
    world.create(Kind::Share, "docs", json!({})).expect("free");
    let plain = world.create(Kind::System, "plain", json!({"node": "n2"})).expect("free").record.uid;
    let shares = json!({"docs": {}});
    let create = |number, system: &str, node: &str| {
        let spec = json!({"node": node, "shares": shares});
        Action::Create { kind: Kind::System, name: name(system), uid: uid(number), spec }
    };
    let patch = json!({"shares": shares});
    let attach = Action::Update { kind: Kind::System, uid: plain, patch, runtime: None, if_version: None };
    let [mut leader, mut follower, mut without_rulings] = [(); 3].map(|()| world.state().clone());
    let actions = [
        (create(900, "a", "n1"), true),
        (create(901, "b", "n2"), false),
        (attach, false),
        (create(902, "c", "n1"), true),
    ];
    for (action, is_accepted) in actions {
        let entry = decode(&crate::world::entry(leader.index() + 1, action), 0).expect("an entry");
        let (ruled, outcome) = leader.rule_on_proposal(entry);
        assert_eq!(matches!(outcome, Outcome::Done(_)), is_accepted, "{outcome:?}");
        assert!(follower.apply(&ruled) == outcome && follower == leader);
        let mut entry = decode(&ruled, 0).expect("an entry");
        entry.ruling = None;
        assert_eq!(matches!(without_rulings.apply(&encode(&entry)), Outcome::Done(_)), is_accepted);
    }
}
