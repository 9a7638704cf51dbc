//! The operations of the matrix, each with the states in which it is accepted.

use acp_base::Failure;
use acp_wire_api::{
    Method,
    hypervisor::{
        DeleteSystem, MoveDisk, MoveSystem, PauseSystem, ResetSystem, RestartSystem, ResumeSystem, RevertSystem,
        ShutdownSystem, StartSystem, StopSystem, TakeSnapshot,
    },
    jobs::StartedJob,
    plan::Plan,
};
use futures_util::future::LocalBoxFuture;
use serde_json::{Value, json};

use super::states::{OTHER_POOL, Power, Setup, State};
use crate::{fakes::target, node::Node};

type Caller<T> = for<'a> fn(&'a Node, Value) -> LocalBoxFuture<'a, Result<T, Failure>>;

/// One method with one set of options.
pub(super) struct Row {
    pub(super) method: &'static str,
    /// Request of a round, without the name of the system.
    pub(super) request: fn(u32) -> Value,
    /// Whether the operation is accepted in a round. Without this, a hypervisor that refuses everything would pass.
    pub(super) is_accepted: fn(State, u32) -> bool,
    pub(super) plan: Caller<Plan>,
    /// Makes the call, and waits for its job. Returns the notes of the reply.
    pub(super) call: Caller<Vec<String>>,
}

pub(super) fn all() -> Vec<Row> {
    let nothing = |_round| json!({});
    let exists = |state: State, _round| state.exists();
    let has_guest = |state: State, _round| state.has_guest();
    let can_shut_down = |state: State, _round| state.exists() && state.power != Power::Paused;
    vec![
        row::<StartSystem>(nothing, exists),
        row::<StopSystem>(nothing, exists),
        row::<ShutdownSystem>(nothing, can_shut_down),
        row::<ShutdownSystem>(|_round| json!({ "force": true }), exists),
        row::<RestartSystem>(nothing, can_shut_down),
        row::<RestartSystem>(|_round| json!({ "force": true }), exists),
        row::<ResetSystem>(nothing, has_guest),
        row::<PauseSystem>(nothing, has_guest),
        row::<ResumeSystem>(nothing, has_guest),
        row::<TakeSnapshot>(|round| json!({ "snapshot": format!("new-{round}") }), exists),
        row::<TakeSnapshot>(|_round| json!({ "snapshot": "same" }), |state, round| state.exists() && round == 1),
        row::<TakeSnapshot>(
            |round| json!({ "snapshot": format!("new-{round}"), "memory": true }),
            |state, _round| state.power == Power::Running && state.setup != Setup::Share,
        ),
        row::<RevertSystem>(
            |_round| json!({ "snapshot": "both", "no_memory": true }),
            |state, _round| state.has_snapshots() && !state.has_guest(),
        ),
        row::<RevertSystem>(
            |_round| json!({ "snapshot": "both", "no_memory": true, "restart": true }),
            |state, _round| state.has_snapshots(),
        ),
        row::<RevertSystem>(
            |_round| json!({ "snapshot": "both", "disk": "data", "restart": true }),
            |state, _round| state.has_snapshots(),
        ),
        row::<RevertSystem>(
            |_round| json!({ "snapshot": "only-root", "no_memory": true, "restart": true }),
            |state, _round| state.has_snapshots(),
        ),
        row::<RevertSystem>(
            |_round| json!({ "snapshot": "only-root", "disk": "data", "restart": true }),
            |_state, _round| false,
        ),
        row::<MoveDisk>(
            |round| json!({ "disk": "data", "to": if round == 2 { "default" } else { OTHER_POOL } }),
            // A paused system keeps the disk in the pool `default`, so its second round has nothing to do.
            |state, round| state.exists() && (state.power != Power::Paused || round == 2),
        ),
        row::<MoveDisk>(|_round| json!({ "disk": "none", "to": OTHER_POOL }), |_state, _round| false),
        row::<MoveSystem>(|_round| json!({ "to": "test" }), exists),
        row::<MoveSystem>(|_round| json!({ "to": target::NODE }), |state, round| can_leave(state) && round == 1),
        row::<DeleteSystem>(nothing, |state, round| state.can_be_deleted() && !state.has_guest() && round == 1),
        row::<DeleteSystem>(|_round| json!({ "force": true }), |state, round| state.can_be_deleted() && round == 1),
        row::<DeleteSystem>(
            |_round| json!({ "purge": true }),
            |state, round| state.can_be_deleted() && !state.has_guest() && round == 1,
        ),
        row::<DeleteSystem>(
            |_round| json!({ "purge": true, "force": true }),
            |state, round| state.can_be_deleted() && round == 1,
        ),
    ]
}

fn can_leave(state: State) -> bool {
    state.power == Power::Stopped || (state.power == Power::Running && state.setup != Setup::Share)
}

fn row<M: Method>(request: fn(u32) -> Value, is_accepted: fn(State, u32) -> bool) -> Row {
    Row {
        method: M::NAME,
        request,
        is_accepted,
        plan: |node, request| Box::pin(plan::<M>(node, request)),
        call: |node, request| Box::pin(call::<M>(node, request)),
    }
}

fn read<M: Method>(request: &Value) -> M::Request {
    M::read_request(&request.to_string()).expect("a valid request")
}

async fn plan<M: Method>(node: &Node, request: Value) -> Result<Plan, Failure> {
    node.client.service("hypervisor").plan::<M>(read::<M>(&request)).await
}

async fn call<M: Method>(node: &Node, request: Value) -> Result<Vec<String>, Failure> {
    let reply = json!(node.call::<M>(read::<M>(&request)).await?);
    // An empty reply reads as one without a job.
    let StartedJob { job, notes } = serde_json::from_value(reply).expect("a job or nothing");
    if let Some(job) = job {
        node.wait_for_job(job).await?;
    }
    Ok(notes)
}
