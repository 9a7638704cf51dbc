//! Conflicts of a system that returns after an absence: from the recycle bin, or from an archive.

use acp_base::{Name, Uid};
use acp_wire_model::{
    Kind,
    resource::Claim,
    system::{NicSpec, SystemSpec},
};

use super::{describe_claim, nics};
use crate::State;

/// Removes everything from a spec that is gone, or that another object holds by now. Returns each conflict as a clause.
/// A missing firewall stays in the spec, because the system must not run without it.
pub(crate) fn resolve(state: &State, (system, name): (Uid, &Name), spec: &mut SystemSpec) -> Vec<String> {
    let project = state.project_of(name.as_str());
    let mut conflicts = Vec::new();
    let is_gone = |kind: Kind, name: &Name| is_gone(state, project, &spec.node, kind, name);
    let taken = |claim: Claim| {
        let holder = state.claims().holder(&claim).filter(|holder| *holder != system)?;
        let text = format!("{} belongs to {}", describe_claim(&claim, &spec.node), state.describe(holder));
        Some(state.without_foreign_names(Kind::System, name, crate::Refusal::invalid(text)).message)
    };
    let mut keeps = |conflict: Option<String>| conflict.map(|conflict| conflicts.push(conflict)).is_none();
    if !keeps(taken(Claim::Identity(spec.identity(system)))) {
        // It continues as a copy. Every node must compute the same identity.
        spec.identity = Some(Uid::from_u128(spec.identity(system).as_u128() ^ u128::from(state.index())));
    }
    spec.nics.0.retain(|name, nic| {
        let network = state.resolve(project, Kind::Network, nic.network.get_or_insert_with(|| name.clone()));
        if !keeps(is_gone(Kind::Network, &network).then(|| format!("network {network} is gone"))) {
            let default = state.resolve(project, Kind::Network, &super::defaults::default_name());
            if is_gone(Kind::Network, &default) {
                return false;
            }
            (nic.network, nic.address, nic.address6) = (Some(default), None, None);
        }
        nic.mac = nic.mac.take().filter(|mac| keeps(taken(Claim::Mac(mac.clone()))));
        let claim = |text: &String| Some(Claim::Address(network.clone(), text.parse().ok()?));
        let fits = |mut one: NicSpec| nics::check(state, &mut one).is_ok();
        let bare = NicSpec { mac: None, address: None, address6: None, ..nic.clone() };
        let conflict = |text: &String, fits: bool| match fits {
            true => claim(text).and_then(taken),
            false => Some(format!("the address {text} does not fit network {network}")),
        };
        nic.address = nic
            .address
            .take()
            .filter(|text| keeps(conflict(text, fits(NicSpec { address: Some(text.clone()), ..bare.clone() }))));
        nic.address6 = nic
            .address6
            .take()
            .filter(|text| keeps(conflict(text, fits(NicSpec { address6: Some(text.clone()), ..bare.clone() }))));
        nic.forwards.0.retain(|_name, forward| keeps(forward.claims().find_map(taken)));
        true
    });
    spec.disks.0.retain(|_name, disk| {
        let Some((pool, volume)) = disk.place().filter(|_| !disk.is_own()) else { return true };
        let is_deleted = state.check_volume_present(pool, volume, Some(&spec.node)).is_err();
        let deleted = is_deleted.then(|| format!("volume {pool}/{volume} is in the recycle bin"));
        keeps(deleted.or_else(|| taken(Claim::Volume(pool.clone(), volume.clone()))))
    });
    spec.shares.0.retain(|name, _share| keeps(is_gone(Kind::Share, name).then(|| format!("share {name} is gone"))));
    spec.devices.0.retain(|name, device| {
        let mapping = device.mapping.as_ref().unwrap_or(name);
        let is_gone = !state.may_use(project, Kind::Mapping, mapping.as_str())
            || state.find(Kind::Mapping, mapping.as_str()).is_none();
        keeps(is_gone.then(|| format!("mapping {mapping} is gone")))
    });
    conflicts
}

fn is_gone(state: &State, project: &str, node: &Name, kind: Kind, name: &Name) -> bool {
    !state.may_use(project, kind, name.as_str())
        || state.find(kind, name.as_str()).is_none_or(|found| !found.nodes.is_on(node))
}

impl State {
    /// Removes the conflicts from the spec of a new system, and returns them as clauses.
    ///
    /// # Errors
    /// If the spec cannot be read, or if a network is missing: another one would not have its isolation and its firewall.
    pub fn resolve_conflicts(&self, name: &Name, asked: &mut serde_json::Value) -> Result<Vec<String>, crate::Refusal> {
        let crate::Spec::System(mut spec) = crate::Spec::read(Kind::System, asked)? else { return Ok(Vec::new()) };
        let project = self.project_of(name.as_str());
        acp_wire_model::resource::Resource::names(&mut spec, &mut |kind, name| {
            *name = self.resolve(project, kind, name)
        });
        spec.node = self.resolve(project, Kind::Node, &spec.node);
        for (nic, network) in spec.nics.0.iter().map(|(name, nic)| (name, nic.network.as_ref().unwrap_or(name))) {
            let network = self.resolve(project, Kind::Network, network);
            if is_gone(self, project, &spec.node, Kind::Network, &network) {
                return Err(crate::Refusal::precondition(format!(
                    "nic {nic}: network {network} does not exist on its node; create it, or choose another one: --network \
                     {network}=OTHER"
                )));
            }
        }
        let conflicts = resolve(self, (Uid::from_u128(0), name), &mut spec);
        let resolved = serde_json::json!(spec);
        if let Some(identity) = resolved.get("identity") {
            asked["identity"] = identity.clone();
        }
        for part in ["nics", "disks", "shares", "devices"] {
            asked[part] = resolved.get(part).cloned().unwrap_or_else(|| serde_json::json!({}));
        }
        Ok(conflicts)
    }
}
