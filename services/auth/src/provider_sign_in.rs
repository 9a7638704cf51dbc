//! Sign-in at an identity provider: finds or creates the user for the provider's subject.

use std::sync::Arc;

use acp_base::{Code, Failure, Name, Uid, listed, to_hex};
use acp_core_access::user_name;
use acp_io_daemon::{Call, new_uid, wall_now};
use acp_wire_api::{
    Empty,
    auth::{
        BeginProviderSignIn, BeginReply, FinishProviderSignIn, GetSignInOptions, LinkUser, LinkUserRequest, Origin,
        SignInOptions, SignInReply, SignInRequest,
    },
    cluster::{Create, CreateRequest, Update, UpdateRequest},
    hub::UserAccount,
};
use acp_wire_model::{
    Kind,
    account::{AccountChange, ProviderIdentity},
    object::DeclaredObject,
    provider::ProviderSpec,
    user::{GrantSpec, UserSpec},
};
use serde_json::json;

use crate::{
    app::{App, actor, check_address, denied},
    ldap::Directory,
    oidc::{Attempt, Claims, Provider, printable},
    sessions::{self, NewSession},
    vault::random,
};

/// Purpose of the tickets.
const TICKET: &str = "sign-in at a provider";
/// Maximum number of groups of a user, and the maximum length of each in bytes.
const GROUPS_MAX: usize = 256;
const GROUP_BYTES_MAX: usize = 200;
/// Maximum number of groups in a message.
const GROUPS_SHOWN: usize = 10;

pub(crate) async fn options(app: Arc<App>, _call: Call<GetSignInOptions>) -> Result<SignInOptions, Failure> {
    let all = app.declared::<ProviderSpec>().await?;
    let has_users =
        all.iter().any(|provider| provider.spec.ldap.is_some()) || !app.declared::<UserSpec>().await?.is_empty();
    let providers = all.into_iter().filter(|provider| provider.spec.issuer.is_some());
    let needs_setup = crate::setup_code::refresh(&app).await.unwrap_or_default();
    Ok(SignInOptions { providers: providers.map(|provider| provider.name).collect(), has_users, needs_setup })
}

async fn find(
    app: &App,
    is_it: impl Fn(&DeclaredObject<ProviderSpec>) -> bool,
) -> Result<DeclaredObject<ProviderSpec>, Failure> {
    app.declared().await?.into_iter().find(is_it).ok_or_else(|| Failure::not_found("there is no such provider"))
}

pub(crate) async fn begin(app: Arc<App>, call: Call<BeginProviderSignIn>) -> Result<BeginReply, Failure> {
    let provider = find(&app, |provider| provider.name == call.request.provider).await?;
    let secret = || random::<32>().map(|bytes| to_hex(&bytes));
    let attempt =
        Attempt { redirect_uri: call.request.redirect_uri, state: secret()?, nonce: secret()?, verifier: secret()? };
    let client = app.discover(&provider).await?;
    let ticket = app.vault().await?.ticket(TICKET, &(provider.uid, &provider.spec.issuer, &attempt))?;
    Ok(BeginReply { url: client.authorization_url(&attempt), state: attempt.state, ticket })
}

pub(crate) async fn finish(app: Arc<App>, call: Call<FinishProviderSignIn>) -> Result<SignInReply, Failure> {
    let (request, vault) = (call.request, app.vault().await?);
    check_address(&request.from)?;
    let (uid, issuer, attempt): (Uid, Option<String>, Attempt) = vault.redeem(TICKET, &request.ticket)?;
    if attempt.state != request.state {
        return Err(denied("the answer of the provider belongs to another sign-in: start again"));
    }
    // The code of one issuer must not reach another one, and neither must its subject.
    let unchanged = async || match find(&app, |provider| provider.uid == uid).await? {
        provider if provider.spec.issuer == issuer => Ok(provider),
        _changed => Err(denied("the provider has got another issuer during the sign-in: start again")),
    };
    let provider = unchanged().await?;
    let redeemed = app.discover(&provider).await?.redeem(&attempt, &request.authorization).await;
    let (tokens, claims) = redeemed.map_err(|failure| failure.context(format!("provider {}", provider.name)))?;
    unchanged().await?;
    let (uid, sign_in) = confirm(&app, &provider.name, claims, &request.from).await?;
    app.refresh_tokens.put(&vault, uid, sign_in, tokens.refresh_token)?;
    let (origin, method) = (Origin { from: request.from, program: None }, format!("provider {}", provider.name));
    let new = NewSession { origin: &origin, method: &method, code_step: 0, authenticated_ms: wall_now().0 };
    sessions::start(&app, &app.user(uid).await?, new).await
}

/// Finds or creates the user whom a provider has authenticated. Returns the IDs of the user and of this sign-in.
async fn confirm(app: &App, provider: &Name, claims: Claims, from: &str) -> Result<(Uid, Uid), Failure> {
    let (groups, is_granted) = kept_groups(app, provider, &claims).await?;
    let user = match known_user(&app.users().await?, provider, &claims) {
        Some(user) if user.account.is_unlinked => return Err(unlinked(provider, &claims)),
        Some(user) => user.clone(),
        None if is_granted => create_user(app, provider, &claims).await?,
        None => return Err(no_grant(provider, &claims, &groups)),
    };
    let (uid, sign_in) = (user.access.uid, new_uid());
    let identity = ProviderIdentity { subject: claims.subject, groups, sign_in };
    app.change(uid, &actor(&user, from), &AccountChange::Confirmed { identity, is_sign_in: true }).await?;
    Ok((uid, sign_in))
}

/// Returns the user of the first directory that accepts a name and a password.
pub(crate) async fn at_directories(app: &App, request: &SignInRequest) -> Result<Option<UserAccount>, Failure> {
    let mut result = Ok(None);
    for provider in app.declared::<ProviderSpec>().await?.iter().filter(|provider| provider.spec.ldap.is_some()) {
        let _permit = app.discoveries.acquire().await;
        match Directory::new(&provider.spec, &app.context.paths.state)?
            .sign_in(request.user.trim(), &request.password)
            .await
        {
            Ok(Some(claims)) => {
                return app.user(confirm(app, &provider.name, claims, &request.origin.from).await?.0).await.map(Some);
            }
            Ok(None) => {}
            // The password was right, so the caller may know the reason.
            Err(failure) if failure.code == Code::PermissionDenied => return Err(failure),
            Err(failure) => {
                // Anybody can try to sign in, and must not learn the details.
                tracing::warn!(provider = %provider.name, %failure, "cannot check a password");
                result = Err(Failure::precondition(format!(
                    "provider {} does not answer; admins can see why: acpctl provider list",
                    provider.name
                )));
            }
        }
    }
    result
}

/// Links a user to a login at the provider, or confirms that the user's subject is still right.
pub(crate) async fn link(app: Arc<App>, call: Call<LinkUser>) -> Result<Empty, Failure> {
    call.caller.check_recent_sign_in("linking a user")?;
    let (LinkUserRequest { name, login, same_subjects }, by) = (call.request, call.caller.actor());
    if login.is_some() == same_subjects || login.as_deref() == Some("") {
        return Err(Failure::invalid("give either --login with the user's login at the provider, or --same-subjects"));
    }
    let user = app.user(&name).await?;
    if user.spec.provider.is_none() {
        let remedy = format!("acpctl user set {name} --provider PROVIDER --login LOGIN");
        return Err(Failure::precondition(format!("user {name} has no provider; to set one: {remedy}")));
    }
    let uid = user.access.uid;
    if same_subjects && !user.account.is_unlinked {
        return Ok(Empty {});
    }
    if let Some(login) = login {
        let has_it = |other: &UserAccount| {
            let is_same = other.spec.login.as_ref().is_some_and(|known| known.eq_ignore_ascii_case(&login));
            is_same
                && other.spec.provider == user.spec.provider
                && other.access.uid != uid
                && !other.account.is_unlinked
        };
        if let Some(other) = app.users().await?.into_iter().find(has_it) {
            return Err(Failure::precondition(format!("user {} already has the login {login}", other.access.name)));
        }
        let request =
            UpdateRequest { kind: Kind::User, uid, patch: json!({ "login": login }), runtime: None, if_version: None };
        app.context.client.own("cluster").by(&by).call::<Update>(request).await?;
    }
    app.change(uid, &by, &AccountChange::Linked { keeps_subject: same_subjects }).await.map(|()| Empty {})
}

impl App {
    /// Fetches the configuration of a provider for a sign-in. Anybody can start one, so their number is limited.
    async fn discover<'a>(&self, provider: &'a DeclaredObject<ProviderSpec>) -> Result<Provider<'a>, Failure> {
        let _permit = self.discoveries.acquire().await;
        Provider::discover(&provider.spec)
            .await
            .map_err(|failure| failure.context(format!("provider {}", provider.name)))
    }
}

/// Returns the groups to store, sorted, and whether a current grant names one of them.
pub(crate) async fn kept_groups(app: &App, provider: &Name, claims: &Claims) -> Result<(Vec<String>, bool), Failure> {
    let mut grants = app.declared::<GrantSpec>().await?;
    grants.retain(|grant| grant.spec.until_ms.is_none_or(|until_ms| wall_now().0 < until_ms));
    let is_named =
        |group: &String| grants.iter().any(|grant| grant.spec.groups.contains(&format!("{provider}:{group}")));
    let mut groups = claims.groups.clone().unwrap_or_default();
    groups.retain(|group| group.len() <= GROUP_BYTES_MAX && !group.contains(char::is_control));
    groups.sort_by_cached_key(|group| (!is_named(group), group.clone()));
    groups.dedup();
    groups.truncate(GROUPS_MAX);
    let is_granted = groups.first().is_some_and(is_named);
    groups.sort();
    Ok((groups, is_granted))
}

/// Returns the user with this subject, or else the one whose `login` waits for a first sign-in.
fn known_user<'a>(users: &'a [UserAccount], provider: &Name, claims: &Claims) -> Option<&'a UserAccount> {
    let its = || users.iter().filter(|user| user.spec.provider.as_ref() == Some(provider));
    let bound =
        its().filter(|user| user.account.identity.as_ref().is_some_and(|known| known.subject == claims.subject));
    let is_expected = |user: &&UserAccount| user.spec.login.as_deref().is_some_and(|login| has_login(claims, login));
    let is_waiting = |user: &&UserAccount| user.account.identity.is_none() || user.account.is_unlinked;
    // An unlinked user is returned only to refuse the sign-in, so an admin's explicit link comes first.
    let found = bound.chain(its().filter(is_waiting).filter(is_expected));
    found.min_by_key(|user| user.account.is_unlinked)
}

/// Whether the claims prove a login. An e-mail address counts only if the provider has verified it. Entra ID verifies
/// none, but there the user name is an address that only its admins assign.
fn has_login(claims: &Claims, login: &str) -> bool {
    let is = |claim: &str| claims.all[claim].as_str().is_some_and(|value| value.eq_ignore_ascii_case(login));
    let verified = &claims.all["email_verified"];
    let by_name = is("preferred_username") && (!login.contains('@') || verified.is_null());
    claims.subject == login || by_name || (is("email") && (*verified == true || *verified == "true"))
}

fn called(claims: &Claims) -> String {
    printable(
        ["preferred_username", "email"].iter().find_map(|claim| claims.all[claim].as_str()).unwrap_or(&claims.subject),
    )
}

fn unlinked(provider: &Name, claims: &Claims) -> Failure {
    denied(format!(
        "you are signed in to {provider} as {}, but this account matches a user of an earlier issuer; ask an admin to link \
         the unlinked users: acpctl user link --help",
        called(claims)
    ))
}

fn no_grant(provider: &Name, claims: &Claims, groups: &[String]) -> Failure {
    let reason = match &claims.groups {
        None => format!(
            "{provider} names no groups; an admin can select another claim: acpctl provider set {provider} --groups-claim roles"
        ),
        Some(_) if groups.is_empty() => "you are in no group; ask an admin for access".to_owned(),
        Some(_) => format!("no grant names your groups ({}); ask an admin for access", listed(groups, GROUPS_SHOWN)),
    };
    denied(format!("you are signed in to {provider} as {}, but {reason}", called(claims)))
}

/// Creates a user with a free name. A user who has the name already is somebody else.
async fn create_user(app: &App, provider: &Name, claims: &Claims) -> Result<UserAccount, Failure> {
    let wanted = user_name::from_login(&called(claims));
    let users = app.users().await?;
    let names = [wanted.clone()].into_iter().chain((2..).map(|number| format!("{wanted}-{number}")));
    let mut free =
        names.take(users.len() + 1).filter(|name| users.iter().all(|user| user.access.name.as_str() != name));
    let name =
        free.find_map(|name| name.parse().ok()).ok_or_else(|| Failure::new(Code::Conflict, "no name is free"))?;
    // With `login`, the next sign-in finds this user if this one is interrupted.
    let display = claims.all["name"].as_str().map(printable);
    let spec = UserSpec {
        display,
        provider: Some(provider.clone()),
        login: Some(claims.subject.clone()),
        ..UserSpec::default()
    };
    let request = CreateRequest::new(Kind::User, name, None, json!(spec));
    app.user(app.context.client.own("cluster").call::<Create>(request).await?.uid).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unverified_email_does_not_match_an_invited_user() {
        let proves = |all| has_login(&Claims { subject: "7".into(), groups: None, all }, "anna@example.org");
        assert!(proves(json!({"email": "Anna@example.org", "email_verified": true})));
        assert!(proves(json!({"preferred_username": "anna@example.org"})));
        assert!(!proves(json!({"email": "anna@example.org"})));
        assert!(!proves(json!({"email": "anna@example.org", "email_verified": false})));
        assert!(!proves(
            json!({"preferred_username": "anna@example.org", "email": "eve@example.org", "email_verified": true})
        ));
    }
}
