//! New machines that replace lost ones.

use std::collections::BTreeSet;

use acp_core_membership::{Command, NewNode, Rejection, RootKey, State, root_key_name};

use crate::model::{NOW, address, cluster, digest, done, name, node, uid};

/// Creates a machine with the name and address of node `of`, but a different ID and key.
fn machine(number: u16, of: u16) -> NewNode {
    let root_key =
        RootKey { uid: uid(0x200 + u128::from(number)), digest: digest(&format!("root's of machine {number}")) };
    let key = digest(&format!("key of machine {number}"));
    NewNode { uid: uid(number.into()), key, root_key: Some(root_key), ..node(of) }
}

fn admit(state: &mut State, node: NewNode) {
    for command in state.admit_for_restore(node, uid(0xA1)).expect("nothing stands against it") {
        done(state, command);
    }
    state.verify().expect("every invariant holds");
}

#[test]
fn repeated_restores_take_over_name_and_address_and_keep_the_old_members() {
    let mut state = cluster();
    for number in [0x10, 0x11, 0x12] {
        admit(&mut state, machine(number, 1));
        let heir = &state.members()[&uid(number.into())];
        assert_eq!((&heir.name, heir.address), (&name("n1"), address(1)));
        let keys = state.directory().expect("there is a cluster").keys;
        let secret = digest(&format!("root's of machine {number}")).to_string();
        assert!(keys.iter().any(|key| key.name == root_key_name(&heir.name) && key.hash == secret), "{keys:?}");
    }
    let names: BTreeSet<&str> = state.members().values().map(|member| member.name.as_str()).collect();
    assert_eq!(names, BTreeSet::from(["n1", "n1-lost", "n1-lost-2", "n1-lost-3"]));
    assert!(state.requests().is_empty());
}

#[test]
fn a_new_machine_displaces_no_member_and_a_clone_is_rejected() {
    let mut state = cluster();
    let commands = state.admit_for_restore(node(2), uid(0xA1)).expect("nothing stands against it");
    assert!(matches!(commands[..], [Command::Ask { .. }, Command::Approve { .. }]), "{commands:?}");
    let copy = NewNode { uid: uid(0x10), ..node(1) };
    let mut tried = state.clone();
    let commands = state.admit_for_restore(copy, uid(0xA1)).expect("nobody has such a name");
    let refused = commands.into_iter().find_map(|command| tried.apply(command, NOW).err());
    assert_eq!(refused, Some(Rejection::KeyTaken { by: name("n1-lost") }));

    let long = name(&"x".repeat(63));
    done(&mut state, Command::Rename { node: uid(1), to: long.clone() });
    admit(&mut state, NewNode { name: long, ..machine(0x10, 3) });
    assert_eq!(state.members()[&uid(1)].name.as_str(), format!("{}-lost", "x".repeat(58)));
}
