//! Single files of a backup and a snapshot: LVM across two disks, btrfs, XFS with a dirty log, and LUKS.

use std::{
    fs,
    io::Write as _,
    process::{Command, Stdio},
};

use acp_dev_fixtures::packages;
use acp_dev_testkit::objects;
use anyhow::{Context as _, Result, ensure};

use super::Repository;
use crate::fixtures::world::World;

cases! {
    slow {
        files_are_restored_from_lvm_btrfs_xfs_and_luks: all_file_systems, needs packages::GUEST_FILES;
    }
}

/// Commands of guestfish that create the file systems. The last one is not unmounted, so its log must be replayed.
const DISKS: &str = r#"run
pvcreate /dev/sda
pvcreate /dev/sdb
vgcreate system "/dev/sda /dev/sdb"
lvcreate root system 96
mkfs ext4 /dev/system/root
mkfs btrfs /dev/sdc label:srv
luks-format /dev/sdd 0
open sesame
cryptsetup-open /dev/sdd closed
open sesame
mkfs ext4 /dev/mapper/closed
mount /dev/mapper/closed /
write /secret encrypted
umount-all
cryptsetup-close /dev/mapper/closed
mount /dev/system/root /
mkdir-p /etc/nginx
mkdir /bin
mkdir /srv
mkdir /home
write /etc/fstab "/dev/system/root / ext4 defaults 0 1\nLABEL=srv /srv btrfs defaults 0 0\nLABEL=home /home xfs defaults 0 0\n"
write /etc/debian_version 12
write "/etc/nginx/a \"b\".conf" nginx
ln-s /etc/nginx /link
mount /dev/sdc /srv
write /srv/tree btrfs
umount-all
mkfs xfs /dev/sde label:home
mount /dev/sde /
write /logged xfs
debug sh "xfs_io -x -c fsync -c shutdown /sysroot/logged"
"#;

fn all_file_systems(world: &World) -> Result<()> {
    let _nas = Repository::create(world, "files", &world.scratch("files")?)?;
    let run = |arguments: &[&str]| world.node.run(arguments);
    let disks = [("a", 64), ("b", 64), ("c", 128), ("d", 64), ("e", 320)];
    let options = disks.map(|(disk, size)| format!("--disk={disk},size={size}MiB"));
    run(&[&["system", "create", "tree"][..], &options.each_ref().map(String::as_str)].concat())?;
    let (volumes, mut fish) =
        (objects::pool_dir(world.node.layout(), "default")?.join("volumes"), Command::new("guestfish"));
    fish.env("LIBGUESTFS_BACKEND_SETTINGS", "force_tcg").args(["--keys-from-stdin", "--format=qcow2"]);
    for (disk, _size) in disks {
        fish.arg("-a").arg(volumes.join(format!("tree-{disk}.qcow2")));
    }
    let mut fish =
        fish.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().context("guestfish")?;
    fish.stdin.take().context("its input")?.write_all(DISKS.as_bytes())?;
    let made = fish.wait_with_output()?;
    ensure!(made.status.success(), "guestfish: {}", String::from_utf8_lossy(&made.stderr));
    run(&["snapshot", "create", "tree", "full"])?;
    run(&["backup", "create", "files/tree"])?;

    let out = world.scratch("restored")?;
    let path = |name: &str| out.join(name).to_string_lossy().into_owned();
    let listed = world.node.acpctl(&["backup", "files", "tree@full", "/srv"])?;
    ensure!(listed.stdout.contains(" tree") && listed.stderr.contains("/dev/sdd is encrypted"), "{listed:?}");
    run(&["backup", "files", "files/tree", "/link", "--to", &path("nginx.tar")])?;
    let unpacked = Command::new("tar").args(["-xOf", &path("nginx.tar"), "./a \"b\".conf"]).output()?;
    ensure!(unpacked.stdout == b"nginx", "{unpacked:?}");
    run(&["backup", "files", "files/tree", "/home/logged", "--to", &path("logged")])?;
    ensure!(fs::read(path("logged"))? == b"xfs");
    fs::write(path("passphrase"), "open sesame\n")?;
    let open = ["--passphrase-file", &path("passphrase"), "--filesystem", "/dev/mapper/luks3"];
    run(&[&["backup", "files", "files/tree", "/secret", "--to", &path("secret")][..], &open].concat())?;
    ensure!(fs::read(path("secret"))? == b"encrypted");
    let missing = world.node.acpctl(&["backup", "files", "files/tree", "/nowhere", "--to", &path("nothing")])?;
    ensure!(missing.stderr.contains("/dev/sdc (btrfs)") && !out.join("nothing").exists(), "{missing:?}");
    world.delete("tree")?;
    run(&["--yes", "repository", "delete", "files"]).map(drop)
}
