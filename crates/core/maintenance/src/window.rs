//! Decides what the cluster does by itself while maintenance windows are open.
//!
//! **Invariants**: a window never replaces an upgrade that is running or paused, or that an operator has started and that
//! still waits. A window starts at most one upgrade each time it opens.

use std::collections::BTreeSet;

use acp_base::{Name, WallTime, listed};
use acp_wire_model::{
    upgrade::{RebootPolicy, UpgradeNodeState, UpgradeSpec, UpgradeState, UpgradeWork},
    window::{WindowSpec, WindowTask},
};

use crate::upgrade::{Plan, may_start};

/// Maximum number of obstacles in the reason of an upgrade.
const OBSTACLES_MAX: usize = 3;

/// The tasks of all windows that are open at one instant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenWindows {
    /// Each task with the nodes for which it is allowed.
    tasks: BTreeSet<(WindowTask, Name)>,
    /// The window with updates or reboots that has opened last, with that time in milliseconds since the Unix epoch.
    newest: Option<(u64, Name)>,
}

impl OpenWindows {
    /// Selects the windows in UTC that are open at this time for at least one of these nodes.
    pub fn at<'a>(
        windows: impl IntoIterator<Item = (&'a Name, &'a WindowSpec)>,
        nodes: &[Name],
        now: WallTime,
    ) -> Self {
        Self::in_time_zones(windows, nodes, now, |_zone, _time| 0)
    }

    /// Does the same for windows with time zones. `offset_ms` returns how far a zone is ahead of UTC at an instant.
    pub fn in_time_zones<'a>(
        windows: impl IntoIterator<Item = (&'a Name, &'a WindowSpec)>,
        nodes: &[Name],
        now: WallTime,
        offset_ms: impl Fn(&str, WallTime) -> i64,
    ) -> Self {
        let mut open = Self::default();
        for (name, window) in windows {
            // The offset from before the opening applies. So a window keeps its start and its length when the clocks change.
            let earliest = WallTime(now.0.saturating_sub(u64::from(window.for_s.get()) * 1_000));
            let offset_ms = window.time_zone.as_ref().map_or(0, |zone| offset_ms(zone, earliest));
            let Some(local_ms) = window.opened_ms(now.0.saturating_add_signed(offset_ms)) else { continue };
            let opened_ms = local_ms.saturating_add_signed(-offset_ms);
            for node in nodes.iter().filter(|node| window.nodes.as_ref().is_none_or(|own| own.contains(node))) {
                open.tasks.extend(window.tasks.iter().map(|task| (*task, node.clone())));
                if window.tasks.iter().any(|task| *task != WindowTask::Balance) {
                    open.newest = open.newest.take().max(Some((opened_ms, name.clone())));
                }
            }
        }
        open
    }

    /// Returns whether an open window has this task.
    pub fn does(&self, task: WindowTask) -> bool {
        self.tasks.iter().any(|(open, _node)| *open == task)
    }

    /// Returns whether an open window has this task for a node.
    pub fn does_on(&self, task: WindowTask, node: &Name) -> bool {
        self.tasks.contains(&(task, node.clone()))
    }

    /// Returns whether a node may be updated or rebooted.
    pub fn maintains(&self, node: &Name) -> bool {
        self.does_on(WindowTask::Updates, node) || self.does_on(WindowTask::Reboots, node)
    }

    /// Returns the part of an automatic upgrade that the windows of a node allow.
    pub fn work_on(&self, work: &UpgradeWork, node: &Name) -> UpgradeWork {
        let reboot = if self.does_on(WindowTask::Reboots, node) { work.reboot } else { RebootPolicy::Never };
        UpgradeWork { host: work.host && self.does_on(WindowTask::Updates, node), reboot, ..work.clone() }
    }

    /// Returns whether an automatic upgrade with this work may continue.
    pub fn allows(&self, work: &UpgradeWork) -> bool {
        (!work.host || self.does(WindowTask::Updates))
            && (work.reboot == RebootPolicy::Never || self.does(WindowTask::Reboots))
    }

    /// Returns the window that should plan an upgrade now, with the time at which it has opened.
    pub fn due_upgrade(&self, last: Option<&UpgradeSpec>) -> Option<&(u64, Name)> {
        let may_replace = |last: &UpgradeSpec, opened_ms: u64| {
            let is_over =
                if last.automatic { last.started_ms < opened_ms } else { last.state != UpgradeState::Waiting };
            is_over && may_start(last).is_ok()
        };
        self.newest.as_ref().filter(|(opened_ms, _name)| last.is_none_or(|last| may_replace(last, *opened_ms)))
    }
}

/// Returns the upgrade that a window records for its plan, or `None` if there is nothing to record. A plan with obstacles
/// is recorded as aborted, so that `health` reports it.
pub fn automatic_upgrade(plan: Plan, last: Option<&UpgradeSpec>) -> Option<UpgradeSpec> {
    let earlier_version = last.and_then(UpgradeSpec::reversible_version).cloned();
    let mut upgrade = UpgradeSpec { automatic: true, earlier_version, ..plan.upgrade };
    if !plan.obstacles.is_empty() {
        upgrade.nodes.0.values_mut().for_each(|node| node.state = UpgradeNodeState::Skipped);
        let reason = Some(listed(&plan.obstacles, OBSTACLES_MAX));
        return Some(UpgradeSpec { state: UpgradeState::Aborted, reason, ..upgrade });
    }
    if upgrade.nodes_in(UpgradeNodeState::Waiting).is_empty() {
        let reason = Some("no node had anything to do".to_owned());
        let done = UpgradeSpec { state: UpgradeState::Done, reason, ..upgrade };
        return last.is_some_and(UpgradeSpec::is_refused).then_some(done);
    }
    // Nodes that the last window has not reached come first. Otherwise a short window would never reach them.
    let left =
        last.filter(|last| last.automatic).map(|last| last.nodes_in(UpgradeNodeState::Skipped)).unwrap_or_default();
    let mut names: Vec<Name> = upgrade.in_order().into_iter().map(|(name, _node)| name.clone()).collect();
    names.sort_by_key(|name| left.iter().position(|one| *one == name).unwrap_or(usize::MAX));
    for (name, order) in names.into_iter().zip(0..) {
        upgrade.nodes.0.entry(name).and_modify(|node| node.order = order);
    }
    Some(upgrade)
}
