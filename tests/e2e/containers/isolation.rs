//! Tests that disks and mounts give a container nothing of its host.

use std::{fs, os::unix::fs::PermissionsExt as _};

use anyhow::Result;

use super::{parity::Bench, tool};
use crate::fixtures::world::World;

cases! {
    slow {
        foreign_disks_are_refused: foreign_disks;
        read_only_mounts_stay_read_only: read_only_mounts;
    }
}

const IDLE: &str = "--image box --command 'busybox sleep 1000'";

/// Part of the message for a volume that the kernel must not mount.
const FOREIGN: &str = "acpctl volume trust";

fn foreign_disks(world: &World) -> Result<()> {
    let bench = Bench::new(world)?;
    let make = "mkdir -p link plain/files; ln -s /etc link/files; echo hello > plain/files/word
            for tree in link plain; do mkfs.ext4 -q -d $tree $tree.raw 16M; done";
    tool(&bench.dir, "sh", &["-ec", make])?;
    fs::write(bench.dir.join("key"), bench.world.node.run(&["key", "create", "writer", "--scope", "write"])?)?;
    fs::set_permissions(bench.dir.join("key"), fs::Permissions::from_mode(0o600))?;
    let writer = |line: &str, status, expected| bench.run(&format!("--key-file DIR/key {line}"), status, expected);
    for name in ["link", "plain"] {
        writer(&format!("volume upload DIR/{name}.raw default/{name} --format raw"), 0, "")?;
        writer(&format!("system create {name} {IDLE} --disk d,volume={name},mount=/host --start"), 64, FOREIGN)?;
        // A restore would trust the disk.
        writer(&format!("snapshot create {name} first"), 64, FOREIGN)?;
        writer(&format!("volume trust default/{name}"), 77, "")?;
        bench.run(&format!("volume trust default/{name}"), 0, "")?;
    }
    bench.run("system start plain", 0, "")?;
    bench.inside("plain", "busybox cat /host/word", "hello\n")?;
    // The start of a container reports only that its monitor runs.
    bench.world.node.acpctl(&["system", "start", "link"])?;
    acp_dev_testkit::wait_for("the link to be refused", crate::fixtures::world::LIMIT, || {
        bench.run("system log link", 0, "is a link or a file").map_err(|error| format!("{error:#}"))
    })?;

    // A copy of a container's disk can be used, until a virtual machine has had it.
    bench.run("system stop --force plain", 0, "")?;
    writer("volume clone default/plain default/copy", 0, "")?;
    writer(&format!("system create copy {IDLE} --disk d,volume=copy,mount=/d --start"), 0, "")?;
    bench.run("system delete --purge --force copy", 0, "")?;
    writer("system create machine --memory 64MiB --disk d,volume=copy --start", 0, "")?;
    writer("system stop --force machine", 0, "")?;
    writer("snapshot create machine written", 0, "")?;
    writer(&format!("system create child {IDLE} --disk d,snapshot=copy@written,mount=/d"), 4, FOREIGN)?;
    writer("system set machine --unset disk.d", 0, "")?;
    writer(&format!("system create again {IDLE} --disk d,volume=copy,mount=/d --start"), 64, FOREIGN)
}

fn read_only_mounts(world: &World) -> Result<()> {
    let bench = Bench::new(world)?;
    bench.run("share create media", 0, "")?;
    bench.run(&format!("system create filler {IDLE} --share media,mount=/bin --start"), 0, "")?;
    let mounts = "--read-only --share media,mount=/media,read-only=yes --file note,path=/note,content=x";
    bench.run(&format!("system create guard {IDLE} {mounts} --start"), 0, "")?;
    bench.inside("guard", "busybox readlink /media/sh; busybox id -u", "busybox\n0\n")?;
    let attack = "for path in / /media /note; do
                for way in '' 'busybox unshare -m' 'busybox unshare -Urm'; do
                    $way busybox mount -o remount,bind,rw $path && echo remounted $path
                    $way busybox umount -l $path && echo unmounted $path
                done
            done 2>&-
            for file in /new /media/new /note; do busybox touch $file 2>&- && echo wrote $file; done; echo done";
    bench.inside("guard", attack, "done\n")?;

    // Neither the monitor nor `runc` can change the images, or reach the files of other containers.
    let monitor = bench.world.show("guard")?.status["pid"].to_string();
    let state = bench.world.node.layout().state().join("containers");
    let root = std::path::PathBuf::from(format!("/proc/{monitor}/root"));
    anyhow::ensure!(
        state.join("images").exists() && !root.join(state.strip_prefix("/")?).exists(),
        "the monitor sees the host"
    );
    let written = fs::write(root.join("mnt/images/file"), "");
    anyhow::ensure!(
        written.is_err_and(|error| error.kind() == std::io::ErrorKind::ReadOnlyFilesystem),
        "the images can be changed"
    );
    Ok(())
}
