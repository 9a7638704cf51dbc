//! Handlers for `auth`: accounts of users, and the uses of the authority's key for them.

use std::sync::Arc;

use acp_base::{Failure, to_hex};
use acp_io_daemon::Call;
use acp_io_pki::Authority;
use acp_wire_api::{Empty, hub as api};
use acp_wire_model::{Kind, entry::Action};

use super::App;
use crate::{error::pki_failure, local_voter::no_log, orders::Draft};

pub(super) async fn access_list(app: Arc<App>, _call: Call<api::GetAccessList>) -> Result<api::AccessList, Failure> {
    app.replica.position().borrow().cluster.ok_or_else(no_log)?;
    let (keys, users) = app.replica.read(|state| (state.members().keys(), state.users()));
    let authority = match users.all.is_empty() {
        true => String::new(),
        false => to_hex(app.session_authority().await?.certificate()),
    };
    Ok(api::AccessList { keys, users, delegations: app.replica.read(|state| state.members().delegations()), authority })
}

pub(super) async fn list(app: Arc<App>, call: Call<api::ListAccounts>) -> Result<api::ListAccountsReply, Failure> {
    app.replica.position().borrow().cluster.ok_or_else(no_log)?;
    let accounts = app.replica.read(|state| match &call.request.user {
        Some(user) => state.find(Kind::User, user).and_then(|user| state.account_of(user)).into_iter().collect(),
        None => state.objects(Kind::User).filter_map(|user| state.account_of(user)).collect(),
    });
    let now_ms = acp_io_daemon::wall_now().0;
    let keys = call.request.user.is_none().then(|| app.replica.read(|state| state.key_origins(now_ms)));
    Ok(api::ListAccountsReply { accounts, keys: keys.unwrap_or_default() })
}

pub(super) async fn change(app: Arc<App>, call: Call<api::ChangeAccount>) -> Result<Empty, Failure> {
    let api::ChangeAccountRequest { user, actor, change } = call.request;
    let change = serde_json::from_value(change).map_err(|error| Failure::invalid(format!("change: {error}")))?;
    app.local_voter.has_begun()?;
    let draft = Draft::new(&actor, &call.context.id, Action::Account { user, change });
    let index = app.orders.order_one(draft, call.context.deadline).await?;
    app.applied(index, &call.context).await.map(|_snapshot| Empty {})
}

pub(super) async fn sign(app: Arc<App>, call: Call<api::SignSession>) -> Result<api::SecretReply, Failure> {
    let message = call.request.message();
    let signature = app.session_authority().await?.sign_token(&message).map_err(|error| pki_failure(&error))?;
    Ok(api::SecretReply { secret: format!("{message}.{}", to_hex(&signature)).into() })
}

pub(super) async fn credential_key(
    app: Arc<App>,
    _call: Call<api::GetCredentialKey>,
) -> Result<api::SecretReply, Failure> {
    Ok(api::SecretReply { secret: to_hex(&app.session_authority().await?.derive_key("acp-credentials-1")).into() })
}

impl App {
    /// Returns the authority. A node without a cluster creates it for its first user, and keeps it when it creates a
    /// cluster, so that passwords and sessions stay valid.
    async fn session_authority(&self) -> Result<Arc<Authority>, Failure> {
        if self.snapshot().state.founded().is_none() {
            let _seat = self.local_voter.take().await;
            let cluster = self.replica.position().borrow().cluster.ok_or_else(no_log)?;
            // A hub that is being added to a cluster has the authority before it has the members.
            return match self.replica.authority() {
                Some(authority) => Ok(authority),
                None => self.ensure_authority(cluster).await,
            };
        }
        self.replica.authority().ok_or_else(|| Failure::precondition("this node is not a controller of the cluster"))
    }
}
