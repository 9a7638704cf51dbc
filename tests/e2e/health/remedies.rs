//! Causes problems, sends the first remedy of each as it is to the REST API, and expects the problem to end.

use std::time::Duration;

use acp_dev_testkit::{http, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{
    backups::Repository,
    cli::API,
    fixtures::world::{LIMIT, World},
};

cases! {
    slow {
        the_first_call_of_a_problem_ends_it: first_calls;
    }
}

/// Longest hold time of these rules in a lab.
const HOLD_MAX: Duration = Duration::from_secs(60);

/// Rules with the objects that break them, and the operation that helps.
const PROBLEMS: [(&str, &str, &str); 3] = [
    ("reason", "webapi", "startService"),
    ("unprotected", "web", "createSchedule"),
    ("unused", "default/old-more", "deleteVolume"),
];

fn first_calls(world: &World) -> Result<()> {
    let run = |line: &str| world.node.run(&line.split(' ').collect::<Vec<_>>());
    Repository::create(world, "nas", &world.scratch("nas")?)?;
    world.create("web")?;
    world.create("old")?;
    for line in [
        "system set old --disk more,size=1MiB",
        "system set old --unset disk.more",
        "--yes system delete --purge old",
        "service stop webapi",
    ] {
        run(line)?;
    }
    let secret = run("key create operator --scope admin")?;
    let header = format!("Authorization: Bearer {}\r\nContent-Type: application/json\r\n", secret.trim());
    for (rule, name, operation) in PROBLEMS {
        let problem = wait_for(rule, HOLD_MAX + LIMIT, || {
            find(world, rule, name)?.ok_or_else(|| "it is not reported".to_owned())
        })?;
        let remedy = &problem["remedies"][0];
        ensure!(remedy["type"] == "call" && remedy["operation"] == operation, "{problem}");
        let [method, path] = ["method", "path"].map(|field| remedy[field].as_str().unwrap_or_default());
        let body = remedy.get("body").map(Value::to_string).unwrap_or_default();
        let (status, reply) = world.node.layout().namespace().run(|| http::ask(API, method, path, &header, &body))?;
        ensure!((200..300).contains(&status), "{method} {path}: {status} {reply}");
        wait_for("the end of the problem", LIMIT, || {
            find(world, rule, name)?.map_or(Ok(()), |problem| Err(problem.to_string()))
        })
        .with_context(|| format!("after {method} {path}"))?;
    }
    for line in ["--yes key revoke operator", "--yes schedule delete nightly"] {
        run(line)?;
    }
    Ok(())
}

fn find(world: &World, rule: &str, name: &str) -> Result<Option<Value>, String> {
    let score = world.node.json(&["health"]).map_err(|error| format!("{error:#}"))?;
    let groups = score["groups"].as_array().into_iter().flatten().filter(|group| group["rule"] == rule);
    Ok(groups
        .filter_map(|group| group["problems"].as_array())
        .flatten()
        .find(|problem| problem["name"] == name)
        .cloned())
}
