//! Settings that need the scope admin: all fields that their kind has not opened, and values that change where the traffic of a node
//! goes, or lift the isolation of a guest.
//!
//! This check is only for proposals, because an entry does not contain the scope of its author.

use std::collections::BTreeSet;

use acp_base::Code;
use acp_wire_model::{entry::Action, forward::Forward, network::NetworkSpec, prefix::Prefix, system::SystemSpec};
use serde_json::Value;

use super::{State, quotas::has_unlimited_files};
use crate::{refusal::Refusal, spec::Spec};

/// Ports below this one belong to the services of a host, such as SSH, DNS and the ingress.
const UNPRIVILEGED_FROM: u16 = 1_024;

/// Higher ports of a node's services: NFS, overlays, the ingress between nodes, the agent, the API, the web interface.
pub(crate) const NODE_PORTS: [u16; 7] = [2_049, 4_789, 4_790, 4_792, 9_932, 9_933, 9_943];

/// Limits for callers with the scope write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriterLimits {
    /// Address ranges for their networks. A node sends all traffic for the subnet of a network to its guests, and cannot
    /// know which addresses exist behind its default route.
    pub subnets: Vec<Prefix>,
}

impl State {
    /// Returns the limits for an object: those of its project, or else `usual`.
    pub fn writer_limits(&self, name: &acp_base::Name, usual: &WriterLimits) -> WriterLimits {
        self.project(self.project_of(name.as_str())).map_or_else(
            || usual.clone(),
            |project| WriterLimits { subnets: project.subnets.iter().filter_map(|text| text.parse().ok()).collect() },
        )
    }

    /// Rejects an action that needs the scope admin.
    ///
    /// # Errors
    /// `PermissionDenied` with the field and a remedy, or the reason why this state refuses the action.
    pub fn check_writer_network(&self, action: &Action, limits: &WriterLimits) -> Result<(), Refusal> {
        match action {
            Action::Create { kind, name, uid, spec } => {
                let after = self.created(*kind, name, *uid, spec.clone())?.spec;
                self.writer_limits(name, limits).check(None, Some(&after))
            }
            Action::Update { kind, uid, patch, if_version, .. } => {
                let (before, super::Record { spec: after, .. }) =
                    self.updated(*kind, *uid, patch, None, *if_version)?;
                self.writer_limits(&before.name, limits).check(Some(&before.spec), Some(&after))
            }
            Action::Rename { kind, uid, .. }
            | Action::Delete { kind, uid }
            | Action::Deletion { kind, uid, volume: None, .. } => {
                limits.check(Some(&self.living(*kind, *uid)?.spec), None)
            }
            _ => Ok(()),
        }
    }
}

impl WriterLimits {
    /// Rejects a change of a spec that needs the scope admin. `None` means that the object does not exist.
    ///
    /// # Errors
    /// `PermissionDenied` with the field and a remedy.
    pub fn check(&self, before: Option<&Spec>, after: Option<&Spec>) -> Result<(), Refusal> {
        if before == after {
            return Ok(());
        }
        self.check_values(before, after)?;
        let closed =
            before.into_iter().chain(after).filter(|spec| !spec.kind().open_fields().is_empty()).find_map(closed_field);
        closed.map_or(Ok(()), |field| {
            Err(denied(format!(
                "{field}: this needs the scope admin, also for each later change of the object; ask an admin"
            )))
        })
    }

    fn check_values(&self, before: Option<&Spec>, after: Option<&Spec>) -> Result<(), Refusal> {
        match (before, after) {
            (Some(Spec::Network(old)), Some(Spec::Network(new))) => self.check_network(Some(old), new),
            (None, Some(Spec::Network(new))) => self.check_network(None, new),
            (Some(Spec::Network(old)), None) => check_private(old),
            (Some(Spec::System(old)), Some(Spec::System(new))) => check_system(Some(old), new),
            (None, Some(Spec::System(new))) => check_system(None, new),
            (old, Some(Spec::Stack(new))) if new.restores_source => match old {
                Some(Spec::Stack(old)) if old.restores_source && old.source == new.source => Ok(()),
                _ => Err(denied(
                    "restores_source: this needs the scope admin, because a recovery writes the files to a node; leave it out".to_owned(),
                )),
            },
            _ => Ok(()),
        }
    }

    fn check_network(&self, old: Option<&NetworkSpec>, new: &NetworkSpec) -> Result<(), Refusal> {
        old.into_iter().chain([new]).try_for_each(check_private)?;
        // On another node, the same subnet may be that of a server.
        let old = old.filter(|old| old.nodes == new.nodes);
        for (field, before, after) in [
            ("address", old.map(|old| &old.address), &new.address),
            ("address6", old.map(|old| &old.address6), &new.address6),
        ] {
            let Some(text) = after.as_ref().filter(|_text| before != Some(after)) else { continue };
            if !text.parse().is_ok_and(|subnet| self.contains(subnet)) {
                let ranges: Vec<String> = self.subnets.iter().map(ToString::to_string).collect();
                let remedy = match ranges.as_slice() {
                    [] => String::new(),
                    ranges => format!("choose a subnet of {}, or ", ranges.join(" or ")),
                };
                return Err(denied(format!(
                    "{field}: {text} needs the scope admin, because the nodes would no longer reach other hosts in \
                     this subnet; {remedy}ask an admin"
                )));
            }
        }
        Ok(())
    }

    fn contains(&self, subnet: Prefix) -> bool {
        self.subnets.iter().any(|range| range.contains(subnet.address()) && range.length() <= subnet.length())
    }
}

/// Returns a field of a spec that is set, and that its kind has not opened.
pub(super) fn closed_field(spec: &Spec) -> Option<String> {
    fn find(value: &Value, open: &[Vec<&str>], depth: usize) -> Option<String> {
        value.as_object()?.iter().find_map(|(name, value)| {
            let below: Vec<_> =
                open.iter().filter(|path| [name.as_str(), "*"].contains(&path[depth])).cloned().collect();
            match (below.iter().map(Vec::len).min(), value) {
                (_, Value::Null | Value::Bool(false)) => None,
                (None, _) => Some(name.clone()),
                (Some(length), _) if length == depth + 1 => None,
                (Some(_), _) => find(value, &below, depth + 1).map(|field| format!("{name}.{field}")),
            }
        })
    }
    let open: Vec<Vec<&str>> =
        spec.kind().open_fields().split_whitespace().map(|path| path.split('.').collect()).collect();
    let special = match spec {
        Spec::System(system) => {
            let direct = system.nics.0.iter().find(|(_name, nic)| nic.is_vhost_user());
            direct.map(|(name, _nic)| format!("nics.{name}.model")).or_else(|| grant_of(system))
        }
        _ => None,
    };
    special.or_else(|| find(&spec.to_value(), &open, 0))
}

fn check_private(network: &NetworkSpec) -> Result<(), Refusal> {
    let field = match (&network.uplink, &network.trunk) {
        (None, None) => return Ok(()),
        (Some(_), _) => "uplink",
        (None, Some(_)) => "trunk",
    };
    Err(denied(format!(
        "{field}: creating, changing or deleting a physical network needs the scope admin, because it uses the network \
         cards of the nodes; ask an admin"
    )))
}

/// Returns a field that gives a container more than Docker's defaults. Whoever chooses its program could use that.
fn grant_of(spec: &SystemSpec) -> Option<String> {
    let own = &spec.container;
    let capability = own.cap_add.iter().find(|name| !acp_wire_model::container::CAPABILITIES.contains(&name.as_str()));
    let device = spec.devices.0.keys().next().filter(|_| spec.is_container());
    (capability.map(|name| format!("cap_add: {name}")))
        .or_else(|| device.map(|name| format!("devices: {name}")))
        .or_else(|| own.system_container.then(|| "system_container: this".to_owned()))
}

fn check_system(old: Option<&SystemSpec>, new: &SystemSpec) -> Result<(), Refusal> {
    if let Some(grant) = old.into_iter().chain([new]).find_map(grant_of) {
        return Err(denied(format!(
            "{grant} needs the scope admin, also for each later change of the container, because it exposes more of the node's \
             kernel; ask an admin"
        )));
    }
    if has_unlimited_files(new) && !old.is_some_and(has_unlimited_files) {
        return Err(denied(
            "disks: a container without a disk at / needs the scope admin, because it could fill the disk of its node; add a \
             disk with the mount point / and a size, or make the container read-only"
                .to_owned(),
        ));
    }
    let old_nics = || old.into_iter().flat_map(|old| &old.nics.0);
    if let Some((name, _nic)) = old_nics().chain(&new.nics.0).find(|(_name, nic)| nic.management) {
        return Err(denied(format!(
            "nics.{name}: management: creating or changing such a system needs the scope admin, because its guest \
             reaches all ports of the nodes and of their storage; ask an admin"
        )));
    }
    let forwarded: BTreeSet<&Forward> = old_nics().flat_map(|(_name, nic)| nic.forwards.0.values()).collect();
    for (name, nic) in &new.nics.0 {
        let was_trusted = old_nics().any(|(known, old)| known == name && old.trusted && old.network == nic.network);
        if nic.trusted && !was_trusted {
            return Err(denied(format!(
                "nics.{name}: trusted: this needs the scope admin, because the guest could use the addresses of other \
                 guests and of the nodes; ask an admin"
            )));
        }
        let is_reserved = |port: u16| port < UNPRIVILEGED_FROM || NODE_PORTS.contains(&port);
        let mut added = nic.forwards.0.values().filter(|forward| !forwarded.contains(forward));
        if let Some(port) =
            added.find_map(|forward| forward.ports().find(|port| forward.port > 0 && is_reserved(*port)))
        {
            return Err(denied(format!(
                "nics.{name}: forwarding port {port} needs the scope admin, because it is reserved for the services of the \
                 nodes; choose another port from {UNPRIVILEGED_FROM} up, use an ingress, or ask an admin"
            )));
        }
    }
    Ok(())
}

fn denied(message: String) -> Refusal {
    Refusal::new(Code::PermissionDenied, message)
}
