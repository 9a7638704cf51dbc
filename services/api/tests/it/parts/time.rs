//! Tests how times in queries are parsed.

use acp_api::parts::moment;

#[test]
fn absolute_and_relative_times_are_parsed() {
    let now = 10 * 86_400_000;
    let table = [("5", Some(5)), ("-1d", Some(9 * 86_400_000)), ("-99d", Some(0)), ("-90s", Some(now - 90_000))];
    for (text, expected) in table {
        assert_eq!(moment(text, now), expected, "{text}");
    }
    for bad in ["", "-", "-1", "-d", "1d", "-1w", "-1é", "-99999999999999999d"] {
        assert_eq!(moment(bad, now), None, "{bad}");
    }
}
