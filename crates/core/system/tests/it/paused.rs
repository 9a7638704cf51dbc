//! Tests the end of a paused guest.

use std::time::Duration;

use acp_base::{BootInstant, Uid};
use acp_core_system::{Durable, Effect, Guest, Input, Origin, Step, System, Task, UnitObservation, policy};
use acp_wire_model::system::PowerIntent;

fn paused_system() -> System {
    let durable = Durable { power: PowerIntent::On, ..Durable::declared() };
    let origin = Origin { durable, task: None, same_boot: true };
    let mut system = System::new("guest".parse().expect("a name"), Uid::from_u128(1), origin);
    let units = Input::Units { qemu: UnitObservation::Alive, vmm: UnitObservation::Alive };
    for input in [units, Input::Machine(Guest::Paused)] {
        react(&mut system, 0, input);
    }
    system
}

/// Returns the steps, with their attempts, with which a system reacts to an input in this second.
fn react(system: &mut System, second: u64, input: Input) -> Vec<(Step, u32)> {
    let mut effects = Vec::new();
    system.step(BootInstant::from_millis(1 + second * 1_000), input, &mut effects);
    let step = |effect| if let Effect::Perform { step, attempt } = effect { Some((step, attempt)) } else { None };
    effects.into_iter().filter_map(step).collect()
}

/// Returns the steps with which a paused system reacts to an input.
fn steps(input: Input) -> Vec<Step> {
    react(&mut paused_system(), 0, input).into_iter().map(|(step, _attempt)| step).collect()
}

/// Returns the second in which a guest that ignores its signal is killed, if a snapshot delays the signal for a minute.
fn second_of_the_kill(begin: Input) -> Option<u64> {
    let mut system = paused_system();
    let mut inputs = std::iter::once(begin).chain(std::iter::repeat_with(|| Input::Tick));
    (0..100).find(|&second| {
        let steps = react(&mut system, second, inputs.next().expect("endless"));
        for &(step, attempt) in steps.iter().filter(|(step, _attempt)| *step == Step::Powerdown) {
            if second < 60 {
                react(&mut system, second, Input::SignalDelayed);
            }
            react(&mut system, second, Input::Done { step, attempt, result: Ok(()) });
        }
        steps.iter().any(|(step, _attempt)| *step == Step::Quit)
    })
}

#[test]
fn the_stop_time_begins_with_the_signal_unless_others_wait() {
    let shutdown = Task::Shutdown { timeout: Duration::from_secs(10), force: true, again: false };
    assert_eq!(second_of_the_kill(Input::Begin(shutdown)), Some(70));
    let until = BootInstant::from_millis(10_001);
    assert_eq!(second_of_the_kill(Input::NodeEnds { until, force: true, can_resume: true }), Some(10));
    assert_eq!(second_of_the_kill(Input::Preempt { can_resume: true }), Some(policy::PREEMPT_MAX.as_secs()));
}

#[test]
fn a_paused_guest_shuts_down_if_it_can_be_resumed() {
    let until = BootInstant::from_millis(10_000);
    for (can_resume, step) in [(true, Step::Powerdown), (false, Step::Quit)] {
        assert_eq!(steps(Input::Preempt { can_resume }), [step]);
        assert_eq!(steps(Input::NodeEnds { until, force: true, can_resume }), [step]);
    }
}
