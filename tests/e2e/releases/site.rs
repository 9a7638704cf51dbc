//! Node `n1` of a stored site, with today's programs. The other member of its cluster, `n2`, stays off.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
    time::{SystemTime, UNIX_EPOCH},
};

use acp_dev_fixtures::command::{output, workspace};
use acp_dev_testkit::{
    Node,
    guard::{self, Options},
    node, varlink, wait_for,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::fixtures::{
    Fixture,
    world::{BOOT_LIMIT, LIMIT, keep_logs, programs},
};

/// Address of `n1` in its cluster.
pub(super) const ADDRESS: &str = "10.99.0.1";
/// Programs that get the time of the site. The same as in `tests/releases/script/node.py`.
const CLOCK_USERS: &str = "acpctl acp-agent acp-api acp-auth acp-backup acp-backup-worker acp-cluster acp-dns acp-hub \
    acp-hypervisor acp-ingress acp-monitor acp-network acp-orchestrator acp-pipeline acp-storage acp-storage-worker \
    acp-telemetry acp-webapi";
const LAUNCHER: &str = r#"#!/bin/sh
export LD_PRELOAD=/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1 FAKETIME=OFFSET FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1
exec "${0%/*}/real/${0##*/}" "$@"
"#;
/// Time for which the site was off, by its own clock. So nothing expires, however old the site becomes.
const OFF_S: i64 = 60;

/// Running copy of a stored site.
pub(super) struct Site {
    pub(super) node: Node,
    pub(super) format: u8,
    /// Passwords, digests and lists that were recorded with the site.
    pub(super) facts: Value,
}

/// Fixture with the site of a format.
pub(super) struct SiteOfFormat<const FORMAT: u8>(pub(super) Site);

/// Fixture with an empty node that sees the repository and the files of a site.
pub(super) struct LostSite<const FORMAT: u8>(pub(super) Site);

fn stored_file(format: u8, name: &str) -> PathBuf {
    workspace().join(format!("tests/releases/{format}/{name}"))
}

impl Site {
    fn unpack(format: u8) -> Result<Self> {
        let node = Node::prepare(&fs::canonicalize(programs())?)?;
        let dir = guard::site_dir(node.layout());
        fs::create_dir(&dir)?;
        let options = ["--extract", "--numeric-owner", "--xattrs", "--xattrs-include=*", "--file"];
        output(Command::new("tar").args(options).arg(stored_file(format, "site.tar.xz")).current_dir(&dir))?;
        let facts: Value = serde_json::from_slice(&fs::read(stored_file(format, "facts.json"))?)?;
        set_clock(node.layout().bin(), facts["stopped_s"].as_i64().context("the site has no time")? + OFF_S)?;
        Ok(Self { node, format, facts })
    }

    fn open(format: u8) -> Result<Self> {
        let site = Self::unpack(format)?;
        let layout = site.node.layout();
        fs::remove_dir_all(layout.etc())?;
        fs::rename(site.path("n1/etc"), layout.etc())?;
        fs::rename(site.path("n1/state"), layout.state())?;
        site.start()
    }

    fn start(self) -> Result<Self> {
        let layout = self.node.layout();
        layout.namespace().ensure()?;
        layout.namespace().run(|| output(Command::new("ip").args(["address", "add", ADDRESS, "dev", "lo"])))?;
        guard::ensure(layout, &Options { node: "n1".to_owned(), host_network: false })?;
        Ok(self)
    }

    /// Waits for the daemons, the pools, the repository and the interrupted job. `acpctl status` would also wait for `n2`.
    fn wait_ready(&self) -> Result<()> {
        wait_for("the daemons", BOOT_LIMIT, || {
            let asked = varlink::call(&self.node.socket("framework"), "acp.framework.ListUnits", json!({}));
            let units = asked.map_err(|error| format!("{error:#}"))?["units"].take();
            let is_daemon = |unit: &&Value| unit["name"].as_str().is_some_and(|name| !name.contains('@'));
            let mut daemons = units.as_array().into_iter().flatten().filter(is_daemon);
            daemons.find(|unit| unit["status"]["state"] != "ready").map_or(Ok(()), |unit| Err(unit.to_string()))
        })?;
        let storage = [("pool", "default"), ("pool", "bulk"), ("pool", "nas"), ("repository", "local")];
        storage.into_iter().try_for_each(|(kind, name)| self.wait_state(kind, name, "ready").map(drop))?;
        let Some(job) = self.facts.get("job") else { return Ok(()) };
        wait_for("the interrupted clone", LIMIT, || {
            let asked = varlink::call(&self.node.socket("orchestrator"), "acp.jobs.Get", json!({ "id": job }));
            let reply = asked.map_err(|error| format!("{error:#}"))?;
            if reply["job"]["state"] == "succeeded" { Ok(()) } else { Err(reply.to_string()) }
        })
    }

    /// Returns the path of a file that the node sees below `/srv`.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        guard::site_dir(self.node.layout()).join(name)
    }

    /// Returns the declared objects as the programs of the release have shown them.
    pub(super) fn stored_objects(&self) -> Result<Vec<Value>> {
        Ok(serde_json::from_slice(&fs::read(stored_file(self.format, "objects.json"))?)?)
    }

    /// Runs `acpctl --yes` with the words of a line.
    pub(super) fn run(&self, line: &str) -> Result<String> {
        self.node.run(&["--yes"].into_iter().chain(line.split(' ')).collect::<Vec<_>>())
    }

    /// Deletes a system with its disks, and first the grants that name it.
    pub(super) fn purge(&self, system: &str) -> Result<()> {
        let names_system = |grant: &&Value| grant["spec"]["systems"] == json!([system]);
        for grant in self.objects("grant")?.iter().filter(names_system) {
            self.run(&format!("grant delete {}", grant["name"].as_str().unwrap_or_default()))?;
        }
        self.run(&format!("delete {system} --force --purge")).map(drop)
    }

    /// Returns the objects of a kind, with their secrets.
    pub(super) fn objects(&self, kind: &str) -> Result<Vec<Value>> {
        let mut reply = varlink::call(&self.node.socket("cluster"), "acp.cluster.List", json!({ "kind": kind }))?;
        Ok(serde_json::from_value(reply["objects"].take())?)
    }

    pub(super) fn object(&self, kind: &str, name: &str) -> Result<Value> {
        self.objects(kind)?.into_iter().find(|one| one["name"] == name).with_context(|| format!("no {kind} {name}"))
    }

    /// Waits until the status of an object has this state, and returns the status.
    pub(super) fn wait_state(&self, kind: &str, name: &str, state: &str) -> Result<Value> {
        wait_for(&format!("{kind} {name} to be {state}"), LIMIT, || {
            let object = self.object(kind, name).map_err(|error| format!("{error:#}"))?;
            let mut slots = object["slots"].as_array().into_iter().flatten();
            let status = slots.find(|slot| slot["facet"] == "status" && slot["data"]["state"] == state);
            status.map(|slot| slot["data"].clone()).ok_or_else(|| object["slots"].to_string())
        })
    }

    /// Checks that a volume contains what the script has written: 4 KiB of one letter, and then zeros.
    pub(super) fn expect_disk(&self, volume: &str, letter: u8) -> Result<()> {
        let (download, raw) = (self.path("download"), self.path("download.raw"));
        self.run(&format!("volume download {volume} {}", download.display()))?;
        output(Command::new("qemu-img").args(["convert", "-O", "raw"]).args([&download, &raw]))?;
        fs::remove_file(download)?;
        let mut expected = vec![letter; 4_096];
        expected.resize(1 << 20, 0);
        let found = fs::read(raw)?;
        let (first, letter) = (found.first().map(|byte| char::from(*byte)), char::from(letter));
        ensure!(found == expected, "{volume} has {} bytes that begin with {first:?}, not {letter:?}", found.len());
        Ok(())
    }

    /// Checks the text of a file in a running container.
    pub(super) fn expect_file(&self, system: &str, path: &str, text: &str) -> Result<()> {
        let found = self.run(&format!("exec {system} -- /probe read {path}"))?;
        ensure!(found == text, "{path} of {system} contains {found:?}, not {text:?}");
        Ok(())
    }

    fn evidence(&self, case: &str) -> String {
        keep_logs(self.node.layout(), &case.replace("::", "-"))
    }
}

/// Replaces programs with scripts that start them with a clock that shows this time now.
fn set_clock(bin: &Path, time_s: i64) -> Result<()> {
    let offset_s = time_s - i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())?;
    fs::create_dir(bin.join("real"))?;
    for name in CLOCK_USERS.split_whitespace() {
        let program = bin.join(name);
        fs::rename(&program, bin.join("real").join(name)).with_context(|| format!("cannot move {name}"))?;
        fs::write(&program, LAUNCHER.replace("OFFSET", &format!("{offset_s:+}")))?;
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
    }
    Ok(())
}

impl<const FORMAT: u8> Fixture for SiteOfFormat<FORMAT> {
    fn start() -> Result<Self> {
        Site::open(FORMAT).map(Self)
    }

    fn wait_ready(&self) -> Result<()> {
        self.0.wait_ready()
    }

    fn end(self) -> Result<()> {
        self.0.node.shut_down()
    }

    fn evidence(&self, case: &str) -> String {
        self.0.evidence(case)
    }
}

impl<const FORMAT: u8> Fixture for LostSite<FORMAT> {
    fn start() -> Result<Self> {
        Site::unpack(FORMAT)?.start().map(Self)
    }

    fn wait_ready(&self) -> Result<()> {
        node::wait_ready(self.0.node.layout())
    }

    fn end(self) -> Result<()> {
        self.0.node.shut_down()
    }

    fn evidence(&self, case: &str) -> String {
        self.0.evidence(case)
    }
}
