//! Certificate authority of a cluster.

use std::{fmt, path::Path, time::Duration};

use acp_base::Uid;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType, SerialNumber, SigningKey as _, date_time_ymd,
};
use ring::{
    hmac,
    signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey},
};
use rustls::pki_types::{CertificateDer, UnixTime, pem::PemObject as _};

use crate::{Certificate, Fingerprint, NodeIdentity, NodeKey, PkiError, Request, files, random};

/// Lifetime of an authority. Replacing it affects all nodes at once, so it is long. Ten years are a usual value.
const AUTHORITY_LIFE: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Time by which certificates are backdated, so that nodes with a slightly slow clock can use them immediately.
pub const LEEWAY: Duration = Duration::from_secs(5 * 60);

/// Size of a serial number in bytes. RFC 5280, 4.1.2.2 allows up to 20 bytes; at least 8 random ones are usual.
const SERIAL_BYTES: usize = 16;

/// Names of the files in the authority's directory.
pub(crate) const KEY_FILE: &str = "authority.key";
pub(crate) const CERTIFICATE_FILE: &str = "authority.crt";

/// Validity period of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Time of signing. The certificate is valid from [`LEEWAY`] before this time.
    pub now: UnixTime,
    /// Duration of the validity after this time.
    pub life: Duration,
}

impl Validity {
    /// Returns the validity period of a node's certificate: 48 hours. It is renewed after half of this time.
    pub const fn of_node(now: UnixTime) -> Self {
        Self { now, life: Duration::from_secs(48 * 3600) }
    }

    fn apply(self, params: &mut CertificateParams) {
        let epoch = date_time_ymd(1970, 1, 1);
        params.not_before = epoch + Duration::from_secs(self.now.as_secs().saturating_sub(LEEWAY.as_secs()));
        params.not_after = epoch + Duration::from_secs(self.now.as_secs()) + self.life;
    }
}

/// Private key and certificate of the authority, which signs the certificates of the nodes.
pub struct Authority {
    cluster: Uid,
    issuer: Issuer<'static, KeyPair>,
    der: CertificateDer<'static>,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("cluster", &self.cluster).field("certificate", &self.fingerprint()).finish()
    }
}

impl Authority {
    /// Opens the authority in this directory. Returns `None` if it is missing or incomplete. The key is written before
    /// the certificate, so a certificate without a key is an error.
    pub fn open(dir: &Path, cluster: Uid) -> Result<Option<Self>, PkiError> {
        let (key_path, path) = (dir.join(KEY_FILE), dir.join(CERTIFICATE_FILE));
        let (key, pem) = (NodeKey::open(&key_path)?, files::read(&path)?);
        let damaged = || PkiError::Damaged { path: path.clone() };
        let (Some(key), Some(pem)) = (key, &pem) else {
            return if pem.is_some() { Err(damaged()) } else { Ok(None) };
        };
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_no_pem| damaged())?;
        if subject(&der).as_deref() != Some(&name(cluster)) || key_of(&der) != Some(key.fingerprint()) {
            return Err(damaged());
        }
        let issuer = Issuer::from_ca_cert_der(&der, key.0).map_err(|_no_authority| damaged())?;
        Ok(Some(Self { cluster, issuer, der }))
    }

    /// Opens the authority in this directory, or creates a new one if there is none.
    pub fn ensure(dir: &Path, cluster: Uid, now: UnixTime) -> Result<Self, PkiError> {
        if let Some(authority) = Self::open(dir, cluster)? {
            return Ok(authority);
        }
        let key = NodeKey::ensure(&dir.join(KEY_FILE))?;
        let params = params(cluster, Validity { now, life: AUTHORITY_LIFE })?;
        let certificate = params.self_signed(&key.0).map_err(PkiError::crypto)?;
        files::write(&dir.join(CERTIFICATE_FILE), &certificate.pem())?;
        Ok(Self { cluster, der: certificate.der().clone(), issuer: Issuer::new(params, key.0) })
    }

    /// Returns the certificate of the authority. It is the only one that nodes trust.
    pub const fn certificate(&self) -> &CertificateDer<'static> {
        &self.der
    }

    /// Returns the fingerprint of the certificate. Join tokens contain it, so that a new node can verify the cluster.
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.der)
    }

    /// Signs a session token. Its text cannot be taken for a certificate, which is DER.
    pub fn sign_token(&self, text: &str) -> Result<Vec<u8>, PkiError> {
        self.issuer.key().sign(text.as_bytes()).map_err(PkiError::crypto)
    }

    /// Derives a secret for this purpose from the private key. So it is on every controller and in every backup.
    pub fn derive_key(&self, purpose: &str) -> Vec<u8> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.issuer.key().serialized_der());
        hmac::sign(&key, purpose.as_bytes()).as_ref().to_vec()
    }

    /// Whether the authority with this certificate has signed the token.
    pub fn has_signed(certificate: &[u8], text: &str, signature: &[u8]) -> bool {
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else { return false };
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &parsed.public_key().subject_public_key.data);
        key.verify(text.as_bytes(), signature).is_ok()
    }

    /// Creates a certificate for the node with the key in the request. Nothing else in the request is used.
    pub fn sign(&self, request: &Request, node: Uid, validity: Validity) -> Result<Certificate, PkiError> {
        let mut signed = request.params()?;
        let identity = NodeIdentity { cluster: self.cluster, node };
        let uri = identity.to_string().try_into().map_err(PkiError::crypto)?;
        let mut params = CertificateParams::default();
        params.distinguished_name = named(&node.to_string());
        params.subject_alt_names = vec![SanType::URI(uri)];
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(serial()?);
        validity.apply(&mut params);
        signed.params = params;
        let certificate = signed.signed_by(&self.issuer).map_err(PkiError::crypto)?;
        Certificate::read(certificate.der().clone())
    }
}

fn params(cluster: Uid, validity: Validity) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = named(&name(cluster));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.serial_number = Some(serial()?);
    validity.apply(&mut params);
    Ok(params)
}

fn name(cluster: Uid) -> String {
    format!("ACP cluster {cluster}")
}

fn named(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

fn serial() -> Result<SerialNumber, PkiError> {
    let mut bytes = random::<SERIAL_BYTES>()?;
    // Make the number positive and its length constant.
    bytes[0] = bytes[0] & 0x7f | 0x40;
    Ok(SerialNumber::from_slice(&bytes))
}

fn subject(der: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
    let name = parsed.subject().iter_common_name().next()?.as_str().ok()?.to_owned();
    Some(name)
}

fn key_of(der: &CertificateDer<'_>) -> Option<Fingerprint> {
    let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
    Some(Fingerprint::of(parsed.public_key().raw))
}
