//! Tests of plans, and of procedures with the rights of their callers.

mod balance;
mod faults;

use std::{fs, os::unix::fs::PermissionsExt as _, time::Duration};

use acp_dev_testkit::{varlink::Conversation, wait_for};
use anyhow::{Context as _, Result, ensure};
use rustix::{
    process::{Gid, Uid},
    thread::{set_thread_gid, set_thread_uid},
};
use serde_json::{Value, json};

use crate::fixtures::{
    failpoints::{Failpoints, Mode},
    world::{LIMIT, World},
};

cases! {
    gate {
        a_plan_changes_nothing_and_ends_like_its_call: plans;
        a_job_has_only_the_current_rights_of_its_caller: rights;
    }
}

/// Group of the sockets, and the users of two daemons.
const SOCKET_GROUP: u32 = 61_000;
const BACKUP: u32 = 61_017;
const ORCHESTRATOR: u32 = 61_019;

/// Commands with their exit status. Each one sees the results of those before it.
const COMMANDS: &[(&str, i32)] = &[
    ("system create web --image demo --start --cpus 0", 64),
    ("system create web --image none --start", 2),
    ("system create web --image demo", 0),
    ("system create web --image demo", 3),
    ("system set web --cpus 2", 0),
    ("system rename web demo-web", 0),
    ("system rename demo-web web", 0),
    ("system pause web", 4),
    ("snapshot create web first --memory", 4),
    ("snapshot create web first", 0),
    ("snapshot create web first", 3),
    ("snapshot restore web none", 4),
    ("system clone web twin --snapshot none", 2),
    ("system clone web web", 3),
    ("system clone web twin", 0),
    ("system update web", 4),
    ("system move-disk web root none", 4),
    ("system move web elsewhere", 2),
    ("image publish demo --from web", 3),
    ("image publish copy --from web", 0),
    ("image import new http://127.0.0.1:1/x --pool none", 2),
    ("image import new ftp://nowhere/x", 64),
    ("node approve 01a00000-0000-7000-8000-000000000076", 4),
    ("replica sync n9/web", 2),
    ("image delete demo", 4),
    ("image delete copy", 0),
    ("system start twin", 0),
    ("system rebuild twin", 4),
    ("system delete --purge twin", 4),
    ("system delete --purge twin --force", 0),
    ("system rebuild web", 0),
    ("volume delete --purge default/web-root-2", 4),
    ("snapshot delete web/none", 2),
    ("pool delete default", 4),
    ("key revoke none", 2),
    ("upgrade pause", 2),
    ("system delete --purge web", 0),
];

fn words(line: &str) -> Vec<&str> {
    ["--yes"].into_iter().chain(line.split(' ')).collect()
}

fn plans(world: &World) -> Result<()> {
    let jobs = || anyhow::Ok(world.call("orchestrator", "acp.jobs.List", json!({}))?["jobs"].as_array().map(Vec::len));
    let mut wrong = Vec::new();
    for (line, status) in COMMANDS {
        let before = (world.specs()?, jobs()?);
        let planned = world.node.acpctl(&[words(line), vec!["--plan"]].concat())?;
        ensure!((world.specs()?, jobs()?) == before, "the plan of `{line}` has changed something");
        // If the plan had an effect outside the log, the call would find its work done or fail.
        let called = world.node.acpctl(&words(line))?;
        let is_plan = *status != 0
            || (planned.stdout.contains("nothing was changed") && !planned.stdout.contains("nothing to do"));
        if (planned.status, called.status) != (*status, *status) || !is_plan {
            wrong.push(format!("{line}: expected {status}\n  plan: {planned:?}\n  call: {called:?}"));
        }
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}

/// Waits until a job has this state, and returns it.
fn wait_for_job(world: &World, id: &str, state: &str, limit: Duration) -> Result<Value> {
    wait_for(&format!("the job to be {state}"), limit, || {
        let mut reply =
            world.call("orchestrator", "acp.jobs.Get", json!({ "id": id })).map_err(|error| format!("{error:#}"))?;
        if reply["job"]["state"] == state { Ok(reply["job"].take()) } else { Err(reply.to_string()) }
    })
}

/// Calls a method as the user of a daemon, through the agent if `open` has fields. Returns the name of the error.
fn error_of(world: &World, user: u32, open: &Value, method: &str, parameters: &Value) -> Result<String> {
    let service = method.split('.').nth(1).unwrap_or_default();
    let socket = world.node.socket(if open.is_null() { service } else { "agent" });
    let call = || {
        set_thread_gid(Gid::from_raw(SOCKET_GROUP))?;
        set_thread_uid(Uid::from_raw(user))?;
        let mut conversation = Conversation::open(&socket)?;
        if !open.is_null() {
            let mut open = open.clone();
            open["service"] = json!(service);
            conversation.send(&json!({ "method": "acp.agent.Open", "parameters": open, "upgrade": true }))?;
            let opened = conversation.receive()?.context("the agent has not answered")?;
            if !opened["error"].is_null() {
                return Ok(opened);
            }
        }
        conversation.call(method, parameters.clone())
    };
    let reply = std::thread::scope(|scope| scope.spawn(call).join()).ok().context("the call has panicked")??;
    Ok(reply["error"].as_str().unwrap_or_default().trim_start_matches("acp.error.").to_owned())
}

fn rights(world: &World) -> Result<()> {
    let (run, key) = (|line: &str| world.node.run(&words(line)), world.scratch("rights")?.join("key"));
    world.create("web")?;
    let secret = run("key create ops --scope admin")?;
    fs::write(&key, &secret)?;
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600))?;
    let points = Failpoints::open(world.node.layout())?;
    points.arm("jobs.step.recorded", Mode::Errors, 2)?;
    let started = world.node.json(&words(&format!("--key-file {} system clone web twin --no-wait", key.display())))?;
    let id = started["job"].as_str().context("no job")?;
    let conflict = world.refused(&words("system rebuild web"), 7)?;
    ensure!(conflict.contains(id), "a second procedure does not name the first: {conflict}");

    let (job, web) = (json!({ "job": { "job": id, "min_revision": 0 } }), world.show("web")?.uid);
    let change = ("acp.cluster.Update", json!({ "kind": "system", "uid": web, "patch": { "cpus": 2 } }));
    let delegation = json!({ "job": web, "procedure": "any", "node": web, "objects": [] });
    let denied = [
        (ORCHESTRATOR, Value::Null, change.clone()),
        (ORCHESTRATOR, Value::Null, ("acp.hypervisor.DeleteSystem", json!({ "name": "web" }))),
        (ORCHESTRATOR, Value::Null, ("acp.hub.Delegate", delegation.clone())),
        (ORCHESTRATOR, json!({ "on_behalf": id }), change.clone()),
        (ORCHESTRATOR, json!({ "job": { "job": web, "min_revision": 0 } }), change.clone()),
        (BACKUP, job.clone(), change.clone()),
        (
            ORCHESTRATOR,
            job.clone(),
            ("acp.cluster.Create", json!({ "kind": "user", "name": "eve", "spec": { "may": "admin" } })),
        ),
        (ORCHESTRATOR, job.clone(), ("acp.hub.CreateKey", json!({ "name": "eve", "scope": "admin" }))),
        (ORCHESTRATOR, job.clone(), ("acp.hub.Delegate", delegation)),
        (ORCHESTRATOR, job.clone(), ("acp.framework.StopUnit", json!({ "name": "dns" }))),
    ];
    for (user, open, (method, parameters)) in &denied {
        let error = error_of(world, *user, open, method, parameters)?;
        ensure!(error == "PermissionDenied", "user {user} with {open} calls {method}: {error:?}");
    }
    ensure!(error_of(world, ORCHESTRATOR, &job, change.0, &change.1)?.is_empty(), "the job cannot change its system");
    // A caller that only reads jobs gives the orchestrator no handle.
    let error = error_of(world, 0, &json!({}), "acp.orchestrator.StartStack", &json!({ "name": "shop" }))?;
    ensure!(error == "FailedPrecondition", "a procedure starts without a handle: {error:?}");
    let file = fs::read_to_string(world.node.layout().state().join(format!("orchestrator/jobs/{id}.json")))?;
    ensure!(!file.contains(secret.trim()), "the job has stored its key");

    wait_for("the first step", LIMIT, || {
        let reply = world.call("orchestrator", "acp.jobs.Get", json!({ "id": id }));
        let reply = reply.map_err(|error| format!("{error:#}"))?;
        if reply["job"]["steps"][0]["state"] == "done" { Ok(()) } else { Err(reply.to_string()) }
    })?;
    run("key revoke ops")?;
    let paused = wait_for_job(world, id, "paused", Duration::from_secs(20))?;
    ensure!(paused["actor"] == "key ops" && paused["steps"][0]["state"] == "done", "{paused}");
    ensure!(
        error_of(world, ORCHESTRATOR, &job, change.0, &change.1)? == "PermissionDenied",
        "a revoked key still works"
    );
    wait_for("health to offer the way out", LIMIT, || {
        let health = run("health").map_err(|error| format!("{error:#}"))?;
        if health.contains(&format!("acpctl job resume {id}  # Resume")) { Ok(()) } else { Err(health) }
    })?;
    points.disarm("jobs.step.recorded")?;
    run(&format!("job resume {id}"))?;
    wait_for_job(world, id, "succeeded", LIMIT)?;
    ensure!(
        error_of(world, ORCHESTRATOR, &job, change.0, &change.1)? == "PermissionDenied",
        "a finished job still has rights"
    );
    run("system delete --purge web twin").map(drop)
}

/// Calls a procedure, and returns its job. Without a key, the job has rights only on its own node.
fn start_job(agent: &std::path::Path, key: Option<&str>, method: &str, request: Value) -> Result<String> {
    let mut conversation = Conversation::open(agent)?;
    conversation
        .send(&json!({ "method": "acp.agent.Open", "parameters": { "service": "orchestrator", "needs_handle": true, "key": key }, "upgrade": true }))?;
    conversation.receive()?;
    let reply = conversation.call(&format!("acp.orchestrator.{method}"), request)?;
    Ok(reply["parameters"]["job"].as_str().with_context(|| reply.to_string())?.to_owned())
}
