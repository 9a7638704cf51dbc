//! Routes of the server: files of the web interface and the manual, sessions, WebSockets, and the REST API.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Instant,
};

use acp_base::{Code, Failure};
use axum::{
    body::Body,
    extract::{FromRequestParts as _, WebSocketUpgrade},
    http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header, request::Parts},
    response::IntoResponse as _,
};
use hyper::body::Incoming;

use crate::{
    app::App,
    console, downloads, draining_body, files,
    limits::{FRAME_BYTES_MAX, PART_BYTES_MAX},
    messages, remote, rest,
    session::Key,
    sign_in, socket,
    upstream::{FORWARDED_FOR, problem, problem_with},
    volumes::VolumeAddress,
};

/// Name of the cookie. Because of the prefix, browsers accept it only from this server and over TLS.
pub(crate) const COOKIE: &str = "__Host-acp";
/// Header with a second secret of the page. Browsers send cookies to all ports of a host, and guests may answer on
/// other ports.
const PAGE: &str = "x-page";
/// The same secret in the query of an address, for requests without headers.
const PAGE_IN_QUERY: &str = "page=";

/// Answers one request.
pub(crate) async fn serve(app: Arc<App>, peer: IpAddr, mut request: Request<Incoming>) -> Result<Response<Body>, !> {
    let client = behind_proxies(&app.trusted_proxies, peer, request.headers());
    request.extensions_mut().insert(client);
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
    let is_session = parts.uri.path() == "/session" || parts.uri.path().starts_with("/session/");
    let is_harmless = parts.method == Method::GET && is_session;
    if let Some(volume) = VolumeAddress::of(parts.uri.path()) {
        let volume = match volume {
            Ok(volume) => volume,
            Err(failure) => return problem(&failure),
        };
        // A page of another site can make the browser download a file, but cannot read it.
        let session = signed_in(app, &parts).filter(|_session| is_own || parts.method == Method::GET);
        return match messages::key(&parts).or_else(|| session.map(|(_secret, key)| key)) {
            Some(key) if parts.method == Method::GET => volume.download(app, &key).await,
            Some(key) if parts.method == Method::POST => volume.upload(app, &key, &parts.headers, body).await,
            Some(_key) => refuse(StatusCode::METHOD_NOT_ALLOWED, "a volume's file is had with GET, and sent with POST"),
            None => messages::unauthenticated("write"),
        };
    }
    if let Some(wanted) = downloads::of(parts.uri.path()) {
        let session = signed_in(app, &parts).filter(|_session| is_own || parts.method == Method::GET);
        let Some(key) = messages::key(&parts).or_else(|| session.map(|(_secret, key)| key)) else {
            return messages::unauthenticated("write");
        };
        return downloads::answer(app, &key, &parts.method, wanted, body)
            .await
            .unwrap_or_else(|failure| problem(&failure));
    }
    match (&parts.method, parts.uri.path()) {
        (_, path) if (is_session || path == "/ws") && !is_own && !is_harmless => {
            refuse(StatusCode::FORBIDDEN, "this is for pages of this server alone")
        }
        (&Method::GET, "/ws") => open_socket(app, &mut parts).await,
        _ if is_session => sign_in::answer(app, &parts, body).await,
        (&Method::GET, remote::OPEN | remote::LOGIN) => remote::accept(app, &mut parts).await,
        // A WebSocket would transfer the file as text.
        (&Method::POST, path) if is_part_of_file(path) && messages::key(&parts).is_none() => {
            match signed_in(app, &parts) {
                Some((_secret, key)) if is_own => {
                    let path = parts.uri.path_and_query().map_or(path, |path| path.as_str());
                    messages::pass_on(app, &key, path, body, PART_BYTES_MAX).await
                }
                _nobody => refuse(StatusCode::UNAUTHORIZED, "you are not signed in"),
            }
        }
        (&Method::GET, messages::PATH) => messages::open(app, &mut parts).await,
        (method, path) if rest::is_api(path) => {
            match console::of(&parts.uri).filter(|_console| method == Method::GET) {
                Some((system, is_screen)) => console::open(app, &mut parts, &system, is_screen).await,
                None => rest::forward(app, &parts, body).await,
            }
        }
        (&Method::GET | &Method::HEAD, path) if files::MANUAL.has(path) => {
            files::MANUAL.answer(&app.docs_dir, path).await
        }
        (&Method::GET | &Method::HEAD, path) if files::TOOLS.has(path) => {
            files::TOOLS.answer(&app.tools_dir, path).await
        }
        (&Method::GET | &Method::HEAD, path) => app.assets.answer(path),
        _other => refuse(StatusCode::METHOD_NOT_ALLOWED, "there is nothing to do this with"),
    }
}

/// Returns the address of the client: the last one in `X-Forwarded-For` that a trusted proxy has added.
fn behind_proxies(trusted: &[IpAddr], peer: IpAddr, headers: &HeaderMap) -> IpAddr {
    let lines = headers.get_all(FORWARDED_FOR).iter().map(|line| line.to_str().unwrap_or_default());
    let mut earlier = lines.flat_map(|line| line.split(',')).rev().map_while(|hop| hop.trim().parse::<IpAddr>().ok());
    let mut client = peer.to_canonical();
    while trusted.contains(&client)
        && let Some(hop) = earlier.next()
    {
        client = hop.to_canonical();
    }
    client
}

/// Returns the address of the client, which [`serve`] has determined.
pub(crate) fn client_address(parts: &Parts) -> IpAddr {
    parts.extensions.get().copied().unwrap_or(Ipv4Addr::UNSPECIFIED.into())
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
pub(crate) fn signed_in(app: &App, parts: &Parts) -> Option<(String, Key)> {
    let page = parts.headers.get(PAGE).and_then(|page| page.to_str().ok());
    let page = page.or_else(|| parts.uri.query()?.split('&').find_map(|pair| pair.strip_prefix(PAGE_IN_QUERY)));
    let cookies = parts.headers.get_all(header::COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
    let mut cookies = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|cookie| cookie.trim().split_once('='));
    let secret = cookies.find_map(|(name, secret)| (name == COOKIE).then(|| secret.to_owned()))?;
    let key = app.sessions.key(&secret, page)?;
    Some((secret, key.presented_by(client_address(parts))))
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

pub(crate) fn refuse(status: StatusCode, text: &str) -> Response<Body> {
    let code = if status == StatusCode::UNAUTHORIZED { Code::PermissionDenied } else { Code::InvalidArgument };
    problem_with(status, &Failure::new(code, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_trusted_proxies_name_the_client() {
        let address = |text: &str| text.parse::<IpAddr>().expect("an address");
        let headers = HeaderMap::from_iter([(
            HeaderName::from_static(FORWARDED_FOR),
            HeaderValue::from_static("10.6.6.6, 10.0.0.7"),
        )]);
        let client = |peer| behind_proxies(&[address("10.0.0.1")], address(peer), &headers);
        assert_eq!(client("::ffff:10.0.0.1"), address("10.0.0.7"), "the first address comes from the client itself");
        assert_eq!(client("10.0.0.2"), address("10.0.0.2"));
    }

    #[test]
    fn cross_origin_requests_are_detected() {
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
