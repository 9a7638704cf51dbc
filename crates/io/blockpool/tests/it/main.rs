//! Several nodes on one store, through FUSE and loop devices.

mod loop_store;
mod rig;

use std::{
    fs::{self, File},
    io::{self, Seek as _},
    os::unix::fs::{FileExt as _, MetadataExt as _},
};

use acp_dev_seeded_rng::Random;
use nix::libc;
use rustix::fs::{FallocateFlags, fallocate};

use loop_store::run;
use rig::{Rig, guest_io, try_lock, wait};

#[test]
#[ignore = "needs root and QEMU; run `cargo xtask test`"]
fn a_disk_keeps_its_content_through_freezes_and_merges_on_any_node() -> io::Result<()> {
    let (rig, mut dice) = (Rig::new(), Random::new(2));
    let (nodes, expected, mut top) = (rig.nodes::<2>(), rig.0.path().join("expected"), 0);
    File::create(&expected)?.set_len(4 << 20)?;
    run("qemu-img", &["create", "-f", "qcow2", "-o", "size=4M"], &nodes[0].path("0"))?;
    for step in 1..=30 {
        let (node, name) = (&nodes[dice.index(2)], top.to_string());
        match dice.below(4) {
            0 => {
                top += 1;
                run("qemu-img", &["create", "-f", "qcow2", "-F", "qcow2", "-b", &name], &node.path(&top.to_string()))?;
            }
            1 if top > 0 => {
                wait("the merge", || run("qemu-img", &["commit", "-d"], &node.path(&name)).is_ok());
                fs::remove_file(node.path(&name))?;
                top -= 1;
            }
            _ => {
                let write = format!("write -P {step} {} {}", dice.below(3 << 20), 1 + dice.below(1 << 20));
                run("qemu-io", &["-f", "raw", "-c", &write], &expected)?;
                wait("the write", || run("qemu-io", &["-c", &write], &node.path(&name)).is_ok());
            }
        }
        let layer = nodes[dice.index(2)].path(&top.to_string());
        run("qemu-img", &["compare", "--force-share", &expected.to_string_lossy()], &layer)?;
    }
    Ok(())
}

#[test]
#[ignore = "needs root and QEMU; run `cargo xtask test`"]
fn no_change_of_concurrent_nodes_is_lost() -> io::Result<()> {
    let rig = Rig::new();
    let nodes = rig.nodes::<3>();
    let count = |node: &rig::Node| {
        for _round in 0..60 {
            let lock = node.open("lock")?;
            wait("the lock", || try_lock(&lock, 0, libc::F_WRLCK));
            let count = fs::read_to_string(node.path("count")).map_or(0, |text| text.parse().expect("a number"));
            fs::write(node.path("count"), (count + 1).to_string())?;
            assert!(try_lock(&lock, 0, libc::F_UNLCK));
            fs::create_dir(node.path(&count.to_string()))?;
        }
        io::Result::Ok(())
    };
    std::thread::scope(|scope| nodes.iter().for_each(|node| drop(scope.spawn(|| count(node).expect("it counts")))));
    let late = rig.start(4)?;
    assert_eq!((fs::read_to_string(late.path("count"))?.as_str(), fs::read_dir(late.path(""))?.count()), ("180", 182));
    Ok(())
}

#[test]
#[ignore = "needs root and QEMU; run `cargo xtask test`"]
fn a_layer_grows_ahead_of_guest_writes_and_first_on_the_migration_target() -> io::Result<()> {
    let rig = Rig::new();
    let [source, target] = rig.nodes();
    let (inode, device) = source.start_guest()?;
    let incoming = target.pool.open_device(inode, true)?;
    let size = |mut device: &File| device.seek(io::SeekFrom::End(0)).expect("a size");
    for mib in (0..120).step_by(12) {
        guest_io(&device, &format!("write -P 7 {mib}M 12M"))?;
        wait("more space", || {
            assert!(size(&device) <= size(&incoming));
            size(&device) > (mib + 26) << 20
        });
    }
    // A snapshot freezes the layer.
    let frozen = target.pool.open_device(inode, false)?;
    drop((device, incoming));
    wait("the return of unused space", || size(&frozen) == 124 << 20);
    wait("the end of the guest", || target.is_disk_free());
    assert_eq!(target.path("disk").metadata()?.len() >> 20, 120);
    run("qemu-io", &["-c", "read -P 7 0 120M", "-c", "read -P 0 120M 10M"], &target.path("disk")).map(drop)
}

#[test]
#[ignore = "needs root and QEMU; run `cargo xtask test`"]
fn a_disk_is_taken_over_only_from_a_silent_node_which_is_then_fenced() -> io::Result<()> {
    let rig = Rig::new();
    let [old, new] = rig.nodes();
    let (inode, device) = old.start_guest()?;
    // A restart of the server does not affect the guest.
    old.pool.leave()?;
    let old = rig.start(1)?;
    new.pool.claim(inode)?;
    assert!(!new.is_disk_free());
    old.pool.stop();
    guest_io(&device, "write -P 7 0 8M")?;
    wait("the eviction", || new.pool.claim(inode).is_ok() && new.is_disk_free());
    assert!(guest_io(&device, "write -P 8 0 8M").is_err() && fs::remove_file(old.path("disk")).is_err());
    run("qemu-io", &["-c", "read -P 7 0 8M"], &rig.start(1)?.path("disk")).map(drop)
}

#[test]
#[ignore = "needs root and QEMU; run `cargo xtask test`"]
fn a_deleted_file_frees_its_space_after_its_last_reader() -> io::Result<()> {
    let rig = Rig::new();
    let [one, other] = rig.nodes();
    let allocate = |name| Ok::<_, io::Error>(fallocate(one.open(name)?, FallocateFlags::KEEP_SIZE, 0, 200 << 20)?);
    allocate("first").and_then(|()| allocate("second"))?;
    assert_eq!(allocate("third").map_err(|error| error.kind()), Err(io::ErrorKind::StorageFull));
    one.open("first").and_then(|file| file.write_all_at(b"kept", 0).and_then(|()| file.sync_all()))?;
    let (reader, mut read) = (File::open(other.path("first"))?, [0; 4]);
    reader.read_exact_at(&mut read, 0)?;
    fs::remove_file(one.path("first")).and_then(|()| fs::remove_file(one.path("second")))?;
    wait("free space", || allocate("third").is_ok());
    let volume = rig.volume(reader.metadata()?.ino());
    let extents = File::open(&volume)?;
    assert_eq!(io::read_to_string(reader)?, "kept");
    wait("the removal", || !volume.exists());
    extents.read_exact_at(&mut read, 0)?;
    assert_eq!(read, [0; 4]);
    Ok(())
}

#[test]
#[ignore = "needs root and QEMU; run `cargo xtask test`"]
fn a_damaged_catalog_is_refused() -> io::Result<()> {
    for (offset, damage) in [(0, &[0; 512][..]), ((17 << 20) + 4096 + 30, b"?")] {
        let rig = Rig::new();
        fs::write(rig.start(1)?.path("file"), "text")?;
        File::options().write(true).open(rig.volume(0))?.write_all_at(damage, offset)?;
        assert!(rig.start(2).is_err_and(|error| error.to_string().contains("is damaged")));
    }
    Ok(())
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    fn files_read_like_local_ones_on_every_node() -> io::Result<()> {
        let (rig, local, mut dice) = (Rig::new(), tempfile::tempdir_in("/dev/shm")?, Random::new(1));
        let nodes = rig.nodes::<2>();
        for step in 0..400 {
            let (node, [name, other]) = (&nodes[dice.index(2)], [(); 2].map(|()| dice.below(4).to_string()));
            let (scale, unit) = ([2_000, 2_000, 20_000, 1_500_000][dice.index(4)], [1, 4096][dice.index(2)]);
            let (offset, bytes, action) =
                (dice.below(scale) / unit * unit, (1 + dice.below(scale) / unit) * unit, dice.below(9));
            let data = vec![1 + dice.number().to_le_bytes()[0] / 2; bytes.try_into().expect("small")];
            let results = [node.path(""), local.path().into()].map(|root| {
                let (path, other) = (root.join(&name), root.join(&other));
                let file = File::options().write(true).create(true).truncate(false).open(&path)?;
                match action {
                    0 => file.set_len(offset),
                    1 => Ok(fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, bytes)?),
                    2 => fs::rename(path, other),
                    3 => fs::hard_link(path, other),
                    4 => fs::remove_file(path),
                    _ => file.write_all_at(&data, offset),
                }?;
                file.sync_all()
            });
            let [found, expected] = results.map(|result| result.map_err(|error| error.kind()));
            assert_eq!(found, expected, "step {step}");
            for (node, name) in nodes.iter().flat_map(|node| [(node, &name), (node, &other)]) {
                assert!(
                    fs::read(node.path(name)).ok() == fs::read(local.path().join(name)).ok(),
                    "step {step}, action {action}"
                );
            }
        }
        Ok(())
    }
}
