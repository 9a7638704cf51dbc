//! Undos, approvals, and the procedures that concern the whole cluster.

use acp_dev_fakes::site::Site;
use acp_wire_api::orchestrator::{
    ApproveProposal, Balance, CreateVlan, PruneImages, RunSchedule, UndoAndRestart, UndoChanges,
};
use acp_wire_model::Kind;
use serde_json::json;

use super::{add_machine, with_container, with_machine};
use crate::scenario::{
    AfterFailure::{Partial, Repeatable, UndoneBefore},
    Given, Scenario,
};

scenarios!(undo_of_changes, undo_of_a_creation, approval, undo_and_restart, balance, prune, vlan, schedule_run);

fn undo_of_changes() -> Scenario {
    Given::new(with_machine())
        .then(|site| {
            site.snapshot("web", "first");
            site.write_disks("web", "mistakes");
            site.start("web");
            site.offer_change("web", json!({ "cpus": 2 }), Some("first"));
        })
        .run::<UndoChanges>(json!({ "by": "key robot", "since_ms": 1000, "data": true }))
        .changes(&["system web cpus: 2", "volume n1/web-root: [from debian, pages]"])
        .after_failure(Partial)
        .may_leave(&["system web: left off on n1"])
}

fn undo_of_a_creation() -> Scenario {
    Given::new(with_machine())
        .then(|site| {
            site.start("web");
            site.offer_deletion("web");
        })
        .run::<UndoChanges>(json!({ "by": "key robot", "since_ms": 1000 }))
        .changes(&["deleted system web: exists", "system web disks: gone", "system web: gone"])
        .after_failure(UndoneBefore("change specs"))
        .may_leave(&["system web: left off on n1"])
}

fn approval() -> Scenario {
    Given::new(with_machine())
        .then(|site| {
            site.start("web");
            site.offer_change("web", json!({ "cpus": 2 }), None);
        })
        .run::<ApproveProposal>(json!({ "name": "more-cpus" }))
        .changes(&["system web cpus: 2"])
        .after_failure(UndoneBefore("change specs"))
        .may_leave(&["system web: left off on n1"])
}

fn undo_and_restart() -> Scenario {
    let mut site = with_machine();
    let index = site.change(Kind::System, "web", json!({ "cpus": 2 }));
    site.start("web");
    Given::new(site)
        .run::<UndoAndRestart>(json!({ "name": "web", "index": index }))
        .changes(&["system web cpus: gone"])
        .after_failure(Partial)
        .may_leave(&["system web: running with an old spec on n1", "system web: left off on n1"])
}

fn balance() -> Scenario {
    Given::new(with_machine())
        .then(|site| {
            site.declare(Kind::Node, "n2", json!({}));
            add_machine(site, "n1", "mail", "letters");
            for system in ["mail", "web"] {
                site.start(system);
                site.unbalance(system);
            }
        })
        .run::<Balance>(json!({}))
        .changes(&[
            "system mail: running on n2",
            "system web: running on n2",
            "volume n1/mail-root: gone",
            "volume n1/web-root: gone",
            "volume n2/mail-root: [from debian, letters]",
            "volume n2/web-root: [from debian, pages]",
        ])
        .after_failure(Repeatable)
}

fn prune() -> Scenario {
    Given::new(with_container())
        .then(|site| {
            site.add_container_image("old", "docker://registry.test/old:1");
            site.add_container_image("older", "docker://registry.test/older:1");
        })
        .run::<PruneImages>(json!({}))
        .changes(&["image old: gone", "image older: gone"])
        .after_failure(Repeatable)
}

fn vlan() -> Scenario {
    Given::new(Site::new())
        .run::<CreateVlan>(json!({ "name": "office", "port": "eno1", "vlan": 20 }))
        .changes(&["network lan: exists", "network office: exists"])
        .after_failure(Repeatable)
}

fn schedule_run() -> Scenario {
    Given::new(with_machine())
        .then(|site| {
            site.declare(Kind::Node, "n2", json!({}));
            add_machine(site, "n2", "mail", "letters");
            site.declare(Kind::Schedule, "nightly", json!({ "systems": "mail,web", "backup": "nas" }));
        })
        .run::<RunSchedule>(json!({ "name": "nightly" }))
        .changes(&["backup mail: [from debian, letters]", "backup web: [from debian, pages]"])
        .after_failure(Partial)
}
