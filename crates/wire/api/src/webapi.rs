//! `acp.webapi`: sign-in links for the web interface, and the frames of remote programs.

use acp_wire_model::resource::Secret;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{Empty, agent::OpenRequest};

interface! {
    /// The server of the web interface.
    "acp.webapi";
    /// Creates a link that signs in one browser with the permissions of a key, once and within a minute.
    Once CreateLink(CreateLinkRequest) -> CreateLinkReply, Internal, [];
    /// Returns how clients reach this server.
    Once GetEndpoint(Empty) -> Endpoint, Read, [], node => GET getWebCertificate "/web-certificate";
    /// Replaces the certificate of this node's web interface and REST API, for new connections.
    Once SetCertificate(SetCertificateRequest) -> Endpoint | Empty, Admin, [], node => POST setWebCertificate "/web-certificate";
}

/// See [`GetEndpoint`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Endpoint {
    /// Port of the web interface (TLS).
    pub port: u16,
    /// The SHA-256 of the server's certificate, in hexadecimal digits.
    pub fingerprint: String,
    /// The server's certificate, followed by the intermediate ones, in PEM format.
    #[serde(default)]
    pub chain: String,
    /// Host names and IP addresses for which the certificate is valid.
    #[serde(default)]
    pub names: Vec<String>,
}

/// See [`SetCertificate`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SetCertificateRequest {
    /// The certificate, the intermediate ones and the private key, in PEM format; absent: the node's self-signed certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pem: Option<Secret>,
}

/// First frame of the WebSocket `/v1/open`. The reply is a text frame with `Result<OpenReply, Failure>`. After it,
/// binary frames carry the connection to the service. An empty one ends the data in its direction.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemoteOpen {
    /// The request for the agent, with a key or a token.
    pub request: OpenRequest,
    /// Whether the service must be on the node of the server.
    pub is_own: bool,
}

/// First frame of the WebSocket `/v1/login`. Replies are text frames with `Result<LoginStep, Failure>`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LoginRequest {
    /// The program and its host, for the user who approves it.
    pub program: String,
    /// Name and password; absent: a user approves the program in a browser.
    pub password: Option<(String, Secret)>,
    /// A one-time code or a recovery code.
    pub code: Option<Secret>,
}

/// Reply to a [`LoginRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoginStep {
    /// A user has to enter this code at `/device`. Another reply follows.
    Approve(String),
    /// The request must be repeated with a code.
    NeedsCode,
    /// The token of the new session.
    Token(Secret),
}

/// See [`CreateLink`].
#[derive(Clone, PartialEq, Serialize, Deserialize, Type)]
#[serde(deny_unknown_fields)]
pub struct CreateLinkRequest {
    /// Secret of the API key.
    pub key: String,
}

impl std::fmt::Debug for CreateLinkRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreateLinkRequest").finish_non_exhaustive()
    }
}

/// See [`CreateLink`].
#[derive(Clone, PartialEq, Serialize, Deserialize, Type)]
pub struct CreateLinkReply {
    /// End of the address: `/#link=` and the secret of the link.
    pub path: String,
    /// Port of the web interface (TLS).
    pub port: u16,
    /// The SHA-256 of the server's certificate, in hexadecimal digits.
    pub fingerprint: String,
}

impl std::fmt::Debug for CreateLinkReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreateLinkReply").field("port", &self.port).finish_non_exhaustive()
    }
}
