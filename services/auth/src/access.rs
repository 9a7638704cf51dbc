//! Explains who has access, and why.

use std::sync::Arc;

use acp_base::Failure;
use acp_core_access::{DecisionTime, describe_permissions, groups, is_current, key_scope, permissions, user_scope};
use acp_io_daemon::{Call, wall_now};
use acp_wire_api::{
    Empty, Method as _, Scope,
    auth::{
        AccessExplanation, AccessRow, CallerIdentity, ExplainAccess, GetCaller, ListAccess, ListAccessReply, SetSshKeys,
    },
    hub::{GetAccessList, UserAccount},
};
use acp_wire_model::{account::AccountChange, object::DeclaredObject, user::GrantSpec};

use crate::app::{App, denied};

pub(crate) async fn explain(app: Arc<App>, call: Call<ExplainAccess>) -> Result<AccessExplanation, Failure> {
    let only = call.caller.limited_to(ExplainAccess::NAME)?;
    let user = app.user(&call.request.name).await?;
    if only.is_some_and(|only| only != user.access.uid) {
        return Err(denied("only admins can see the access of other users"));
    }
    Ok(explanation(&user, &app.declared().await?))
}

pub(crate) async fn caller(app: Arc<App>, Call { caller, .. }: Call<GetCaller>) -> Result<CallerIdentity, Failure> {
    let principal = caller.principal();
    let user = match principal.and_then(|principal| principal.user) {
        Some(user) => Some(app.user(user).await?),
        None => None,
    };
    let local = if caller.uid == 0 && principal.is_none() { Scope::Admin } else { Scope::Read };
    Ok(CallerIdentity {
        actor: caller.actor(),
        groups: user.as_ref().map(|user| groups(&user.spec, &user.account)).unwrap_or_default(),
        ssh_keys: user.as_ref().map(|user| user.account.ssh_keys.clone()).unwrap_or_default(),
        is_unconfirmed: user.as_ref().is_some_and(|user| user.account.is_unconfirmed),
        user: user.map(|user| user.access.name),
        scope: principal.and_then(|principal| principal.scope).unwrap_or(local),
        rights: principal.and_then(|principal| principal.rights.clone()),
    })
}

pub(crate) async fn set_ssh_keys(
    app: Arc<App>,
    Call { caller, request, .. }: Call<SetSshKeys>,
) -> Result<Empty, Failure> {
    let session = caller.principal().and_then(|principal| principal.session);
    let session = session.ok_or_else(|| denied("only a user has SSH keys: sign in with your own account"))?;
    let mut keys = Vec::new();
    for (at, item) in request.keys.iter().enumerate() {
        let read = acp_wire_model::system::ssh_keys::read(item);
        keys.extend(read.map_err(|error| Failure::invalid(format!("keys[{at}]: {error}")))?);
    }
    app.change(session.user, &caller.actor(), &AccountChange::SshKeys { keys }).await.map(|()| Empty {})
}

fn explanation(user: &UserAccount, grants: &[DeclaredObject<GrantSpec>]) -> AccessExplanation {
    let now_ms = wall_now().0;
    let all = permissions(
        &user.access.name,
        &user.spec,
        &user.account,
        grants.iter().map(|grant| (&grant.name, &grant.spec)),
    );
    let (current, ended): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|(permission, _)| is_current(permission, now_ms));
    let scope = user_scope(&user.access, now_ms);
    let reasons: Vec<String> = match scope {
        Ok(_scope) => describe_permissions(&current),
        Err(_denial) if user.account.is_unlinked => {
            vec![format!("the user is unlinked; to link the user: acpctl user link {} --login LOGIN", user.access.name)]
        }
        Err(denial) => [denial.to_string()]
            .into_iter()
            .chain(ended.iter().map(|(_, source)| format!("{source} has ended")))
            .collect(),
    };
    AccessExplanation { scope: scope.ok(), reason: reasons.join("; ") }
}

pub(crate) async fn list(app: Arc<App>, _call: Call<ListAccess>) -> Result<ListAccessReply, Failure> {
    let (users, grants, now) =
        (app.users().await?, app.declared().await?, DecisionTime { wall_ms: wall_now().0, offline_ms: 0 });
    let list = app.hub().call::<GetAccessList>(Empty {}).await?;
    let of_users = users.iter().map(|user| {
        let AccessExplanation { scope, reason } = explanation(user, &grants);
        let sessions = user.account.sessions.iter().filter(|session| now.wall_ms < session.ends_ms).count();
        AccessRow { name: format!("user {}", user.access.name), scope, sessions: sessions.try_into().ok(), reason }
    });
    let of_keys = list.keys.iter().map(|key| {
        let owner = users.iter().find(|user| Some(user.access.uid) == key.owner);
        let owner =
            owner.map_or_else(|| "depends on no user".to_owned(), |user| format!("belongs to {}", user.access.name));
        let scope = key_scope(&list.users, key, now);
        let reason = scope.err().map_or_else(|| owner.clone(), |denial| format!("{owner}: {denial}"));
        AccessRow { name: format!("key {}", key.name), scope: scope.ok(), sessions: None, reason }
    });
    Ok(ListAccessReply { access: of_users.chain(of_keys).collect() })
}
