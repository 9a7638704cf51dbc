//! `acpctl web`: creates a link that signs in to the web interface.

use std::{net::SocketAddr, path::Path, time::Duration};

use acp_base::{Failure, Name};
use acp_client::key_file;
use acp_wire_api::{
    Empty, Scope,
    agent::GetStatus,
    hub::{CreateKey, CreateKeyRequest},
    webapi::{CreateLink, CreateLinkRequest, GetEndpoint, SetCertificate, SetCertificateRequest},
};
use serde_json::json;

use super::cluster::HUB;
use crate::{error, output::now_ms, session::Session};

/// Lifetime of the key in the link in milliseconds, the same as that of the session.
const KEY_LIFETIME_MS: u64 = 12 * 60 * 60 * 1000;

/// Time limit for creating the key if root's own key can replace it.
const QUORUM_LIMIT: Duration = Duration::from_secs(5);

pub(super) async fn run(session: &mut Session) -> Result<u8, Failure> {
    let origin = origin(session).await?;
    if session.acp().is_remote() {
        session.out.done(&origin, &json!({ "url": origin }))?;
        return Ok(crate::DONE);
    }
    let link = session.call::<CreateLink>("webapi", CreateLinkRequest { key: key(session).await? }).await?;
    let url = format!("{origin}{}", link.path);
    session.out.done(&url, &json!({ "url": url, "fingerprint": link.fingerprint }))?;
    if session.out.is_for_people() {
        error::say("It signs one browser in as admin, once and within a minute.");
        error::say(&format!("The certificate that the browser asks about has the SHA-256 {}.", link.fingerprint));
    }
    Ok(crate::DONE)
}

/// Replaces the certificate of the web interface.
pub(super) async fn set_certificate(session: &mut Session, file: Option<&Path>) -> Result<u8, Failure> {
    let read = |file: &Path| {
        std::fs::read_to_string(file)
            .map_err(|error| Failure::invalid(format!("cannot read {}: {error}", file.display())))
    };
    let request = SetCertificateRequest { pem: file.map(read).transpose()?.map(Into::into) };
    let new = session.call::<SetCertificate>("webapi", request).await?;
    let text = format!(
        "the web interface has a certificate for {}, with the SHA-256 {}",
        new.names.join(", "),
        new.fingerprint
    );
    session.out.done(&text, &new).map(|()| crate::DONE)
}

/// Creates a key for the session. That needs a quorum; without one, root's own key is used.
async fn key(session: &Session) -> Result<String, Failure> {
    let name: Name = format!("web-{}", now_ms()).parse().map_err(|error| Failure::internal(format!("{error}")))?;
    let request = CreateKeyRequest {
        name,
        scope: Scope::Admin,
        lifetime_ms: Some(KEY_LIFETIME_MS),
        user: None,
        projects: Vec::new(),
        mode: None,
    };
    let path = session.call::<GetStatus>("agent", Empty {}).await?.root_key_path;
    let own = key_file::read(Path::new(&path)).ok().flatten();
    let acp = if own.is_some() { session.acp().timeout(QUORUM_LIMIT) } else { session.acp().clone() };
    acp.call::<CreateKey>(HUB, request).await.map(|reply| reply.secret).or_else(|failure| own.ok_or(failure))
}

/// Returns the address of the web interface, as `https://HOST:PORT`.
pub(super) async fn origin(session: &Session) -> Result<String, Failure> {
    if let Some(address) = session.server() {
        return Ok(format!("https://{address}"));
    }
    let port = session.call::<GetEndpoint>("webapi", Empty {}).await?.port;
    let address = session.call::<GetStatus>("agent", Empty {}).await?.address;
    Ok(match address.and_then(|address| address.parse::<SocketAddr>().ok()) {
        Some(address) => format!("https://{}", SocketAddr::new(address.ip(), port)),
        None => format!("https://localhost:{port}"),
    })
}
