//! Updates and rollbacks of one container.

use acp_dev_fakes::site::Site;
use acp_wire_api::orchestrator::UpdateSystem;
use acp_wire_model::Kind;
use serde_json::json;

use super::{BOX, with_container};
use crate::scenario::{AfterFailure::UndoneBefore, Given, Scenario};

scenarios!(update, update_without_a_new_image, update_to_a_broken_image, update_that_cannot_be_undone, rollback);

/// The step that makes an update final.
pub(super) const OPEN: &str = "open to clients";

fn update() -> Scenario {
    Given::new(with_container())
        .then(|site| site.push_image(BOX, 2))
        .run::<UpdateSystem>(json!({ "name": "db" }))
        .changes(&[
            "image box-1_2: exists",
            "snapshot db/before-update: [by box-1, rows]",
            "system db disks: db-own, box-1_2",
            "system db rollbacks: before-update",
            "volume n1/db-own: [by box-1, by box-1_2, rows]",
        ])
        .after_failure(UndoneBefore(OPEN))
        .may_leave(&["image box-1_2: exists"])
}

fn update_without_a_new_image() -> Scenario {
    Given::new(with_container()).run::<UpdateSystem>(json!({ "name": "db" })).may_leave(&["image box-1_2: exists"])
}

/// The container has a network, so the undo keeps the writes of its trial.
fn update_to_a_broken_image() -> Scenario {
    Given::new(with_container())
        .then(|site| {
            site.declare(Kind::Network, "lan", json!({ "address": "10.0.0.1/24" }));
            site.change(Kind::System, "db", json!({ "nics": { "lan": {} } }));
            add_broken_image(site);
        })
        .run::<UpdateSystem>(json!({ "name": "db", "image": "broken" }))
        .fails_with("the update was undone")
        .changes(&["snapshot db/failed-update: [by box-1, by broken, rows]"])
        .may_leave(&["snapshot db/failed-update: [by box-1, rows]"])
}

/// No snapshot has the files of the share, so the old program must not get them after the new one has run.
fn update_that_cannot_be_undone() -> Scenario {
    Given::new(with_container())
        .then(|site| {
            site.declare(Kind::Share, "docs", json!({}));
            site.change(Kind::System, "db", json!({ "shares": { "docs": { "mount": "/docs" } } }));
            add_broken_image(site);
        })
        .run::<UpdateSystem>(json!({ "name": "db", "image": "broken" }))
        .fails_with("is stopped with its new images")
        .changes(&[
            "snapshot db/before-update: [by box-1, rows]",
            "system db: left off on n1",
            "system db disks: db-own, broken",
            "system db rollbacks: before-update",
            "volume n1/db-own: [by box-1, by broken, rows]",
        ])
        // The job cannot know that a start which has failed has not run the program.
        .may_leave(&["volume n1/db-own: [by box-1, rows]"])
}

fn rollback() -> Scenario {
    Given::new(with_container())
        .then(|site| site.push_image(BOX, 2))
        .after::<UpdateSystem>(json!({ "name": "db" }))
        .then(|site| site.write_disks("db", "new rows"))
        .run::<UpdateSystem>(json!({ "name": "db", "rollback": true }))
        .changes(&[
            "snapshot db/before-rollback: [by box-1, by box-1_2, new rows, rows]",
            "system db disks: db-own, box-1",
            "system db rollbacks: gone",
            "volume n1/db-own: [by box-1, rows]",
        ])
        .after_failure(UndoneBefore(OPEN))
}

/// Also restarts `db`, which has pending changes.
fn add_broken_image(site: &mut Site) {
    site.push_image("docker://registry.test/broken:1", Site::BROKEN);
    site.add_container_image("broken", "docker://registry.test/broken:1");
    site.restart("db");
}
