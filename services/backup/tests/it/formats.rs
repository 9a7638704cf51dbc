//! Backups of earlier and of later formats.

use acp_base::{Failure, Uid};
use acp_dev_fakes::LIMIT;
use acp_dev_wait::{seen, wait_for_async};
use acp_io_daemon::wall_now;
use acp_wire_api::backup::{
    BackupsRequest, FetchBackup, FetchBackupRequest, FilesRequest, ListBackups, ListFiles, RestoreBackup,
    RestoreBackupRequest, worker::StoredBackup,
};
use acp_wire_model::Kind;
use serde_json::{Value, json};

use crate::{World, name};

const DAY_MS: u64 = 24 * 3_600_000;

impl World {
    /// Starts a world with one backup of `web`, which has this format and these further fields in its spec.
    async fn with_backup(format: u64, fields: Value) -> Self {
        let world = Self::start().await;
        world.back_up().await.expect("a backup");
        world.fakes.change(|all| all[0].format = Some(format));
        world.fakes.change_file("system.json", |system| acp_wire_model::merge(&mut system["spec"], &fields));
        world
    }

    /// Restores `web` as `copy`, and returns the spec with which that is declared. No hypervisor creates its disks.
    async fn restore_copy(&self) -> Result<Value, Failure> {
        self.client().call::<RestoreBackup>(RestoreBackupRequest { r#as: Some(name("copy")), ..newest() }).await?;
        let declared = async || self.cluster.find(Kind::System, "copy").ok_or("it does not exist");
        Ok(wait_for_async("the copy", LIMIT, declared).await.expect("declared").spec)
    }

    /// Replaces the only backup with copies of it, which are some days old.
    fn multiply(&self, copies: &[(&str, u64, u64)], change: impl Fn(&mut StoredBackup)) {
        self.fakes.change(|all| {
            let first = all.remove(0);
            for (id, format, days) in copies {
                let mut copy = StoredBackup { id: (*id).to_owned(), format: Some(*format), ..first.clone() };
                (copy.state.taken_ms, copy.state.sequence) = (wall_now().0 - days * DAY_MS, 0);
                copy.state.restore_point = Uid::from_u128((*days).into());
                change(&mut copy);
                all.push(copy);
            }
        });
    }

    /// Waits until these backups are left, beside new ones.
    async fn wait_for_old_backups(&self, wanted: &[&str]) {
        let old = async || {
            let all = self.fakes.stored().into_iter().filter(|backup| backup.state.sequence == 0);
            seen(all.map(|backup| backup.id).collect::<Vec<_>>(), |ids| ids == wanted)
        };
        wait_for_async("old backups to be deleted", LIMIT, old).await.expect("deleted");
    }
}

fn newest() -> RestoreBackupRequest {
    RestoreBackupRequest::new(name("nas"), name("web"))
}

#[tokio::test]
async fn a_backup_of_format_1_restores_with_its_spec_and_its_network() {
    let fields = json!({"firmware": "uefi", "tpm": true, "apart": "shop", "nics": {"lan": {"network": "lan"}}});
    let world = World::with_backup(1, fields).await;
    let object =
        |kind, name, spec| json!({"kind": kind, "name": name, "uid": Uid::from_u128(1), "version": 1, "spec": spec});
    let references = json!([
        object("pool", "san", json!({"driver": "lvm", "source": "vg"})),
        object("network", "lan", json!({"address": "10.7.0.1/24"})),
    ]);
    world.fakes.change_file("objects.json", |objects| *objects = references.clone());
    world
        .end(world.client().call::<RestoreBackup>(newest()).await.expect("accepted").job.expect("a job"))
        .await
        .expect("in place");
    let spec = world.restore_copy().await.expect("restored");
    assert_eq!(
        [&spec["vm"], &spec["placement"]],
        [&json!({"firmware": "uefi", "tpm": true}), &json!({"anti_affinity": "shop"})]
    );
    assert_eq!(world.cluster.object(Kind::Network, "lan").spec["reachable"], true);
}

#[tokio::test]
async fn an_unknown_field_in_a_backup_is_never_silent() {
    for format in [1, 3] {
        let world = World::with_backup(format, json!({"colour": "red"})).await;
        let refusal = world.restore_copy().await.expect_err("the field would be lost");
        assert!(refusal.message.contains("no field \"colour\""), "{refusal}");
        let notes = world
            .client()
            .plan::<RestoreBackup>(newest())
            .await
            .map_or_else(|failure| vec![failure.message], |plan| plan.warnings);
        assert!(notes.iter().any(|note| note.contains("no field \"colour\"")), "{notes:?}");
    }
}

#[tokio::test]
async fn a_newer_backup_is_listed_with_a_warning_and_never_read() {
    let world = World::with_backup(4, json!({})).await;
    let (client, id) = (world.client(), world.fakes.stored()[0].id.clone());
    let sentence = format!(
        "backup {id:.8} of web has format 4, and this version of ACP reads formats 1 to 3: install a newer version"
    );
    let request = BackupsRequest { repository: name("nas"), system: name("web"), from: None, kind: None };
    assert_eq!(client.call::<ListBackups>(request).await.expect("listed").backups[0].warning, sentence);
    let files: FilesRequest =
        serde_json::from_value(json!({"repository": "nas", "system": "web", "path": "/"})).expect("a request");
    let refusals = [
        client.call::<RestoreBackup>(newest()).await.map(drop),
        world.restore_copy().await.map(drop),
        client
            .call::<FetchBackup>(FetchBackupRequest { repository: name("nas"), system: name("web"), backup: id })
            .await
            .map(drop),
        client.call::<ListFiles>(files).await.map(drop),
    ];
    for refusal in refusals {
        assert_eq!(refusal.expect_err("it is refused").message, sentence);
    }
    world.back_up().await.expect("another backup");
    assert_eq!(world.fakes.take_parents(), [None, None], "it is no base");
}

#[tokio::test]
async fn the_retention_continues_with_backups_of_format_1_and_spares_newer_ones() {
    let world = World::with_backup(3, json!({})).await;
    let spec = json!({"systems": "nothing", "backup": "nas", "keep": "2", "project": "default", "test_every_s": 0});
    let schedule = world.cluster.declare(Kind::Schedule, "nightly", spec).uid;
    world.multiply(&[("newer", 4, 50), ("old", 1, 40), ("kept", 1, 30)], |backup| {
        let tag = if backup.format == Some(1) { schedule.to_string() } else { "nightly".to_owned() };
        backup.state.schedule = Some(name(&tag));
    });
    world.cluster.change(Kind::Schedule, "nightly", |spec| spec["systems"] = json!("web"));
    world.wait_for_old_backups(&["newer", "kept"]).await;
}

#[tokio::test]
async fn a_newer_backup_never_expires_and_replaces_no_readable_one() {
    let world = World::with_backup(3, json!({})).await;
    let copies = [("newer", 4, 50), ("old", 3, 40), ("last", 3, 30), ("newest", 4, 20)];
    world.multiply(&copies, |backup| backup.state.until_ms = Some(1));
    // A changed repository is read again at once.
    world.cluster.change(Kind::Repository, "nas", |spec| spec["bandwidth_bytes"] = json!(1 << 30));
    world.wait_for_old_backups(&["newer", "last", "newest"]).await;
}
