//! Tests every pair of operations. `work.txt` contains the complete table, so a change of the rules appears as a change
//! of that file. Rules for all pairs, and for several active operations, are asserted here.

use std::fmt::Write as _;

use acp_base::{BootInstant, Uid};
use acp_core_system::{
    Durable, Guest, Input, Origin, System, UnitObservation,
    work::{ActiveWork, Admission, Work},
};
use acp_wire_model::system::PowerIntent;

/// Returns a system that is running or off, whichever allows this operation.
fn system(asked: Work) -> System {
    let runs = !matches!(asked, Work::Revert | Work::Start | Work::Delete);
    let power = if runs { PowerIntent::On } else { PowerIntent::Off };
    let durable = Durable { power, ..Durable::declared() };
    let origin = Origin { durable, task: None, same_boot: true };
    let mut system = System::new("demo".parse().expect("a name"), Uid::from_u128(7), origin);
    let sight = || if runs { UnitObservation::Alive } else { UnitObservation::Absent };
    let guest = runs.then_some(Input::Machine(Guest::Running));
    for input in [Some(Input::Units { qemu: sight(), vmm: sight() }), guest].into_iter().flatten() {
        system.step(BootInstant::from_millis(1), input, &mut Vec::new());
    }
    system
}

fn active(work: Work, is_wanted: bool, can_cancel: bool) -> ActiveWork {
    ActiveWork { work, is_wanted, can_cancel }
}

/// Returns the decision about an operation that a person requests.
fn admit(asked: Work, others: &[ActiveWork]) -> Admission {
    // A system that is being received has no state machine yet.
    let met = if asked == Work::Come { Work::Read } else { asked };
    match system(met).admit_work(met, true, others) {
        Ok(admission) => admission,
        Err(failure) => panic!("{asked:?}: {failure}"),
    }
}

/// Returns all operations that a person can request for an existing system.
fn asked() -> impl Iterator<Item = Work> {
    Work::ALL.into_iter().filter(|work| *work != Work::Come)
}

#[test]
fn admission_decisions_match_the_golden_table() {
    let mut text = String::from(
        "Rows: the active operation. Columns: the operation that a person requests.\n\
         -       both run\n\
         wait    the new one begins when the active one has ended, which takes moments\n\
         cancel  the active one is cancelled, and the new one begins\n\
         busy    the new one is refused; or the active one is cancelled, if a schedule or the cluster has started it\n\n          ",
    );
    asked().for_each(|work| write!(text, "{:<10}", work.name()).expect("a string"));
    for other in Work::ALL {
        write!(text, "\n{:<10}", other.name()).expect("a string");
        for work in asked() {
            let word = match admit(work, &[active(other, true, true)]) {
                Admission::Begin => "-",
                Admission::Cancel(_) => "cancel",
                Admission::Wait(_) => "wait",
                Admission::Busy(_) => "busy",
            };
            write!(text, "{word:<10}").expect("a string");
        }
    }
    let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
    let text = lines.join("\n") + "\n";
    if text != include_str!("../work.txt") {
        let path = concat!(env!("CARGO_TARGET_TMPDIR"), "/work.txt");
        std::fs::write(path, &text).expect("the target directory can be written");
        panic!("the table differs from tests/work.txt; what it says now is in {path}");
    }
}

#[test]
fn a_stop_is_always_accepted_and_cancels_other_operations() {
    for other in Work::ALL.into_iter().filter(|other| *other != Work::Come) {
        let admission = admit(Work::Stop, &[active(other, true, true)]);
        assert!(matches!(admission, Admission::Begin | Admission::Cancel(_)), "{other:?}: {admission:?}");
        let admission = admit(Work::Stop, &[active(other, true, false)]);
        assert!(!matches!(admission, Admission::Busy(_)), "{other:?}: {admission:?}");
    }
}

#[test]
fn only_one_operation_changes_the_layers_of_a_disk() {
    let changes = [Work::Plug, Work::Snapshot, Work::Revert, Work::Merge, Work::MoveDisk, Work::Leave];
    for other in changes.into_iter().chain([Work::Come]) {
        for work in changes {
            let admission = admit(work, &[active(other, true, true)]);
            assert_ne!(admission, Admission::Begin, "{work:?} while {other:?} is active");
        }
    }
    // A start waits for all operations that use the volumes. While disks are created, it begins, and only the step that
    // opens them waits.
    for other in Work::ALL.into_iter().filter(|other| other.holds_volumes() && *other != Work::Disks) {
        assert_ne!(
            admit(Work::Start, &[active(other, true, true)]),
            Admission::Begin,
            "a start while {other:?} is active"
        );
    }
    for (other, work) in [(Work::Merge, Work::Read), (Work::Read, Work::Merge)] {
        let admission = admit(work, &[active(other, true, true)]);
        assert_ne!(admission, Admission::Begin, "frozen layers are not merged while they are read");
    }
}

#[test]
fn scheduled_operations_give_way_to_user_requests() {
    for other in Work::ALL {
        for work in asked() {
            let admission = admit(work, &[active(other, false, true)]);
            assert!(!matches!(admission, Admission::Busy(_)), "{work:?} while {other:?} is active: {admission:?}");
        }
    }
    let merge = active(Work::Merge, false, true);
    let scheduled = system(Work::Snapshot).admit_work(Work::Snapshot, false, &[merge]);
    assert_eq!(scheduled, Ok(Admission::Busy(Work::Merge)), "otherwise no merge would ever end");
}

/// Every operation begins when the active ones have ended, in any order.
#[test]
fn every_wait_has_a_time_limit() {
    let pairs = Work::ALL.into_iter().flat_map(|one| Work::ALL.map(|other| [one, other]));
    for both in pairs {
        for work in asked() {
            let mut others = both.map(|one| active(one, true, true)).to_vec();
            while let Admission::Wait(ended) | Admission::Busy(ended) = admit(work, &others) {
                let before = others.len();
                others.retain(|one| one.work != ended);
                assert!(others.len() < before, "{work:?} waits for {ended:?}, which is not active");
            }
            let cancelled = match admit(work, &others) {
                Admission::Cancel(cancelled) => cancelled,
                _ => Vec::new(),
            };
            others.retain(|one| !cancelled.contains(&one.work));
            assert_eq!(admit(work, &others), Admission::Begin, "{work:?} after {both:?}");
        }
    }
}

/// Pairs in which defects were found by operators or tests.
#[test]
fn admission_handles_known_regression_cases() {
    let wanted = |work| active(work, true, true);
    let cases = [
        ("a snapshot waits until disks are created", Work::Disks, Work::Snapshot, Admission::Wait(Work::Disks)),
        ("a drain waits for a system that is starting", Work::Start, Work::Leave, Admission::Wait(Work::Start)),
        ("a system can be stopped right after its migration", Work::Come, Work::Stop, Admission::Wait(Work::Come)),
        ("two drains do not both migrate a system", Work::Leave, Work::Leave, Admission::Busy(Work::Leave)),
        ("a guest is powered off during its migration", Work::Leave, Work::Stop, Admission::Cancel(vec![Work::Leave])),
        ("a new disk does not wait an hour for a merge", Work::Merge, Work::Disks, Admission::Begin),
        ("a guest can be changed during a backup", Work::Read, Work::Plug, Admission::Begin),
    ];
    for (what, other, work, expected) in cases {
        assert_eq!(admit(work, &[wanted(other)]), expected, "{what}");
    }
    let handed_over = active(Work::Leave, true, false);
    assert_eq!(
        admit(Work::Stop, &[handed_over]),
        Admission::Wait(Work::Leave),
        "the log is about to decide where it is"
    );
}

#[test]
fn a_refusal_names_the_active_operation_and_how_to_cancel_it() {
    let name = "web".parse().expect("a name");
    let failure = Work::Leave.busy(&name, Some(Uid::from_u128(5)));
    let text = "system web is being migrated to another node: wait until that is done, or run: acpctl job cancel \
                00000000-0000-0000-0000-000000000005";
    assert_eq!((failure.message.as_str(), failure.busy_with.as_deref()), (text, Some("leave")));
}
