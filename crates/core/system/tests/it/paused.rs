//! Tests the end of a paused guest that nobody has asked for.

use acp_base::{BootInstant, Uid};
use acp_core_system::{Durable, Effect, Guest, Input, Origin, Step, System, UnitObservation};
use acp_wire_model::system::PowerIntent;

/// Returns the steps with which a paused system reacts to an input.
fn steps(input: Input) -> Vec<Step> {
    let durable = Durable { power: PowerIntent::On, ..Durable::declared() };
    let origin = Origin { durable, task: None, same_boot: true };
    let mut system = System::new("guest".parse().expect("a name"), Uid::from_u128(1), origin);
    let units = Input::Units { qemu: UnitObservation::Alive, vmm: UnitObservation::Alive };
    let mut effects = Vec::new();
    for input in [units, Input::Machine(Guest::Paused), input] {
        effects.clear();
        system.step(BootInstant::from_millis(1), input, &mut effects);
    }
    let step = |effect| if let Effect::Perform { step, .. } = effect { Some(step) } else { None };
    effects.into_iter().filter_map(step).collect()
}

#[test]
fn a_paused_guest_shuts_down_if_it_can_be_resumed() {
    let until = BootInstant::from_millis(10_000);
    for (can_resume, step) in [(true, Step::Powerdown), (false, Step::Quit)] {
        assert_eq!(steps(Input::Preempt { can_resume }), [step]);
        assert_eq!(steps(Input::NodeEnds { until, force: true, can_resume }), [step]);
    }
}
