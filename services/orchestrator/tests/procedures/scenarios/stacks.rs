//! The procedures of the stack `shop`, whose container `web` depends on `db`.

use acp_dev_fakes::site::Site;
use acp_wire_api::orchestrator::{
    BackUpStack, DownStack, RestartStack, RestoreStack, RevertStack, SnapshotStack, StartStack, StopStack, UpStack,
    UpdateStack,
};
use serde_json::{Value, json};

use super::{BOX, updates::OPEN};
use crate::scenario::{
    AfterFailure::{Partial, Repeatable, UndoneBefore},
    Given, Scenario,
};

scenarios!(
    up,
    up_with_another_file,
    down,
    down_with_volumes,
    start,
    stop,
    restart,
    update,
    rollback,
    snapshot,
    revert,
    backup,
    restore,
);

const LEFT_OFF: &[&str] = &["system shop-db: left off on n1", "system shop-web: left off on n1"];

/// The containers are stopped, and have given up the volumes that their file names.
const HALF_REMOVED: &[&str] = &[
    "system shop-db: stopped on n1",
    "system shop-web: stopped on n1",
    "system shop-db disks: shop-db-own, box-1",
    "system shop-web disks: shop-web-own, box-1",
];

fn service(volume: &str) -> Value {
    json!({ "image": "registry.test/box:1", "volumes": [{ "type": "volume", "source": volume, "target": "/data" }] })
}

/// Sets the project that Docker Compose resolves.
fn set_project(site: &mut Site, services: &Value) {
    let document = json!({
        "name": "shop", "services": services, "networks": { "default": { "name": "shop_default" } },
        "volumes": { "rows": { "name": "shop_rows" }, "pages": { "name": "shop_pages" } },
    });
    let all_services = Vec::from_iter(services.as_object().into_iter().flat_map(|all| all.keys()));
    let answer = json!({ "Resolved": { "document": document, "all_services": all_services, "warnings": [] } });
    site.set_unit_output("compose@config", &answer);
}

fn with_project() -> Given {
    let mut site = Site::new();
    let mut web = service("pages");
    web["depends_on"] = json!({ "db": { "condition": "service_started", "required": true } });
    set_project(&mut site, &json!({ "db": service("rows"), "web": web }));
    site.push_image(BOX, 1);
    Given::new(site)
}

fn up_request() -> Value {
    json!({ "name": "shop", "source": { "directory": "/srv/shop" } })
}

pub(super) fn shop() -> Value {
    json!({ "name": "shop" })
}

pub(super) fn running() -> Given {
    with_project().after::<UpStack>(up_request()).then(|site| {
        site.write_disks("shop-db", "rows");
        site.write_disks("shop-web", "pages");
    })
}

fn write_more(site: &mut Site) {
    site.write_disks("shop-db", "new rows");
    site.write_disks("shop-web", "new pages");
}

fn up() -> Scenario {
    with_project()
        .run::<UpStack>(up_request())
        .changes(&[
            "image box-1: exists",
            "network shop: exists",
            "stack shop: exists",
            "system shop-db: running on n1",
            "system shop-db disks: shop-db-own, box-1, shop-rows",
            "system shop-web: running on n1",
            "system shop-web disks: shop-web-own, box-1, shop-pages",
            "volume n1/shop-db-own: [by box-1]",
            "volume n1/shop-pages: [by box-1]",
            "volume n1/shop-rows: [by box-1]",
            "volume n1/shop-web-own: [by box-1]",
        ])
        .after_failure(Repeatable)
        .may_leave(&[
            "system shop-db: left off on n1",
            "system shop-web: left off on n1",
            "volume n1/shop-db-own: []",
            "volume n1/shop-pages: []",
            "volume n1/shop-rows: []",
            "volume n1/shop-web-own: []",
        ])
}

/// The new file changes `db`, and lacks `web`.
fn up_with_another_file() -> Scenario {
    running()
        .then(|site| {
            let mut db = service("rows");
            db["environment"] = json!({ "MODE": "fast" });
            set_project(site, &json!({ "db": db }));
        })
        .run::<UpStack>(up_request())
        .changes(&["deleted system shop-web: exists", "system shop-web: gone", "system shop-web disks: gone"])
        .after_failure(Repeatable)
        .may_leave(&[
            "system shop-db: left off on n1",
            "system shop-web: left off on n1",
            "system shop-web disks: shop-web-own, box-1",
        ])
}

fn down() -> Scenario {
    running()
        .run::<DownStack>(shop())
        .changes(&[
            "deleted system shop-db: exists",
            "deleted system shop-web: exists",
            "system shop-db: gone",
            "system shop-db disks: gone",
            "system shop-web: gone",
            "system shop-web disks: gone",
        ])
        .after_failure(Repeatable)
        .may_leave(HALF_REMOVED)
}

fn down_with_volumes() -> Scenario {
    running()
        .run::<DownStack>(json!({ "name": "shop", "volumes": true }))
        .changes(&[
            "data pages: gone",
            "data rows: gone",
            "network shop: gone",
            "stack shop: gone",
            "system shop-db: gone",
            "system shop-db disks: gone",
            "system shop-web: gone",
            "system shop-web disks: gone",
            "volume n1/shop-db-own: gone",
            "volume n1/shop-pages: gone",
            "volume n1/shop-rows: gone",
            "volume n1/shop-web-own: gone",
        ])
        .after_failure(Repeatable)
        .may_leave(HALF_REMOVED)
}

fn start() -> Scenario {
    running()
        .after::<StopStack>(shop())
        .run::<StartStack>(shop())
        .changes(&["system shop-db: running on n1", "system shop-web: running on n1"])
        .after_failure(Repeatable)
        .may_leave(LEFT_OFF)
}

fn stop() -> Scenario {
    running()
        .run::<StopStack>(shop())
        .changes(&["system shop-db: stopped on n1", "system shop-web: stopped on n1"])
        .after_failure(Repeatable)
}

fn restart() -> Scenario {
    running().run::<RestartStack>(shop()).after_failure(Repeatable).may_leave(LEFT_OFF)
}

fn update() -> Scenario {
    running()
        .then(|site| site.push_image(BOX, 2))
        .run::<UpdateStack>(shop())
        .changes(&[
            "image box-1_2: exists",
            "snapshot shop-db/before-update: [by box-1, rows]",
            "snapshot shop-web/before-update: [by box-1, pages]",
            "system shop-db disks: shop-db-own, box-1_2, shop-rows",
            "system shop-db rollbacks: before-update",
            "system shop-web disks: shop-web-own, box-1_2, shop-pages",
            "system shop-web rollbacks: before-update",
            "volume n1/shop-db-own: [by box-1, by box-1_2, rows]",
            "volume n1/shop-pages: [by box-1, by box-1_2, pages]",
            "volume n1/shop-rows: [by box-1, by box-1_2, rows]",
            "volume n1/shop-web-own: [by box-1, by box-1_2, pages]",
        ])
        .after_failure(UndoneBefore(OPEN))
        .may_leave(&[
            "image box-1_2: exists",
            "snapshot shop-db/failed-update: *",
            "snapshot shop-web/failed-update: *",
        ])
}

fn rollback() -> Scenario {
    running()
        .then(|site| site.push_image(BOX, 2))
        .after::<UpdateStack>(shop())
        .then(write_more)
        .run::<UpdateStack>(json!({ "name": "shop", "rollback": true }))
        .changes(&[
            "snapshot shop-db/before-rollback: [by box-1, by box-1_2, new rows, rows]",
            "snapshot shop-web/before-rollback: [by box-1, by box-1_2, new pages, pages]",
            "system shop-db disks: shop-db-own, box-1, shop-rows",
            "system shop-db rollbacks: gone",
            "system shop-web disks: shop-web-own, box-1, shop-pages",
            "system shop-web rollbacks: gone",
            "volume n1/shop-db-own: [by box-1, rows]",
            "volume n1/shop-pages: [by box-1, pages]",
            "volume n1/shop-rows: [by box-1, rows]",
            "volume n1/shop-web-own: [by box-1, pages]",
        ])
        .after_failure(UndoneBefore(OPEN))
        .may_leave(&["snapshot shop-db/failed-update: *", "snapshot shop-web/failed-update: *"])
}

fn snapshot() -> Scenario {
    running()
        .run::<SnapshotStack>(json!({ "name": "shop", "snapshot": "first" }))
        .changes(&["snapshot shop-db/first: [by box-1, rows]", "snapshot shop-web/first: [by box-1, pages]"])
}

/// After a failure, the stack has its present data, and is stopped.
fn revert() -> Scenario {
    running()
        .after::<SnapshotStack>(json!({ "name": "shop", "snapshot": "first" }))
        .then(write_more)
        .run::<RevertStack>(json!({ "name": "shop", "snapshot": "first" }))
        .changes(&[
            "snapshot shop-db/before-restore: [by box-1, new rows, rows]",
            "snapshot shop-web/before-restore: [by box-1, new pages, pages]",
            "volume n1/shop-db-own: [by box-1, rows]",
            "volume n1/shop-pages: [by box-1, pages]",
            "volume n1/shop-rows: [by box-1, rows]",
            "volume n1/shop-web-own: [by box-1, pages]",
        ])
        .may_leave(LEFT_OFF)
}

/// The backups that are complete stay after a failure.
fn backup() -> Scenario {
    running()
        .run::<BackUpStack>(json!({ "name": "shop", "repository": "nas" }))
        .changes(&["backup shop-db: [by box-1, rows]", "backup shop-web: [by box-1, pages]"])
        .after_failure(Partial)
}

fn restore() -> Scenario {
    running()
        .after::<BackUpStack>(json!({ "name": "shop", "repository": "nas" }))
        .then(write_more)
        .run::<RestoreStack>(json!({ "name": "shop", "repository": "nas", "restart": true }))
        .changes(&[
            "volume n1/shop-db-own: [by box-1, rows]",
            "volume n1/shop-pages: [by box-1, pages]",
            "volume n1/shop-rows: [by box-1, rows]",
            "volume n1/shop-web-own: [by box-1, pages]",
        ])
        .after_failure(Repeatable)
        .may_leave(LEFT_OFF)
}
