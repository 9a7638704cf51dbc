//! Tests `acpctl upgrade` on Debian, with apt and systemd, while a guest runs: from an earlier version and back, with a
//! faulty package, from a repository, with a power failure, and with an update of the host and a reboot.

use std::{
    fs,
    path::{Path, PathBuf},
};

use acp_dev_fixtures::earlier;
use anyhow::{Result, ensure};

use super::{
    debian::{self, Machine},
    install::{INSTALL, PAGE, USABLE, keys},
};
use crate::{
    command::workspace,
    image, out,
    programs::{self, BACKUP_WORKER, Build},
    release,
};

/// The program that the faulty package replaces. It is the guard, so the whole node fails.
pub(crate) const SHIM: &str = "acp-shim";

/// Start of the command for an upgrade. Under emulation, services are slow enough to be reported for a moment.
const START: &str = "acpctl --yes upgrade start --watch 10s";

/// Adds the repository in `/mnt` and one with an update of a package that asks for a reboot. Removes Debian's sources,
/// because the machine has no network.
const SOURCES: &str = r#"rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*
    mkdir -p /srv/extra /tmp/extra/DEBIAN
    for version in 1 2; do
        printf 'Package: extra\nVersion: %s\nArchitecture: all\nMaintainer: a\nDescription: a\n' $version >/tmp/extra/DEBIAN/control
        dpkg-deb --build /tmp/extra /srv/extra/$version.deb
        printf '#!/bin/sh\ntouch /run/reboot-required\n' >/tmp/extra/DEBIAN/postinst
        chmod +x /tmp/extra/DEBIAN/postinst
    done
    cd /srv/extra
    dpkg --install 1.deb
    { dpkg-deb --field 2.deb; echo "Filename: ./2.deb"; echo "Size: $(stat -c %s 2.deb)"; echo "SHA256: $(sha256sum <2.deb | cut -c -64)"; } >Packages
    printf 'deb [signed-by=/mnt/acp.gpg] file:/mnt ./\ndeb [trusted=yes] file:/srv/extra ./\n' >/etc/apt/sources.list
    echo '/dev/vda /mnt ext4 ro,nofail' >>/etc/fstab"#;

/// Cuts the power as soon as dpkg has begun to unpack the package.
const POWER_FAILURE: &str = "sync; systemd-run --quiet sh -c \
    'timeout 1200 sh -c \"until test -e /usr/lib/acp/acp.dpkg-new; do sleep 0.1; done\" && echo b >/proc/sysrq-trigger'";

/// Succeeds when the last upgrade has ended well.
const DONE: &str = "acpctl upgrade show | grep 'is done$'";

/// Runs the test on a Debian release. The earlier version is the previous commit.
pub(crate) fn test(release: &str) -> Result<()> {
    let (programs, earlier) = (programs::release()?, earlier::programs("HEAD~", Build::Release)?);
    let (programs, earlier) = (programs.as_path(), earlier.as_path());
    let repository = workspace().join("target/dist/test-repository");
    let mut files = out::step("packages and their repository", |_note| {
        drop(fs::remove_dir_all(&repository));
        fs::create_dir_all(&repository)?;
        fs::copy(pack(programs, &programs.join(SHIM), "0.1.0~test2")?, repository.join("acp_0.1.0~test2_amd64.deb"))?;
        release::sign_repository(&repository, &keys())?;
        let faulty = pack(programs, Path::new("/usr/bin/false"), "0.1.0~test3")?;
        Ok(vec![pack(earlier, &earlier.join(SHIM), "0.1.0~test1")?, faulty])
    })?;
    files.push(image::path());
    files.extend(fs::read_dir(&repository)?.flatten().map(|entry| entry.path()));
    let files: Vec<&Path> = files.iter().map(PathBuf::as_path).collect();
    let disk = out::step(&format!("disk of {release}"), |note| debian::disk(release, note))?;
    story(&out::step(&format!("{release} boots"), |_note| Machine::boot(&disk, &files))?)
}

/// Builds a package of these programs. No step runs the backup worker, so its debug build is used for all versions.
pub(crate) fn pack(programs: &Path, shim: &Path, version: &str) -> Result<PathBuf> {
    let dir = workspace().join("target/dist/programs");
    fs::create_dir_all(&dir)?;
    for (from, program) in [(programs, "acp"), (programs, "acpctl"), (&Build::Debug.dir(), BACKUP_WORKER)] {
        fs::copy(from.join(program), dir.join(program))?;
    }
    fs::copy(shim, dir.join(SHIM))?;
    release::check_keys(&keys(), true)?;
    release::package::pack(&dir, None, version, &keys())
}

fn story(machine: &Machine) -> Result<()> {
    let step = |name: &str, script: &str| out::step(name, |_note| machine.run(script));
    let wait = |name: &str, script: &str| out::step(name, |_note| machine.wait_until(name, script));
    step(
        "the earlier version is installed",
        &format!("{INSTALL}~test1_amd64.deb; echo '# mine' >>/etc/acp/framework.toml"),
    )?;
    wait("the node is usable", USABLE)?;
    let create = "acpctl image import demo /mnt/demo.qcow2
        acpctl system create web --image demo --network default
        acpctl system start web
        acpctl snapshot create web before";
    step("a guest is created", create)?;
    wait("it runs", PAGE)?;
    let guest = machine.run("pgrep qemu-system")?;
    let has = |version: &str| {
        let script = format!(
            "dpkg-query --show --showformat='${{Version}} ${{db:Status-Status}}' acp | grep -x '0.1.0~{version} installed'
            acpctl service outdated | not grep -v -e STAYS -e yes
            grep mine /etc/acp/framework.toml
            acpctl snapshot list | grep before"
        );
        step(&format!("all services run {version}, with their data"), &script)?;
        wait("the guest answers", PAGE).map(drop)
    };
    step("upgraded from a file", &format!("{START} --package /mnt/acp_0.1.0~test2_amd64.deb"))?;
    has("test2")?;
    step("the new version writes data", "acpctl snapshot create web after; acpctl system create new")?;
    step("rolled back", "acpctl --yes upgrade rollback; acpctl snapshot list | grep after; acpctl system show new")?;
    has("test1")?;
    let said = step("a faulty package", &format!("not {START} --package /mnt/acp_0.1.0~test3_amd64.deb 2>&1"))?;
    ensure!(said.contains("version 0.1.0~test1 runs again"), "the faulty package was not rolled back: {said}");
    has("test1")?;
    ensure!(machine.run("pgrep qemu-system")? == guest, "an upgrade has restarted the guest");
    step("package sources are added", &format!("acpctl upgrade abort; {SOURCES}"))?;
    let interrupted = format!("{POWER_FAILURE}; {START} --no-wait");
    out::step("the power fails during an upgrade from apt", |_note| machine.reboot(&interrupted))?;
    wait("the upgrade ends by itself", DONE)?;
    machine.run("acpctl system start web")?;
    wait("the guest still uses KVM", "acpctl system show web | grep 'Accelerator: *kvm'")?;
    has("test2")?;
    out::step("the host is updated and rebooted", |_note| {
        machine.reboot(&format!("{START} --host --reboot needed --no-wait"))
    })?;
    wait("the update ends", &format!("{DONE}; dpkg-query --show extra | grep 2"))?;
    has("test2")
}
