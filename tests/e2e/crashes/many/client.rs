//! Clients that request operations on systems and wait for the results, with `acpctl` or over a socket.

use std::thread;

use acp_dev_testkit::varlink::Conversation;
use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};

use super::{CLIENTS, NETWORK};
use crate::fixtures::world::{LIMIT, World};

/// Refusal of a request.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) code: String,
    pub(super) message: String,
}

/// Result of a request. Any error except a refusal is a failure of the test.
pub(super) type Outcome = Result<Option<Refusal>>;

/// Client with its number.
pub(super) struct Client<'a> {
    world: &'a World,
    is_program: bool,
}

impl Client<'_> {
    pub(super) fn create(&self, name: &str, bytes: u64) -> Outcome {
        if self.is_program {
            let memory = format!("{}MiB", bytes >> 20);
            let create = ["system", "create", name, "--image", "demo", "--memory", &memory, "--network", NETWORK];
            return self.program(&create);
        }
        let mut cluster = Conversation::open(&self.world.node.socket("cluster"))?;
        let node = cluster.call("acp.cluster.GetStatus", json!({}))?["parameters"]["node"].take();
        let (disks, nics) = (json!({ "root": { "image": "demo" } }), json!({ NETWORK: {} }));
        let spec = json!({ "node": node, "memory_bytes": bytes, "disks": disks, "nics": nics });
        let request = json!({ "kind": "system", "name": name, "spec": spec });
        let reply = cluster.call("acp.cluster.Create", request)?;
        if let Some(refusal) = refusal(&reply) {
            return Ok(Some(refusal));
        }
        self.world.wait_state(name, "stopped", LIMIT).map(|_stopped| None)
    }

    pub(super) fn act(&self, verb: &str, name: &str) -> Outcome {
        let (flags, request): (&[&str], _) = match verb {
            "stop" => (&["--force"], json!({ "name": name })),
            "delete" => (&["--purge"], json!({ "name": name, "purge": true })),
            _ => (&[], json!({ "name": name })),
        };
        if self.is_program {
            return self.program(&[&["--yes", "system", verb, name], flags].concat());
        }
        let (first, rest) = verb.split_at(1);
        self.socket(&format!("{}{rest}System", first.to_uppercase()), request)
    }

    fn program(&self, arguments: &[&str]) -> Outcome {
        let said = self.world.node.acpctl(&[&["-o", "json"], arguments].concat())?;
        if said.status == 0 {
            return Ok(None);
        }
        let failure: Value = serde_json::from_str(&said.stderr).with_context(|| format!("{arguments:?}: {said:?}"))?;
        Ok(Some(Refusal { code: text(&failure["code"]), message: text(&failure["message"]) }))
    }

    /// Calls the method and waits for its job.
    fn socket(&self, method: &str, parameters: Value) -> Outcome {
        let mut daemon = Conversation::open(&self.world.node.socket("hypervisor"))?;
        let reply = daemon.call(&format!("acp.hypervisor.{method}"), parameters)?;
        if let Some(refusal) = refusal(&reply) {
            return Ok(Some(refusal));
        }
        let job = &reply["parameters"]["job"];
        ensure!(job.is_string(), "{method} began no job: {reply}");
        daemon.send(&json!({ "method": "acp.jobs.Watch", "parameters": { "id": job }, "more": true }))?;
        loop {
            let reply = daemon.receive()?.with_context(|| format!("the job of {method} is missing"))?;
            let job = &reply["parameters"]["job"];
            match job["state"].as_str() {
                Some("succeeded") => return Ok(None),
                Some("running") => {}
                _ => {
                    let (code, message) = (text(&job["error"]["code"]), text(&job["error"]["message"]));
                    ensure!(!message.is_empty(), "the job of {method} ended as {reply}");
                    return Ok(Some(Refusal { code, message }));
                }
            }
        }
    }
}

fn refusal(reply: &Value) -> Option<Refusal> {
    let code = reply["error"].as_str()?.trim_start_matches("acp.error.").to_owned();
    Some(Refusal { code, message: text(&reply["parameters"]["message"]) })
}

pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

pub(super) fn done(what: &str, outcome: Outcome) -> Result<()> {
    match outcome.with_context(|| what.to_owned())? {
        None => Ok(()),
        Some(refusal) => bail!("{what}: {refusal:?}"),
    }
}

/// Runs the work on all clients in parallel, with the number of each. Returns the first error.
pub(super) fn together(world: &World, work: impl Fn(&Client<'_>, usize) -> Result<()> + Sync) -> Result<()> {
    let work = &work;
    thread::scope(|scope| {
        let client = |number: usize| move || work(&Client { world, is_program: number.is_multiple_of(2) }, number);
        let threads: Vec<_> = (0..CLIENTS).map(|number| scope.spawn(client(number))).collect();
        let ends: Vec<Result<()>> = threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect();
        ends.into_iter().collect()
    })
}
