//! Launches, copies and rebuilds of systems, and tests of their backups.

use acp_dev_fakes::site::Site;
use acp_wire_api::orchestrator::{CloneSystem, LaunchSystem, PublishSystem, RebuildSystem, TestBackup};
use acp_wire_model::repository::BackupKind;
use serde_json::json;

use super::{BOX, with_container, with_machine};
use crate::scenario::{
    AfterFailure::{Partial, UndoneBefore},
    Given, Scenario,
};

scenarios!(launch, launch_that_deletes_on_failure, clone, clone_of_a_snapshot, publish, rebuild, backup_test);

/// A system that was created stays after a failure.
fn launch() -> Scenario {
    let disks = json!({ "root": { "image": BOX }, "own": { "mount": "/", "size_bytes": 64 << 20 } });
    Given::new(Site::new())
        .then(|site| site.push_image(BOX, 1))
        .run::<LaunchSystem>(json!({ "name": "new", "spec": { "disks": disks, "nics": {} }, "protect": true }))
        .changes(&[
            "image box-1: exists",
            "system new: running on n1",
            "system new disks: new-own, box-1",
            "system new flags: protected",
            "volume n1/new-own: [by box-1]",
        ])
        .after_failure(Partial)
        .may_leave(&["system new: stopped on n1", "system new: left off on n1", "volume n1/new-own: []"])
}

/// A system whose guest has run stays.
fn launch_that_deletes_on_failure() -> Scenario {
    let spec = json!({ "disks": { "root": { "image": "debian" } } });
    Given::new(with_machine())
        .run::<LaunchSystem>(json!({ "name": "new", "spec": spec, "delete_on_failure": true }))
        .changes(&["system new: running on n1", "system new disks: new-root", "volume n1/new-root: [from debian]"])
        .after_failure(UndoneBefore("start"))
}

fn clone() -> Scenario {
    Given::new(with_machine()).run::<CloneSystem>(json!({ "name": "web", "to": "twin" })).changes(&[
        "system twin: stopped on n1",
        "system twin disks: twin-root",
        "volume n1/twin-root: [from debian, pages]",
    ])
}

fn clone_of_a_snapshot() -> Scenario {
    Given::new(with_machine())
        .then(|site| {
            site.snapshot("web", "first");
            site.write_disks("web", "new pages");
        })
        .run::<CloneSystem>(json!({ "name": "web", "to": "twin", "snapshot": "first" }))
        .changes(&[
            "system twin: stopped on n1",
            "system twin disks: twin-root",
            "volume n1/twin-root: [from debian, pages]",
        ])
}

fn publish() -> Scenario {
    Given::new(with_machine())
        .run::<PublishSystem>(json!({ "name": "web", "image": "twin" }))
        .changes(&["image twin: exists"])
}

fn rebuild() -> Scenario {
    Given::new(with_machine())
        .run::<RebuildSystem>(json!({ "name": "web" }))
        .changes(&["system web disks: web-root-2", "volume n1/web-root-2: [from debian]"])
}

fn backup_test() -> Scenario {
    Given::new(with_container())
        .then(|site| site.back_up("n1", BackupKind::System, "db"))
        .run::<TestBackup>(json!({ "repository": "nas", "system": "db" }))
}
