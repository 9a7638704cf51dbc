//! Shared state of the handlers, and their calls to the hub and the cluster service of this node.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use acp_base::{Code, Failure, Mutex, Uid};
use acp_io_daemon::Context;
use acp_io_rpc::ServiceClient;
use acp_wire_api::{
    Empty,
    cluster::ListRequest,
    hub::{
        ChangeAccount, ChangeAccountRequest, GetCredentialKey, ListAccounts, ListAccountsReply, ListAccountsRequest,
        UserAccount,
    },
};
use acp_wire_model::{account::AccountChange, object::DeclaredObject, resource::Resource};
use tokio::sync::{Notify, Semaphore};

use crate::{recheck::RefreshTokens, throttle::Throttle, vault::Vault};

/// Number of password checks at the same time. Each needs 19 MiB.
const HASHES_MAX: usize = 2;

/// Number of sign-ins that fetch the configuration of a provider at the same time.
const DISCOVERIES_MAX: usize = 4;

/// Time that a sign-in waits for its entry in the audit log.
const RECORD_LIMIT: Duration = Duration::from_secs(2);

/// Maximum number of entries that wait for a quorum.
const UNRECORDED_MAX: usize = 1_024;

/// Shared state of the handlers.
#[derive(Debug)]
pub(crate) struct App {
    pub(crate) context: Context,
    pub(crate) throttle: Mutex<Throttle>,
    pub(crate) hashes: std::sync::Arc<Semaphore>,
    pub(crate) discoveries: Semaphore,
    /// Time step of each user's last code. The log has it too, but later.
    pub(crate) code_steps: Mutex<BTreeMap<Uid, u64>>,
    pub(crate) refresh_tokens: RefreshTokens,
    /// Notified when this daemon has changed an account.
    pub(crate) changed: Notify,
    /// Held while the setup code is changed or redeemed.
    pub(crate) setup: tokio::sync::Mutex<()>,
    unrecorded: Mutex<VecDeque<ChangeAccountRequest>>,
}

impl App {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            context: context.clone(),
            throttle: Mutex::default(),
            hashes: Semaphore::new(HASHES_MAX).into(),
            discoveries: Semaphore::new(DISCOVERIES_MAX),
            code_steps: Mutex::default(),
            refresh_tokens: RefreshTokens::open(&context.paths.state),
            changed: Notify::new(),
            setup: tokio::sync::Mutex::default(),
            unrecorded: Mutex::default(),
        }
    }

    pub(crate) fn hub(&self) -> ServiceClient {
        self.context.client.own("hub")
    }

    /// Lists all users.
    pub(crate) async fn users(&self) -> Result<Vec<UserAccount>, Failure> {
        Ok(self.users_and_keys().await?.accounts)
    }

    /// Lists all users, and their valid API keys.
    pub(crate) async fn users_and_keys(&self) -> Result<ListAccountsReply, Failure> {
        self.hub().call::<ListAccounts>(ListAccountsRequest { user: None }).await
    }

    /// Returns the user with this name or ID.
    pub(crate) async fn user(&self, user: impl ToString) -> Result<UserAccount, Failure> {
        let request = ListAccountsRequest { user: Some(user.to_string()) };
        let found = self.hub().call::<ListAccounts>(request).await?.accounts.pop();
        found.ok_or_else(|| Failure::not_found(format!("there is no user {}; see: acpctl user list", user.to_string())))
    }

    /// Lists the objects of a kind.
    pub(crate) async fn declared<K: Resource>(&self) -> Result<Vec<DeclaredObject<K>>, Failure> {
        let request = ListRequest { kind: Some(K::KIND), selectors: Vec::new(), min_index: None, local: Some(true) };
        let objects = self.context.client.own("cluster").list(request).await?;
        objects.iter().map(|object| DeclaredObject::read(object).map_err(Failure::internal)).collect()
    }

    /// Returns the vault. Its key is not cached, because it changes when this node joins another cluster.
    pub(crate) async fn vault(&self) -> Result<Vault, Failure> {
        Vault::new(&self.hub().call::<GetCredentialKey>(Empty {}).await?.secret)
    }

    /// Changes an account. Needs a quorum.
    pub(crate) async fn change(&self, user: Uid, actor: &str, change: &AccountChange) -> Result<(), Failure> {
        self.hub().call::<ChangeAccount>(request(user, actor, change)).await?;
        self.changed.notify_one();
        Ok(())
    }

    /// Records a sign-in or a refusal in the log. Without a quorum, [`Self::record_waiting`] does it later.
    pub(crate) async fn record(&self, user: Uid, actor: &str, change: &AccountChange) {
        let request = request(user, actor, change);
        if self.hub().deadline(RECORD_LIMIT).call::<ChangeAccount>(request.clone()).await.is_err() {
            let mut unrecorded = self.unrecorded.lock();
            if unrecorded.len() < UNRECORDED_MAX {
                unrecorded.push_back(request);
            }
        }
        self.changed.notify_one();
    }

    /// Tries to record the entries that wait for a quorum. Returns whether some are left.
    pub(crate) async fn record_waiting(&self) -> bool {
        loop {
            let Some(request) = self.unrecorded.lock().front().cloned() else { return false };
            match self.hub().deadline(RECORD_LIMIT).call::<ChangeAccount>(request).await {
                Err(failure) if !matches!(failure.code, Code::NotFound | Code::InvalidArgument) => return true,
                Ok(_) | Err(_) => drop(self.unrecorded.lock().pop_front()),
            }
        }
    }
}

fn request(user: Uid, actor: &str, change: &AccountChange) -> ChangeAccountRequest {
    let change = serde_json::to_value(change).expect("it has text for keys");
    ChangeAccountRequest { user, actor: actor.to_owned(), change }
}

/// Returns the actor for the audit log, for a user who is not signed in yet.
pub(crate) fn actor(user: &UserAccount, from: &str) -> String {
    format!("user {} from {from}", user.access.name)
}

/// Returns a refusal.
pub(crate) fn denied(text: impl Into<String>) -> Failure {
    Failure::new(Code::PermissionDenied, text)
}

/// Checks the address that a node reports for its client, because it is stored and shown.
pub(crate) fn check_address(from: &str) -> Result<(), Failure> {
    from.parse::<std::net::IpAddr>().map(drop).map_err(|error| Failure::invalid(format!("from: {error}")))
}
