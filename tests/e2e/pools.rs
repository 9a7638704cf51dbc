//! Special pools: full ones, devices, and directories that several nodes share.

mod disk_moves;
mod lost_disk;

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, chown},
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use acp_dev_fixtures::{command, packages, programs::Build, recipe};
use acp_dev_testkit::{
    mount::{LoopDevice, Mount},
    wait_for,
};
use anyhow::{Context as _, Result, ensure};

use crate::{
    containers,
    fixtures::{
        cluster::{Cluster, NodeId},
        host::{Directory, Release, xtask, xtask_program},
        world::{LIMIT, World},
    },
};

cases! {
    gate {
        an_empty_device_becomes_a_private_pool: device;
    }
    slow {
        a_full_pool_pauses_its_guests_until_space_is_free: full;
        a_shared_directory_is_one_pool_on_all_its_nodes: shared;
        an_unresponsive_nfs_server_fails_only_its_pool: silent_server, needs packages::SERVER_OF_FILES;
        lvm_loses_no_write_in_a_full_thin_pool: lvm, needs ["lvm2", "thin-provisioning-tools", "xfsprogs", "udev"];
        ceph_fences_a_node_that_was_cut_off: ceph, needs CEPH;
        zfs_keeps_disks_and_explains_its_failures: zfs;
    }
}

/// Packages of a Ceph server and its second client.
const CEPH: [&str; 6] = ["ceph-mon", "ceph-osd", "ceph-mds", "ceph-mgr", "ceph-fuse", "udev"];

/// Time limit for the detection of a change. A pool with free space is checked every 30 s.
const LOOK_LIMIT: Duration = Duration::from_secs(60);

/// Creates a directory that belongs to the node's storage service.
fn own(directory: &Path, state: &Path) -> Result<String> {
    fs::create_dir_all(directory)?;
    let owner = fs::metadata(state.join("storage"))?;
    chown(directory, Some(owner.uid()), Some(owner.gid()))?;
    directory.to_str().map(str::to_owned).context("a path without strange characters")
}

/// A guest whose disk has no space left is paused without a write error, and continues automatically when there is
/// space. Others are not affected.
fn full(world: &World) -> Result<()> {
    let place = world.scratch("tight")?;
    let device = LoopDevice::new(&place.join("disk"), 400 << 20)?;
    let mount = Mount::of_device(&place.join("mount"), &device)?;
    // Data of others in the same file system, so that space can be freed.
    let filler = mount.path.join("filler");
    let filled = Command::new("fallocate").args(["--length", "260MiB"]).arg(&filler).status()?;
    ensure!(filled.success(), "fallocate ended with {filled}");
    let source = own(&mount.path.join("pool"), &world.node.layout().state())?;
    world.node.run(&["pool", "create", "tight", "--source", &source, "--reserve", "32MiB"])?;

    let disk = ["--image", "demo", "--network", "default", "--disk", "data,pool=tight,size=1GiB"];
    world.node.run(&[&["system", "create", "writer"], &disk[..]].concat())?;
    world.create("neighbour")?;
    for name in ["writer", "neighbour"] {
        world.start_system(name)?;
        world.wait_greeting(name, 1)?;
    }
    let mut inside = world.terminal("writer")?;
    inside.write(b"\rdd if=/dev/urandom of=/dev/vdb bs=1M count=200 conv=fsync && echo wrote-$((1+1))\r")?;
    let said = wait_for("the guest to stand still for want of room", LOOK_LIMIT, || {
        let status = world.show("writer").map_err(|error| format!("{error:#}"))?.status;
        let reason = status["reason"].as_str().unwrap_or_default().to_owned();
        if status["state"] == "paused" && reason.contains("pool tight is full") {
            Ok(reason)
        } else {
            Err(status.to_string())
        }
    })?;
    ensure!(said.contains("it continues automatically when there is free space"), "unexpected output: {said:?}");
    let pool = world.node.json(&["pool", "show", "tight"])?;
    ensure!(
        pool["status"]["state"] == "full" && pool["status"]["reason"].to_string().contains("until 32MiB are free"),
        "{pool}"
    );
    ensure!(pool["stats"]["used_percent"].as_u64() >= Some(90), "{pool}");
    let refused = world.refused(&["volume", "create", "tight/more", "--size", "1MiB"], 5)?;
    ensure!(refused.contains("too little space"), "unexpected output: {refused:?}");
    ensure!(world.show("neighbour")?.status["state"] == "running", "a guest elsewhere noticed");

    fs::remove_file(filler)?;
    inside.wait_for_text("wrote-2", LOOK_LIMIT)?;
    world.wait_state("writer", "running", LIMIT)?;
    for name in ["writer", "neighbour"] {
        world.stop_system(name)?;
        world.delete(name)?;
    }
    world.node.run(&["--yes", "pool", "delete", "tight"])?;
    mount.end()
}

/// An empty partition becomes a pool with a private mount. A device with data is not changed.
fn device(world: &World) -> Result<()> {
    let place = world.scratch("device")?;
    let [empty, used] = ["empty", "used"].map(|name| LoopDevice::new(&place.join(name), 256 << 20));
    let (empty, used) = (empty?, used?);
    Mount::of_device(&place.join("mount"), &used)?.end()?;
    let create = |name: &str, device: &str| {
        ["pool", "create", name, "--driver", "btrfs", "--source", device, "--nodes", "n1", "--reserve", "16MiB"]
            .map(str::to_owned)
    };
    let refused = create("used", &used.path);
    let refused = world.node.acpctl(&refused.each_ref().map(String::as_str))?;
    let advice = format!(
        "{} is not empty, it contains ext4: choose another device, or erase it: wipefs -a {}",
        used.path, used.path
    );
    ensure!(refused.status != 0 && refused.stderr.contains(&advice), "it says {:?}", refused.stderr);
    world.node.run(&["--yes", "pool", "delete", "used"])?;

    // The first partition is like that of a boot loader, which has no signature.
    let script = "parted --script $0 mklabel gpt mkpart boot 1MiB 2MiB mkpart data 2MiB 100%; partx --update $0";
    containers::tool(&place, "sh", &["-c", script, &empty.path])?;
    let [boot, data] = [1, 2].map(|number| format!("{}p{number}", empty.path));
    let refused = world.node.acpctl(&create("boot", &boot).each_ref().map(String::as_str))?.stderr;
    ensure!(refused.contains("has 1MiB") && fs::read(boot)?.iter().all(|byte| *byte == 0), "it says {refused:?}");
    world.node.run(&["--yes", "pool", "delete", "boot"])?;

    let made = create("fast", &data);
    world.node.run(&made.each_ref().map(String::as_str))?;
    world.node.run(&["volume", "create", "fast/disk", "--size", "64MiB"])?;
    let pool = world.node.json(&["pool", "show", "fast"])?;
    // btrfs needs a part of the space itself.
    let is_whole = pool["stats"]["capacity_bytes"].as_u64().is_some_and(|has| (160 << 20..=256 << 20).contains(&has));
    ensure!(pool["stats"]["provisioned_bytes"] == 64 << 20 && is_whole, "{pool}");
    let mounts = fs::read_to_string("/proc/self/mountinfo")?;
    ensure!(!mounts.contains(&empty.path), "the host sees the pool's mount");

    world.node.run(&[
        "system",
        "create",
        "swift",
        "--disk",
        "root,pool=fast,size=16MiB",
        "--disk",
        "data,pool=fast,size=1MiB",
    ])?;
    world.start_system("swift")?;
    // The restarted worker finds the existing data.
    let worker = world.node.unit_process("storage-mount@fast")?;
    worker.signal(rustix::process::Signal::KILL)?;
    wait_for("the pool to be back", LOOK_LIMIT, || {
        let said = world
            .node
            .acpctl(&["volume", "expand", "fast/disk", "--size", "128MiB"])
            .map_err(|error| format!("{error:#}"))?;
        if said.status == 0 { Ok(()) } else { Err(said.stderr) }
    })?;
    ensure!(world.show("swift")?.status["state"] == "running", "its guest was not left alone");
    // Each enlargement alone is within the limit, and no scan comes between them.
    world.node.run(&["pool", "set", "fast", "--provision-max", "1000%"])?;
    world.node.run(&["system", "set", "swift", "--disk", "root,size=1400MiB"])?;
    let grown = world.node.acpctl(&["system", "set", "swift", "--disk", "data,size=1400MiB"])?;
    ensure!(grown.stderr.contains("the limit is 1000%"), "it says {:?}", grown.stderr);
    ensure!(world.node.run(&["event", "list"])?.contains("recorded its capacity"), "the log cannot check the limit");
    world.stop_system("swift")?;
    world.delete("swift")?;
    world.node.run(&["--yes", "volume", "delete", "--purge", "fast/disk"])?;
    world.node.run(&["--yes", "pool", "delete", "fast"]).map(drop)
}

/// A volume of a shared pool belongs to the cluster: every node finds it, and only one writes to it.
fn shared(cluster: &Cluster) -> Result<()> {
    let place = cluster.layout(NodeId::N1).dir().join("shared");
    let source = own(&place, &cluster.layout(NodeId::N1).state())?;
    cluster.run(NodeId::N1, &["pool", "create", "common", "--source", &source, "--shared"])?;
    cluster.run(NodeId::N1, &["volume", "create", "common/first", "--size", "8MiB"])?;
    let listed = wait_for("n2 to see the volume", LOOK_LIMIT, || {
        let listed = cluster.run(NodeId::N2, &["volume", "list"]).map_err(|error| format!("{error:#}"))?;
        if listed.contains("common/first") { Ok(listed) } else { Err(listed) }
    })?;
    ensure!(listed.matches("common/first").count() == 1, "it is listed twice: {listed}");

    cluster.run(NodeId::N1, &["system", "create", "one", "--on", "n1", "--disk", "root,pool=common,size=16MiB"])?;
    cluster.run(NodeId::N1, &["system", "start", "one"])?;
    let used = cluster.acpctl(NodeId::N2, &["volume", "expand", "common/one-root", "--size", "32MiB"])?;
    ensure!(used.status != 0 && used.stderr.contains("is in use"), "n2 says {:?}", used.stderr);
    let named = cluster.acpctl(NodeId::N2, &["--yes", "volume", "delete", "--purge", "common/one-root"])?;
    ensure!(named.status != 0 && named.stderr.contains("is a disk of system one"), "n2 says {:?}", named.stderr);
    cluster.run(NodeId::N2, &["volume", "expand", "common/first", "--size", "16MiB"])?;
    cluster.run(NodeId::N2, &["--yes", "volume", "delete", "--purge", "common/first"])?;

    cluster.run(NodeId::N1, &["--yes", "system", "stop", "--force", "one"])?;
    cluster.run(NodeId::N1, &["--yes", "system", "delete", "--purge", "one"])?;
    cluster.run(NodeId::N1, &["--yes", "pool", "delete", "common"])?;
    // The workers of the other nodes write to the directory until they learn of the deletion.
    wait_for("the shared directory to be removed", LOOK_LIMIT, || {
        fs::remove_dir_all(&place).map_err(|error| error.to_string())
    })
}

/// Time during which the server does not respond.
const SILENCE: Duration = Duration::from_secs(60);
/// Time limit in an emulated machine, where everything is slow.
const MACHINE_LIMIT: Duration = Duration::from_secs(300);

/// In a machine with Debian's kernel: while an NFS server does not respond, one pool has failed and nothing else is
/// blocked. Processes with an open disk continue afterwards without an error.
fn silent_server(release: &Release) -> Result<()> {
    let dir = Directory::closed("pools")?;
    let lab = dir.0.join("acp");
    let programs = release.bin.to_str().context("the programs' path is no UTF-8")?;
    xtask(&["lab", "up", "--vm", "--nodes", "1", "--bin-dir", programs], &lab)?;
    let inside = |script: &str| xtask(&["lab", "exec", "n1", "--", "sh", "-ec", script], &lab);
    let own = Path::new(env!("CARGO_MANIFEST_DIR")).join("pools");
    let own = own.to_str().context("the tests' path is no UTF-8")?;
    inside(&format!("sh {own}/server.sh $(stat -c %u /run/disk/state/storage /run/disk/state/backup)"))?;
    // After its start, an NFS server refuses to open files for some seconds, so that earlier clients can reclaim
    // theirs.
    inside("acpctl pool create nas --driver nfs --source 10.99.0.5:/vms --no-wait")?;
    wait_for("the pool to be ready", MACHINE_LIMIT, || {
        let shown = inside("acpctl -o json pool show nas").map_err(|error| format!("{error:#}"))?;
        if shown.contains("\"ready\"") { Ok(()) } else { Err(shown) }
    })?;
    crate::backups::on_nfs(&inside, MACHINE_LIMIT)?;
    inside(
        "mkfs.ext4 -qF /run/data 8M; acpctl volume upload /run/data nas/data
        acpctl system create lost --network none --disk root,pool=nas,size=8MiB; acpctl snapshot create lost first
        acpctl delete lost; acpctl volume delete nas/data; acpctl undelete lost; acpctl undelete nas/data
        acpctl snapshot restore lost first; acpctl volume download nas/data /run/back; qemu-img compare /run/data /run/back
        acpctl delete lost; acpctl volume delete nas/data; acpctl --yes trash purge lost nas/data",
    )?;
    wait_for("the purged volumes to be removed", MACHINE_LIMIT, || {
        let listed = inside("acpctl volume list; acpctl trash list").map_err(|error| format!("{error:#}"))?;
        if listed.contains("lost") || listed.contains("nas/data") { Err(listed) } else { Ok(()) }
    })?;
    inside("acpctl volume create nas/held --size 64MiB --format raw")?;
    inside(&format!("setsid python3 {own}/hold.py nas held >/run/held 2>&1 </dev/null &"))?;
    wait_for("the disk to be written", MACHINE_LIMIT, || {
        inside("grep '^write 3' /run/held").map(drop).map_err(|error| format!("{error:#}"))
    })?;

    let silent =
        "add table inet silence; add chain inet silence drops { type filter hook input priority 0; policy drop; }";
    inside(&format!("ip netns exec server nft '{silent}'"))?;
    let since = Instant::now();
    wait_for("the pool to have failed", MACHINE_LIMIT, || {
        let said = inside("acpctl pool list").map_err(|error| format!("{error:#}"))?;
        if said.contains("10.99.0.5:/vms has not answered for 10 s") { Ok(()) } else { Err(said) }
    })?;
    // Neither the other pool nor programs that list all file systems of the host are blocked.
    inside("timeout 30 df >/dev/null; acpctl volume create default/meanwhile --size 1MiB")?;
    wait_for("the silence to last a minute", MACHINE_LIMIT, || match since.elapsed() {
        silent if silent >= SILENCE => Ok(()),
        silent => Err(format!("{} s", silent.as_secs())),
    })?;
    inside("ip netns exec server nft delete table inet silence")?;
    wait_for("the pool to be back", MACHINE_LIMIT, || {
        inside("acpctl volume create nas/after --size 1MiB").map(drop).map_err(|error| format!("{error:#}"))
    })?;
    let held = inside("sleep 5; cat /run/held")?;
    ensure!(held.lines().all(|line| line.starts_with("write ")), "a write failed: {held}");
    ensure!(held.trim_end().ends_with("took 0 s"), "writes still take long: {held}");
    xtask(&["lab", "down", "--purge"], &lab).map(drop)
}

fn zfs(release: &Release) -> Result<()> {
    in_a_machine(release, "zfs", &recipe::build("zfs-modules")?.to_string_lossy())
}

fn lvm(release: &Release) -> Result<()> {
    in_a_machine(release, "lvm", "")
}

fn ceph(release: &Release) -> Result<()> {
    next_to_a_lab(&Directory::closed("ceph")?, "pools/ceph", &["--vm", "--nodes", "1"], &release.bin)
}

/// Replaces the helper of block pools in a lab's copy of the programs.
pub(crate) fn use_loop_pool(programs: &Path) -> Result<()> {
    command::run(&mut command::cargo(&["build", "--workspace", "--example", "loop_pool"]))?;
    // The file is a link to the build's program.
    let server = programs.join("acp-block-store");
    fs::remove_file(&server)?;
    Ok(fs::copy(Build::Debug.dir().join("examples/loop_pool"), server).map(drop)?)
}

/// When dropped, detaches the loop devices that killed nodes have left for files below this directory.
pub(crate) struct LoopDevices(pub(crate) std::path::PathBuf);

impl Drop for LoopDevices {
    fn drop(&mut self) {
        // A fenced device would stay read-only for its next user.
        let script = r#"for device in $(losetup --list --output NAME,BACK-FILE | grep -F " $0/" | cut -d ' ' -f 1); do
            blockdev --setrw $device; losetup --detach $device; done"#;
        drop(Command::new("sh").args(["-c", script]).arg(&self.0).status());
    }
}

/// Runs `NAME.sh` in the network of a new lab.
pub(crate) fn next_to_a_lab(dir: &Directory, name: &str, options: &[&str], programs: &Path) -> Result<()> {
    let lab = dir.0.join("acp");
    xtask(&[&["lab", "up", "--bin-dir", &programs.to_string_lossy()], options].concat(), &lab)?;
    let mut script = Command::new("unshare");
    script.args(["--mount", "sh", &format!("{}/{name}.sh", env!("CARGO_MANIFEST_DIR"))]);
    script.arg(xtask_program()).arg(&lab);
    let ended = acp_dev_lab::Lab::open(&lab)?.fabric()?.run(|| Ok(script.status()?))?;
    ensure!(ended.success(), "the script has failed");
    xtask(&["lab", "down", "--purge"], &lab).map(drop)
}

/// Runs `pools/NAME.sh` in a machine with Debian's kernel.
fn in_a_machine(release: &Release, name: &str, argument: &str) -> Result<()> {
    let dir = Directory::closed(name)?;
    let (lab, programs) = (dir.0.join("acp"), release.bin.to_string_lossy());
    xtask(&["lab", "up", "--vm", "--nodes", "1", "--bin-dir", &programs], &lab)?;
    let script = format!("{}/pools/{name}.sh", env!("CARGO_MANIFEST_DIR"));
    xtask(&["lab", "exec", "n1", "--", "sh", &script, argument], &lab)?;
    xtask(&["lab", "down", "--purge"], &lab).map(drop)
}
