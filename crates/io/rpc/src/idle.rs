//! Pool of idle conversations.

use std::{collections::BTreeMap, sync::Arc};

use acp_base::Mutex;
use tokio::time::Instant;

use crate::{Conversation, route::Route};

/// Maximum number of idle conversations per route. It is the usual number of concurrent calls from the REST API to one
/// service with one API key.
const CONVERSATIONS_MAX: usize = 32;

/// Maximum number of routes with idle conversations: the services of a node, plus some hundred systems, nodes or API
/// keys.
const ROUTES_MAX: usize = 256;

/// Conversations by route, each with the time of its last use. The newest is at the end.
type IdleByRoute = BTreeMap<Arc<Route>, Vec<(Conversation, Instant)>>;

/// Pool of idle conversations.
#[derive(Debug, Default)]
pub(crate) struct IdlePool {
    kept: Mutex<IdleByRoute>,
}

impl IdlePool {
    pub(crate) fn take(&self, route: &Route) -> Option<Conversation> {
        self.kept.lock().get_mut(route)?.pop().map(|(conversation, _since)| conversation)
    }

    pub(crate) fn keep(&self, route: &Arc<Route>, conversation: Conversation) {
        let mut kept = self.kept.lock();
        if kept.len() >= ROUTES_MAX && !kept.contains_key(route) {
            make_room(&mut kept);
        }
        let conversations = kept.entry(Arc::clone(route)).or_default();
        if conversations.len() < CONVERSATIONS_MAX {
            conversations.push((conversation, Instant::now()));
        }
    }

    /// Removes all conversations of this route.
    pub(crate) fn forget(&self, route: &Route) {
        self.kept.lock().remove(route);
    }
}

/// Removes routes without conversations. If there are none, removes the route that has been unused for the longest
/// time.
fn make_room(kept: &mut IdleByRoute) {
    kept.retain(|_, conversations| !conversations.is_empty());
    if kept.len() < ROUTES_MAX {
        return;
    }
    let last_used = |conversations: &[(Conversation, Instant)]| conversations.last().map(|(_, since)| *since);
    let oldest = kept.iter().min_by_key(|(_, conversations)| last_used(conversations));
    if let Some(route) = oldest.map(|(route, _)| Arc::clone(route)) {
        kept.remove(&route);
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::net::UnixListener, time::Duration};

    use super::*;

    fn route(number: usize) -> Arc<Route> {
        let (service, instance) = ("vmm".to_owned(), Some(number.to_string()));
        Arc::new(Route {
            service,
            instance,
            node: None,
            key: None,
            bulk: false,
            controller: false,
            own: false,
            needs_handle: false,
        })
    }

    #[tokio::test]
    async fn the_pool_evicts_the_oldest_routes_and_limits_connections_per_route() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("s");
        let listener = UnixListener::bind(&path).expect("bound");
        let connect = async || {
            let conversation = Conversation::connect(&path, "s", Instant::now() + Duration::from_secs(10)).await;
            drop(listener.accept().expect("accepted"));
            conversation.expect("connected")
        };
        let idle = IdlePool::default();
        for number in 0..ROUTES_MAX + 10 {
            idle.keep(&route(number), connect().await);
        }
        let kept: Vec<_> = (0..ROUTES_MAX + 10).map(|number| idle.take(&route(number)).is_some()).collect();
        assert_eq!(kept.iter().position(|is_kept| *is_kept), Some(10), "the oldest went first");
        assert!(kept[10..].iter().all(|is_kept| *is_kept));
        for _ in 0..CONVERSATIONS_MAX + 2 {
            idle.keep(&route(0), connect().await);
        }
        let count = std::iter::from_fn(|| idle.take(&route(0))).count();
        assert_eq!(count, CONVERSATIONS_MAX);
    }
}
