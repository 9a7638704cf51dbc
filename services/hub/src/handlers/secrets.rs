//! Handlers for tokens and API keys. The secrets are created here, returned once, and stored as digests only.

use acp_io_daemon::PreparedCall;
use std::sync::Arc;

use acp_base::{Code, Failure, Name, Uid, to_hex};
use acp_core_membership::{Command, Digest, NewKey, NewToken};
use acp_io_daemon::{Call, new_uid, wall_now};
use acp_io_pki::random;
use acp_wire_api::{Access, Empty, Method, Scope, hub as api};
use acp_wire_model::Kind;

use super::App;
use crate::{error::pki_failure, local_voter::no_log};

/// Default lifetime of a token in milliseconds.
const TOKEN_LIFETIME_MS: u64 = 60 * 60 * 1_000;

/// Default and maximum lifetime of a person's key in milliseconds.
const PERSON_LIFETIME_MS: (u64, u64) = (90 * 24 * 3_600_000, 366 * 24 * 3_600_000);

/// Length of a secret in bytes. 256 random bits cannot be guessed, so a fast hash is sufficient.
const SECRET_BYTES: usize = 32;

/// Maximum number of addresses in a join code.
const CODE_ADDRESSES_MAX: usize = 3;

/// Returns a new secret as hexadecimal digits.
fn secret() -> Result<String, Failure> {
    Ok(to_hex(&random::<SECRET_BYTES>().map_err(|error| pki_failure(&error))?))
}

pub(super) async fn create_token(
    app: Arc<App>,
    call: Call<api::CreateToken>,
) -> Result<api::CreateTokenReply, Failure> {
    call.caller.check_recent_sign_in("a join token")?;
    let (uid, secret) = (new_uid(), secret()?);
    let command = Command::CreateToken(NewToken {
        uid,
        digest: Digest::of(secret.as_bytes()),
        lifetime_ms: call.request.lifetime_ms.unwrap_or(TOKEN_LIFETIME_MS),
        uses: call.request.uses.unwrap_or(1),
        no_root_key: call.request.no_root_key,
    });
    let snapshot = app.command(command, &call.caller, &call.context).await?;
    let token = snapshot.state.token(uid).ok_or_else(|| Failure::internal("the new token is missing"))?;
    let secret = format!("acpt.{}.{secret}", snapshot.authority()?.fingerprint());
    let mut members = snapshot.directory()?.nodes.clone();
    // This node has just answered, so it comes first.
    members.sort_by_key(|member| (Some(member.uid) != app.replica.here(), member.parked, !member.controller));
    let addresses: Vec<_> = members.into_iter().take(CODE_ADDRESSES_MAX).map(|member| member.address).collect();
    Ok(api::CreateTokenReply { token, join_code: format!("acpj/{}/{secret}", addresses.join(",")), secret })
}

pub(super) async fn list_tokens(app: Arc<App>, _call: Call<api::ListTokens>) -> Result<api::ListTokensReply, Failure> {
    let snapshot = app.snapshot();
    snapshot.directory()?;
    Ok(api::ListTokensReply { tokens: snapshot.state.tokens(wall_now().0) })
}

pub(super) async fn revoke_token(app: Arc<App>, call: Call<api::RevokeToken>) -> Result<PreparedCall<Empty>, Failure> {
    let effect = format!("token {} is revoked", call.request.uid);
    app.prepare(Command::RevokeToken { uid: call.request.uid }, effect, call.caller, call.context).await
}

pub(super) async fn create_key(app: Arc<App>, call: Call<api::CreateKey>) -> Result<api::CreateKeyReply, Failure> {
    let api::CreateKeyRequest { name, scope, mut lifetime_ms, user, projects, mode } = call.request.clone();
    if (mode.is_some() || !projects.is_empty()) && !(Scope::Read..=Scope::Write).contains(&scope) {
        return Err(Failure::invalid(
            "scope: a key with projects or a mode needs one of read, operate, exec and write",
        ));
    }
    if call.caller.limited_to("creating a key with a key")?.is_some() {
        let (what, scope) =
            if user.is_some() { ("a key for a service account", Scope::Admin) } else { ("such a key", scope) };
        call.caller.check(what, Access { scope, callers: &[] })?;
    }
    let session = origin(&app, &call).await?;
    let rights = call.caller.principal().and_then(|principal| principal.rights.as_ref());
    let is_known = |name: &str| {
        rights.is_none_or(|rights| rights.reads_cluster() || rights.projects.contains_key(name))
            && (name == acp_wire_model::project::DEFAULT || app.replica.read(|state| state.project(name).is_some()))
    };
    if let Some(name) = projects.iter().find(|name| !is_known(name.as_str())) {
        return Err(Failure::not_found(format!("projects: there is no project {name}; see: acpctl project list")));
    }
    let own = call.caller.principal().and_then(|principal| principal.user).map(|uid| uid.to_string());
    let wanted = user.as_ref().map(Name::to_string).or(own);
    let owner = wanted.and_then(|owner| app.replica.read(|state| state.account_of(state.find(Kind::User, &owner)?)));
    if let Some(left_ms) = time_left_ms(&app, &call)
        && *lifetime_ms.get_or_insert(left_ms.min(PERSON_LIFETIME_MS.0)) > left_ms
    {
        return Err(Failure::invalid(
            "lifetime_ms: a key cannot last longer than the key that creates it; sign in instead",
        ));
    }
    if let Some(user) = user.filter(|_| !owner.as_ref().is_some_and(|owner| owner.spec.service)) {
        return Err(Failure::precondition(format!(
            "{user} is no service account; to create one: acpctl user create {user} --service"
        )));
    } else if owner.as_ref().is_some_and(|owner| !owner.spec.service)
        && *lifetime_ms.get_or_insert(PERSON_LIFETIME_MS.0) > PERSON_LIFETIME_MS.1
    {
        return Err(Failure::invalid(
            "lifetime_ms: the key of a person lasts at most a year; for longer, use a service account",
        ));
    }
    // The key of a caller whose user was just deleted must not become one without an owner.
    let owner = owner.map(|owner| owner.access.uid).or(call.caller.principal().and_then(|principal| principal.user));
    issue(&app, &call, |uid, digest| {
        Command::CreateKey(NewKey { uid, name, digest, scope, lifetime_ms, owner, session, projects, mode })
    })
    .await
}

pub(super) async fn rotate_key(app: Arc<App>, call: Call<api::RotateKey>) -> Result<api::CreateKeyReply, Failure> {
    let name = call.request.name.clone();
    check_owner(&app, &call, &name).await?;
    let (session, snapshot) = (origin(&app, &call).await?, app.snapshot());
    let is_by_user = call.caller.principal().is_some_and(|own| own.user.is_some());
    if time_left_ms(&app, &call).is_some() {
        return Err(Failure::precondition("a key that expires cannot renew keys; sign in: acpctl login"));
    } else if is_by_user && snapshot.state.key(&name).is_some_and(|key| key.owner.is_none()) {
        // The new secret would outlive the caller's account.
        return Err(Failure::precondition(format!(
            "key {name} belongs to no user, so only root of a node can rotate it"
        )));
    }
    // The new secret would let an admin act in the name of another person.
    let other = snapshot
        .state
        .key(&name)
        .and_then(|key| key.owner)
        .filter(|owner| call.caller.principal().and_then(|own| own.user) != Some(*owner));
    if other
        .and_then(|uid| app.replica.read(|state| state.account_of(state.get(uid)?)))
        .is_some_and(|owner| !owner.spec.service)
    {
        return Err(Failure::precondition(format!(
            "only its owner can rotate key {name}; to end it: acpctl key revoke {name}"
        )));
    }
    issue(&app, &call, |uid, digest| Command::RotateKey { name, uid, digest, session }).await
}

/// Returns the time until the caller's key expires, if the caller has such a key.
fn time_left_ms<M: Method>(app: &App, call: &Call<M>) -> Option<u64> {
    let uid = call.caller.principal()?.uid?;
    let own = app.snapshot().state.keys().into_iter().find(|key| key.uid == uid)?;
    Some(own.expires_ms?.saturating_sub(wall_now().0))
}

/// Returns the session to which a new key of this caller belongs. Refuses a session that is old or has just ended.
async fn origin<M: Method>(app: &App, call: &Call<M>) -> Result<Option<Uid>, Failure> {
    call.caller.check_recent_sign_in("a new key")?;
    let Some(principal) = call.caller.principal() else { return Ok(None) };
    let (snapshot, ended) =
        (app.newest(&call.context).await?, || Failure::new(Code::PermissionDenied, "your access has ended"));
    match principal.session {
        Some(session) => {
            let user = app.replica.read(|state| state.account_of(state.get(session.user)?)).ok_or_else(ended)?.access;
            if session.generation < user.generation || user.ended.contains(&session.id) {
                Err(ended())
            } else {
                Ok(Some(session.id))
            }
        }
        None => Ok(principal.name.as_ref().and_then(|name| snapshot.state.key(name)?.session)),
    }
}

/// Makes a secret, and executes the command that stores its digest.
async fn issue<M: Method>(
    app: &App,
    call: &Call<M>,
    command: impl FnOnce(Uid, Digest) -> Command,
) -> Result<api::CreateKeyReply, Failure> {
    let (uid, secret) = (new_uid(), format!("acpk.{}", secret()?));
    let snapshot = app.command(command(uid, Digest::of(secret.as_bytes())), &call.caller, &call.context).await?;
    let key = snapshot.state.keys().into_iter().find(|key| key.uid == uid);
    Ok(api::CreateKeyReply { key: key.ok_or_else(|| Failure::internal("the new key is missing"))?, secret })
}

pub(super) async fn list_keys(app: Arc<App>, call: Call<api::ListKeys>) -> Result<api::ListKeysReply, Failure> {
    // The monitor warns before keys expire.
    let user =
        if call.caller.daemon() == Some("monitor") { None } else { call.caller.limited_to(api::ListKeys::NAME)? };
    app.replica.position().borrow().cluster.ok_or_else(no_log)?;
    let snapshot = app.snapshot();
    let mut keys = snapshot.state.keys();
    keys.retain(|key| user.is_none() || key.owner == user);
    for key in &mut keys {
        let (used_ms, from) = snapshot.state.key(&key.name).and_then(|key| key.used.clone()).unzip();
        let user = key.owner.and_then(|owner| app.replica.read(|state| state.get(owner).map(|user| user.name.clone())));
        key.details = Some(api::KeyDetails { user, used_ms, used_from: from.flatten() });
    }
    Ok(api::ListKeysReply { keys })
}

pub(super) async fn record_use(app: Arc<App>, call: Call<api::RecordKeyUse>) -> Result<Empty, Failure> {
    let from = call.request.from.and_then(|from| from.parse::<std::net::IpAddr>().ok()).map(|from| from.to_string());
    if let Some(key) = app.snapshot().state.keys().into_iter().find(|key| key.uid == call.request.key) {
        app.command(Command::UseKey { name: key.name, from }, &call.caller, &call.context).await?;
    }
    Ok(Empty {})
}

/// Refuses a caller who is neither an admin nor the owner of a key.
async fn check_owner<M: Method>(app: &App, call: &Call<M>, name: &str) -> Result<(), Failure> {
    let Some(user) = call.caller.limited_to(M::NAME)? else { return Ok(()) };
    match app.newest(&call.context).await?.state.key(name).is_some_and(|key| key.owner == Some(user)) {
        true => Ok(()),
        false => Err(Failure::not_found(format!("you have no API key {name:?}"))),
    }
}

pub(super) async fn revoke_key(app: Arc<App>, call: Call<api::RevokeKey>) -> Result<PreparedCall<Empty>, Failure> {
    let effect = format!("key {} is revoked, and its connections are closed", call.request.name);
    check_owner(&app, &call, &call.request.name).await?;
    app.prepare(Command::RevokeKey { name: call.request.name }, effect, call.caller, call.context).await
}
