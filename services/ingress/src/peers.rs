//! The other nodes, which forward requests to their own systems: their addresses, certificates and reports.
//!
//! Each node has its own key and publishes its certificate in a slot, whose sender is verified. So only nodes can send
//! requests on behalf of other clients, and nobody can read these requests on the way.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use acp_base::{Failure, Name, Uid};
use acp_io_rpc::{Client, Reporter};
use acp_io_state_file::{publish, replace};
use acp_wire_api::{
    Empty,
    agent::{ListMembers, WatchNode},
    cluster::ListRequest,
};
use acp_wire_model::{Kind, Object, Slot, ingress::IngressStatus, object::Facet};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use serde_json::json;

/// Port on which a node accepts requests for its systems from other nodes.
pub(crate) const PORT: u16 = 4792;

/// Host name in each node's certificate.
pub(crate) const NAME: &str = "ingress";

/// Time limit for answers of other services.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// Maximum age of a node's report, which is repeated every 5 s.
const AGE_MAX_MS: u64 = 20_000;

/// Maximum size of another node's certificate, in bytes.
const CERTIFICATE_BYTES_MAX: usize = 4096;

/// Data about the other nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Peers {
    /// Whether the roles of this node allow it to accept requests from outside.
    pub(crate) takes_requests: bool,
    /// Addresses of the other nodes.
    pub(crate) addresses: BTreeMap<Name, IpAddr>,
    /// Recent reports of the nodes about each ingress.
    pub(crate) said: BTreeMap<Uid, BTreeMap<Name, IngressStatus>>,
}

/// Collects the data about the other nodes, and publishes this node's certificate.
#[derive(Debug)]
pub(crate) struct PeerDiscovery {
    client: Client,
    reporter: Reporter,
    directory: PathBuf,
    pub(crate) peers: Peers,
    /// This node and its certificate, once it is published.
    told: Option<(Uid, String)>,
}

impl PeerDiscovery {
    pub(crate) fn new(client: Client, reporter: Reporter, directory: PathBuf) -> Self {
        // The roles are unknown until the agent has answered.
        let peers = Peers { takes_requests: true, ..Peers::default() };
        Self { client, reporter, directory, peers, told: None }
    }

    /// Publishes this node's certificate again: a service without recent reports counts as hanging. Returns whether the
    /// certificate is known.
    pub(crate) fn confirm(&self) -> bool {
        if let Some((node, certificate)) = &self.told {
            let stats = json!({ "ingress_certificate": certificate });
            self.reporter.put(Kind::Node, *node, None, Facet::Stats, &stats);
        }
        self.told.is_some()
    }

    /// Updates the data. If a service does not answer, the previous data remains.
    pub(crate) async fn refresh(&mut self, node: &Name) -> Result<(), String> {
        let own = certificate(&self.directory)
            .map_err(|error| format!("cannot create the key for requests from other nodes: {error}"))?;
        match self.ask(node, &own).await {
            Ok(certificates) => publish(&self.directory.join("peers.pem"), certificates.as_bytes()).map(drop),
            Err(failure) => {
                tracing::debug!(%failure, "cannot update the data about other nodes; using the previous data");
                Ok(())
            }
        }
        .map_err(|error| format!("cannot write the certificates of the other nodes: {error}"))
    }

    /// Updates the data and returns the certificates of all nodes.
    async fn ask(&mut self, node: &Name, own: &str) -> Result<String, Failure> {
        let agent = self.client.service("agent").deadline(ANSWER_TIME_MAX);
        if let Some(told) = agent.stream::<WatchNode>(Empty {}).await?.next().await {
            let told = told?;
            self.peers.takes_requests = told.disabled_units.iter().all(|unit| unit.as_str() != "ingress");
            self.told = Some((told.node, own.to_owned()));
            self.confirm();
        }
        let members = agent.call::<ListMembers>(Empty {}).await?.nodes.into_iter();
        let others = members.filter(|member| member.name != *node);
        self.peers.addresses =
            others.filter_map(|member| Some((member.name, member.address.parse::<SocketAddr>().ok()?.ip()))).collect();
        let mut certificates = BTreeSet::from([own.to_owned()]);
        for other in self.list(Kind::Node).await? {
            let slots = other.slots.iter().filter(|slot| reporter(slot).is_some_and(|name| name != *node));
            let told = slots.filter_map(|slot| slot.data["ingress_certificate"].as_str());
            certificates.extend(told.filter(|text| is_certificate(text)).map(str::to_owned));
        }
        let said = |object: Object| {
            let fresh = object.slots.iter().filter(|slot| slot.facet == Facet::Status && slot.age_ms <= AGE_MAX_MS);
            let read = |slot: &Slot| Some((reporter(slot)?, serde_json::from_value(slot.data.clone()).ok()?));
            (object.uid, fresh.filter_map(read).filter(|(name, _)| name != node).collect())
        };
        self.peers.said = self.list(Kind::Ingress).await?.into_iter().map(said).collect();
        Ok(certificates.into_iter().collect())
    }

    async fn list(&self, kind: Kind) -> Result<Vec<Object>, Failure> {
        let request = ListRequest { kind: Some(kind), selectors: Vec::new(), min_index: None, local: Some(false) };
        self.client.service("cluster").deadline(ANSWER_TIME_MAX).list(request).await
    }
}

/// Returns the node whose ingress service has written this slot.
fn reporter(slot: &Slot) -> Option<Name> {
    slot.reporter.strip_prefix("ingress@")?.parse().ok()
}

/// Returns whether a text is exactly one valid certificate. nginx would reject all certificates if it could not read
/// one of them.
fn is_certificate(text: &str) -> bool {
    let is_one = text.len() <= CERTIFICATE_BYTES_MAX && text.matches("-----BEGIN").count() == 1 && text.ends_with('\n');
    let read = || CertificateDer::from_pem_slice(text.as_bytes()).ok();
    is_one && read().is_some_and(|certificate| RootCertStore::empty().add(certificate).is_ok())
}

/// Returns this node's certificate. Creates it with its key if it does not exist.
fn certificate(directory: &Path) -> io::Result<String> {
    let (certificate, key) = (directory.join("peer.pem"), directory.join("peer.key"));
    if let (Ok(text), true) = (fs::read_to_string(&certificate), key.exists())
        && is_certificate(&text)
    {
        return Ok(text);
    }
    let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)?;
    let mut params = CertificateParams::new(vec![NAME.to_owned()]).map_err(io::Error::other)?;
    // Certificates are searched by their subject names, so these have to be different.
    let name: String = pair.public_key_raw().iter().rev().take(16).map(|byte| format!("{byte:02x}")).collect();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let made = params.self_signed(&pair).map_err(io::Error::other)?.pem();
    // nginx has the group of this service.
    replace(&key, pair.serialize_pem().as_bytes(), 0o640)?;
    replace(&certificate, made.as_bytes(), 0o644)?;
    Ok(made)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn node_certificate_is_reused_and_invalid_certificates_are_rejected() {
        let directory = tempfile::tempdir().expect("a directory");
        let made = certificate(directory.path()).expect("it is made");
        assert!(is_certificate(&made), "{made}");
        assert_eq!(certificate(directory.path()).expect("it is there"), made);
        let mode = fs::metadata(directory.path().join("peer.key")).expect("there is a key").permissions().mode();
        assert_eq!(mode & 0o777, 0o640);
        for nonsense in [String::new(), made.repeat(2), made.replace("MII", "AAA"), "-----BEGIN X\n".to_owned()] {
            assert!(!is_certificate(&nonsense), "{nonsense}");
        }
    }
}
