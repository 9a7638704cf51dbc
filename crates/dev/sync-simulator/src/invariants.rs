//! Invariants for notifications about slots. The tests of `core/status-sync` check whether one was violated.

use std::time::Duration;

use crate::node::SlotVersion;

/// Maximum time in transit: several delayed hops.
const ON_THE_WAY: Duration = Duration::from_millis(500);

/// Checks the age of a slot: the reported age may differ from the real one only by the time in transit, also after a
/// relay.
pub(crate) fn age(real: Duration, age: Duration) -> Result<(), String> {
    if age > real + Duration::from_millis(1) || age + ON_THE_WAY < real {
        return Err(format!("{age:?} is told of what is {real:?} old"));
    }
    Ok(())
}

/// Checks that a new number follows the last known one: within an incarnation, numbers increase. After a restart with
/// an old disk, they may be lower, so only the incarnation counts then.
pub(crate) fn not_deleted(before: Option<SlotVersion>, incarnation: u64, number: u64) -> Result<(), String> {
    let Some(before) = before else { return Ok(()) };
    if number > before.number || incarnation > before.incarnation {
        return Ok(());
    }
    Err(format!("{number} of incarnation {incarnation} came after {before:?}"))
}

/// Checks that the incarnation does not decrease.
pub(crate) fn incarnation(newest: u64, incarnation: u64) -> Result<(), String> {
    if incarnation < newest { Err(format!("incarnation {incarnation} after {newest}")) } else { Ok(()) }
}
