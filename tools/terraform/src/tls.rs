//! TLS to Terraform and to the cluster. A peer is identified by the SHA-256 of its certificate, or by an authority.

use std::{error::Error, sync::Arc};

use sha2::{Digest as _, Sha256};
use tokio_rustls::{
    TlsAcceptor, TlsConnector,
    rustls::{
        self, ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig, SignatureScheme,
        client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature},
        pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime, pem::PemObject as _},
        server::danger::{ClientCertVerified, ClientCertVerifier},
    },
};

/// Accepts one certificate, whatever its names and dates are, from a peer that has its key.
#[derive(Debug)]
struct PinnedCertificate {
    /// SHA-256 as lower-case hexadecimal digits.
    fingerprint: String,
    algorithms: WebPkiSupportedAlgorithms,
}

fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    Sha256::digest(certificate).iter().map(|byte| format!("{byte:02x}")).collect()
}

impl PinnedCertificate {
    fn new(fingerprint: String) -> Arc<Self> {
        Arc::new(Self { fingerprint, algorithms: aws_lc_rs::default_provider().signature_verification_algorithms })
    }

    fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), rustls::Error> {
        let (found, expected) = (fingerprint(certificate), &self.fingerprint);
        if found == *expected {
            return Ok(());
        }
        Err(rustls::Error::General(format!(
            "the certificate has the fingerprint {found}, not {expected}; `acpctl web` on the node prints the right one"
        )))
    }
}

/// The methods that verifiers of servers and of clients have in common.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_tls12_signature(message, certificate, signature, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_tls13_signature(message, certificate, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for PinnedCertificate {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.check(certificate).map(|()| ServerCertVerified::assertion())
    }

    signatures!();
}

impl ClientCertVerifier for PinnedCertificate {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.check(certificate).map(|()| ClientCertVerified::assertion())
    }

    signatures!();
}

fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn client_builder() -> rustls::ConfigBuilder<ClientConfig, rustls::WantsVerifier> {
    let builder = ClientConfig::builder_with_provider(provider());
    builder.with_safe_default_protocol_versions().expect("the provider supports them")
}

/// Returns an acceptor for the client with this certificate in PEM, and its own new certificate.
pub(crate) fn acceptor(client: &str) -> Result<(TlsAcceptor, CertificateDer<'static>), Box<dyn Error>> {
    let client = PinnedCertificate::new(fingerprint(&CertificateDer::from_pem_slice(client.as_bytes())?));
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    let (certificate, key) = (own.cert.der().clone(), PrivatePkcs8KeyDer::from(own.signing_key.serialize_der()));
    let config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(client);
    let mut config = config.with_single_cert(vec![certificate.clone()], key.into())?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok((Arc::new(config).into(), certificate))
}

/// Returns a connector for the server with this fingerprint, which may contain colons and spaces.
pub(crate) fn pinned_connector(fingerprint: &str) -> Result<TlsConnector, String> {
    let digits = fingerprint.replace([':', ' '], "").to_ascii_lowercase();
    if digits.len() != 2 * Sha256::output_size() || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err("fingerprint: give the 64 hexadecimal digits that `acpctl web` prints on the node".to_owned());
    }
    let config = client_builder().dangerous().with_custom_certificate_verifier(PinnedCertificate::new(digits));
    Ok(Arc::new(config.with_no_client_auth()).into())
}

/// Returns a connector for servers whose certificates an authority in this file has signed, or else one that this machine trusts.
pub(crate) fn verifying_connector(ca_file: Option<&str>) -> Result<TlsConnector, String> {
    let mut roots = RootCertStore::empty();
    if let Some(ca_file) = ca_file {
        let unreadable = |error| format!("ca_file: cannot read {ca_file}: {error}");
        let certificates = CertificateDer::pem_file_iter(ca_file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        roots.add_parsable_certificates(certificates.map_err(unreadable)?);
        if roots.is_empty() {
            return Err(format!("ca_file: {ca_file} contains no certificate in the format PEM"));
        }
    } else {
        roots.add_parsable_certificates(acp_io_platform::trusted_certificates());
    }
    Ok(Arc::new(client_builder().with_root_certificates(roots).with_no_client_auth()).into())
}
