//! Sessions and sign-in links. Their secrets are stored as hashes. API keys are stored as they are, because each call
//! needs them.
//!
//! **Invariants**: everything is in memory and ends with this daemon. All connections of a session are closed when it
//! ends.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    fmt,
    future::Future,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use acp_base::{Failure, Mutex};
use acp_io_pki::{Fingerprint, random};
use acp_io_rpc::Client;
use tokio::time::timeout_at;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::limits::{LINK_LIFETIME, LINKS_MAX, SESSION_LIFETIME, SESSIONS_MAX, SESSIONS_PER_KEY_MAX};

/// Secret of an API key, or the token of a user. It is only sent to the API and the agent.
#[derive(Clone)]
pub(crate) struct Key {
    secret: Arc<str>,
    /// Address of the client, for the audit log.
    pub(crate) from: Option<IpAddr>,
}

impl Key {
    pub(crate) fn new(secret: &str) -> Self {
        Self { secret: secret.into(), from: None }
    }

    /// Returns the key as this client has presented it.
    pub(crate) fn presented_by(self, from: IpAddr) -> Self {
        Self { from: Some(from), ..self }
    }

    /// Returns a client with the permissions of the key.
    pub(crate) fn client(&self, client: &Client) -> Client {
        client.with_key_from(&self.secret, self.from)
    }

    pub(crate) fn secret(&self) -> &str {
        &self.secret
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

/// API key of a session or sign-in link.
#[derive(Debug)]
struct Entry {
    key: Key,
    /// Hash of the second secret that the page has to send.
    page: Option<String>,
    until: Instant,
    /// Cancelled when this entry is removed.
    end: CancellationToken,
    _removed: DropGuard,
}

impl Entry {
    fn new(key: Key, page: Option<String>, until: Instant) -> Self {
        let end = CancellationToken::new();
        Self { key, page, until, _removed: end.clone().drop_guard(), end }
    }
}

/// Entries by the hash of their secret.
#[derive(Debug, Default)]
struct SecretTable(BTreeMap<String, Entry>);

impl SecretTable {
    /// Adds an entry and returns its secret. If there are too many, the key with the most loses its oldest.
    fn keep(&mut self, key: Key, page: Option<&str>, lifetime: Duration, max: usize) -> Result<String, Failure> {
        let (now, mut counts) = (Instant::now(), BTreeMap::<Arc<str>, usize>::new());
        self.0.retain(|_hash, entry| entry.until > now);
        self.0.values().for_each(|entry| *counts.entry(Arc::clone(&entry.key.secret)).or_default() += 1);
        let has_enough = counts.get(&key.secret).is_some_and(|count| *count >= SESSIONS_PER_KEY_MAX);
        if has_enough || self.0.len() >= max {
            let candidates = self.0.iter().filter(|(_hash, entry)| !has_enough || entry.key.secret == key.secret);
            let oldest = candidates.min_by_key(|(_hash, entry)| (Reverse(counts[&entry.key.secret]), entry.until));
            oldest.map(|(hash, _entry)| hash.clone()).map(|hash| self.0.remove(&hash));
        }
        let bytes: [u8; 32] = random().map_err(|error| Failure::internal(format!("no random numbers: {error}")))?;
        let secret: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        self.0.insert(hash(&secret), Entry::new(key, page.map(hash), now + lifetime));
        Ok(secret)
    }
}

fn hash(secret: &str) -> String {
    Fingerprint::of(secret.as_bytes()).to_string()
}

/// Sessions and sign-in links.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    sessions: Mutex<SecretTable>,
    links: Mutex<SecretTable>,
}

impl Sessions {
    /// Creates a link that can be used once to sign in with this API key.
    pub(crate) fn link(&self, key: String) -> Result<String, Failure> {
        self.links.lock().keep(Key::new(&key), None, LINK_LIFETIME, LINKS_MAX)
    }

    /// Uses up a link and returns its API key.
    pub(crate) fn follow(&self, link: &str) -> Option<Key> {
        let entry = self.links.lock().0.remove(&hash(link))?;
        (entry.until > Instant::now()).then(|| entry.key.clone())
    }

    /// Starts a session with a valid API key and returns its secret. `page` is the second secret that the page will
    /// send.
    pub(crate) fn begin(&self, key: Key, page: Option<&str>) -> Result<String, Failure> {
        self.sessions.lock().keep(key, page, SESSION_LIFETIME, SESSIONS_MAX)
    }

    pub(crate) fn key(&self, secret: &str, page: Option<&str>) -> Option<Key> {
        let sessions = self.sessions.lock();
        let entry = sessions.0.get(&hash(secret))?;
        let is_its_page = entry.page.is_none() || entry.page == page.map(hash);
        (is_its_page && entry.until > Instant::now()).then(|| entry.key.clone())
    }

    /// Waits until a session has ended, because it has expired, the user has signed out, or there were too many
    /// sessions.
    pub(crate) fn ended(&self, secret: &str) -> impl Future<Output = ()> + Send + use<> {
        let entry = self.sessions.lock().0.get(&hash(secret)).map(|entry| (entry.until, entry.end.clone()));
        async move {
            if let Some((until, end)) = entry {
                drop(timeout_at(until.into(), end.cancelled()).await);
            }
        }
    }

    /// Ends a session, and all earlier ones of the same browser, whose windows may still be open.
    pub(crate) fn end(&self, secret: &str) {
        let mut sessions = self.sessions.lock();
        let ended = sessions.0.remove(&hash(secret));
        if let Some(page) = ended.and_then(|ended| ended.page) {
            sessions.0.retain(|_hash, entry| entry.page.as_ref() != Some(&page));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_is_single_use_and_an_ended_session_is_invalid() {
        let sessions = Sessions::default();
        let link = sessions.link("acpk.1".into()).expect("made");
        assert!(sessions.key(&link, None).is_none(), "a link is no session");
        let key = sessions.follow(&link).expect("it works");
        assert!(sessions.follow(&link).is_none(), "once");
        let secret = sessions.begin(key, None).expect("begun");
        assert_eq!(sessions.key(&secret, None).expect("known").secret(), "acpk.1");
        sessions.end(&secret);
        assert!(sessions.key(&secret, None).is_none());
    }

    #[test]
    fn sign_out_ends_earlier_sessions_of_the_same_browser() {
        let sessions = Sessions::default();
        let begin = |page| sessions.begin(Key::new("a"), page).expect("begun");
        let [first, second, other] = [Some("1"), Some("1"), Some("2")].map(begin);
        let alone = [None, None].map(begin);
        sessions.end(&second);
        assert!(sessions.key(&first, Some("1")).is_none(), "its window is open, with another cookie");
        assert!(sessions.key(&other, Some("2")).is_some());
        sessions.end(&alone[0]);
        assert!(sessions.key(&alone[1], None).is_some(), "nobody knows whose these are");
    }

    #[tokio::test(start_paused = true)]
    async fn waiters_are_notified_when_a_session_ends_or_expires() {
        let sessions = Sessions::default();
        let [left, forgotten] = ["a", "b"].map(|key| sessions.begin(Key::new(key), None).expect("begun"));
        let begun = tokio::time::Instant::now();
        let ended = sessions.ended(&left);
        sessions.end(&left);
        ended.await;
        assert!(begun.elapsed() < Duration::from_secs(1), "at once");
        sessions.ended(&forgotten).await;
        assert!(begun.elapsed() > SESSION_LIFETIME - Duration::from_secs(60), "with its time");
    }

    #[test]
    fn a_flood_of_sessions_ends_only_those_of_its_key() {
        let sessions = Sessions::default();
        let begin = |key| sessions.begin(Key::new(key), None).expect("begun");
        let admin = begin("admin");
        let flood: Vec<_> = (0..=SESSIONS_MAX).map(|_| begin("reader")).collect();
        assert!(sessions.key(&admin, None).is_some());
        assert_eq!(flood.iter().filter(|one| sessions.key(one, None).is_some()).count(), SESSIONS_PER_KEY_MAX);
    }

    #[test]
    fn secret_that_expires_first_is_evicted() {
        let mut held = SecretTable::default();
        let first = held.keep(Key::new("a"), None, Duration::from_secs(10), 2).expect("kept");
        let second = held.keep(Key::new("b"), None, Duration::from_secs(5), 2).expect("kept");
        held.keep(Key::new("c"), None, Duration::from_secs(20), 2).expect("kept");
        assert!(held.0.contains_key(&hash(&first)) && !held.0.contains_key(&hash(&second)));
    }
}
