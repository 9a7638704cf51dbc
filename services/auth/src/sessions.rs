//! Starts, lists and ends sessions.

use std::sync::Arc;

use acp_base::{Failure, Uid};
use acp_core_access::{SESSION_LIFETIME_MAX_MS, user_scope};
use acp_io_daemon::{Call, PreparedCall, new_uid, wall_now};
use acp_wire_api::{
    Empty, Method,
    auth::{
        ApproveProgram, EndSession, ListSessions, ListSessionsReply, Origin, RevokedKeys, SignInReply, UserSession,
    },
    hub::{SignSession, UserAccount},
    plan::Plan,
    principal::SessionClaims,
};
use acp_wire_model::account::{AccountChange, EndedSession, Session};

use crate::app::{App, actor, check_address, denied};

const HOUR_MS: u64 = 60 * 60 * 1_000;
/// Lifetime of a browser's session: a working day.
const BROWSER_LIFETIME_MS: u64 = 12 * HOUR_MS;
/// Time after a sign-in in which the user can approve a program. So a forgotten browser does not give 30 days of access.
const APPROVAL_MS: u64 = HOUR_MS;
/// Maximum length of the description of a program in characters.
const PROGRAM_CHARS_MAX: usize = 64;

/// Data of a session that is about to start.
pub(crate) struct NewSession<'a> {
    pub(crate) origin: &'a Origin,
    pub(crate) method: &'a str,
    /// Time step of the one-time code; 0 without a code.
    pub(crate) code_step: u64,
    /// When the user last proved who they are, in milliseconds since 1970.
    pub(crate) authenticated_ms: u64,
}

/// Refuses a user who would have no scope.
pub(crate) fn check_access(user: &UserAccount) -> Result<(), Failure> {
    let refused = |reason| denied(format!("cannot sign in as {}: {reason}; ask an admin for access", user.access.name));
    user_scope(&user.access, wall_now().0).map(drop).map_err(refused)
}

/// Starts a session of an authenticated user.
pub(crate) async fn start(app: &App, user: &UserAccount, new: NewSession<'_>) -> Result<SignInReply, Failure> {
    check_access(user)?;
    let Origin { from, program } = new.origin;
    let lifetime_ms = if program.is_some() { SESSION_LIFETIME_MAX_MS } else { BROWSER_LIFETIME_MS };
    let (uid, generation, started_ms) = (new_uid(), user.account.generation, wall_now().0);
    let ends_ms = new.authenticated_ms + lifetime_ms;
    let claims =
        SessionClaims { id: uid, user: user.access.uid, generation, started_ms: new.authenticated_ms, ends_ms };
    let token = app.hub().call::<SignSession>(claims).await?.secret;
    let program = program.as_deref().unwrap_or("browser").chars().filter(|character| !character.is_control());
    let method = format!("{}, {}", program.take(PROGRAM_CHARS_MAX).collect::<String>(), new.method);
    tracing::info!(user = %user.access.name, from, method, session = %uid, "signed in");
    let session = Session { uid, generation, method, from: from.clone(), started_ms, ends_ms };
    app.record(user.access.uid, &actor(user, from), &AccountChange::SignedIn { session, code_step: new.code_step })
        .await;
    Ok(SignInReply { token: Some(token), ..SignInReply::default() })
}

pub(crate) async fn approve(app: Arc<App>, call: Call<ApproveProgram>) -> Result<SignInReply, Failure> {
    let session = call.caller.principal().and_then(|principal| principal.session);
    let session = session.ok_or_else(|| denied("only a user can approve a program: sign in with your own account"))?;
    check_address(&call.request.from)?;
    let user = app.user(session.user).await?;
    if wall_now().0 > session.started_ms + APPROVAL_MS || session.generation != user.account.generation {
        return Err(denied("you signed in more than an hour ago: sign in again to approve a program"));
    }
    // The new session inherits the time of the sign-in, or sessions could approve each other for ever.
    let new = NewSession {
        origin: &call.request,
        method: "approved in a browser",
        code_step: 0,
        authenticated_ms: session.started_ms,
    };
    start(&app, &user, new).await
}

/// Lists the sessions of one user or of all, each with the ID of its user.
async fn listed(app: &App, only: Option<Uid>) -> Result<Vec<(Uid, UserSession)>, Failure> {
    let all = app.users_and_keys().await?;
    let mut sessions = acp_core_access::sessions(&all.accounts, &all.keys, wall_now().0);
    sessions.retain(|(user, _session)| only.is_none_or(|only| only == *user));
    Ok(sessions)
}

pub(crate) async fn list(app: Arc<App>, call: Call<ListSessions>) -> Result<ListSessionsReply, Failure> {
    let sessions = listed(&app, call.caller.limited_to(ListSessions::NAME)?).await?;
    Ok(ListSessionsReply { sessions: sessions.into_iter().map(|(_user, session)| session).collect() })
}

pub(crate) async fn end(app: Arc<App>, call: Call<EndSession>) -> Result<PreparedCall<Empty>, Failure> {
    let (uid, sessions) = (call.request.uid, listed(&app, call.caller.limited_to(EndSession::NAME)?).await?);
    let own = call.caller.principal().and_then(|principal| principal.session).filter(|own| own.id == uid);
    let (user, change, effect, keys) = match (own, sessions.into_iter().find(|(_user, session)| session.uid == uid)) {
        // Signing out keeps the keys. The caller's own session may have started without a quorum, and may not be recorded.
        (Some(own), _) => {
            let change = AccountChange::SessionEnded(EndedSession { uid, ends_ms: own.ends_ms });
            (own.user, change, Some("you are signed out".to_owned()), Vec::new())
        }
        (None, Some((user, session))) => {
            let change = AccountChange::SessionRevoked(EndedSession { uid, ends_ms: session.ends_ms });
            let effect = format!("the session of {} from {} ends", session.user, session.from);
            (user, change, (!session.has_ended).then_some(effect), session.keys)
        }
        (None, None) => return Err(Failure::not_found(format!("there is no session {uid}; see: acpctl session list"))),
    };
    Ok(PreparedCall::new(revocation_plan::<EndSession>(Vec::from_iter(effect), keys), async move {
        app.change(user, &call.caller.actor(), &change).await.map(|()| Empty {})
    }))
}

/// Returns the plan of a call that has these effects, and revokes these API keys.
pub(crate) fn revocation_plan<M: Method<Details = RevokedKeys>>(mut effects: Vec<String>, keys: Vec<String>) -> Plan {
    effects.extend(keys.iter().map(|key| format!("API key {key} is revoked")));
    Plan { effects, ..Plan::default() }.with_details::<M>(&RevokedKeys { keys })
}
