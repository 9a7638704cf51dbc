//! Procedures before `acpctl upgrade finish`. These tests inject no faults.

use acp_base::Code;
use acp_dev_fakes::site::Site;
use acp_wire_api::orchestrator::{StopStack, UpStack, UpdateStack, UpdateSystem};
use acp_wire_model::{Kind, job::JobState};
use serde_json::json;

use super::{
    BOX,
    stacks::{running, shop},
    with_container,
};
use crate::{
    scenario::{Given, Scenario},
    sweep::run_once,
};

fn with_old_node(site: &mut Site) {
    site.declare(Kind::Node, "n2", json!({}));
    site.begin_upgrade(&["n2"]);
}

fn with_upgraded_node(site: &mut Site) {
    site.declare(Kind::Node, "n2", json!({}));
    site.begin_upgrade(&[]);
}

fn with_offline_node(site: &mut Site) {
    with_upgraded_node(site);
    site.lose_node("n2");
}

fn without_cluster(site: &mut Site) {
    site.begin_upgrade(&[]);
}

/// Returns an update of a container and one of a stack.
fn updates(nodes: fn(&mut Site)) -> [Scenario; 2] {
    let changed = |given: Given| given.then(|site| site.push_image(BOX, 2)).then(nodes);
    [
        changed(Given::new(with_container())).run::<UpdateSystem>(json!({ "name": "db" })),
        changed(running()).run::<UpdateStack>(shop()),
    ]
}

fn expect_refusals(nodes: fn(&mut Site), reason: &str) {
    for scenario in updates(nodes) {
        let Err(failure) = run_once(scenario) else { panic!("the update has started") };
        assert_eq!(failure.code, Code::FailedPrecondition, "{failure}");
        assert!(failure.message.contains(reason), "{failure}");
    }
}

#[test]
fn updates_are_refused_while_a_node_is_old() {
    expect_refusals(with_old_node, "node n2 runs the previous version");
}

#[test]
fn updates_are_refused_while_a_node_does_not_answer() {
    expect_refusals(with_offline_node, "acpctl node park n2");
}

#[test]
fn updates_work_once_all_nodes_are_upgraded() {
    for scenario in updates(with_upgraded_node).into_iter().chain(updates(without_cluster)) {
        let (_plan, outcome) = run_once(scenario).expect("the request is accepted");
        assert_eq!(outcome.job.state, JobState::Succeeded, "{:?}", outcome.job.error);
    }
}

#[test]
fn a_stack_keeps_its_files_only_once_all_nodes_are_upgraded() {
    let warns_and_keeps = |nodes: fn(&mut Site)| {
        let source = json!({ "directory": "/srv/shop", "files": { "/srv/shop/.env": { "text": "MODE=fast" } } });
        let scenario = running().then(nodes).run::<UpStack>(json!({ "name": "shop", "source": source }));
        let (plan, outcome) = run_once(scenario).expect("the request is accepted");
        assert_eq!(outcome.job.state, JobState::Succeeded, "{:?}", outcome.job.error);
        (
            plan.iter().any(|sentence| sentence.contains("node n2 runs the previous version")),
            outcome.checkpoint.site.specs()["stack shop"].contains("restores_source"),
        )
    };
    assert_eq!(warns_and_keeps(with_old_node), (true, false));
    assert_eq!(warns_and_keeps(with_upgraded_node), (false, true));
}

#[test]
fn a_stack_does_not_lose_its_files_while_a_node_does_not_answer() {
    let up = |mode: &str| {
        let files = json!({ "/srv/shop/.env": { "text": format!("MODE={mode}") } });
        json!({ "name": "shop", "source": { "directory": "/srv/shop", "files": files } })
    };
    let scenario = running().after::<UpStack>(up("fast")).then(with_offline_node).run::<UpStack>(up("safe"));
    let (_plan, outcome) = run_once(scenario).expect("the request is accepted");
    assert_eq!(outcome.job.state, JobState::Succeeded, "{:?}", outcome.job.error);
    assert!(outcome.checkpoint.site.specs()["stack shop"].contains("MODE=safe"));
}

#[test]
fn an_update_can_be_rolled_back_while_a_node_does_not_answer() {
    let scenario = Given::new(with_container())
        .then(|site| site.push_image(BOX, 2))
        .after::<UpdateSystem>(json!({ "name": "db" }))
        .then(with_offline_node)
        .run::<UpdateSystem>(json!({ "name": "db", "rollback": true }));
    let (_plan, outcome) = run_once(scenario).expect("the request is accepted");
    assert_eq!(outcome.job.state, JobState::Succeeded, "{:?}", outcome.job.error);
}

#[test]
fn a_waiting_start_on_an_old_node_is_the_reason_of_a_failed_stop() {
    let given = running().then(|site| {
        site.begin_upgrade(&["n1"]);
        site.begin_start("shop-web");
    });
    let (_plan, outcome) = run_once(given.run::<StopStack>(shop())).expect("the request is accepted");
    let error = outcome.job.error.as_ref().expect("the job fails");
    assert!(error.message.contains("has not begun to run"), "{}", error.message);
}
