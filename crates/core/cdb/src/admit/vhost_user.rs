//! Validation of vhost-user interfaces.
//!
//! **Invariant**: no spec promises a packet filter to such an interface, because its packets bypass the kernel.

use acp_base::Name;
use acp_wire_model::{
    Kind,
    network::NetworkSpec,
    system::{NicSpec, SystemSpec},
};

use crate::{refusal::Refusal, spec::Spec, state::State};

pub(super) fn admit_nic(nic: &NicSpec, network: &NetworkSpec) -> Result<(), Refusal> {
    let problem = match nic.is_vhost_user() {
        true if !network.is_on_switch() => "vhost-user needs a network with an uplink like ovs:br0",
        true if nic.firewall.is_some() || network.firewall.is_some() => "vhost-user cannot have a firewall",
        true if !nic.trusted => "with vhost-user, the guest can use any address; to accept that, add trusted=yes",
        _ => return Ok(()),
    };
    Err(Refusal::invalid(problem))
}

/// Checks that a changed network still suits its interfaces.
pub(super) fn admit_network(state: &State, name: &Name, network: &NetworkSpec) -> Result<(), Refusal> {
    for user in state.claims().users(Kind::Network, name).filter_map(|uid| state.get(uid)) {
        let Spec::System(system) = &user.spec else { continue };
        nics_in(system, name)
            .try_for_each(|nic| admit_nic(nic, network))
            .map_err(|refusal| refusal.at(state.describe(user.uid)))?;
    }
    Ok(())
}

fn nics_in<'a>(system: &'a SystemSpec, network: &'a Name) -> impl Iterator<Item = &'a NicSpec> {
    system.nics.0.values().filter(move |nic| nic.network.as_ref() == Some(network))
}
