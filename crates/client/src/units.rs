//! Translates unit names between object IDs and object names. The framework names the instance of a unit by the ID of
//! its object, in 32 digits. Users read and type the name of the object: `qemu@web`. If the cluster service does not
//! know an object, or does not answer in time, the unit keeps its ID.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acp_base::{Code, Failure};
use acp_io_rpc::ServiceClient;
use acp_wire_api::{
    cluster::{Get, GetRequest, ListRequest, Selector, SelectorOp},
    framework::Unit,
};
use acp_wire_model::{Kind, Object, unit::DISK_SERVER_SUFFIX};

/// Time limit for looking up names. It is so short that users do not notice the delay.
const NAMES_LIMIT: Duration = Duration::from_secs(1);

/// Number of IDs above which reading all objects is faster than comparing each of them with each ID.
const SELECTED_MAX: usize = 50;

/// Number of digits of an ID.
const DIGITS: usize = 32;

/// Templates whose instances are named by the ID of an object, and the kind of the object.
const SERVED: [(&str, Kind); 10] = [
    ("qemu", Kind::System),
    ("container", Kind::System),
    ("vmm", Kind::System),
    ("dnsmasq", Kind::Network),
    ("pipeline", Kind::Pipeline),
    ("storage-worker", Kind::Pool),
    ("storage-mount", Kind::Pool),
    ("thin-pool", Kind::Pool),
    ("block-store", Kind::Pool),
    ("mirror", Kind::Pool),
];

/// Replaces object IDs with object names in the names of units and in their reasons.
pub async fn name_units(cluster: ServiceClient, units: &mut [Unit]) {
    let texts = units.iter().flat_map(|unit| [&unit.name, &unit.status.reason]);
    let names = names(cluster, &texts.map(String::as_str).collect::<Vec<_>>().join(" ")).await;
    for unit in units {
        unit.name = renamed(&unit.name, &names);
        unit.status.reason = renamed(&unit.status.reason, &names);
    }
}

/// Does the same for units that are read from the cluster database.
pub async fn name_objects(cluster: ServiceClient, units: &mut [Object]) {
    let all = units.iter().map(|unit| unit.name.as_str()).collect::<Vec<_>>().join(" ");
    let names = names(cluster, &all).await;
    for unit in units {
        unit.name = renamed(&unit.name, &names);
        for reason in unit.slots.iter_mut().filter_map(|slot| slot.data.get_mut("reason")) {
            *reason = renamed(reason.as_str().unwrap_or_default(), &names).into();
        }
    }
}

/// Replaces object IDs with object names in a message from the framework.
pub async fn in_words(cluster: ServiceClient, text: &str) -> String {
    renamed(text, &names(cluster, text).await)
}

/// Returns the framework's name of a unit that a user has named.
///
/// # Errors
/// `DeadlineExceeded` if the cluster service does not answer within the time limit of `cluster`.
pub async fn identify(cluster: ServiceClient, unit: &str) -> Result<String, Failure> {
    let Some((template, served)) = unit.split_once('@') else { return Ok(unit.to_owned()) };
    let kind = SERVED.iter().find(|(known, _kind)| *known == template).map(|(_template, kind)| *kind);
    for suffix in ["", DISK_SERVER_SUFFIX] {
        let Some((kind, name)) = kind.zip(served.strip_suffix(suffix).filter(|name| !is_identity(name))) else {
            continue;
        };
        match cluster.call::<Get>(GetRequest::named(kind, name)).await {
            Ok(reply) => return Ok(format!("{template}@{}{suffix}", reply.object.uid.simple())),
            Err(failure) if failure.code == Code::DeadlineExceeded => {
                let message = format!(
                    "cannot look up {unit}: {}; use the name that `acpctl service list` shows",
                    failure.message
                );
                return Err(Failure { message, ..failure });
            }
            Err(_unknown) => {}
        }
    }
    Ok(unit.to_owned())
}

/// Looks up the names of the objects whose IDs occur in unit names in this text.
async fn names(cluster: ServiceClient, text: &str) -> BTreeMap<String, String> {
    let mut names = BTreeMap::new();
    let digits = text.split('@').skip(1).filter_map(|rest| rest.get(..DIGITS)).filter(|digits| is_identity(digits));
    let values: BTreeSet<String> =
        digits.filter_map(|digits| Some(digits.parse::<acp_base::Uid>().ok()?.to_string())).collect();
    if values.is_empty() {
        return names;
    }
    let cluster = cluster.deadline(NAMES_LIMIT);
    for kind in [Kind::System, Kind::Network, Kind::Pipeline, Kind::Pool] {
        let wanted = Selector { path: "uid".to_owned(), op: SelectorOp::Eq, values: values.iter().cloned().collect() };
        let selectors = if values.len() > SELECTED_MAX { Vec::new() } else { vec![wanted] };
        let request = ListRequest { kind: Some(kind), selectors, min_index: None, local: None };
        // Do not wait a second time for a service that has not answered.
        let Ok(objects) = cluster.list(request).await else { return names };
        names.extend(objects.into_iter().map(|object| (object.uid.simple(), object.name)));
    }
    names
}

fn renamed(text: &str, names: &BTreeMap<String, String>) -> String {
    let mut parts = text.split('@');
    let mut renamed = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        renamed.push('@');
        let named = part.split_at_checked(DIGITS).and_then(|(digits, rest)| Some((names.get(digits)?, rest)));
        let (name, rest) = named.map_or(("", part), |(name, rest)| (name.as_str(), rest));
        renamed.push_str(name);
        renamed.push_str(rest);
    }
    renamed
}

pub(crate) fn is_identity(instance: &str) -> bool {
    instance.len() == DIGITS && instance.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_uids_in_text_are_replaced_with_names() {
        let digits = |last: char| format!("{}{last}", "0".repeat(31));
        let names = BTreeMap::from([(digits('7'), "web".to_owned())]);
        let text = format!("qemu@{} ended; see vmm@{}, a@b and qemu@{}ä", digits('7'), digits('8'), "0".repeat(31));
        let expected = format!("qemu@web ended; see vmm@{}, a@b and qemu@{}ä", digits('8'), "0".repeat(31));
        assert_eq!(renamed(&text, &names), expected);
        assert_eq!(renamed("", &names), "");
    }
}
