//! Handlers for placement and what-if questions.

use std::{collections::VecDeque, sync::Arc};

use acp_base::{Failure, Name, Uid, by_reason};
use acp_core_cdb::{State, decode};
use acp_core_place::{self as place, Change, what_if};
use acp_io_daemon::Call;
use acp_wire_api::cluster::{
    Outcome, PastMove, PlannedMove, RankNodes, RankNodesReply, RankedNode, UnplaceableSystems, WhatIf, WhatIfReply,
};

use acp_wire_model::{
    Kind,
    entry::{Action, Entry},
};

use super::App;
use crate::error::read_failure;

/// Digits of the ID that identify a removed node.
const ID_DIGITS: usize = 8;

/// Number of log entries that are searched for moves: several days of a busy cluster. The search takes a fraction of a
/// second.
const LOOKED_AT_MAX: u64 = 20_000;

/// Maximum number of moves returned.
const MOVES_MAX: usize = 10;

pub(super) async fn rank(app: Arc<App>, call: Call<RankNodes>) -> Result<RankNodesReply, Failure> {
    let (name, view) = (call.request.name, app.placer.view().await?);
    let unknown = || Failure::not_found(format!("there is no system {name}; see: acpctl system list"));
    let system = view.system(&name).ok_or_else(unknown)?;
    let ranked = place::rank(&view, system);
    let reasons = place::explain(&ranked);
    let ranked =
        ranked.into_iter().zip(reasons).map(|((name, share), why)| RankedNode { name, fits: share.is_ok(), why });
    Ok(RankNodesReply { node: system.spec.node.clone(), moves: moves(&app, &name).await?, nodes: ranked.collect() })
}

/// Lists the `Move` entries of a system, read from the log.
async fn moves(app: &App, name: &Name) -> Result<Vec<PastMove>, Failure> {
    let named = name.clone();
    let uid = app.database.look(move |state| state.find(Kind::System, named.as_str()).map(|system| system.uid)).await?;
    let Some(uid) = uid else { return Ok(Vec::new()) };
    let (newest, anchor) = (app.stored(0).await?, app.store.anchor().await.map_err(|error| read_failure(&error))?);
    let (mut next, mut found) = (newest.saturating_sub(LOOKED_AT_MAX).max(anchor.index) + 1, VecDeque::new());
    while next <= newest {
        let page = app.store.read(next, newest).await.map_err(|error| read_failure(&error))?;
        let Some(last) = page.rows.last() else { break };
        next = last.index + 1;
        let done = page.rows.iter().filter(|row| row.refused.is_none());
        let entries = done.filter_map(|row| decode(&row.bytes, row.index).ok());
        found.extend(entries.filter(|entry| is_move_of(uid, entry)));
        while found.len() > MOVES_MAX {
            found.pop_front();
        }
    }
    app.database.look(move |state| found.into_iter().filter_map(|entry| to_past_move(state, entry)).collect()).await
}

/// Returns whether the entry moves this system. A `Move` to the current node is not counted: it confirms that the
/// system stays there.
fn is_move_of(uid: Uid, entry: &Entry) -> bool {
    matches!(&entry.action, Action::Move { system, from, to, .. } if *system == uid && from != to)
}

fn to_past_move(state: &State, entry: Entry) -> Option<PastMove> {
    let Action::Move { from, to, why, .. } = entry.action else { return None };
    let name = |node: Uid| state.get(node).map_or_else(|| node.tail(ID_DIGITS), |node| node.name.to_string());
    Some(PastMove { index: entry.index, time_ms: entry.time.0, from: name(from), to: name(to), why })
}

/// Answers a what-if question, on a separate thread, because there may be very many systems.
pub(super) async fn ask_what_if(app: Arc<App>, call: Call<WhatIf>) -> Result<WhatIfReply, Failure> {
    let change: Change = call.request.change.parse().map_err(Failure::invalid)?;
    let view = app.placer.view().await?;
    let thought = tokio::task::spawn_blocking(move || what_if(&view, &change)).await;
    let outcomes = thought.map_err(|error| Failure::internal(format!("the simulation failed: {error}")))?;
    let outcomes = outcomes.map_err(Failure::not_found)?;
    Ok(WhatIfReply { outcomes: outcomes.into_iter().map(outcome).collect() })
}

fn outcome(thought: place::Outcome) -> Outcome {
    let place::Outcome { change, goes, stays } = thought;
    // Systems that cannot be placed for the same reason are grouped.
    let stays = by_reason(stays.into_iter().map(|stay| (stay.system, (stay.why, stay.is_pinned))));
    let homeless = |(systems, (why, is_pinned))| UnplaceableSystems { systems, why, is_pinned };
    Outcome {
        change: change.to_string(),
        goes: goes.into_iter().map(|(system, to)| PlannedMove { system, to }).collect(),
        stays: stays.into_iter().map(homeless).collect(),
    }
}
