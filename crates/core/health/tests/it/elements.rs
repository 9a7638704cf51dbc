//! Equipment outside the cluster.

use acp_wire_api::hub::MemberLiveness;
use acp_wire_model::Kind;
use serde_json::{Value, json};

use crate::world::World;

fn with_switch(spec: Value) -> World {
    let mut world = World::new(5);
    world.put(Kind::Element, 50, "sw-1", spec, "monitor@n1", json!({}));
    world.objects.values_mut().filter(|object| object.kind == Kind::Element).for_each(|object| object.slots.clear());
    world
}

#[test]
fn an_element_is_suspected_when_all_its_nodes_are_offline_and_they_stay_listed() {
    let mut world = with_switch(json!({"type": "switch", "dependent_nodes": ["n4", "n5", "removed"]}));
    assert_eq!(world.says(200), "100");
    world.judged(4, MemberLiveness::Down);
    assert!(!world.says(10).contains("sw-1"));
    world.judged(5, MemberLiveness::Down);
    let said = world.says(10);
    assert!(said.contains("outage element | sw-1; all nodes that depend on this switch are offline: n4"), "{said}");
    assert!(said.contains("away node | n4") && said.contains("| n5"), "{said}");
}

#[test]
fn the_problem_of_its_source_is_reported_once_and_names_the_nodes() {
    let mut world = with_switch(json!({"type": "switch", "dependent_nodes": ["n2"], "source": "snmp@n1"}));
    world.put(Kind::Source, 51, "snmp@n1", Value::Null, "telemetry@n1", json!({"reason": "it is silent"}));
    assert_eq!(
        world.says(15),
        "98\n-2 reason element | sw-1; it is silent: reported by source snmp@n1; it serves n2; ; "
    );
}

#[test]
fn the_end_of_support_is_a_warning_from_sixty_days_before() {
    // The simulation starts on 1970-01-12.
    let said = |until: &str| with_switch(json!({"type": "switch", "support_until": until})).says(2);
    assert_eq!(said("1970-03-14"), "100");
    assert!(said("1970-03-13").starts_with("99\n-1 support element | sw-1; its support ends on 1970-03-13"));
    assert!(said("1970-01-12").contains("ends on") && said("1970-01-11").contains("has ended on"));
}
