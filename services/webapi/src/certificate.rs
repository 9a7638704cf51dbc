//! Certificate for browsers: a configured one, or one that is created at the first start.

use std::{collections::BTreeSet, net::IpAddr, path::Path, sync::Arc};

use acp_io_daemon::Fatal;
use acp_io_pki::Fingerprint;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use x509_parser::extensions::GeneralName;

use crate::config::Config;

/// TLS configuration, and the data for `acpctl web`.
pub(crate) struct Certificate {
    pub(crate) server: Arc<ServerConfig>,
    /// SHA-256 of the certificate, in hexadecimal digits.
    pub(crate) fingerprint: String,
    /// The certificates in PEM format. The configured file may also contain the private key, so this is not its text.
    pub(crate) chain: String,
    /// Host names and IP addresses of the certificate.
    pub(crate) names: Vec<String>,
}

/// Returns the configured certificate, otherwise the one stored in `state`, otherwise a new one for this node.
pub(crate) fn open(config: &Config, state: &Path, node: &str) -> Result<Certificate, Fatal> {
    let (certificate, key) = match (&config.certificate, &config.key) {
        (Some(certificate), Some(key)) => (certificate.clone(), key.clone()),
        _own => {
            let files = (state.join("certificate.pem"), state.join("key.pem"));
            if !files.0.exists() || !files.1.exists() {
                make(&files.0, &files.1, node)?;
            }
            files
        }
    };
    let unusable = |path: &Path, error: &dyn std::fmt::Display| Fatal::config(format!("{}: {error}", path.display()));
    let chain: Result<Vec<CertificateDer<'static>>, _> =
        CertificateDer::pem_file_iter(&certificate).and_then(Iterator::collect);
    let chain = chain.map_err(|error| unusable(&certificate, &error))?;
    let first = chain.first().ok_or_else(|| unusable(&certificate, &"it holds no certificate"))?;
    let fingerprint = Fingerprint::of(first).to_string();
    let (names, text) = (names(first), chain.iter().map(|one| pem(one)).collect());
    let secret = PrivateKeyDer::from_pem_file(&key).map_err(|error| unusable(&key, &error))?;
    let server = ServerConfig::builder_with_protocol_versions(&[&rustls::version::TLS13])
        .with_no_client_auth()
        .with_single_cert(chain, secret);
    let mut server = server.map_err(|error| unusable(&certificate, &error))?;
    server.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Certificate { server: Arc::new(server), fingerprint, chain: text, names })
}

fn pem(certificate: &[u8]) -> String {
    let lines: String = certificate.chunks(48).map(|bytes| STANDARD.encode(bytes) + "\n").collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")
}

fn names(certificate: &[u8]) -> Vec<String> {
    let Ok((_rest, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return Vec::new() };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return Vec::new() };
    let text = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(host) => Some(host.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            address.or_else(|_longer| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok().map(|ip| ip.to_string())
        }
        _ => None,
    };
    names.value.general_names.iter().filter_map(text).collect()
}

/// Returns the addresses of this host, without link-local ones.
fn addresses() -> BTreeSet<IpAddr> {
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|interface| interface.address);
    all.filter_map(|address| {
        let ipv6 = address.as_sockaddr_in6().map(|ipv6| ipv6.ip()).filter(|ip| !ip.is_unicast_link_local());
        address.as_sockaddr_in().map(|ipv4| IpAddr::V4(ipv4.ip())).or(ipv6.map(IpAddr::V6))
    })
    .collect()
}

/// Creates a self-signed certificate for the name and the present addresses of the node. Users compare its fingerprint once,
/// and clients store it, so the certificate stays when an address changes.
fn make(certificate: &Path, key: &Path, node: &str) -> Result<(), Fatal> {
    let broken = |error: &dyn std::fmt::Display| Fatal::temporary(format!("cannot make a certificate: {error}"));
    let pair = KeyPair::generate().map_err(|error| broken(&error))?;
    let mut names = vec![node.to_owned(), "localhost".to_owned()];
    names.extend(addresses().iter().map(IpAddr::to_string));
    let mut params = CertificateParams::new(names).map_err(|error| broken(&error))?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("ACP node {node}"));
    let made = params.self_signed(&pair).map_err(|error| broken(&error))?;
    let write = |path: &Path, text: String| acp_io_state_file::replace(path, text.as_bytes(), 0o600);
    write(key, pair.serialize_pem()).and_then(|()| write(certificate, made.pem())).map_err(|error| broken(&error))
}
