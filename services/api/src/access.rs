//! Authentication of requests by API key. The called service checks whether the key's scope is sufficient.

use std::{collections::BTreeMap, fmt, sync::Arc};

use acp_base::{Code, Failure, Mutex, Uid};
use acp_io_rpc::Client;
use acp_wire_api::{
    agent::{Authenticate, AuthenticateRequest},
    principal::{Principal, TOKEN_PREFIX},
};
use axum::http::{HeaderMap, header};
use sha2::{Digest as _, Sha256};
use tokio::{sync::Semaphore, time::Instant};

use crate::{
    limits::{KNOWN_FOR, KNOWN_MAX, PENALTIES_MAX, PENALTY, REFUSAL_PERIOD},
    metrics,
    problem::Refusal,
    request::RequestId,
};

/// Prefix of the secret of each API key.
const SECRET_PREFIX: &str = "acpk.";
/// Number of hexadecimal digits after the prefix.
const SECRET_DIGITS: usize = 64;

/// A caller with a valid API key.
pub(crate) struct Identity {
    pub(crate) secret: String,
    pub(crate) principal: Principal,
}

impl Identity {
    /// Returns the ID of the key. Limits and stored responses are counted for each key.
    pub(crate) fn uid(&self) -> Uid {
        self.principal.uid.unwrap_or(Uid::from_u128(0))
    }

    /// Returns the name of the key for log messages.
    pub(crate) fn name(&self) -> &str {
        self.principal.name.as_ref().map_or("", |name| name.as_str())
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("principal", &self.principal).finish_non_exhaustive()
    }
}

/// Identities by the hash of their secret, each with the end of its cache time.
type IdentityCache = BTreeMap<[u8; 32], (Arc<Identity>, Instant)>;

/// Asks the agent which principal a key belongs to, caches the answer briefly, and delays responses to invalid keys to
/// slow down guessing.
#[derive(Debug)]
pub(crate) struct Authenticator {
    client: Client,
    known: Mutex<IdentityCache>,
    penalties: Semaphore,
    refusals: Mutex<BTreeMap<&'static str, RefusalLog>>,
}

/// Log state of one reason for refusals.
#[derive(Debug)]
struct RefusalLog {
    logged: Instant,
    since: u64,
}

impl Authenticator {
    /// Creates an authenticator that uses the agent of this client's node.
    pub(crate) fn new(client: Client) -> Self {
        Self { client, known: Mutex::default(), penalties: Semaphore::new(PENALTIES_MAX), refusals: Mutex::default() }
    }

    /// Returns the identity of the API key in the headers. Fails after `until`.
    pub(crate) async fn identify(
        &self,
        headers: &HeaderMap,
        id: &RequestId,
        until: Instant,
    ) -> Result<Arc<Identity>, Refusal> {
        let secret = match secret(headers) {
            Ok(secret) => secret,
            Err(reason) => return Err(self.refuse(reason).await),
        };
        let digest: [u8; 32] = Sha256::digest(secret).into();
        if let Some(identity) = self.remembered(&digest) {
            return Ok(identity);
        }
        let request = AuthenticateRequest { key: secret.to_owned() };
        let left = until.saturating_duration_since(Instant::now());
        let agent = self.client.with_request_id(id.as_str()).service("agent").deadline(left);
        match agent.call::<Authenticate>(request).await {
            Ok(reply) => {
                let identity = Arc::new(Identity { secret: secret.to_owned(), principal: reply.principal });
                self.remember(digest, &identity);
                Ok(identity)
            }
            Err(failure) if failure.code == Code::PermissionDenied => {
                let reason = if secret.starts_with(TOKEN_PREFIX) { Reason::ENDED } else { Reason::UNKNOWN };
                Err(self.refuse(reason).await)
            }
            Err(failure) => Err(Failure { changed: acp_base::Change::None, ..failure }.into()),
        }
    }

    fn remembered(&self, digest: &[u8; 32]) -> Option<Arc<Identity>> {
        let known = self.known.lock();
        let (identity, until) = known.get(digest)?;
        (*until > Instant::now()).then(|| Arc::clone(identity))
    }

    fn remember(&self, digest: [u8; 32], identity: &Arc<Identity>) {
        let now = Instant::now();
        let mut known = self.known.lock();
        if known.len() >= KNOWN_MAX {
            known.retain(|_, (_, until)| *until > now);
        }
        if known.len() < KNOWN_MAX {
            known.insert(digest, (Arc::clone(identity), now + KNOWN_FOR));
        }
    }

    /// Counts and logs a refusal, and delays its response.
    async fn refuse(&self, reason: Reason) -> Refusal {
        metrics::refused(reason.name);
        self.log(reason);
        let Ok(_penalty) = self.penalties.try_acquire() else { return Refusal::too_many_failures() };
        tokio::time::sleep(PENALTY).await;
        Refusal::unauthenticated(reason.detail)
    }

    fn log(&self, reason: Reason) {
        let now = Instant::now();
        let mut refusals = self.refusals.lock();
        let omitted = match refusals.get_mut(reason.name) {
            Some(refused) if now.duration_since(refused.logged) < REFUSAL_PERIOD => {
                refused.since += 1;
                return;
            }
            Some(refused) => std::mem::replace(refused, RefusalLog { logged: now, since: 0 }).since,
            None => {
                refusals.insert(reason.name, RefusalLog { logged: now, since: 0 });
                0
            }
        };
        drop(refusals);
        tracing::warn!(reason = reason.name, omitted, "a request without a valid API key was refused");
    }
}

/// Reason why a request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reason {
    name: &'static str,
    detail: &'static str,
}

impl Reason {
    pub const MISSING: Self = Self {
        name: "missing",
        detail: "the request has no API key: send the header `Authorization: Bearer acpk....`; to create a key: \
            acpctl key create NAME --scope read",
    };
    pub const MALFORMED: Self = Self {
        name: "malformed",
        detail: "the header Authorization is not of the form: Bearer acpk.<64 hexadecimal digits>",
    };
    const UNKNOWN: Self = Self {
        name: "unknown",
        detail: "the API key is unknown, revoked or expired, or its owner has no access; to see why: acpctl access list",
    };
    const ENDED: Self =
        Self { name: "session", detail: "the session has ended, or its user has no access; sign in again" };
}

pub fn secret(headers: &HeaderMap) -> Result<&str, Reason> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let value = values.next().ok_or(Reason::MISSING)?;
    let text = value.to_str().map_err(|_not_ascii| Reason::MALFORMED)?;
    let (scheme, secret) = text.split_once(' ').ok_or(Reason::MALFORMED)?;
    let is_key = |digits: &str| digits.len() == SECRET_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_shaped = secret.strip_prefix(SECRET_PREFIX).is_some_and(is_key) || secret.starts_with(TOKEN_PREFIX);
    let is_alone = values.next().is_none() && scheme.eq_ignore_ascii_case("Bearer");
    if is_shaped && is_alone { Ok(secret) } else { Err(Reason::MALFORMED) }
}
