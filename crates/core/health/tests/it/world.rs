//! A simulated cluster of a few nodes, as a monitor sees it.

use std::{collections::BTreeMap, fmt::Write as _, sync::Arc, time::Duration};

use acp_base::{BootInstant, Name, Uid, WallTime};
use acp_core_health::{Health, Measurements, RuleInput, Subject};
use acp_wire_api::{
    hub::{Liveness, Member, MemberLiveness, NodePresence, Role, Verdict},
    monitor::Score,
};
use acp_wire_model::{Kind, Object, alarm::RuleSpec};
use serde_json::{Value, json};

/// Start time of the simulation, in milliseconds since 1970.
pub(crate) const START: u64 = 1_000_000_000;

/// A simulated cluster of a few nodes.
pub(crate) struct World {
    pub(crate) health: Health,
    pub(crate) second: u64,
    pub(crate) objects: BTreeMap<Uid, Object>,
    pub(crate) nodes: Vec<NodePresence>,
    pub(crate) degraded: String,
    pub(crate) clocks: Vec<(Name, i64)>,
    pub(crate) homeless: BTreeMap<Name, String>,
    pub(crate) forecasts: BTreeMap<(Uid, Name), u32>,
    pub(crate) floating: Vec<acp_wire_api::cluster::FloatingSystem>,
    pub(crate) roles: Vec<Role>,
    /// Nodes of format 2.
    pub(crate) outdated: Vec<Name>,
    /// Packets per second with a foreign source address.
    pub(crate) refused: f64,
    /// Second from which the database does not answer.
    pub(crate) unanswered: Option<u64>,
    /// Systems that match a rule of the operators.
    pub(crate) declared: Vec<(Name, Arc<RuleSpec>, Uid)>,
}

pub(crate) fn name(text: &str) -> Name {
    text.parse().expect("a name")
}

impl World {
    pub(crate) fn new(nodes: u128) -> Self {
        let member = |number: u128| Member {
            uid: Uid::from_u128(number),
            name: name(&format!("n{number}")),
            address: String::new(),
            fingerprint: String::new(),
            controller: number <= 3,
            checkpoint_key: String::new(),
            parked: false,
            domain: None,
            roles: Vec::new(),
            joined_ms: 0,
        };
        let seen = |number| NodePresence {
            node: member(number),
            online: true,
            verdict: Verdict::Online,
            liveness: None,
            for_ms: None,
        };
        let mut world = Self {
            health: Health::new(1),
            second: 0,
            objects: BTreeMap::new(),
            nodes: (1..=nodes).map(seen).collect(),
            degraded: String::new(),
            clocks: Vec::new(),
            homeless: BTreeMap::new(),
            floating: Vec::new(),
            forecasts: BTreeMap::new(),
            roles: Vec::new(),
            outdated: Vec::new(),
            refused: 0.0,
            unanswered: None,
            declared: Vec::new(),
        };
        for number in 1..=nodes {
            let node = format!("n{number}");
            world.put(Kind::Node, number, &node, json!({}), &format!("hypervisor@{node}"), json!({}));
        }
        world
    }

    /// Adds an object with the status from one service.
    pub(crate) fn put(&mut self, kind: Kind, uid: u128, name: &str, spec: Value, reporter: &str, status: Value) {
        let slot = |facet: &str, data: &Value| json!({"reporter": reporter, "facet": facet, "incarnation": 1, "sequence": 1, "age_ms": 0, "data": data});
        let object = json!({
            "kind": kind, "uid": Uid::from_u128(uid), "name": name, "version": 7, "spec": spec,
            "slots": [slot("status", &status), slot("stats", &status)],
        });
        self.objects.insert(Uid::from_u128(uid), serde_json::from_value(object).expect("an object"));
    }

    pub(crate) fn system(&mut self, uid: u128, name: &str, node: &str, state: &str, reason: &str) {
        let status = json!({"state": state, "intent": "on", "reason": reason, "node": node, "since_ms": START});
        let spec = json!({"node": node, "nics": {"lan": {"network": "lan"}}});
        self.put(Kind::System, uid, name, spec, &format!("hypervisor@{node}"), status);
    }

    pub(crate) fn pool(&mut self, used: u32) {
        let status = json!({"state": "ready", "reason": "", "capacity_bytes": 1_000, "free_bytes": 1_000 - used});
        self.put(Kind::Pool, 100, "bulk", json!({}), "storage@n1", status);
    }

    pub(crate) fn unit(&mut self, uid: u128, noun: &str, node: &str, state: &str, reason: &str) {
        let status =
            json!({"state": state, "reason": reason, "template": noun, "uid": 0, "restarts": 0, "since_ms": START});
        self.put(Kind::Service, uid, noun, Value::Null, &format!("framework@{node}"), status);
    }

    pub(crate) fn judged(&mut self, node: usize, state: MemberLiveness) {
        let evidence = "no session for 2 s".to_owned();
        self.nodes[node - 1].liveness = Some(Liveness { state, for_ms: 0, evidence });
    }

    /// Evaluates every second for this time and returns the last score.
    pub(crate) fn after(&mut self, seconds: u64) -> Score {
        let mut score = None;
        for _ in 0..seconds {
            self.second += 1;
            let now = BootInstant::default() + Duration::from_secs(self.second);
            let answered = BootInstant::default() + Duration::from_secs(self.unanswered.unwrap_or(self.second));
            let mut measured = Measurements::of(&name("n1"), answered);
            self.objects.values().for_each(|object| measured.take(object));
            self.objects.values().for_each(|object| measured.take_refused(object, self.refused));
            measured.take_clocks(&name("n1"), self.clocks.clone());
            measured.take_homeless(self.homeless.clone());
            measured.take_forecasts(self.forecasts.clone());
            measured.take_floating(self.floating.clone());
            measured.take_roles(self.roles.clone());
            let asked = measured.version_dependent_nodes();
            measured.take_outdated(asked.into_iter().filter(|node| self.outdated.contains(node)).collect());
            for (name, rule, uid) in &self.declared {
                measured.take_declared(name, rule, [*uid]);
            }
            for (schedule, filter) in measured.backed_up() {
                let is_it = |name: &str| filter == "*" || filter.split(',').any(|one| one == name);
                let systems = self.objects.values().filter(|object| object.kind == Kind::System && is_it(&object.name));
                measured.take_backed_up(schedule, systems.map(|system| system.uid));
            }
            let subjects =
                self.objects.values().filter_map(|object| Some((object.uid, Subject::of(object)?))).collect();
            let known =
                RuleInput { subjects: &subjects, nodes: &self.nodes, degraded: &self.degraded, measured: &measured };
            score = Some(self.health.judge(now, WallTime(START + self.second * 1_000), &known));
        }
        score.expect("at least one second")
    }

    pub(crate) fn says(&mut self, seconds: u64) -> String {
        let score = self.after(seconds);
        let mut text = score.score.to_string();
        for line in &score.groups {
            write!(text, "\n-{} {} {}", line.penalty, line.rule, line.kind).expect("a string");
            for problem in &line.problems {
                let with: Vec<String> =
                    problem.affected.iter().map(|one| format!("+{} {}", one.count, one.kind)).collect();
                let steps: Vec<&str> = problem.remedies.iter().map(|step| step.command.as_str()).collect();
                let parts = [problem.name.clone(), problem.text(), with.join(" "), steps.join(" && ")];
                write!(text, " | {}", parts.join("; ")).expect("a string");
            }
        }
        text
    }
}
