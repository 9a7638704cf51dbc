//! Applies the limits for callers below the scope admin to networks and network interfaces.

use acp_base::{Code, Failure};
use acp_io_daemon::Caller;
use acp_wire_api::Scope;
use acp_wire_model::entry::Action;

use super::App;

/// Returns whether the caller is a key or a user below the scope admin.
pub(super) fn is_limited(caller: &Caller) -> bool {
    caller.principal().and_then(|principal| principal.scope).is_some_and(|scope| scope != Scope::Admin)
}

impl App {
    /// Rejects an action that needs a higher scope than the caller has.
    pub(super) async fn check_writer(&self, caller: &Caller, action: &Action) -> Result<(), Failure> {
        if !is_limited(caller) {
            return Ok(());
        }
        let check = async || {
            let (action, limits) = (action.clone(), self.writer_limits.clone());
            self.database.look(move |state| state.check_writer_network(&action, &limits)).await
        };
        match check().await? {
            // This replica may lack a confirmed write. The action must not reach the log unchecked, which may accept it.
            Err(refusal) if refusal.code != Code::PermissionDenied => {
                self.reach(Some(self.hubs.read_index().await?)).await?;
                Ok(check().await??)
            }
            result => Ok(result?),
        }
    }
}
