//! Protection against DNS rebinding: rejects requests from pages whose host name resolves to a loopback address.

use std::net::IpAddr;

use axum::http::{Request, Uri, header, uri::Authority};

/// Returns whether `Host` and, if it contains a host, the request target are `localhost` or a loopback address.
pub fn is_ours<B>(request: &Request<B>) -> bool {
    let mut hosts = request.headers().get_all(header::HOST).iter();
    let (Some(host), None) = (hosts.next(), hosts.next()) else { return false };
    let is_named =
        host.to_str().ok().and_then(|text| text.parse::<Authority>().ok()).is_some_and(|host| is_loopback(&host));
    is_named && request.uri().authority().is_none_or(is_loopback)
}

/// Returns whether this origin is one of our own pages.
pub fn is_our_origin(origin: &str) -> bool {
    origin.parse::<Uri>().ok().is_some_and(|uri| uri.authority().is_some_and(is_loopback))
}

fn is_loopback(authority: &Authority) -> bool {
    if authority.as_str().contains('@') {
        return false;
    }
    let host = authority.host();
    let host = host.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(host);
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
