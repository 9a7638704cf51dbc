//! Certificate of this node, which can be replaced while connections are open.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::{
    SignatureScheme,
    client::ResolvesClientCert,
    pki_types::CertificateDer,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use crate::{Certificate, NodeKey, PkiError};

/// Key and certificate of this node. Clones share them: after [`Self::replace`], all new handshakes in both directions
/// use the new certificate. Open connections continue.
#[derive(Clone, Debug)]
pub struct NodeCredentials(Arc<Resolver>);

#[derive(Debug)]
struct Resolver(ArcSwap<(CertifiedKey, Certificate)>);

impl NodeCredentials {
    /// Uses this key and certificate. The authority's certificate is sent too, so that new nodes can compare it with
    /// their token.
    pub fn new(key: &NodeKey, certificate: Certificate, authority: &CertificateDer<'static>) -> Result<Self, PkiError> {
        let held = pair(key, certificate, authority)?;
        Ok(Self(Arc::new(Resolver(ArcSwap::from_pointee(held)))))
    }

    /// Replaces the key and the certificate.
    pub fn replace(
        &self,
        key: &NodeKey,
        certificate: Certificate,
        authority: &CertificateDer<'static>,
    ) -> Result<(), PkiError> {
        self.0.0.store(Arc::new(pair(key, certificate, authority)?));
        Ok(())
    }

    /// Returns the current certificate.
    pub fn certificate(&self) -> Certificate {
        self.0.0.load().1.clone()
    }

    pub(crate) fn for_servers(&self) -> Arc<dyn ResolvesServerCert> {
        self.0.clone()
    }

    pub(crate) fn for_clients(&self) -> Arc<dyn ResolvesClientCert> {
        self.0.clone()
    }
}

fn pair(
    key: &NodeKey,
    certificate: Certificate,
    authority: &CertificateDer<'static>,
) -> Result<(CertifiedKey, Certificate), PkiError> {
    if certificate.key != key.fingerprint() {
        return Err(PkiError::BadCertificate);
    }
    let signing = rustls::crypto::ring::sign::any_ecdsa_type(&key.private()).map_err(PkiError::crypto)?;
    let chain = vec![certificate.der.clone(), authority.clone()];
    Ok((CertifiedKey::new(chain, signing), certificate))
}

impl Resolver {
    fn shown(&self) -> Arc<CertifiedKey> {
        Arc::new(self.0.load().0.clone())
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.shown())
    }
}

impl ResolvesClientCert for Resolver {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.shown())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
