//! A load for a node: clients that create, change and delete objects through its sockets, and report all requests and
//! replies.
//!
//! The results are checked by [`crate::audit`] and [`crate::ledger`].
//!
//! **Invariants**: the names of all created objects start with [`PREFIX`]. A name is never used twice on a node. Each
//! client only has a few objects at a time. It ends after `OPERATIONS_MAX` objects, at the first failure, or when the
//! node is gone.

use std::{
    collections::VecDeque,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};

use crate::{
    ledger::{Line, State, Subject},
    varlink::Conversation,
    wait_for,
};

/// Prefix of the names of all created objects.
pub const PREFIX: &str = "load-";
/// Maximum number of objects that one client creates. This is more than a node can process while a load is running.
const OPERATIONS_MAX: u32 = 1_000;
/// Number of objects that a client keeps. For each further one, it deletes the oldest.
const KEPT: usize = 4;
/// Time limit for a job while other load is running.
const JOB_LIMIT: Duration = Duration::from_secs(60);
/// Size of a disk in bytes when it is created, and after it was enlarged.
const DISK_BYTES: [u64; 2] = [1 << 20, 2 << 20];

/// Function that receives the reports of the clients.
pub type ReportSink<'a> = &'a (dyn Fn(Line) + Sync);

/// A load for one node.
#[derive(Clone, Debug)]
pub struct Load {
    /// Run directory of the node, which contains its sockets.
    pub run: PathBuf,
    /// Number of the node's start. It makes names unique.
    pub life: u32,
    /// Number of clients that create networks.
    pub networks: u32,
    /// Number of clients that create volumes.
    pub volumes: u32,
    /// Number of clients that create systems.
    pub systems: u32,
}

/// A step of a client: creates an object and deletes an old one. The second argument is the number of the step.
type Turn = fn(&mut Client<'_>, u32) -> Result<()>;

impl Load {
    /// Runs all clients until they have ended.
    pub fn run(&self, say: ReportSink<'_>) {
        let of = |count: u32, daemon: &'static str, turn: Turn| (0..count).map(move |number| (number, daemon, turn));
        let clients = of(self.networks, "cluster", network).chain(of(self.volumes, "storage", volume)).chain(of(
            self.systems,
            "hypervisor",
            system,
        ));
        thread::scope(|scope| {
            for (number, daemon, turn) in clients {
                scope.spawn(move || {
                    if let Err(end) = self.client(number, daemon, turn, say) {
                        say(Line::Note(format!("client {number} of {daemon} ended: {end:#}")));
                    }
                });
            }
        });
    }

    fn client(&self, number: u32, daemon: &'static str, turn: Turn, say: ReportSink<'_>) -> Result<()> {
        let mut client = Client::open(&self.run, daemon, say)?;
        (client.life, client.number) = (self.life, number);
        (0..OPERATIONS_MAX).try_for_each(|count| turn(&mut client, count))
    }
}

struct Client<'a> {
    daemon: Conversation,
    cluster: Conversation,
    life: u32,
    number: u32,
    /// Created objects that still exist, the oldest first: name and ID.
    made: VecDeque<(String, Value)>,
    say: ReportSink<'a>,
}

impl<'a> Client<'a> {
    fn open(run: &Path, daemon: &str, say: ReportSink<'a>) -> Result<Self> {
        let open = |daemon: &str| Conversation::open(&run.join(format!("{daemon}.sock")));
        Ok(Self { daemon: open(daemon)?, cluster: open("cluster")?, life: 0, number: 0, made: VecDeque::new(), say })
    }

    fn name(&self, letter: char, turn: u32) -> String {
        format!("{PREFIX}{letter}{}-{}-{turn}", self.number, self.life)
    }

    fn call(&mut self, method: &str, parameters: Value) -> Result<Value> {
        let daemon = if method.starts_with("acp.cluster.") { &mut self.cluster } else { &mut self.daemon };
        let mut reply = daemon.call(method, parameters)?;
        match reply.get("error") {
            Some(error) => bail!("{method} answered {error}: {}", reply["parameters"]),
            None => Ok(reply["parameters"].take()),
        }
    }

    /// Calls a method, and reports the requested state before and the confirmed state after the call. If the call
    /// starts a job, waits for its end.
    fn change(&mut self, subject: &Subject, state: State, method: &str, parameters: Value) -> Result<Value> {
        (self.say)(Line::Try(subject.clone(), state.clone()));
        let reply = self.call(method, parameters)?;
        if let Some(job) = reply.get("job").filter(|job| !job.is_null()) {
            self.wait_job(job)?;
        }
        (self.say)(Line::Ack(subject.clone(), state));
        Ok(reply)
    }

    fn wait_job(&mut self, job: &Value) -> Result<()> {
        let ended = wait_for("a job to end", JOB_LIMIT, || match self.call("acp.jobs.Get", json!({ "id": job })) {
            Err(error) => Ok(Err(error)),
            Ok(reply) if reply["job"]["state"] == "running" => Err(reply["job"].to_string()),
            Ok(reply) => Ok(Ok(reply)),
        })??;
        if ended["job"]["state"] == "succeeded" { Ok(()) } else { bail!("a job failed: {ended}") }
    }

    /// Returns the oldest object, if there are too many.
    fn surplus(&mut self) -> Option<(String, Value)> {
        if self.made.len() > KEPT { self.made.pop_front() } else { None }
    }
}

/// Creates a network, changes every second one, and deletes an old one.
fn network(client: &mut Client<'_>, turn: u32) -> Result<()> {
    let name = client.name('n', turn);
    let subject = Subject::new("network", &name);
    // There are many more subnets than simultaneous networks of a client.
    let address = format!("10.{}.{}.1/24", 128 + client.number, turn % 256);
    let spec = json!({ "address": address, "dhcp": false, "nat": true });
    let request = json!({ "kind": "network", "name": name, "spec": spec });
    let reply = client.change(&subject, Some("nat=true".into()), "acp.cluster.Create", request)?;
    let uid = reply["uid"].clone();
    if turn.is_multiple_of(2) {
        let request = json!({ "kind": "network", "uid": uid, "patch": { "nat": false } });
        client.change(&subject, Some("nat=false".into()), "acp.cluster.Update", request)?;
    }
    client.made.push_back((name, uid));
    if let Some((name, uid)) = client.surplus() {
        let request = json!({ "kind": "network", "uid": uid });
        client.change(&Subject::new("network", &name), None, "acp.cluster.Delete", request)?;
    }
    Ok(())
}

/// Creates a volume, enlarges or copies it, and deletes an old one.
fn volume(client: &mut Client<'_>, turn: u32) -> Result<()> {
    let name = client.name('v', turn);
    let subject = Subject::new("volume", &name);
    let [small, large] = DISK_BYTES;
    let request = json!({ "pool": "default", "volume": name, "size_bytes": small, "format": "raw" });
    client.change(&subject, Some(small.to_string()), "acp.storage.CreateVolume", request)?;
    client.made.push_back((name.clone(), Value::Null));
    if turn.is_multiple_of(2) {
        let request = json!({ "pool": "default", "volume": name, "size_bytes": large });
        client.change(&subject, Some(large.to_string()), "acp.storage.ExpandVolume", request)?;
    } else {
        let copy = format!("{name}-copy");
        let request = json!({ "pool": "default", "volume": name, "target": copy });
        client.change(&Subject::new("volume", &copy), Some(small.to_string()), "acp.storage.CloneVolume", request)?;
        client.made.push_back((copy, Value::Null));
    }
    while let Some((name, _)) = client.surplus() {
        let request = json!({ "pool": "default", "volume": name, "purge": true });
        client.change(&Subject::new("volume", &name), None, "acp.storage.DeleteVolume", request)?;
    }
    Ok(())
}

/// Creates a system with an empty disk, and deletes an old one.
fn system(client: &mut Client<'_>, turn: u32) -> Result<()> {
    let name = client.name('s', turn);
    let node = client.call("acp.cluster.GetStatus", json!({}))?["node"].take();
    let disks = json!({ "root": { "size_bytes": DISK_BYTES[0] } });
    let spec = json!({ "node": node, "memory_bytes": 64 << 20, "disks": disks });
    let request = json!({ "kind": "system", "name": name, "spec": spec });
    let made = Some("declared".to_owned());
    client.change(&Subject::new("system", &name), made, "acp.cluster.Create", request)?;
    client.made.push_back((name, Value::Null));
    if let Some((name, _)) = client.surplus() {
        let subject = Subject::new("system", &name);
        client.change(&subject, None, "acp.hypervisor.DeleteSystem", json!({ "name": name, "purge": true }))?;
    }
    Ok(())
}

/// Deletes the objects that an earlier load has left on this node, and reports this like other changes.
pub fn clear(run: &Path, found: &[Subject], say: ReportSink<'_>) -> Result<()> {
    for subject in found {
        let (daemon, method) = match subject.kind.as_str() {
            "network" => ("cluster", "acp.cluster.Delete"),
            "volume" => ("storage", "acp.storage.DeleteVolume"),
            "system" => ("hypervisor", "acp.hypervisor.DeleteSystem"),
            other => bail!("a load leaves no {other}"),
        };
        let mut client = Client::open(run, daemon, say)?;
        let name = &subject.name;
        let request = match subject.kind.as_str() {
            "network" => {
                let found = client.call("acp.cluster.Get", json!({ "kind": "network", "name": name }))?;
                json!({ "kind": "network", "uid": found["object"]["uid"] })
            }
            "volume" => json!({ "pool": "default", "volume": name, "purge": true }),
            _system => json!({ "name": name, "purge": true }),
        };
        client.change(subject, None, method, request).with_context(|| format!("cannot remove {subject}"))?;
    }
    Ok(())
}
