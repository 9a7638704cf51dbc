//! Users with a password: sign-in, second factor, and the link for a new password.
//!
//! A sign-in is one request that the client repeats with more data, so any controller can answer each step.

use std::sync::Arc;

use acp_base::{Code, Failure, Name, to_hex};
use acp_io_daemon::{Call, PreparedCall, wall_now};
use acp_wire_api::{
    auth::{Enrolment, ResetUser, ResetUserReply, SetUp, SetUpReply, SignIn, SignInReply, SignInRequest},
    hub::UserAccount,
};
use acp_wire_model::{
    account::AccountChange,
    provider::{self, LOCAL, ProviderSpec},
    resource::Secret,
};
use data_encoding::BASE32_NOPAD;

use crate::{
    app::{App, actor, check_address, denied},
    credentials::{Credentials, SecondFactor, check_new},
    sessions::{self, NewSession},
    totp,
    vault::{Vault, is_same, random, sha256},
};

/// Lifetime of the link for a new password in milliseconds.
const LINK_LIFETIME_MS: u64 = 24 * 60 * 60 * 1_000;

pub(crate) async fn sign_in(app: Arc<App>, call: Call<SignIn>) -> Result<SignInReply, Failure> {
    let request = call.request;
    let from = &request.origin.from;
    check_address(from)?;
    request.new_password.iter().try_for_each(check_new)?;
    // A directory accepts other spellings of a name, which must not multiply the attempts.
    let given: String =
        request.user.trim().to_lowercase().chars().take_while(|letter| *letter != '@').take(Name::LEN_MAX).collect();
    let user = match app.user(&given).await {
        Err(failure) if failure.code != Code::NotFound => return Err(failure),
        found => found.ok(),
    };
    // A user can also be named by ID, which must not double the attempts.
    let name = user.as_ref().map_or(given, |user| user.access.name.to_string());
    let is_known_here = user.iter().flat_map(|user| &user.account.sessions).any(|session| session.from == *from);
    let subjects = app.throttle.lock().subjects(name, from, is_known_here, wall_now().0);
    app.throttle.lock().admit(&subjects, wall_now().0)?;
    let checked = async {
        let found = authenticate(&app, user.as_ref().filter(|_| !request.user.contains('@')), &request).await?;
        // An account of a directory may have the name of another user.
        let is_same = user.as_ref().is_none_or(|user| user.access.uid == found.access.uid);
        check(&app, &found, &request).await.map(|reply| (reply, is_same))
    };
    match checked.await {
        Ok((reply, is_same)) => {
            app.throttle.lock().forgive(&subjects, is_same && reply.token.is_some(), wall_now().0);
            Ok(reply)
        }
        Err(failure) => {
            let is_news =
                failure.code == Code::PermissionDenied && app.throttle.lock().is_news(&subjects[0], wall_now().0);
            if let Some(user) = user.filter(|_user| is_news) {
                // The reply does not wait, or its time would reveal that the user exists.
                let (recorder, stranger) = (Arc::clone(&app), format!("somebody from {from}"));
                let record = async move { recorder.record(user.access.uid, &stranger, &AccountChange::Refused).await };
                app.context.spawn("refused sign-in", record);
            }
            Err(failure)
        }
    }
}

fn wrong() -> Failure {
    denied("the name or the password is wrong")
}

/// Returns the local user or the user of a directory who has this password.
async fn authenticate(app: &App, user: Option<&UserAccount>, request: &SignInRequest) -> Result<UserAccount, Failure> {
    let (vault, local) = (app.vault().await?, user.filter(|user| user.spec.provider.is_none()));
    // This takes the same time for a user without a password.
    let hash = local.and_then(|user| Credentials::of(&vault, user).password);
    match (local, app.matches(&request.password, hash.as_ref()).await?) {
        (Some(user), true) => Ok(user.clone()),
        (Some(_user), false) => Err(wrong()),
        (None, _) => crate::provider_sign_in::at_directories(app, request).await?.ok_or_else(wrong),
    }
}

/// Checks the second factor, and starts the session.
async fn check(app: &App, user: &UserAccount, request: &SignInRequest) -> Result<SignInReply, Failure> {
    let vault = app.vault().await?;
    if let Some(provider) = user.spec.provider.as_ref().filter(|_| request.new_password.is_some()) {
        return Err(Failure::precondition(format!("your password is that of {provider}: change it there")));
    }
    let mut credentials = Credentials::of(&vault, user);
    sessions::check_access(user)?;
    let code = request.code.as_ref().map(|code| code.reveal().replace([' ', '-'], "").to_ascii_lowercase());
    let (mut changes, mut recovery_codes, mut code_step) = (Vec::new(), Vec::new(), 0);
    match (&mut credentials.second_factor, code, &request.ticket) {
        (Some(_), _, _) if request.enrol => {
            let text =
                "you have a second factor already; an admin can remove it: acpctl user reset NAME --second-factor";
            return Err(Failure::precondition(text));
        }
        (Some(_), None, _) => return Ok(SignInReply::default()),
        (Some(factor), Some(code), _) => match factor.use_recovery_code(&code) {
            true => changes.push("used a recovery code"),
            false => code_step = accept_code(app, user, &factor.secret, &code)?,
        },
        (factor @ None, Some(code), Some(ticket)) => {
            let new = SecondFactor::new(vault.redeem(&enrolment_of(user), ticket)?)?;
            code_step = accept_code(app, user, &new.secret, &code)?;
            let grouped = |code: &String| Secret::from(format!("{}-{}-{}", &code[..4], &code[4..8], &code[8..]));
            recovery_codes = new.recovery_codes.iter().map(grouped).collect();
            *factor = Some(new);
            changes.push("set up a second factor");
        }
        (None, _, _) if request.enrol || is_required(app).await? => return enrol(&vault, user),
        (None, _, _) => {}
    }
    if let Some(password) = &request.new_password {
        credentials.password = Some(app.hash(password).await?);
        changes.push("changed the password");
    }
    let mut user = user.clone();
    if !changes.is_empty() {
        let change = credentials.stored(&vault, &user, &changes.join(", "), request.new_password.is_some())?;
        app.change(user.access.uid, &actor(&user, &request.origin.from), &change).await?;
        let version = user.account.credentials.version + 1;
        user = app.user(user.access.uid).await?;
        if user.account.credentials.version != version {
            return Err(wrong());
        }
    }
    let method = if credentials.second_factor.is_some() { "password and code" } else { "password" };
    let new = NewSession { origin: &request.origin, method, code_step, authenticated_ms: wall_now().0 };
    Ok(SignInReply { recovery_codes, ..sessions::start(app, &user, new).await? })
}

/// Checks a one-time code, and returns its time step. Each code is accepted once.
fn accept_code(app: &App, user: &UserAccount, secret: &[u8], code: &str) -> Result<u64, Failure> {
    let now = wall_now();
    let wrong = || denied(format!("the code is wrong; check the clock of your device: the controller's is {now}"));
    let step = totp::step_of(secret, code, now.0).ok_or_else(wrong)?;
    let mut steps = app.code_steps.lock();
    let last = steps.entry(user.access.uid).or_default();
    if step <= user.account.code_step.max(*last) {
        return Err(denied("this code was already used: wait for the next one"));
    }
    *last = step;
    Ok(step)
}

async fn is_required(app: &App) -> Result<bool, Failure> {
    let local = app.declared::<ProviderSpec>().await?.into_iter().find(|provider| provider.name.as_str() == LOCAL);
    Ok(local.is_some_and(|local| local.spec.second_factor == Some(provider::SecondFactor::Required)))
}

fn enrolment_of(user: &UserAccount) -> String {
    format!("enrolment of {} at {}", user.access.uid, user.account.credentials.version)
}

/// Offers a second factor. It counts only after the user has confirmed it with a code.
fn enrol(vault: &Vault, user: &UserAccount) -> Result<SignInReply, Failure> {
    let bytes = random::<20>()?;
    let secret = BASE32_NOPAD.encode(&bytes);
    let uri = format!("otpauth://totp/ACP:{}?secret={secret}&issuer=ACP", user.access.name).into();
    let ticket = vault.ticket(&enrolment_of(user), &bytes)?;
    Ok(SignInReply { enrolment: Some(Enrolment { secret: secret.into(), uri, ticket }), ..SignInReply::default() })
}

pub(crate) async fn reset(app: Arc<App>, call: Call<ResetUser>) -> Result<PreparedCall<ResetUserReply>, Failure> {
    let user = app.user(&call.request.name).await?;
    call.caller.check_recent_sign_in("resetting a user")?;
    if user.spec.service {
        let name = &user.access.name;
        return Err(Failure::precondition(format!(
            "{name} is a service account, which has no password; see: acpctl key list"
        )));
    }
    let name = &user.access.name;
    let removed = match &user.spec.provider {
        _ if call.request.second_factor => {
            Some(format!("the second factor and the recovery codes of {name} are removed"))
        }
        Some(_provider) => None,
        None => Some(format!("the password of {name} is removed, and a link sets a new one")),
    };
    let effects = removed.into_iter().chain([format!("all sessions of {name} end")]).collect();
    let keys = app.users_and_keys().await?.keys.into_iter().filter(|key| key.owner == user.access.uid);
    let plan = sessions::revocation_plan::<ResetUser>(effects, keys.map(|key| key.name).collect());
    Ok(PreparedCall::new(plan, remove_credentials(app, user, call)))
}

async fn remove_credentials(
    app: Arc<App>,
    user: UserAccount,
    call: Call<ResetUser>,
) -> Result<ResetUserReply, Failure> {
    let vault = app.vault().await?;
    let mut credentials = Credentials::of(&vault, &user);
    let (what, secret) = if call.request.second_factor {
        credentials.second_factor = None;
        ("the second factor was removed", String::new())
    } else if user.spec.provider.is_some() {
        ("was signed out", String::new())
    } else {
        let secret = format!("{}.{}", user.access.uid.simple(), to_hex(&random::<24>()?));
        (credentials.password, credentials.link) = (None, Some((sha256(&secret), wall_now().0 + LINK_LIFETIME_MS)));
        ("got a link for a new password", secret)
    };
    let mut change = credentials.stored(&vault, &user, what, true)?;
    if let AccountChange::Credentials { revokes_keys, .. } = &mut change {
        *revokes_keys = true;
    }
    app.change(user.access.uid, &call.caller.actor(), &change).await?;
    Ok(ResetUserReply { secret: secret.into() })
}

pub(crate) async fn set_up(app: Arc<App>, call: Call<SetUp>) -> Result<SetUpReply, Failure> {
    let (request, invalid) =
        (call.request, || denied("the link was used, or is older than a day: ask an admin for a new one"));
    check_address(&request.from)?;
    check_new(&request.password)?;
    let (uid, _secret) = request.link.reveal().split_once('.').ok_or_else(invalid)?;
    let user =
        app.user(uid).await.map_err(|failure| if failure.code == Code::NotFound { invalid() } else { failure })?;
    let vault = app.vault().await?;
    let mut credentials = Credentials::of(&vault, &user);
    let is_it =
        |(hash, until_ms): (Vec<u8>, u64)| is_same(&hash, &sha256(request.link.reveal())) && wall_now().0 < until_ms;
    if !credentials.link.take().is_some_and(is_it) {
        return Err(invalid());
    }
    credentials.password = Some(app.hash(&request.password).await?);
    let change = credentials.stored(&vault, &user, "set a password", false)?;
    app.change(user.access.uid, &actor(&user, &request.from), &change).await?;
    Ok(SetUpReply { user: user.access.name })
}
