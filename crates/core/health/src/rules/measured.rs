//! Rules about measured values of nodes and guests: memory, spare capacity, clocks, and dropped packets.

use acp_wire_model::Kind;

use super::{
    CLOCK, CLOCK_FAR, CLOCK_MS, Finding, MEMORY, MEMORY_PERCENT, RuleInput, SPARE, SPOOFING, SPOOFING_PER_S, Strength,
    is_clock_wrong, is_online, of_node, pools,
};
use crate::remedy;

pub(super) fn measured(known: &RuleInput<'_>) -> Vec<Finding> {
    let mut found = pools::space(known);
    found.extend(unheard(known));
    for ((uid, node), free) in &known.measured.memory {
        let Some(strength) = MEMORY_PERCENT.judge(*free) else { continue };
        let one = of_node(MEMORY, strength, (*uid, node), format!("{free:.0} % of its memory is free"));
        found.push(Finding { remedy: vec![remedy::systems(node)], ..one });
    }
    // While a node is offline, do not warn about the failure of another one.
    let is_whole = known.nodes.iter().all(|node| node.node.parked || is_online(node));
    for node in known.nodes {
        let name = &node.node.name;
        let homeless = known.measured.homeless.get(name).filter(|_| is_whole);
        found.extend(homeless.map(|text| of_node(SPARE, Strength::Raises, (node.node.uid, name), text.clone())));
        let Some(offset) = known.measured.clocks.get(name) else { continue };
        let size = offset.unsigned_abs();
        let Some(strength) = CLOCK_MS.judge(u32::try_from(size).map_or(f64::MAX, f64::from)) else { continue };
        let rule = if is_clock_wrong(known, name) { CLOCK_FAR } else { CLOCK };
        let one = of_node(rule, strength, (node.node.uid, name), off(*offset));
        found.push(Finding { remedy: vec![remedy::set_clock(name)], ..one });
    }
    found
}

/// Describes the offset of a clock, given in milliseconds.
pub(super) fn off(offset: i64) -> String {
    let size = offset.unsigned_abs();
    let far = match size {
        ..10_000 => format!("{size} ms"),
        10_000..7_200_000 => format!("{} s", size / 1_000),
        7_200_000..172_800_000 => format!("{} h", (size + 1_800_000) / 3_600_000),
        _ => format!("{} days", (size + 43_200_000) / 86_400_000),
    };
    format!("its clock is {far} {}", if offset > 0 { "ahead" } else { "behind" })
}

/// Finds guests whose packets are dropped because they route or share an address without being trusted.
fn unheard(known: &RuleInput<'_>) -> impl Iterator<Item = Finding> {
    known.measured.unheard.iter().filter_map(|((uid, node, nic), packets)| {
        let (system, strength) = (known.subjects.get(uid)?, SPOOFING_PER_S.judge(*packets)?);
        let text = format!(
            "packets that its guest sends on {nic} from other addresses are dropped; if the guest is a router, or \
             shares an address with others, mark the interface as trusted"
        );
        Some(Finding {
            rule: SPOOFING,
            strength,
            kind: Kind::System,
            name: system.name.clone(),
            uid: *uid,
            node: Some(node.clone()),
            text,
            since_ms: None,
            about: None,
            lies_on: vec![(Kind::Node, node.to_string())],
            remedy: vec![remedy::trust(&system.name, nic)],
        })
    })
}
