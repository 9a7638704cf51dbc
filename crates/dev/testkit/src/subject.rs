//! Checks that the daemons of a node work, while a system is running and after one of the daemons was killed.
//!
//! The checks use what an operator would see: replies to calls, not the state of processes. Killing the daemons, and
//! the time limits for their return, are left to the caller.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, SocketAddrV4, TcpStream},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};

use crate::{
    Node,
    process::Identity,
    varlink::{self, Conversation},
    wait_for,
};

/// Name of a volume that is requested repeatedly. Creating an existing volume changes nothing.
const VOLUME: &str = "asked";
/// Size of this volume in bytes.
const VOLUME_BYTES: u64 = 4 << 20;
/// Address of the API in the node's network namespace.
const API: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 9933);
/// Time limit for a page of the API.
const PAGE_LIMIT: Duration = Duration::from_secs(1);
/// Time limit for a started system to be reported as running.
const RUNNING_LIMIT: Duration = Duration::from_secs(30);

/// A system that runs while daemons are killed, with checks for the daemons.
#[derive(Debug)]
pub struct Subject<'a> {
    node: &'a Node,
    /// Name of the system.
    pub name: &'static str,
    /// ID of the system.
    pub uid: String,
    /// Its QEMU process.
    pub qemu: Identity,
}

impl<'a> Subject<'a> {
    /// Waits until this system is running, and returns it.
    pub fn of(node: &'a Node, name: &'static str) -> Result<Self> {
        let (uid, pid) = wait_for(&format!("system {name} to run"), RUNNING_LIMIT, || {
            let (uid, status) = system(node, name).map_err(|error| format!("{error:#}"))?;
            let pid = status["pid"].as_i64().filter(|_pid| status["state"] == "running");
            pid.map(|pid| (uid, pid)).ok_or_else(|| status.to_string())
        })?;
        let qemu = Identity::of(i32::try_from(pid)?).context("its process has ended")?;
        Ok(Self { node, name, uid, qemu })
    }

    /// Returns the unit of this template for the system.
    pub fn unit(&self, template: &str) -> String {
        format!("{template}@{}", self.uid.replace('-', ""))
    }

    /// Returns the units whose death must not affect the guest, except the framework.
    pub fn daemons(&self) -> Vec<String> {
        let fixed = ["cluster", "storage", "storage-worker@default", "network", "hypervisor", "hub", "agent", "api"];
        fixed.into_iter().map(str::to_owned).chain([self.unit("vmm")]).collect()
    }

    /// Returns the process that answers at the socket of a unit. Fails if the unit reports a problem.
    pub fn process(&self, unit: &str) -> Result<Identity> {
        let socket = crate::node::unit_name(self.node.layout(), unit)?.replace('@', "/");
        let health = self.call(&socket, "acp.daemon.GetHealth", json!({}))?;
        ensure!(health["ready"] == true && health["reason"] == "", "not all is well with {unit}: {health}");
        let pid = i32::try_from(health["pid"].as_i64().context("a process has an id")?)?;
        Identity::of(pid).with_context(|| format!("process {pid} of {unit} has ended"))
    }

    /// Checks that the process `before` was replaced, and that the unit works.
    pub fn works(&self, unit: &str, before: Identity) -> Result<()> {
        let now = self.process(unit)?;
        ensure!(now != before, "process {} of {unit} has not ended", before.pid);
        match unit.split('@').next().unwrap_or_default() {
            "framework" => self.units_are_adopted(),
            "cluster" => self.is_shown(),
            "storage" | "storage-worker" => self.ask_for_volume(),
            "network" => self.network_is_kept(),
            "hypervisor" => self.is_kept_running(),
            "vmm" => self.runs_says_its_monitor(),
            "hub" => self.call("hub", "acp.hub.GetStatus", json!({})).map(drop),
            "agent" => self.call("agent", "acp.agent.ListMembers", json!({})).map(drop),
            "api" => self.pages_are_served(),
            other => bail!("nothing is known that proves that {other} works"),
        }
    }

    /// Creates the volume, or finds the existing one. A worker has to access the pool in both cases.
    pub fn ask_for_volume(&self) -> Result<()> {
        let parameters = json!({ "pool": "default", "volume": VOLUME, "size_bytes": VOLUME_BYTES });
        let reply = self.call("storage", "acp.storage.CreateVolume", parameters)?;
        ensure!(reply["size_bytes"] == VOLUME_BYTES, "it is another volume: {reply}");
        Ok(())
    }

    /// Deletes the volume of [`Self::ask_for_volume`].
    pub fn forget_volume(&self) -> Result<()> {
        self.node.run(&["--yes", "volume", "delete", "--purge", &format!("default/{VOLUME}")]).map(drop)
    }

    fn call(&self, noun: &str, method: &str, parameters: Value) -> Result<Value> {
        varlink::call(&self.node.socket(noun), method, parameters)
    }

    fn units_are_adopted(&self) -> Result<()> {
        let reply = self.call("framework", "acp.framework.ListUnits", json!({}))?;
        let units = reply["units"].as_array().context("no list of units")?;
        let has_guest = units.iter().any(|unit| unit["status"]["pid"] == self.qemu.pid);
        ensure!(has_guest && units.iter().all(|unit| unit["status"]["state"] == "ready"), "the units are {units:?}");
        Ok(())
    }

    /// Checks that the cluster service returns the spec, which it stores, and the status, which the hypervisor has to
    /// report again.
    fn is_shown(&self) -> Result<()> {
        let (uid, status) = system(self.node, self.name)?;
        ensure!(uid == self.uid, "{} is another system now", self.name);
        ensure!(status["state"] == "running" && status["pid"] == self.qemu.pid, "it is shown as {status}");
        Ok(())
    }

    /// Checks that the hypervisor knows that the system is already running.
    fn is_kept_running(&self) -> Result<()> {
        let reply = self.call("hypervisor", "acp.hypervisor.StartSystem", json!({ "name": self.name }))?;
        ensure!(reply["job"].is_null(), "a system that runs is being started: {reply}");
        self.is_shown()
    }

    fn runs_says_its_monitor(&self) -> Result<()> {
        let mut watch = Conversation::open(&self.node.socket(&self.unit("vmm").replace('@', "/")))?;
        watch.send(&json!({ "method": "acp.vmm.Watch", "parameters": {}, "more": true }))?;
        let first = watch.receive()?.context("its monitor closed the connection")?;
        ensure!(first["parameters"]["state"] == "running", "its monitor says {first}");
        Ok(())
    }

    /// Checks that the API answers on the node's loopback address.
    fn pages_are_served(&self) -> Result<()> {
        let request = b"GET /v1/health HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n";
        let mut reply = String::new();
        self.node.layout().namespace().run(|| {
            let mut stream = TcpStream::connect_timeout(&API.into(), PAGE_LIMIT)?;
            stream.set_read_timeout(Some(PAGE_LIMIT))?;
            stream.write_all(request)?;
            stream.read_to_string(&mut reply)?;
            Ok(())
        })?;
        ensure!(reply.starts_with("HTTP/1.1 200 "), "it answered {reply}");
        Ok(())
    }

    /// Checks that the network service reports the network as up.
    fn network_is_kept(&self) -> Result<()> {
        let (_uid, status) = object(self.node, "network", "default")?;
        ensure!(status["state"] == "up", "the network is {status}");
        Ok(())
    }
}

fn system(node: &Node, name: &str) -> Result<(String, Value)> {
    object(node, "system", name)
}

/// Returns the ID and the status of an object.
fn object(node: &Node, kind: &str, name: &str) -> Result<(String, Value)> {
    let reply = varlink::call(&node.socket("cluster"), "acp.cluster.Get", json!({ "kind": kind, "name": name }))?;
    let object = &reply["object"];
    let slots = object["slots"].as_array().context("an object has slots")?;
    let uid = object["uid"].as_str().context("an object has a uid")?.to_owned();
    // A system has several slots, because its measurements come from another reporter than its status.
    let is_state = |slot: &&Value| slot["facet"] == "status";
    Ok((uid, slots.iter().find(is_state).map(|slot| slot["data"].clone()).unwrap_or_default()))
}
