//! The simulated world: nodes, messages in transit and faults.

use acp_base::Uid;
use acp_core_lease::Renewal;
use acp_dev_seeded_rng::Random;
use acp_wire_api::hub::{RenewSessionReply, RenewSessionRequest};
use acp_wire_model::entry::LeaseAct;

use crate::sim::{
    clock::{Clock, STEP_MS},
    leader::{Leader, Log},
    node::Node,
};

const NODES: usize = 4;
const SYSTEMS: u64 = 3;

/// Duration of a simulation.
const LENGTH_MS: u64 = 120_000;

/// Maximum delay of a message.
const DELAY_MS: u64 = 3_000;

/// Interval of renewals, and time limit for a reply.
const RENEWAL_MS: u64 = 1_500;

/// Maximum time that a majority needs to confirm the leader.
const ROUND_MS: u64 = 300;

/// Deliberate error, to check that it is detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mistake {
    Nothing,
    GrantsAfterOneSecond,
    CountsFromReply,
    AnswersUnconfirmed,
    NewLeaderExtendsNothing,
    OrdersForTheDeposed,
}

#[derive(Debug)]
enum Event {
    Request {
        node: usize,
        number: u64,
        request: RenewSessionRequest,
    },
    /// A majority has confirmed that this leader was still the leader after the request had arrived.
    Confirmed {
        by: u64,
        node: usize,
        number: u64,
        request: RenewSessionRequest,
        received_ms: u64,
    },
    Reply {
        node: usize,
        number: u64,
        reply: RenewSessionReply,
    },
    /// A proposal of a leader is committed, if it is still the leader.
    Ordered {
        by: u64,
        system: Uid,
        act: LeaseAct,
    },
    /// The leader answers from the state that it has applied by then.
    Answer {
        by: u64,
        node: usize,
        number: u64,
        renewal: Renewal,
    },
}

/// The simulated world.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) time_ms: u64,
    pub(crate) nodes: Vec<Node>,
    pub(crate) log: Log,
    /// Controllers that believe to be the leader. Only the last one is.
    leaders: Vec<Leader>,
    events: Vec<(u64, Event)>,
    random: Random,
    mistake: Mistake,
    /// Number of times that a system went from one node to another.
    pub(crate) moves: u64,
}

impl World {
    pub(crate) fn new(seed: u64, mistake: Mistake) -> Self {
        let mut random = Random::new(seed);
        let mut clock = || Clock { offset_ms: 10_000 + random.below(86_400_000) };
        let nodes = (0..NODES)
            .map(|index| Node::new(Uid::from_u128(100 + index as u128), clock(), mistake == Mistake::CountsFromReply))
            .collect();
        let leader = Leader::elected(1, clock(), 0, Log::default(), mistake);
        Self {
            time_ms: 0,
            nodes,
            log: Log::default(),
            leaders: vec![leader],
            events: Vec::new(),
            random,
            mistake,
            moves: 0,
        }
    }

    /// Runs the simulation. After each step, `look` checks the invariant.
    pub(crate) fn live(&mut self, mut look: impl FnMut(&Self) -> Result<(), String>) -> Result<(), String> {
        while self.time_ms < LENGTH_MS {
            self.time_ms += STEP_MS;
            self.step();
            look(self)?;
        }
        Ok(())
    }

    fn step(&mut self) {
        for node in &mut self.nodes {
            node.fire(self.time_ms);
        }
        self.disturb();
        self.lead();
        let (due, later) = std::mem::take(&mut self.events).into_iter().partition(|(at, _event)| *at <= self.time_ms);
        self.events = later;
        for (_at, event) in due {
            self.happen(event);
        }
        self.renew();
        for node in &mut self.nodes {
            node.fire(self.time_ms);
        }
    }

    /// Simulates actions of operators and faults.
    fn disturb(&mut self) {
        let time_ms = self.time_ms;
        let node = self.random.index(NODES);
        let system = Uid::from_u128(1 + u128::from(self.random.below(SYSTEMS)));
        let awake = self.nodes[node].is_awake(time_ms);
        if awake && self.random.once_in(100) {
            self.nodes[node].start(system);
        } else if awake && self.random.once_in(300) {
            self.nodes[node].stop(system);
        } else if awake && self.random.once_in(1_500) {
            self.nodes[node].restart();
        } else if self.random.once_in(2_000) {
            self.nodes[node].frozen_until_ms = time_ms + self.random.below(20_000);
        } else if self.random.once_in(2_000) {
            self.nodes[node].suspended_until_ms = time_ms + self.random.below(20_000);
        } else if self.random.once_in(1_000) {
            self.elect();
        }
    }

    /// Elects a new leader. Pending proposals of the previous one are either committed before the new leader answers,
    /// or never.
    fn elect(&mut self) {
        if self.mistake != Mistake::OrdersForTheDeposed {
            let (ordered, others) = std::mem::take(&mut self.events)
                .into_iter()
                .partition(|(_at, event)| matches!(event, Event::Ordered { .. }));
            self.events = others;
            for (_at, event) in ordered {
                if self.random.once_in(2) {
                    self.happen(event);
                }
            }
        }
        let number = self.leaders.last().map_or(0, |leader| leader.number) + 1;
        let clock = Clock { offset_ms: 10_000 + self.random.below(86_400_000) };
        self.leaders.push(Leader::elected(number, clock, self.time_ms, self.log.clone(), self.mistake));
    }

    fn lead(&mut self) {
        let time_ms = self.time_ms;
        // A deposed leader learns of it after a random time.
        if self.leaders.len() > 1 && self.random.once_in(600) {
            self.leaders.remove(0);
        }
        if time_ms.is_multiple_of(200) {
            let mut acts = Vec::new();
            for leader in &mut self.leaders {
                acts.extend(leader.expired(time_ms).into_iter().map(|(system, act)| (leader.number, system, act)));
            }
            for (by, system, act) in acts {
                self.propose(by, system, act);
            }
        }
    }

    fn propose(&mut self, by: u64, system: Uid, act: LeaseAct) {
        let at = self.time_ms + self.random.below(750);
        self.events.push((at, Event::Ordered { by, system, act }));
    }

    /// Sends a message. It may be lost, delayed or duplicated.
    fn send(&mut self, event: impl Fn() -> Event) {
        for _copy in 0..1 + u64::from(self.random.once_in(5)) {
            let delay = if self.random.once_in(3) { self.random.below(DELAY_MS) } else { self.random.below(50) };
            if !self.random.once_in(6) {
                self.events.push((self.time_ms + delay, event()));
            }
        }
    }

    fn renew(&mut self) {
        for node in 0..NODES {
            if (self.time_ms + 500 * node as u64).is_multiple_of(RENEWAL_MS) && self.nodes[node].is_awake(self.time_ms)
            {
                let (number, request) = self.nodes[node].renew(self.time_ms);
                self.send(|| Event::Request { node, number, request: request.clone() });
            }
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Request { node, number, request } => self.asked(node, number, request),
            Event::Confirmed { by, node, number, request, received_ms } => {
                self.confirmed(by, (node, number), &request, received_ms);
            }
            Event::Reply { node, number, reply } if self.nodes[node].is_awake(self.time_ms) => {
                self.nodes[node].hear(number, &reply, self.time_ms);
            }
            // A node that is frozen or suspended reads the reply afterwards.
            Event::Reply { .. } => self.events.push((self.time_ms + STEP_MS, event)),
            Event::Ordered { by, system, act } => self.ordered(by, system, &act),
            Event::Answer { by, node, number, renewal } => self.answer(by, node, number, &renewal),
        }
    }

    /// The request may reach any controller that believes to be the leader. Only the true leader gets the confirmation,
    /// and it may be deposed before that arrives.
    fn asked(&mut self, node: usize, number: u64, request: RenewSessionRequest) {
        let index = self.random.index(self.leaders.len());
        if index + 1 < self.leaders.len() && self.mistake != Mistake::AnswersUnconfirmed {
            return;
        }
        let (by, received_ms) = (self.leaders[index].number, self.time_ms);
        let at = received_ms + self.random.below(ROUND_MS);
        self.events.push((at, Event::Confirmed { by, node, number, request, received_ms }));
    }

    fn confirmed(&mut self, by: u64, (node, number): (usize, u64), request: &RenewSessionRequest, received_ms: u64) {
        let uid = self.nodes[node].uid;
        let Some(leader) = self.leaders.iter_mut().find(|leader| leader.number == by) else { return };
        let Some(renewal) = leader.take(uid, request, received_ms) else { return };
        for (system, act) in renewal.acts().to_vec() {
            self.propose(by, system, act);
        }
        let wait = if renewal.acts().is_empty() { 0 } else { self.random.below(900) };
        self.events.push((self.time_ms + wait, Event::Answer { by, node, number, renewal }));
    }

    fn answer(&mut self, by: u64, node: usize, number: u64, renewal: &Renewal) {
        if let Some(leader) = self.leaders.iter().find(|leader| leader.number == by) {
            let reply = leader.answer(renewal);
            self.send(|| Event::Reply { node, number, reply: reply.clone() });
        }
    }

    /// Proposals of a deposed leader are not committed.
    fn ordered(&mut self, by: u64, system: Uid, act: &LeaseAct) {
        let leads = self.leaders.last().is_some_and(|leader| leader.number == by);
        if !leads && self.mistake != Mistake::OrdersForTheDeposed {
            return;
        }
        let before = self.log.fact(system);
        self.log.apply(system, act);
        let after = self.log.fact(system);
        if after != before
            && let LeaseAct::Grant { .. } = act
            && before.is_some_and(|fact| fact.holder.is_none())
        {
            self.moves += 1;
        }
        let log = self.log.clone();
        if let Some(leader) = self.leaders.last_mut() {
            leader.view = log;
        }
    }
}
