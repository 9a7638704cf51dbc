//! Validation of system containers and builders.

use acp_wire_model::system::{ContainerSpec, SystemSpec};

use super::system::check_keys;
use crate::refusal::Refusal;

pub(super) fn admit(old: Option<&SystemSpec>, spec: &SystemSpec) -> Result<(), Refusal> {
    let own = &spec.container;
    let kind = |own: &ContainerSpec| (own.system_container, own.builder);
    if old.is_some_and(|old| kind(&old.container) != kind(own)) {
        return Err(Refusal::precondition(
            "system_container, builder: these fields cannot change; create another container",
        ));
    } else if own.builder {
        let plain = ContainerSpec {
            builder: true,
            burst_cpus: own.burst_cpus,
            burst_memory: own.burst_memory,
            ..ContainerSpec::default()
        };
        if *own != plain || !spec.shares.is_empty() || !spec.devices.is_empty() {
            return Err(Refusal::invalid(
                "builder: a builder has no program, shares or devices; use acpctl image build NAME DIRECTORY",
            ));
        }
    }
    if !own.system_container {
        return match own.root_keys.is_empty() {
            true => Ok(()),
            false => {
                Err(Refusal::invalid("root_keys: only a system container has an SSH server; use acpctl shell NAME"))
            }
        };
    }
    if old.is_some_and(|old| old.image() != spec.image()) {
        return Err(Refusal::precondition(
            "image: a system container keeps its image, because a new one would replace all its files; update it with its own \
             package manager",
        ));
    } else if own.read_only || own.init == Some(true) {
        return Err(Refusal::invalid(
            "system_container: it has its own init, and writes to its root directory; omit read_only and init",
        ));
    }
    check_keys("root_keys", &own.root_keys)
}
