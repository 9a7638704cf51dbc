//! `acpctl why` and `acpctl what-if`: explains the placement of systems, and simulates changes.

use acp_base::{Code, Failure, Name, listed};
use acp_client::home::CLUSTER;
use acp_wire_api::Empty;
use acp_wire_api::cluster::{
    ListMirrors, Outcome, RankNodes, RankNodesReply, RankNodesRequest, UnplaceableSystems, WhatIf, WhatIfReply,
    WhatIfRequest,
};

use crate::{
    output::{ago, now_ms, to_value},
    session::Session,
};

/// Exit status if some systems would fit nowhere after the change.
const NO_PLACE: u8 = Code::FailedPrecondition.exit_status();

/// Maximum number of systems on one line.
const NAMED_MAX: usize = 20;

pub(super) async fn run(session: &mut Session, name: &Name) -> Result<u8, Failure> {
    let reply = session.call::<RankNodes>(CLUSTER, RankNodesRequest { name: name.clone() }).await?;
    let mirrors =
        session.acp().call::<ListMirrors>(CLUSTER, Empty {}).await.map(|reply| reply.mirrors).unwrap_or_default();
    let mirror = mirrors.iter().find(|mirror| mirror.system == *name).map(|mirror| {
        match (&mirror.partner, mirror.detail.as_str()) {
            (Some(partner), "") => format!("\nit is protected by its copy on {partner}"),
            (_, detail) => format!("\nits mirror: {detail}"),
        }
    });
    session.out.done(&(describe_ranking(name, &reply) + &mirror.unwrap_or_default()), &to_value(&reply)?)?;
    Ok(crate::DONE)
}

/// Returns the best node for a system other than its present one.
pub(super) async fn best_other(session: &Session, name: &Name) -> Result<Name, Failure> {
    let ranking = session.call::<RankNodes>(CLUSTER, RankNodesRequest { name: name.clone() }).await?;
    let best = ranking.nodes.into_iter().find(|ranked| ranked.fits && ranked.name != ranking.node);
    let none = || Failure::precondition(format!("no other node can run system {name}; see: acpctl why {name}"));
    best.map(|ranked| ranked.name).ok_or_else(none)
}

fn describe_ranking(name: &Name, RankNodesReply { node, moves, nodes, failover_limit }: &RankNodesReply) -> String {
    let mut lines = vec![format!("system {name} is on {node}")];
    let now = now_ms();
    lines.extend(moves.iter().map(|one| {
        format!("  {}, from {} to {}: {}", ago(now.saturating_sub(one.time_ms)), one.from, one.to, one.reason)
    }));
    lines.extend(failover_limit.clone());
    lines.push("nodes that can run it, the best first:".to_owned());
    lines.extend(nodes.iter().map(|ranked| {
        let mark = if ranked.fits { "can" } else { "cannot" };
        let joint = if ranked.fits { ": " } else { " " };
        format!("  {mark:<6}  {}{joint}{}", ranked.name, ranked.reason)
    }));
    lines.join("\n")
}

/// Simulates a change. The exit status says whether all systems would still have a node, except those that may wait.
pub(super) async fn what_if(session: &mut Session, change: String) -> Result<u8, Failure> {
    let reply = session.call::<WhatIf>(CLUSTER, WhatIfRequest { change }).await?;
    let WhatIfReply { outcomes } = &reply;
    let is_alright = outcomes.iter().flat_map(|outcome| &outcome.unmovable).all(|stay| stay.may_wait);
    session.out.done(&outcomes.iter().map(describe_outcome).collect::<Vec<_>>().join("\n"), &to_value(&reply)?)?;
    Ok(if is_alright { crate::DONE } else { NO_PLACE })
}

/// Renders the result of a simulation. Systems with the same new node, or with the same reason to stay, are on one
/// line.
fn describe_outcome(Outcome { change, migrations, unmovable }: &Outcome) -> String {
    let mut lines = vec![format!("{change}:")];
    let mut nodes: Vec<&Name> = migrations.iter().map(|going| &going.to).collect();
    nodes.sort_unstable();
    nodes.dedup();
    for node in nodes {
        let there: Vec<&Name> =
            migrations.iter().filter(|going| going.to == *node).map(|going| &going.system).collect();
        lines.push(format!("  {} on {node}: {}", there.len(), listed(&there, NAMED_MAX)));
    }
    lines.extend(unmovable.iter().map(|UnplaceableSystems { systems, reason, may_wait }| {
        let how = match (may_wait, systems.len()) {
            (true, 1) => "waits",
            (true, _) => "wait",
            (false, 1) => "has no place",
            (false, _) => "have no place",
        };
        format!("  {} {how}: {reason}", listed(systems, NAMED_MAX))
    }));
    if lines.len() == 1 {
        lines.push("  nothing would change for any system".to_owned());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unplaceable_systems_are_listed_with_the_reason() {
        let stay = |systems: [&str; 2], reason: &str, may_wait| UnplaceableSystems {
            systems: systems.iter().filter_map(|name| name.parse().ok()).collect(),
            reason: reason.to_owned(),
            may_wait,
        };
        let unmovable = vec![stay(["new-1", "new-2"], "n1 is drained", false), stay(["web", ""], "pinned to n2", true)];
        let outcome = Outcome { change: "lose n2".to_owned(), migrations: Vec::new(), unmovable };
        let expected = "lose n2:\n  new-1, new-2 have no place: n1 is drained\n  web waits: pinned to n2";
        assert_eq!(describe_outcome(&outcome), expected);
    }
}
