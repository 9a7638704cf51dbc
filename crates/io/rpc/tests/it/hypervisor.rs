//! A hypervisor that counts its calls.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use acp_base::Failure;
use acp_dev_fakes::{Nodes, only};
use acp_io_daemon::Router;
use acp_wire_api::{
    hypervisor::StopSystem,
    jobs::{Get, StartedJob},
};

/// Adds a hypervisor that counts deletions. The deletion of a system named `forever` never ends. Only the second
/// question about a job is answered.
pub(crate) fn add(nodes: &mut Nodes, node: &str) -> Arc<AtomicU32> {
    let counted = Arc::new(AtomicU32::new(0));
    let mut router = Router::new();
    let mut routes = router.with(&counted);
    routes.once::<StopSystem, _>(|count, call| {
        count.fetch_add(1, Ordering::SeqCst);
        async move {
            if call.request.name.as_str() == "forever" {
                std::future::pending::<()>().await;
            }
            Ok(StartedJob::default())
        }
    });
    routes.once::<Get, _>(|count, _call| {
        let is_first = count.fetch_add(1, Ordering::SeqCst) == 0;
        async move {
            if is_first {
                std::future::pending::<()>().await;
            }
            Err(Failure::not_found("no such job"))
        }
    });
    let interfaces =
        vec![only::<StopSystem>(acp_wire_api::hypervisor::interface()), only::<Get>(acp_wire_api::jobs::interface())];
    nodes.add(node, "hypervisor", interfaces, router);
    counted
}
