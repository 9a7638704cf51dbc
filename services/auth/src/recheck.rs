//! Checks at each provider whether the accounts of its users are still open, and which groups they have.
//!
//! **Invariant**: only the controller that signed a user in last uses a refresh token. Providers replace a token at each
//! use, and treat a second use as theft.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use acp_base::{Code, Failure, Mutex, Uid, listed};
use acp_io_daemon::{Pace, wall_now};
use acp_io_rpc::{Mirror, Reporter};
use acp_wire_api::hub::UserAccount;
use acp_wire_model::{
    Kind,
    account::{AccountChange, ProviderIdentity},
    object::{DeclaredObject, Facet},
    provider::{ProviderSpec, ProviderStatus},
    resource::Secret,
    user::GrantSpec,
};
use serde::{Deserialize, Serialize};

use crate::{
    app::App,
    ldap::Directory,
    oidc::{Claims, Provider},
    provider_sign_in::kept_groups,
    vault::Vault,
};

/// Format version of the file.
const VERSION: u64 = 1;
/// Longest pause between two runs, and before a provider is asked again after a failure.
const PERIOD: Duration = Duration::from_secs(60);
/// Number of confirmations in the log per grace period. With more, they would fill the audit log.
const CONFIRMATIONS: u64 = 12;
/// Maximum number of users or groups in a message.
const NAMES_SHOWN: usize = 5;

/// Refresh token of a sign-in, encrypted. A provider may send none.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct RefreshToken {
    sign_in: Uid,
    sealed: Option<String>,
    /// Whether it was sent without an answer. The provider may have replaced it.
    #[serde(default)]
    is_in_doubt: bool,
}

/// Refresh tokens by the IDs of their users.
#[derive(Debug)]
pub(crate) struct RefreshTokens {
    path: PathBuf,
    tokens: Mutex<BTreeMap<Uid, RefreshToken>>,
}

impl RefreshTokens {
    /// Reads the file. If it is damaged, the grace period of its users begins.
    pub(crate) fn open(state: &Path) -> Self {
        #[derive(Deserialize)]
        struct File {
            tokens: BTreeMap<Uid, RefreshToken>,
        }
        let path = state.join("refresh.json");
        let file = acp_io_state_file::read::<File>(&path, VERSION)
            .inspect_err(|error| tracing::warn!(%error, "cannot read the refresh tokens"));
        Self { tokens: Mutex::new(file.ok().flatten().map(|file| file.tokens).unwrap_or_default()), path }
    }

    /// Stores the token of a user's newest sign-in.
    pub(crate) fn put(&self, vault: &Vault, user: Uid, sign_in: Uid, token: Option<Secret>) -> Result<(), Failure> {
        let sealed = token.map(|token| vault.seal(&sign_in.to_string(), &token)).transpose()?;
        self.change(|tokens| {
            // IDs increase with time. A check of an earlier sign-in may end after a new one.
            if tokens.get(&user).is_none_or(|known| known.sign_in <= sign_in) {
                tokens.insert(user, RefreshToken { sign_in, sealed, is_in_doubt: false });
            }
        });
        Ok(())
    }

    /// Records whether a token is in doubt, and returns whether it was.
    fn set_doubt(&self, user: Uid, sign_in: Uid, is_in_doubt: bool) -> bool {
        let mut was = false;
        self.change(|tokens| {
            let token = tokens.get_mut(&user).filter(|token| token.sign_in == sign_in);
            was = token.is_some_and(|token| std::mem::replace(&mut token.is_in_doubt, is_in_doubt));
        });
        was
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<Uid, RefreshToken>)) {
        let mut tokens = self.tokens.lock();
        change(&mut tokens);
        // A full disk must not prevent a sign-in.
        if let Err(error) = acp_io_state_file::write(&self.path, VERSION, &serde_json::json!({ "tokens": *tokens })) {
            tracing::warn!(%error, "cannot store the refresh tokens");
        }
    }
}

/// Runs until the daemon is drained.
pub(crate) async fn run(app: Arc<App>, reporter: Reporter) {
    let mut objects = Mirror::new(app.context.client.clone(), vec![Kind::Provider]);
    let mut reconciler = app.context.reconciler("checks at providers", Pace::every(PERIOD));
    // For each version of a provider: the time of its next check.
    let mut due: BTreeMap<(Uid, u64), Instant> = BTreeMap::new();
    while reconciler.due_on(&mut objects).await {
        due.retain(|(uid, version), _| objects.get(*uid).is_some_and(|provider| provider.version == *version));
        for provider in objects.all::<ProviderSpec>() {
            let next = due.entry((provider.uid, provider.version)).or_insert_with(Instant::now);
            if *next <= Instant::now() {
                let (began, interval) = (Instant::now(), Duration::from_millis(provider.spec.recheck_ms()));
                let checked = check_provider(&app, &provider).await;
                *next = if checked.is_ok() { began + interval } else { Instant::now() + interval.min(PERIOD) };
                let status = ProviderStatus {
                    reason: checked.unwrap_or_else(|failure| failure.message),
                    observed: provider.version,
                };
                reporter.put(Kind::Provider, provider.uid, None, Facet::Status, &status);
            }
        }
        reporter.retain(Kind::Provider, |uid| objects.get(uid).is_some());
        reconciler.done(Ok::<(), Failure>(()));
        due.values().for_each(|next| reconciler.within(next.saturating_duration_since(Instant::now())));
    }
}

/// Checks a provider and its users. Returns a warning for its status, which is usually empty.
async fn check_provider(app: &App, provider: &DeclaredObject<ProviderSpec>) -> Result<String, Failure> {
    if provider.spec.ldap.is_some() {
        return check_directory(app, provider).await;
    } else if provider.spec.issuer.is_none() {
        return Ok(String::new());
    }
    let client = Provider::discover(&provider.spec).await?;
    let tokens = app.refresh_tokens.tokens.lock().clone();
    let (users, mut unchecked, mut failed) = (app.users().await?, Vec::new(), None);
    for (uid, token) in tokens {
        let is_newest = |user: &&UserAccount| {
            let identity = user.account.identity.as_ref().filter(|_identity| user.account.confirmed_ms.is_some());
            user.access.uid == uid && identity.is_some_and(|identity| identity.sign_in == token.sign_in)
        };
        match (users.iter().find(is_newest), &token.sealed) {
            (None, _) => app.refresh_tokens.change(|tokens| tokens.retain(|_, known| known.sign_in != token.sign_in)),
            (Some(user), _) if user.spec.provider.as_ref() != Some(&provider.name) => {}
            (Some(user), _) if user.account.is_unconfirmed => {}
            (Some(user), None) => unchecked.push(&user.access.name),
            // The failure of one user must not keep the closed accounts of the others open.
            (Some(user), Some(sealed)) => match check_user(app, provider, &client, user, sealed).await {
                Err(failure) if failure.code != Code::Conflict => {
                    failed = Some(failure.context(format!("cannot check user {}", user.access.name)));
                }
                Ok(()) | Err(_) => {}
            },
        }
    }
    failed.map_or(Ok(()), Err)?;
    Ok(if unchecked.is_empty() {
        String::new()
    } else {
        format!(
            "it has sent no refresh token for {}, so a closed account keeps its access for the grace period; allow refresh \
             tokens or the scope offline_access for the client, then sign in again",
            listed(&unchecked, NAMES_SHOWN)
        )
    })
}

async fn check_user(
    app: &App,
    provider: &DeclaredObject<ProviderSpec>,
    client: &Provider<'_>,
    user: &UserAccount,
    sealed: &str,
) -> Result<(), Failure> {
    let (uid, actor, vault) = (user.access.uid, checker(app), app.vault().await?);
    let Some(known) = &user.account.identity else { return Ok(()) };
    let sign_in = known.sign_in;
    let Some(token) = vault.open(&sign_in.to_string(), sealed) else { return Ok(()) };
    let was_in_doubt = app.refresh_tokens.set_doubt(uid, sign_in, true);
    let answer = client.refresh(&token).await?;
    app.refresh_tokens.set_doubt(uid, sign_in, was_in_doubt && answer.is_none());
    let Some(tokens) = answer else {
        let change =
            if was_in_doubt { AccountChange::Unconfirmed { sign_in } } else { AccountChange::Closed { sign_in } };
        return app.change(uid, &actor, &change).await;
    };
    if tokens.refresh_token.is_some() {
        app.refresh_tokens.put(&vault, uid, sign_in, tokens.refresh_token.clone())?;
    }
    confirm(app, provider, user, client.claims(&tokens, None).await?).await
}

/// Checks all users of a directory. Each controller does that, because it needs nothing of their sign-ins.
async fn check_directory(app: &App, provider: &DeclaredObject<ProviderSpec>) -> Result<String, Failure> {
    let directory = Directory::new(&provider.spec, &app.context.paths.state)?;
    directory.check().await?;
    let mut result = Ok(());
    for user in app.users().await?.iter().filter(|user| user.spec.provider.as_ref() == Some(&provider.name)) {
        let Some(known) = &user.account.identity else { continue };
        let is_open = user.account.confirmed_ms.is_some();
        let close = async || {
            let change = AccountChange::Closed { sign_in: known.sign_in };
            if is_open { app.change(user.access.uid, &checker(app), &change).await } else { Ok(()) }
        };
        // Closed accounts are looked up too, so that a hidden state stays in the provider's status until it is readable.
        let checked = match directory.find(&known.subject).await {
            Ok(None) => close().await,
            // The grace period is for a directory that does not answer. This one does, and the account may be disabled.
            Err(hidden) if hidden.code == Code::PermissionDenied => close().await.and(Err(hidden)),
            Ok(Some(_claims)) if !is_open => Ok(()),
            Ok(claims) => confirm(app, provider, user, claims).await,
            // If the whole directory has failed, the others are not asked.
            Err(failure) => directory.check().await.map(|()| Err(failure))?,
        };
        if let Some(failure) = checked.err().filter(|failure| failure.code != Code::Conflict) {
            result = Err(failure.context(format!("cannot check user {}", user.access.name)));
        }
    }
    result?;
    check_granted_groups(app, provider, &directory).await
}

/// Returns a warning if a grant names a group that is ambiguous in the directory.
async fn check_granted_groups(
    app: &App,
    provider: &DeclaredObject<ProviderSpec>,
    directory: &Directory<'_>,
) -> Result<String, Failure> {
    let (grants, prefix) = (app.declared::<GrantSpec>().await?, format!("{}:", provider.name));
    let groups = grants.iter().flat_map(|grant| &grant.spec.groups);
    let names: Vec<String> = groups.filter_map(|group| group.strip_prefix(&prefix)).map(str::to_owned).collect();
    let ambiguous = Vec::from_iter(directory.ambiguous_groups(&names).await?);
    if ambiguous.is_empty() {
        return Ok(String::new());
    }
    Ok(format!(
        "grants to {} give no rights, because several groups have that name; rename a group, or choose a narrower --base",
        listed(&ambiguous, NAMES_SHOWN)
    ))
}

fn checker(app: &App) -> String {
    format!("auth@{}", app.context.node())
}

/// Records that an account is still open, if its groups have changed or the last record is old.
async fn confirm(
    app: &App,
    provider: &DeclaredObject<ProviderSpec>,
    user: &UserAccount,
    claims: Option<Claims>,
) -> Result<(), Failure> {
    let Some(known) = &user.account.identity else { return Ok(()) };
    let identity = match claims {
        Some(claims) => {
            let (groups, _is_granted) = kept_groups(app, &provider.name, &claims).await?;
            ProviderIdentity { subject: claims.subject, groups, sign_in: known.sign_in }
        }
        None => known.clone(),
    };
    let age_ms = wall_now().0.saturating_sub(user.account.confirmed_ms.unwrap_or(0));
    if identity == *known && age_ms < provider.spec.grace_ms() / CONFIRMATIONS {
        return Ok(());
    }
    app.change(user.access.uid, &checker(app), &AccountChange::Confirmed { identity, is_sign_in: false }).await
}
