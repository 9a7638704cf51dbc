//! Describes the state of a mirror for its operator.

use acp_base::{Name, WallTime};
use acp_wire_model::{
    mirror::{CopyStatus, MirrorHealth, MirrorPhase, MirrorSummary, SystemMirror},
    system::SystemSpec,
};

use super::{DiskState, device::DeviceState};

/// A system with a mirror, as the log has it.
#[derive(Clone, Debug, PartialEq)]
pub struct MirroredSystem {
    /// Name of the system.
    pub name: Name,
    /// Its spec.
    pub spec: SystemSpec,
    /// Its mirror.
    pub mirror: SystemMirror,
}

/// Names the writes that the partner lacks if its copy does not count. After a recovery, the log does not know since when.
fn missing_writes(mirror: &SystemMirror, owner: &Name) -> String {
    if mirror.is_forced {
        format!("any writes of {owner} after their last contact")
    } else {
        format!("all writes since {}", WallTime(mirror.since_ms))
    }
}

impl MirroredSystem {
    /// Returns the state as the node of the system sees it. `partner` is the last report of the other node.
    pub fn judge(&self, device: DeviceState, partner: Option<&CopyStatus>) -> (MirrorHealth, String) {
        let (Self { name, spec, mirror }, node) = (self, &self.spec.node);
        let other = spec.partner.as_ref().map_or("the other node", Name::as_str);
        let is_resync =
            device.partner().is_some_and(|disk| disk.min(device.disk) != DiskState::Diskless) && !device.is_in_sync();
        // Until the loss of the partner is recorded, the time is that of the last resync.
        let since = match mirror.phase {
            MirrorPhase::Both => String::new(),
            _ => format!(", since {}", WallTime(mirror.since_ms)),
        };
        let one_copy =
            |reason: String| (MirrorHealth::Degraded, format!("{name} has one copy, on {node}{since}: {reason}"));
        match device.trusted_disk(mirror) {
            _ if mirror.phase == MirrorPhase::New => {
                (MirrorHealth::Syncing, format!("creating the mirror with {other}"))
            }
            _ if is_resync => {
                let time = device
                    .seconds_left
                    .map(|left| if left < 120 { format!(", {left} s") } else { format!(", {} min", left / 60) });
                (MirrorHealth::Syncing, format!("{} left{}", device.out_of_sync, time.unwrap_or_default()))
            }
            DiskState::Diskless if device.is_primary && device.partner().is_some() => {
                (MirrorHealth::Degraded, format!("the disk of {node} has failed, and {name} uses the copy on {other}"))
            }
            DiskState::Consistent | DiskState::Outdated
                if mirror.phase != MirrorPhase::Sole && device.partner().is_none() =>
            {
                (
                    MirrorHealth::Blocked,
                    format!(
                        "the copy on {node} may lack the last writes; start {other}, or accept that: acpctl mirror promote {node}/{name}"
                    ),
                )
            }
            DiskState::Diskless => (MirrorHealth::Blocked, format!("the copy on {node} is not attached")),
            DiskState::Inconsistent => (
                MirrorHealth::Blocked,
                format!("the copy on {node} is incomplete; start {other}, or restore a backup: acpctl backup list"),
            ),
            _ if !spec.wants_mirror() => {
                (MirrorHealth::Syncing, format!("moving the disks to pool {}", mirror.local_pool))
            }
            _ if spec.partner.is_none() => {
                one_copy(format!("choose a new partner: acpctl system set {name} --partner NODE"))
            }
            _ if device.partner().is_none() && mirror.phase == MirrorPhase::Resync => one_copy(format!(
                "{node} cannot reach {other}; the firewalls must allow UDP port 4790, and TCP on the link acpw0"
            )),
            _ if !device.is_in_sync() => one_copy(format!("waiting for {other}")),
            _ if mirror.phase != MirrorPhase::Both || !device.is_primary => {
                (MirrorHealth::Syncing, "almost done".to_owned())
            }
            _ if device.out_of_sync.0 > 0 => (
                MirrorHealth::Degraded,
                format!(
                    "the copies differ in {}; to copy from {node}: acpctl mirror verify {name} --repair",
                    device.out_of_sync
                ),
            ),
            _ if !spec.floating => (MirrorHealth::Syncing, "moving the disks into the mirror".to_owned()),
            _ if partner.is_none_or(|partner| !partner.has_images) => {
                (MirrorHealth::Syncing, format!("copying images to {other}"))
            }
            _ => (MirrorHealth::Protected, String::new()),
        }
    }

    /// Combines the reports of the node of the system and of its partner. A node that is not online has none.
    pub fn summarize(&self, own: Option<&CopyStatus>, partner: Option<&CopyStatus>) -> MirrorSummary {
        let (Self { name, spec, mirror }, node) = (self, &self.spec.node);
        let other = spec.partner.as_ref().map_or("the other node", Name::as_str);
        let (mut state, detail) = match own {
            Some(own) if own.version < mirror.version => (MirrorHealth::Syncing, format!("waiting for {node}")),
            Some(own) if own.state == MirrorHealth::Protected && !spec.wants_mirror() => {
                (MirrorHealth::Syncing, format!("waiting for {node}"))
            }
            Some(own) if own.state == MirrorHealth::Protected && partner.is_none() => {
                (MirrorHealth::Degraded, format!("{other} does not answer"))
            }
            Some(own) => (own.state, own.detail.clone()),
            None if mirror.phase == MirrorPhase::Both => {
                (MirrorHealth::Degraded, format!("{node} does not answer; the copy on {other} counts"))
            }
            None if partner.is_some_and(|partner| partner.is_usable) => (
                MirrorHealth::Blocked,
                format!(
                    "the copy on {other} lacks {}; start {node}, or give them up: acpctl mirror promote {other}/{name}",
                    missing_writes(mirror, node)
                ),
            ),
            None => (
                MirrorHealth::Blocked,
                format!("only {node} has a complete copy; start it, or restore a backup: acpctl backup list"),
            ),
        };
        let mut parts = vec![detail];
        for (node, copy) in [(node.as_str(), own), (other, partner)] {
            let Some(copy) = copy else { continue };
            if !copy.problem.is_empty() {
                parts.push(format!("{node}: {}", copy.problem));
                state = if state == MirrorHealth::Blocked { state } else { MirrorHealth::Degraded };
            }
            parts.extend(copy.superseded.iter().map(|file| format!("{node} has kept its superseded copy in {file}")));
        }
        parts.retain(|part| !part.is_empty());
        MirrorSummary {
            system: name.clone(),
            node: node.clone(),
            partner: spec.partner.clone(),
            state,
            detail: parts.join("; "),
            out_of_sync_bytes: own.map(|own| own.out_of_sync_bytes).unwrap_or_default(),
            last_resync_bytes: own.map(|own| own.last_resync_bytes).unwrap_or_default(),
        }
    }
}
