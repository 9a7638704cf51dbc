//! Tests the detection of changes of the nftables ruleset.

use std::process::Command;

use acp_io_netlink::ruleset_generation;

use crate::namespace::in_namespace;

#[test]
#[ignore = "needs root; run `cargo xtask test`"]
fn the_generation_changes_only_with_the_ruleset() {
    in_namespace(|netlink| async move {
        // The driver ends with its last handle.
        let _netlink = netlink;
        for (command, is_change) in [("add table inet mine", true), ("list ruleset", false), ("flush ruleset", true)] {
            let before = ruleset_generation().expect("the kernel has nftables");
            assert!(Command::new("nft").arg(command).output().expect("nft is installed").status.success());
            assert_eq!(ruleset_generation() != Some(before), is_change, "{command}");
        }
    });
}
