//! Tests of the health report: the monitor detects a problem, and its suggested command helps.

mod full_disk;
mod remedies;

use acp_dev_testkit::{http, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{
    cli::API,
    fixtures::world::{LIMIT, World},
};

cases! {
    gate {
        the_suggested_command_solves_the_problem: remedy;
    }
}

/// Unit that can be missing for a few seconds without other effects.
const UNIT: &str = "webapi";

fn remedy(world: &World) -> Result<()> {
    world.node.run(&["service", "stop", UNIT])?;
    let mut command = String::new();
    wait_for("the health report to name the stopped daemon", LIMIT, || {
        let problem = problem(world).map_err(|error| format!("{error:#}"))?;
        let problem = problem.ok_or_else(|| "all is well".to_owned())?;
        command = problem["remedies"][0]["command"].as_str().ok_or_else(|| problem.to_string())?.to_owned();
        Ok::<(), String>(())
    })?;
    let check = world.node.acpctl(&["health", "--check"])?;
    // The most severe problem comes first. That may be the host's disk.
    ensure!(check.status == 2 && check.stdout.contains("1 service"), "{check:?}");
    let words: Vec<&str> = command.split(' ').skip(1).collect();
    world.node.run(&words).with_context(|| format!("the remedy: {command}"))?;
    wait_for("the health report to be without the problem", LIMIT, || match problem(world) {
        Ok(None) => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    measured(world)
}

fn problem(world: &World) -> Result<Option<Value>> {
    let score = world.node.json(&["health"])?;
    let lines = score["groups"].as_array().context("no lines")?;
    let mut problems = lines.iter().filter_map(|line| line["problems"].as_array()).flatten();
    Ok(problems.find(|problem| problem["name"] == UNIT).cloned())
}

/// Measurements are stored and exported as metrics.
fn measured(world: &World) -> Result<()> {
    wait_for("measurements of the node to be kept", LIMIT, || {
        let series = world.node.json(&["history", "node", "n1", "--last", "5m", "--fields", "cpu_percent"]);
        let series = series.map_err(|error| format!("{error:#}"))?;
        let points = series["fields"][0]["average"].as_array().ok_or_else(|| series.to_string())?;
        if points.iter().any(Value::is_number) { Ok(()) } else { Err(series.to_string()) }
    })?;
    let secret = world.node.run(&["key", "create", "scraper", "--scope", "read"])?;
    let header = format!("Authorization: Bearer {}\r\n", secret.trim());
    // A scrape omits the rows of the cluster if a service needs more than 2 s.
    let text = wait_for("a scrape with the score", LIMIT, || {
        let text = world.node.layout().namespace().run(|| http::fetch(API, "/metrics", &header));
        let text = text.map_err(|error| format!("{error:#}"))?;
        if text.contains("\nacp_score{") { Ok(text) } else { Err(text) }
    })?;
    world.node.run(&["--yes", "key", "revoke", "scraper"])?;
    let is_of_node = |line: &str| line.starts_with("acp_node_cpu_seconds_total{") && line.contains(",node=\"n1\"} ");
    ensure!(text.lines().any(is_of_node), "{text}");
    Ok(())
}
