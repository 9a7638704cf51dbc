//! Search for a better source of the log. It runs next to the current stream and does not delay it.

use std::{fmt, future::Future, pin::Pin};

use acp_io_rpc::Client;
use acp_wire_api::cluster::FollowRequest;

use super::choice;
use crate::source::Source;

/// A running search, or none.
#[derive(Default)]
pub(super) struct Search(Option<Pin<Box<dyn Future<Output = bool> + Send>>>);

impl fmt::Debug for Search {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Search").field(&self.is_under_way()).finish()
    }
}

impl Search {
    /// Tries these sources in the order of preference. Only a source with a quorum counts as better.
    pub(super) fn begin(client: Client, sources: Vec<Source>, request: FollowRequest) -> Self {
        Self(Some(Box::pin(async move {
            choice::first(&client, &sources, &request).await.is_ok_and(|opened| !opened.is_degraded())
        })))
    }

    /// Returns whether the search is running.
    pub(super) const fn is_under_way(&self) -> bool {
        self.0.is_some()
    }

    /// Waits for the end of the search and returns whether there is a better source. Without a search, it waits
    /// forever. Cancel-safe.
    pub(super) async fn found(&mut self) -> bool {
        let Some(search) = &mut self.0 else { return std::future::pending().await };
        let is_better = search.await;
        self.0 = None;
        is_better
    }
}
