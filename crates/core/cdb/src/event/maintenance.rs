//! Describes the log entries of maintenance and upgrades.

use serde_json::Value;

/// Describes a patch that changes the maintenance of a node.
pub(super) fn of_node(patch: &Value) -> Option<String> {
    let maintenance = patch.get("maintenance")?;
    let field = |name: &str| maintenance[name].as_str();
    Some(match (field("action"), field("step")) {
        _ if maintenance.is_null() => "its maintenance has ended".to_owned(),
        (Some(action), _) => format!("its {action} begins"),
        (_, Some("down")) => "its host goes down".to_owned(),
        (_, Some("check")) => "its host has booted".to_owned(),
        (_, Some("restore")) => "it returns to service".to_owned(),
        _ if field("boot").is_some() => "it has received the request".to_owned(),
        _ if maintenance["moved"].is_array() => "a system leaves for the reboot".to_owned(),
        _ if maintenance["stopped"].is_array() => "systems are shut down".to_owned(),
        _ => "its maintenance continues".to_owned(),
    })
}

/// Describes a new upgrade, or a patch of one.
pub(super) fn of_upgrade(patch: &Value) -> String {
    if patch["started_ms"].is_u64() {
        return match patch["work"]["version"].as_str() {
            _ if patch["work"]["rollback"] == true => "started a rollback of the upgrade".to_owned(),
            Some(version) => format!("started the upgrade to {version}"),
            None => "started an upgrade".to_owned(),
        };
    }
    let nodes = patch["nodes"].as_object().into_iter().flatten().filter_map(|(name, node)| {
        Some(match node["state"].as_str()? {
            "working" => format!("{name} has its turn"),
            "watching" => format!("{name} is watched for new errors"),
            "failed" => format!("{name} has failed"),
            state => format!("{name} is {state}"),
        })
    });
    let state = patch["state"].as_str().map(|state| format!("it is {state}"));
    let parts: Vec<String> = nodes.chain(state).chain(patch["reason"].as_str().map(str::to_owned)).collect();
    if parts.is_empty() { "upgrade: it continues".to_owned() } else { format!("upgrade: {}", parts.join("; ")) }
}
