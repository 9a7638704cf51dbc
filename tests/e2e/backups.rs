//! Backups of a running guest, and restores. Each restored disk is compared with the layer that was backed up.

mod cluster;
mod files;
pub(crate) mod generation;
mod identity;
mod instant;
mod takeover;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use acp_dev_testkit::{objects, terminal::Terminal, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::fixtures::{
    failpoints::{Failpoints, Mode},
    world::{LIMIT, World},
};

cases! {
    gate {
        a_restored_disk_equals_its_backup: whole_life;
    }
}

/// Sector behind the files of the demo guest's disk.
const FREE: u32 = 131_000;
/// ID of the user of the backup service.
pub(crate) const USER: u32 = 61_017;
/// Maximum data that a backup reads for a few changed sectors on each of two disks, and the guest's own files.
const INCREMENT_BYTES_MAX: u64 = 32 << 20;

/// Content of the disks of a system by their volumes.
pub(crate) type Disks = BTreeMap<String, Vec<u8>>;

/// A repository of a node.
pub(crate) struct Repository<'a> {
    world: &'a World,
    name: &'static str,
    directory: PathBuf,
    /// Directory for converted disks.
    scratch: PathBuf,
    key: String,
}

impl<'a> Repository<'a> {
    /// Creates a repository in this directory.
    pub(crate) fn create(world: &'a World, name: &'static str, directory: &Path) -> Result<Self> {
        fs::create_dir_all(directory)?;
        std::os::unix::fs::chown(directory, Some(USER), None)?;
        let location = directory.to_str().context("a path in UTF-8")?;
        world.node.run(&["repository", "create", name, "--location", location])?;
        let key = world.node.run(&["repository", "key", name])?.trim().to_owned();
        let (directory, scratch) = (directory.to_owned(), world.scratch("converted")?);
        Ok(Self { world, name, directory, scratch, key })
    }

    /// Returns the name of the backups of a system.
    pub(crate) fn backups_of(&self, system: &str) -> String {
        format!("{}/{system}", self.name)
    }

    /// Lists the backups of a system, oldest first.
    pub(crate) fn list(&self, system: &str) -> Result<Vec<Value>> {
        let listed = self.world.node.json(&["backup", "list", &self.backups_of(system)])?;
        listed.as_array().cloned().with_context(|| listed.to_string())
    }

    /// Runs restic on the repository.
    pub(crate) fn restic(&self, arguments: &[&str]) -> Result<String> {
        let mut command = Command::new("restic");
        command.env("RESTIC_PASSWORD", &self.key).args(["--no-cache", "-r"]).arg(&self.directory).args(arguments);
        let out = command.output().context("restic; to install it: apt install restic")?;
        let text = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
        ensure!(out.status.success(), "restic {}: {text}", arguments.join(" "));
        Ok(text)
    }

    /// Reads the disks of a restore point from the layers that were frozen for it.
    pub(crate) fn frozen(&self, backup: &Value) -> Result<Disks> {
        let (volumes, mut disks) = (self.volumes()?, Disks::new());
        for entry in fs::read_dir(&volumes)? {
            let path = entry?.path();
            let Some(layer) = path.file_stem().and_then(|stem| stem.to_str()) else { continue };
            if path.extension().is_none_or(|extension| extension != "label") {
                continue;
            }
            let label: Value = serde_json::from_slice(&fs::read(&path)?)?;
            if label["restore_point"] == backup["state"]["restore_point"] {
                let volume = layer.split('@').next().unwrap_or_default().to_owned();
                disks.insert(volume, self.read(&volumes.join(format!("{layer}.qcow2")))?);
            }
        }
        ensure!(!disks.is_empty(), "no layer belongs to backup {backup}");
        Ok(disks)
    }

    /// Reads the present disks of a system that is off. `disks` contains the names of its disks by their volumes.
    pub(crate) fn present(&self, system: &str) -> Result<BTreeMap<String, Vec<u8>>> {
        let (volumes, spec) = (self.volumes()?, self.world.show(system)?.spec);
        let disks = spec["disks"].as_object().context("it has disks")?.iter().map(|(name, disk)| {
            let volume = disk["volume"].as_str().context("a disk has a volume")?;
            Ok((name.clone(), self.read(&volumes.join(format!("{volume}.qcow2")))?))
        });
        disks.collect()
    }

    fn volumes(&self) -> Result<PathBuf> {
        Ok(objects::pool_dir(self.world.node.layout(), "default")?.join("volumes"))
    }

    fn read(&self, file: &Path) -> Result<Vec<u8>> {
        let raw = self.scratch.join("disk.raw");
        convert(file, &raw)?;
        let content = fs::read(&raw)?;
        fs::remove_file(raw)?;
        Ok(content)
    }
}

/// Converts a disk with its layers to a raw file. Repeats this if storage merges a layer while they are being opened.
pub(crate) fn convert(file: &Path, raw: &Path) -> Result<()> {
    wait_for(&format!("{} to be readable", file.display()), LIMIT, || {
        let out = Command::new("qemu-img").args(["convert", "-U", "-O", "raw"]).arg(file).arg(raw).output();
        let out = out.map_err(|error| error.to_string())?;
        if out.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&out.stderr).into_owned()) }
    })
}

/// Has the guest write a word to a sector of each disk.
pub(crate) fn write(inside: &mut Terminal, word: &str) -> Result<()> {
    let on = |disk: &str, sector: u32| format!("echo {word} | dd of=/dev/{disk} seek={sector} conv=notrunc,fsync 2>&-");
    let command = format!("\r{}; {}; echo wrote-{word}-$((1+1))\r", on("vda", FREE), on("vdb", 9));
    inside.write(command.as_bytes())?;
    inside.wait_for_text(&format!("wrote-{word}-2"), LIMIT)
}

/// Checks that a disk contains a word at this sector.
fn holds(disk: &[u8], sector: u32, word: &str) -> Result<()> {
    let at = usize::try_from(sector)? * 512;
    let found = disk.get(at..at + word.len()).unwrap_or_default();
    ensure!(
        found == word.as_bytes(),
        "sector {sector} contains {:?} instead of {word}",
        String::from_utf8_lossy(found)
    );
    Ok(())
}

fn whole_life(world: &World) -> Result<()> {
    let nas = Repository::create(world, "nas", &world.scratch("nas")?)?;
    world.create("safe")?;
    world.node.run(&["system", "set", "safe", "--disk", "data,size=16MiB"])?;
    world.start_system("safe")?;
    world.wait_greeting("safe", 1)?;
    let mut inside = world.terminal("safe")?;
    write(&mut inside, "first")?;
    world.node.run(&["backup", "create", "nas/safe"])?;
    let all = nas.list("safe")?;
    let first = all.first().context("a backup")?;
    let then = nas.frozen(first)?;
    holds(&then["safe-root"], FREE, "first")?;
    holds(&then["safe-data"], 9, "first")?;

    // A worker that is killed leaves no partial backup, and the next one is still an increment.
    write(&mut inside, "second")?;
    let points = Failpoints::open(world.node.layout())?;
    points.arm("backup-worker.write.pack", Mode::Kill, 1)?;
    let failed = world.node.acpctl(&["backup", "create", "nas/safe"])?;
    ensure!(failed.status != 0 && points.has_fired("backup-worker.write.pack"), "it succeeded: {failed:?}");
    drop(points);
    ensure!(nas.list("safe")?.len() == 1, "a partial backup is listed");
    world.node.run(&["backup", "create", "nas/safe"])?;
    let all = nas.list("safe")?;
    let second = all.last().filter(|_| all.len() == 2).context("two backups")?;
    let read = second["statistics"]["read_bytes"].as_u64().with_context(|| second.to_string())?;
    ensure!((1..=INCREMENT_BYTES_MAX).contains(&read), "the increment has read {read} bytes");
    let now = nas.frozen(second)?;

    write(&mut inside, "third")?;
    drop(inside);
    backs_up_a_paused_guest(&nas)?;
    world.stop_system("safe")?;
    let id = first["id"].as_str().context("an id")?;
    // The name that the restore would give to its snapshot is taken.
    let taken = acp_base::WallTime(first["state"]["taken_ms"].as_u64().with_context(|| first.to_string())?).to_string();
    let digits: String = taken.chars().filter(char::is_ascii_digit).take(14).collect();
    world.node.run(&["snapshot", "create", &format!("safe/nas-{digits}")])?;
    world.node.run(&["--yes", "backup", "restore", "nas/safe", "--at", id])?;
    world.node.run(&["--yes", "snapshot", "delete", &format!("safe/nas-{digits}")])?;
    let restored = nas.present("safe")?;
    ensure!(restored["root"] == then["safe-root"] && restored["data"] == then["safe-data"], "the first backup differs");
    let plan = world.node.json(&["backup", "restore", "nas/safe", "--disk", "data", "--plan"])?;
    ensure!(plan[0]["action"] == "restore" && plan[1]["action"] == "keep", "{plan}");
    world.node.run(&["--yes", "backup", "restore", "nas/safe", "--disk", "data"])?;
    let restored = nas.present("safe")?;
    ensure!(restored["root"] == then["safe-root"] && restored["data"] == now["safe-data"], "one disk differs");

    // A deleted disk is created again. One that was only detached can be attached again instead.
    world.node.run(&["--yes", "system", "set", "safe", "--unset", "disk.data"])?;
    let plan = world.node.json(&["backup", "restore", "nas/safe", "--plan"])?;
    let reason = plan[1]["reason"].as_str().unwrap_or_default();
    ensure!(plan[1]["action"] == "skip" && reason.contains("volume=safe-data"), "{plan}");
    world.node.run(&["--yes", "volume", "delete", "--purge", "default/safe-data"])?;
    world.node.run(&["--yes", "backup", "restore", "nas/safe", "--disk", "data"])?;
    let restored = nas.present("safe")?;
    ensure!(restored["root"] == then["safe-root"] && restored["data"] == now["safe-data"], "the deleted disk differs");

    world.node.run(&["backup", "restore", "nas/safe", "--as", "copy"])?;
    let copied = nas.present("copy")?;
    ensure!(copied["root"] == now["safe-root"] && copied["data"] == now["safe-data"], "the copy differs");
    let mac = |name: &str| Ok::<_, anyhow::Error>(world.show(name)?.spec["nics"].to_string());
    ensure!(mac("copy")? != mac("safe")?, "the copy has the same MAC address");
    world.delete("copy")?;

    nas.restic(&["check", "--read-data"])?;
    world.node.run(&["--yes", "backup", "delete", "nas/safe", id])?;
    ensure!(nas.list("safe")? == all[1..], "the first backup was deleted");
    warns_about_schedules(world)?;
    world.delete("safe")?;
    spares_other_clusters(&nas, second)?;
    world.node.run(&["--yes", "repository", "delete", "nas"]).map(drop)
}

fn backs_up_a_paused_guest(nas: &Repository<'_>) -> Result<()> {
    let (node, earlier) = (&nas.world.node, nas.list("safe")?.len());
    let layers = || {
        let names = fs::read_dir(nas.volumes()?)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        Ok::<_, anyhow::Error>(names.filter(|name| name.starts_with("safe-data@") && name.ends_with(".qcow2")).count())
    };
    node.run(&["system", "pause", "safe"])?;
    for _backup in 0..3 {
        node.run(&["backup", "create", "nas/safe"])?;
    }
    let paused = nas.list("safe")?.split_off(earlier);
    holds(&nas.frozen(paused.last().context("a backup")?)?["safe-data"], 9, "third")?;
    let count = layers()?;
    ensure!(paused.len() == 3 && count <= 3, "{} backups have left {count} layers", paused.len());
    node.run(&["system", "resume", "safe"])?;
    wait_for("the layers to be merged", LIMIT, || match layers() {
        Ok(1) => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    for backup in paused {
        node.run(&["--yes", "backup", "delete", "nas/safe", backup["id"].as_str().context("an id")?])?;
    }
    Ok(())
}

fn warns_about_schedules(world: &World) -> Result<()> {
    let created = world.node.acpctl(&["schedule", "create", "typo", "--systems", "sfae-*", "--backup", "nas"])?;
    world.node.run(&["--yes", "schedule", "delete", "typo"])?;
    ensure!(created.stderr.contains("sfae-* matches no system"), "{created:?}");
    Ok(())
}

/// Turns the only backup of the deleted system `safe` into one of another cluster.
fn spares_other_clusters(nas: &Repository<'_>, backup: &Value) -> Result<()> {
    const OTHER: &str = "01900000-0000-7000-8000-00000000feed";
    let (node, own) = (&nas.world.node, backup["state"]["cluster"].as_str().context("a cluster")?);
    // Restic needs the repository for itself, and unused data may still be being deleted.
    wait_for("restic to change the tag", LIMIT, || {
        let tags = ["tag", "--remove", &format!("cluster={own}"), "--add", &format!("cluster={OTHER}")];
        nas.restic(&tags).map_err(|error| format!("{error:#}"))
    })?;
    // Restic has run as root.
    for file in fs::read_dir(nas.directory.join("snapshots"))? {
        std::os::unix::fs::chown(file?.path(), Some(USER), None)?;
    }
    for command in [&["--yes", "backup", "delete", "nas/safe", "all"][..], &["backup", "restore", "nas/safe"]] {
        let refused = node.acpctl(command)?;
        ensure!(refused.status != 0 && refused.stderr.contains(&format!("--from {OTHER}")), "{refused:?}");
    }
    ensure!(
        node.json(&["backup", "list", "nas/safe", "--from", "feed"])?[0]["state"]["cluster"] == OTHER,
        "it is gone"
    );
    node.run(&["--yes", "backup", "delete", "nas/safe", "all", "--from", "feed"]).map(drop)
}

/// Backs up to the NFS server of `pools/server.sh`, and restores. `inside` runs a script in the machine.
pub(crate) fn on_nfs(inside: &impl Fn(&str) -> Result<String>, limit: Duration) -> Result<()> {
    let refused = inside("acpctl repository create closed --location nfs:10.99.0.5:/closed 2>&1 || true")?;
    ensure!(refused.contains(&format!("must let the user with id {USER} write")), "{refused}");
    inside("acpctl --yes repository delete closed")?;
    // The single emulated processor is always busy. With its usual CPU weight, the worker would starve.
    inside("acpctl repository create far --location nfs:10.99.0.5:/backup --no-wait")?;
    wait_for("the repository to be ready", limit, || {
        let script = "echo 1000 | tee /sys/fs/cgroup/*/backup-mount@far/cpu.weight; acpctl -o json repository show far";
        let shown = inside(script).map_err(|error| format!("{error:#}"))?;
        if shown.contains("\"ready\"") { Ok(()) } else { Err(shown) }
    })?;
    // The worker has given up its capability, and nobody else sees the mount.
    let worker =
        "$(grep -l backup-mount /proc/[0-9]*/cgroup | cut -d/ -f3 | xargs -I{} grep -l backup-work /proc/{}/comm)";
    let kept = inside(&format!(
        "cat $(dirname {worker})/task/*/status | grep ^CapPrm | sort -u; ! grep :/backup /proc/mounts"
    ))?;
    ensure!(kept.split_whitespace().eq(["CapPrm:", "0000000000000000"]), "{kept}");
    let volume = |name: &str| format!("/run/disk/state/storage/pools/*/volumes/{name}-root.qcow2");
    inside("acpctl system create kept --memory 64MiB --disk root,size=16MiB,pool=default")?;
    inside(&format!("qemu-io -c 'write -P 7 1M 5M' {}", volume("kept")))?;
    inside("acpctl backup create far/kept && acpctl backup restore far/kept --as copy")?;
    inside(&format!("qemu-io -r -c 'read -P 7 1M 5M' -c 'read -P 0 6M 10M' {}", volume("copy")))?;
    inside("ls /run/disk/export/backup/snapshots/* && acpctl --yes repository delete far").map(drop)
}
