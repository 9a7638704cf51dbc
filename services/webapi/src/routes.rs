//! Routes of the server: files of the web interface, sessions, and the WebSocket.

use std::{convert::Infallible, sync::Arc, time::Instant};

use acp_base::{Code, Failure};
use axum::{
    body::Body,
    extract::{FromRequestParts as _, WebSocketUpgrade},
    http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header, request::Parts},
    response::IntoResponse as _,
};
use hyper::body::Incoming;
use serde::Deserialize;

use crate::{
    app::App,
    console, draining_body,
    limits::{FRAME_BYTES_MAX, PART_BYTES_MAX, SESSION_LIFETIME},
    messages,
    session::Key,
    socket,
    upstream::problem,
    volumes::VolumeAddress,
};

/// Name of the cookie. Because of the prefix, browsers accept it only from this server and over TLS.
const COOKIE: &str = "__Host-acp";
/// Header with a second secret of the page. Browsers send cookies to all ports of a host, and guests may answer on
/// other ports.
const PAGE: &str = "x-page";
/// The same secret in the query of an address, for requests without headers.
const PAGE_IN_QUERY: &str = "page=";

/// Answers one request.
pub(crate) async fn serve(app: Arc<App>, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    let begun = Instant::now();
    let (method, path) = (request.method().clone(), request.uri().path().chars().take(256).collect::<String>());
    let mut response = answer(&app, request).await;
    const ALWAYS: [(HeaderName, &str); 4] = [
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'"),
    ];
    for (name, value) in ALWAYS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    let took_us = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
    metrics::counter!("acp_webapi_requests_total", "status" => response.status().as_u16().to_string()).increment(1);
    tracing::debug!(%method, path, status = response.status().as_u16(), took_us, "answered a request");
    Ok(response)
}

async fn answer(app: &Arc<App>, request: Request<Incoming>) -> Response<Body> {
    let (mut parts, body) = request.into_parts();
    let body = draining_body::body(app, &parts.headers, body);
    let is_own = is_own_page(&parts.headers);
    let is_harmless = parts.method == Method::GET && parts.uri.path() == "/session";
    if let Some(volume) = VolumeAddress::of(parts.uri.path()) {
        let volume = match volume {
            Ok(volume) => volume,
            Err(failure) => return problem(&failure),
        };
        // A page of another site can make the browser download a file, but cannot read it.
        let session = signed_in(app, &parts).filter(|_session| is_own || parts.method == Method::GET);
        return match messages::key(&parts.headers).or_else(|| session.map(|(_secret, key)| key)) {
            Some(key) if parts.method == Method::GET => volume.download(app, &key).await,
            Some(key) if parts.method == Method::POST => volume.upload(app, &key, &parts.headers, body).await,
            Some(_key) => refuse(StatusCode::METHOD_NOT_ALLOWED, "a volume's file is had with GET, and sent with POST"),
            None => messages::unauthenticated("write"),
        };
    }
    match (&parts.method, parts.uri.path()) {
        (_, "/session" | "/ws") if !is_own && !is_harmless => {
            refuse(StatusCode::FORBIDDEN, "this is for pages of this server alone")
        }
        (&Method::GET, "/ws") => open_socket(app, &mut parts).await,
        (&Method::GET, "/session") => match signed_in(app, &parts) {
            Some((_secret, key)) => app.upstream.identify(&key).await,
            None => refuse(StatusCode::UNAUTHORIZED, "you are not signed in"),
        },
        (&Method::POST, "/session") => match messages::read(body, FRAME_BYTES_MAX).await {
            Some(body) => sign_in(app, &body).await,
            None => refuse(StatusCode::PAYLOAD_TOO_LARGE, "a key has 69 characters"),
        },
        (&Method::DELETE, "/session") => {
            if let Some((secret, _key)) = signed_in(app, &parts) {
                app.sessions.end(&secret);
            }
            with_cookie(StatusCode::NO_CONTENT, "", 0)
        }
        // A WebSocket would transfer the file as text.
        (&Method::POST, path) if is_part_of_file(path) => match signed_in(app, &parts) {
            Some((_secret, key)) if is_own => {
                let path = parts.uri.path_and_query().map_or(path, |path| path.as_str());
                messages::pass_on(app, &key, path, body, PART_BYTES_MAX).await
            }
            _nobody => refuse(StatusCode::UNAUTHORIZED, "you are not signed in"),
        },
        (&Method::POST, messages::PATH) => messages::take(app, &parts.headers, body).await,
        (&Method::GET, messages::PATH) => messages::open(app, &mut parts).await,
        (&Method::GET | &Method::HEAD, path) => match console::of(&parts.uri) {
            Some((system, is_screen)) => console::open(app, &mut parts, &system, is_screen).await,
            None => app.assets.answer(path),
        },
        _other => refuse(StatusCode::METHOD_NOT_ALLOWED, "there is nothing to do this with"),
    }
}

/// Returns whether the path is a part of an uploaded file, for example `/v1/nodes/n1/images/disc/parts`.
fn is_part_of_file(path: &str) -> bool {
    path.starts_with("/v1/")
        && path.ends_with("/parts")
        && ["/images/", "/volumes/", "/imports/"].iter().any(|kind| path.contains(kind))
}

/// Returns whether a page of this server has sent the request. Browsers set this header, and scripts of other sites
/// cannot change it.
fn is_own_page(headers: &HeaderMap) -> bool {
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let (Some(origin), Some(host)) = (text(header::ORIGIN), text(header::HOST)) else { return false };
    origin.strip_prefix("https://").is_some_and(|origin| origin.eq_ignore_ascii_case(host))
}

/// Returns the secret and the API key of the session, if its own page has sent the request.
fn signed_in(app: &App, parts: &Parts) -> Option<(String, Key)> {
    let page = parts.headers.get(PAGE).and_then(|page| page.to_str().ok());
    let page = page.or_else(|| parts.uri.query()?.split('&').find_map(|pair| pair.strip_prefix(PAGE_IN_QUERY)));
    let cookies = parts.headers.get_all(header::COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
    let mut cookies = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|cookie| cookie.trim().split_once('='));
    let secret = cookies.find_map(|(name, secret)| (name == COOKIE).then(|| secret.to_owned()))?;
    let key = app.sessions.key(&secret, page)?;
    Some((secret, key))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Credentials {
    #[serde(default)]
    key: Option<String>,
    #[serde(default)]
    link: Option<String>,
    /// Second secret that the page will send in addition to the cookie.
    #[serde(default)]
    page: Option<String>,
}

async fn sign_in(app: &App, body: &[u8]) -> Response<Body> {
    let Ok(Credentials { key, link, page }) = serde_json::from_slice(body) else {
        return refuse(StatusCode::BAD_REQUEST, "a key or a link signs in");
    };
    let key = match (key, link) {
        (Some(key), None) => Key::new(key.trim()),
        (None, Some(link)) => match app.sessions.follow(&link) {
            Some(key) => key,
            None => {
                return refuse(
                    StatusCode::UNAUTHORIZED,
                    "the link was used, or is older than a minute: `acpctl web` prints another",
                );
            }
        },
        _other => return refuse(StatusCode::BAD_REQUEST, "either a key or a link signs in"),
    };
    let known = app.upstream.identify(&key).await;
    if known.status() != StatusCode::OK {
        return known;
    }
    match app.sessions.begin(key, page.as_deref()) {
        Ok(secret) => with_cookie(StatusCode::NO_CONTENT, &secret, SESSION_LIFETIME.as_secs()),
        Err(failure) => problem(&failure),
    }
}

fn with_cookie(status: StatusCode, secret: &str, age_s: u64) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    let cookie = format!("{COOKIE}={secret}; Path=/; Max-Age={age_s}; HttpOnly; Secure; SameSite=Strict");
    let cookie = HeaderValue::try_from(cookie).expect("hexadecimal digits");
    response.headers_mut().insert(header::SET_COOKIE, cookie);
    response
}

async fn open_socket(app: &Arc<App>, parts: &mut Parts) -> Response<Body> {
    let Some((secret, key)) = signed_in(app, parts) else {
        return refuse(StatusCode::UNAUTHORIZED, "you are not signed in");
    };
    let ended = app.sessions.ended(&secret);
    match WebSocketUpgrade::from_request_parts(parts, &()).await {
        Ok(upgrade) => {
            let app = Arc::clone(app);
            let upgrade = upgrade.max_message_size(FRAME_BYTES_MAX).max_frame_size(FRAME_BYTES_MAX);
            upgrade.on_upgrade(async move |socket| {
                tokio::select! {
                    () = ended => {}
                    () = socket::serve_socket(app, key, socket) => {}
                }
            })
        }
        Err(rejection) => rejection.into_response(),
    }
}

fn refuse(status: StatusCode, text: &str) -> Response<Body> {
    let code = if status == StatusCode::UNAUTHORIZED { Code::PermissionDenied } else { Code::InvalidArgument };
    let mut response = problem(&Failure::new(code, text));
    *response.status_mut() = status;
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_of_other_sites_are_told_apart() {
        let of = |pairs: &[(HeaderName, &str)]| {
            let pairs = pairs.iter().map(|(name, value)| (name.clone(), HeaderValue::from_str(value).expect("text")));
            is_own_page(&pairs.collect())
        };
        assert!(of(&[(header::HOST, "n1:9943"), (header::ORIGIN, "https://n1:9943")]));
        assert!(!of(&[(header::HOST, "n1:9943"), (header::ORIGIN, "https://example.org")]));
        assert!(!of(&[(header::HOST, "n1:9943"), (header::ORIGIN, "http://n1:9943")]));
        assert!(!of(&[(header::HOST, "n1:9943"), (header::ORIGIN, "null")]));
        assert!(!of(&[(header::HOST, "n1:9943")]), "no browser");
    }
}
