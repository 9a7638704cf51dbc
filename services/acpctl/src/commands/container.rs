//! Commands that only containers have.

pub(super) mod copy;
pub(super) mod image;
pub(super) mod start;
pub(super) mod update;

use acp_base::Failure;
use acp_wire_model::{Object, system::SystemSpec};

pub(super) fn spec_of(system: &Object) -> Result<SystemSpec, Failure> {
    let name = &system.name;
    let spec: SystemSpec = system.spec_as().map_err(|error| Failure::internal(format!("system {name}: {error}")))?;
    match spec.is_container() {
        true => Ok(spec),
        false => Err(Failure::precondition(format!("system {name} is a virtual machine; this is only for containers"))),
    }
}
