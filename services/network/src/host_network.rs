//! Changes of the host's links, as jobs. The root helper makes them. This module checks that the host stays connected.

mod checks;
mod filters;
pub(crate) mod monitor;

use std::{path::PathBuf, sync::Arc, time::Duration};

use acp_base::Failure;
use acp_core_network::host_links::{Change, Request};
use acp_io_daemon::{Context, PreparedCall, Router};
use acp_io_failpoint::point;
use acp_io_jobs::{InterruptedJob, JobHandle, Jobs};
use acp_io_netlink::Netlink;
use acp_io_rpc::{Helper, Unit};
use acp_wire_api::{
    jobs::StartedJob,
    network::{
        ConfirmLink, ConfirmLinkReply, HostFirewallReply, ListLinks, ListLinksReply, OpenHostFirewall, ResetLink,
        SetLink, SetLinkRequest,
    },
    plan::Plan,
};
use acp_wire_model::{Kind, node::NodeLink};
use checks::Checks;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::{
    sync::{Mutex, oneshot, watch},
    time::{Instant, timeout_at},
};

use crate::host_helper::{self, ROLLBACK_AFTER, Summary};

/// Time limit of the helper. Its longest request registers with three firewalls.
const HELPER_LIMIT: Duration = Duration::from_secs(200);

/// Time in which everything must work again. A switch may block a port for 30 s.
const TRIAL_TIME: Duration = Duration::from_secs(60);

/// Time before the timer of systemd at which this service rolls back itself, so that it can report the reason.
const ROLLBACK_EARLIER: Duration = Duration::from_secs(10);

/// Channel of the job that waits for a confirmation, and the reply to that.
type Confirmation = (oneshot::Sender<()>, ConfirmLinkReply);

/// Access to the links and the firewall of the host. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct HostNetwork {
    context: Context,
    netlink: Netlink,
    nft: String,
    jobs: Jobs,
    helper: Arc<Mutex<Helper>>,
    confirmation: Arc<Mutex<Option<Confirmation>>>,
    /// The links after the last reconcile.
    pub(crate) links: watch::Sender<Vec<NodeLink>>,
}

impl HostNetwork {
    /// Rolls back the changes that a restart has interrupted.
    pub(crate) fn start(
        context: &Context,
        netlink: Netlink,
        nft: String,
        (jobs, interrupted): (Jobs, Vec<InterruptedJob>),
    ) -> Self {
        let helper = Arc::new(Mutex::new(Helper::new(Unit::new(&context.client, "host-network", "all"))));
        let host = Self {
            context: context.clone(),
            netlink,
            nft,
            jobs,
            helper,
            confirmation: Arc::default(),
            links: watch::Sender::default(),
        };
        // A helper that has died with its node would count as a failed service until the next request.
        if let Ok(mut helper) = Arc::clone(&host.helper).try_lock_owned() {
            context.spawn("removal of the previous helper", async move { drop(helper.stop().await) });
        }
        for (job, _detail) in interrupted {
            let host = host.clone();
            context.spawn("rollback of a link", async move {
                let text = match host.ask::<()>(&host_helper::Request::RollBack).await {
                    Ok(()) => "the network service was restarted during the change, which was undone unless it had passed its checks".to_owned(),
                    Err(failure) => format!("the network service was restarted during the change, and the rollback has failed: {failure}"),
                };
                job.finish(Err(Failure::unavailable(format!("{text}; see: acpctl node link list"))));
            });
        }
        host
    }

    pub(crate) fn routes(&self, router: &mut Router) {
        let mut routes = router.with(self);
        routes.once::<ListLinks, _>(|own, _call| own.list());
        routes.planned::<SetLink, _>(|own, call| own.set(call.request));
        routes.planned::<ResetLink, _>(|own, call| own.prepare(Request::Reset(call.request.link)));
        routes.planned::<ConfirmLink, _>(|own, _call| own.confirm());
        routes.planned::<OpenHostFirewall, _>(|own, _call| std::future::ready(Ok(own.open_firewall())));
        acp_io_jobs::routes(router, self.jobs.clone());
    }

    pub(crate) async fn ask<T: DeserializeOwned>(&self, request: &host_helper::Request) -> Result<T, Failure> {
        self.helper.lock().await.call(request, HELPER_LIMIT).await
    }

    /// Returns the path of a file that exists after the first change of a link.
    fn marker(&self) -> PathBuf {
        self.context.paths.state.join("has-links")
    }

    async fn list(self) -> Result<ListLinksReply, Failure> {
        let mut managers = self.ask::<Summary>(&host_helper::Request::Inspect).await?.managers;
        let links = self.links.borrow().clone().into_iter();
        Ok(ListLinksReply {
            links: links.map(|link| NodeLink { manager: managers.remove(&link.link), ..link }).collect(),
        })
    }

    async fn set(self, request: SetLinkRequest) -> Result<PreparedCall<StartedJob>, Failure> {
        if !request.link.contains(['+', '.'])
            && request == (SetLinkRequest { link: request.link.clone(), ..SetLinkRequest::default() })
        {
            return Err(Failure::invalid("nothing to change: give --address, --gateway, --dns or --mtu"));
        }
        self.prepare(Request::Set(request)).await
    }

    async fn prepare(self, request: Request) -> Result<PreparedCall<StartedJob>, Failure> {
        let mut plan = Plan { effects: self.plan(&request).await?.effects, ..Plan::default() };
        if !plan.effects.is_empty() {
            plan = plan.without_checking("whether the gateway, the DNS servers and the other nodes answer afterwards");
        }
        Ok(PreparedCall::new(plan, async move {
            let job = self.begin(&request)?;
            let started = StartedJob::new(job.id());
            self.context
                .clone()
                .spawn("change of a link", async move { job.finish(self.change(&request, &job).await) });
            Ok(started)
        }))
    }

    /// Returns the change for a request, unless something prevents it.
    pub(crate) async fn plan(&self, request: &Request) -> Result<Change, Failure> {
        self.jobs.admit(Kind::Node, self.context.node().as_str())?;
        self.checked_change(request).await
    }

    async fn checked_change(&self, request: &Request) -> Result<Change, Failure> {
        let change: Change = self.ask(&host_helper::Request::Plan(request.clone())).await?;
        let top = &change.top;
        for link in &change.moved_from {
            let legacy = filters::naming_legacy(link, top).await.map_err(Failure::precondition)?;
            if let Some(place) = filters::naming(&self.nft, link, top).await.or(legacy) {
                return Err(Failure::precondition(format!(
                    "a rule of the packet filter names {link} ({place}): add the same rule for {top}, which will carry the node's traffic"
                )));
            }
        }
        Ok(change)
    }

    fn begin(&self, request: &Request) -> Result<JobHandle, Failure> {
        let verb = if matches!(request, Request::Set(_) | Request::AddBridge(_)) { "link set" } else { "link reset" };
        self.jobs.begin(verb, Kind::Node, self.context.node().as_str(), Value::Null, false)
    }

    /// Makes a change as a job, and waits for its end.
    pub(crate) async fn run(&self, request: &Request) -> Result<(), Failure> {
        let job = self.begin(request)?;
        let result = self.change(request, &job).await;
        job.finish(result.clone());
        result
    }

    async fn change(&self, request: &Request, job: &JobHandle) -> Result<(), Failure> {
        job.step("recording what works now", None);
        let planned = self.checked_change(request).await?;
        if planned.before == planned.after {
            job.set_result(json!({ "note": "it already has these settings" }));
            return Ok(());
        }
        let checks = Checks::record(self, request, &planned).await?;
        std::fs::write(self.marker(), "")
            .map_err(|error| Failure::unavailable(format!("cannot record the change: {error}")))?;
        let Err(failure) = self.try_and_commit(request, &checks, job).await else {
            job.set_result(json!({ "note": planned.effects.join("; ") }));
            return Ok(());
        };
        job.step("rolling back", None);
        let link = request.link();
        Err(match self.ask::<()>(&host_helper::Request::RollBack).await {
            Ok(()) => {
                checks.wait_for_rollback(self).await;
                Failure::precondition(format!("the change of {link} was rolled back: {}", failure.message))
            }
            Err(other) => Failure::unavailable(format!(
                "the change of {link} has failed: {}; systemd repeats the rollback, which has failed too: {other}",
                failure.message
            )),
        })
    }

    async fn try_and_commit(&self, request: &Request, checks: &Checks, job: &JobHandle) -> Result<(), Failure> {
        job.step("applying the change", None);
        let begun = Instant::now();
        self.ask::<Change>(&host_helper::Request::Try(request.clone())).await?;
        point("network.link.tried")?;
        job.step("checking that everything works again", None);
        checks.pass_before(self, begun + TRIAL_TIME).await.map_err(Failure::precondition)?;
        if let Some(reason) = checks.needs_confirmation().await {
            let command = format!("acpctl node link confirm {}", self.context.node());
            if !matches!(request, Request::Set(_) | Request::Reset(_)) {
                return Err(Failure::precondition(reason));
            }
            job.step(&format!("{reason}; to keep the change, connect again and run: {command}"), None);
            let (confirm, confirmed) = oneshot::channel();
            *self.confirmation.lock().await =
                Some((confirm, ConfirmLinkReply { address: checks.new_cluster_address().await }));
            let late = |_elapsed| Failure::precondition(format!("{reason}, and nobody has run `{command}` in time"));
            drop(timeout_at(begun + ROLLBACK_AFTER - ROLLBACK_EARLIER, confirmed).await.map_err(late)?);
        }
        job.step("saving the change", None);
        self.ask(&host_helper::Request::Commit).await
    }

    async fn confirm(self) -> Result<PreparedCall<ConfirmLinkReply>, Failure> {
        let none = || Failure::precondition("no change of a link is waiting for a confirmation; see: acpctl job list");
        if self.confirmation.lock().await.as_ref().is_none_or(|(confirm, _reply)| confirm.is_closed()) {
            return Err(none());
        }
        Ok(PreparedCall::new(Plan::effect("the change of the link is kept"), async move {
            let waiting = self.confirmation.lock().await.take();
            waiting.and_then(|(confirm, reply)| confirm.send(()).ok().map(|()| reply)).ok_or_else(none)
        }))
    }

    fn open_firewall(self) -> PreparedCall<HostFirewallReply> {
        let plan = Plan::effect(
            "ufw or firewalld accepts the traffic of other nodes, overlays, VRRP and the web interface on all cards",
        );
        PreparedCall::new(plan.without_checking("whether one of them is active"), async move {
            let port = checks::members(&self).await.0.map_or(acp_wire_api::agent::PORT_DEFAULT, |own| own.port());
            Ok(HostFirewallReply {
                summary: self.ask(&host_helper::Request::OpenFirewall(port)).await?,
                is_blocking: false,
            })
        })
    }
}
