//! Property tests of the state machine in a simulated environment with random failures, lost answers and restarts.

use std::time::Duration;

use acp_base::{BootInstant, Code, Failure, Uid};
use acp_core_system::{
    Durable, Effect, Guest, Input, OffReason, Origin, Report, Step, System, Task, UnitObservation, Verdict,
};
use acp_dev_seeded_rng::{Tier, tiers};
use acp_wire_model::{
    system::{PowerIntent, SystemState},
    unit::UnitExit,
};
use proptest::prelude::*;

/// Number of rounds without failures after which the system must be in a stable state. The longest waits are a shutdown
/// that the guest ignores (7 attempts) and three restarts.
const ROUNDS_MAX: usize = 60;

#[derive(Clone, Debug)]
enum Event {
    Ask(Task),
    Cancel,
    Answer { which: usize, fails: bool },
    Observe,
    Tick,
    Poweroff,
    Kill,
    KillVmm,
    HypervisorDies { performed: bool },
    SpecDeleted,
}

#[derive(Debug)]
struct Qemu {
    ran: bool,
    acknowledged: bool,
    end: Option<(UnitExit, bool)>,
}

#[derive(Debug)]
struct World {
    system: System,
    saved: Durable,
    open: Option<Task>,
    pending: Vec<(Step, u32)>,
    qemu: Option<Qemu>,
    vmm: bool,
    watched: bool,
    declared: bool,
    forgotten: bool,
    node_ends: bool,
    now: BootInstant,
    report: Option<Report>,
}

impl World {
    fn new() -> Self {
        let saved = Durable::declared();
        let mut world = Self {
            system: build(&saved, None),
            saved,
            open: None,
            pending: Vec::new(),
            qemu: None,
            vmm: false,
            watched: false,
            declared: true,
            forgotten: false,
            node_ends: false,
            now: BootInstant::from_millis(1),
            report: None,
        };
        world.observe();
        world
    }

    fn step(&mut self, input: Input) {
        let mut out = Vec::new();
        self.system.step(self.now, input, &mut out);
        for effect in out {
            self.perform(effect);
        }
        if !self.forgotten {
            assert_eq!(self.system.durable(), &self.saved, "what must survive is saved");
        }
        if let Some(qemu) = &mut self.qemu
            && qemu.ran
            && self.report.as_ref().is_some_and(|report| report.state == SystemState::Running)
        {
            qemu.acknowledged = true;
        }
    }

    fn perform(&mut self, effect: Effect) {
        assert!(!self.forgotten, "nothing happens to a system that is gone: {effect:?}");
        match effect {
            Effect::Save(durable) => self.saved = durable,
            Effect::Perform { step, attempt } => {
                assert!(!self.pending.contains(&(step, attempt)), "{step:?} is under way already");
                self.pending.push((step, attempt));
                let spawning = self.pending.iter().any(|(step, _)| matches!(step, Step::SpawnQemu | Step::SpawnVmm));
                let removing = self.pending.iter().any(|(step, _)| *step == Step::RemoveUnits);
                assert!(!(spawning && removing), "units are removed while they are spawned");
            }
            Effect::WatchMachine => self.watched = true,
            Effect::ForgetMachine => self.watched = false,
            Effect::Progress(_) => {}
            Effect::Finish { task, result } => {
                assert_eq!(self.open.take(), Some(task), "finished once, with {result:?}");
            }
            Effect::Report(report) => self.report = Some(report),
            Effect::Forget => self.forgotten = true,
        }
    }

    /// Simulates the effect of a step on the environment.
    fn act(&mut self, step: Step) -> Result<(), Failure> {
        match step {
            Step::SpawnQemu => {
                assert!(self.qemu.is_none(), "a second QEMU");
                self.qemu = Some(Qemu { ran: false, acknowledged: false, end: None });
            }
            Step::SpawnVmm => self.vmm = true,
            Step::Resume => match &mut self.qemu {
                Some(qemu) if qemu.end.is_none() => qemu.ran = true,
                _ => return Err(Failure::unavailable("no QEMU")),
            },
            Step::Quit => {
                self.must_not_harm();
                self.end(Some(0), None, false);
            }
            Step::RemoveUnits => {
                self.must_not_harm();
                (self.qemu, self.vmm) = (None, false);
            }
            Step::DeleteSpec => self.declared = false,
            Step::TakeLease | Step::CheckLimits | Step::OpenVolumes | Step::OpenTaps | Step::Powerdown => {}
            Step::DeleteVolumes => assert!(self.qemu.is_none(), "disks of a QEMU are deleted"),
        }
        Ok(())
    }

    fn must_not_harm(&self) {
        if let Some(qemu) = &self.qemu {
            let harmed =
                qemu.acknowledged && qemu.end.is_none() && self.saved.power == PowerIntent::On && !self.node_ends;
            assert!(!harmed, "a guest that ran and should run is ended: {self:#?}");
        }
    }

    fn end(&mut self, status: Option<i32>, signal: Option<i32>, by_guest: bool) {
        if let Some(qemu) = &mut self.qemu
            && qemu.end.is_none()
        {
            qemu.end = Some((UnitExit { status, signal, out_of_memory: false, lost: false }, by_guest));
        }
    }

    fn answer(&mut self, which: usize, fails: bool) {
        if self.pending.is_empty() {
            return;
        }
        let (step, attempt) = self.pending.remove(which % self.pending.len());
        let result = if fails { Err(Failure::unavailable("the weather")) } else { self.act(step) };
        self.step(Input::Done { step, attempt, result });
    }

    fn observe(&mut self) {
        if self.forgotten {
            return;
        }
        let qemu = match &self.qemu {
            None => UnitObservation::Absent,
            Some(Qemu { end: None, .. }) => UnitObservation::Alive,
            Some(Qemu { end: Some((exit, _)), .. }) => UnitObservation::Ended(exit.clone()),
        };
        let vmm = if self.vmm { UnitObservation::Alive } else { UnitObservation::Absent };
        if self.watched && self.vmm {
            let guest = match &self.qemu {
                None => Guest::Connecting,
                Some(Qemu { end: Some((_, by_guest)), .. }) => {
                    Guest::Gone { reason: if *by_guest { OffReason::ByGuest } else { OffReason::ByHost } }
                }
                Some(Qemu { ran: true, .. }) => Guest::Running,
                Some(_) => Guest::Prelaunch,
            };
            self.step(Input::Machine(guest));
        }
        if !self.forgotten {
            self.step(Input::Units { qemu, vmm });
        }
    }

    fn restart(&mut self, performed: bool) {
        for (step, _) in std::mem::take(&mut self.pending) {
            if performed {
                drop(self.act(step));
            }
        }
        self.watched = false;
        self.system = build(&self.saved, self.open);
        self.saved = self.system.durable().clone();
        self.observe();
    }

    fn happen(&mut self, event: &Event) {
        self.now = self.now + Duration::from_millis(10);
        if self.forgotten {
            return;
        }
        match event {
            Event::Ask(task) => {
                if let Verdict::Begin { cancels } = self.system.admit(*task) {
                    assert!(cancels.is_none() || cancels == self.open);
                    self.ask(*task);
                }
            }
            Event::Cancel => self.step(Input::Cancel),
            Event::Answer { which, fails } => self.answer(*which, *fails),
            Event::Observe => self.observe(),
            Event::Tick => self.tick(),
            Event::Poweroff => self.poweroff(),
            Event::Kill => self.end(None, Some(9), false),
            Event::KillVmm => self.vmm = false,
            Event::HypervisorDies { performed } => self.restart(*performed),
            Event::SpecDeleted => {
                self.declared = false;
                self.step(Input::SpecGone);
            }
        }
    }

    /// Starts a task. As in the driver, the replaced task ends before the new one is active.
    fn ask(&mut self, task: Task) {
        let mut out = Vec::new();
        self.system.step(self.now, Input::Begin(task), &mut out);
        if let Some(at) =
            out.iter().position(|effect| matches!(effect, Effect::Finish { task: old, .. } if Some(*old) == self.open))
        {
            let cancelled = out.remove(at);
            assert!(
                matches!(&cancelled, Effect::Finish { result: Err(failure), .. } if failure.code == Code::Cancelled)
            );
            self.open = None;
        }
        assert_eq!(self.open, None, "two tasks at work");
        self.open = Some(task);
        out.into_iter().for_each(|effect| self.perform(effect));
    }

    /// Simulates a restart of the host, with a guest that reacts to the power button or not.
    fn host_restarts(&mut self, guest_listens: bool) {
        self.node_ends = true;
        self.end_with_node();
        if guest_listens {
            self.poweroff();
        }
        self.calm();
        assert!(self.forgotten || self.qemu.is_none(), "its guest outlives the node: {self:#?}");
        if self.forgotten {
            return;
        }
        (self.node_ends, self.vmm) = (false, false);
        self.restart(false);
        self.step(Input::Turn);
        self.calm();
    }

    /// Tells the system repeatedly that its node is shutting down, as the driver does, while there is a guest that was
    /// not told.
    fn end_with_node(&mut self) {
        if !self.forgotten && self.system.is_to_leave() {
            let until = self.now + Duration::from_secs(30);
            self.step(Input::NodeEnds { until, force: true, can_resume: false });
        }
    }

    fn poweroff(&mut self) {
        if self.qemu.as_ref().is_some_and(|qemu| qemu.ran) {
            self.end(Some(0), None, true);
        }
    }

    fn tick(&mut self) {
        if let Some(deadline) = self.system.next_deadline() {
            self.now = self.now.max(deadline);
            self.step(Input::Tick);
        }
    }

    /// Runs without failures: every step succeeds, every state is observed, and every deadline passes.
    fn calm(&mut self) {
        for _ in 0..ROUNDS_MAX {
            while !self.pending.is_empty() && !self.forgotten {
                self.answer(0, false);
            }
            self.observe();
            if self.node_ends {
                self.end_with_node();
            }
            if !self.forgotten && self.pending.is_empty() {
                self.tick();
            }
        }
    }

    fn check_rest(&self) {
        assert_eq!(self.open, None, "a task is open: {self:#?}");
        if self.forgotten {
            assert!(self.qemu.is_none(), "a QEMU without a system: {self:#?}");
            return;
        }
        let runs = self.qemu.as_ref().is_some_and(|qemu| qemu.ran && qemu.end.is_none());
        match self.report.as_ref().map(|report| report.state) {
            Some(SystemState::Running) => assert!(runs && self.saved.is_on(), "{self:#?}"),
            Some(SystemState::Stopped) => assert!(self.qemu.is_none() && !self.vmm && !self.saved.is_on(), "{self:#?}"),
            Some(SystemState::Failed) => assert!(self.qemu.is_none() && self.saved.is_on(), "{self:#?}"),
            other => panic!("it does not come to rest: {other:?} {self:#?}"),
        }
    }
}

fn build(saved: &Durable, task: Option<Task>) -> System {
    System::new(
        "demo".parse().expect("a name"),
        Uid::from_u128(7),
        Origin { durable: saved.clone(), task, same_boot: true },
    )
}

fn event() -> impl Strategy<Value = Event> {
    let timeout = Duration::from_secs(60);
    prop_oneof![
        4 => Just(Event::Ask(Task::Start)),
        1 => Just(Event::Ask(Task::Stop)),
        2 => any::<(bool, bool)>().prop_map(move |(force, again)| Event::Ask(Task::Shutdown { timeout, force, again })),
        1 => Just(Event::Ask(Task::Delete)),
        1 => Just(Event::Cancel),
        12 => (any::<usize>(), prop::bool::weighted(0.1)).prop_map(|(which, fails)| Event::Answer { which, fails }),
        6 => Just(Event::Observe),
        1 => Just(Event::Tick),
        1 => Just(Event::Poweroff),
        1 => Just(Event::Kill),
        1 => Just(Event::KillVmm),
        2 => any::<bool>().prop_map(|performed| Event::HypervisorDies { performed }),
    ]
}

fn config(tier: Tier) -> ProptestConfig {
    ProptestConfig::with_cases(tier.cases(100, 1500))
}

fn random_event_sequences_are_safe_and_terminate(tier: Tier) {
    proptest!(config(tier), |(events in prop::collection::vec(event(), 0..80))| {
        let mut world = World::new();
        for event in &events {
            world.happen(event);
        }
        world.calm();
        world.check_rest();
    });
}

fn running_systems_restart_with_their_host(tier: Tier) {
    proptest!(config(tier), |(
        events in prop::collection::vec(event(), 0..40), guest_listens in any::<bool>()
    )| {
        let mut world = World::new();
        for event in &events {
            world.happen(event);
        }
        let ran = world.system.report().is_some_and(|report| report.state == SystemState::Running);
        let is_asked = world.open.is_some();
        world.host_restarts(guest_listens);
        world.check_rest();
        if ran && !is_asked {
            let runs = world.report.as_ref().is_some_and(|report| report.state == SystemState::Running);
            prop_assert!(runs, "{world:#?}");
        }
    });
}

fn a_system_with_a_deleted_spec_is_removed_once_its_guest_stops(tier: Tier) {
    proptest!(config(tier), |(
        events in prop::collection::vec(event(), 0..40), after in prop::collection::vec(event(), 0..20)
    )| {
        let mut world = World::new();
        for event in &events {
            world.happen(event);
        }
        world.happen(&Event::SpecDeleted);
        for event in &after {
            if !matches!(event, Event::HypervisorDies { .. }) {
                world.happen(event);
            }
        }
        world.calm();
        if !world.forgotten {
            world.poweroff();
            world.calm();
        }
        prop_assert!(world.forgotten, "{world:#?}");
    });
}

#[test]
fn a_system_is_created_started_and_deleted_without_faults() {
    let mut world = World::new();
    world.calm();
    world.ask(Task::Start);
    world.calm();
    assert_eq!(world.report.as_ref().map(|report| report.state), Some(SystemState::Running));
    assert!(world.qemu.as_ref().is_some_and(|qemu| qemu.acknowledged));
    assert!(
        matches!(world.system.admit(Task::Delete), Verdict::Refuse(failure) if failure.message.contains("acpctl system stop demo"))
    );
    world.ask(Task::Stop);
    world.calm();
    world.ask(Task::Delete);
    world.calm();
    assert!(world.forgotten && !world.declared);
}

tiers!(
    random_event_sequences_are_safe_and_terminate,
    running_systems_restart_with_their_host,
    a_system_with_a_deleted_spec_is_removed_once_its_guest_stops
);
