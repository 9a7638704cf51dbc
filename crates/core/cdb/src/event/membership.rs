//! Describes membership commands in words.

use acp_base::Uid;
use serde_json::Value;

/// Describes a membership command, like `admitted node n4`. Nodes that the command refers to by ID are shown by ID; see
/// `node_named`. An unknown command is described by its type.
pub(super) fn in_words(command: &Value) -> String {
    let at = |pointer: &str| command.pointer(pointer).map_or_else(|| "?".to_owned(), plain);
    let joining_node = || format!("node {} at {}", at("/node/name"), at("/node/address"));
    let node = || format!("node {}", at("/node"));
    match command["type"].as_str().unwrap_or_default() {
        "init" => format!("created cluster {} with {}", at("/name"), joining_node()),
        "join" => format!("admitted {} by token", joining_node()),
        "rejoin" => format!("readmitted {}", joining_node()),
        "ask" => format!("received request {}: {} asks to join", at("/request"), joining_node()),
        "approve" => format!("approved request {}", at("/request")),
        "reject" => format!("rejected request {}", at("/request")),
        "rename" => format!("renamed {} to {}", node(), at("/to")),
        "readdress" => format!("changed the address of {} to {}", node(), at("/address")),
        "assign_domain" => format!("assigned {} to domain {}", node(), at("/domain")),
        "park" => format!("parked {}", node()),
        "unpark" => format!("unparked {}", node()),
        "leave" => format!("{} left the cluster", node()),
        "remove" => format!("removed node {}", at("/name")),
        "set_controller" if command["checkpoint_key"].is_null() => format!("removed the control plane from {}", node()),
        "set_controller" => format!("made {} a controller", node()),
        "set_learner" if command["is_learner"] == true => format!("let {} keep the log without a vote", node()),
        "set_learner" => format!("gave {} a vote", node()),
        "set_voters" => format!("set the number of voters to {}", at("/max_voters")),
        "set_role" => role(command, &at("/name")),
        "create_token" => format!("created token {}", at("/uid")),
        "revoke_token" => format!("revoked token {}", at("/uid")),
        "create_key" => format!("created key {} with scope {}", at("/name"), at("/scope")),
        "rotate_key" => format!("rotated key {}", at("/name")),
        "use_key" => format!("noted a use of key {}", at("/name")),
        "revoke_key" => format!("revoked key {}", at("/name")),
        "delegate" => format!("started job {} ({})", at("/delegation/job"), at("/delegation/procedure")),
        "end_delegation" => format!("ended job {}", at("/job")),
        "prune" => "removed expired tokens, requests and nodes".to_owned(),
        "" => "changed the membership".to_owned(),
        other => format!("changed the membership: {}", other.replace('_', " ")),
    }
}

/// Returns the node that the command refers to by ID.
pub(super) fn node_named(command: &Value) -> Option<Uid> {
    command["node"].as_str()?.parse().ok()
}

fn role(command: &Value, name: &str) -> String {
    let list = |key: &str| {
        let names = command[key].as_array()?.iter().map(plain).collect::<Vec<_>>();
        Some(format!("{key} {}", if names.is_empty() { "none".to_owned() } else { names.join(",") }))
    };
    let parts: Vec<_> = ["units", "nodes"].into_iter().filter_map(list).collect();
    format!("set role {name}: {}", parts.join(", "))
}

/// Formats a value as plain text. Control characters are replaced, because text from users must not control the
/// terminal.
fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn membership_commands_are_formatted_with_action_and_target() {
        let uid = Uid::from_u128(7);
        let n4 = json!({"name": "n4", "address": "10.0.0.4:9932"});
        for (command, expected) in [
            (
                json!({"type": "join", "token": "00", "node": n4}),
                "admitted node n4 at 10.0.0.4:9932 by token".to_owned(),
            ),
            (json!({"type": "leave", "node": uid}), format!("node {uid} left the cluster")),
            (json!({"type": "remove", "name": "n2"}), "removed node n2".to_owned()),
            (
                json!({"type": "set_controller", "node": uid, "checkpoint_key": "00"}),
                format!("made node {uid} a controller"),
            ),
            (json!({"type": "set_controller", "node": uid}), format!("removed the control plane from node {uid}")),
            (json!({"type": "set_voters", "max_voters": 3}), "set the number of voters to 3".to_owned()),
            (
                json!({"type": "set_role", "name": "edge", "nodes": [], "units": ["api"]}),
                "set role edge: units api, nodes none".to_owned(),
            ),
            (json!({"type": "of_tomorrow"}), "changed the membership: of tomorrow".to_owned()),
        ] {
            assert_eq!(in_words(&command), expected);
        }
        assert_eq!(node_named(&json!({"type": "leave", "node": uid})), Some(uid));
        assert_eq!(node_named(&json!({"type": "join", "node": {"uid": uid}})), None);
    }
}
