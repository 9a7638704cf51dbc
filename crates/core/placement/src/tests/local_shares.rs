use acp_wire_api::cluster::RecoverySource;
use acp_wire_model::system::SharedSpec;

use super::*;
use crate::{SystemCopy, recover, share_obstacle};

fn cluster(files: &[&str]) -> View {
    let mut view = view(&[("n1", 8), ("n2", 16), ("n3", 32)]);
    let local_files = Some(files.iter().map(|node| name(node)).collect());
    view.set_thing(Kind::Share, name("docs"), Prerequisite { local_files, ..Prerequisite::default() });
    view
}

fn user(called: &str, on: &str) -> System {
    with(system(called, on, 1), |spec| drop(spec.shares.0.insert(name("docs"), SharedSpec::default())))
}

fn possible(view: &View, system: &System) -> String {
    let fitting = rank(view, system).into_iter().filter(|(_node, share)| share.is_ok());
    fitting.map(|(node, _share)| node.to_string()).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_systems_of_a_local_share_are_on_the_node_of_its_files() {
    assert_eq!(possible(&cluster(&[]), &user("new", "n1")), "n3 n2 n1");
    let mut view = cluster(&["n2", "removed"]);
    assert_eq!(possible(&view, &user("new", "n1")), "n2");
    view.put(user("first", "n1"));
    assert_eq!(possible(&view, &user("new", "n1")), "n1");
    assert_eq!(share_obstacle(&view, &user("new", "n1")), None);
    assert!(share_obstacle(&view, &user("new", "n2")).is_some());

    view.put(user("apart", "n3"));
    assert_eq!(possible(&view, &user("apart", "n3")), "n3", "it stays with the files that it has seen");

    view.set_thing(Kind::Share, name("docs"), Prerequisite::default());
    assert_eq!(share_obstacle(&view, &user("new", "n2")), None, "the pool is shared");
}

#[test]
fn a_recovery_brings_the_systems_of_a_local_share_to_one_node() {
    let source = RecoverySource { repository: Some(name("nas")), restore_point: None, taken_ms: 1 };
    let copy = SystemCopy { source, nodes: vec![name("n2"), name("n3")], was_running: true };
    let targets = |view: &View, systems: &[&str]| {
        let copies = systems.iter().map(|system| (name(system), vec![copy.clone()])).collect();
        let rows = recover(view.clone().for_failover(), &BTreeMap::from([(name("n1"), None)]), &copies, None);
        rows.into_iter().filter_map(|row| row.target).collect::<Vec<_>>()
    };
    let mut view = cluster(&["n1"]);
    view.put(user("a", "n1"));
    view.put(user("b", "n1"));
    assert_eq!(targets(&view, &["a", "b"]), [name("n3"), name("n3")]);
    view.put(user("a", "n2"));
    assert_eq!(targets(&view, &["b"]), [name("n2")], "an earlier recovery has brought the share there");
}
