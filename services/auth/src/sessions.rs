//! Starts, lists and ends sessions.

use std::sync::Arc;

use acp_base::{Failure, Uid};
use acp_core_access::user_scope;
use acp_io_daemon::{Call, new_uid, wall_now};
use acp_wire_api::{
    Empty, Method as _,
    auth::{ApproveProgram, EndSession, ListSessions, ListSessionsReply, Origin, SignInReply, UserSession},
    hub::{SignSession, UserAccount},
    principal::SessionClaims,
};
use acp_wire_model::account::{AccountChange, EndedSession, Session};

use crate::app::{App, actor, check_address, denied};

const HOUR_MS: u64 = 60 * 60 * 1_000;
/// Lifetime of a browser's session: a working day.
const BROWSER_LIFETIME_MS: u64 = 12 * HOUR_MS;
/// Lifetime of a program's session.
const PROGRAM_LIFETIME_MS: u64 = 30 * 24 * HOUR_MS;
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
    let lifetime_ms = if program.is_some() { PROGRAM_LIFETIME_MS } else { BROWSER_LIFETIME_MS };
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

/// Lists the current sessions of one user or of all, each with the ID of its user.
async fn current(app: &App, only: Option<Uid>) -> Result<Vec<(Uid, UserSession)>, Failure> {
    let users = app.users().await?.into_iter().filter(|user| only.is_none_or(|only| only == user.access.uid));
    let sessions = users.flat_map(|UserAccount { account, access, .. }| {
        account.sessions.into_iter().map(move |Session { uid, method, from, started_ms, ends_ms, .. }| {
            (access.uid, UserSession { uid, user: access.name.clone(), method, from, started_ms, ends_ms })
        })
    });
    Ok(sessions.filter(|(_user, session)| wall_now().0 < session.ends_ms).collect())
}

pub(crate) async fn list(app: Arc<App>, call: Call<ListSessions>) -> Result<ListSessionsReply, Failure> {
    let sessions = current(&app, call.caller.limited_to(ListSessions::NAME)?).await?;
    Ok(ListSessionsReply { sessions: sessions.into_iter().map(|(_user, session)| session).collect() })
}

pub(crate) async fn end(app: Arc<App>, call: Call<EndSession>) -> Result<Empty, Failure> {
    let (uid, sessions) = (call.request.uid, current(&app, call.caller.limited_to(EndSession::NAME)?).await?);
    let listed =
        sessions.iter().find(|(_user, session)| session.uid == uid).map(|(user, session)| (*user, session.ends_ms));
    // The caller's own session may have started without a quorum, and may not be recorded.
    let own = call.caller.principal().and_then(|principal| principal.session).filter(|own| own.id == uid);
    let found = listed.or(own.map(|own| (own.user, own.ends_ms)));
    let (user, ends_ms) =
        found.ok_or_else(|| Failure::not_found(format!(
            "there is no session {uid}; see: acpctl session list; keys outlast a session that has signed out: acpctl key list"
        )))?;
    // Signing out keeps the keys.
    let change = if own.is_some() { AccountChange::SessionEnded } else { AccountChange::SessionRevoked };
    app.change(user, &call.caller.actor(), &change(EndedSession { uid, ends_ms })).await?;
    Ok(Empty {})
}
