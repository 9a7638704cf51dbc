//! Keeps a member of a project from getting access to the cluster by mistake.

use acp_base::{Failure, Uid};
use acp_core_access::{check_own_scope, is_current, permissions};
use acp_core_cdb::{Spec, State};
use acp_io_daemon::wall_now;
use acp_wire_model::{Kind, user::UserScope};
use serde::Deserialize;
use serde_json::Value;

use crate::handlers::App;

/// The field of a user's patch that is checked here.
#[derive(Deserialize)]
struct ScopePatch {
    may: UserScope,
}

impl App {
    /// Refuses a scope on a user that looks like a reduction, and would widen the access.
    pub(super) async fn check_user_scope(&self, uid: Uid, patch: &Value) -> Result<(), Failure> {
        let Ok(ScopePatch { may }) = ScopePatch::deserialize(patch) else { return Ok(()) };
        self.reach(Some(self.hubs.read_index().await?)).await?;
        self.database.look(move |state| check_scope(state, uid, may)).await?
    }
}

fn check_scope(state: &State, uid: Uid, may: UserScope) -> Result<(), Failure> {
    // If the user does not exist, the log rejects the entry.
    let Some(user) = state.get(uid).and_then(|user| state.account_of(user)) else { return Ok(()) };
    let grants = state.objects(Kind::Grant).filter_map(|grant| match &grant.spec {
        Spec::Grant(spec) => Some((&grant.name, spec)),
        _ => None,
    });
    let mut current = permissions(&user.access.name, &user.spec, &user.account, grants);
    current.retain(|(permission, _source)| is_current(permission, wall_now().0));
    check_own_scope(&user.access.name, may.into(), &current)
}
