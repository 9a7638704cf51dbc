//! Chooses among the recent snapshots of a schedule, if a disk has too few layers for all of them.

use acp_base::WallTime;

/// Returns the snapshots to delete, so that `room` of `spare` remain. `spare` begins with the newest one, which goes last.
/// `fixed` are the times of the snapshots that stay anyway.
///
/// The gaps between the remaining ones grow with their age. So there is a snapshot from shortly before an accident, compared
/// with the time for which it went unnoticed.
pub(super) fn thin_out<T>(
    mut spare: Vec<(WallTime, T)>,
    room: usize,
    fixed: &[WallTime],
    (recent, now): (WallTime, WallTime),
) -> Vec<T> {
    let mut deleted = Vec::new();
    while spare.len() > room {
        let times = || spare.iter().map(|(taken, _id)| *taken).chain(fixed.iter().copied());
        let age = |time: WallTime| u128::from(now.0.saturating_sub(time.0)).max(1);
        // The ratio of the ages of the two neighbours, in thousandths.
        let gap = |at: &usize| {
            let taken = spare[*at].0;
            let older = times().filter(|time| *time < taken).max().unwrap_or(recent);
            let newer = times().filter(|time| *time > taken).min().unwrap_or(now);
            age(older) * 1_000 / age(newer)
        };
        let at = (1..spare.len()).rev().min_by_key(gap).unwrap_or_default();
        deleted.push(spare.remove(at).1);
    }
    deleted
}
