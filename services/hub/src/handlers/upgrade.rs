//! Raises the feature level at an operator's request, as soon as the programs of all members support it.
//!
//! Not part of this module: what a level allows (`acp_core_cdb`). The level is never raised automatically, because
//! older programs cannot be used after that, which an operator has to decide.
//!
//! **Invariant**: the level is raised only after the programs of every member that should be online have reported that
//! they can read it. A parked member with older programs stalls when it returns, reports this, and continues after an
//! upgrade.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::{Failure, Name, Uid};
use acp_io_daemon::{Call, CallContext, PreparedCall};
use acp_wire_api::{Empty, daemon::GetHealth, hub as api, plan::Plan};
use acp_wire_model::entry::{Action, FEATURE_LEVEL};
use tokio::{sync::Semaphore, task::JoinSet, time::timeout};

use super::App;
use crate::orders::Draft;

/// Programs that read the log.
const READERS: [&str; 2] = ["cluster", "hub"];

/// Time limit for a program to report its level. Even a busy one that is starting needs less.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// Maximum number of members asked at the same time. Each needs two requests over existing connections.
const ASKED_MAX: usize = 32;

/// Maximum number of attempts if members join or leave meanwhile.
const ATTEMPTS_MAX: usize = 3;

/// Maximum number of members named in the reasons. After these are upgraded, the next ones are named.
const TOLD_MAX: usize = 16;

/// Level that a program reports, or the reason why it does not.
type ReportedLevel = Result<u32, String>;

pub(super) async fn level(app: Arc<App>, call: Call<api::GetFeatureLevel>) -> Result<api::UpgradePlan, Failure> {
    app.newest(&call.context).await?;
    Ok(app.plan_upgrade().await)
}

pub(super) async fn upgrade(
    app: Arc<App>,
    call: Call<api::Upgrade>,
) -> Result<PreparedCall<api::UpgradePlan>, Failure> {
    app.newest(&call.context).await?;
    let mut plan = Plan::default();
    // The commit asks the members itself, because they can change meanwhile.
    if call.context.is_plan {
        let found = app.plan_upgrade().await;
        plan.effects.clone_from(&found.effects);
        plan = plan.with_obstacles(found.obstacles.clone()).with_details::<api::Upgrade>(&found);
    }
    Ok(PreparedCall::new(plan, async move { app.upgrade(&call.caller.actor(), &call.context).await }))
}

impl App {
    /// Raises the feature level. Returns the resulting plan.
    pub(super) async fn upgrade(&self, actor: &str, context: &CallContext) -> Result<api::UpgradePlan, Failure> {
        for _attempt in 0..ATTEMPTS_MAX {
            let asked = self.snapshot().state.revision();
            let plan = self.plan_upgrade().await;
            if plan.level >= plan.to {
                return Ok(plan);
            }
            if !plan.obstacles.is_empty() {
                return Err(Failure::precondition(plan.obstacles.join("; ")));
            }
            // Members that have joined meanwhile were not asked.
            if self.newest(context).await?.state.revision() != asked {
                continue;
            }
            let draft = Draft::new(actor, &context.id, Action::FeatureLevel { level: plan.to });
            let index = self.orders.order_one(draft, context.deadline).await?;
            self.applied(index, context).await?;
            tracing::info!(actor, level = plan.to, "feature level raised");
            return Ok(api::UpgradePlan { level: plan.to, ..plan });
        }
        Err(Failure::unavailable("the list of members keeps changing: try again"))
    }

    async fn plan_upgrade(&self) -> api::UpgradePlan {
        let level = self.replica.read(acp_core_cdb::State::feature_level);
        let to = FEATURE_LEVEL.max(level);
        if level == to {
            return api::UpgradePlan { level, to, obstacles: Vec::new(), effects: Vec::new() };
        }
        let said = self.ask_members().await;
        let (obstacles, mut effects) = verdict(&said, to);
        effects.insert(0, format!("programs that only support level {level} can no longer join this cluster"));
        api::UpgradePlan { level, to, obstacles, effects }
    }

    /// Asks the programs of all members for their levels. A single node asks only its own.
    async fn ask_members(&self) -> Vec<(Member, [ReportedLevel; 2])> {
        let snapshot = self.snapshot();
        let known = |member: &acp_core_membership::Member| Member {
            name: member.name.clone(),
            parked: member.parked,
            here: false,
        };
        let members = snapshot.state.members().iter().map(|(uid, member)| (*uid, known(member)));
        let mut members: BTreeMap<Uid, Member> = members.collect();
        if let Some(here) = self.replica.here() {
            let alone = || Member { name: self.context.node(), parked: false, here: true };
            members.entry(here).or_insert_with(alone).here = true;
        }
        let (turns, mut asked) = (Arc::new(Semaphore::new(ASKED_MAX)), JoinSet::new());
        for member in members.into_values() {
            let client = self.founding.client.clone();
            let turns = Arc::clone(&turns);
            asked.spawn(async move {
                let _turn = turns.acquire_owned().await;
                let [first, second] = READERS.map(|noun| match member.here {
                    true => client.own(noun),
                    false => client.on(Some(&member.name)).service(noun),
                });
                let said = tokio::join!(level_of(first), level_of(second));
                (member, [said.0, said.1])
            });
        }
        let mut said = asked.join_all().await;
        said.sort_by(|a, b| a.0.name.cmp(&b.0.name));
        said
    }
}

/// A member that is asked.
#[derive(Clone, Debug)]
struct Member {
    name: Name,
    parked: bool,
    /// Whether this hub runs on the member.
    here: bool,
}

async fn level_of(program: acp_io_rpc::ServiceClient) -> ReportedLevel {
    match timeout(ANSWER_LIMIT, program.deadline(ANSWER_LIMIT).call::<GetHealth>(Empty {})).await {
        Ok(Ok(health)) => Ok(health.feature_level),
        Ok(Err(failure)) => Err(failure.to_string()),
        Err(_late) => Err(format!("no answer within {} s", ANSWER_LIMIT.as_secs())),
    }
}

/// Returns the reasons against the level, and its effects.
fn verdict(said: &[(Member, [ReportedLevel; 2])], to: u32) -> (Vec<String>, Vec<String>) {
    let (mut obstacles, mut effects) = (Vec::new(), Vec::new());
    for (Member { name, parked, here }, said) in said {
        let older = older(said, to);
        let silent = READERS.iter().zip(said).find_map(|(noun, said)| said.as_ref().err().map(|reason| (noun, reason)));
        if !older.is_empty() {
            obstacles.push(format!(
                "node {name} runs {older}: install the new version there, then: \
                 acpctl --node {name} service restart --outdated"
            ));
        } else if let Some((noun, reason)) = silent {
            let what = format!("{noun} on node {name} does not report its feature level ({reason})");
            match (here, parked) {
                (true, _) => obstacles.push(format!("{what}: start it")),
                (false, false) => {
                    obstacles.push(format!("{what}: start it, or park the node: acpctl node park {name}"))
                }
                (false, true) => effects.push(format!(
                    "node {name} is parked and does not answer: if its programs are too old, it cannot follow the log \
                     until they are upgraded"
                )),
            }
        }
    }
    if obstacles.len() > TOLD_MAX {
        let more = obstacles.len() - TOLD_MAX;
        obstacles.truncate(TOLD_MAX);
        obstacles.push(format!("and {more} more"));
    }
    (obstacles, effects)
}

/// Describes which programs of a member are older. Empty if there are none.
fn older(said: &[ReportedLevel; 2], to: u32) -> String {
    let of = READERS.iter().zip(said).filter_map(|(noun, said)| Some((noun, *said.as_ref().ok()?)));
    let older = of.filter(|(_, level)| *level < to).map(|(noun, level)| format!("{noun} with level {level}"));
    older.collect::<Vec<_>>().join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, parked: bool, said: [ReportedLevel; 2]) -> (Member, [ReportedLevel; 2]) {
        (Member { name: name.parse().expect("a name"), parked, here: name == "n7" }, said)
    }

    #[test]
    fn outdated_and_silent_members_are_listed_with_a_remedy() {
        let silent = || Err("no way to it".to_owned());
        let said = [
            member("n1", false, [Ok(2), Ok(3)]),
            member("n2", false, [Ok(1), Ok(1)]),
            member("n3", false, [Ok(2), Ok(1)]),
            member("n4", false, [silent(), silent()]),
            member("n5", true, [silent(), silent()]),
            member("n6", true, [Ok(1), silent()]),
            member("n7", false, [silent(), Ok(2)]),
        ];
        let (obstacles, effects) = verdict(&said, 2);
        let older = |name: &str, what: &str| {
            format!(
                "node {name} runs {what}: install the new version there, then: \
                 acpctl --node {name} service restart --outdated"
            )
        };
        assert_eq!(
            obstacles,
            [
                older("n2", "cluster with level 1 and hub with level 1"),
                older("n3", "hub with level 1"),
                "cluster on node n4 does not report its feature level (no way to it): start it, or park the node: \
                 acpctl node park n4"
                    .to_owned(),
                older("n6", "cluster with level 1"),
                "cluster on node n7 does not report its feature level (no way to it): start it".to_owned(),
            ]
        );
        assert_eq!(effects.len(), 1, "{effects:?}");
        assert!(effects[0].starts_with("node n5 is parked"), "{effects:?}");
        assert_eq!(verdict(&said[..1], 2), (vec![], vec![]));
        let many: Vec<_> = (0..20).map(|n| member(&format!("m{n}"), false, [Ok(1), Ok(1)])).collect();
        let (obstacles, _effects) = verdict(&many, 2);
        assert_eq!((obstacles.len(), obstacles[TOLD_MAX].as_str()), (TOLD_MAX + 1, "and 4 more"));
    }
}
