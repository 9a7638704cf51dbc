//! Shared state of all requests.

use acp_io_daemon::{Context, Health, Tasks};
use acp_io_rpc::Client;
use tokio_util::sync::CancellationToken;

use crate::{access::Authenticator, idempotency::IdempotencyStore, watches::Watches};

/// Shared state of all requests.
#[derive(Debug)]
pub(crate) struct App {
    pub(crate) context: Context,
    /// Client with the rights of this daemon. Each request gets its own client with the rights of its API key.
    pub(crate) client: Client,
    pub(crate) health: Health,
    pub(crate) tasks: Tasks,
    pub(crate) drain: CancellationToken,
    pub(crate) authenticator: Authenticator,
    pub(crate) answers: IdempotencyStore,
    pub(crate) watches: Watches,
}

impl App {
    pub(crate) fn new(context: &Context, answers: IdempotencyStore) -> Self {
        Self {
            context: context.clone(),
            client: context.client.clone(),
            health: context.health.clone(),
            tasks: context.tasks.clone(),
            drain: context.drain.clone(),
            authenticator: Authenticator::new(context.client.clone()),
            answers,
            watches: Watches::default(),
        }
    }
}
