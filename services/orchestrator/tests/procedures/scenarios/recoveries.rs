//! Recoveries of a node, a pool and a site. They are never undone, and the same request continues them.

use acp_dev_fakes::site::Site;
use acp_wire_api::orchestrator::{RecoverNode, RecoverPool, RecoverSite};
use acp_wire_model::{
    Kind,
    repository::{BackupKind, LOST_COPY, LOST_SITE, MUST_EXIST},
    stack::STACK_TAG,
};
use serde_json::json;

use super::{BOX, add_machine, with_container, with_machine};
use crate::scenario::{AfterFailure::Repeatable, Given, Scenario};

scenarios!(
    node,
    node_with_a_directory,
    node_with_a_stack,
    node_with_a_container_that_omits_a_disk,
    pool,
    pool_with_a_waiting_start,
    pool_with_other_data,
    pool_with_an_image,
    pool_for_the_second_time,
    pool_with_a_stopped_system,
    pool_with_a_share_that_another_node_has_lost,
    site,
    site_with_a_stack,
    site_with_a_second_copy,
);

/// Returns a site whose node `n2` runs `mail`, which has a backup.
fn with_second_node() -> Site {
    let mut site = Site::new();
    site.add_machine_image("debian");
    site.declare(Kind::Node, "n2", json!({}));
    add_machine(&mut site, "n2", "mail", "letters");
    site.start("mail");
    site.back_up("n2", BackupKind::System, "mail");
    site
}

fn add_spare_volume(site: &mut Site, node: &str) {
    site.add_volume(node, "spare", "old files");
    site.back_up(node, BackupKind::Volume, "spare");
}

fn node() -> Scenario {
    Given::new(with_second_node())
        .then(|site| {
            add_machine(site, "n2", "wiki", "articles");
            site.start("wiki");
            site.replicate("wiki");
            add_spare_volume(site, "n2");
            site.lose_node("n2");
        })
        .run::<RecoverNode>(json!({ "name": "n2" }))
        .changes(&[
            "system mail: running on n1",
            "system wiki: running on n1",
            "volume n1/mail-root: [from debian, letters]",
            "volume n1/spare: [old files]",
            "volume n1/wiki-root: [articles, from debian]",
        ])
        .after_failure(Repeatable)
        .may_leave(&["system mail: left off on n1", "system wiki: left off on n1"])
}

/// The job grants itself the path of the share on the new node.
fn node_with_a_directory() -> Scenario {
    Given::new(with_second_node())
        .then(|site| {
            site.declare(Kind::Share, "docs", json!({ "path": "/srv/docs", "nodes": ["n2"] }));
            site.change(Kind::System, "mail", json!({ "shares": { "docs": { "read_only": true } } }));
            site.restart("mail");
            site.write_share("n2", "docs", "contracts");
            site.back_up("n2", BackupKind::Share, "docs");
            site.lose_node("n2");
        })
        .run::<RecoverNode>(json!({ "name": "n2" }))
        .changes(&[
            "files n1:/srv/docs: [contracts]",
            "share docs: exists, n1, restored",
            "system mail: running on n1",
            "volume n1/mail-root: [from debian, letters]",
        ])
        .after_failure(Repeatable)
        .may_leave(&[
            "share docs: exists, n2, restored",
            "share docs: exists, n2, n1, restored",
            "system mail: left off on n1",
        ])
}

/// The log accepts such a container, but not its move.
fn node_with_a_container_that_omits_a_disk() -> Scenario {
    let mut site = Site::new();
    site.add_container_image("box-1", BOX);
    site.declare(Kind::Node, "n2", json!({}));
    let own = json!({ "mount": "/", "size_bytes": 64 << 20, "backup": false });
    site.declare(Kind::System, "db", json!({ "node": "n2", "disks": { "root": { "image": "box-1" }, "own": own } }));
    site.back_up("n2", BackupKind::System, "db");
    site.lose_node("n2");
    Given::new(site)
        .run::<RecoverNode>(json!({ "name": "n2" }))
        .changes(&["system db: stopped on n1", "volume n1/db-own: []"])
        .after_failure(Repeatable)
}

fn add_stack(site: &mut Site) {
    site.declare(Kind::Stack, "shop", json!({ "host": "n2" }));
    site.change(Kind::System, "mail", json!({ "notes": { "tags": { STACK_TAG: "shop" } } }));
}

/// The second request may find no system on the lost node, but its stack.
fn node_with_a_stack() -> Scenario {
    Given::new(with_second_node())
        .then(|site| {
            add_stack(site);
            site.lose_node("n2");
        })
        .run::<RecoverNode>(json!({ "name": "n2" }))
        .changes(&[
            "lost host of stack shop: gone",
            "system mail: running on n1",
            "volume n1/mail-root: [from debian, letters]",
        ])
        .after_failure(Repeatable)
        .may_leave(&["system mail: left off on n1"])
}

fn pool() -> Scenario {
    Given::new(with_machine())
        .then(|site| {
            site.start("web");
            site.back_up("n1", BackupKind::System, "web");
            site.lose_pool("n1");
        })
        .run::<RecoverPool>(json!({ "name": "default" }))
        .changes(&["pool n1/default: gone", "volume n1/web-root: [from debian, pages]"])
        .after_failure(Repeatable)
        .may_leave(&["system web: left off on n1"])
}

/// Such a guest cannot shut down, so the job must stop it.
fn pool_with_a_waiting_start() -> Scenario {
    Given::new(with_machine())
        .then(|site| {
            site.start("web");
            site.back_up("n1", BackupKind::System, "web");
            site.lose_pool("n1");
            site.begin_start("web");
        })
        .run::<RecoverPool>(json!({ "name": "default" }))
        .changes(&["pool n1/default: gone", "system web: running on n1", "volume n1/web-root: [from debian, pages]"])
        .after_failure(Repeatable)
        .may_leave(&["system web: left off on n1"])
}

/// No system has the share `media`.
fn pool_with_other_data() -> Scenario {
    Given::new(with_machine())
        .then(|site| {
            site.declare(Kind::Share, "docs", json!({}));
            site.change(Kind::System, "web", json!({ "shares": { "docs": {} } }));
            site.start("web");
            site.write_share("n1", "docs", "contracts");
            site.back_up("n1", BackupKind::Share, "docs");
            site.declare(Kind::Share, "media", json!({}));
            site.write_share("n1", "media", "films");
            site.back_up("n1", BackupKind::Share, "media");
            site.back_up("n1", BackupKind::System, "web");
            add_spare_volume(site, "n1");
            site.lose_pool("n1");
        })
        .run::<RecoverPool>(json!({ "name": "default" }))
        .changes(&[
            "files n1:docs: [contracts]",
            "files n1:media: [films]",
            "pool n1/default: gone",
            "volume n1/spare: [old files]",
            "volume n1/web-root: [from debian, pages]",
        ])
        .after_failure(Repeatable)
        .may_leave(&["share docs: exists, must-exist", "share media: exists, must-exist", "system web: left off on n1"])
}

/// The second request may find that the container has its disks, but not its image.
fn pool_with_an_image() -> Scenario {
    Given::new(with_container())
        .then(|site| {
            site.back_up("n1", BackupKind::Image, "box-1");
            site.back_up("n1", BackupKind::System, "db");
            site.lose_pool("n1");
            site.lose_image("n1", "box-1");
        })
        .run::<RecoverPool>(json!({ "name": "default" }))
        .changes(&["image n1/box-1: gone", "pool n1/default: gone", "volume n1/db-own: [by box-1, rows]"])
        .after_failure(Repeatable)
        .may_leave(&["system db: left off on n1"])
}

/// A volume that is deleted after a complete recovery does not return with the next one.
fn pool_for_the_second_time() -> Scenario {
    Given::new(with_machine())
        .then(|site| {
            site.back_up("n1", BackupKind::System, "web");
            add_spare_volume(site, "n1");
            site.lose_pool("n1");
        })
        .after::<RecoverPool>(json!({ "name": "default" }))
        .then(|site| {
            site.remove_volume("n1", "spare");
            site.remove_volume("n1", "web-root");
        })
        .run::<RecoverPool>(json!({ "name": "default" }))
        .changes(&["volume n1/web-root: [from debian, pages]"])
        .after_failure(Repeatable)
}

/// The system ran at the time of its backup, and no repetition may start it for that.
fn pool_with_a_stopped_system() -> Scenario {
    Given::new(with_machine())
        .then(|site| {
            site.start("web");
            site.back_up("n1", BackupKind::System, "web");
            site.stop("web");
            site.lose_pool("n1");
        })
        .run::<RecoverPool>(json!({ "name": "default" }))
        .changes(&["pool n1/default: gone", "volume n1/web-root: [from debian, pages]"])
        .after_failure(Repeatable)
}

/// The share keeps its tag for the other node.
fn pool_with_a_share_that_another_node_has_lost() -> Scenario {
    let mut site = Site::new();
    site.declare(Kind::Node, "n2", json!({}));
    site.declare(Kind::Share, "docs", json!({ "notes": { "tags": { MUST_EXIST: "n2" } } }));
    site.write_share("n1", "docs", "contracts");
    site.back_up("n1", BackupKind::Share, "docs");
    site.lose_pool("n1");
    Given::new(site)
        .run::<RecoverPool>(json!({ "name": "default", "on": "n1" }))
        .changes(&["files n1:docs: [contracts]", "pool n1/default: gone"])
        .after_failure(Repeatable)
}

fn site() -> Scenario {
    Given::new(with_second_node())
        .then(|site| {
            site.change(Kind::Node, "n2", json!({ "notes": { "tags": { LOST_SITE: "n2" } } }));
            add_spare_volume(site, "n2");
            site.lose_node("n2");
        })
        .run::<RecoverSite>(json!({}))
        .changes(&[
            "node n2: gone",
            "system mail: running on n1",
            "volume n1/mail-root: [from debian, letters]",
            "volume n1/spare: [old files]",
        ])
        .after_failure(Repeatable)
        .may_leave(&["system mail: left off on n1"])
}

fn site_with_a_stack() -> Scenario {
    Given::new(with_second_node())
        .then(|site| {
            site.change(Kind::Node, "n2", json!({ "notes": { "tags": { LOST_SITE: "n2" } } }));
            add_stack(site);
            site.lose_node("n2");
        })
        .run::<RecoverSite>(json!({}))
        .changes(&[
            "lost host of stack shop: gone",
            "node n2: gone",
            "system mail: running on n1",
            "volume n1/mail-root: [from debian, letters]",
        ])
        .after_failure(Repeatable)
        .may_leave(&["system mail: left off on n1"])
}

/// An earlier attempt has brought `web` back with one copy. The second request may find that the old node is gone.
fn site_with_a_second_copy() -> Scenario {
    Given::new(with_machine())
        .then(|site| {
            site.declare(Kind::Node, "n2", json!({ "notes": { "tags": { LOST_SITE: "n2" } } }));
            site.declare(Kind::Node, "n3", json!({}));
            site.change(Kind::System, "web", json!({ "notes": { "tags": { LOST_COPY: "" } } }));
            site.lose_node("n2");
        })
        .run::<RecoverSite>(json!({}))
        .changes(&["node n2: gone", "pool mirror-1: exists", "system web copies: 2"])
        .may_omit_if_it_says("web is back; it has one copy")
        .after_failure(Repeatable)
}
