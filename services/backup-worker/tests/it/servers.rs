//! Repositories on REST and SFTP servers. Rclone is the server; it stores the files in the directory of the rig.

use std::{
    fs::{self, File},
    path::Path,
    process::{Child, Command},
};

use acp_base::Code;
use acp_dev_wait::wait_for;
use acp_wire_api::{Empty, backup::worker as api};

use crate::{
    restore::apply,
    rig::{CHUNK, LIMIT, Rig},
};

const PASSWORD: &str = "the password";

/// A running server.
struct Server {
    child: Child,
    port: u16,
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.child.kill());
        self.child.wait().expect("its own child");
    }
}

impl Server {
    /// Starts a server for `restic` or `sftp`. With port 0, it chooses one.
    fn start(root: &Path, protocol: &str, port: u16, options: &[&str]) -> Self {
        let log = root.join("server.log");
        let mut command = Command::new("rclone");
        command.args(["serve", protocol, "--config=/dev/null", "--user=acp", "--pass", PASSWORD]).args(options);
        command.arg(format!("--addr=127.0.0.1:{port}")).arg(root).current_dir(root);
        let child = command.stderr(File::create(&log).expect("a log")).spawn();
        let mut server = Self { child: child.expect("rclone; to install it: apt install rclone"), port };
        let port = wait_for("the server to listen", LIMIT, || {
            let log = fs::read_to_string(&log).unwrap_or_default();
            let digits = log.split_once("127.0.0.1:").and_then(|(_, rest)| rest.split_once(['/', '\n']));
            digits.and_then(|(digits, _)| digits.parse().ok()).ok_or(log)
        });
        server.port = port.expect("it listens");
        server
    }

    /// Starts an SFTP server with the host key in this file, which is created if necessary.
    fn sftp(rig: &Rig, port: u16, key: &str) -> Self {
        let file = rig.directory.path().join(key);
        if !file.exists() {
            let made = Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(file).status();
            assert!(made.expect("ssh-keygen").success());
        }
        Self::start(rig.directory.path(), "sftp", port, &["--key", key, "--dir-cache-time=0"])
    }
}

async fn assert_restores(rig: &Rig, backup: &api::StoredBackup) {
    let request = api::ReadRequest {
        salvage: false,
        backup: backup.id.clone(),
        disk: "root".parse().expect("a name"),
        base: None,
    };
    let mut disk = Vec::new();
    apply(rig, request, &mut disk).await;
    assert!(disk == fs::read(rig.disk()).expect("the disk"), "the restored disk differs");
}

mod slow {
    use super::*;

    #[tokio::test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    async fn interrupted_uploads_to_an_sftp_server_do_no_harm_and_another_host_key_is_rejected() {
        let mut rig = Rig::closed();
        let server = Server::sftp(&rig, 0, "first-key");
        let (port, location) = (server.port, format!("sftp:acp@127.0.0.1:{}/repository", server.port));
        rig.server = Some((location.clone(), "wrong".to_owned()));
        let failure = rig.open().await.expect_err("the password is wrong");
        assert!(failure.message.contains("--login"), "{failure}");
        rig.server = Some((location, PASSWORD.to_owned()));
        assert!(rig.open().await.expect("created").is_new);
        let data = [rig.write(0, CHUNK)];
        let first = rig.back_up(None, &data).await.expect("a full backup");

        let halves = ["snapshots", "index", "data/ab"].map(|folder| rig.repository.join(folder).join("ab".repeat(32)));
        for half in &halves {
            fs::create_dir_all(half.parent().expect("a folder")).expect("created");
            fs::write(half, "the first half").expect("written");
        }
        let change = [rig.write(3 * CHUNK, 512)];
        let second = rig.back_up(Some(&first), &change).await.expect("an increment");
        rig.client().call::<api::Forget>(api::ForgetRequest { backups: vec![first.id] }).await.expect("deleted");
        let checked = rig.client().call::<api::Check>(api::CheckRequest { part: 0, parts: 1 }).await.expect("checked");
        assert!(checked.damaged.is_empty() && checked.errors.len() == 2, "{checked:?}");
        rig.client().call::<api::Prune>(Empty {}).await.expect("pruned");
        assert_eq!(rig.list().await, std::slice::from_ref(&second));
        assert_restores(&rig, &second).await;
        halves[..2].iter().for_each(|half| fs::remove_file(half).expect("deleted"));
        rig.compare_with_restic(&second);

        drop(server);
        let _impostor = Server::sftp(&rig, port, "second-key");
        let failure = rig.open().await.expect_err("the host key has changed");
        let (_reason, file) =
            failure.message.split_once("run on this node: rm ").unwrap_or_else(|| panic!("{failure}"));
        fs::remove_file(file).expect("the remedy works");
        assert!(!rig.open().await.expect("the new key is trusted").is_new);
    }

    #[tokio::test]
    #[ignore = "slow; run `cargo xtask test --all`"]
    async fn a_rest_server_can_restart_during_a_backup_and_be_append_only() {
        let mut rig = Rig::closed();
        let root = rig.directory.path().to_owned();
        let server = Server::start(&root, "restic", 0, &["--append-only"]);
        let (port, location) = (server.port, format!("rest:http://127.0.0.1:{}/repository", server.port));
        rig.server = Some((location.clone(), "acp:wrong".to_owned()));
        let failure = rig.open().await.expect_err("the password is wrong");
        assert!(failure.code == Code::FailedPrecondition && failure.message.contains("--login"), "{failure}");
        rig.server = Some((location, format!("acp:{PASSWORD}\n")));
        assert_eq!(rig.open().await.expect("created").free_bytes, None);

        let data = [rig.write(0, 2 * CHUNK)];
        let mut server = Some(server);
        let restart = async || {
            drop(server.take());
            server = Some(Server::start(&root, "restic", port, &["--append-only"]));
        };
        let backup = rig.back_up_while("backup-worker.write.pack", &data, restart).await.expect("the backup continues");
        assert_restores(&rig, &backup).await;
        rig.check_with_restic();
        let request = api::ForgetRequest { backups: vec![backup.id.clone()] };
        let failure = rig.client().call::<api::Forget>(request).await.expect_err("the server refuses");
        assert!(failure.message.contains("--append-only"), "{failure}");

        // A repository that has lost its configuration is not created again.
        fs::rename(rig.repository.join("config"), rig.repository.join("lost")).expect("renamed");
        let failure = rig.open_as("the key of another test", true).await.expect_err("it has keys");
        assert!(failure.message.contains("has lost its file config"), "{failure}");
        assert!(!rig.repository.join("config").exists());
    }
}
