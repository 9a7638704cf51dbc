//! Reports the status of users and grants, and records the sign-ins that have waited for a quorum.

use std::{sync::Arc, time::Duration};

use acp_base::Failure;
use acp_core_access::{Denial, groups, user_scope};
use acp_io_daemon::{Pace, wall_now};
use acp_io_rpc::{Mirror, Reporter};
use acp_wire_api::{Scope, hub::UserAccount};
use acp_wire_model::{
    Kind,
    object::Facet,
    user::{GrantSpec, GrantStatus, UserScope, UserState, UserStatus},
};

use crate::app::App;

/// Interval of the reports. Other controllers change accounts too, and grants end.
const PERIOD: Duration = Duration::from_secs(10);

/// Pause before waiting records are tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Runs until the daemon is drained.
pub(crate) async fn run(app: Arc<App>, reporter: Reporter) {
    let mut objects = Mirror::new(app.context.client.clone(), vec![Kind::User, Kind::Grant]);
    let mut reconciler = app.context.reconciler("status of users", Pace::every(PERIOD));
    loop {
        tokio::select! {
            () = app.changed.notified() => reconciler.trigger(),
            is_due = reconciler.due_on(&mut objects) => {
                if !is_due {
                    return;
                }
                reconciler.done(report(&app, &objects, &reporter).await);
                if crate::setup_code::refresh(&app).await.is_err() | app.record_waiting().await {
                    reconciler.within(RETRY_PAUSE);
                }
            }
        }
    }
}

async fn report(app: &App, objects: &Mirror, reporter: &Reporter) -> Result<(), Failure> {
    for grant in objects.all::<GrantSpec>() {
        reporter.put(Kind::Grant, grant.uid, None, Facet::Status, &GrantStatus { observed: grant.version });
    }
    if objects.objects().any(|object| object.kind == Kind::User) {
        for user in app.users().await? {
            reporter.put(Kind::User, user.access.uid, None, Facet::Status, &status(&user));
        }
    }
    for kind in [Kind::User, Kind::Grant] {
        reporter.retain(kind, |uid| objects.get(uid).is_some());
    }
    Ok(())
}

fn status(user: &UserAccount) -> UserStatus {
    let (account, scope) = (&user.account, user_scope(&user.access, wall_now().0));
    let state = match scope {
        Err(Denial::Disabled) => UserState::Disabled,
        _ if account.is_unlinked => UserState::Unlinked,
        _ if user.spec.service => UserState::Active,
        Ok(_) if account.is_unconfirmed => UserState::Unconfirmed,
        _ if !account.credentials.has_password && account.identity.is_none() => UserState::Invited,
        Err(Denial::Unconfirmed) => UserState::Suspended,
        Ok(_) | Err(_) => UserState::Active,
    };
    let scopes = [UserScope::Read, UserScope::Operate, UserScope::Exec, UserScope::Write, UserScope::Admin];
    UserStatus {
        state,
        scope: scopes.into_iter().find(|one| Ok(Scope::from(*one)) == scope),
        groups: groups(&user.spec, account),
        second_factor: account.credentials.has_second_factor,
        signed_in_ms: account.signed_in_ms,
        observed: user.version,
    }
}
