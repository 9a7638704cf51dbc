//! The agent's copy of the cluster's directory.
//!
//! The agent fetches the directory only when its revision changes, and the migration of the log keeps the revision. So the copy
//! needs the same changes as the log.

use serde_json::Value;

use super::{Host, Record, check_fields};

/// The scope `operate` included consoles and programs in guests.
const SCOPE: [&str; 2] = ["operate", "exec"];

/// A role of this name now marks a node that only votes.
const ROLE: [&str; 2] = ["witness", "witness-role"];

/// Paths of the values that change. `*` stands for each item of a list.
const CHANGES: [(&str, [&str; 2]); 6] = [
    ("keys.*.scope", SCOPE),
    ("users.all.*.permissions.*.scope", SCOPE),
    ("nodes.*.roles.*", ROLE),
    ("roles.*.name", ROLE),
    ("roles.*.requires.*", ROLE),
    ("roles.*.bootstrap.*", ROLE),
];

pub(super) fn convert(record: &mut Record, _host: Host<'_>) -> Result<(), String> {
    if let Some(directory) = record.get_mut("directory") {
        CHANGES.into_iter().for_each(|(path, names)| replace(directory, path, names));
    }
    check_fields(record, "certificate address token entered directory")
}

fn replace(value: &mut Value, path: &str, [old, new]: [&str; 2]) {
    match path.split_once('.').unwrap_or((path, "")) {
        ("", _) if value == old => *value = new.into(),
        ("", _) => {}
        ("*", rest) => value.as_array_mut().into_iter().flatten().for_each(|item| replace(item, rest, [old, new])),
        (field, rest) => value.get_mut(field).into_iter().for_each(|part| replace(part, rest, [old, new])),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::{HOST, converted};

    #[test]
    fn operators_keep_their_consoles_and_no_node_becomes_a_witness() {
        let member = |scope: &str, role: &str| {
            json!({"directory": {
                "keys": [{"name": "operate", "scope": scope}, {"scope": "read"}],
                "users": {"all": [{"permissions": [{"scope": scope}]}]},
                "nodes": [{"name": "witness", "roles": ["edge", role]}],
                "roles": [{"name": role, "nodes": ["witness"]}, {"name": "edge", "requires": [role], "bootstrap": [role]}],
            }})
        };
        assert_eq!(
            converted("agent/member.json", &member("operate", "witness"), HOST),
            Ok(member("exec", "witness-role"))
        );
    }
}
