//! Keeps the certificates of ingresses with `tls: acme` current, and writes them to files for nginx.
//!
//! Of the nodes that serve a host, the one with the first name orders its certificate. If two nodes both do it, the log
//! accepts only one of the results.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    pin::Pin,
    time::Duration,
};

use acp_base::{Failure, Name};
use acp_client::Connection;
use acp_io_daemon::wall_now;
use acp_io_rpc::{Mirror, while_passing};
use acp_io_state_file::replace;
use acp_wire_model::{
    Kind,
    certificate::{CertificateSpec, DEFAULT_ISSUER, IssuerSpec},
    host_name::HostName,
    ingress::IngressSpec,
    object::DeclaredObject,
};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use crate::acme;

/// Time before the first order, in which the other nodes load the answer to the challenge.
const FIRST_PAUSE: Duration = Duration::from_secs(3);

/// Pause after a failed order, which doubles with each failure. Let's Encrypt allows five failures per hour.
const RETRY_MIN: Duration = Duration::from_secs(150);
const RETRY_MAX: Duration = Duration::from_secs(6 * 3600);

/// Time limit for storing a new certificate, and the pause between the attempts. Issuers limit repeated orders.
const STORE_LIMIT: Duration = Duration::from_secs(300);
const STORE_PAUSE: Duration = Duration::from_secs(2);

/// Maximum length of an issuer's error in a status, in characters.
const ERROR_CHARS_MAX: usize = 500;

/// The state of a host whose certificate is due.
#[derive(Debug)]
struct Attempt {
    /// Versions of the ingress and the issuer. A change of either ends the pause.
    versions: (u64, u64),
    next: Instant,
    pause: Duration,
    /// Why the last order failed.
    reason: Option<String>,
}

type RunningOrder = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

/// Orders certificates, one at a time.
pub(crate) struct Renewal {
    connection: Connection,
    /// State directory of this service.
    state: PathBuf,
    attempts: BTreeMap<HostName, Attempt>,
    running: Option<(HostName, RunningOrder)>,
}

impl std::fmt::Debug for Renewal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Renewal").field("attempts", &self.attempts).finish_non_exhaustive()
    }
}

fn issuer_name(ingress: &IngressSpec) -> Name {
    ingress.issuer.clone().unwrap_or_else(|| DEFAULT_ISSUER.parse().expect("it is a name"))
}

fn issuer_of(mirror: &Mirror, ingress: &IngressSpec) -> Option<DeclaredObject<IssuerSpec>> {
    let name = issuer_name(ingress);
    mirror.all::<IssuerSpec>().into_iter().find(|issuer| issuer.name == name)
}

fn certificate_of(mirror: &Mirror, host: &HostName) -> Option<DeclaredObject<CertificateSpec>> {
    mirror.all::<CertificateSpec>().into_iter().find(|certificate| certificate.spec.host == *host)
}

/// Returns the thumbprint with which nginx answers the challenges of an ingress.
pub(crate) fn thumbprint(mirror: &Mirror, ingress: &IngressSpec) -> Option<String> {
    acme::thumbprint(issuer_of(mirror, ingress)?.spec.key?.reveal())
}

impl Renewal {
    pub(crate) const fn new(connection: Connection, state: PathBuf) -> Self {
        Self { connection, state, attempts: BTreeMap::new(), running: None }
    }

    /// Writes the certificate of a host, if it has one, and returns its directory. Each version has its own directory, so
    /// nginx never reads a key together with the chain of another one.
    pub(crate) fn install(&self, mirror: &Mirror, host: &HostName) -> io::Result<Option<String>> {
        let Some(DeclaredObject { spec, .. }) = certificate_of(mirror, host) else { return Ok(None) };
        let directory = self.state.join("certificates").join(digest(&format!("{}{}", spec.chain, spec.key.reveal())));
        if !directory.join("fullchain.pem").exists() {
            // nginx has the group of this service.
            fs::DirBuilder::new().recursive(true).mode(0o750).create(&directory)?;
            replace(&directory.join("privkey.pem"), spec.key.reveal().as_bytes(), 0o640)?;
            replace(&directory.join("fullchain.pem"), spec.chain.as_bytes(), 0o640)?;
        }
        Ok(Some(directory.display().to_string()))
    }

    /// Deletes the certificates that this configuration of nginx does not use.
    pub(crate) fn delete_unused(&self, configuration: &str) {
        for entry in fs::read_dir(self.state.join("certificates")).into_iter().flatten().flatten() {
            if !configuration.contains(&*entry.file_name().to_string_lossy()) {
                // The next call tries again.
                drop(fs::remove_dir_all(entry.path()));
            }
        }
    }

    /// Returns why the certificate of a host could not be ordered for this version of its ingress.
    pub(crate) fn reason(&self, host: &HostName, version: u64) -> Option<&str> {
        self.attempts.get(host).filter(|attempt| attempt.versions.0 == version)?.reason.as_deref()
    }

    /// Starts an order if one is due. `own` are the ingresses for which this node orders, with their versions. Returns the
    /// time until the next order.
    pub(crate) fn advance(&mut self, mirror: &Mirror, own: &[(u64, IngressSpec)]) -> Option<Duration> {
        let mut due = BTreeSet::new();
        for (version, ingress) in own {
            let (issuer, old) = (issuer_of(mirror, ingress), certificate_of(mirror, &ingress.host));
            let is_current = old.as_ref().is_some_and(|old| {
                wall_now().0 < old.spec.renew_ms && issuer.as_ref().is_none_or(|new| new.spec.url == old.spec.issued_by)
            });
            // If several ingresses have the same host, the first one decides.
            let is_first =
                own.iter().find(|(_, other)| other.host == ingress.host).is_some_and(|first| first.1 == *ingress);
            if is_current || !is_first {
                continue;
            }
            due.insert(&ingress.host);
            let versions = (*version, issuer.as_ref().map_or(0, |issuer| issuer.version));
            let first = || Attempt { versions, next: Instant::now() + FIRST_PAUSE, pause: RETRY_MIN, reason: None };
            let attempt = self.attempts.entry(ingress.host.clone()).or_insert_with(first);
            if attempt.versions != versions {
                *attempt = first();
            }
            if self.running.is_none() && attempt.next <= Instant::now() {
                (attempt.next, attempt.pause) = (Instant::now() + attempt.pause, (attempt.pause * 2).min(RETRY_MAX));
                let order = renew(self.connection.clone(), ingress.clone(), issuer, old, self.state.clone());
                self.running = Some((ingress.host.clone(), Box::pin(order)));
            }
        }
        self.attempts.retain(|host, _attempt| due.contains(host));
        let next = self.attempts.values().map(|attempt| attempt.next).min().filter(|_| self.running.is_none());
        next.map(|next| next.saturating_duration_since(Instant::now()))
    }

    /// Waits for the end of the running order. Cancel-safe.
    pub(crate) async fn ended(&mut self) {
        let Some((host, order)) = &mut self.running else { return std::future::pending().await };
        let result = order.await;
        if let Some(attempt) = self.attempts.get_mut(host) {
            attempt.reason = result.err().map(|error| {
                let error: String = error.replace(char::is_control, " ").chars().take(ERROR_CHARS_MAX).collect();
                tracing::info!(%host, error, "cannot get a certificate");
                let minutes = attempt.next.saturating_duration_since(Instant::now()).as_secs().div_ceil(60);
                format!("cannot get a certificate from {error}; the pause until the next attempt is {minutes} min")
            });
        }
        self.running = None;
    }
}

fn digest(text: &str) -> String {
    data_encoding::HEXLOWER.encode(&Sha256::digest(text)[..16])
}

/// Orders and stores a certificate. If the issuer has no key yet, only creates that: the nodes need it before an order.
async fn renew(
    connection: Connection,
    ingress: IngressSpec,
    issuer: Option<DeclaredObject<IssuerSpec>>,
    old: Option<DeclaredObject<CertificateSpec>>,
    state: PathBuf,
) -> Result<(), String> {
    let name = issuer_name(&ingress);
    let renewed = match issuer {
        Some(issuer) if issuer.spec.key.is_some() => order(&connection, &ingress.host, &issuer, old, &state).await,
        other => create_key(&connection, name.clone(), other).await,
    };
    renewed.map_err(|failure| format!("issuer {name}: {}", failure.message))
}

async fn create_key(
    connection: &Connection,
    name: Name,
    issuer: Option<DeclaredObject<IssuerSpec>>,
) -> Result<(), Failure> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .map_err(|error| Failure::internal(format!("cannot create a key: {error}")))?;
    let (objects, spec) = (connection.objects(), json!({ "key": key.serialize_pem() }));
    match issuer {
        Some(issuer) => objects.change(Kind::Issuer, issuer.uid, spec, Some(issuer.version)).await.map(drop),
        None => objects.create(Kind::Issuer, name, spec).await.map(drop),
    }
}

async fn order(
    connection: &Connection,
    host: &HostName,
    issuer: &DeclaredObject<IssuerSpec>,
    old: Option<DeclaredObject<CertificateSpec>>,
    state: &Path,
) -> Result<(), Failure> {
    let objects = connection.objects();
    // Without a quorum, the certificate could not be stored.
    objects.get_consistent(Kind::Issuer, issuer.name.as_str()).await?;
    let ordered = acme::order(&issuer.spec, host, state).await;
    let spec = json!(ordered.map_err(|error| Failure::unavailable(error.to_string()))?);
    let name: Name =
        host.as_str().parse().unwrap_or_else(|_too_long| digest(host.as_str()).parse().expect("hex digits"));
    let store = || async {
        match &old {
            Some(old) => objects.change(Kind::Certificate, old.uid, spec.clone(), Some(old.version)).await,
            None => objects.create(Kind::Certificate, name.clone(), spec.clone()).await,
        }
    };
    while_passing(Instant::now() + STORE_LIMIT, STORE_PAUSE, "storing a certificate", store).await?;
    tracing::info!(%host, "stored a new certificate");
    Ok(())
}
