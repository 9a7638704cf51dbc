//! Handlers of the interface `acp.hub`. They convert requests and replies, and make no decisions.

mod accounts;
mod admission;
mod announce;
mod delegations;
mod detect;
mod follow;
mod keys;
mod local_voter;
mod log;
mod members;
mod node_list;
mod nodes;
mod quorum;
mod recovery;
mod requests;
mod secrets;
mod session;
mod site;
mod upgrade;
mod verdicts;
mod watch;

use std::{sync::Arc, time::Duration};

use acp_base::{Code, Failure, Uid, WallTime};
use acp_core_membership::{Command, Outcome};
use acp_io_daemon::{CallContext, Caller, Context, PreparedCall, Refusals, Router, Tasks, wall_now};
use acp_io_pki::{Request, Validity};
use acp_wire_api::{Empty, hub as api, plan::Plan};
use acp_wire_model::entry::Action;
pub(crate) use keys::{Keyring, keep as keep_keys};
use rustls::pki_types::UnixTime;
pub(crate) use session::{Leases, expire};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
pub(crate) use verdicts::{VerdictTracker, judge};

use crate::{
    Config, audit,
    clocks::Clocks,
    commit_progress::CommitProgress,
    degraded::DegradationMonitor,
    error::pki_failure,
    founding::LogLifecycle,
    local_voter::LocalVoter,
    log::Replica,
    metrics,
    node_watch::NodeView,
    orders::{Draft, Orders, until},
    peer_request::{PeerReply, PeerRequest},
    presence::Presence,
    snapshot::Snapshot,
};

/// Time limit for asking the leader for the current time. If it is exceeded, this hub uses its own clock.
const TIME_LIMIT: Duration = Duration::from_secs(1);

/// Shared state of the handlers.
#[derive(Debug)]
pub(crate) struct App {
    pub(crate) context: Context,
    pub(crate) config: Config,
    pub(crate) local_voter: Arc<LocalVoter>,
    pub(crate) orders: Orders,
    pub(crate) replica: Replica,
    pub(crate) presence: Presence,
    pub(crate) clocks: Clocks,
    pub(crate) node_view: NodeView,
    pub(crate) commit_progress: CommitProgress,
    pub(crate) degraded: DegradationMonitor,
    pub(crate) founding: LogLifecycle,
    pub(crate) leases: Leases,
    pub(crate) keys: Keyring,
    pub(crate) verdicts: VerdictTracker,
    pub(crate) refusals: Refusals,
    pub(crate) tasks: Tasks,
    pub(crate) drain: CancellationToken,
}

/// Converts a membership command to a log entry.
pub(crate) fn membership(actor: &str, request: &str, command: &Command) -> Result<Draft, Failure> {
    let command = serde_json::to_value(command).map_err(|error| Failure::internal(error.to_string()))?;
    Ok(Draft::new(actor, request, Action::Membership { command }))
}

fn changes_nothing(snapshot: &Snapshot, command: &Command) -> bool {
    snapshot.state.clone().apply(command.clone(), wall_now().0) == Ok(Outcome::Unchanged)
}

impl App {
    fn snapshot(&self) -> Arc<Snapshot> {
        self.replica.snapshot()
    }

    /// Executes a command and returns the membership that includes it. If the caller disconnects, the command
    /// continues. A command that changes nothing gets no entry in the log.
    async fn command(
        &self,
        command: Command,
        caller: &Caller,
        context: &CallContext,
    ) -> Result<Arc<Snapshot>, Failure> {
        self.local_voter.has_begun()?;
        let before = self.snapshot();
        if changes_nothing(&before, &command) {
            // This hub may not have applied another confirmed change yet.
            let newest = self.newest(context).await?;
            if changes_nothing(&newest, &command) {
                return Ok(newest);
            }
        }
        let draft = membership(&caller.actor(), &context.id, &command)?;
        let index = self.orders.order_one(draft, context.deadline).await?;
        let after = self.applied(index, context).await?;
        audit::changed(&caller.actor(), &command, &before.state);
        Ok(after)
    }

    /// Prepares a command. For a plan, this hub applies it to a copy of its state.
    async fn prepare(
        self: Arc<Self>,
        command: Command,
        effect: String,
        caller: Caller,
        context: CallContext,
    ) -> Result<PreparedCall<Empty>, Failure> {
        self.check_for_plan(&command, &context).await?;
        Ok(PreparedCall::new(Plan::effect(effect), async move {
            self.command(command, &caller, &context).await.map(|_snapshot| Empty {})
        }))
    }

    /// For a plan: returns the refusal that the log would give to a command.
    async fn check_for_plan(&self, command: &Command, context: &CallContext) -> Result<(), Failure> {
        if context.is_plan {
            self.local_voter.has_begun()?;
            self.newest(context).await?;
            self.replica.read(|state| state.check_command(command.clone(), wall_now()))?;
        }
        Ok(())
    }

    /// Returns the membership with all confirmed changes. A token may just have been created on another controller, for
    /// example.
    async fn newest(&self, context: &CallContext) -> Result<Arc<Snapshot>, Failure> {
        let index = self.linear(context.deadline).await?;
        self.applied(index, context).await
    }

    /// Waits until this hub has applied an entry.
    async fn applied(&self, index: u64, context: &CallContext) -> Result<Arc<Snapshot>, Failure> {
        let mut position = self.replica.position();
        let reached = position.wait_for(|at| at.index >= index);
        let late = |failure: Failure| failure.changed(acp_base::Change::Partial);
        drop(
            until(context.deadline, "the change was made, but this hub did not apply it", reached)
                .await
                .map_err(late)?,
        );
        Ok(self.snapshot())
    }

    /// Returns the calling node: the one in its certificate, or this one if the caller is its own agent or root.
    fn calling_node(snapshot: &Snapshot, caller: &Caller) -> Result<Uid, Failure> {
        match caller.principal() {
            None => snapshot.here(),
            Some(_) => caller.node().ok_or_else(|| {
                Failure::new(
                    Code::PermissionDenied,
                    format!("{} is not a node: only nodes can call this method", caller.actor()),
                )
            }),
        }
    }

    /// Signs a certificate that is valid from now on, by the clocks of a majority of the voters. With a single wrong
    /// clock, other nodes might not accept it yet.
    async fn certify(&self, snapshot: &Snapshot, node: Uid, request: &Request) -> Result<String, Failure> {
        let now = UnixTime::since_unix_epoch(Duration::from_millis(self.time().await.0));
        let validity = Validity { now, life: self.config.certificate_lifetime() };
        let certificate = snapshot.authority()?.sign(request, node, validity).map_err(|error| pki_failure(&error))?;
        metrics::certified();
        Ok(acp_base::to_hex(&certificate.der))
    }

    /// Returns the current time according to a majority of the voters, which the leader knows. If it cannot be reached,
    /// this hub's own clock is used.
    async fn time(&self) -> WallTime {
        let deadline = Instant::now() + TIME_LIMIT;
        let Ok(leader) = self.local_voter.leader(deadline).await else { return wall_now() };
        let Some(to) = leader.elsewhere else { return self.time_here().await };
        match self.local_voter.peers().ask(to, &PeerRequest::Time, deadline).await {
            Ok(PeerReply::Time(time)) => time,
            _not_told => wall_now(),
        }
    }

    /// Returns the current time. Called on the leader.
    async fn time_here(&self) -> WallTime {
        let voters = self.local_voter.status().borrow().voters.clone();
        self.clocks.now(self.replica.here(), &voters).await
    }

    /// Logs a rejected request. If there are many in a row, only some are logged.
    fn log_refusal(&self, caller: &Caller, what: &'static str, node: &str, reason: &Failure) {
        if let Some(omitted) = self.refusals.admit() {
            tracing::info!(caller = caller.actor(), what, node, %reason, omitted, "refused");
        }
    }
}

/// Registers all methods of `acp.hub`.
pub(crate) fn router(app: &Arc<App>) -> Router {
    let mut router = Router::new();
    log_methods(&mut router, app);
    quorum_methods(&mut router, app);
    membership_methods(&mut router, app);
    secret_methods(&mut router, app);
    router
}

fn log_methods(router: &mut Router, app: &Arc<App>) {
    let mut routes = router.with(app);
    routes.once::<api::Bootstrap, _>(local_voter::found);
    routes.once::<api::Retire, _>(local_voter::retire);
    routes.once::<api::Prepare, _>(local_voter::prepare);
    routes.once::<api::Propose, _>(log::propose);
    routes.once::<api::ReadIndex, _>(log::read_index);
    routes.once::<api::RenewSession, _>(session::renew);
    routes.once::<api::SyncKeys, _>(keys::sync);
    routes.once::<api::ReportRing, _>(detect::report_ring);
    routes.once::<api::KeepAlive, _>(detect::keep_alive);
    routes.stream::<api::Follow, _>(follow::follow);
    routes.upgrade::<api::Raft, _, _, _>(local_voter::raft);
}

fn quorum_methods(router: &mut Router, app: &Arc<App>) {
    let mut routes = router.with(app);
    routes.once::<api::GetQuorum, _>(quorum::get);
    routes.once::<api::Transfer, _>(quorum::transfer);
    routes.planned::<api::SetVoters, _>(quorum::set_voters);
    routes.once::<api::GetFeatureLevel, _>(upgrade::level);
    routes.planned::<api::Upgrade, _>(upgrade::upgrade);
    routes.once::<api::Recover, _>(recovery::recover);
    routes.once::<api::Backup, _>(recovery::backup);
    routes.once::<api::Restore, _>(recovery::restore);
    routes.once::<api::ExportKit, _>(site::export_kit);
    routes.once::<api::SealConfiguration, _>(site::seal);
    routes.planned::<api::RestoreSite, _>(site::restore);
}

fn membership_methods(router: &mut Router, app: &Arc<App>) {
    let mut routes = router.with(app);
    routes.once::<api::GetStatus, _>(nodes::status);
    routes.once::<api::InitCluster, _>(admission::init);
    routes.once::<api::Join, _>(admission::join);
    routes.once::<api::PlanJoin, _>(admission::plan);
    routes.once::<api::RenewCertificate, _>(admission::renew);
    routes.once::<api::Leave, _>(nodes::leave);
    routes.once::<api::ListNodes, _>(node_list::list);
    routes.planned::<api::RemoveNode, _>(nodes::remove);
    routes.planned::<api::Rename, _>(members::rename);
    routes.planned::<api::Readdress, _>(members::readdress);
    routes.planned::<api::AssignDomain, _>(members::assign_domain);
    routes.planned::<api::Park, _>(members::park);
    routes.planned::<api::Unpark, _>(members::unpark);
    routes.once::<api::ListRoles, _>(members::list_roles);
    routes.planned::<api::SetRole, _>(members::set_role);
    routes.once::<api::ListRequests, _>(requests::list);
    routes.planned::<api::Approve, _>(requests::approve);
    routes.planned::<api::Reject, _>(requests::reject);
    routes.stream::<api::RequestJoin, _>(requests::ask);
    routes.stream::<api::WatchDirectory, _>(watch::watch);
    routes.stream::<api::WatchNodes, _>(node_list::watch);
}

fn secret_methods(router: &mut Router, app: &Arc<App>) {
    let mut routes = router.with(app);
    routes.once::<api::CreateToken, _>(secrets::create_token);
    routes.once::<api::ListTokens, _>(secrets::list_tokens);
    routes.planned::<api::RevokeToken, _>(secrets::revoke_token);
    routes.once::<api::CreateKey, _>(secrets::create_key);
    routes.once::<api::RotateKey, _>(secrets::rotate_key);
    routes.once::<api::RecordKeyUse, _>(secrets::record_use);
    routes.once::<api::ListKeys, _>(secrets::list_keys);
    routes.planned::<api::RevokeKey, _>(secrets::revoke_key);
    routes.planned::<api::Delegate, _>(delegations::delegate);
    routes.once::<api::EndDelegation, _>(delegations::end);
    routes.once::<api::GetAccessList, _>(accounts::access_list);
    routes.once::<api::ListAccounts, _>(accounts::list);
    routes.once::<api::ChangeAccount, _>(accounts::change);
    routes.once::<api::SignSession, _>(accounts::sign);
    routes.once::<api::GetCredentialKey, _>(accounts::credential_key);
}
