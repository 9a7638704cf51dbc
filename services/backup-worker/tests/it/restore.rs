//! Backups contain the disks, and can be restored with and without ACP.

use std::{fs, os::unix::fs::FileExt as _, process::Command, time::Duration};

use acp_base::{ByteSize, Code};
use acp_io_sparse_transfer::read_change;
use acp_wire_api::{Empty, backup::worker as api};
use acp_wire_model::volume::Extent;

use crate::rig::{CHUNK, DISK, LIMIT, Rig};

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn an_increment_reads_only_changes_and_restic_restores_it() {
    let mut rig = Rig::new().await;
    let data = [rig.write(512, 2 * CHUNK), rig.write(5 * CHUNK, 100), rig.write(DISK - 512, 512)];
    let first = rig.back_up(None, &data).await.expect("a full backup");
    // Chunks 0 to 2, 5, and the short one at the end.
    assert_eq!(first.statistics.read_bytes, ByteSize(4 * CHUNK + 512));
    rig.compare_with_restic(&first);

    let change = rig.write(CHUNK, 4096);
    let zeros = Extent { offset: 5 * CHUNK, bytes: CHUNK, is_zero: true };
    fs::File::options()
        .write(true)
        .open(rig.disk())
        .expect("the disk")
        .write_all_at(&[0; 100], 5 * CHUNK)
        .expect("zeros");
    let second = rig.back_up(Some(&first), &[change, zeros]).await.expect("an increment");
    assert_eq!(second.statistics.read_bytes, ByteSize(CHUNK));
    assert!(second.statistics.stored_bytes < ByteSize(3 * CHUNK), "{second:?}");
    rig.compare_with_restic(&second);
    rig.check_with_restic();
    assert_eq!(rig.list().await, [first.clone(), second.clone()]);
    let request = api::ReadFileRequest { backup: first.id.clone(), file: "system.json".parse().expect("a name") };
    let (_empty, mut files) = rig.client().call_fds::<api::ReadFile>(request, Vec::new()).await.expect("read");
    let file = fs::File::from(files.pop().expect("a file"));
    assert_eq!(std::io::read_to_string(file).expect("read"), "{}");

    rig.client().call::<api::Forget>(api::ForgetRequest { backups: vec![first.id] }).await.expect("deleted");
    let pruned = rig.client().call::<api::Prune>(Empty {}).await.expect("pruned");
    assert_eq!(pruned.freed_bytes, ByteSize(0), "unused data is only marked at first");
    assert_eq!(rig.list().await.len(), 1);
    rig.compare_with_restic(&second);
}

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn a_backup_of_a_newer_format_is_listed_but_not_read() {
    let mut rig = Rig::new().await;
    let data = [rig.write(0, 512)];
    assert_eq!(rig.back_up(None, &data).await.expect("a backup").format, Some(3));
    let (is_done, text) = rig.restic(&["tag", "--remove", "format=3", "--add", "format=4"]);
    assert!(is_done, "{text}");
    let newer = rig.list().await.remove(0);
    assert_eq!(newer.format, Some(4));
    let (client, backup, name) = (rig.client(), || newer.id.clone(), |text: &str| text.parse().expect("a name"));
    let disk = api::ReadRequest { backup: backup(), disk: name("root"), base: None, salvage: false };
    let file = api::ReadFileRequest { backup: backup(), file: name("system.json") };
    for refusal in [
        client.upgrade::<api::Read>(disk).await.map(drop),
        client.call_fds::<api::ReadFile>(file, Vec::new()).await.map(drop),
        client.call::<api::ReadSample>(api::ReadSampleRequest { backup: backup() }).await.map(drop),
    ] {
        let refusal = refusal.expect_err("it is refused");
        assert!(refusal.message.contains("has format 4, and this version of ACP reads formats 1 to 3"), "{refusal}");
    }
}

/// Applies differences to a disk, as a restore does.
pub(crate) async fn apply(rig: &Rig, request: api::ReadRequest, disk: &mut Vec<u8>) -> u64 {
    let (reply, mut stream) = rig.client().upgrade::<api::Read>(request).await.expect("found");
    assert_eq!(reply.size_bytes, ByteSize(DISK));
    disk.resize(usize::try_from(DISK).expect("small"), 0);
    let (mut data, mut received) = (Vec::new(), 0);
    loop {
        let change = read_change(&mut stream, &mut data, Duration::from_secs(60)).await.expect("a change");
        if change.is_end() {
            return received;
        }
        let start = usize::try_from(change.offset).expect("small");
        let middle = start + usize::try_from(change.zeros).expect("small");
        disk[start..middle].fill(0);
        disk[middle..middle + data.len()].copy_from_slice(&data);
        received += data.len() as u64;
    }
}

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn a_restore_receives_only_what_differs() {
    let mut rig = Rig::new().await;
    let data = [rig.write(0, CHUNK), rig.write(3 * CHUNK, CHUNK), rig.write(7 * CHUNK, CHUNK)];
    let first = rig.back_up(None, &data).await.expect("a full backup");
    let before = fs::read(rig.disk()).expect("the disk");
    let changes = [rig.write(3 * CHUNK, 512), rig.write(8 * CHUNK, 512)];
    let second = rig.back_up(Some(&first), &changes).await.expect("an increment");
    let after = fs::read(rig.disk()).expect("the disk");
    let request = |backup: &api::StoredBackup, base: Option<&api::StoredBackup>| api::ReadRequest {
        salvage: false,
        backup: backup.id.clone(),
        disk: "root".parse().expect("a name"),
        base: base.map(|base| base.id.clone()),
    };
    let mut disk = Vec::new();
    assert_eq!(apply(&rig, request(&second, None), &mut disk).await, 4 * CHUNK);
    assert!(disk == after, "the complete disk differs");
    assert_eq!(apply(&rig, request(&first, Some(&second)), &mut disk).await, CHUNK);
    assert!(disk == before, "the reverted disk differs");
    assert_eq!(apply(&rig, request(&first, Some(&first)), &mut disk).await, 0);
}

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn a_repository_opens_with_its_key_only_and_is_never_created_by_mistake() {
    let rig = Rig::closed();
    assert_eq!(rig.client().call::<api::Prune>(Empty {}).await.expect_err("closed").code, Code::Unavailable);
    let missing = rig.open_as("the key of a test", false).await.expect_err("there is none");
    let (_, remedy) = missing.message.split_once("To begin a new repository there: ").expect("a remedy");
    fs::create_dir(&rig.repository).expect("created");
    assert!(Command::new("sh").args(["-c", remedy]).status().expect("a shell").success(), "{remedy}");
    assert!(rig.open_as("the key of a test", false).await.expect("created").is_new);
    assert!(!rig.open_as("the key of a test", false).await.expect("opened").is_new);
    let wrong = rig.open_as("another key", true).await.expect_err("not its key");
    assert!(wrong.message.starts_with("the key does not open the repository"), "{wrong}");
}

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn a_repository_whose_creation_was_interrupted_can_be_used() {
    let mut rig = Rig::closed();
    rig.arm("backup-worker.write.config", "kill");
    rig.open().await.expect_err("the worker was killed");
    rig.recover().await;
    let data = [rig.write(0, 512)];
    let backup = rig.back_up(None, &data).await.expect("a backup");
    rig.compare_with_restic(&backup);
}

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn disks_with_the_same_content_are_backed_up() {
    let mut rig = Rig::new().await;
    let (changes, disk) = ([rig.write(0, 512)], rig.disk());
    let options = ["--format", "raw", disk.to_str().expect("a path")];
    let disks = ["data", "root"].map(|name| (name, rig.serve(&options)));
    let backup = rig.back_up_disks(disks.into(), None, &changes).await.expect("backed up");
    rig.compare_with_restic(&backup);
}

mod slow {
    use super::*;

    #[tokio::test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    async fn a_damaged_chunk_is_stored_again_and_repairs_earlier_backups() {
        let mut rig = Rig::new().await;
        let data = [rig.write(0, 3 * CHUNK)];
        let first = rig.back_up(None, &data).await.expect("a full backup");
        let folders = fs::read_dir(rig.repository.join("data")).expect("listed");
        let packs = folders.flat_map(|folder| fs::read_dir(folder.expect("a folder").path()).expect("listed"));
        let packs = packs.map(|pack| pack.expect("a file").path());
        let pack = packs.max_by_key(|pack| fs::metadata(pack).expect("its size").len()).expect("a file");
        let pack = fs::File::options().write(true).open(pack).expect("opened");
        pack.write_all_at(b"a lost sector", CHUNK + 512).expect("written");
        let check = async |rig: &Rig| {
            let request = api::CheckRequest { part: 0, parts: 1 };
            rig.client().deadline(LIMIT).call::<api::Check>(request).await.expect("checked")
        };
        let found = check(&rig).await;
        assert_eq!((found.damaged.as_slice(), found.errors.len()), (std::slice::from_ref(&first.id), 1), "{found:?}");
        let second = rig.back_up(Some(&first), &[]).await.expect("an increment");
        assert_eq!(second.statistics.read_bytes, ByteSize(CHUNK), "only the damaged chunk is read");
        assert_eq!(check(&rig).await, api::CheckReply::default());
        rig.check_with_restic();
        rig.compare_with_restic(&first);
        rig.compare_with_restic(&second);
    }

    #[tokio::test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    async fn damage_is_found_and_the_next_backup_repairs_what_is_missing() {
        let mut rig = Rig::new().await;
        let data = [rig.write(0, 3 * CHUNK)];
        let first = rig.back_up(None, &data).await.expect("a full backup");
        let check = async |rig: &Rig| {
            let request = api::CheckRequest { part: 0, parts: 1 };
            rig.client().deadline(LIMIT).call::<api::Check>(request).await.expect("checked")
        };
        assert_eq!(check(&rig).await, api::CheckReply::default());
        for folder in fs::read_dir(rig.repository.join("data")).expect("listed") {
            for pack in fs::read_dir(folder.expect("a folder").path()).expect("listed") {
                fs::remove_file(pack.expect("a file").path()).expect("deleted by somebody");
            }
        }
        let found = check(&rig).await;
        assert_eq!(found.damaged, std::slice::from_ref(&first.id));
        assert!(!found.errors.is_empty());
        let failure = rig.back_up(Some(&first), &[]).await.expect_err("its directories are lost");
        assert_eq!(failure.code, Code::DataLoss, "{failure}");
        let request = api::ReadRequest {
            salvage: false,
            backup: first.id.clone(),
            disk: "root".parse().expect("a name"),
            base: None,
        };
        assert!(rig.client().upgrade::<api::Read>(request).await.is_err(), "the disk is not empty, but lost");
        // So the service asks for a full backup.
        let second = rig.back_up(None, &data).await.expect("stored again");
        rig.compare_with_restic(&second);
        assert_eq!(
            check(&rig).await,
            api::CheckReply { damaged: vec![first.id], errors: Vec::new() },
            "its directories are lost"
        );
    }
}
