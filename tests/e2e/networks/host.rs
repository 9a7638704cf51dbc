//! Tests of networks that need Debian's kernel or its firewalls.

use acp_dev_fixtures::packages;

use crate::{
    fixtures::host::{Directory, Release, xtask_program},
    pools::next_to_a_lab,
};

cases! {
    alone {
        a_guest_uses_the_kernel_datapath_of_open_vswitch: switch, needs packages::DISKS;
        host_firewalls_and_resolvers_work_with_guests: host, needs packages::DISKS;
    }
}

fn switch(release: &Release) -> anyhow::Result<()> {
    next_to_a_lab(&Directory::closed("switch")?, "networks/kernel_switch", &["--vm", "--nodes", "1"], &release.bin)
}

fn host(release: &Release) -> anyhow::Result<()> {
    let dir = Directory::closed("host")?;
    let mut script = std::process::Command::new("sh");
    script.arg(format!("{}/networks/host.sh", env!("CARGO_MANIFEST_DIR")));
    script.arg(xtask_program()).arg(dir.0.join("acp")).arg(&release.bin);
    anyhow::ensure!(script.status()?.success(), "the script has failed");
    Ok(())
}
