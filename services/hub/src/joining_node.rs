//! Verifies the data that a node sends when it joins a cluster.

use acp_base::{Failure, from_hex};
use acp_core_membership::{Digest, NewNode, RootKey};
use acp_io_daemon::new_uid;
use acp_io_pki::{Fingerprint, Request};
use acp_wire_api::hub::{NewWitness, Newcomer};

use crate::error::pki_failure;

/// A node that has proved that it owns its key.
#[derive(Clone, Debug)]
pub(crate) struct VerifiedNewcomer {
    /// Data for the membership.
    pub(crate) node: NewNode,
    /// Certificate request.
    pub(crate) request: Request,
}

impl VerifiedNewcomer {
    /// Reads and verifies the data of a node.
    pub(crate) fn read(joining_node: Newcomer) -> Result<Self, Failure> {
        let request = signing_request(&joining_node.signing_request)?;
        let address = joining_node.address.parse();
        let address = address.map_err(|_no_address| {
            Failure::invalid(format!("node.address: {:?} does not have the form IP:PORT", shown(&joining_node.address)))
        })?;
        let root_key = joining_node.root_key_hash.as_deref().map(root_key).transpose()?;
        let key = digest(request.key())?;
        let Newcomer { uid, name, systems, witness, .. } = joining_node;
        let mut macs = witness.iter().flat_map(|witness| witness.macs.iter().enumerate());
        if macs.any(|(index, mac)| index >= NewWitness::MACS_MAX || mac.len() != "52:54:00:00:00:00".len()) {
            return Err(Failure::invalid(format!(
                "node.witness.macs: give at most {} MAC addresses",
                NewWitness::MACS_MAX
            )));
        }
        Ok(Self { node: NewNode { uid, name, address, key, root_key, systems, witness }, request })
    }
}

fn root_key(text: &str) -> Result<RootKey, Failure> {
    let digest = text.parse().map_err(|error| Failure::invalid(format!("node.root_key_hash: {error}")))?;
    Ok(RootKey { uid: new_uid(), digest })
}

/// Reads a certificate request and verifies its signature.
pub(crate) fn signing_request(text: &str) -> Result<Request, Failure> {
    let der = from_hex(text).ok_or_else(|| Failure::invalid("signing_request: the text is not hexadecimal"))?;
    Request::read(der).map_err(|error| pki_failure(&error))
}

/// Converts a fingerprint to the type of the membership.
pub(crate) fn digest(fingerprint: Fingerprint) -> Result<Digest, Failure> {
    fingerprint.to_string().parse().map_err(|error| Failure::internal(format!("a fingerprint: {error}")))
}

/// Shortens a received text for an error message.
fn shown(text: &str) -> String {
    /// Longer than any address.
    const CHARS_MAX: usize = 64;
    text.chars().take(CHARS_MAX).collect()
}
