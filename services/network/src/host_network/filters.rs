//! Packet filters of the host with rules for a link by its name. After the change, packets to the node arrive on the
//! bridge, to which these rules do not apply. The test with neighbours does not notice this, because it uses only
//! hardware addresses.

use std::time::Duration;

use acp_base::sentence;
use acp_core_network::TABLE_NAME;
use acp_io_command::Command;
use serde_json::Value;

/// Time limit for nft.
const NFT_TIME_MAX: Duration = Duration::from_secs(5);

/// Maximum size of the list of all tables, in bytes.
const RULESET_BYTES_MAX: usize = 8 << 20;

/// Files in which the kernel lists the tables of iptables-legacy, which nft does not show, and the programs that print
/// their rules.
const LEGACY: [(&str, &str); 2] =
    [("/proc/net/ip_tables_names", "iptables-legacy-save"), ("/proc/net/ip6_tables_names", "ip6tables-legacy-save")];

/// Returns a description of a chain or set with a rule for `link` that `bridge` lacks. Returns `None` if there is none
/// or the rules cannot be read.
pub(super) async fn naming(nft: &str, link: &str, bridge: &str) -> Option<String> {
    let list = Command::new(nft).time_limit(NFT_TIME_MAX).stdout_bytes_max(RULESET_BYTES_MAX);
    let output = list.args(["-j", "list", "ruleset"]).run_ok().await.ok()?;
    found(&serde_json::from_slice(&output.stdout).ok()?, link, bridge)
}

/// Does the same for iptables-legacy. Fails with a sentence if there are tables that cannot be read.
pub(super) async fn naming_legacy(link: &str, bridge: &str) -> Result<Option<String>, String> {
    for (tables, program) in LEGACY {
        // If it was never used, this file is missing or empty.
        if std::fs::read_to_string(tables).unwrap_or_default().trim().is_empty() {
            continue;
        }
        let save = Command::new(program).time_limit(NFT_TIME_MAX).stdout_bytes_max(RULESET_BYTES_MAX);
        let output = save.run_ok().await.map_err(|error| {
            format!("ACP cannot check whether rules of iptables-legacy name it: {}", sentence(&error))
        })?;
        if let Some(place) = found_legacy(&String::from_utf8_lossy(&output.stdout), link, bridge) {
            return Ok(Some(format!("{place} of {}", program.trim_end_matches("-save"))));
        }
    }
    Ok(None)
}

fn found_legacy(saved: &str, link: &str, bridge: &str) -> Option<String> {
    let (mut rules, mut table) = (Vec::new(), "");
    for line in saved.lines() {
        table = line.strip_prefix('*').unwrap_or(table);
        if let Some((chain, rule)) = line.strip_prefix("-A ").and_then(|rule| rule.split_once(' ')) {
            rules.push((
                format!("{table} {chain}"),
                rule.replace('+', "*").split_whitespace().map(Value::from).collect(),
            ));
        }
    }
    without_twin(&rules, link, bridge)
}

fn found(listing: &Value, link: &str, bridge: &str) -> Option<String> {
    let mut rules = Vec::new();
    for object in listing["nftables"].as_array()? {
        for (kind, name, content) in [("rule", "chain", "expr"), ("set", "name", "elem"), ("map", "name", "elem")] {
            let object = &object[kind];
            let words = ["family", "table", name].map(|key| object[key].as_str().unwrap_or_default());
            // The helper puts the bridge into the same zone of firewalld.
            if ![TABLE_NAME, "firewalld"].contains(&words[1]) {
                let parts = object[content].as_array().into_iter().flatten();
                rules.push((words.join(" "), parts.filter(|part| part.get("counter").is_none()).cloned().collect()));
            }
        }
    }
    without_twin(&rules, link, bridge)
}

/// Returns the place of a rule for `link` that does not apply to `other`, if the place has no equal rule for `other`.
fn without_twin(rules: &[(String, Vec<Value>)], link: &str, other: &str) -> Option<String> {
    let count = |rule: &[Value], name: &str| rule.iter().filter(|part| names(part, name)).count();
    // A rule with the link as both input and output is about frames within a bridge.
    let mut own = rules.iter().filter(|(_place, rule)| count(rule, link) == 1 && count(rule, other) == 0);
    let lonely = own.find(|(place, rule)| {
        let is_equal = |(ours, theirs): (&Value, &Value)| {
            ours == theirs
                || names(ours, link) && names(theirs, other) && ours["match"]["left"] == theirs["match"]["left"]
        };
        let is_twin =
            |twin: &[Value]| count(twin, other) == 1 && twin.len() == rule.len() && rule.iter().zip(twin).all(is_equal);
        !rules.iter().any(|(there, twin)| there == place && is_twin(twin))
    });
    lonely.map(|(place, _rule)| place.clone())
}

/// Returns whether a value contains this name, or a pattern with a star at the end that matches it.
fn names(value: &Value, link: &str) -> bool {
    match value {
        Value::String(text) => {
            text == link || text.strip_suffix('*').is_some_and(|start| !start.is_empty() && link.starts_with(start))
        }
        Value::Array(all) => all.iter().any(|value| names(value, link)),
        Value::Object(fields) => fields.values().any(|value| names(value, link)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nftables_rules_that_match_the_uplink_but_not_the_bridge_are_found() {
        let rule = |table: &str, link: &str| {
            let is_by = json!({ "match": { "op": "==", "left": { "meta": { "key": "iifname" } }, "right": link } });
            json!({ "rule": { "family": "inet", "table": table, "chain": "input", "expr": [is_by, { "accept": null }] } })
        };
        let asked = |rules: &[Value]| found(&json!({ "nftables": rules }), "eth0", "acpb0000000001");
        assert_eq!(asked(&[rule("site", "eth0")]), Some("inet site input".to_owned()));
        assert_eq!(asked(&[rule("site", "eth*")]), Some("inet site input".to_owned()));
        assert_eq!(asked(&[rule("site", "eth0"), rule("site", "acpb*")]), None);
        assert_eq!(asked(&[rule("site", "eth1"), rule("acp", "eth0")]), None);
    }

    #[test]
    fn iptables_legacy_rules_that_match_the_uplink_but_not_the_bridge_are_found() {
        let asked = |rules: &str| {
            let saved = format!("# Generated\n*filter\n:INPUT DROP [0:0]\n{rules}\nCOMMIT\n");
            found_legacy(&saved, "eth0", "acpb0000000001")
        };
        assert_eq!(asked("-A INPUT -i eth0 -p tcp -j ACCEPT"), Some("filter INPUT".to_owned()));
        assert_eq!(asked("-A INPUT ! -i eth+ -j DROP"), Some("filter INPUT".to_owned()));
        assert_eq!(asked("-A INPUT -i eth0 -j ACCEPT\n-A INPUT -i acpb+ -j ACCEPT"), None);
        assert!(asked("-A INPUT -i eth0 --dport 22 -j ACCEPT\n-A INPUT -i acpb+ --dport 80 -j ACCEPT").is_some());
        assert_eq!(asked("-A FORWARD -i eth0 -o eth0 -j ACCEPT"), None);
        assert_eq!(asked("-A INPUT -i eth1 -j ACCEPT\n-A INPUT -s 10.0.0.0/8 -j ACCEPT"), None);
    }
}
