//! The audit log of a stored site stays readable.

use std::{fs, os::unix::fs::MetadataExt as _, thread};

use acp_dev_testkit::varlink;
use anyhow::{Context as _, Result, anyhow, ensure};
use rustix::{
    process::{Gid, Uid},
    thread::{set_thread_res_gid, set_thread_res_uid},
};
use serde_json::{Value, json};

use super::site::Site;

/// Checks the events of the script that has written a site of format 1.
pub(super) fn check(site: &Site) -> Result<()> {
    let listed = site.run("event list --limit 10000 --output json")?;
    let events: Vec<Value> = serde_json::from_str(&listed)?;
    ensure!(events.iter().zip(1..).all(|(event, index)| event["index"] == index), "events are missing: {listed}");
    let find = |text: &str| {
        events.iter().find(|event| event["text"] == text).with_context(|| format!("no event {text:?}: {listed}"))
    };
    let stopped_ms = site.facts["stopped_s"].as_u64().context("the site has no time")? * 1_000;
    for (text, name) in [
        ("created firewall draft", "draft"),
        ("renamed firewall draft to renamed", "renamed"),
        ("deleted firewall gone", "gone"),
    ] {
        let event = find(text)?;
        let is_old = event["time_ms"].as_u64().is_some_and(|time_ms| time_ms <= stopped_ms + 1_000);
        ensure!(is_old && event["actor"] == "root" && event["object"]["name"] == name, "{event}");
    }
    let registry = site.stored_objects()?.into_iter().find(|one| one["kind"] == "registry").context("no registry")?;
    let password = registry["spec"]["password"].as_str().context("no password")?;
    ensure!(!listed.contains(&format!("\"{password}\"")), "an event shows the password of a registry");
    let undone = site.run(&format!("event undo {}", find("renamed firewall draft to renamed")?["index"]));
    let refusal = format!("{:#}", undone.err().context("an event of format 1 was undone")?);
    ensure!(refusal.contains("before the upgrade"), "{refusal}");
    hidden_from_pipelines(site)
}

/// The service that feeds pipelines gets no archived event, so it cannot send one again.
fn hidden_from_pipelines(site: &Site) -> Result<()> {
    let socket = site.node.socket("cluster");
    let user = Uid::from_raw(fs::metadata(site.node.layout().state().join("telemetry"))?.uid());
    let group = Gid::from_raw(fs::metadata(&socket)?.gid());
    let read = move || -> Result<Value> {
        set_thread_res_gid(group, group, group)?;
        set_thread_res_uid(user, user, user)?;
        varlink::call(&socket, "acp.cluster.ReadLog", json!({ "from": 1 }))
    };
    let answer = thread::spawn(read).join().map_err(|_panic| anyhow!("the reader has panicked"))?;
    let refusal = format!("{:#}", answer.err().context("pipelines can read the archive")?);
    ensure!(refusal.contains("another node may have them"), "{refusal}");
    Ok(())
}
