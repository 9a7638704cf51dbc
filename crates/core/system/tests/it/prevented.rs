//! Tests that a start is retried without limit if it fails for external reasons, like a pool that is not mounted yet.

use acp_base::{BootInstant, Code, Failure, Uid};
use acp_core_system::{Durable, Effect, Guest, Input, Origin, Step, System, UnitObservation, policy};
use acp_wire_model::system::PowerIntent;

/// Number of failed starts. It far exceeds the number of restarts that are allowed.
const TIMES: usize = 50;

struct World {
    system: System,
    now: BootInstant,
}

impl World {
    /// Creates a system that should run, on a host that has just booted, and makes the first attempt to start it.
    fn new(disks: &Result<(), Failure>) -> Self {
        let durable = Durable { power: PowerIntent::On, ..Durable::declared() };
        let origin = Origin { durable, task: None, same_boot: false };
        let system = System::new("guest".parse().expect("a name"), Uid::from_u128(1), origin);
        let mut world = Self { system, now: BootInstant::from_millis(0) };
        world.take(Input::Units { qemu: UnitObservation::Absent, vmm: UnitObservation::Absent }, disks);
        world.take(Input::Turn, disks);
        world
    }

    /// Passes an input and the results of all following steps. All of them succeed, except that opening disks has this
    /// result.
    fn take(&mut self, input: Input, disks: &Result<(), Failure>) {
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            let mut out = Vec::new();
            self.system.step(self.now, input, &mut out);
            inputs.extend(out.into_iter().filter_map(|effect| match effect {
                Effect::Perform { step: Step::OpenVolumes, attempt } => {
                    Some(Input::Done { step: Step::OpenVolumes, attempt, result: disks.clone() })
                }
                Effect::Perform { step, attempt } => Some(Input::Done { step, attempt, result: Ok(()) }),
                _ => None,
            }));
        }
    }

    /// Advances the time to the next deadline. Returns the elapsed time.
    fn wait(&mut self, disks: &Result<(), Failure>) -> std::time::Duration {
        let due = self.system.next_deadline().expect("it waits");
        let pause = due.since(self.now);
        self.now = due;
        self.take(Input::Tick, disks);
        pause
    }
}

#[test]
fn a_blocked_start_is_retried_until_it_succeeds() {
    let away = Err(Failure::unavailable("the pool is not mounted"));
    let mut world = World::new(&away);
    let pauses: Vec<_> = (0..TIMES).map(|_time| world.wait(&away)).collect();
    assert_eq!(
        (world.system.phase_name(), &*world.system.durable().reason),
        ("backoff", "its disks cannot be opened: the pool is not mounted")
    );
    assert_eq!(pauses.last(), Some(&policy::retry_pause(TIMES)), "{pauses:?}");
    world.wait(&Ok(()));
    world.take(Input::Units { qemu: UnitObservation::Alive, vmm: UnitObservation::Alive }, &Ok(()));
    world.take(Input::Machine(Guest::Prelaunch), &Ok(()));
    world.take(Input::Machine(Guest::Running), &Ok(()));
    assert_eq!(world.system.phase_name(), "running");
}

#[test]
fn permanent_start_errors_are_not_retried_forever() {
    for code in [Code::NotFound, Code::FailedPrecondition, Code::DataLoss] {
        let wrong = Err(Failure::new(code, "no such volume"));
        let mut world = World::new(&wrong);
        for _time in 0..policy::RESTARTS_MAX {
            world.wait(&wrong);
        }
        assert_eq!(world.system.phase_name(), "failed", "{code:?}");
    }
}

#[test]
fn slow_mounts_do_not_use_up_the_time_for_the_monitor() {
    let mut world = World::new(&Err(Failure::unavailable("the pool is not mounted")));
    world.now = world.system.next_deadline().expect("it waits");
    let (mut inputs, mut spawn) = (vec![Input::Tick], None);
    while let Some(input) = inputs.pop() {
        let mut out = Vec::new();
        world.system.step(world.now, input, &mut out);
        for effect in out {
            let Effect::Perform { step, attempt } = effect else { continue };
            let done = Input::Done { step, attempt, result: Ok(()) };
            if step == Step::SpawnQemu { spawn = Some(done) } else { inputs.push(done) }
        }
    }
    world.now = world.now + policy::SPAWN_MAX / 2;
    world.take(Input::Tick, &Ok(()));
    world.take(spawn.expect("it spawns"), &Ok(()));
    assert_eq!(world.system.phase_name(), "spawning");
    assert_eq!(world.wait(&Ok(())), policy::SPAWN_MAX / 2);
}
