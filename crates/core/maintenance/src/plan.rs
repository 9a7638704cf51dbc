//! Effects of a maintenance on systems and on the quorum.

use acp_base::{Name, listed};
use acp_core_placement::{Node, System, View};
use acp_wire_model::{
    entry::NodeVerdict,
    maintenance::{Maintenance, MaintenanceAction},
};

/// Maximum number of names in a sentence.
const NAMES_MAX: usize = 5;

/// Returns whether the maintenance migrates this system. During a reboot or shutdown, all others stop and start with
/// their host.
pub fn leaves(maintenance: &Maintenance, system: &System) -> bool {
    match maintenance.action {
        MaintenanceAction::Drain => true,
        // It cannot be migrated while it runs.
        _ if system.is_on && system.spec.is_container() => false,
        _ => system.spec.floating || (maintenance.move_all && system.is_on),
    }
}

/// Returns why the cluster cannot do without this node now, as a sentence.
///
/// A voter that is about to go down counts as offline. Of two requests, the later one in the log always sees the earlier
/// one, so they cannot both count on each other.
pub fn quorum_obstacle(view: &View, node: &Name) -> Option<String> {
    let absent = missing_voters(view, node)?;
    if !absent.is_empty() {
        let absent = listed(&absent, NAMES_MAX);
        return Some(format!("without {node} the cluster has no quorum, because it is also without {absent}"));
    }
    // With one or two voters, every reboot interrupts the quorum. Only floating systems need it to keep running.
    let floating = view.systems().filter(|system| system.is_on && system.spec.floating);
    let floating: Vec<&Name> = floating.map(|system| &system.name).collect();
    (!floating.is_empty() && view.nodes().count() > 1).then(|| {
        let floating = listed(&floating, NAMES_MAX);
        format!("without {node} the cluster has no quorum, which stops its floating systems: {floating}")
    })
}

/// Returns the other voters that are absent, if the cluster has no quorum without this node. With one or two voters, the
/// list can be empty.
pub(crate) fn missing_voters<'a>(view: &'a View, node: &Name) -> Option<Vec<&'a Name>> {
    view.node(node).filter(|node| node.is_controller)?;
    let others = || view.nodes().filter(|(name, other)| *name != node && other.is_controller);
    let is_absent = |other: &Node| other.standing != NodeVerdict::Online || other.is_going_down;
    let absent: Vec<&Name> = others().filter(|(_name, other)| is_absent(other)).map(|(name, _other)| name).collect();
    let voters = others().count() + 1;
    ((voters - 1 - absent.len()) * 2 <= voters).then_some(absent)
}
