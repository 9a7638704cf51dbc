//! Helper functions for nftables expressions in JSON.

use acp_wire_model::prefix::Prefix;
use serde_json::{Value, json};

/// Name of ACP's table in each family.
pub const TABLE_NAME: &str = "acp";

/// Returns the first commands of a document that replaces ACP's table of this family in one transaction: they add the
/// table, in case it does not exist, and delete it.
pub(crate) fn replacement(family: &str) -> Vec<Value> {
    let table = json!({ "table": { "family": family, "name": TABLE_NAME } });
    vec![json!({ "metainfo": { "json_schema_version": 1 } }), json!({ "add": table }), json!({ "delete": table })]
}

pub(crate) fn table(family: &str) -> Value {
    json!({ "add": { "table": { "family": family, "name": TABLE_NAME } } })
}

/// Adds a regular chain, which other chains jump to.
pub(crate) fn chain(family: &str, name: &str) -> Value {
    json!({ "add": { "chain": { "family": family, "table": TABLE_NAME, "name": name } } })
}

/// Adds a base chain at a hook. Its policy is `accept`.
pub(crate) fn hook(family: &str, name: &str, hook: &str, kind: &str, priority: i32) -> Value {
    json!({ "add": { "chain": {
        "family": family, "table": TABLE_NAME, "name": name,
        "type": kind, "hook": hook, "prio": priority, "policy": "accept",
    } } })
}

pub(crate) fn rule(family: &str, chain: &str, comment: &str, expressions: Value) -> Value {
    json!({ "add": { "rule": {
        "family": family, "table": TABLE_NAME, "chain": chain, "comment": comment, "expr": expressions,
    } } })
}

pub(crate) fn matches(operator: &str, left: Value, right: Value) -> Value {
    json!({ "match": { "op": operator, "left": left, "right": right } })
}

pub(crate) fn equals(left: Value, right: Value) -> Value {
    matches("==", left, right)
}

pub(crate) fn payload(protocol: &str, field: &str) -> Value {
    json!({ "payload": { "protocol": protocol, "field": field } })
}

pub(crate) fn meta(key: &str) -> Value {
    json!({ "meta": { "key": key } })
}

/// Matches any of these values. A single value needs no set.
pub(crate) fn any_of<V: Into<Value>>(values: impl IntoIterator<Item = V>) -> Value {
    let mut values: Vec<Value> = values.into_iter().map(Into::into).collect();
    if values.len() == 1 { values.remove(0) } else { json!({ "set": values }) }
}

/// Matches a subnet, or a single address.
pub(crate) fn subnet(prefix: &Prefix) -> Value {
    let address = prefix.subnet().address().to_string();
    if prefix.is_host() { json!(address) } else { json!({ "prefix": { "addr": address, "len": prefix.length() } }) }
}

pub(crate) fn jump(target: &str) -> Value {
    json!({ "jump": { "target": target } })
}

/// Returns a verdict: `accept`, `drop` or `return`.
pub(crate) fn verdict(word: &str) -> Value {
    json!({ word: null })
}
