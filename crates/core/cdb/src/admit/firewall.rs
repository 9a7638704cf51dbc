//! Validation of firewalls.

use acp_wire_model::firewall::{FirewallSpec, Protocol};

use crate::{limits::RULES_MAX, refusal::Refusal};

/// Checks the number of rules, and that ports are only given for protocols with ports.
pub(super) fn admit(spec: FirewallSpec) -> Result<FirewallSpec, Refusal> {
    let count = spec.rules.0.len();
    if count > RULES_MAX {
        return Err(Refusal::invalid(format!("rules has {count} entries; a firewall can have at most {RULES_MAX}")));
    }
    for (name, rule) in &spec.rules.0 {
        let reason = match rule.protocol {
            Some(Protocol::Tcp | Protocol::Udp) => continue,
            _ if rule.port.is_none() => continue,
            Some(Protocol::Icmp) => "port: ICMP has no ports",
            None => "port: give the protocol as well, like protocol=tcp",
        };
        return Err(Refusal::invalid(reason.to_owned()).at(format!("rules.{name}")));
    }
    Ok(spec)
}
