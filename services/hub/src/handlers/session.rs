//! Handlers for sessions and leases. They drive the leader's table.

use std::{pin::pin, sync::Arc, time::Duration};

use acp_base::{Code, Failure, Uid};
use acp_core_cdb::{FailoverState, LeaseRecord, State};
use acp_core_lease::{Fact, FailoverPause, Sessions, Timing};
use acp_io_daemon::{Call, boot_now, every};
use acp_wire_api::hub as api;
use acp_wire_model::entry::{Action, LeaseAct};
use futures_util::future::{Either, select, select_ok};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout_at},
};

use super::App;
use crate::{
    local_voter::no_log,
    orders::{Draft, ENTRIES_MAX, OrderError, not_leader},
    peer_request::{PeerReply, PeerRequest},
    peers::AskError,
};

/// Interval at which the leader looks for expired leases, a small part of a session.
const PERIOD: Duration = Duration::from_millis(200);

/// The same while there is no lease. A new one lasts longer than this.
const IDLE_PERIOD: Duration = Duration::from_secs(1);

/// Time without an answer of the leader after which a renewal is also sent through the other voters. That leaves them a second
/// before the next renewal fails.
const RELAY_AFTER: Duration = Duration::from_millis(500);

/// Sessions during one leadership.
#[derive(Debug)]
struct Table {
    term: u64,
    sessions: Sessions,
    /// Whether all entries of earlier leaders are known to be applied.
    has_caught_up: bool,
}

/// Sessions and leases, while this hub leads.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    table: Mutex<Option<Table>>,
}

pub(super) async fn renew(app: Arc<App>, call: Call<api::RenewSession>) -> Result<api::RenewSessionReply, Failure> {
    let denied = || Failure::new(Code::PermissionDenied, format!("{} is not a node", call.caller.actor()));
    let node = match call.caller.principal() {
        None => app.replica.here().ok_or_else(no_log)?,
        Some(_) => call.caller.node().ok_or_else(denied)?,
    };
    let (request, deadline) = (call.request, call.context.deadline);
    let status = app.local_voter.status().borrow().clone();
    let mut direct = pin!(ask_leader(&app, node, request.clone(), deadline));
    let is_relay = |voter: &&Uid| ![app.replica.here(), status.leader].contains(&Some(**voter));
    let relays: Vec<Uid> = status.voters.iter().filter(is_relay).copied().collect();
    if status.is_leader() || relays.is_empty() {
        return direct.await;
    }
    // If only the path to the leader is broken, nobody is elected, and this node would never get a lease again.
    let relayed = async {
        let ask = PeerRequest::RelaySession { node, request: request.clone() };
        select_ok(relays.iter().map(|to| Box::pin(ask_peer(&app, *to, &ask, deadline))))
            .await
            .map(|(reply, _rest)| reply)
    };
    // A request that writes may only be waiting for the disks, and should not be written twice.
    let is_repeatable = only_renews(&request) || status.leader.is_none_or(|leader| Some(leader) == app.replica.here());
    match timeout_at(if is_repeatable { Instant::now() + RELAY_AFTER } else { deadline }, &mut direct).await {
        Ok(Err(failure)) if failure.code == Code::Unavailable && Instant::now() < deadline => {
            relayed.await.or(Err(failure))
        }
        Ok(answered) => answered,
        Err(_late) if !is_repeatable => direct.await,
        Err(_late) => match select(direct, pin!(relayed)).await {
            Either::Left((Ok(reply), _)) | Either::Right((Ok(reply), _)) => Ok(reply),
            Either::Left((Err(failure), relayed)) => relayed.await.or(Err(failure)),
            Either::Right((Err(_relayed), direct)) => direct.await,
        },
    }
}

/// Passes the renewal of another voter on to the leader.
pub(super) async fn relay(
    app: &App,
    node: Uid,
    request: api::RenewSessionRequest,
) -> Result<api::RenewSessionReply, Failure> {
    ask_leader(app, node, request, Instant::now() + Timing::DEFAULT.renewal()).await
}

/// There is only one attempt, because the node asks again soon, and a late answer is useless.
async fn ask_leader(
    app: &App,
    node: Uid,
    request: api::RenewSessionRequest,
    deadline: Instant,
) -> Result<api::RenewSessionReply, Failure> {
    match app.local_voter.leader(deadline).await?.elsewhere {
        None => app.leases.renew(app, node, request, deadline).await,
        Some(to) => ask_peer(app, to, &PeerRequest::Session { node, request }, deadline).await,
    }
}

async fn ask_peer(app: &App, to: Uid, ask: &PeerRequest, deadline: Instant) -> Result<api::RenewSessionReply, Failure> {
    match app.local_voter.peers().ask(to, ask, deadline).await {
        Ok(PeerReply::Session(reply)) => Ok(reply),
        Ok(_other) => Err(Failure::internal("unexpected answer from the leader's hub")),
        Err(AskError::NotSent) => Err(Failure::unavailable("cannot reach the leader's hub")),
        Err(AskError::Lost(reason)) => Err(Failure::unavailable(format!("the leader did not answer: {reason}"))),
        Err(AskError::Answered(failure)) => Err(failure),
    }
}

const fn only_renews(request: &api::RenewSessionRequest) -> bool {
    request.wanted.is_empty() && request.released.is_empty()
}

impl Leases {
    /// Renews a node's session if this hub leads, and writes the resulting changes to the log.
    pub(super) async fn renew(
        &self,
        app: &App,
        node: Uid,
        request: api::RenewSessionRequest,
        deadline: Instant,
    ) -> Result<api::RenewSessionReply, Failure> {
        // A majority confirms after this moment that this hub leads.
        let received = boot_now();
        let before = current(&mut *self.table.lock().await, app).map(|table| (table.term, table.has_caught_up));
        let (term, has_caught_up) = before.ok_or_else(not_leader)?;
        // Held leases must not wait for this hub's disk. They need no newer state: only this hub revokes them, and its
        // table knows of revocations that are not applied yet. Long deadlines cannot be taken back, so those do wait.
        let may_rest = app.replica.read(rest).is_on;
        if has_caught_up && only_renews(&request) && !may_rest {
            app.confirm_leadership().await?;
        } else {
            app.linear_here(deadline).await?;
        }
        let renewal = {
            let mut table = self.table.lock().await;
            let table = current(&mut table, app).filter(|table| table.term == term).ok_or_else(not_leader)?;
            table.has_caught_up = true;
            let sessions = &mut table.sessions;
            sessions.set_failover_pause(app.replica.read(rest));
            let fact = |system| app.replica.read(|state| state.lease(system).map(fact));
            sessions.renew(node, &request, received, fact).map_err(Failure::from)?
        };
        order(app, renewal.acts().to_vec()).await?;
        Ok(app.replica.read(|state| {
            let renewal = if may_rest && rest(state).is_on { renewal.resting() } else { renewal };
            let name = |node| state.get(node).map_or_else(|| node.to_string(), |node| node.name.to_string());
            renewal.reply(|system| state.lease(system).map(fact), name)
        }))
    }
}

/// Revokes expired leases while this hub leads, until the daemon is drained.
pub(crate) async fn expire(app: Arc<App>) {
    let (mut period, mut problem) = (every(PERIOD), String::new());
    let mut idle_period = every(IDLE_PERIOD);
    loop {
        let ticks = if app.replica.read(|state| state.leases().is_empty()) { &mut idle_period } else { &mut period };
        tokio::select! {
            biased;
            () = app.drain.cancelled() => return,
            _tick = ticks.tick() => {}
        }
        let acts = {
            let mut table = app.leases.table.lock().await;
            let Some(Table { sessions, .. }) = current(&mut table, &app) else { continue };
            // Both are read at the same moment. Otherwise a lease might be revoked that was just renewed.
            let (rest, leases) = app.replica.read(|state| (rest(state), all(state)));
            sessions.set_failover_pause(rest);
            sessions.expired(boot_now(), leases)
        };
        match order(&app, acts).await {
            Ok(()) => problem.clear(),
            // The attempt is repeated several times per second, but the same error is logged only once.
            Err(failure) if failure.message == problem => {}
            Err(failure) => {
                tracing::warn!(reason = %failure, "cannot revoke expired leases yet");
                problem = failure.message;
            }
        }
    }
}

/// Returns the table of the current leadership. Creates it if the leadership has just started. Returns `None` if this
/// hub does not lead.
fn current<'a>(table: &'a mut Option<Table>, app: &App) -> Option<&'a mut Table> {
    let term = {
        let status = app.local_voter.status();
        let status = status.borrow();
        status.is_leader().then_some(status.term)
    };
    let Some(term) = term else {
        *table = None;
        return None;
    };
    if table.as_ref().is_none_or(|table| table.term != term) {
        let sessions = Sessions::new_leader(boot_now(), Timing::DEFAULT);
        // Leases granted in a lost part of an earlier epoch may be missing here, while their holders still run.
        let is_first_epoch = app.replica.position().borrow().epoch.is_none_or(|epoch| epoch.number == 1);
        let sessions = if is_first_epoch { sessions } else { sessions.withholding() };
        *table = Some(Table { term, sessions, has_caught_up: false });
    }
    table.as_mut()
}

async fn order(app: &App, acts: Vec<(Uid, LeaseAct)>) -> Result<(), Failure> {
    for acts in acts.chunks(ENTRIES_MAX) {
        let draft = |(system, act): &(Uid, LeaseAct)| {
            Draft::new("hub", "", Action::Lease { system: *system, act: act.clone() })
        };
        match app.orders.order_here(acts.iter().map(draft).collect()).await {
            // If an entry was rejected, the next round reads the reason from the state.
            Ok(_decisions) => {}
            Err(OrderError::NotLeader) => return Err(not_leader()),
            Err(OrderError::Failed(failure)) => return Err(failure),
        }
    }
    Ok(())
}

fn fact(lease: LeaseRecord) -> Fact {
    Fact { holder: lease.holder, term: lease.term }
}

fn rest(state: &State) -> FailoverPause {
    let FailoverState { disarmed_until, floor } = state.arming();
    FailoverPause { is_on: disarmed_until.is_some(), floor }
}

fn all(state: &State) -> Vec<(Uid, Fact)> {
    state.leases().iter().map(|(system, lease)| (*system, fact(*lease))).collect()
}
