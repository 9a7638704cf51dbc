//! Assigns the ports of the node to forwardings that were declared without them.

use std::collections::BTreeSet;

use acp_wire_model::{
    forward::Forward,
    resource::{Claim, Named},
    system::NicSpec,
};

use crate::refusal::Refusal;

/// Maximum number of forwarded ports of a system: as many as a node reports to the others.
const PORTS_MAX: usize = 4_096;

/// Assigns the missing ports, and refuses one that is forwarded twice. A forwarding keeps the ports that it has in `old`.
pub(super) fn fill(
    old: Option<&Named<NicSpec>>,
    nics: &mut Named<NicSpec>,
    ranges: &[std::ops::RangeInclusive<u16>],
    is_free: impl Fn(&Claim) -> bool,
) -> Result<(), Refusal> {
    let all =
        |nics: &Named<NicSpec>| nics.0.values().flat_map(|nic| nic.forwards.0.values().copied()).collect::<Vec<_>>();
    let given = all(nics);
    if given.iter().map(|forward| usize::from(forward.count)).sum::<usize>() > PORTS_MAX {
        return Err(Refusal::invalid(format!(
            "forwards: a system can have {PORTS_MAX} ports; for more, use a physical network"
        )));
    }
    for (at, one) in given.iter().enumerate() {
        if let Some(other) = given[..at].iter().find(|other| overlaps(one, other)) {
            return Err(Refusal::invalid(format!(
                "forwards: {other} and {one} use the same port of the node; change one"
            )));
        }
    }
    let mut own: BTreeSet<Claim> = given.iter().flat_map(|forward| forward.claims()).collect();
    let earlier: BTreeSet<Claim> = old.map(all).into_iter().flatten().flat_map(Forward::claims).collect();
    for (nic_name, nic) in &mut nics.0 {
        for (name, forward) in nic.forwards.0.iter_mut().filter(|(_name, forward)| forward.port == 0) {
            let at = |port| Forward { port, ..*forward };
            let fits = |one: &Forward| one.claims().all(|claim| !own.contains(&claim) && is_free(&claim));
            let kept =
                old.and_then(|old| old.0.get(nic_name)?.forwards.0.get(name)).filter(|old| old.count == forward.count);
            // The ports of this system's other forwardings stay theirs.
            let is_unused = |one: &Forward| {
                one.ports().all(|port| ranges.iter().any(|range| range.contains(&port)))
                    && !one.claims().any(|claim| earlier.contains(&claim))
            };
            let found = kept
                .map(|old| at(old.port))
                .filter(fits)
                .or_else(|| ranges.iter().cloned().flatten().map(at).find(|one| fits(one) && is_unused(one)));
            *forward = found.ok_or_else(|| {
                Refusal::exhausted(format!("forwards: no ports are free for {forward}; name those of the node, or ask an admin for ports for your project"))
            })?;
            own.extend(forward.claims());
        }
    }
    Ok(())
}

fn overlaps(one: &Forward, other: &Forward) -> bool {
    let is_apart = one.address.zip(other.address).is_some_and(|(one, other)| {
        one.is_ipv4() != other.is_ipv4() || (one != other && !one.is_unspecified() && !other.is_unspecified())
    });
    let has_common_port = one.port <= *other.ports().end() && other.port <= *one.ports().end();
    one.is_udp == other.is_udp && one.port > 0 && other.port > 0 && has_common_port && !is_apart
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn filled(old: &Value, new: &Value) -> Option<Value> {
        let nics =
            |forwards: &Value| serde_json::from_value(json!({ "lan": { "forwards": forwards } })).expect("valid");
        let mut new = nics(new);
        fill(Some(&nics(old)), &mut new, &[acp_wire_model::forward::AUTOMATIC], |claim| {
            *claim != Claim::Port("tcp", 30_001)
        })
        .ok()?;
        Some(json!(new)["lan"]["forwards"].take())
    }

    #[test]
    fn free_ports_are_assigned_and_kept() {
        let (old, new) = (json!({ "z": "30000:80" }), json!({ "a": "127.0.0.1::1-2", "b": "53/udp", "z": "80" }));
        let expected = json!({ "a": "127.0.0.1:30002-30003:1-2", "b": "30000:53/udp", "z": "30000:80" });
        assert_eq!(filled(&old, &new).as_ref(), Some(&expected));
        assert_eq!(filled(&expected, &new), Some(expected));
    }

    #[test]
    fn a_port_is_forwarded_twice_only_from_different_addresses() {
        let is_accepted = |one: &str, other: &str| filled(&json!({}), &json!({ "a": one, "b": other })).is_some();
        assert!(is_accepted("127.0.0.1:80:80", "192.0.2.1:80:81") && is_accepted("0.0.0.0:80:80", "[::]:80:80"));
        assert!(is_accepted("53:53", "53:53/udp"));
        assert!(!is_accepted("79-80:1-2", "127.0.0.1:80:80") && !is_accepted("0.0.0.0:80:80", "127.0.0.1:80:81"));
    }
}
