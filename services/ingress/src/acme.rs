//! Orders one certificate with ACME. nginx answers the challenge on every node without knowing of the order, because the
//! answer only depends on the key of the account.

use std::{
    error::Error as StdError,
    future::Future,
    path::{Path, PathBuf},
    pin::Pin,
    time::Duration,
};

use acp_io_command::Command;
use acp_wire_model::{
    certificate::{CertificateSpec, IssuerSpec},
    host_name::HostName,
};
use bytes::Bytes;
use data_encoding::BASE64URL_NOPAD;
use http_body_util::BodyExt as _;
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, Error, HttpClient, Identifier, Key,
    NewOrder, Order, OrderStatus, RetryPolicy,
};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::pki_types::{PrivatePkcs8KeyDer, pem::PemObject as _};
use sha2::{Digest as _, Sha256};

/// Time limit of one request.
const REQUEST_LIMIT: Duration = Duration::from_secs(30);

/// Maximum size of a response in bytes. A chain of certificates has a few thousand.
const RESPONSE_BYTES_MAX: usize = 128 << 10;

/// Time limit for the issuer to test the challenge, and to issue the certificate.
const ISSUER_LIMIT: Duration = Duration::from_secs(90);

type AnyError = Box<dyn StdError + Send + Sync>;

/// Returns the thumbprint of an account's key (RFC 7638), if the key is valid.
pub(crate) fn thumbprint(key: &str) -> Option<String> {
    let pair = KeyPair::from_pem(key).ok().filter(|pair| pair.is_compatible(&PKCS_ECDSA_P256_SHA256))?;
    // The first byte says that both coordinates follow.
    let (x, y) = rcgen::PublicKeyData::der_bytes(&pair).get(1..)?.split_at_checked(32)?;
    let (x, y) = (BASE64URL_NOPAD.encode(x), BASE64URL_NOPAD.encode(y));
    Some(BASE64URL_NOPAD.encode(&Sha256::digest(format!(r#"{{"crv":"P-256","kty":"EC","x":"{x}","y":"{y}"}}"#))))
}

/// Orders a certificate. `directory` is the state directory of this service.
pub(crate) async fn order(issuer: &IssuerSpec, host: &HostName, directory: &Path) -> Result<CertificateSpec, AnyError> {
    let authority = issuer.ca.as_ref().map(|_ca| directory.join("issuer.pem"));
    if let Some((path, ca)) = authority.as_ref().zip(issuer.ca.as_ref()) {
        acp_io_state_file::publish(path, ca.as_bytes())?;
    }
    let key = PrivatePkcs8KeyDer::from_pem_slice(issuer.key.as_ref().ok_or("it has no key")?.reveal().as_bytes())?;
    let key = (Key::from_pkcs8_der(key.clone_key())?, key.into());
    // The issuer returns the account of this key if it exists.
    let account = Account::builder_with_http(Box::new(Curl { authority })).create_from_key(key, issuer.url.clone());
    let (account, _credentials) = account.await?;
    let mut order = account.new_order(&NewOrder::new(&[Identifier::Dns(host.to_string())])).await?;
    let patience = RetryPolicy::new().timeout(ISSUER_LIMIT);
    if let Err(error) = verify(&mut order, &patience).await {
        return Err(failed_challenge(&mut order, host).await.unwrap_or(error));
    }
    let key = order.finalize().await?;
    let chain = order.poll_certificate(&patience).await?;
    let (_rest, first) = x509_parser::pem::parse_x509_pem(chain.as_bytes())?;
    let validity = first.parse_x509()?.validity().clone();
    let [from_ms, expires_ms] =
        [validity.not_before, validity.not_after].map(|time| u64::try_from(time.timestamp()).unwrap_or(0) * 1_000);
    let renew_ms = expires_ms - expires_ms.saturating_sub(from_ms) / 3;
    Ok(CertificateSpec {
        host: host.clone(),
        issued_by: issuer.url.clone(),
        chain,
        key: key.into(),
        renew_ms,
        expires_ms,
    })
}

/// Lets the issuer verify the host. A fast issuer reports a failed challenge in its first response, a slow one later.
async fn verify(order: &mut Order, patience: &RetryPolicy) -> Result<(), AnyError> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status == AuthorizationStatus::Pending {
            authorization.challenge(ChallengeType::Http01).ok_or("it offers no HTTP challenge")?.set_ready().await?;
        }
    }
    match order.poll_ready(patience).await? {
        OrderStatus::Ready => Ok(()),
        _ => Err("it has rejected the order".into()),
    }
}

/// Returns the issuer's reason for a failed challenge.
async fn failed_challenge(order: &mut Order, host: &HostName) -> Option<AnyError> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    let challenges = &authorization.refresh().await.ok()?.challenges;
    let detail = challenges.iter().find_map(|challenge| challenge.error.as_ref()?.detail.as_ref())?;
    Some(format!("it cannot verify the host ({detail}); port 80 of {host} must lead to a node that serves it").into())
}

/// Sends requests with `curl`, which uses the authorities of the node.
struct Curl {
    /// File with the only authority to trust.
    authority: Option<PathBuf>,
}

impl HttpClient for Curl {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let authority = self.authority.clone();
        Box::pin(async move { send(request, authority).await.map_err(Error::Other) })
    }
}

async fn send(
    request: http::Request<BodyWrapper<Bytes>>,
    authority: Option<PathBuf>,
) -> Result<BytesResponse, AnyError> {
    let (head, body) = request.into_parts();
    let options = ["--disable", "--silent", "--show-error", "--include", "--globoff", "--proto", "=https"];
    let mut curl = Command::new("curl").args(options).args(["--user-agent", "acp", "--header", "Expect:"]);
    if let Some(file) = authority {
        curl = curl.arg("--cacert").arg(file);
    }
    curl = match head.method {
        http::Method::HEAD => curl.arg("--head"),
        http::Method::POST => curl
            .args(["--header", "Content-Type: application/jose+json", "--data-binary", "@-"])
            .stdin(body.collect().await?.to_bytes().to_vec()),
        _ => curl,
    };
    let curl = curl.arg("--url").arg(head.uri.to_string()).time_limit(REQUEST_LIMIT);
    let output = curl.stdout_bytes_max(RESPONSE_BYTES_MAX).run_ok().await.map_err(|error| {
        match error.stderr().lines().next() {
            Some(line) => line.to_owned(),
            None => error.to_string(),
        }
    })?;
    let text = output.text();
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
    let mut response = http::Response::builder().status(head.split_whitespace().nth(1).unwrap_or_default());
    for (name, value) in head.lines().skip(1).filter_map(|line| line.split_once(':')) {
        response = response.header(name, value.trim());
    }
    Ok(BytesResponse { parts: response.body(())?.into_parts().0, body: Box::new(Bytes::from(body.to_owned())) })
}
