//! Provides DPDK and QEMU 10 for the test of vhost-user. Debian 12 has that QEMU only in its backports.

use std::{fs, process::Command};

use anyhow::Result;

use super::debian;
use crate::{
    command::{command, output, run, workspace},
    packages,
};

/// Runs the test. On Debian 12, it sees the newer QEMU in place of the installed one.
pub(super) fn soak(test: &mut Command) -> Result<()> {
    packages::install(&["openvswitch-switch-dpdk", "iputils-ping"])?;
    test.env("ACP_DPDK", "1").args(["--", "nodes::switch_"]);
    if !fs::read_to_string("/etc/os-release")?.contains("bookworm") {
        return packages::install(&["librte-mempool-ring25"]).and_then(|()| run(test));
    }
    packages::install(&["librte-mempool-ring23"])?;
    let work = workspace().join("target/qemu");
    if !work.join("tree").exists() {
        fs::create_dir_all(&work)?;
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/machine/fetch-qemu");
        output(command("sh", &[script, &debian::mirror()?]).current_dir(&work))?;
    }
    let overlay = r#"mount -t overlay overlay -o "lowerdir=$0/tree/usr:/usr" /usr && exec "$@""#;
    let mut inside = command("unshare", &["--mount", "sh", "-c", overlay]);
    for (key, value) in test.get_envs() {
        match value {
            Some(value) => inside.env(key, value),
            None => inside.env_remove(key),
        };
    }
    run(inside.arg(work).arg(test.get_program()).args(test.get_args()).current_dir(workspace()))
}
