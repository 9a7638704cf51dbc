//! Tests a pool on a LUN with the package: Debian's units run the lock daemons, and all time limits have their defaults.

use anyhow::Result;

use super::{
    debian::{self, LUNS, Machine},
    install::{INSTALL, PAGE, REBOOT, REBOOTED, USABLE, pack},
};
use crate::{image, out};

/// Succeeds when the pool can be used.
const READY: &str = "acpctl pool list | grep -E '^san +ready'";

/// Checks that the previous boot has left the lockspace, so that neither the watchdog nor a timeout has ended it.
const LEFT: &str = "journalctl --boot -1 >/root/journal
    grep 'Stopped sanlock.service' /root/journal
    not grep -E '(sanlock|wdmd|lvmlockd|acp).service: .*(timed out|Failed)' /root/journal";

/// Runs the test on a Debian release.
pub(crate) fn test(release: &str) -> Result<()> {
    let package = pack("test1")?;
    let disk = out::step(&format!("disk of {release}"), |note| debian::disk(release, note))?;
    let machine = out::step(&format!("{release} boots"), |_note| Machine::boot(&disk, &[&package, &image::path()]))?;
    let step = |name: &str, script: &str| out::step(name, |_note| machine.run(script));
    let wait = |name: &str, script: &str| out::step(name, |_note| machine.wait_until(name, script));
    step("installed", &format!("{INSTALL}~test1_amd64.deb"))?;
    wait("a usable node", USABLE)?;
    step("a watchdog", "modprobe softdog && echo softdog >/etc/modules-load.d/softdog.conf")?;
    let create =
        |name: &str, lun: &str| format!("acpctl --yes pool create {name} --driver lvm --source wwn-{lun} --nodes n1");
    step("the pools are created", &format!("{}; {}", create("first", LUNS[1]), create("san", LUNS[0])))?;
    step("the pool with LVM's global lock is deleted", "acpctl --yes pool delete first")?;
    wait("its lockspace has ended", "test $(sanlock client gets | grep -c '^s lvm_') = 1")?;
    step("another pool is created", &create("third", LUNS[2]))?;
    step(
        "a guest is created, with a snapshot",
        "acpctl image import demo /mnt/demo.qcow2
        acpctl system create web --network default --disk root,image=demo,pool=san --start
        acpctl snapshot create web first",
    )?;
    wait("its page", PAGE)?;
    out::step("ACP reboots the host", |_note| machine.reboot(REBOOT))?;
    step("the lock daemons had stopped in order", LEFT)?;
    wait("the pool", READY)?;
    wait("the page of the restarted guest", PAGE)?;
    wait("the end of the maintenance", REBOOTED).map(drop)
}
