//! Handlers for tokens and API keys. The secrets are created here, returned once, and stored as digests only.

use acp_io_daemon::PreparedCall;
use std::sync::Arc;

use acp_base::{Failure, to_hex};
use acp_core_membership::{Command, Digest, NewKey, NewToken};
use acp_io_daemon::{Call, new_uid, wall_now};
use acp_io_pki::random;
use acp_wire_api::{Access, Empty, Method as _, hub as api};

use super::App;
use crate::{error::pki_failure, local_voter::no_log};

/// Default lifetime of a token in milliseconds.
const TOKEN_LIFETIME_MS: u64 = 60 * 60 * 1_000;

/// Length of a secret in bytes. 256 random bits cannot be guessed, so a fast hash is sufficient.
const SECRET_BYTES: usize = 32;

/// Returns a new secret as hexadecimal digits.
fn secret() -> Result<String, Failure> {
    Ok(to_hex(&random::<SECRET_BYTES>().map_err(|error| pki_failure(&error))?))
}

pub(super) async fn create_token(
    app: Arc<App>,
    call: Call<api::CreateToken>,
) -> Result<api::CreateTokenReply, Failure> {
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
    Ok(api::CreateTokenReply { token, secret: format!("acpt.{}.{secret}", snapshot.authority()?.fingerprint()) })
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
    let secret = format!("acpk.{}", secret()?);
    let api::CreateKeyRequest { name, scope, lifetime_ms } = call.request;
    if call.caller.limited_to(api::CreateKey::NAME)?.is_some() {
        call.caller.check("CreateKey for such a key", Access { scope, callers: &[] })?;
    }
    let (uid, owner) = (new_uid(), call.caller.principal().and_then(|principal| principal.user));
    let digest = Digest::of(secret.as_bytes());
    let command = Command::CreateKey(NewKey { uid, name, digest, scope, lifetime_ms, owner });
    let snapshot = app.command(command, &call.caller, &call.context).await?;
    let key = snapshot.state.keys().into_iter().find(|key| key.uid == uid);
    Ok(api::CreateKeyReply { key: key.ok_or_else(|| Failure::internal("the new key is missing"))?, secret })
}

pub(super) async fn list_keys(app: Arc<App>, call: Call<api::ListKeys>) -> Result<api::ListKeysReply, Failure> {
    let user = call.caller.limited_to(api::ListKeys::NAME)?;
    app.replica.position().borrow().cluster.ok_or_else(no_log)?;
    let mut keys = app.snapshot().state.keys();
    keys.retain(|key| user.is_none() || key.owner == user);
    Ok(api::ListKeysReply { keys })
}

pub(super) async fn revoke_key(app: Arc<App>, call: Call<api::RevokeKey>) -> Result<PreparedCall<Empty>, Failure> {
    let effect = format!("key {} is revoked, and its connections are closed", call.request.name);
    if let Some(user) = call.caller.limited_to(api::RevokeKey::NAME)? {
        let (name, keys) = (&call.request.name, app.newest(&call.context).await?.state.keys());
        if !keys.iter().any(|key| key.name == *name && key.owner == Some(user)) {
            return Err(Failure::not_found(format!("you have no API key {name:?}")));
        }
    }
    app.prepare(Command::RevokeKey { name: call.request.name }, effect, call.caller, call.context).await
}
