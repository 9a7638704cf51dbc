//! Names of units, and names for messages. The specs of systems refer to pools, networks and images by their IDs.

use acp_base::{Failure, Name, Uid};
use acp_io_rpc::Client;
use acp_wire_api::cluster::{Get, GetRequest};
use acp_wire_model::{Kind, system::SystemSpec};

/// Returns the current name of an object, or its ID if the name cannot be found out.
pub(crate) async fn name_of(client: &Client, kind: Kind, id: &Name) -> String {
    let request = GetRequest { local: Some(true), ..GetRequest::named(kind, id) };
    let found = client.service("cluster").call::<Get>(request).await;
    found.map_or_else(|_unknown| id.to_string(), |reply| reply.object.name)
}

/// Unit template of a system's QEMU.
pub(crate) const QEMU: &str = "qemu";

/// Unit template of a container, including the process that answers QMP in place of QEMU.
pub(crate) const CONTAINER: &str = "container";

/// Unit template of a system's machine monitor.
pub(crate) const VMM: &str = "vmm";

/// Returns the template of the unit that runs a system.
pub(crate) fn machine_template(spec: &SystemSpec) -> &'static str {
    if spec.is_container() { CONTAINER } else { QEMU }
}

/// Returns the name of a system's unit.
pub(crate) fn unit_name(template: &str, uid: Uid) -> String {
    format!("{template}@{}", uid.simple())
}

/// Unit template of a system's TPM.
pub(crate) const TPM: &str = "tpm";

/// Failure for a part of a spec without the fields that the cluster fills in.
pub(crate) fn incomplete(part: &Name) -> Failure {
    Failure::internal(format!("the part {part} of the spec is missing"))
}
