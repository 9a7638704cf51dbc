//! Runs the tests for files in a pool again on btrfs.

use std::process::Command;

/// Prefixes of the repeated tests.
const CASES: [&str; 4] = ["images::", "layers::", "space::", "volumes::"];

/// Runs this program again with its temporary directory on btrfs, which is unmounted afterwards. As in a pool, copy-on-write is turned off.
const AGAIN: &str = r#"set -e
truncate --size 2G disk
mkfs.btrfs --quiet disk
mkdir there
mount -o loop disk there || { echo 'unmet need: this host cannot mount btrfs'; exit 1; }
chattr +C there
TMPDIR=$PWD/there exec "$0" --include-ignored "$@""#;

mod slow {
    use super::*;

    #[test]
    #[ignore = "slow, and needs root and btrfs; run `cargo xtask test --all`"]
    fn every_case_of_files_holds_on_btrfs() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", AGAIN]).arg(std::env::current_exe().expect("this program")).args(CASES);
        let output = command.current_dir(directory.path()).output().expect("runs");
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
        assert!(!said.contains(" 0 passed"), "{said}");
    }
}
