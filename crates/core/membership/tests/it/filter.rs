//! Filters for lists of nodes.

use acp_base::Code;
use acp_core_membership::{Command, Filter, State};
use acp_wire_api::hub::{NodeFilter, NodePresence, Verdict};

use crate::model::{cluster, done, join, name, node, uid};

/// Creates the members n1 (controller, online), n2 (online) and n3 (parked).
fn three() -> (State, Vec<NodePresence>) {
    let mut state = cluster();
    done(&mut state, join("t", node(2)));
    done(&mut state, join("t", node(3)));
    done(&mut state, Command::Park { node: uid(3) });
    let role = |units, nodes: &[&str]| Command::SetRole {
        name: name("edge"),
        units: Some(units),
        nodes: Some(nodes.iter().map(|node| name(node)).collect()),
        requires: None,
        bootstrap: None,
    };
    done(&mut state, role(vec![name("relay"), name("api")], &["n2", "n3"]));
    let directory = state.directory().expect("a cluster");
    let seen = directory.nodes.into_iter().map(|node| {
        let online = node.uid != uid(3);
        NodePresence { node, online, verdict: Verdict::default(), liveness: None, for_ms: None }
    });
    let seen = seen.collect();
    (state, seen)
}

#[test]
fn filters_match_nodes_that_meet_all_conditions() {
    let (state, seen) = three();
    let directory = state.directory().expect("a cluster");
    let found = |filter: NodeFilter| -> String {
        let filter = Filter::new(filter, &directory).expect("it makes sense");
        let found = seen.iter().filter(|node| filter.holds(node, &directory));
        found.map(|node| node.node.name.as_str()).collect::<Vec<_>>().join(" ")
    };
    let all = NodeFilter::default;
    for (filter, expected) in [
        (all(), "n1 n2 n3"),
        (NodeFilter { online: Some(true), ..all() }, "n1 n2"),
        (NodeFilter { online: Some(false), ..all() }, "n3"),
        (NodeFilter { controller: Some(true), ..all() }, "n1"),
        (NodeFilter { controller: Some(false), ..all() }, "n2 n3"),
        (NodeFilter { parked: Some(true), ..all() }, "n3"),
        (NodeFilter { parked: Some(false), ..all() }, "n1 n2"),
        (NodeFilter { role: Some(name("edge")), ..all() }, "n2 n3"),
        (NodeFilter { role: Some(name("controller")), ..all() }, "n1"),
        (NodeFilter { service: Some(name("relay")), ..all() }, "n2 n3"),
        (NodeFilter { service: Some(name("hypervisor")), ..all() }, "n1 n2 n3"),
        (NodeFilter { service: Some(name("hub")), ..all() }, "n1 n2 n3"),
        (NodeFilter { online: Some(true), role: Some(name("edge")), ..all() }, "n2"),
    ] {
        assert_eq!(found(filter.clone()), expected, "{filter:?}");
    }
}

#[test]
fn unknown_roles_and_services_in_a_filter_are_rejected() {
    let (state, _seen) = three();
    let directory = state.directory().expect("a cluster");
    let refused = |filter| Filter::new(filter, &directory).expect_err("it makes no sense");
    let role = refused(NodeFilter { role: Some(name("edgy")), ..NodeFilter::default() });
    assert!(role.code() == Code::NotFound && role.to_string().contains("edgy"), "{role}");
    let service = refused(NodeFilter { service: Some(name("ape")), ..NodeFilter::default() });
    assert!(service.code() == Code::InvalidArgument && service.to_string().contains("ape"), "{service}");
}
