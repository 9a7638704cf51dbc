//! Handlers for sessions and leases. They drive the leader's table.

use std::{sync::Arc, time::Duration};

use acp_base::{Code, Failure, Uid};
use acp_core_cdb::{FailoverState, LeaseRecord, State};
use acp_core_lease::{Fact, FailoverPause, Sessions, Timing};
use acp_io_daemon::{Call, boot_now};
use acp_wire_api::hub as api;
use acp_wire_model::entry::{Action, LeaseAct};
use tokio::{
    sync::Mutex,
    time::{Instant, MissedTickBehavior, interval},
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

/// Sessions during one leadership.
#[derive(Debug)]
struct Table {
    term: u64,
    sessions: Sessions,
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
    match app.local_voter.leader(deadline).await?.elsewhere {
        None => app.leases.renew(&app, node, request, deadline).await,
        // There is only one attempt, because the node asks again soon, and a late answer is useless.
        Some(to) => match app.local_voter.peers().ask(to, &PeerRequest::Session { node, request }, deadline).await {
            Ok(PeerReply::Session(reply)) => Ok(reply),
            Ok(_other) => Err(Failure::internal("unexpected answer from the leader's hub")),
            Err(AskError::NotSent) => Err(Failure::unavailable("cannot reach the leader's hub")),
            Err(AskError::Lost(reason)) => Err(Failure::unavailable(format!("the leader did not answer: {reason}"))),
            Err(AskError::Answered(failure)) => Err(failure),
        },
    }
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
        app.linear_here(deadline).await?;
        let renewal = {
            let mut table = self.table.lock().await;
            let sessions = current(&mut table, app).ok_or_else(not_leader)?;
            sessions.set_failover_pause(app.replica.read(rest));
            let fact = |system| app.replica.read(|state| state.lease(system).map(fact));
            sessions.renew(node, &request, received, fact).map_err(Failure::from)?
        };
        order(app, renewal.acts().to_vec()).await?;
        Ok(app.replica.read(|state| {
            let renewal = if rest(state).is_on { renewal.resting() } else { renewal };
            let name = |node| state.get(node).map_or_else(|| node.to_string(), |node| node.name.to_string());
            renewal.reply(|system| state.lease(system).map(fact), name)
        }))
    }
}

/// Revokes expired leases while this hub leads, until the daemon is drained.
pub(crate) async fn expire(app: Arc<App>) {
    let (mut period, mut problem) = (interval(PERIOD), String::new());
    period.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = app.drain.cancelled() => return,
            _tick = period.tick() => {}
        }
        let acts = {
            let mut table = app.leases.table.lock().await;
            let Some(sessions) = current(&mut table, &app) else { continue };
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
fn current<'a>(table: &'a mut Option<Table>, app: &App) -> Option<&'a mut Sessions> {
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
        *table = Some(Table { term, sessions });
    }
    table.as_mut().map(|table| &mut table.sessions)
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
