//! Handlers of the interface `acp.agent`. They make only one decision: a copy of a node that runs on another host
//! rejects all calls.

use crate::delegation;
use acp_io_daemon::PreparedCall;
use acp_wire_api::delegation::ListDelegationsReply;
use acp_wire_api::plan::Plan;
use std::{
    future::{Future, ready},
    sync::Arc,
};

use acp_base::Failure;
use acp_io_daemon::{Call, Router};
use acp_wire_api::{
    Empty, Method,
    agent::{self as api, AuthenticateReply},
};

use crate::{cluster, measure, node::Node, node_assignment, open, report};

/// Registers all methods of `acp.agent`.
pub(crate) fn router(node: &Arc<Node>) -> Router {
    let mut router = Router::new();
    once::<api::GetStatus, _, _>(&mut router, node, |node, _call| ready(Ok(report::status(&node))));
    once::<api::ListMembers, _, _>(&mut router, node, |node, _call| ready(Ok(report::members(&node))));
    once::<api::Authenticate, _, _>(&mut router, node, |node, call| authenticate(node, call.request.key));
    once::<api::InitCluster, _, _>(&mut router, node, |node, mut call| async move {
        call.caller.check_recent_sign_in("creating a cluster")?;
        cluster::add_root_key(&node, &call.caller, &mut call.request.root_key_hash).await?;
        cluster::whole(Arc::clone(&node), cluster::init(node, call.request)).await
    });
    once::<api::Introduce, _, _>(&mut router, node, |node, call| cluster::introduce(node, call.request));
    once::<api::CheckDelegation, _, _>(&mut router, node, |node, call| async move {
        let job = delegation::verify_own(&node, call.request).await?;
        Ok(AuthenticateReply { principal: job.principal(None, None) })
    });
    once::<api::ListDelegations, _, _>(&mut router, node, |node, _call| async move {
        delegation::list(&node).await.map(|delegations| ListDelegationsReply { delegations })
    });
    once::<api::LeaveCluster, _, _>(&mut router, node, |node, call| {
        cluster::whole(Arc::clone(&node), cluster::leave(node, call.request))
    });
    once::<api::Rejoin, _, _>(&mut router, node, |node, call| {
        cluster::whole(Arc::clone(&node), cluster::rejoin(node, call.request))
    });
    let mut routes = router.with(node);
    routes.planned::<api::JoinCluster, _>(|node, mut call| async move {
        node.is_itself()?;
        call.caller.check_recent_sign_in("joining a cluster")?;
        // The hub makes the same checks for the real call.
        let plan = if call.context.is_plan { cluster::plan(&node, &call.request).await? } else { Plan::default() };
        Ok(PreparedCall::new(plan, async move {
            cluster::add_root_key(&node, &call.caller, &mut call.request.root_key_hash).await?;
            cluster::whole(Arc::clone(&node), cluster::join(node, call.request)).await
        }))
    });
    routes.stream::<api::RequestJoin, _>(|node, call, sink| async move {
        node.is_itself()?;
        cluster::request(node, call, sink).await
    });
    routes.stream::<api::WatchNode, _>(|followed, _call, sink| node_assignment::follow(followed, sink));
    routes.upgrade::<api::Open, _, _, _>(|node, call| async move {
        node.is_itself()?;
        open::open(node, call).await
    });
    router.upgrade::<api::Measure, _, _, _, _>(|call| async move {
        measure::check(&call.request)?;
        Ok((Empty {}, move |io| measure::run(call.request, io)))
    });
    router
}

fn once<M, H, F>(router: &mut Router, node: &Arc<Node>, handler: H)
where
    M: Method,
    H: Fn(Arc<Node>, Call<M>) -> F + Send + Sync + 'static,
    F: Future<Output = Result<M::Reply, Failure>> + Send + 'static,
{
    let mut routes = router.with(node);
    routes.once::<M, _>(move |node, call| {
        let answer = node.is_itself().map(|()| handler(node, call));
        async move { answer?.await }
    });
}

async fn authenticate(node: Arc<Node>, secret: String) -> Result<AuthenticateReply, Failure> {
    Ok(AuthenticateReply { principal: node.verify(&secret).await?.principal(None, None) })
}
