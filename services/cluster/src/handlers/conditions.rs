//! Validates the conditions in specs before the object is declared.
//!
//! Replicas do not check them when they apply an entry: the fields of objects differ between versions, but all replicas
//! must decide alike.

use acp_base::Failure;
use acp_client::conditions;
use acp_wire_model::Kind;
use serde_json::Value;

/// Rejects a text that is not a valid condition on the objects that the spec refers to. Other errors in the spec are
/// found when the entry is applied.
pub(super) fn check_conditions(kind: Kind, spec: &Value) -> Result<(), Failure> {
    let (field, of) = match kind {
        Kind::Rule => ("condition", spec["object_kind"].as_str().and_then(|of| of.parse().ok())),
        Kind::Schedule => ("systems", Some(Kind::System)),
        _ => return Ok(()),
    };
    let Some((of, text)) = of.zip(spec[field].as_str()) else { return Ok(()) };
    let conditions = conditions(of, text).map_err(|failure| failure.context(field))?;
    if conditions.is_empty() {
        return Err(Failure::invalid(format!("{field}: the condition is empty; to select every {of}, write '*'")));
    }
    if conditions.iter().any(|condition| is_password(&condition.path)) {
        return Err(Failure::invalid(format!(
            "{field}: a condition cannot test vm.cloud_init.password; use a tag instead"
        )));
    }
    Ok(())
}

/// Whether a path leads to the password hash of a system. The services that evaluate a condition see that hash, so the
/// selected systems would reveal it letter by letter.
fn is_password(path: &str) -> bool {
    matches!(path.split('.').collect::<Vec<_>>()[..], ["spec", "vm" | "*", "cloud_init" | "*", "password" | "*"])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_invalid_condition_is_rejected_before_it_is_declared() {
        let refused = |kind, spec| check_conditions(kind, &spec).expect_err("refused").message;
        let said = refused(Kind::Rule, json!({"object_kind": "system", "condition": "memry>=1GiB"}));
        assert!(said.starts_with("condition: a system has no \"memry\"; it has name"), "{said}");
        assert!(refused(Kind::Schedule, json!({"systems": " "})).contains("write '*'"));
        for path in ["spec.vm.cloud_init.password", "spec.vm.*.password", "spec.*.*.*"] {
            assert!(refused(Kind::Schedule, json!({"systems": format!("{path}=$6$a*")})).contains("cannot test"));
        }
        for (kind, spec) in [
            (Kind::Rule, json!({"object_kind": "node", "condition": "cpu>=90"})),
            (Kind::Schedule, json!({"systems": "*"})),
            (Kind::Rule, json!({"object_kind": "nothing", "condition": "x=1"})),
            (Kind::Network, json!({"condition": "x=1"})),
        ] {
            check_conditions(kind, &spec).expect("no matter of conditions");
        }
    }
}
