//! Root cause of a node's problems, with the command that fixes it.

use acp_base::{Code, Failure};
use acp_wire_api::{agent::AgentStatus, daemon::Health, framework::Unit};
use acp_wire_model::unit::UnitState;

use super::NOUNS;
use crate::absence::START;

/// Text about a daemon that does not answer.
const SILENT: &str = "does not answer";

/// Root cause of a node's problems.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cause {
    /// Description with the command that fixes the problem.
    pub(super) text: String,
    /// Text with which other services report the same problem.
    said: String,
}

impl Cause {
    fn new(said: &str, help: &str) -> Self {
        Self { text: format!("{said}; {help}"), said: said.to_owned() }
    }

    /// Returns whether a problem is a consequence of this cause: it contains the same text, or is about a daemon that
    /// waits for another one.
    pub(super) fn explains(&self, problem: &str) -> bool {
        let waits_for = problem.split_once(" waits for ").and_then(|(_, rest)| rest.split([',', ' ', ';']).next());
        if waits_for.is_some_and(|noun| NOUNS.contains(&noun)) {
            return true;
        }
        // Other things, like a file server, may also not answer.
        let is_daemon = || NOUNS.iter().any(|noun| problem.starts_with(noun));
        problem.contains(&self.said) && (self.said != SILENT || is_daemon())
    }
}

/// Returns one failure that explains why no daemon answers, to be printed instead of a line for each daemon.
pub(super) fn of_silence(healths: &[Result<Health, Failure>], is_elsewhere: bool) -> Option<Failure> {
    let silent: Vec<&Failure> = healths.iter().map(|health| health.as_ref().err()).collect::<Option<_>>()?;
    let first = Failure::clone(silent.first()?);
    let is_refused = silent.iter().all(|reason| matches!(reason.code, Code::PermissionDenied | Code::NotFound));
    if is_refused || is_elsewhere {
        return Some(first);
    }
    Some(Failure { message: format!("ACP does not run on this node; start it: {START} ({})", first.message), ..first })
}

/// Finds the root cause, if there is one: the node is a copy of another one, the framework is down, a daemon is not
/// running, or the control plane or the disk prevents all changes.
pub(super) fn find(
    units: &Result<Vec<Unit>, Failure>,
    agent: &Result<AgentStatus, Failure>,
    healths: &[Result<Health, Failure>],
    is_elsewhere: bool,
) -> Option<Cause> {
    if let Err(copy) = agent
        && copy.code == Code::FailedPrecondition
    {
        return Some(Cause { text: copy.message.clone(), said: copy.message.clone() });
    }
    let units = match units {
        Ok(units) => units,
        Err(_silent) => {
            let help = match is_elsewhere {
                true => "if the node is only slow: acpctl status --timeout 1m".to_owned(),
                false => format!("if it does not run: {START}"),
            };
            let text = format!("the framework, which starts all others, does not answer; {help}");
            return Some(Cause { text, said: SILENT.to_owned() });
        }
    };
    let mut daemons = NOUNS.iter().filter_map(|noun| units.iter().find(|unit| unit.name == *noun));
    daemons.find_map(of_unit).or_else(|| {
        let healths = NOUNS.iter().zip(healths).filter(|(noun, _)| matches!(**noun, "hub" | "cluster"));
        let mut reasons = healths.filter_map(|(_, health)| Some(health.as_ref().ok()?.reason.as_str()));
        let reason = reasons.find(|reason| !reason.is_empty())?;
        Some(Cause::new(reason, "see: acpctl cluster status"))
    })
}

fn of_unit(unit: &Unit) -> Option<Cause> {
    let (name, said) = (&unit.name, super::of_unit(unit)?);
    Some(match unit.status.state {
        UnitState::Stopped => Cause::new(&said, &format!("start it: acpctl service start {name}")),
        UnitState::Failed => Cause::new(&said, &format!("when that is mended: acpctl service start {name}")),
        _ => Cause::new(&said, &format!("see: acpctl service log {name}")),
    })
}

#[cfg(test)]
mod tests {
    use acp_base::Uid;
    use acp_wire_model::unit::{UnitStats, UnitStatus, WITHHELD};

    use super::*;

    fn health(reason: &str) -> Result<Health, Failure> {
        Ok(Health {
            service: String::new(),
            version: String::new(),
            node: "n1".into(),
            pid: 1,
            uptime_ms: 0,
            ready: true,
            reason: reason.into(),
            connections: 0,
            calls: 0,
            feature_level: 1,
            reconcilers: Vec::new(),
        })
    }

    fn unit(name: &str, state: UnitState, reason: &str) -> Unit {
        let status = UnitStatus {
            state,
            reason: reason.into(),
            template: name.into(),
            pid: None,
            uid: 0,
            restarts: 0,
            exit: None,
            since_ms: 0,
        };
        Unit { name: name.into(), uid: Uid::from_u128(1), status, stats: UnitStats::default() }
    }

    #[test]
    fn each_cause_is_one_sentence_with_a_remedy() {
        let silent = || Failure::unavailable("no socket");
        let copy = Failure::precondition("this host has a copy of node n1: stop ACP, move /var/lib/acp away");
        let well = || NOUNS.map(|_| health(""));
        let waiting = unit("cluster", UnitState::Waiting, "waits for hub");
        let failed = |reason| Ok(vec![unit("hub", UnitState::Failed, reason), waiting.clone()]);
        let mut no_quorum = well();
        (no_quorum[1], no_quorum[2]) = (health("no leader is known"), health("hub: no leader is known"));
        let mut full = well();
        full[2] = health("there is no room left on the file system of the database: make room");
        let withheld = unit("hub", UnitState::Stopped, WITHHELD);
        let table = [
            (Ok(vec![]), silent(), well(), None),
            (Ok(vec![withheld]), silent(), well(), None),
            (failed("x"), copy.clone(), well(), Some(copy.message.as_str())),
            (
                Err(silent()),
                silent(),
                well(),
                Some("the framework, which starts all others, does not answer; if it does not run: systemctl"),
            ),
            (
                failed("gave up: /etc/acp/hub.toml: unknown field `x`"),
                silent(),
                well(),
                Some(
                    "hub has failed: gave up: /etc/acp/hub.toml: unknown field `x`; when that is mended: acpctl service start hub",
                ),
            ),
            (
                Ok(vec![unit("storage", UnitState::Backoff, "was ended by signal 9")]),
                silent(),
                well(),
                Some("storage has ended and is started again: was ended by signal 9; see: acpctl service log storage"),
            ),
            (
                Ok(vec![unit("storage", UnitState::Stopped, "")]),
                silent(),
                well(),
                Some("storage was stopped; start it: acpctl service start storage"),
            ),
            (Ok(vec![]), silent(), no_quorum, Some("no leader is known; see: acpctl cluster status")),
            (
                Ok(vec![]),
                silent(),
                full,
                Some("there is no room left on the file system of the database: make room; see: acpctl cluster status"),
            ),
        ];
        for (units, agent, healths, expected) in table {
            let found = find(&units, &Err(agent), &healths, false);
            let is_so = match (&found, expected) {
                (Some(cause), Some(expected)) => cause.text.starts_with(expected),
                (found, expected) => found.is_none() && expected.is_none(),
            };
            assert!(is_so, "{found:?} instead of {expected:?}");
        }
    }

    #[test]
    fn a_user_on_another_machine_is_not_told_to_start_the_node() {
        let silent = Failure::unavailable("no answer");
        let cause = find(&Err(silent.clone()), &Err(silent), &[], true).expect("a cause");
        assert!(cause.text.contains("--timeout") && !cause.text.contains("systemctl"), "{cause:?}");
    }

    #[test]
    fn failure_of_all_daemons_is_reported_as_one_error() {
        let all = |code| NOUNS.map(|noun| Err(Failure::new(code, format!("{noun}: no"))));
        let said = |healths: &[_], is_elsewhere| of_silence(healths, is_elsewhere).map(|failure| failure.message);
        let start = "ACP does not run on this node; start it: systemctl start acp";
        assert!(said(&all(Code::Unavailable), false).is_some_and(|text| text.starts_with(start)));
        assert_eq!(said(&all(Code::Unavailable), true).as_deref(), Some("framework: no"));
        assert_eq!(said(&all(Code::PermissionDenied), false).as_deref(), Some("framework: no"));
        let mut one = all(Code::Unavailable);
        one[3] = health("");
        assert_eq!(said(&one, false), None);
    }
}
