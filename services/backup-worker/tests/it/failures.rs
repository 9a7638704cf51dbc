//! An incomplete backup never counts, whatever fails and whenever the worker dies.

use std::{
    fs::{self, File},
    io::Write as _,
    process::Command,
};

use acp_base::Code;
use acp_wire_api::{Empty, backup::worker as api};
use acp_wire_model::volume::Extent;

use crate::rig::{CHUNK, Rig, mount_in_memory};

/// Status of a process that may succeed when it is started again.
const TEMPORARY: Option<i32> = Some(75);

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn a_caller_that_disconnects_ends_the_backup() {
    let mut rig = Rig::new().await;
    let data = [rig.write(0, CHUNK)];
    rig.stop_at("backup-worker.write.pack", &data).await;
    rig.resume();
    assert_eq!(rig.exit().code(), TEMPORARY);
    rig.start();
    rig.open().await.expect("opened again");
    assert!(rig.list().await.is_empty());
}

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn a_server_that_does_not_respond_ends_the_backup() {
    let mut rig = Rig::new().await;
    let config = rig.directory.path().join("etc");
    fs::create_dir(&config).expect("created");
    fs::write(config.join("backup-worker.toml"), "repository_silence_s = 1\n").expect("written");
    rig.stop();
    rig.start();
    rig.open().await.expect("opened");
    // Nobody writes to this pipe, so reading it as a lock does not end.
    let lock = rig.repository.join("locks").join("ab".repeat(32));
    assert!(Command::new("mkfifo").arg(&lock).status().expect("mkfifo").success());
    let data = [rig.write(0, CHUNK)];
    let failure = rig.back_up(None, &data).await.expect_err("it would not end");
    assert!(failure.message.ends_with("has not responded for 1 min"), "{failure}");
}

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn a_read_error_during_the_check_of_a_new_backup_is_not_called_lost_data() {
    let mut rig = Rig::new().await;
    let (data, packs) = ([rig.write(0, CHUNK)], rig.repository.join("data"));
    // A link to itself cannot be read, although it exists.
    let break_packs = async || {
        let folders = fs::read_dir(&packs).expect("listed").flatten();
        for pack in folders.flat_map(|folder| fs::read_dir(folder.path()).expect("listed").flatten()) {
            fs::remove_file(pack.path())
                .and_then(|()| std::os::unix::fs::symlink(pack.path(), pack.path()))
                .expect("replaced");
        }
    };
    let failure =
        rig.back_up_while("backup-worker.backup.stored", &data, break_packs).await.expect_err("it is unchecked");
    assert!(failure.code != Code::DataLoss && failure.message.contains("levels of symbolic links"), "{failure}");
}

mod slow {
    use super::*;

    #[tokio::test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    async fn a_worker_that_is_killed_at_any_step_leaves_no_partial_backup() {
        let mut rig = Rig::new().await;
        let data = [rig.write(0, 4 * CHUNK)];
        let mut parent = rig.back_up(None, &data).await.expect("a full backup");
        let mut complete = 1;
        for (failpoint, is_complete) in [
            ("backup-worker.write.pack", false),
            ("backup-worker.write.index", false),
            ("backup-worker.write.snapshot", false),
            ("backup-worker.backup.stored", false),
            ("backup-worker.backup.verified", false),
            ("backup-worker.backup.published", true),
        ] {
            let changes = [rig.write(CHUNK, CHUNK)];
            rig.arm(failpoint, "kill");
            rig.back_up(Some(&parent), &changes).await.expect_err(failpoint);
            assert!(rig.has_fired(failpoint), "{failpoint}");
            rig.recover().await;
            complete += usize::from(is_complete);
            assert_eq!(rig.list().await.len(), complete, "{failpoint}");
            rig.check_with_restic();
            parent = rig.back_up(Some(&parent), &changes).await.expect("the next backup succeeds");
            complete += 1;
            assert_eq!(rig.list().await.len(), complete, "{failpoint}");
            rig.compare_with_restic(&parent);
            let (_, snapshots) = rig.restic(&["snapshots", "--json", "--tag", "new"]);
            assert!(snapshots.trim_end().ends_with("[]") || snapshots.trim() == "null", "{failpoint}: {snapshots}");
        }
    }

    #[tokio::test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    async fn a_full_repository_keeps_earlier_backups_and_has_space_as_soon_as_one_is_deleted() {
        let mut rig = Rig::closed();
        mount_in_memory(&rig.repository, "size=24m").expect("root may mount a file system");
        rig.stop();
        rig.start();
        rig.open().await.expect("created");
        let data = [rig.write(0, CHUNK)];
        let first = rig.back_up(None, &data).await.expect("there is enough space");
        let changes = [rig.write(CHUNK, 8 * CHUNK)];
        let failure = rig.back_up(Some(&first), &changes).await.expect_err("no space");
        assert_eq!(failure.code, Code::ResourceExhausted, "{failure}");
        assert_eq!(rig.exit().code(), TEMPORARY);
        rig.start();
        rig.open().await.expect("opened again");
        assert_eq!(rig.list().await, std::slice::from_ref(&first));

        // Other files take the rest of the space. The backup can be deleted nevertheless.
        let other = rig.repository.join("other");
        let mut file = File::create(&other).expect("a file");
        while file.write_all(&[1; 4096]).is_ok() {}
        let request = api::ForgetRequest { backups: vec![first.id] };
        rig.client().call::<api::Forget>(request).await.expect("deleted");
        assert!(rig.list().await.is_empty());
        file.set_len(file.metadata().expect("its size").len() - CHUNK / 4).expect("shorter");
        let before = rig.open().await.expect("open").free_bytes.expect("a directory");
        rig.client().call::<api::Prune>(Empty {}).await.expect("pruned");
        let freed = rig.open().await.expect("open").free_bytes.expect("a directory").bytes() - before.bytes();
        assert!(freed >= CHUNK, "{freed}");
        drop(file);
        fs::remove_file(other).expect("deleted");
        let all = [Extent { offset: 0, bytes: 4 * CHUNK, is_zero: false }];
        let backup = rig.back_up(None, &all).await.expect("it fits now");
        assert_eq!(rig.list().await, [backup]);
        rig.check_with_restic();
    }

    #[tokio::test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    async fn an_unreadable_disk_ends_the_worker_and_the_backup_does_not_count() {
        let mut rig = Rig::new().await;
        let data = [rig.write(0, 6 * CHUNK)];
        let faults = rig.directory.path().join("faults");
        let sector = 3 * CHUNK / 512;
        fs::write(&faults, format!("[inject-error]\nevent = \"none\"\nerrno = \"5\"\nsector = \"{sector}\"\n"))
            .expect("written");
        let disk = rig.disk();
        let options = format!(
            "driver=raw,file.driver=blkdebug,file.config={},file.image.driver=file,file.image.filename={}",
            faults.display(),
            disk.display()
        );
        let socket = rig.serve(&["--image-opts", &options]);
        let failure = rig.back_up_from(socket, None, &data).await.expect_err("a chunk cannot be read");
        assert!(
            failure.message.starts_with("disk root cannot be read: error at byte 12582912 of the disk"),
            "{failure}"
        );
        assert_eq!(rig.exit().code(), TEMPORARY);
        rig.start();
        rig.open().await.expect("opened again");
        assert!(rig.list().await.is_empty());
        let backup = rig.back_up(None, &data).await.expect("the disk is good again");
        rig.compare_with_restic(&backup);
        rig.check_with_restic();
    }
}
