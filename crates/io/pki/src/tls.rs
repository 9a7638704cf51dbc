//! TLS configurations for members, for renewals and for new nodes.

use std::sync::Arc;

use acp_base::Uid;
use rustls::{
    ClientConfig, ServerConfig,
    client::Resumption,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName},
    server::NoServerSessionStorage,
    version::TLS13,
};

use crate::{
    Fingerprint, NodeCredentials, PkiError, Trust,
    verify::{JoinVerifier, Nodes, Purpose},
};

/// TLS configurations for both ends of a connection.
#[derive(Clone, Debug)]
pub struct Side {
    /// Configuration for the server.
    pub server: Arc<ServerConfig>,
    /// Configuration for the client.
    pub client: Arc<ClientConfig>,
}

/// Makes ring the cryptography provider of this process. Call this first in `main`. Further calls have no effect.
pub fn install_provider() {
    // A previous call has installed the same provider. There is no other one.
    drop(Arc::unwrap_or_clone(provider()).install_default());
}

/// Returns the server name for TLS connections to a node. It contains the ID of the expected node.
pub fn server_name(node: Uid) -> ServerName<'static> {
    ServerName::try_from(format!("{}.node.acp", node.simple())).expect("hexadecimal digits are a host name")
}

/// Creates configurations for connections between members. Both sides are fully verified.
pub fn peers(trust: &Trust, held: &NodeCredentials, protocols: &[&[u8]]) -> Result<Side, PkiError> {
    side(trust, held, Purpose::Peers, protocols)
}

/// Creates configurations for renewing a certificate. The certificate of the client may have expired or not be valid
/// yet.
pub fn renewing(trust: &Trust, held: &NodeCredentials, protocols: &[&[u8]]) -> Result<Side, PkiError> {
    side(trust, held, Purpose::Renewal, protocols)
}

fn side(trust: &Trust, held: &NodeCredentials, purpose: Purpose, protocols: &[&[u8]]) -> Result<Side, PkiError> {
    let provider = provider();
    let nodes = Arc::new(Nodes::new(trust.clone(), purpose, &provider).map_err(PkiError::crypto)?);
    let builder = ServerConfig::builder_with_provider(provider.clone());
    let builder = builder.with_protocol_versions(&[&TLS13]).map_err(PkiError::crypto)?;
    let server = builder.with_client_cert_verifier(nodes.clone()).with_cert_resolver(held.for_servers());
    let builder = ClientConfig::builder_with_provider(provider);
    let builder = builder.with_protocol_versions(&[&TLS13]).map_err(PkiError::crypto)?;
    let client =
        builder.dangerous().with_custom_certificate_verifier(nodes).with_client_cert_resolver(held.for_clients());
    Ok(Side { server: finish_server(server, protocols), client: finish_client(client, protocols) })
}

/// Creates the server configuration for new nodes, which do not have a certificate yet.
pub fn newcomers(held: &NodeCredentials, protocols: &[&[u8]]) -> Result<Arc<ServerConfig>, PkiError> {
    let builder = ServerConfig::builder_with_provider(provider());
    let builder = builder.with_protocol_versions(&[&TLS13]).map_err(PkiError::crypto)?;
    Ok(finish_server(builder.with_no_client_auth().with_cert_resolver(held.for_servers()), protocols))
}

/// Creates the client configuration for new nodes that know the fingerprint of the authority from a token.
pub fn joining(authority: Fingerprint, protocols: &[&[u8]]) -> Result<Arc<ClientConfig>, PkiError> {
    join_config(Some(authority), protocols)
}

/// Creates the client configuration for new nodes without a token. The server proves that it has a certificate from the
/// authority that it presents. A person must then verify the fingerprint of this authority ([`authority_shown`]).
pub fn asking(protocols: &[&[u8]]) -> Result<Arc<ClientConfig>, PkiError> {
    join_config(None, protocols)
}

/// Returns the fingerprint of the authority that a peer has sent after its own certificate.
pub fn authority_shown(shown: &[CertificateDer<'_>]) -> Option<Fingerprint> {
    shown.get(1).map(|authority| Fingerprint::of(authority))
}

fn join_config(authority: Option<Fingerprint>, protocols: &[&[u8]]) -> Result<Arc<ClientConfig>, PkiError> {
    let provider = provider();
    let verifier = Arc::new(JoinVerifier::new(authority, &provider));
    let builder = ClientConfig::builder_with_provider(provider);
    let builder = builder.with_protocol_versions(&[&TLS13]).map_err(PkiError::crypto)?;
    let client = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    Ok(finish_client(client, protocols))
}

/// Returns the cryptography of all TLS connections.
#[expect(deprecated, reason = "ACP uses ring (ADR 0037), which has no post-quantum key exchange")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Disables session resumption. A resumed session would not verify the certificate again, so a removed node could
/// reconnect.
fn finish_server(mut config: ServerConfig, protocols: &[&[u8]]) -> Arc<ServerConfig> {
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Arc::new(config)
}

fn finish_client(mut config: ClientConfig, protocols: &[&[u8]]) -> Arc<ClientConfig> {
    config.resumption = Resumption::disabled();
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Arc::new(config)
}
