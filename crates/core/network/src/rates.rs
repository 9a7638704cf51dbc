//! Limits for the traffic of guests, as commands of `tc`.
//!
//! A token bucket on the tap limits what the guest receives. The kernel only queues outgoing packets, so what the guest sends is
//! redirected through an `ifb` link with a second bucket.
//!
//! **Invariant**: the alias of the `ifb` link is set last. So a limit is complete exactly if the alias names its rate and its tap.

use crate::{DesiredState, LinkKind, ObservedLink, ObservedState};

/// Prefixes of the names of a tap and of its `ifb` link.
const TAP: &str = "acpt";
const IFB: &str = "acpi";

/// Smallest bucket in bytes. It must hold the largest packet.
const BURST_BYTES_MIN: u64 = 16 << 10;

/// Number of buckets per second. A smaller bucket would lose time whenever the kernel's timer is late.
const BURSTS_PER_S: u64 = 50;

/// A program, and the lines that it reads with `-batch`.
pub type Batch = (&'static str, String);

/// Returns the commands that set, change and remove limits, by the name of the tap. Those of one tap must run in their order.
pub fn changes(desired: &DesiredState, observed: &ObservedState) -> Vec<(String, Vec<Batch>)> {
    let is_ifb = |link: &&ObservedLink| matches!(&link.kind, LinkKind::Other(kind) if kind == "ifb");
    let present = |tap: &str| observed.link(tap).filter(|link| link.tap_of().is_some());
    let mut changes = Vec::new();
    for (tap, rate) in desired.taps.values().filter_map(|tap| Some((&tap.link, tap.rate?))) {
        let Some(link) = present(tap) else { continue };
        let (ifb, alias) = (tap.replacen(TAP, IFB, 1), format!("acp:{rate}:{}", link.index));
        let found = observed.link(&ifb).filter(is_ifb);
        if found.is_some_and(|found| found.up && found.alias.as_ref() == Some(&alias)) {
            continue;
        }
        let create = if found.is_some() {
            String::new()
        } else {
            format!("link add {ifb} type ifb\nlink set {ifb} addrgenmode none\n")
        };
        let bucket =
            format!("root tbf rate {rate}bit burst {} latency 50ms", BURST_BYTES_MIN.max(rate / 8 / BURSTS_PER_S));
        let queues = format!(
            "qdisc replace dev {tap} {bucket}\nqdisc replace dev {ifb} {bucket}\nqdisc replace dev {tap} ingress\n\
             filter replace dev {tap} ingress pref 1 handle 800::1 protocol all u32 match u32 0 0 action mirred egress redirect dev {ifb}\n"
        );
        let (up, mark) =
            (format!("{create}link set {ifb} alias acp:incomplete up\n"), format!("link set {ifb} alias {alias}\n"));
        changes.push((tap.clone(), vec![("ip", up), ("tc", queues), ("ip", mark)]));
    }
    for ifb in observed.links.iter().filter(is_ifb).map(|link| &link.name).filter(|name| name.starts_with(IFB)) {
        let tap = ifb.replacen(IFB, TAP, 1);
        if present(&tap).is_some() && desired.taps.get(&tap).is_none_or(|tap| tap.rate.is_some()) {
            continue;
        }
        // A queue can only be deleted if it exists, so each is replaced first.
        let queues = format!(
            "qdisc replace dev {tap} ingress\nqdisc del dev {tap} ingress\nqdisc replace dev {tap} root pfifo\nqdisc del dev {tap} root\n"
        );
        let commands =
            present(&tap).map(|_tap| ("tc", queues)).into_iter().chain([("ip", format!("link delete {ifb}\n"))]);
        changes.push((tap.clone(), commands.collect()));
    }
    changes
}
