//! Certificate for browsers: a configured one, an uploaded one, or one that is created at the first start.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use acp_base::Failure;
use acp_io_daemon::{Call, Fatal, PreparedCall};
use acp_io_pki::Fingerprint;
use acp_wire_api::{
    plan::Plan,
    webapi::{Endpoint, SetCertificate},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use x509_parser::extensions::GeneralName;

use crate::{app::App, config::Config};

/// TLS configuration, and the data for `acpctl web`.
#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    pub(crate) server: Arc<ServerConfig>,
    /// SHA-256 of the certificate, in hexadecimal digits.
    pub(crate) fingerprint: String,
    /// The certificates in PEM format. The configured file may also contain the private key, so this is not its text.
    pub(crate) chain: String,
    /// Host names and IP addresses of the certificate.
    pub(crate) names: Vec<String>,
}

/// File in the state directory with the uploaded certificate and its key.
const UPLOADED: &str = "uploaded.pem";

/// Returns the configured certificate, otherwise the uploaded one, otherwise the self-signed one of this node.
pub(crate) fn open(config: &Config, state: &Path, node: &str) -> Result<Certificate, Fatal> {
    match (&config.certificate, &config.key, state.join(UPLOADED)) {
        (Some(certificate), Some(key), _) => read(certificate, key),
        (_, _, uploaded) if uploaded.exists() => read(&uploaded, &uploaded),
        _own => self_signed(state, node),
    }
}

fn self_signed(state: &Path, node: &str) -> Result<Certificate, Fatal> {
    let (certificate, key) = (state.join("certificate.pem"), state.join("key.pem"));
    if !certificate.exists() || !key.exists() {
        make(&certificate, &key, node)?;
    }
    read(&certificate, &key)
}

fn read(certificate: &Path, key: &Path) -> Result<Certificate, Fatal> {
    let unusable = |path: &Path, error: &dyn std::fmt::Display| Fatal::config(format!("{}: {error}", path.display()));
    let [chain, secret] = [certificate, key].map(|path| std::fs::read(path).map_err(|error| unusable(path, &error)));
    parse(&chain?, &secret?).map_err(|reason| unusable(certificate, &reason))
}

fn parse(chain: &[u8], key: &[u8]) -> Result<Certificate, String> {
    let chain: Vec<CertificateDer<'static>> =
        CertificateDer::pem_slice_iter(chain).collect::<Result<_, _>>().map_err(|_error| "it is not in PEM format")?;
    let first = chain.first().ok_or("it holds no certificate")?;
    let fingerprint = Fingerprint::of(first).to_string();
    let (names, text) = (names(first), chain.iter().map(|one| pem(one)).collect());
    let secret = PrivateKeyDer::from_pem_slice(key).map_err(|_error| "its private key is missing or encrypted")?;
    let server = ServerConfig::builder_with_provider(acp_io_pki::provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, secret));
    let mut server =
        server.map_err(|error| format!("the key does not suit the certificate, which must come first ({error})"))?;
    server.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Certificate { server: Arc::new(server), fingerprint, chain: text, names })
}

impl Certificate {
    pub(crate) fn endpoint(&self, port: u16) -> Endpoint {
        let Self { fingerprint, chain, names, .. } = self.clone();
        Endpoint { port, fingerprint, chain, names }
    }
}

/// Checks an uploaded certificate, and stores it.
pub(crate) fn set(
    app: Arc<App>,
    state: PathBuf,
    port: u16,
    call: Call<SetCertificate>,
) -> Result<PreparedCall<Endpoint>, Failure> {
    call.caller.check_recent_sign_in("a new certificate")?;
    if app.has_configured_certificate {
        return Err(Failure::precondition("webapi.toml on this node names a certificate; remove it there first"));
    }
    let uploaded = call.request.pem.map(|pem| pem.reveal().as_bytes().to_vec());
    let new = match &uploaded {
        Some(pem) => {
            parse(pem, pem).and_then(is_valid_now).map_err(|reason| Failure::invalid(format!("pem: {reason}")))?
        }
        None => self_signed(&state, app.node_file.identity().name.as_str())
            .map_err(|error| Failure::unavailable(error.to_string()))?,
    };
    let mut plan = Plan::effect(format!("new connections get the certificate for {}", new.names.join(", ")));
    plan.warnings.push("programs that have stored the old certificate must accept the new one".to_owned());
    Ok(PreparedCall::new(plan, async move {
        let (path, mut current) = (state.join(UPLOADED), app.certificate.lock());
        let stored = uploaded
            .map_or_else(|| acp_io_state_file::remove(&path), |pem| acp_io_state_file::replace(&path, &pem, 0o600));
        stored.map_err(|error| Failure::unavailable(format!("cannot write {}: {error}", path.display())))?;
        *current = new;
        Ok(current.endpoint(port))
    }))
}

fn is_valid_now(certificate: Certificate) -> Result<Certificate, String> {
    let first = CertificateDer::from_pem_slice(certificate.chain.as_bytes()).map_err(|error| error.to_string())?;
    let (_rest, parsed) = x509_parser::parse_x509_certificate(&first).map_err(|error| error.to_string())?;
    let validity = parsed.validity();
    match (validity.is_valid(), certificate.names.is_empty()) {
        (false, _) => Err(format!("it is only valid from {} to {}", validity.not_before, validity.not_after)),
        (true, true) => Err("it has no subject alternative name, so browsers would refuse it".to_owned()),
        (true, false) => Ok(certificate),
    }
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
    let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(|error| broken(&error))?;
    let mut names = vec![node.to_owned(), "localhost".to_owned()];
    // Terraform checks the name of its mirror.
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
    let words = hosts.lines().flat_map(|line| line.split('#').next().unwrap_or_default().split_whitespace().skip(1));
    let is_full = |name: &&str| name.is_ascii() && name.strip_prefix(node).is_some_and(|rest| rest.starts_with('.'));
    names.extend(words.chain([host.trim()]).filter(is_full).map(str::to_owned).collect::<BTreeSet<_>>());
    names.extend(addresses().iter().map(IpAddr::to_string));
    let mut params = CertificateParams::new(names).map_err(|error| broken(&error))?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("ACP node {node}"));
    let made = params.self_signed(&pair).map_err(|error| broken(&error))?;
    let write = |path: &Path, text: String| acp_io_state_file::replace(path, text.as_bytes(), 0o600);
    write(key, pair.serialize_pem()).and_then(|()| write(certificate, made.pem())).map_err(|error| broken(&error))
}
