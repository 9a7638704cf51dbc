//! Tests the forecast of the day on which a pool is full.

use acp_core_health::days_until_full;

#[test]
fn only_steady_growth_gives_a_forecast() {
    let days =
        |free: &[u32]| days_until_full(&free.iter().map(|free| Some(f64::from(*free))).collect::<Vec<_>>(), 95.0);
    assert_eq!(days(&[140, 130, 120, 110, 100]), Some(10));
    assert_eq!(days(&[40, 30, 120, 110, 100]), Some(10), "the pool was enlarged");
    assert_eq!(days(&[900, 900, 500, 100, 100]), None, "a single import");
    assert_eq!(days(&[120, 110, 100]), None, "the pool is too new");
}
