//! Periodic tasks of the hub: deletes expired tokens, keys and requests, and retires the log of a hub that is no longer
//! a controller. Also transfers the leadership when the daemon ends.

use std::{sync::Arc, time::Duration};

use acp_base::Uid;
use acp_core_membership::Command;
use acp_io_daemon::{every, wall_now};
use acp_io_raft::Role;
use tokio::time::{Instant, timeout};

use crate::handlers::{App, membership};

/// Interval of the checks.
const PERIOD: Duration = Duration::from_secs(5);

/// Maximum time for which expired items remain stored. They are already invalid during this time.
const PRUNE_PAUSE: Duration = Duration::from_secs(60);

/// Time limit for deleting expired items.
const PRUNE_LIMIT: Duration = Duration::from_secs(10);

/// Minimum time without a role before a hub deletes its log. A voter that is being replaced has no role for a moment.
const DISMISSED_MIN: Duration = Duration::from_secs(15);

/// Time without a leader or a majority after which this hub may have been removed from the control plane.
const UNHEARD_MAX: Duration = Duration::from_secs(3);

/// Time limit for transferring the leadership when the daemon ends. The leader is silent for a second, so that another
/// voter can be elected, and asks it to start an election.
const GIVE_WAY_LIMIT: Duration = Duration::from_secs(2);

/// Maximum time since the last message of a voter that could become the leader: some heartbeats.
const THERE_MAX: Duration = Duration::from_millis(1_500);

/// Time limit for closing the log. After that, the data on disk is as after a power failure, which is safe.
const END_LIMIT: Duration = Duration::from_secs(2);

/// Runs until the daemon is drained.
pub(crate) async fn run(app: Arc<App>) {
    let mut period = every(PERIOD);
    let mut pruned: Option<Instant> = None;
    let mut dismissed: Option<Instant> = None;
    let mut newest = app.local_voter.peers().newest_epoch();
    loop {
        tokio::select! {
            biased;
            () = app.drain.cancelled() => return,
            _tick = period.tick() => {}
            Ok(()) = newest.changed() => {}
        }
        // If this hub is prepared for the later epoch after this moment, it keeps the new log.
        let (begun, since) = (*newest.borrow_and_update(), Instant::now());
        // An agent that does not answer must not delay the end of the daemon.
        let Some(is_superseded) = app.drain.run_until_cancelled(app.founding.is_superseded(begun)).await else {
            return;
        };
        if is_superseded {
            tracing::warn!("a new epoch has started on another node: deleting the log of the old one");
            give_up(&app, since).await;
            continue;
        }
        if pruned.is_none_or(|pruned| pruned.elapsed() >= PRUNE_PAUSE) && app.local_voter.leads() {
            pruned = Some(Instant::now());
            prune(&app).await;
        }
        if app.local_voter.has_begun().is_err()
            && let Err(reason) = app.founding.resume().await
        {
            tracing::warn!(%reason, "cannot complete the new log yet");
        }
        let is_dismissed = app.replica.snapshot().is_dismissed(&app.local_voter.status().borrow());
        if !is_dismissed && !was_dismissed(&app).await {
            dismissed = None;
            continue;
        }
        let since = *dismissed.get_or_insert_with(Instant::now);
        if since.elapsed().min(app.founding.prepared().map_or(Duration::MAX, |at| at.elapsed())) >= DISMISSED_MIN {
            dismissed = None;
            give_up(&app, since).await;
        }
    }
}

async fn prune(app: &App) {
    let due = app.replica.snapshot().state.next_prune_ms();
    if due.is_none_or(|due_ms| wall_now().0 < due_ms) {
        return;
    }
    let ordered = match membership("hub", "", &Command::Prune) {
        Ok(draft) => app.orders.order_one(draft, Instant::now() + PRUNE_LIMIT).await,
        Err(failure) => Err(failure),
    };
    if let Err(reason) = ordered {
        tracing::warn!(%reason, "cannot delete expired tokens, keys and requests yet");
    }
}

/// Returns whether this hub was removed from the control plane while it was offline, so that it no longer receives the
/// log.
async fn was_dismissed(app: &App) -> bool {
    let is_alone = {
        let status = app.local_voter.status();
        let status = status.borrow();
        // A leader that no longer sends anything is still remembered as the leader.
        let is_unheard = status.quorum_heard.is_none_or(|heard| heard.elapsed() > UNHEARD_MAX);
        let has_no_leader = status.leader.is_none() || is_unheard;
        has_no_leader && matches!(status.role, Role::Follower | Role::Candidate | Role::Learner)
    };
    // Nodes that do not answer must not delay the end of the daemon.
    is_alone && app.drain.run_until_cancelled(app.founding.was_dismissed()).await == Some(true)
}

async fn give_up(app: &App, since: Instant) {
    match app.founding.retire_dismissed(since).await {
        Ok(false) => tracing::info!("this hub is being prepared as a voter again; keeping its log"),
        Ok(true) => tracing::info!("this hub is no longer a voter: deleted its log and the authority's key"),
        Err(reason) => tracing::warn!(%reason, "this hub is no longer a voter, but cannot delete its log"),
    }
}

/// Transfers the leadership to another voter when the daemon ends, so that no election is needed. Does nothing if no
/// other voter is online, for example when a whole cluster is stopped.
pub(crate) async fn hand_over_leadership(app: &App) {
    let has_other = {
        let (status, here) = (app.local_voter.status().borrow().clone(), app.replica.here());
        let is_there = |uid: &Uid| status.peers.get(uid).and_then(|peer| peer.heard).map(|heard| heard.elapsed());
        let mut others = status.voters.iter().filter(|uid| Some(**uid) != here);
        others.any(|uid| is_there(uid).is_some_and(|silence| silence < THERE_MAX))
    };
    if app.local_voter.leads() && has_other {
        match timeout(GIVE_WAY_LIMIT, app.transfer_here(None)).await {
            Ok(Ok(())) => tracing::info!("leadership transferred"),
            Ok(Err(reason)) => tracing::info!(%reason, "cannot transfer the leadership"),
            Err(_late) => tracing::info!("the leadership was not transferred in time"),
        }
    }
}

/// Closes the log.
pub(crate) async fn end(app: &App) {
    let Some(raft) = app.local_voter.raft() else { return };
    let began = Instant::now();
    match timeout(END_LIMIT, raft.shutdown()).await {
        Ok(()) => tracing::debug!(took_ms = began.elapsed().as_millis(), "closed the log"),
        Err(_late) => tracing::warn!("cannot close the log in time"),
    }
}
