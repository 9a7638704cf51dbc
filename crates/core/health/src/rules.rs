//! Rules: find problems at one instant, regardless of how long they have existed.

pub(crate) mod backups;
mod declared;
mod elements;
mod groups;
mod keys;
mod killed;
mod maintenance;
mod measured;
mod omitted;
mod outages;
mod outcomes;
mod placement;
mod pools;
mod replicas;
mod roles;
mod shares;
mod silent;
mod unapplied;
mod unused;

use std::{borrow::Cow, collections::BTreeMap, time::Duration};

use acp_base::{BootInstant, Name, Remedy, Uid, WallTime};
use acp_wire_api::hub::{MemberLiveness, NodePresence};
use acp_wire_model::{
    Kind,
    network::TO_ALLOW,
    pool::FULL as POOL_FULL,
    unit::{DISK_OF, EXPIRED},
};

use self::{
    backups::backups,
    declared::declared,
    roles::{roles, unknown_units},
    silent::{silent, unanswered},
    unapplied::unapplied,
    unused::unused,
};
use crate::{
    Measurements, Subject, remedy,
    root_cause::names,
    subject::{Complaint, RemedyKind},
    wording::take_remedies,
};

/// Data that the rules evaluate.
#[derive(Clone, Copy, Debug)]
pub struct RuleInput<'a> {
    /// Objects, without measurements.
    pub subjects: &'a BTreeMap<Uid, Subject>,
    /// Members as judged by the control plane. Empty while it does not answer.
    pub nodes: &'a [NodePresence],
    /// Reason why the cluster log accepts no changes. Empty if it does.
    pub degraded: &'a str,
    /// Latest measurements.
    pub measured: &'a Measurements,
}

/// A rule with its hold time and its cost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(crate) name: Cow<'static, str>,
    /// Time for which the problem must last before it counts.
    pub(crate) hold: Duration,
    /// Points for the first object of a kind, and maximum for all objects of the kind.
    pub(crate) points: [u32; 2],
}

/// Rules about failures. Short failures count, too, if they recur. Rules about measured values do not work that way.
const OF_FAILURES: [&str; 3] = ["lacks", "reason", "silent"];

impl Rule {
    /// Returns whether recurring findings count even if each is short.
    pub(crate) fn counts_recurrences(&self) -> bool {
        OF_FAILURES.contains(&self.name.as_ref())
    }
}

const fn rule(name: &'static str, hold_s: u64, points: [u32; 2]) -> Rule {
    Rule { name: Cow::Borrowed(name), hold: Duration::from_secs(hold_s), points }
}

/// A member is neither online nor parked.
const AWAY: Rule = rule("away", 5, [10, 60]);
/// A member has no session, and the leader has no verdict yet, for example because its hub has just restarted.
const UNJUDGED: Rule = rule("away", 10, [5, 60]);
/// Name of the rule about a lost quorum.
pub const MAJORITY: &str = "majority";
/// The log has no majority of voters, or no leader yet.
const NO_MAJORITY: Rule = rule(MAJORITY, 10, [40, 40]);
/// A service reports a failure of an object that others depend on.
const REASON: Rule = rule("reason", 10, [5, 40]);
/// A service reports a failure of any other object.
const MINOR_REASON: Rule = rule("reason", 10, [2, 10]);
/// A job waits for an operator, and keeps its objects busy.
const PAUSED_JOB: Rule = rule("paused", 0, [2, 10]);
/// A service works but lacks something, for example a valid certificate.
const LACKS: Rule = rule("lacks", 10, [2, 10]);
/// An operation of a service fails repeatedly.
const REPEATED: Rule = rule("repeated", 0, [2, 10]);
/// The latest change of an object that others depend on has not taken effect on a node, and no service reports a
/// reason.
const UNAPPLIED: Rule = rule("unapplied", 120, [5, 40]);
/// The latest change of any other object has not taken effect.
const MINOR_UNAPPLIED: Rule = rule("unapplied", 120, [2, 10]);
/// No system uses a volume. The hold time is longer than it takes to create and attach one.
const UNUSED: Rule = rule("unused", 600, [1, 5]);
/// A service on an online node does not report. After a node's return, its services report again within seconds.
const SILENT: Rule = rule("silent", 20, [5, 40]);
/// The database of the monitor's own node does not answer.
const UNANSWERED: Rule = rule("silent", 10, [5, 40]);
/// A node is low on memory.
const MEMORY: Rule = rule("memory", 300, [2, 10]);
/// Some floating systems would fit nowhere if the node failed. This is calculated once a minute; the hold time is
/// longer, so that a result from before a node's return is not reported.
const SPARE: Rule = rule("spare", 90, [2, 10]);
/// No node of a role that another role requires is online.
const ROLE: Rule = rule("role", 10, [5, 5]);
/// Packets of a guest are dropped because of their source address.
const SPOOFING: Rule = rule("spoofing", 30, [2, 10]);
/// The clock of a node is wrong.
const CLOCK: Rule = rule("clock", 60, [2, 10]);
/// The clock of a node is so wrong that certificates may be invalid.
const CLOCK_FAR: Rule = rule("clock", 60, [5, 40]);

/// The newest backup of a system is older than two intervals of its schedule. The hold time is long enough for a backup.
const LATE: Rule = rule("late", 3_600, [5, 40]);
/// A replica is older than two intervals of its schedule.
const REPLICA: Rule = rule("replica", 300, [5, 40]);
/// No schedule backs up a system, although there is a repository.
const UNPROTECTED: Rule = rule("unprotected", 600, [1, 5]);
/// A repository contains damaged backups.
const DAMAGED: Rule = rule("damaged", 0, [5, 40]);
/// The key of a repository exists only in the cluster.
const KEY: Rule = rule("kit", 600, [1, 5]);

/// Thresholds with hysteresis: a problem begins at `raise` and is over at `end`.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    raise: f64,
    end: f64,
}

impl Bounds {
    /// Returns the strength of a finding with this value, or `None` if the value is normal.
    fn judge(self, value: f64) -> Option<Strength> {
        let (value, raise, end) =
            if self.raise < self.end { (-value, -self.raise, -self.end) } else { (value, self.raise, self.end) };
        match value {
            _ if value >= raise => Some(Strength::Raises),
            _ if value > end => Some(Strength::Keeps),
            _ => None,
        }
    }
}

const MEMORY_PERCENT: Bounds = Bounds { raise: 5.0, end: 10.0 };
/// The limit is above 0, because a guest may send a few packets with a wrong address while it obtains its own.
const SPOOFING_PER_S: Bounds = Bounds { raise: 1.0, end: 0.1 };
const CLOCK_MS: Bounds = Bounds { raise: 50.0, end: 25.0 };

/// Maximum difference between two clocks at which certificates are still valid.
const CLOCK_TOLERATED_MS: u64 = 300_000;

/// Effect of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strength {
    /// Starts a problem, or keeps it active.
    Raises,
    /// Keeps an existing problem active, but starts none.
    Keeps,
}

/// A problem at this instant.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Finding {
    pub(crate) rule: Rule,
    pub(crate) strength: Strength,
    pub(crate) kind: Kind,
    pub(crate) name: String,
    pub(crate) uid: Uid,
    /// Node on which the problem exists.
    pub(crate) node: Option<Name>,
    pub(crate) text: String,
    pub(crate) since_ms: Option<u64>,
    /// Field of the spec that the problem is about, and the version of the spec.
    pub(crate) about: Option<(String, u64)>,
    /// Possible causes on the same node, by kind and name, in the order in which they are checked.
    pub(crate) lies_on: Vec<(Kind, String)>,
    pub(crate) remedy: Vec<Remedy>,
}

/// Returns all problems at this instant.
pub(crate) fn findings(now: BootInstant, wall: WallTime, known: &RuleInput<'_>) -> Vec<Finding> {
    let mut found: Vec<Finding> = known.nodes.iter().filter_map(|node| away(wall, known, node)).collect();
    found.extend(majority(known));
    found.extend(known.subjects.values().flat_map(|subject| complaints(known, subject)));
    match unanswered(now, known) {
        Some(database) => found.push(database),
        None => found.extend(silent(known)),
    }
    found.extend(measured::measured(known));
    found.extend(roles(known));
    found.extend(unknown_units(known));
    found.extend(unapplied(known));
    found.extend(unused(known));
    found.extend(declared(known));
    found.extend(backups(wall, known));
    found.extend(keys::expiring(wall, known));
    found.extend(killed::killed(wall, known));
    found.extend(outcomes::no_address(known).chain(outcomes::emulated(known)));
    found.extend(outcomes::host_network(known).chain(outcomes::misfits(known)));
    found.extend(outages::unserved(known).into_iter().chain(outages::left_off(known)));
    found.extend(outages::closed(known).chain(outages::undone_writes(known)));
    found.extend(placement::misplaced(known));
    found.extend(groups::broken(known));
    found.extend(shares::split(known));
    found.extend(placement::no_witness(known));
    found.extend(placement::out_of_failovers(known));
    found.extend(maintenance::upgrade(known));
    elements::with_elements(wall, known, maintenance::with_downtimes(wall, known, found))
}

fn of_node(rule: Rule, strength: Strength, (uid, name): (Uid, &Name), text: String) -> Finding {
    Finding {
        rule,
        strength,
        kind: Kind::Node,
        name: name.to_string(),
        uid,
        node: Some(name.clone()),
        text,
        since_ms: None,
        about: None,
        lies_on: vec![(Kind::Node, name.to_string())],
        remedy: Vec::new(),
    }
}

/// Returns whether a member is online. Until the leader has a verdict, an open session is sufficient.
pub(crate) fn is_online(node: &NodePresence) -> bool {
    match node.liveness.as_ref().map(|judged| judged.state) {
        None | Some(MemberLiveness::Unknown) => node.online,
        Some(standing) => standing == MemberLiveness::Online,
    }
}

fn away(wall: WallTime, known: &RuleInput<'_>, node: &NodePresence) -> Option<Finding> {
    if node.node.parked || is_online(node) {
        return None;
    }
    let judged = node.liveness.as_ref().filter(|judged| judged.state != MemberLiveness::Unknown);
    let text = match judged {
        Some(judged) => format!("it is {}: {}", judged.state.word(), judged.evidence),
        None if !known.degraded.is_empty() => "this side does not receive its datagrams".to_owned(),
        None => "no controller receives its messages".to_owned(),
    };
    // A member whose session is refused, for example because of its certificate, may still report the reason to other
    // nodes.
    let mut agents = known.subjects.values().filter(|one| one.kind == Kind::Service && one.name == "agent");
    let agent = agents.find(|agent| agent.home.as_ref() == Some(&node.node.name));
    let said = agent.and_then(|agent| agent.complaints.first());
    let (mut hint, mut remedy) = recovery(known, node, said);
    let is_down = judged.is_none_or(|judged| judged.state == MemberLiveness::Down);
    if let Some(copies) = replicas::copies_of(wall, known, &node.node.name).filter(|_| is_down) {
        hint += &format!("; if it is lost, recover {copies}");
        remedy.insert(0, remedy::recover_node(&node.node.name));
    }
    let said = said.map(|said| format!("; its agent {}", said.text)).unwrap_or_default();
    let rule = if judged.is_some() { AWAY } else { UNJUDGED };
    let found = of_node(rule, Strength::Raises, (node.node.uid, &node.node.name), text + &said + &hint);
    Some(Finding { lies_on: Vec::new(), remedy, ..found })
}

/// Returns a hint and the command that brings a member back. If the cause is unknown, the operator should start the
/// host or park the node.
fn recovery(known: &RuleInput<'_>, node: &NodePresence, agent: Option<&Complaint>) -> (String, Vec<Remedy>) {
    let name = &node.node.name;
    let standing = node.liveness.as_ref().map(|judged| judged.state);
    // With such a wrong clock, all certificates appear invalid. The node renews its own once the clock is correct.
    let offset = known.measured.clocks.get(name).filter(|_| is_clock_wrong(known, name));
    if let Some(offset) = offset.filter(|_| standing != Some(MemberLiveness::Down)) {
        return (format!("; {}", measured::off(*offset)), vec![remedy::set_clock(name)]);
    }
    match agent.map(|said| said.mend) {
        _ if agent.is_some_and(|said| said.text.contains(EXPIRED)) => (String::new(), renewal(known, name)),
        Some(RemedyKind::Start) if standing != Some(MemberLiveness::Down) => {
            (String::new(), vec![remedy::start_agent(name)])
        }
        // The session is still open, so the node needs neither a start nor parking.
        _ if standing == Some(MemberLiveness::Isolated) => (String::new(), vec![remedy::connectivity()]),
        // Parking requires a quorum.
        _ if !known.degraded.is_empty() => (String::new(), Vec::new()),
        _ if node.node.is_witness() && node.node.controller => (
            "; start it, because without the witness the next failure of a server needs `recover node`".to_owned(),
            Vec::new(),
        ),
        _ => ("; start it, or park it if it should stay off".to_owned(), vec![remedy::park(name)]),
    }
}

/// Returns the command that gives a node a new certificate if it cannot renew its own. It requires a controller.
fn renewal(known: &RuleInput<'_>, node: &Name) -> Vec<Remedy> {
    let controller = known.nodes.iter().find(|one| one.node.controller && is_online(one));
    controller.map(|one| remedy::rejoin(node, &one.node.address)).into_iter().collect()
}

/// Returns whether the clock of a node is so wrong that certificates may be invalid.
fn is_clock_wrong(known: &RuleInput<'_>, node: &Name) -> bool {
    known.measured.clocks.get(node).is_some_and(|offset| offset.unsigned_abs() > CLOCK_TOLERATED_MS)
}

/// Returns a finding if there is no quorum. The problem belongs to the cluster; the first reachable controller
/// represents it.
fn majority(known: &RuleInput<'_>) -> Option<Finding> {
    if known.degraded.is_empty() {
        return None;
    }
    let controllers = || known.nodes.iter().filter(|node| node.node.controller);
    let first = controllers().find(|node| is_online(node)).or_else(|| controllers().next())?;
    let text = format!("nothing can be changed: {}", known.degraded);
    let found = of_node(NO_MAJORITY, Strength::Raises, (first.node.uid, &first.node.name), text);
    Some(Finding { node: None, lies_on: Vec::new(), remedy: vec![remedy::quorum()], ..found })
}

fn complaints(known: &RuleInput<'_>, subject: &Subject) -> impl Iterator<Item = Finding> {
    let is_news = |one: &&Complaint| match one.mend {
        RemedyKind::Lack => !is_already_reported(known, subject, &one.node),
        RemedyKind::Repeated => !is_about_another(known, subject, one),
        RemedyKind::Start | RemedyKind::Log | RemedyKind::Unknown => true,
    };
    subject.complaints.iter().filter(is_news).map(|complaint| of_complaint(known, subject, complaint))
}

/// Converts the complaint of a service into a finding.
pub(crate) fn of_complaint(known: &RuleInput<'_>, subject: &Subject, complaint: &Complaint) -> Finding {
    let rule = match complaint.mend {
        RemedyKind::Lack => LACKS,
        RemedyKind::Repeated => REPEATED,
        _ if subject.kind == Kind::Job => PAUSED_JOB,
        _ if subject.kind == Kind::Network && complaint.text.contains(TO_ALLOW) => outcomes::BLOCKED,
        RemedyKind::Start | RemedyKind::Log | RemedyKind::Unknown if is_depended_on(subject.kind) => REASON,
        RemedyKind::Start | RemedyKind::Log | RemedyKind::Unknown => MINOR_REASON,
    };
    let (text, mut remedy) =
        take_remedies(&complaint.text, &remedy::candidates(subject.kind, &subject.name, &complaint.node));
    remedy.extend(mend(known, subject, complaint).into_iter().filter(|one| !remedy.contains(one)).collect::<Vec<_>>());
    if let Some(stack) = &subject.stack {
        // A container of a stack refuses changes of its spec.
        remedy
            .iter_mut()
            .filter(|one| one.operation.as_deref() == Some("patchSystem"))
            .for_each(|one| *one = remedy::compose_file(stack));
    }
    // Repairs come before views.
    remedy.sort_by_key(|one| one.view.is_some());
    Finding {
        rule,
        strength: Strength::Raises,
        kind: subject.kind,
        name: called(known, subject),
        uid: subject.uid,
        node: Some(complaint.node.clone()),
        text,
        since_ms: complaint.since_ms.map(|since| known.measured.time_of(&complaint.node, since)),
        about: complaint.about.clone().map(|field| (field, subject.version)),
        lies_on: lies_on(known, subject, complaint),
        remedy,
    }
}

/// Returns the name of an object for display. Units that belong to an object contain its name instead of its ID, as in
/// `dnsmasq@lan`.
fn called(known: &RuleInput<'_>, subject: &Subject) -> String {
    let created_for = subject.name.split_once('@').filter(|_| subject.kind == Kind::Service);
    let created_for = created_for.and_then(|(unit, of)| Some((unit, known.subjects.get(&of.parse().ok()?)?)));
    created_for.map_or_else(|| subject.name.clone(), |(unit, of)| format!("{unit}@{}", of.name))
}

/// Returns whether a failure of such an object can affect guests.
const fn is_depended_on(kind: Kind) -> bool {
    matches!(kind, Kind::System | Kind::Network | Kind::Pool | Kind::Service | Kind::Device)
}

/// Returns whether a service's complaint is about another object for which the service reports a failure itself.
fn is_about_another(known: &RuleInput<'_>, service: &Subject, said: &Complaint) -> bool {
    let of_service = |one: &Complaint| one.service == service.name && one.node == said.node;
    let mut others = known.subjects.values().filter(|other| other.kind != Kind::Service);
    others.any(|other| names(&said.text, &other.name) && other.complaints.iter().any(of_service))
}

/// Returns whether the deficiency of a service is already covered by another finding: an object with a complaint of the
/// same service, a lost quorum, or a clock so wrong that certificates appear invalid.
fn is_already_reported(known: &RuleInput<'_>, service: &Subject, node: &Name) -> bool {
    let mut all = known.subjects.values().filter(|subject| subject.kind != Kind::Service);
    let is_its = |said: &Complaint| said.service == service.name && said.node == *node;
    let is_late = service.complaints.iter().any(|said| said.text.contains(EXPIRED)) && is_clock_wrong(known, node);
    is_late || !known.degraded.is_empty() || all.any(|subject| subject.complaints.iter().any(is_its))
}

/// Returns the objects that the spec refers to, and the nodes of the systems among them.
fn named(known: &RuleInput<'_>, subject: &Subject) -> impl Iterator<Item = (Kind, String)> {
    let is_named = |one: &&Subject| {
        one.kind == Kind::System
            && subject.needs.iter().any(|(kind, name)| *kind == one.kind && name.as_str() == one.name)
    };
    let has_systems = subject.needs.iter().any(|(kind, _)| *kind == Kind::System);
    let systems = known.subjects.values().filter(|_| has_systems).filter(is_named);
    let homes = systems.filter_map(|system| Some((Kind::Node, system.home.as_ref()?.to_string())));
    subject.needs.iter().map(|(kind, name)| (*kind, name.to_string())).chain(homes).collect::<Vec<_>>().into_iter()
}

/// Returns the possible causes of a complaint: the node, the reporting service, and the objects that the spec refers
/// to.
fn lies_on(known: &RuleInput<'_>, subject: &Subject, complaint: &Complaint) -> Vec<(Kind, String)> {
    let node = (Kind::Node, complaint.node.to_string());
    if subject.kind == Kind::Service {
        return vec![node];
    }
    let service = (Kind::Service, complaint.service.clone());
    // These services provide the disks and interfaces of every system, even if its spec names no pool.
    let neighbours = ["storage", "network"].map(|noun| (Kind::Service, noun.to_owned()));
    let neighbours = neighbours.into_iter().filter(|_| subject.kind == Kind::System);
    [node, service].into_iter().chain(neighbours).chain(named(known, subject)).collect()
}

fn mend(known: &RuleInput<'_>, subject: &Subject, complaint: &Complaint) -> Vec<Remedy> {
    let disk = complaint.text.split_once(DISK_OF).and_then(|(_, rest)| rest.split_once(" is "));
    if let Some((directory, _percent)) = disk {
        return vec![remedy::largest(&complaint.node, directory)];
    }
    if let Some((_problem, rest)) = complaint.text.split_once(TO_ALLOW).filter(|_| subject.kind == Kind::Network) {
        // Further reasons follow after a semicolon.
        return vec![remedy::allow_guests(&complaint.node, rest.split("; ").next().unwrap_or(rest))];
    }
    if let Some((_problem, rest)) =
        complaint.text.split_once("as root on this node: install -d ").filter(|_| subject.kind == Kind::Pool)
    {
        return vec![remedy::create_directory(&complaint.node, rest.split("; ").next().unwrap_or(rest))];
    }
    match (subject.kind, complaint.mend) {
        (Kind::System, RemedyKind::Start) => subject.name.parse().iter().map(remedy::start_system).collect(),
        (Kind::Service, RemedyKind::Start) => vec![remedy::start_service(&complaint.node, &subject.name)],
        (Kind::System, RemedyKind::Log) => vec![remedy::system_log(&subject.name)],
        (Kind::Service, RemedyKind::Log | RemedyKind::Lack | RemedyKind::Repeated) => {
            vec![remedy::service_log(&complaint.node, &called(known, subject))]
        }
        (Kind::Pool, _) if complaint.text.starts_with(POOL_FULL) => {
            vec![remedy::volumes(&complaint.node, &subject.name)]
        }
        // A pipeline that sends to an address has no program, and therefore no log.
        (Kind::Pipeline, _) if complaint.text.contains("program") => vec![remedy::pipeline_log(&subject.name)],
        (_, RemedyKind::Start | RemedyKind::Log | RemedyKind::Lack | RemedyKind::Repeated | RemedyKind::Unknown) => {
            Vec::new()
        }
    }
}
