//! Installation from a disc, and the configuration for cloud-init in systems that are created from an image.

use std::{fs, path::Path, process::Command, time::Duration};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};

use crate::fixtures::{
    recipe_file,
    world::{BOOT_LIMIT, LIMIT, World},
};

cases! {
    gate {
        a_disc_boots_with_an_empty_disk_and_cloud_init_works: disc_and_cloud;
    }
    slow {
        debian_is_reached_by_ssh_and_keeps_its_host_keys: debian;
        the_debian_installer_asks_its_first_question: installer;
    }
    alone {
        windows_boots_from_its_disk: windows;
    }
}

/// Time limit for Debian until its SSH server responds, under emulation and other load, including the first run of
/// cloud-init.
pub(crate) const DEBIAN_LIMIT: Duration = Duration::from_secs(1_800);

/// Time limit for each phase of Windows.
const WINDOWS_LIMIT: Duration = Duration::from_secs(7_200);

/// Size of a disc's sector in bytes.
const SECTOR: usize = 2048;

/// Output of the disc at its start, and output of the disk that it installs.
const WORDS: &str = "the disc was started";
const INSTALLED: &str = "the disk was started";

/// Boot program of the disc. Writes the text behind it to the serial port: gets its address with `call` and `pop si`,
/// then repeats `lodsb; out dx, al` up to the zero at the end. Then writes the next sector to the first disk with `int
/// 13h`, and stops.
const INSTALLER: [u8; 44] = [
    0x0e, 0x1f, 0x0e, 0x07, 0xe8, 0, 0, 0x5e, 0x89, 0xf3, 0x81, 0xc3, 0xf9, 0x01, 0x81, 0xc6, 0x25, 0, 0xba, 0xf8,
    0x03, 0xfc, 0xac, 0x84, 0xc0, 0x74, 0x03, 0xee, 0xeb, 0xf8, 0xb8, 0x01, 0x03, 0xb9, 0x01, 0, 0xba, 0x80, 0, 0xcd,
    0x13, 0xf4, 0xeb, 0xfd,
];
/// Boot program of the disk. Writes its text in the same way, and boots from the next drive with `int 18h`.
const SYSTEM: [u8; 24] = [
    0x0e, 0x1f, 0xe8, 0, 0, 0x5e, 0x83, 0xc6, 0x13, 0xba, 0xf8, 0x03, 0xfc, 0xac, 0x84, 0xc0, 0x74, 0x03, 0xee, 0xeb,
    0xf8, 0xcd, 0x18, 0xf4,
];
/// Size of a disk's sector in bytes.
const DISK_SECTOR: usize = 512;

/// Creates a bootable disc that installs a system: ISO 9660 with an El Torito boot record. Volume descriptor, boot
/// record, terminator, catalogue and program have one sector each.
pub(crate) fn disc() -> Vec<u8> {
    let mut disc = vec![0; 64 * SECTOR];
    let mut put =
        |sector: usize, at: usize, bytes: &[u8]| disc[sector * SECTOR + at..][..bytes.len()].copy_from_slice(bytes);
    put(16, 0, b"\x01CD001\x01");
    put(17, 0, b"\x00CD001\x01EL TORITO SPECIFICATION");
    put(17, 71, &[19]);
    put(18, 0, b"\xffCD001\x01");
    // The validation entry of the catalogue, then the default entry: no emulation, four short sectors at 20.
    put(19, 0, &[1]);
    put(19, 28, &[0xaa, 0x55, 0x55, 0xaa]);
    put(19, 32, &[0x88, 0, 0, 0, 0, 0, 4, 0, 20]);
    put(20, 0, &INSTALLER);
    put(20, INSTALLER.len(), format!("{WORDS}\r\n").as_bytes());
    put(20, DISK_SECTOR, &SYSTEM);
    put(20, DISK_SECTOR + SYSTEM.len(), format!("{INSTALLED}\r\n").as_bytes());
    put(20, 2 * DISK_SECTOR - 2, &[0x55, 0xaa]);
    disc
}

/// A system with an empty disk boots from the disc in the drive, which can be changed while the system runs. The
/// installed disk is then booted before the disc. A guest from an image gets its name, its logins and its commands from
/// the disk for cloud-init, and writes to a shared directory.
fn disc_and_cloud(world: &World) -> Result<()> {
    let folder = world.scratch("install")?;
    let file = |name: &str, content: &[u8]| -> Result<String> {
        let path = folder.join(name);
        fs::write(&path, content)?;
        Ok(path.to_str().context("UTF-8")?.to_owned())
    };
    world.node.run(&["image", "import", "disc", &file("disc.iso", &disc())?])?;
    let said = world.refused(&["system", "create", "wrong", "--disk", "data,image=disc"], 64)?;
    ensure!(
        said.contains("use --cd disc, and an empty disk with --disk root,size=20GiB"),
        "unexpected output: {said:?}"
    );
    let script = format!("#!/bin/sh\ncat /seed/meta-data; echo\n{IN_SHARES}\necho told-$((1+1))\n");
    let script = file("script", script.as_bytes())?;
    let public_key = format!("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI{} me@home", "A".repeat(43));
    let key = file("key.pub", format!("{public_key}\n").as_bytes())?;
    let told = ["system", "create", "told", "--image", "demo", "--key", &key, "--user-data", &script];
    let shares = ["--share", "docs", "--share", "small", "--share", "fixed,read-only=yes"];
    let told = [&told[..], &shares, &["--network", "default", "--start"]].concat();
    let said = world.refused(&told, 2)?;
    ensure!(said.contains("acpctl share create docs"), "unexpected error for an unknown share: {said:?}");
    for share in [&["docs"][..], &["small", "--size", "16MiB"], &["fixed", "--size", "16MiB"]] {
        world.node.run(&[&["share", "create"], share].concat())?;
    }
    world.node.run(&told)?;

    world.node.run(&["system", "create", "bare", "--cd", "disc", "--disk", "root,size=1GiB", "--start"])?;
    // SeaBIOS sends the end of its last line late, possibly within a word of the boot program.
    let output = || world.console("bare").map(|text| text.replace(['.', '\r', '\n'], ""));
    let started = |times: usize| {
        wait_for(&format!("start {times} from the disc"), LIMIT, || {
            let console = output().map_err(|error| format!("{error:#}"))?;
            if console.matches(WORDS).count() >= times { Ok(()) } else { Err(console) }
        })
    };
    started(1)?;
    let pid = world.show("bare")?.status["pid"].clone();
    for change in [["--unset", "cd"], ["--cd", "disc"]] {
        let said = world.node.run(&[&["system", "set", "bare"], &change[..]].concat())?;
        let status = world.show("bare")?.status;
        let is_done = !said.contains("next start") && status["pending"].is_null() && status["pid"] == pid;
        ensure!(is_done, "{change:?} while it runs: {said} {status}");
    }
    world.node.run(&["--yes", "system", "reset", "bare"])?;
    started(2)?;
    let console = output()?;
    let order: Vec<_> = console.match_indices("was started").map(|(at, _)| &console[at - 5..at - 1]).collect();
    ensure!(order == ["disc", "disk", "disc"], "it was started in the order {order:?}: {console}");
    world.node.run(&["--yes", "system", "stop", "--force", "bare"])?;
    world.node.run(&["system", "set", "bare", "--boot", "cd"])?;
    world.node.run(&["system", "start", "bare"])?;
    started(3)?;
    let console = output()?;
    ensure!(console.matches(INSTALLED).count() == 1, "the disk was tried before the rescue disc: {console}");
    world.node.run(&["--yes", "system", "delete", "--purge", "--force", "bare"])?;
    world.node.run(&["--yes", "image", "delete", "disc"])?;

    wait_for("the guest to run its commands", BOOT_LIMIT, || {
        let console = world.console("told").map_err(|error| format!("{error:#}"))?;
        if console.contains("told-2") { Ok(()) } else { Err(console) }
    })?;
    let (console, uid) = (world.console("told")?, world.show("told")?.uid);
    let of_shares = ["small-is-full", "fixed-stays"];
    for word in [uid.as_str(), r#""local-hostname":"told""#, &public_key].into_iter().chain(of_shares) {
        ensure!(console.contains(word), "cloud-init did not get {word}: {console}");
    }
    is_shared(world, "from-told")?;
    let said = world.refused(&["snapshot", "create", "told", "now", "--memory"], 4)?;
    ensure!(said.contains("leave out --memory"), "memory of a guest with shares: {said:?}");
    world.node.run(&["--yes", "system", "delete", "--purge", "--force", "told"])?;
    world.node.run(&["--yes", "share", "delete", "docs", "small", "fixed"]).map(drop)
}

/// Commands of a guest in its shares: one without a size limit, one that is smaller than the written data, and one that
/// is read-only.
const IN_SHARES: &str = "mkdir -p /mnt /small /fixed
mount -t virtiofs docs /mnt && echo from-told >/mnt/said
mount -t virtiofs small /small && echo kept >/small/kept && ! dd if=/dev/zero of=/small/much bs=1M count=32 && \
grep kept /small/kept && echo small-is-'full'
mount -t virtiofs fixed /fixed && ! touch /fixed/new && echo fixed-'stays'";

/// Checks that the pool contains what a guest has written to the share `docs`.
fn is_shared(world: &World, written: &str) -> Result<()> {
    let share = world.node.json(&["share", "show", "docs"])?;
    let path = share["status"]["path"].as_str().context("a path")?;
    let said = fs::read_to_string(Path::new(path).join("said"))?;
    ensure!(said.trim() == written, "data in the share is missing in the pool: {said:?}");
    Ok(())
}

/// Debian with cloud-init accepts the SSH key of its creator, and keeps its host keys after a restart.
fn debian(world: &World) -> Result<()> {
    let folder = world.scratch("debian")?;
    let disk = recipe_file("cloud-disk", "disk.qcow2")?;
    let key = folder.join("key");
    let made = Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(&key).status()?;
    ensure!(made.success(), "ssh-keygen makes no key");
    let public = key.with_extension("pub");
    world.node.run(&["image", "import", "debian", &disk])?;
    world.node.run(&["image", "set", "debian", "--template", "memory=768MiB"])?;
    world.node.run(&["share", "create", "docs"])?;
    let create =
        ["system", "create", "deb", "--image", "debian", "--network", "default", "--share", "docs", "--start", "--key"];
    world.node.run(&[&create[..], &[public.to_str().context("UTF-8")?]].concat())?;
    let address = world.show("deb")?.spec["nics"]["default"]["address"].as_str().context("an address")?.to_owned();
    let ssh = |script: &str| {
        let mut ssh = Command::new("ssh");
        ssh.args(["-F", "/dev/null", "-o", "BatchMode=yes", "-o", "ConnectTimeout=20", "-o", "LogLevel=ERROR"]);
        // Accept the first host key, and refuse another one afterwards.
        ssh.args(["-o", "StrictHostKeyChecking=accept-new", "-o"]);
        ssh.arg(format!("UserKnownHostsFile={}", folder.join("known").display())).arg("-i").arg(&key);
        ssh.arg(format!("debian@{address}")).arg(script);
        world.node.layout().namespace().run(|| Ok(ssh.output()?))
    };
    let wait = |what: &str, script: &str| {
        wait_for(what, DEBIAN_LIMIT, || {
            let said = ssh(script).map_err(|error| format!("{error:#}"))?;
            let text = String::from_utf8_lossy(&[said.stdout, said.stderr].concat()).into_owned();
            if said.status.success() { Ok(text) } else { Err(text) }
        })
    };
    let about =
        wait("Debian to let us in", "sync; hostname; sudo cat /var/lib/cloud/data/instance-id /etc/machine-id")?;
    let uid = world.show("deb")?.uid;
    ensure!(about.starts_with("deb\n") && about.contains(&uid), "it is {about}, and not {uid}");
    wait("its share", "sudo mount -t virtiofs docs /mnt; echo from-debian | sudo tee /mnt/said; sync")?;
    is_shared(world, "from-debian")?;
    let boot = wait("its boot", "cat /proc/sys/kernel/random/boot_id")?;
    wait("its agent", "systemctl is-active qemu-guest-agent")?;
    world.node.run(&["snapshot", "create", "deb", "still"])?;
    let kept = world.node.json(&["snapshot", "show", "deb/still"])?;
    ensure!(kept["status"]["consistency"] == "files", "its file systems were not kept still: {kept}");
    wait("its file systems to take writes again", "touch written && sync written")?;
    world.node.run(&["--yes", "system", "reset", "deb"])?;
    let script = format!("test $(cat /proc/sys/kernel/random/boot_id) != {} && cat /etc/machine-id", boot.trim());
    let machine = wait("Debian to be back with its host key", &script)?;
    ensure!(about.contains(machine.trim()), "it is another machine now: {machine}");
    world.node.run(&["--yes", "system", "delete", "--purge", "--force", "deb"])?;
    world.node.run(&["--yes", "image", "delete", "debian"]).map(drop)
}

/// Debian's installer boots from the drive, because the disk is empty, and asks its first question.
fn installer(world: &World) -> Result<()> {
    let disc = recipe_file("debian-installer", "installer.iso")?;
    world.node.run(&["image", "import", "installer", &disc])?;
    let create = ["system", "create", "new", "--cd", "installer", "--disk", "root,size=4GiB", "--memory", "768MiB"];
    world.node.run(&[&create[..], &["--network", "default", "--start"]].concat())?;
    wait_for("the installer's first question", DEBIAN_LIMIT, || {
        let console = world.console("new").map_err(|error| format!("{error:#}"))?;
        if console.contains("<Enter> activates buttons") { Ok(()) } else { Err(console) }
    })?;
    world.node.run(&["--yes", "system", "delete", "--purge", "--force", "new"])?;
    world.node.run(&["--yes", "image", "delete", "installer"]).map(drop)
}

/// An unattended installer (`ACP_WINDOWS_ISO`) runs on the hardware for Windows, and powers off. The installed guest
/// boots with Secure Boot, gets its address, and obeys the power button.
fn windows(world: &World) -> Result<()> {
    let run = |line: &str| world.node.run(&line.split(' ').collect::<Vec<_>>()).map(drop);
    let iso = std::env::var("ACP_WINDOWS_ISO").context("unmet need: set ACP_WINDOWS_ISO to an unattended installer")?;
    world.node.run(&["image", "import", "windows", &iso])?;
    run("system create win --os windows --cd windows --disk root,size=64GiB --network default --start")?;
    world.wait_state("win", "stopped", WINDOWS_LIMIT)?;
    run("system set win --unset cd").and_then(|()| run("system start win"))?;
    let address = world.show("win")?.spec["nics"]["default"]["address"].as_str().context("an address")?.to_owned();
    // The firewall of Windows drops pings, but not ARP.
    let probe =
        format!("ip neighbour flush {address}; ping -c1 -W2 {address}; ip neighbour show {address} | grep REACHABLE");
    let probe = || world.node.layout().namespace().run(|| Ok(Command::new("sh").args(["-c", &probe]).output()?));
    wait_for("the installed guest to answer", WINDOWS_LIMIT, || {
        probe().is_ok_and(|said| said.status.success()).then_some(()).ok_or("no answer")
    })?;
    run("system shutdown win")?;
    run("--yes system delete --purge win").and_then(|()| run("--yes image delete windows"))
}
