//! Rules of format 1 for the kinds that have only a few.

use std::{collections::BTreeSet, net::IpAddr};

use acp_base::Name;
use acp_wire_model::provider::is_secure_url;
use serde_json::{Value, json};

use super::{Subject, are_lines, has_duplicates, is_line};
use crate::one::log::{
    json::{ensure, has, items, number, parts, parts_mut, set, text, texts, without},
    references::sort_names,
};

/// Maximum number of users, of grants and of providers.
const USERS_MAX: usize = 1_000;

/// Maximum number of users and groups in a spec.
const GRANTEES_MAX: usize = 100;

const SECRET_BYTES_MAX: usize = 8_192;

impl Subject<'_> {
    pub(super) fn admit_other_kind(self, spec: &mut Value) -> Option<()> {
        if matches!(self.kind, "user" | "grant" | "provider") && self.old.is_none() {
            ensure(self.objects().of_kind(self.kind).count() < USERS_MAX)?;
        }
        match self.kind {
            "mute" => ensure(are_lines(spec, &["note"])),
            "rule" => ensure(are_lines(spec, &["when", "text", "remedy"])),
            "firewall" => check_firewall(spec),
            "registry" => check_registry(spec),
            "issuer" => {
                let url = text(&spec["url"]);
                ensure(is_line(url) && url.starts_with("https://") && is_secure_url(url) && is_authority(&spec["ca"]))
            }
            "pipeline" => check_pipeline(spec),
            "zone" => admit_zone(spec),
            "ingress" => check_ingress(spec),
            "alarm" => self.check_alarm(spec),
            "element" => self.admit_element(spec),
            "window" => self.check_window(spec),
            "schedule" => self.check_schedule(spec),
            "user" => check_user(spec),
            "grant" => check_grant(spec),
            "provider" => check_provider(self.name, spec),
            _ => Some(()),
        }
    }

    /// Refuses changes by a monitor that is no longer the primary, except notifications and acknowledgements.
    fn check_alarm(self, spec: &Value) -> Option<()> {
        let primary = self.objects().named("primary", "monitor")?;
        let problem = |spec| without(spec, &["acknowledged", "told", "told_end"]);
        ensure(are_lines(spec, &["text", "remedy", "acknowledged"]))?;
        ensure(number(&spec["by"]) >= primary.version || self.old.is_some_and(|old| problem(old) == problem(spec)))
    }

    fn admit_element(self, spec: &mut Value) -> Option<()> {
        ensure(are_lines(spec, &["model", "serial", "place", "url", "source"]) && self.are_nodes(spec, "serves"))?;
        if let Some(url) = spec["url"].as_str() {
            let host = ["http://", "https://"].iter().find_map(|scheme| url.strip_prefix(scheme)?.split('/').next())?;
            ensure(!host.is_empty() && !host.contains('@'))?;
        }
        if let Some(day) = spec["support_until"].as_str() {
            ensure(day.parse::<jiff::civil::Date>().ok()?.to_string() == day)?;
        }
        sort_names(spec, "serves");
        Some(())
    }

    fn check_window(self, spec: &Value) -> Option<()> {
        ensure(is_time(text(&spec["at"])) && spec["does"] != json!([]) && spec["nodes"] != json!([]))?;
        ensure(!has_duplicates(&spec["days"]) && !has_duplicates(&spec["does"]) && self.are_nodes(spec, "nodes"))
    }

    fn check_schedule(self, spec: &Value) -> Option<()> {
        ensure(is_time(text(&spec["at"])) && are_lines(spec, &["systems"]) && self.are_nodes(spec, "replicate"))?;
        let replicas = spec["replicate"].as_array();
        ensure(replicas.is_none_or(|nodes| (1..=4).contains(&nodes.len()) && !has(&spec["backup"])))
    }

    /// Whether the names that are new in a list are nodes.
    fn are_nodes(self, spec: &Value, field: &str) -> bool {
        let mut added = items(&spec[field]).iter().filter(|node| !items(self.before(field)).contains(node));
        added.all(|node| self.objects().spec("node", node).is_some())
    }
}

/// Whether a text is a time of day, like `02:30`.
fn is_time(time: &str) -> bool {
    let is_up_to =
        |digits: &str, max| digits.len() == 2 && digits.bytes().all(|byte| byte.is_ascii_digit()) && digits <= max;
    time.split_once(':').is_some_and(|(hour, minute)| is_up_to(hour, "23") && is_up_to(minute, "59"))
}

/// Whether a field is absent or has certificates without a key.
fn is_authority(ca: &Value) -> bool {
    ca.as_str().is_none_or(|pem| pem.contains("-----BEGIN CERTIFICATE-----") && !pem.contains("PRIVATE KEY"))
}

fn check_firewall(spec: &Value) -> Option<()> {
    let mut rules = parts(&spec["rules"]).map(|(_name, rule)| rule);
    ensure(rules.clone().count() <= 256)?;
    ensure(rules.all(|rule| !has(&rule["port"]) || matches!(text(&rule["protocol"]), "tcp" | "udp")))
}

fn check_registry(spec: &Value) -> Option<()> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-:[]".contains(&byte);
    ensure(spec["host"] != "" && text(&spec["host"]).bytes().all(is_plain) && are_lines(spec, &["host", "user"]))?;
    ensure(has(&spec["user"]) == has(&spec["password"]) && is_authority(&spec["ca"]))
}

fn check_pipeline(spec: &Value) -> Option<()> {
    let (inputs, output, runs) = (items(&spec["takes"]), &spec["gives"], has(&spec["run"]));
    ensure((runs || has(&spec["to"])) && inputs.len() <= 32)?;
    ensure(!has(output) || (runs && output != "event" && !inputs.contains(output)))?;
    ensure(!has(&spec["every_s"]) || (runs && inputs.is_empty()))?;
    ensure(!has(&spec["alive_s"]) || inputs.contains(&json!("alarm")))?;
    if let Some(command) = spec["run"].as_str() {
        ensure(!command.trim().is_empty() && command.len() <= 4_096 && !command.contains('\0'))?;
    }
    if let Some(to) = spec["to"].as_str() {
        let is_local = to == "dashboard" && !runs && !inputs.contains(&json!("event"));
        ensure(!inputs.is_empty() && (is_local || is_receiver(to)))?;
    }
    for (_name, field) in parts(&spec["fields"]) {
        let unit = text(&field["unit"]);
        ensure(spec["to"] == "dashboard" && unit.chars().count() <= 12 && is_line(unit) && field["max"] != 0)?;
    }
    let mut values = parts(&spec["environment"]).map(|(_name, value)| text(value));
    ensure(values.all(|value| value.len() <= SECRET_BYTES_MAX && !value.contains('\0')))
}

fn is_receiver(url: &str) -> bool {
    let is_word = url.len() <= SECRET_BYTES_MAX && !url.contains(|c: char| c.is_control() || c.is_whitespace());
    is_word
        && match url.split_once("://") {
            Some(("http" | "https", rest)) => !rest.is_empty(),
            Some(("smtp" | "smtps", rest)) => rest.rsplit('/').next().is_some_and(|address| address.contains('@')),
            _ => false,
        }
}

fn admit_zone(spec: &mut Value) -> Option<()> {
    let mut labels = BTreeSet::new();
    for (name, record) in parts_mut(spec, "records") {
        ensure(labels.insert(name.parse::<Name>().ok()?.host_name()))?;
        match text(&record["to"]).parse::<IpAddr>() {
            Ok(address) => set(record, "to", address.to_string()),
            Err(_no_address) => ensure(text(&record["to"]).parse::<Name>().is_ok())?,
        }
    }
    ensure(labels.len() <= 1_024)
}

fn check_ingress(spec: &Value) -> Option<()> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._~-".contains(&byte);
    let is_path = |path: &str| path.starts_with('/') && path.bytes().all(is_plain) && is_line(path);
    ensure(is_path(text(&spec["path"])))?;
    ensure(spec["tls"] == "acme" || (spec["tls"].as_str().is_none_or(is_path) && !has(&spec["issuer"])))?;
    ensure((1..=64).contains(&items(&spec["systems"]).len()) && !has_duplicates(&spec["systems"]))
}

fn check_user(spec: &Value) -> Option<()> {
    ensure(are_lines(spec, &["display", "login"]) && items(&spec["groups"]).len() <= GRANTEES_MAX)?;
    ensure(spec["provider"] != "local" && (!has(&spec["login"]) || has(&spec["provider"])))
}

fn check_grant(spec: &Value) -> Option<()> {
    ensure((1..=GRANTEES_MAX).contains(&(items(&spec["users"]).len() + items(&spec["groups"]).len())))?;
    ensure(texts(&spec["groups"]).all(|group| {
        let (name, rest) = group.split_once(':').unwrap_or((group, group));
        is_line(group) && name.parse::<Name>().is_ok() && !rest.is_empty()
    }))
}

fn check_provider(name: &str, spec: &Value) -> Option<()> {
    let remote = without(spec, &["second_factor", "offline_grace_s"]);
    if name == "local" {
        return ensure(remote == json!({}));
    }
    let issuer = spec["issuer"].as_str()?;
    ensure(remote == *spec && has(&spec["client_id"]) && is_secure_url(issuer) && !issuer.contains("/.well-known/"))?;
    let scopes = texts(&spec["scopes"]).collect::<Vec<_>>().join(" ");
    ensure(are_lines(spec, &["issuer", "client_id", "groups_claim"]) && is_line(&scopes))
}
