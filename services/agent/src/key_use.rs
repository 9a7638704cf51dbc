//! Tells the hub when API keys are used, so that admins can find those that nobody needs.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use acp_base::Mutex;
use acp_io_pki::Fingerprint;
use acp_wire_api::{
    hub::{KEY_USE_PERIOD_MS, KeyUse, RecordKeyUse},
    principal::TOKEN_PREFIX,
};
use tokio::time::Instant;

use crate::node::Node;

/// The times of the last reports, by the hash of the secret. It has only keys that were valid.
#[derive(Debug, Default)]
pub(crate) struct KeyUses(Mutex<BTreeMap<String, Instant>>);

/// Reports the use of a secret in the background, at most once per period.
pub(crate) async fn report(node: &Arc<Node>, secret: &str, from: Option<String>) {
    let (hash, period) = (Fingerprint::of(secret.as_bytes()).to_string(), Duration::from_millis(KEY_USE_PERIOD_MS));
    if secret.starts_with(TOKEN_PREFIX) || node.key_uses.0.lock().get(&hash).is_some_and(|last| last.elapsed() < period)
    {
        return;
    }
    let Ok(principal) = node.verify(secret).await.map(|key| key.principal(None, None)) else { return };
    {
        let mut known = node.key_uses.0.lock();
        known.retain(|_hash, last| last.elapsed() < period);
        known.insert(hash, Instant::now());
    }
    // Root of a node uses its key for most commands.
    let Some(key) = principal.uid.filter(|_| !principal.name.is_some_and(|name| name.contains('@'))) else { return };
    let hub = node.context.client.service("hub");
    node.context.spawn("use of a key", async move {
        if let Err(failure) = hub.call::<RecordKeyUse>(KeyUse { key, from }).await {
            tracing::debug!(%failure, "cannot record the use of a key");
        }
    });
}
