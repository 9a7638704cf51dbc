//! Tests the check of `Host` and `Origin`.

use acp_api::parts::{is_our_origin, is_ours};
use axum::http::{Request, header};

fn request(hosts: &[&str], target: &str) -> Request<()> {
    let mut builder = Request::builder().uri(target);
    for host in hosts {
        builder = builder.header(header::HOST, *host);
    }
    builder.body(()).expect("a request")
}

#[test]
fn only_loopback_names_and_addresses_are_served() {
    for host in ["localhost", "LOCALHOST:9933", "127.0.0.1", "127.0.0.1:9933", "127.8.8.8:1", "[::1]:9933", "[::1]"] {
        assert!(is_ours(&request(&[host], "/v1/health")), "{host}");
    }
    for host in [
        "example.org",
        "localhost.example.org",
        "127.0.0.1.example.org",
        "10.0.0.1:9933",
        "0.0.0.0",
        "[::]:9933",
        "a@localhost",
        "",
        "localhost, example.org",
    ] {
        assert!(!is_ours(&request(&[host], "/v1/health")), "{host}");
    }
    assert!(!is_ours(&request(&[], "/v1/health")), "no host");
    assert!(!is_ours(&request(&["localhost", "localhost"], "/v1/health")), "two hosts");
    assert!(!is_ours(&request(&["localhost"], "http://example.org/v1/health")), "the target counts, too");
    assert!(is_ours(&request(&["localhost"], "http://127.0.0.1:9933/v1/health")));
}

#[test]
fn foreign_origins_are_rejected() {
    assert!(is_our_origin("http://localhost:9933"));
    for origin in ["null", "http://example.org", "http://localhost.example.org", ""] {
        assert!(!is_our_origin(origin), "{origin}");
    }
}
