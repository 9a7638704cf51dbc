//! `acpctl hub`: manages the voters of the cluster log.

use acp_base::{Code, Failure};
use acp_wire_api::{
    Empty,
    hub::{GetStatus, QuorumStatus},
};

use super::cluster::HUB;
use crate::{
    args::HubVerb,
    error,
    output::{Column, Style, to_value},
    session::Session,
    settled::wait_until,
};

/// Exit status if there is no quorum.
const NOT_WELL: u8 = Code::Unavailable.exit_status();

const COLUMNS: &[Column] = &[
    Column("VOTER", "/name", Style::Plain),
    Column("ROLE", "/role", Style::Plain),
    Column("BEHIND", "/lag_entries", Style::Plain),
    Column("HEARD", "/contact_age_ms", Style::Silence),
    Column("ID", "/uid", Style::Plain),
];

pub(super) async fn run(session: &mut Session, verb: HubVerb) -> Result<u8, Failure> {
    match verb {
        HubVerb::Status => {
            let status = session.acp().quorum().status().await?;
            show(session, &status)
        }
        HubVerb::Recover { plan } => recover(session, plan).await,
    }
}

/// Starts a new epoch with this node as the only voter. First prints what would be lost, according to the hub's plan,
/// and asks for confirmation.
async fn recover(session: &mut Session, is_plan: bool) -> Result<u8, Failure> {
    let own = session.daemon(HUB)?;
    let cluster = own.call::<GetStatus>(Empty {}).await?.cluster;
    let plan = session.acp().quorum().recover(true).await?;
    if is_plan {
        if session.out.is_for_people() {
            let text = explain(&plan);
            session.out.writer().text(&text)?;
            return Ok(crate::DONE);
        }
        session.out.object(&to_value(&plan)?)?;
        return Ok(crate::DONE);
    }
    error::say(&explain(&plan));
    let name = cluster.map_or_else(|| plan.node.clone(), |cluster| cluster.name);
    session.confirm_by_name(
        &format!("begin a new epoch of {name} with node {} as the only voter", plan.node),
        name.as_str(),
    )?;
    let status = session.acp().quorum().recover(false).await?;
    // Until this node uses its own hub again, another node may still report the old epoch.
    wait_until(async || session.acp().quorum().status().await.is_ok_and(|now| now.epoch == status.epoch)).await;
    let sentence = format!(
        "{name} continues in epoch {} with node {} as its only voter; other members follow as they come back",
        status.epoch, status.node
    );
    session.out.done(&sentence, &to_value(&status)?)?;
    Ok(crate::DONE)
}

/// Explains the consequences of a recovery: the data loss reported by the hub, and when a recovery is appropriate.
fn explain(plan: &QuorumStatus) -> String {
    format!(
        "node {} has entries up to {} of epoch {}; the cluster would continue from there\n{}\ndo this only if the other voters do \
         not come back, and on the survivor whose entries go furthest: compare acpctl --node NODE hub status\nwho comes back \
         takes this node's log over; guests go on, and those that are not declared in it become orphans\n",
        plan.node, plan.applied, plan.epoch, plan.degraded
    )
}

fn show(session: &mut Session, status: &QuorumStatus) -> Result<u8, Failure> {
    if session.out.is_for_people() {
        let rows = status.voters.iter().map(to_value).collect::<Result<Vec<_>, _>>()?;
        let text = summary(status) + &session.out.table(&rows, COLUMNS);
        session.out.writer().text(&text)?;
    } else {
        session.out.object(&to_value(status)?)?;
    }
    Ok(if status.degraded.is_empty() { crate::DONE } else { NOT_WELL })
}

fn summary(status: &QuorumStatus) -> String {
    let leader = match &status.leader {
        None => "none is known".to_owned(),
        Some(leader) if status.degraded.is_empty() => leader.to_string(),
        // This node may itself be cut off. Then it does not know the present leader.
        Some(leader) => format!("{leader} was the last one known"),
    };
    let learners = status.voters.iter().filter(|voter| voter.role == "learner").count();
    let voters = status.voters.len() - learners;
    let tolerated = ["none", "one", "two", "three"].get(voters.saturating_sub(1) / 2).unwrap_or(&"several");
    let mut out = format!(
        "Leader:      {leader}, term {}\nLog:         epoch {}, index {} by node {}\nVoters:      {voters}; {tolerated} may fail\n",
        status.term, status.epoch, status.applied, status.node,
    );
    if !status.degraded.is_empty() {
        out.push_str(&format!("Degraded:    {}\n", status.degraded));
    }
    out.push('\n');
    out
}
