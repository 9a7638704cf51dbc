//! Guests that were killed and run again.

use acp_wire_model::Kind;
use serde_json::json;

use crate::world::{START, World};

#[test]
fn a_killed_guest_is_a_problem_for_a_day() {
    for (age_s, is_shown) in [(0, true), (23 * 3600, true), (24 * 3600, false)] {
        let mut world = World::new(3);
        let killed = json!({"at_ms": START - age_s * 1000, "reason": "the kernel has killed it"});
        let status = json!({"state": "running", "intent": "on", "node": "n2", "since_ms": START, "killed": killed});
        world.put(Kind::System, 50, "db", json!({"node": "n2"}), "hypervisor@n2", status);
        let said = world.says(10);
        let is_named = said.contains("the kernel has killed it") && said.contains("acpctl logs db");
        assert_eq!(is_named, is_shown, "after {age_s} s: {said}");
    }
}
