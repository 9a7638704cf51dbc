//! Validation of ingresses.

use acp_wire_model::{certificate::IssuerSpec, ingress::IngressSpec, provider::is_secure_url};

use super::{certificates, text};
use crate::{
    limits::{INGRESS_SYSTEMS_MAX, TEXT_BYTES_MAX},
    refusal::Refusal,
};

/// Checks that paths need no quoting in the configuration of nginx, and that the list of systems is neither empty nor
/// has duplicates.
pub(super) fn admit(spec: IngressSpec) -> Result<IngressSpec, Refusal> {
    path("path", &spec.path)?;
    if !spec.uses_acme() {
        spec.tls.as_deref().map_or(Ok(()), |directory| path("tls", directory))?;
        if spec.issuer.is_some() {
            return Err(Refusal::invalid("issuer: only an ingress with --tls acme has an issuer"));
        }
    }
    let count = spec.systems.len();
    if !(1..=INGRESS_SYSTEMS_MAX).contains(&count) {
        return Err(Refusal::invalid(format!(
            "systems has {count} entries; an ingress must have 1 to {INGRESS_SYSTEMS_MAX}"
        )));
    }
    match spec.systems.iter().enumerate().find(|(place, system)| spec.systems[..*place].contains(system)) {
        Some((_, twice)) => Err(Refusal::invalid(format!("systems: {twice} is listed twice"))),
        None => Ok(spec),
    }
}

pub(super) fn admit_issuer(spec: &IssuerSpec) -> Result<(), Refusal> {
    text("url", &spec.url)?;
    if !spec.url.starts_with("https://") || !is_secure_url(&spec.url) {
        return Err(Refusal::invalid("url: give the ACME directory, like https://ca.example.org/acme/directory"));
    }
    certificates("ca", spec.ca.as_deref())
}

fn path(field: &str, path: &str) -> Result<(), Refusal> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._~-".contains(&byte);
    if path.starts_with('/') && path.bytes().all(is_plain) && path.len() <= TEXT_BYTES_MAX {
        return Ok(());
    }
    let most = format!("at most {TEXT_BYTES_MAX} letters, digits and characters of / . _ ~ -");
    Err(Refusal::invalid(format!("{field}: {path:?} is not a valid path: it must begin with / and have {most}")))
}
