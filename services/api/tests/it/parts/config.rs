//! Tests the check of the configuration.

use acp_api::Config;

#[test]
fn only_loopback_listen_addresses_are_accepted() {
    assert_eq!(Config::default().check(), Ok(()));
    for (address, is_taken) in [
        ("127.0.0.2:80", true),
        ("[::1]:0", true),
        ("0.0.0.0:9933", false),
        ("[::]:9933", false),
        ("10.0.0.1:1", false),
    ] {
        let config = Config { listen: address.parse().expect("an address") };
        assert_eq!(config.check().is_ok(), is_taken, "{address}");
    }
}
