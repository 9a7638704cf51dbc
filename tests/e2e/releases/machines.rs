//! The virtual machines of a stored site keep their disks, UEFI variables and TPM: now, in a snapshot, in a backup and in
//! a replica.

use std::fs;

use acp_dev_testkit::objects::pool_dir;
use anyhow::{Result, ensure};
use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};

use super::{
    PACKAGES,
    objects::expect_restored,
    site::{Site, SiteOfFormat},
};

cases! {
    gate {
        format_1_keeps_disks_and_firmware_state: machines::<1>, needs PACKAGES;
        format_2_keeps_disks_and_firmware_state: machines::<2>, needs PACKAGES;
    }
}

fn machines<const FORMAT: u8>(SiteOfFormat(site): &SiteOfFormat<FORMAT>) -> Result<()> {
    expect_vault(site, "now")?;
    // QEMU and swtpm refuse a state that they cannot read.
    site.run("start vault")?;
    site.wait_state("system", "vault", "running")?;
    site.run("stop vault --force")?;

    site.run("snapshot restore vault first")?;
    expect_vault(site, "snapshot")?;

    site.purge("vault")?;
    site.run("backup restore local/vault")?;
    expect_restored(site, "vault")?;
    expect_vault(site, "backup")?;

    // The node selector of `far` asks for this tag.
    site.run("node set n1 --tag site=b")?;
    site.run("clone far near --from-replica n1")?;
    site.expect_disk("default/near-root", b'r')
}

/// Checks that `vault` is in the state `now`, `snapshot` or `backup`. Its disks contain the first letter of that word.
pub(super) fn expect_vault(site: &Site, state: &str) -> Result<()> {
    let disks = site.object("system", "vault")?["spec"]["disks"].take();
    for disk in ["root", "data"] {
        let pool = disks[disk]["pool"].as_str().unwrap_or_default();
        site.expect_disk(&format!("{pool}/vault-{disk}"), state.as_bytes()[0])?;
    }
    for part in ["secure-boot", "tpm"] {
        let content = fs::read(pool_dir(site.node.layout(), "default")?.join(format!("volumes/vault-root.{part}")))?;
        let found = HEXLOWER.encode(digest(&SHA256, &content).as_ref());
        ensure!(site.facts["firmware"][state][part] == found, "the file {part} of vault is not that of {state}");
    }
    Ok(())
}
