//! Explains a ranking: names the criterion that decided between two nodes.
//!
//! **Invariant**: the criteria are checked in the order in which [`rank`](crate::rank()) compares them.

use acp_base::Name;

use crate::{RankedNode, Share, best};

/// Millionths in one percent.
const PERCENT: u64 = 10_000;

/// Returns a text for each node of a ranking, in the same order. The best node is compared with the runner-up, and
/// every other suitable node with the best one. The reason comes first; the usage of the node follows after `; `.
pub fn explain(ranked: &[RankedNode]) -> Vec<String> {
    let (first, second) = (best(ranked), ranked.get(1..).and_then(best));
    let describe = |(at, (_name, share)): (usize, &RankedNode)| match (share, if at == 0 { second } else { first }) {
        (Err(reason), _) => reason.to_string(),
        (Ok(share), None) => format!("is the only node that can run the system; {share}"),
        (Ok(share), Some(other)) => {
            let order = if at == 0 { "before" } else { "behind" };
            format!("ranks {order} {} because {}; {share}", other.0, criterion(share, other, at == 0))
        }
    };
    ranked.iter().enumerate().map(describe).collect()
}

/// Describes the first criterion in which two nodes differ.
fn criterion(own: &Share, (name, other): (&Name, &Share), is_better: bool) -> String {
    let word = |better, worse| if is_better { better } else { worse };
    if own.apart != other.apart {
        let (fewer, here, there) = (word("fewer", "more"), own.apart, other.apart);
        format!("it has {fewer} systems of the same --anti-affinity group ({here} against {there})")
    } else if own.together != other.together {
        let (more, here, there) = (word("more", "fewer"), own.together, other.together);
        format!("it has {more} systems of the same --affinity group ({here} against {there})")
    } else if own.is_emulated != other.is_emulated {
        format!("it has {} and {name} {}", word("KVM", "no KVM"), word("does not", "does"))
    } else if own.fullness() == other.fullness() {
        format!("both would be equally full ({}) and its name sorts {}", allocation(own), word("first", "later"))
    } else {
        let slightly = if own.fullness() / PERCENT == other.fullness() / PERCENT { "slightly " } else { "" };
        let (here, there) = (allocation(own), allocation(other));
        format!("it would be {slightly}{} ({here}, against {there} on {name})", word("less full", "fuller"))
    }
}

/// Describes the resource that determines [`Share::fullness`], like `75% of memory allocated`.
fn allocation(share: &Share) -> String {
    let is_memory = Share { cpus: 0, ..*share }.fullness() == share.fullness();
    format!("{}% of {} allocated", share.fullness() / PERCENT, if is_memory { "memory" } else { "processors" })
}

#[cfg(test)]
mod tests {
    use acp_base::ByteSize;

    use super::*;
    use crate::RejectReason;

    const HALF: Share = Share {
        apart: 0,
        together: 0,
        is_emulated: false,
        memory: ByteSize(500),
        memory_most: ByteSize(1_000),
        cpus: 1,
        cpus_most: 4,
    };

    /// Returns the reasons for nodes `n1`, `n2` and so on, without their usage.
    fn reasons(shares: &[Result<Share, RejectReason>]) -> Vec<String> {
        let names = (1..).map(|number| format!("n{number}").parse().expect("a name"));
        let ranked: Vec<RankedNode> = names.zip(shares.iter().cloned()).collect();
        explain(&ranked).iter().filter_map(|text| text.split("; ").next()).map(str::to_owned).collect()
    }

    #[test]
    fn the_first_criterion_that_differs_is_the_reason() {
        let worse = Share { is_emulated: true, cpus: 3, ..HALF };
        assert_eq!(
            reasons(&[Ok(worse), Ok(Share { apart: 1, ..HALF })]),
            [
                "ranks before n2 because it has fewer systems of the same --anti-affinity group (0 against 1)",
                "ranks behind n1 because it has more systems of the same --anti-affinity group (1 against 0)",
            ]
        );
        assert_eq!(
            reasons(&[Ok(HALF), Ok(worse)]),
            ["ranks before n2 because it has KVM and n2 does not", "ranks behind n1 because it has no KVM and n1 does"]
        );
    }

    #[test]
    fn all_other_nodes_are_compared_with_the_best() {
        let shares = [HALF, HALF, Share { memory: ByteSize(501), ..HALF }, Share { cpus: 3, ..HALF }].map(Ok);
        let against = "against 50% of memory allocated on n1";
        assert_eq!(
            reasons(&shares),
            [
                "ranks before n2 because both would be equally full (50% of memory allocated) and its name sorts first",
                "ranks behind n1 because both would be equally full (50% of memory allocated) and its name sorts later",
                &format!("ranks behind n1 because it would be slightly fuller (50% of memory allocated, {against})"),
                &format!("ranks behind n1 because it would be fuller (75% of processors allocated, {against})"),
            ]
        );
    }

    #[test]
    fn a_single_suitable_node_needs_no_comparison() {
        let silent = RejectReason::Silent.to_string();
        assert_eq!(
            reasons(&[Ok(HALF), Err(RejectReason::Silent)]),
            ["is the only node that can run the system", &silent]
        );
        assert!(reasons(&[]).is_empty());
    }
}
