//! Tests how the API key is read from the headers.

use acp_api::parts::{Reason, secret};
use axum::http::{HeaderMap, header};

fn headers(values: &[&str]) -> HeaderMap {
    values.iter().map(|value| (header::AUTHORIZATION, value.parse().expect("a value"))).collect()
}

#[test]
fn only_one_well_formed_key_is_looked_up() {
    let good = format!("acpk.{}", "0f".repeat(32));
    assert_eq!(secret(&headers(&[&format!("Bearer {good}")])), Ok(good.as_str()));
    assert_eq!(secret(&headers(&[&format!("bearer {good}")])), Ok(good.as_str()));
    assert_eq!(secret(&headers(&[])), Err(Reason::MISSING));
    let bearer = format!("Bearer {good}");
    for values in [
        vec!["Bearer"],
        vec!["Bearer acpk.00"],
        vec!["Basic acpk.00"],
        vec![good.as_str()],
        vec![bearer.as_str(), bearer.as_str()],
    ] {
        assert_eq!(secret(&headers(&values)), Err(Reason::MALFORMED), "{values:?}");
    }
    assert_eq!(secret(&headers(&[&bearer.replace("0f", "0g")])), Err(Reason::MALFORMED));
}
