//! Requests below `/session`: a browser signs in and out, sets a first password, or approves a program.

use acp_base::{Code, Failure, Name};
use acp_wire_api::{
    Empty,
    auth::{
        ApproveProgram, BeginProviderSignIn, BeginRequest, CreateFirstAdmin, EndSession, FinishProviderSignIn,
        FinishRequest, FirstAdminRequest, GetSignInOptions, Origin, SessionRequest, SetUp, SetUpRequest, SignIn,
        SignInReply, SignInRequest,
    },
    principal::SessionClaims,
};
use acp_wire_model::{resource::Secret, user::AUTH};
use axum::{
    body::Body,
    http::{HeaderValue, Method, Response, StatusCode, header, request::Parts},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;

use crate::{
    app::App,
    limits::{FRAME_BYTES_MAX, SESSION_LIFETIME, SIGN_OUT_TIMEOUT},
    messages,
    routes::{COOKIE, client_address, refuse, signed_in},
    session::Key,
    upstream::problem,
};

/// Body of `POST /session`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Credentials {
    key: Option<String>,
    link: Option<String>,
    user: Option<String>,
    password: Option<Secret>,
    code: Option<Secret>,
    enrol: bool,
    ticket: Option<Secret>,
    new_password: Option<Secret>,
    authorization: Option<Secret>,
    state: String,
    /// Second secret that the page will send in addition to the cookie.
    page: Option<String>,
}

/// Body of `POST /session/setup`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FirstPassword {
    link: Secret,
    password: Secret,
}

/// Body of `POST /session/first-admin`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FirstAdmin {
    code: Secret,
    user: String,
    password: Secret,
}

/// Body of `POST /session/provider`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ProviderChoice {
    provider: Name,
}

/// Answers a request. Unless its method is GET, it comes from a page of this server.
pub(crate) async fn answer(app: &App, parts: &Parts, body: Body) -> Response<Body> {
    match route(app, parts, body).await {
        Ok(response) => response,
        Err(failure) if failure.code == Code::PermissionDenied => refuse(StatusCode::UNAUTHORIZED, &failure.message),
        Err(failure) => problem(&failure),
    }
}

async fn route(app: &App, parts: &Parts, body: Body) -> Result<Response<Body>, Failure> {
    let from = client_address(parts).to_string();
    let session = || signed_in(app, parts).ok_or_else(|| Failure::new(Code::PermissionDenied, "you are not signed in"));
    if let Some(code) = parts.uri.path().strip_prefix("/session/device/") {
        return Ok(device(app, &parts.method, &session()?.1, code).await.unwrap_or_else(|failure| problem(&failure)));
    }
    match (&parts.method, parts.uri.path()) {
        (&Method::GET, "/session") => Ok(app.upstream.identify(&session()?.1).await),
        (&Method::POST, "/session") => sign_in(app, from, read(body).await?).await,
        (&Method::DELETE, "/session") => {
            if let Ok((secret, key)) = session() {
                sign_out(app, &secret, &key).await;
            }
            Ok(with_cookie(empty(), "", 0))
        }
        (&Method::GET, "/session/providers") => Ok(ok(&app.auth().call::<GetSignInOptions>(Empty {}).await?)),
        (&Method::POST, "/session/setup") => {
            let FirstPassword { link, password } = read(body).await?;
            Ok(ok(&app.auth().call::<SetUp>(SetUpRequest { from, link, password }).await?))
        }
        (&Method::POST, "/session/first-admin") => {
            let FirstAdmin { code, user, password } = read(body).await?;
            let request = FirstAdminRequest { from, code, user, password };
            Ok(ok(&acp_io_rpc::Client::new(app.client.run_dir()).own(AUTH).call::<CreateFirstAdmin>(request).await?))
        }
        (&Method::POST, "/session/provider") => {
            let ProviderChoice { provider } = read(body).await?;
            let origin = parts.headers.get(header::ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or_default();
            let request = BeginRequest { provider, redirect_uri: format!("{origin}/signin") };
            Ok(ok(&app.auth().call::<BeginProviderSignIn>(request).await?))
        }
        (method, path) => Err(Failure::not_found(format!("there is no {method} {path}"))),
    }
}

async fn read<T: DeserializeOwned>(body: Body) -> Result<T, Failure> {
    let body = messages::read(body, FRAME_BYTES_MAX).await;
    let body = body.ok_or_else(|| Failure::invalid("the body is too long, or did not come in time"))?;
    // The message of the parser could contain a password.
    serde_json::from_slice(&body).map_err(|_error| Failure::invalid("the body does not have the expected fields"))
}

async fn sign_in(app: &App, from: String, mut given: Credentials) -> Result<Response<Body>, Failure> {
    let page = given.page.take();
    let begin = |key, response| {
        let secret = app.sessions.begin(key, page.as_deref())?;
        Ok(with_cookie(response, &secret, SESSION_LIFETIME.as_secs()))
    };
    let with_key = async |key: Key| {
        let known = app.upstream.identify(&key).await;
        if known.status() == StatusCode::OK { begin(key, empty()) } else { Ok(known) }
    };
    let reply = match given {
        Credentials { key: Some(key), link: None, user: None, .. } => return with_key(Key::new(key.trim())).await,
        Credentials { key: None, link: Some(link), user: None, .. } => {
            let used = "the link was used, or is older than a minute: `acpctl web` prints another";
            return with_key(app.sessions.follow(&link).ok_or_else(|| Failure::new(Code::PermissionDenied, used))?)
                .await;
        }
        Credentials { user: Some(user), password: Some(password), code, enrol, ticket, new_password, .. } => {
            let origin = Origin { from, program: None };
            app.auth()
                .call::<SignIn>(SignInRequest { origin, user, password, code, enrol, ticket, new_password })
                .await?
        }
        Credentials { ticket: Some(ticket), authorization: Some(authorization), state, .. } => {
            app.auth().call::<FinishProviderSignIn>(FinishRequest { from, ticket, authorization, state }).await?
        }
        Credentials { .. } => return Err(Failure::invalid("give either a user and a password, a key, or a link")),
    };
    let needs = match reply {
        SignInReply { token: Some(token), recovery_codes, .. } => {
            let response =
                if recovery_codes.is_empty() { empty() } else { ok(&json!({ "recovery_codes": recovery_codes })) };
            return begin(Key::new(token.reveal()), response);
        }
        SignInReply { enrolment: Some(new), .. } => {
            json!({ "needs": "enrolment", "secret": new.secret, "uri": new.uri, "ticket": new.ticket })
        }
        SignInReply { .. } => json!({ "needs": "code" }),
    };
    let mut response = ok(&needs);
    *response.status_mut() = StatusCode::ACCEPTED;
    Ok(response)
}

/// Ends a session here, and that of a user in the cluster too. Only this daemon has its token, so that may fail.
async fn sign_out(app: &App, secret: &str, key: &Key) {
    app.sessions.end(secret);
    if let Some((session, ..)) = SessionClaims::split(key.secret()) {
        let auth = key.client(&app.client).service(AUTH).deadline(SIGN_OUT_TIMEOUT);
        drop(auth.call::<EndSession>(SessionRequest { uid: session.id }).await);
    }
}

/// Shows, approves or denies the program with this code.
async fn device(app: &App, method: &Method, key: &Key, code: &str) -> Result<Response<Body>, Failure> {
    let origin = app.devices.origin(code)?;
    let token = match *method {
        Method::POST => key.client(&app.client).service(AUTH).call::<ApproveProgram>(origin).await?.token,
        Method::DELETE => None,
        _ => return Ok(ok(&origin)),
    };
    app.devices.answer(code, token);
    Ok(empty())
}

fn empty() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    response
}

fn ok(value: &impl Serialize) -> Response<Body> {
    let mut response = Response::new(Body::from(serde_json::to_vec(value).expect("it has text for keys")));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn with_cookie(mut response: Response<Body>, secret: &str, age_s: u64) -> Response<Body> {
    let cookie = format!("{COOKIE}={secret}; Path=/; Max-Age={age_s}; HttpOnly; Secure; SameSite=Strict");
    response.headers_mut().insert(header::SET_COOKIE, HeaderValue::try_from(cookie).expect("hexadecimal digits"));
    response
}
