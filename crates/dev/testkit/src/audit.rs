//! Checks a node after a crash and restart: which objects of a load exist, and whether there are errors.
//!
//! The expected state is not known here (see [`crate::ledger`]). Volumes are checked as files, independently of the
//! data of the storage service.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};

use crate::{
    ledger::{Line, Subject},
    load::{PREFIX, ReportSink},
    varlink::{self, Conversation},
    wait_for,
};

/// Time limit for resuming or undoing interrupted jobs, and for deleting partial files. Each pool is checked as soon as
/// its worker has started.
const SETTLED_LIMIT: Duration = Duration::from_secs(60);
/// Extensions of partial files, and of files that a daemon could not read.
const HALF_MADE: [&str; 2] = ["new", "damaged"];
/// Maximum depth for searching a state directory.
const DEPTH_MAX: usize = 8;

/// A node that was restarted.
#[derive(Clone, Debug)]
pub struct Audit {
    /// Its run directory.
    pub run: PathBuf,
    /// Its state directory.
    pub state: PathBuf,
    /// Whether it runs a hypervisor.
    pub with_systems: bool,
}

impl Audit {
    /// Waits until interrupted jobs have ended, reports the existing objects and all errors, and returns the objects
    /// that a load has left.
    pub fn run(&self, say: ReportSink<'_>) -> Result<Vec<Subject>> {
        for daemon in self.daemons() {
            self.jobs(daemon, say)?;
        }
        let mut found = self.objects("network", |spec| format!("nat={}", spec["nat"]))?;
        let systems = self.objects("system", |_spec| "declared".to_owned())?;
        found.extend(self.volumes(&systems)?);
        found.extend(systems);
        found.iter().for_each(|(subject, state)| say(Line::Have(subject.clone(), state.clone())));
        self.log(say)?;
        self.units(say)?;
        self.half_made(say);
        say(Line::Audited);
        Ok(found.into_iter().map(|(subject, _state)| subject).collect())
    }

    /// Returns the daemons that have jobs.
    pub fn daemons(&self) -> impl Iterator<Item = &'static str> + use<> {
        ["storage"].into_iter().chain(self.with_systems.then_some("hypervisor"))
    }

    fn call(&self, daemon: &str, method: &str, parameters: Value) -> Result<Value> {
        varlink::call(&self.run.join(format!("{daemon}.sock")), method, parameters)
    }

    /// Waits for all interrupted jobs. Each must be resumed or undone, and those of a load must succeed, because all of
    /// them can be resumed.
    fn jobs(&self, daemon: &str, say: ReportSink<'_>) -> Result<()> {
        let jobs = wait_for(&format!("the jobs of {daemon} to end"), SETTLED_LIMIT, || {
            let reply = self.call(daemon, "acp.jobs.List", json!({})).map_err(|error| format!("{error:#}"))?;
            let jobs = reply["jobs"].as_array().cloned().unwrap_or_default();
            let running = jobs.iter().find(|job| job["state"] == "running");
            running.map_or_else(|| Ok(jobs.clone()), |job| Err(job.to_string()))
        })?;
        for job in jobs.iter().filter(|job| is_ours(&job["object_name"]) && job["state"] != "succeeded") {
            say(Line::Wrong(format!("a job was not taken up: {job}")));
        }
        Ok(())
    }

    fn objects(&self, kind: &str, state: fn(&Value) -> String) -> Result<Vec<(Subject, String)>> {
        let mut conversation = Conversation::open(&self.run.join("cluster.sock"))?;
        let request = json!({ "method": "acp.cluster.List", "parameters": { "kind": kind }, "more": true });
        conversation.send(&request)?;
        let mut found = Vec::new();
        loop {
            let reply = conversation.receive()?.context("the list broke off")?;
            let Some(objects) = reply["parameters"]["objects"].as_array() else { bail!("no list: {reply}") };
            for object in objects.iter().filter(|object| is_ours(&object["name"])) {
                let name = object["name"].as_str().context("an object without a name")?;
                found.push((Subject::new(kind, name), state(&object["spec"])));
            }
            if reply["continues"] != true {
                return Ok(found);
            }
        }
    }

    /// Returns the directory with the volumes of the pool `default`. The pool must be ready.
    pub fn volumes_dir(&self) -> Result<PathBuf> {
        let pool = self.call("cluster", "acp.cluster.Get", json!({ "kind": "pool", "name": "default" }))?;
        let uid = pool["object"]["uid"].as_str().context("a pool has a uid")?;
        Ok(self.state.join("storage/pools").join(uid).join("volumes"))
    }

    /// Returns the volumes with their sizes, except those of systems.
    fn volumes(&self, systems: &[(Subject, String)]) -> Result<Vec<(Subject, String)>> {
        let folder = self.volumes_dir()?;
        let mut found = Vec::new();
        for entry in fs::read_dir(&folder).with_context(|| format!("cannot list {}", folder.display()))? {
            let entry = entry?;
            let file = entry.file_name().to_string_lossy().into_owned();
            let name = file.split('.').next().unwrap_or_default();
            let is_a_systems = systems.iter().any(|(system, _)| format!("{}-root", system.name) == name);
            if name.starts_with(PREFIX) && !is_a_systems {
                found.push((Subject::new("volume", name), entry.metadata()?.len().to_string()));
            }
        }
        Ok(found)
    }

    fn log(&self, say: ReportSink<'_>) -> Result<()> {
        let verified = self.call("cluster", "acp.cluster.VerifyLog", json!({}))?;
        if !verified["broken_at"].is_null() {
            say(Line::Wrong(format!("the log does not verify: {verified}")));
        }
        say(Line::Note(format!("the log: {verified}")));
        Ok(())
    }

    fn units(&self, say: ReportSink<'_>) -> Result<()> {
        let reply = self.call("framework", "acp.framework.ListUnits", json!({}))?;
        let units = reply["units"].as_array().context("no list of units")?;
        for unit in units.iter().filter(|unit| unit["status"]["state"] == "failed") {
            say(Line::Wrong(format!("a unit has failed: {unit}")));
        }
        Ok(())
    }

    /// Reports partial files that are still there after the daemons had time to delete them.
    fn half_made(&self, say: ReportSink<'_>) {
        let settled = wait_for("half-made files to be removed", SETTLED_LIMIT, || {
            let left = half_made(&self.state, DEPTH_MAX);
            if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
        });
        if let Err(error) = settled {
            say(Line::Wrong(format!("{error:#}")));
        }
    }
}

fn is_ours(name: &Value) -> bool {
    // The name of a volume starts with that of its pool.
    name.as_str().is_some_and(|name| name.rsplit('/').next().is_some_and(|name| name.starts_with(PREFIX)))
}

/// Returns all partial files below a state directory.
fn half_made(folder: &Path, depth: usize) -> Vec<PathBuf> {
    let mut left = Vec::new();
    for path in fs::read_dir(folder).into_iter().flatten().filter_map(|entry| Some(entry.ok()?.path())) {
        let is_staged = folder.file_name().is_some_and(|name| name == "staging");
        let is_aside = path.extension().is_some_and(|ending| HALF_MADE.iter().any(|half| ending == *half));
        if is_staged || is_aside {
            left.push(path);
        } else if depth > 0 && path.is_dir() {
            left.extend(half_made(&path, depth - 1));
        }
    }
    left
}
