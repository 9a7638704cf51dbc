//! `acpctl health`: shows the health score, the problems that reduce it, and their remedies.

mod local_fallback;

use std::{collections::BTreeSet, time::Duration};

use acp_base::{Code, Failure, Remedy, by_reason, listed};
use acp_wire_api::monitor::{AffectedObjects, GetScore, Problem, ProblemGroup, Score, ScoreRequest, Severity};
use acp_wire_model::{Kind, alarm::AlarmSpec};

use crate::{
    args::HealthArgs,
    output::{age, ago, now_ms, to_value},
    session::Session,
};

const MONITOR: &str = "monitor";

/// Default timeout for the monitor. It answers from memory, but up to two unreachable controllers may be tried first.
const PATIENCE: Duration = Duration::from_secs(8);

/// Maximum number of objects and nodes named in one problem.
const NAMED_MAX: usize = 5;

/// Exit status "unknown" of monitoring plugins for Nagios and compatible systems.
const CHECK_UNKNOWN: u8 = 3;

pub(super) async fn run(session: &mut Session, args: HealthArgs) -> Result<u8, Failure> {
    let monitor = session.service(MONITOR)?.deadline(session.timeout().unwrap_or(PATIENCE));
    let asked = monitor.call::<GetScore>(ScoreRequest { kind: args.kind }).await;
    let alone = match &asked {
        Err(reason) if matches!(reason.code, Code::Unavailable | Code::DeadlineExceeded) => {
            local_fallback::ask(session, args.kind).await.ok()
        }
        _ => None,
    };
    if args.check {
        let (status, line) = check(asked, alone.as_ref().and_then(|alone| alone.problems.first()));
        session.out.writer().text(&format!("{line}\n"))?;
        return Ok(status);
    }
    if let (Err(reason), Some(alone)) = (&asked, &alone)
        && session.out.is_for_people()
    {
        session.out.writer().text(&alone.render(reason))?;
        return Ok(reason.code.exit_status());
    }
    let score = match asked {
        Err(denied) if denied.code == Code::PermissionDenied && session.out.is_for_people() => {
            return of_projects(session).await;
        }
        asked => asked?,
    };
    if session.out.is_for_people() {
        // Calculate ages with the monitor's clock.
        session.out.writer().text(&render(&score, score.at_ms))?;
    } else {
        session.out.object(&to_value(&score)?)?;
    }
    Ok(crate::DONE)
}

/// Prints the alarms that a member of projects can see. The score is about the whole cluster.
async fn of_projects(session: &mut Session) -> Result<u8, Failure> {
    let all = session.list(Kind::Alarm, Vec::new()).await?;
    let open =
        all.iter().filter_map(|alarm| alarm.spec_as::<AlarmSpec>().ok()).filter(|alarm| alarm.ended_ms.is_none());
    let mut lines = Vec::new();
    for AlarmSpec { severity, object_kind, object, since_ms, text, remedy, .. } in open {
        let mark = if severity == Severity::Error { 'x' } else { '!' };
        lines.push(format!("{mark} {object_kind} {object} ({}): {text}\n", ago(now_ms().saturating_sub(since_ms))));
        lines.extend((!remedy.is_empty()).then(|| format!("  {remedy}\n")));
    }
    let text = if lines.is_empty() { "Your projects have no alarms.\n".to_owned() } else { lines.concat() };
    session.out.writer().text(&text).map(|()| crate::DONE)
}

/// Returns the exit status and one line with the most important problem. Without a monitor, the line is about the
/// problem that this node itself has found, if any.
fn check(asked: Result<Score, Failure>, found: Option<&String>) -> (u8, String) {
    let score = match (asked, found) {
        (Ok(score), _) => score,
        (Err(_silent), Some(found)) => {
            return (2, format!("ACP CRITICAL - no monitor answers. {found}").replace('|', "/"));
        }
        (Err(failure), None) => return (CHECK_UNKNOWN, format!("ACP UNKNOWN - {}", failure.message)),
    };
    let (status, word) = match score.state {
        Severity::Healthy => (0, "OK"),
        Severity::Warning => (1, "WARNING"),
        Severity::Error => (2, "CRITICAL"),
    };
    let first = score.groups.first().and_then(|line| Some((line, line.problems.first()?)));
    let first = first.map(|(line, problem)| format!(" {}: {}", place(line, &[problem]), problem.text()));
    let text = format!("{}{}", score.summary, first.unwrap_or_default()).replace('|', "/");
    (status, format!("ACP {word} - {text} | score={};;;0;100", score.score))
}

/// Renders the bill. The remedy of each problem is on a line of its own, so that it can be copied.
fn render(score: &Score, now_ms: u64) -> String {
    let mut text = format!("{} of 100. {}\n", score.score, score.summary);
    for line in &score.groups {
        let mark = if line.severity == Severity::Error { 'x' } else { '!' };
        // Show a problem with several objects or nodes only once.
        let told = line.problems.iter();
        let told = by_reason(told.map(|one| (one, (one.text(), &one.affected, &one.cause, remedy(&one.remedies)))));
        for (at, (alike, (.., remedy))) in told.iter().enumerate() {
            let problem = alike[0];
            let points = if at == 0 { format!("-{}", line.penalty) } else { String::new() };
            let since = since(problem, now_ms);
            let with = problem.affected.iter().map(affected).collect::<Vec<_>>();
            let with = if with.is_empty() { String::new() } else { format!("; {} with it", with.join(", ")) };
            // Nothing follows the text, because it can end with a command.
            text.push_str(&format!("{points:>4} {mark} {} ({since}{with}): {}\n", place(line, alike), problem.text()));
            if let Some(cause) = &problem.cause {
                text.push_str(&format!("       {} (event {})\n", cause.text, cause.index));
            }
            text.push_str(remedy);
        }
        let told = u32::try_from(line.problems.len()).unwrap_or(u32::MAX);
        if line.count > told {
            text.push_str(&format!("       and {} more\n", line.count - told));
        }
    }
    text
}

/// Returns the time since the start of the problem, such as `12s ago`. For a recurring problem, returns for how long it
/// has been recurring.
fn since(problem: &Problem, now_ms: u64) -> String {
    let since = ago(now_ms.saturating_sub(problem.since_ms));
    match problem.first_ms {
        Some(first) if first < problem.since_ms => {
            format!("{since}, off and on for {}", age(now_ms.saturating_sub(first)))
        }
        _ => since,
    }
}

fn affected(AffectedObjects { kind, count }: &AffectedObjects) -> String {
    if *count == 1 { format!("1 {kind}") } else { format!("{count} {kind}s") }
}

/// Returns the affected objects, such as `system web` or `pool default on n3, n4`.
fn place(line: &ProblemGroup, alike: &[&Problem]) -> String {
    let names: BTreeSet<&str> = alike.iter().map(|problem| problem.name.as_str()).collect();
    let nodes: BTreeSet<&str> = alike.iter().filter_map(|problem| Some(problem.node.as_ref()?.as_str())).collect();
    let all = |names: &BTreeSet<&str>| listed(&names.iter().collect::<Vec<_>>(), NAMED_MAX);
    let place = if nodes.is_subset(&names) { String::new() } else { format!(" on {}", all(&nodes)) };
    format!("{} {}{place}", line.kind, all(&names))
}

/// Renders the remedies, each on its own line. If there is a choice, a comment says what each one does.
fn remedy(remedies: &[Remedy]) -> String {
    let line = |remedy: &Remedy| match remedies.len() {
        1 => format!("         {}\n", remedy.instruction()),
        _ => format!("         {}  # {}\n", remedy.instruction(), remedy.label),
    };
    remedies.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use acp_base::Uid;
    use acp_wire_model::Kind;

    use super::*;

    fn score() -> Score {
        let problem = |name: &str, node: &str, text: &str| Problem {
            name: name.to_owned(),
            uid: Uid::from_u128(1),
            node: node.parse().ok(),
            title: text.to_owned(),
            evidence: Vec::new(),
            since_ms: 40_000,
            first_ms: None,
            cause: None,
            affected: Vec::new(),
            remedies: Vec::new(),
        };
        let step = |command: &str| Remedy::host("Fix", acp_base::Risk::Safe, None, command);
        let away = Problem {
            affected: vec![AffectedObjects { kind: Kind::System, count: 41 }],
            remedies: vec![step("acpctl node park n3")],
            ..problem("n3", "n3", "it is down: no session")
        };
        let clock = Problem {
            first_ms: Some(20_000),
            remedies: vec![Remedy { node: "n7".parse().ok(), ..step("chronyc makestep") }],
            ..problem("n7", "n7", "its clock is 61 ms ahead")
        };
        let line = |severity, penalty, problems: Vec<Problem>| ProblemGroup {
            rule: String::new(),
            kind: Kind::Node,
            severity,
            penalty,
            count: 1,
            total: 7,
            problems,
        };
        let of_server = |name, node| problem(name, node, "10.0.0.5 does not answer");
        let pools = vec![of_server("nas", "n1"), of_server("nas", "n2"), of_server("iso", "n1")];
        let nas = ProblemGroup { kind: Kind::Pool, ..line(Severity::Error, 5, pools) };
        let lines = vec![line(Severity::Error, 10, vec![away]), nas, line(Severity::Warning, 2, vec![clock])];
        Score::of(lines, Vec::new())
    }

    #[test]
    fn health_report_shows_problems_reasons_and_remedies() {
        let expected = "\
83 of 100. 1 node and 1 pool need attention. 1 problem can wait.
 -10 x node n3 (1m ago; 41 systems with it): it is down: no session
         acpctl node park n3
  -5 x pool iso, nas on n1, n2 (1m ago): 10.0.0.5 does not answer
  -2 ! node n7 (1m ago, off and on for 1m20s): its clock is 61 ms ahead
         on the host n7: chronyc makestep
";
        assert_eq!(render(&score(), 100_000), expected);
        assert_eq!(render(&Score::of(Vec::new(), Vec::new()), 0), "100 of 100. All is well.\n");
    }

    #[test]
    fn a_check_is_one_line_with_its_status() {
        let (status, line) = check(Ok(score()), None);
        assert_eq!(status, 2);
        assert_eq!(
            line,
            "ACP CRITICAL - 1 node and 1 pool need attention. 1 problem can wait. node n3: it is down: no session | score=83;;;0;100"
        );
        let silent = || Err(Failure::unavailable("no controller answers"));
        let (status, line) = check(silent(), None);
        assert_eq!((status, line.as_str()), (3, "ACP UNKNOWN - no controller answers"));
        let (status, line) = check(silent(), Some(&"node n1: nothing is heard of it".to_owned()));
        assert_eq!((status, line.as_str()), (2, "ACP CRITICAL - no monitor answers. node n1: nothing is heard of it"));
        assert_eq!(check(Ok(Score::of(Vec::new(), Vec::new())), None).0, 0);
    }
}
