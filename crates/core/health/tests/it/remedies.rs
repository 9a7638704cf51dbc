//! Titles, evidence and typed remedies of problems.

use acp_base::{RemedyType, Risk, Uid};
use acp_wire_api::monitor::Problem;
use acp_wire_model::Kind;
use serde_json::json;

use crate::world::{START, World};

fn only_problem(world: &mut World) -> Problem {
    let mut problems: Vec<Problem> = world.after(15).groups.into_iter().flat_map(|group| group.problems).collect();
    assert_eq!(problems.len(), 1, "{problems:?}");
    problems.remove(0)
}

#[test]
fn a_paused_job_offers_to_resume_to_roll_back_and_to_give_up() {
    let (mut world, id) = (World::new(1), Uid::from_u128(50));
    let message = format!(
        "job {id} is paused: its key is revoked; to continue: acpctl job resume {id}; to roll it back: acpctl job cancel {id}; \
         to give it up: acpctl job cancel {id} --force"
    );
    let mut job = json!({
        "id": id, "verb": "system-update", "owner": "orchestrator", "object_kind": "system", "object_name": "db", "state": "paused",
        "step": "", "cancellable": true, "started_ms": START, "error": {"code": "FailedPrecondition", "message": message},
    });
    world.put(Kind::Job, 50, &id.to_string(), json!(null), "orchestrator@n1", job.clone());
    let problem = only_problem(&mut world);
    assert_eq!(
        (problem.title.as_str(), problem.evidence),
        ("system-update db is paused", vec!["its key is revoked".to_owned()])
    );
    let calls: Vec<_> =
        problem.remedies.into_iter().map(|remedy| (remedy.path.unwrap_or_default(), remedy.risk)).collect();
    let path = |verb| format!("/v1/jobs/{id}/{verb}");
    assert_eq!(
        calls,
        [(path("resume"), Risk::Safe), (path("cancel"), Risk::Disruptive), (path("abandon"), Risk::Destructive)]
    );
    job["state"] = json!("failed");
    world.put(Kind::Job, 50, &id.to_string(), json!(null), "orchestrator@n1", job);
    assert_eq!(world.says(1), "100");
}

#[test]
fn a_guest_cannot_suggest_a_remedy_for_other_objects() {
    let mut world = World::new(1);
    let reason = "its program keeps ending: x; to fix it: acpctl system restart db; to see its output: acpctl logs web";
    world.system(9, "web", "n1", "running", reason);
    let remedies = only_problem(&mut world).remedies;
    let remedies: Vec<_> = remedies.iter().map(|remedy| (remedy.r#type, remedy.command.as_str())).collect();
    assert_eq!(remedies, [(RemedyType::View, "acpctl logs web")]);
}

#[test]
fn a_remedy_names_the_fields_that_the_user_must_fill_in() {
    let mut world = World::new(1);
    world.system(9, "web", "n1", "running", "2 of its processes were killed: acpctl system set web --memory SIZE");
    let problem = only_problem(&mut world);
    assert_eq!(problem.text(), "2 of its processes were killed");
    let first = &problem.remedies[0];
    assert_eq!((first.method.as_deref(), first.path.as_deref()), (Some("PATCH"), Some("/v1/systems/web")));
    assert_eq!(first.inputs, ["memory_bytes"]);
}

#[test]
fn a_title_is_a_whole_clause() {
    for (reason, title) in [
        ("disk root: there is no volume a/b: create it", "disk root: there is no volume a/b"),
        (
            "its program keeps ending (status 3; restarting in 2 s); try again",
            "its program keeps ending (status 3; restarting in 2 s)",
        ),
    ] {
        let mut world = World::new(1);
        world.system(9, "web", "n1", "running", reason);
        assert_eq!(only_problem(&mut world).title, title);
    }
}
