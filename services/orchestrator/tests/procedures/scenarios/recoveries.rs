//! Recoveries of a node, a pool and a site. They are never undone, and the same request continues them.

use acp_dev_fakes::site::Site;
use acp_wire_api::orchestrator::{RecoverNode, RecoverPool, RecoverSite};
use acp_wire_model::{
    Kind,
    repository::{BackupKind, LOST_SITE},
};
use serde_json::json;

use super::{add_machine, with_machine};
use crate::scenario::{
    AfterFailure::{Partial, Repeatable},
    Given, Scenario,
};

scenarios!(node, node_with_a_directory, pool, pool_with_a_waiting_start, pool_with_other_data, site);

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

/// A second request only continues with the disks of systems. Shares and volumes then need `backup restore`.
fn pool_with_other_data() -> Scenario {
    Given::new(with_machine())
        .then(|site| {
            site.declare(Kind::Share, "docs", json!({}));
            site.change(Kind::System, "web", json!({ "shares": { "docs": {} } }));
            site.start("web");
            site.write_share("n1", "docs", "contracts");
            site.back_up("n1", BackupKind::Share, "docs");
            site.back_up("n1", BackupKind::System, "web");
            add_spare_volume(site, "n1");
            site.lose_pool("n1");
        })
        .run::<RecoverPool>(json!({ "name": "default" }))
        .changes(&[
            "files n1:docs: [contracts]",
            "pool n1/default: gone",
            "volume n1/spare: [old files]",
            "volume n1/web-root: [from debian, pages]",
        ])
        .after_failure(Partial)
        .may_leave(&["share docs: exists, must-exist", "system web: left off on n1"])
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
