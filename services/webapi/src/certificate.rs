//! Certificate for browsers: a configured one, or one that is created at the first start.

use std::{path::Path, sync::Arc};

use acp_io_daemon::Fatal;
use acp_io_pki::Fingerprint;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};

use crate::config::Config;

/// TLS configuration, and the data for `acpctl web`.
pub(crate) struct Certificate {
    pub(crate) server: Arc<ServerConfig>,
    /// SHA-256 of the certificate, in hexadecimal digits.
    pub(crate) fingerprint: String,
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
    let secret = PrivateKeyDer::from_pem_file(&key).map_err(|error| unusable(&key, &error))?;
    let server = ServerConfig::builder_with_protocol_versions(&[&rustls::version::TLS13])
        .with_no_client_auth()
        .with_single_cert(chain, secret);
    let mut server = server.map_err(|error| unusable(&certificate, &error))?;
    server.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Certificate { server: Arc::new(server), fingerprint })
}

/// Creates a self-signed certificate. Users compare its fingerprint once when they open the page.
fn make(certificate: &Path, key: &Path, node: &str) -> Result<(), Fatal> {
    let broken = |error: &dyn std::fmt::Display| Fatal::temporary(format!("cannot make a certificate: {error}"));
    let pair = KeyPair::generate().map_err(|error| broken(&error))?;
    let mut params =
        CertificateParams::new(vec![node.to_owned(), "localhost".to_owned()]).map_err(|error| broken(&error))?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("ACP node {node}"));
    let made = params.self_signed(&pair).map_err(|error| broken(&error))?;
    let write = |path: &Path, text: String| acp_io_state_file::replace(path, text.as_bytes(), 0o600);
    write(key, pair.serialize_pem()).and_then(|()| write(certificate, made.pem())).map_err(|error| broken(&error))
}
