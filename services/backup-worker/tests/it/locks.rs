//! Restic and the worker do not delete each other's data.

use std::{io::Write as _, process::Stdio};

use acp_base::Code;
use acp_dev_wait::wait_for;
use acp_wire_api::{Empty, backup::worker as api};

use crate::rig::{CHUNK, LIMIT, Rig};

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn restic_does_not_prune_during_a_backup_and_names_the_node() {
    let mut rig = Rig::new().await;
    let data = [rig.write(0, CHUNK)];
    rig.stop_at("backup-worker.backup.stored", &data).await;
    let (is_pruned, text) = rig.restic(&["prune"]);
    assert!(!is_pruned && text.contains("on n1 (ACP) by backup-worker@nas"), "{text}");
    // Its caller has disconnected, so the worker removes its lock and ends.
    rig.resume();
    rig.exit();
    let (is_pruned, text) = rig.restic(&["prune"]);
    assert!(is_pruned, "{text}");
}

#[tokio::test]
#[ignore = "needs root, QEMU and restic; run `cargo xtask test`"]
async fn the_worker_does_not_prune_while_restic_works() {
    let rig = Rig::new().await;
    let mut restic = rig.restic_command(&["backup", "--stdin"]);
    // Restic locks the repository until its input has ended.
    let mut restic = restic.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("restic");
    let locks = rig.repository.join("locks");
    // Restic writes its lock under a temporary name first.
    let is_lock = |entry: &std::fs::DirEntry| !entry.file_name().to_string_lossy().contains("tmp");
    let is_locked = || match std::fs::read_dir(&locks).map(|entries| entries.flatten().filter(is_lock).count()) {
        Ok(1..) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait_for("restic to lock the repository", LIMIT, is_locked).expect("locked");
    let failure = rig.client().call::<api::Prune>(Empty {}).await.expect_err("restic has a lock");
    assert_eq!(failure.code, Code::Conflict, "{failure}");
    restic.stdin.take().expect("piped").write_all(b"data").expect("written");
    assert!(restic.wait().expect("its own child").success());
    rig.client().call::<api::Prune>(Empty {}).await.expect("nobody else has a lock");
    assert!(rig.list().await.is_empty(), "backups of others are not listed");
}
