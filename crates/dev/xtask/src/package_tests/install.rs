//! Tests the package on Debian: installs it, restarts the host and upgrades while a guest runs, removes it, and purges
//! it.

use std::path::PathBuf;

use anyhow::{Result, ensure};

use super::debian::{self, Machine};
use crate::{command::workspace, image, out, programs, release};

/// Fails with an explanation unless the guest's page is reachable at the guest's latest address.
pub(super) const PAGE: &str = "address=$(acpctl logs web | sed -n 's/.*web is up at \\([0-9.]*\\).*/\\1/p' | tail -n 1)
    curl --silent --show-error --fail --max-time 5 \"http://$address/\"";

/// Installs a package.
pub(super) const INSTALL: &str = "apt-get install --yes /mnt/acp_*";

/// Succeeds when a new node is ready. This takes a while on an emulated processor.
pub(super) const USABLE: &str = "test -e /var/lib/acp/has-defaults; systemctl is-active acp.service; acpctl status";

/// Checks the REST API of a single node, the manual pages and the shell completion.
const HANDY: &str = r#"test -s /usr/share/man/man1/acpctl-system-create.1
    test -s /usr/share/bash-completion/completions/acpctl
    (umask 077; echo "Authorization: Bearer $(acpctl key create test --scope read)" >/root/key)
    curl --silent --show-error --fail -H @/root/key http://127.0.0.1:9933/v1/systems"#;

/// Reboots the host through ACP.
pub(super) const REBOOT: &str = "acpctl --yes node reboot --no-wait \"$(hostname -s)\"";

/// Succeeds when the maintenance has ended without a failure.
pub(super) const REBOOTED: &str = "acpctl -o json object list node >/root/nodes; not grep maintenance /root/nodes";

/// Checks that removing the package has stopped all processes and kept the node's state.
const REMOVED: &str = "not pgrep --list-full 'acp-|qemu|dnsmasq'
    not grep -l acp: /sys/class/net/*/ifalias
    not nft list table inet acp
    not nft list table bridge acp
    test -d /var/lib/acp/storage";

/// Succeeds when a second guard runs, and the guest has its memory limit.
const GUARDED: &str = "test $(systemctl show --value --property NRestarts acp) -ge 1
    systemctl is-active acp
    grep -x '[0-9]*' /sys/fs/cgroup/system.slice/acp.service/acp/qemu@*/memory.max";

/// Runs the test on a Debian release. Both versions have the same programs, because daemons detect that their files
/// were replaced.
pub(crate) fn test(release: &str) -> Result<()> {
    let (first, second, guest) = (pack("test1")?, pack("test2")?, image::path());
    let disk = out::step(&format!("disk of {release}"), |note| debian::disk(release, note))?;
    story(&out::step(&format!("{release} boots"), |_note| Machine::boot(&disk, &[&first, &second, &guest]))?)
}

/// Builds a package of the optimised programs, whose version ends with `~` and this word. It is signed with the keys of tests.
pub(crate) fn pack(word: &str) -> Result<PathBuf> {
    let (programs, keys) = (programs::release()?, workspace().join("target/dist/test-keys"));
    image::step()?;
    release::check_keys(&keys, true)?;
    out::step("package", |_note| release::package::pack(&programs, None, &format!("0.1.0~{word}"), &keys))
}

fn story(machine: &Machine) -> Result<()> {
    let step = |name: &str, script: &str| out::step(name, |_note| machine.run(script));
    let page = |name: &str| out::step(name, |_note| machine.wait_until("the guest's page", PAGE));
    step("installed", &format!("{INSTALL}~test1_amd64.deb"))?;
    out::step("a node runs, with pool and network", |_note| machine.wait_until("the node to be usable", USABLE))?;
    step("manual, completion and REST", HANDY)?;
    step(
        "a guest is created",
        "acpctl image import demo /mnt/demo.qcow2
        acpctl system create web --image demo --network default
        acpctl system start web",
    )?;
    page("it runs")?;
    out::step("ACP reboots the host", |_note| machine.reboot(REBOOT))?;
    page("the guest has restarted")?;
    out::step("the reboot is over", |_note| machine.wait_until("the end of the maintenance", REBOOTED))?;
    let guest = step("the guest's process", "pgrep qemu-system")?;
    step("the guard is killed", "systemctl kill --kill-whom main --signal KILL acp")?;
    out::step("systemd restarts it", |_note| machine.wait_until("a new guard", GUARDED))?;
    step("upgraded", &format!("{INSTALL}~test2_amd64.deb"))?;
    ensure!(machine.run("pgrep qemu-system")? == guest, "the guest was restarted by the upgrade");
    step(
        "only processes that survive upgrades still run the old programs",
        "acpctl service outdated | not grep -v -e STAYS -e yes",
    )?;
    page("the guest still runs")?;
    step("removed", "apt-get remove --yes acp")?;
    step("all processes have ended, and the state was kept", REMOVED)?;
    let said = step(
        "purged, except for the guest's disk",
        "apt-get purge --yes acp; not ls -d /etc/acp; not ls -d /var/log/acp
        test \"$(find /var/lib/acp -type f -name '*.qcow2' | wc -l)\" -ge 1
        test -z \"$(find /var/lib/acp -name root.key)\"",
    )?;
    ensure!(said.contains("The disks of your systems stay in"), "the purge did not report what it keeps: {said}");
    Ok(())
}
