//! Describes a node that joins as a witness.

use std::collections::BTreeSet;

use acp_base::Failure;
use acp_wire_api::hub::NewWitness;

/// File of the package `acp-witness`, beside the program.
const MARKER: &str = "witness";

/// Describes this host if it joins as a witness. Refuses to make a server of a host that lacks the programs for that.
pub(super) fn describe(is_witness: bool) -> Result<Option<NewWitness>, Failure> {
    if !is_witness {
        if std::env::current_exe().is_ok_and(|program| program.with_file_name(MARKER).exists()) {
            return Err(Failure::precondition(
                "this host has the package acp-witness, so it can only join a cluster with --witness; to make it a server: \
                 apt install acp acp-witness-",
            ));
        }
        return Ok(None);
    }
    let links = nix::ifaddrs::getifaddrs();
    let links = links.map_err(|error| Failure::unavailable(format!("cannot read the host's addresses: {error}")))?;
    let macs = links.filter_map(|link| link.address?.as_link_addr()?.addr());
    let macs: BTreeSet<String> = macs.map(|mac| mac.map(|byte| format!("{byte:02x}")).join(":")).collect();
    Ok(Some(NewWitness { macs: macs.into_iter().take(NewWitness::MACS_MAX).collect() }))
}
