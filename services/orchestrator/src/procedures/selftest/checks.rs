//! The checks of one node. A check that fails is recorded, and those that depend on it are skipped.

use std::time::Duration;

use acp_base::{Code, Failure, Name};
use acp_client::{Connection, path_problem, read_console, view};
use acp_io_daemon::new_uid;
use acp_wire_api::{
    Empty, Method,
    backup::{CreateBackup, CreateBackupRequest, RestoreBackup, RestoreBackupRequest},
    cluster::{Create, CreateRequest, GetDomain},
    hypervisor::{
        BEFORE_REVERT, MoveSystem, MoveSystemRequest, RevertSystem, RevertSystemRequest, TakeSnapshot,
        TakeSnapshotRequest,
    },
    jobs::StartedJob,
    network::ProbeHostFirewall,
};
use acp_wire_model::{Kind, notes::NOTES, repository::NO_BACKUP};
use serde_json::{Value, json};
use tokio::time::{Instant, interval, timeout};

use super::NodeTest;
use crate::calls::{HYPERVISOR, StepCalls, System, result_of, to_name};

/// The checks, in their order.
const CHECKS: [&str; 8] = ["kvm", "boot", "disk", "network", "container", "snapshot", "backup", "migration"];

/// Time limit for the first answer of a node.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// Time limit for a line of a guest. Under emulation, a busy host needs most of it for a boot.
const GUEST_LIMIT: Duration = Duration::from_secs(120);

/// Time limit of a check.
const CHECK_LIMIT: Duration = Duration::from_secs(600);

/// Interval at which a console is read.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Duration of a small synchronous write from which databases suffer, in milliseconds.
const SLOW_WRITE_MS: u64 = 100;

const MEMORY_BYTES: u64 = 128 << 20;
const DISK_BYTES: u64 = 8 << 20;

/// Result of a check that has not failed, with its detail.
enum Outcome {
    Pass(String),
    Warn(String),
    Skip(String),
}

struct Checks<'a> {
    calls: &'a StepCalls<'a>,
    test: &'a NodeTest,
    /// Connection to the node.
    acp: Connection,
    vm: Name,
}

/// Runs all checks. Fails only if the job is cancelled.
pub(super) async fn run(calls: &StepCalls<'_>, test: &NodeTest) -> Result<(), Failure> {
    let checks = Checks { calls, test, acp: calls.acp.on(Some(&test.node)), vm: test.name("vm")? };
    // An earlier attempt may have recorded some.
    for key in ["checks", "nodes"] {
        let mut rows = calls.run.output(key).as_array().cloned().unwrap_or_default();
        rows.retain(|row| row["node"] != test.node.as_str());
        calls.run.set_output(key, rows);
    }
    if !checks.check("kvm", checks.kvm()).await? {
        return checks.skip_after("kvm");
    }
    if !checks.check("boot", checks.boot()).await? {
        return checks.skip_after("boot");
    }
    checks.disks().await?;
    checks.check("network", checks.network()).await?;
    checks.check("container", checks.container()).await?;
    checks.check("snapshot", checks.snapshot()).await?;
    checks.check("backup", checks.backup()).await?;
    checks.check("migration", checks.migration()).await.map(drop)
}

impl Checks<'_> {
    fn record(&self, name: &str, result: &str, detail: &str) {
        self.calls
            .run
            .push_output("checks", json!({ "name": name, "node": self.test.node, "result": result, "detail": detail }));
    }

    fn skip_after(&self, failed: &str) -> Result<(), Failure> {
        for name in CHECKS.iter().skip_while(|name| **name != failed).skip(1) {
            self.record(name, "skip", &format!("the check {failed} has failed"));
        }
        self.calls.run.store_outputs()
    }

    /// Runs and records a check. Returns `false` if it has failed.
    async fn check(&self, name: &str, check: impl Future<Output = Result<Outcome, Failure>>) -> Result<bool, Failure> {
        let node = &self.test.node;
        self.calls.run.job.step(&format!("{node}: {name}"), None);
        let late =
            |_elapsed| Err(Failure::precondition(format!("it took too long; see: acpctl --node {node} job list")));
        let outcome = timeout(CHECK_LIMIT, Box::pin(check)).await.unwrap_or_else(late);
        match &outcome {
            Ok(Outcome::Pass(detail)) => self.record(name, "pass", detail),
            Ok(Outcome::Warn(detail)) => self.record(name, "warn", detail),
            Ok(Outcome::Skip(detail)) => self.record(name, "skip", detail),
            Err(failure) if failure.code == Code::Cancelled => return Err(failure.clone()),
            Err(failure) if failure.message.contains("acpctl ") => self.record(name, "fail", &failure.message),
            Err(failure) => self.record(name, "fail", &format!("{}; see also: acpctl health", failure.message)),
        }
        Ok(outcome.is_ok())
    }

    async fn kvm(&self) -> Result<Outcome, Failure> {
        let node = view(&self.acp.timeout(ANSWER_LIMIT).objects().get(Kind::Node, self.test.node.as_str()).await?);
        let (status, version) = (&node["status"], &node["stats"]["acp_version"]);
        let mut facts = json!({ "node": self.test.node, "acp": version });
        for field in ["cpu_name", "cpus", "memory_bytes", "accelerator", "kernel", "qemu"] {
            facts[field] = status[field].clone();
        }
        self.calls.run.push_output("nodes", facts);
        let reason = text(&status["accelerator_reason"]);
        match text(&status["accelerator"]) {
            _ if status["is_kvm_broken"] == true => Err(Failure::precondition(reason)),
            "kvm" => Ok(Outcome::Pass(format!("KVM works, on {}", text(&status["cpu_name"])))),
            "" => Ok(Outcome::Skip("the node has not finished its own test of KVM".to_owned())),
            _ => Ok(Outcome::Warn(format!("guests are emulated, and slow: {reason}"))),
        }
    }

    /// Creates and starts a system.
    async fn launch(&self, name: &Name, mut spec: Value) -> Result<(), Failure> {
        (spec["node"], spec["memory_bytes"]) = (json!(self.test.node), json!(MEMORY_BYTES));
        let uid = new_uid();
        let request = CreateRequest::new(Kind::System, name.clone(), Some(uid), spec);
        let version = self.calls.acp.service("cluster")?.of_controller().call::<Create>(request).await?.index;
        self.calls.applied(uid, version).await?;
        self.calls.start(uid).await
    }

    fn vm_spec(&self, pool: &str) -> Value {
        json!({
            "disks": { "root": { "image": self.vm }, "data": { "pool": pool, "size_bytes": DISK_BYTES } },
            "vm": { "cloud_init": { "user_data": include_str!("guest.sh") } },
        })
    }

    /// Waits until the last line of a guest about a subject has a value that is accepted.
    async fn wait_for<T>(
        &self,
        system: &Name,
        subject: &str,
        accept: impl Fn(&str) -> Option<T>,
    ) -> Result<T, Failure> {
        let (until, mut ticks, mut last) = (Instant::now() + GUEST_LIMIT, interval(LOOK_EVERY), String::new());
        while self.calls.run.wait(async { Ok(ticks.tick().await) }).await? < until {
            // The console is briefly unavailable during a restart.
            last = read_console(&self.calls.acp.at_system(system).await?, system).await.unwrap_or(last);
            if let Some(value) = last_value(&last, subject).and_then(&accept) {
                return Ok(value);
            }
        }
        let line = last.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
        let line: String = line.chars().filter(|c| !c.is_control()).take(200).collect();
        Err(Failure::precondition(format!(
            "the guest did not report \"{subject}\" within {} s; its last line was {line:?}",
            GUEST_LIMIT.as_secs()
        )))
    }

    async fn value(&self, system: &Name, subject: &str) -> Result<String, Failure> {
        self.wait_for(system, subject, |value| Some(value.to_owned())).await
    }

    /// Waits for a number that is at least `least`.
    async fn count(&self, system: &Name, subject: &str, least: u64) -> Result<u64, Failure> {
        self.wait_for(system, subject, |value| value.parse().ok().filter(|count| *count >= least)).await
    }

    async fn boot(&self) -> Result<Outcome, Failure> {
        let (mut spec, start) = (self.vm_spec("default"), Instant::now());
        spec["nics"] = json!({ "default": {} });
        self.launch(&self.vm, spec).await?;
        self.count(&self.vm, "found", 0).await?;
        Ok(Outcome::Pass(format!("a virtual machine booted in {} s", start.elapsed().as_secs())))
    }

    async fn disks(&self) -> Result<(), Failure> {
        self.check("disk", self.disk("default", &self.vm)).await?;
        let pools = match self.acp.objects().list(Kind::Pool, Vec::new()).await {
            Ok(pools) => pools,
            Err(failure) => return self.check("disk", async { Err(failure) }).await.map(drop),
        };
        for pool in pools.iter().filter(|pool| pool.name != "default") {
            let (status, name) = (self.test.status(pool), self.test.name("disk")?);
            let check = async {
                if pool.spec["driver"] == "mirror" {
                    return Ok(Outcome::Skip(format!(
                        "pool {} holds mirrors; see: acpctl mirror verify --help",
                        pool.name
                    )));
                } else if status.is_null() {
                    return Err(Failure::precondition("the node does not report it"));
                } else if status["state"] != "ready" {
                    return Err(Failure::precondition(text(&status["reason"])));
                }
                self.launch(&name, self.vm_spec(&pool.name)).await?;
                self.disk(&pool.name, &name).await
            };
            if pool.spec["nodes"].as_array().is_none_or(|nodes| nodes.contains(&json!(self.test.node))) {
                let subject = format!("pool {}", pool.name);
                self.check("disk", async { check.await.map_err(|failure| failure.about(&subject)) }).await?;
                self.test.delete(self.calls, "disk").await?;
            }
        }
        Ok(())
    }

    async fn disk(&self, pool: &str, system: &Name) -> Result<Outcome, Failure> {
        let Ok(ms) = self.value(system, "disk").await?.parse::<u64>() else {
            return Err(Failure::precondition(format!(
                "pool {pool} did not return the data that a guest wrote; check its disks, and: acpctl pool show {pool}"
            )));
        };
        let detail = format!("pool {pool} returned what was written; a synchronous write takes {ms} ms");
        Ok(if ms < SLOW_WRITE_MS { Outcome::Pass(detail) } else { Outcome::Warn(format!("{detail}, which is slow")) })
    }

    async fn network(&self) -> Result<Outcome, Failure> {
        let fail = |problem: &str| Err(Failure::precondition(format!("{problem}; see: acpctl network doctor")));
        let firewall = self.acp.call::<ProbeHostFirewall>("network", Empty {}).await?;
        if firewall.is_blocking {
            return fail(&firewall.summary);
        }
        let address = self.value(&self.vm, "address").await?;
        if address == "none" {
            return fail("the guest got no address from the network default");
        }
        if self.value(&self.vm, "resolves").await? != "yes" {
            return fail("the guest cannot resolve its own name");
        }
        let domain = self.acp.call::<GetDomain>("cluster", Empty {}).await?;
        let paths = domain
            .peers
            .iter()
            .filter_map(|peer| Some(format!("to {}: {}", peer.node, path_problem(peer, domain.mtu_bytes)?)));
        let problems: Vec<String> = paths.chain(Some(domain.problem.clone()).filter(|text| !text.is_empty())).collect();
        Ok(match problems.first() {
            None => Outcome::Pass(format!("the guest got {address} by DHCP, and resolved its name")),
            Some(problem) => Outcome::Warn(format!("{problem}; see: acpctl network doctor")),
        })
    }

    /// Also checks HTTP between two guests.
    async fn container(&self) -> Result<Outcome, Failure> {
        let (name, address) = (self.test.name("container")?, self.value(&self.vm, "address").await?);
        let Ok(address) = address.parse::<std::net::Ipv4Addr>() else {
            return Ok(Outcome::Skip("the virtual machine has no address".to_owned()));
        };
        let script = format!(
            "for _ in 1 2 3 4 5; do busybox timeout 5 /bin/busybox wget -q -O /dev/null http://{address}/ && answer=yes && break; busybox sleep 1; done; \
             echo selftest page ${{answer:-no}} .; exec busybox sleep 600"
        );
        let container = json!({ "command": format!("/bin/busybox sh -c '{script}'") });
        let spec = json!({
            "type": "container",
            "disks": { "root": { "image": name } },
            "nics": { "default": {} },
            "container": container,
            NOTES: { "tags": { NO_BACKUP: "" } },
        });
        self.launch(&name, spec).await?;
        match self.value(&name, "page").await?.as_str() {
            "yes" => Ok(Outcome::Pass("a container fetched the web page of the virtual machine".to_owned())),
            _ => Err(Failure::precondition("a container cannot reach the virtual machine; see: acpctl network doctor")),
        }
    }

    async fn snapshot(&self) -> Result<Outcome, Failure> {
        let (name, snapshot) = (self.vm.clone(), to_name("selftest")?);
        let before = self.count(&name, "wrote", 1).await?;
        let request =
            TakeSnapshotRequest { name: name.clone(), snapshot: snapshot.clone(), keep_ms: None, memory: false };
        self.acp.call::<TakeSnapshot>(HYPERVISOR, request).await?;
        // The guest may have stored one more number than it has printed.
        let latest = self.count(&name, "wrote", before).await? + 1;
        self.count(&name, "wrote", latest + 1).await?;
        let request = RevertSystemRequest { name, snapshot, disk: None, no_memory: false, restart: true };
        self.job::<RevertSystem>(HYPERVISOR, request).await?;
        // The snapshot that a revert leaves behind would prevent the migration.
        self.calls.delete_snapshot(&System::read(&self.acp, &self.vm).await?, &to_name(BEFORE_REVERT)?).await?;
        match self.count(&self.vm, "found", 1).await? {
            found if (before..=latest).contains(&found) => Ok(Outcome::Pass("a revert restored the disk".to_owned())),
            found => Err(Failure::precondition(format!(
                "after a revert, the disk had write {found} instead of one from {before} to {latest}"
            ))),
        }
    }

    async fn job<M: Method<Reply = StartedJob>>(&self, owner: &str, request: M::Request) -> Result<(), Failure> {
        let Some(id) = self.acp.call::<M>(owner, request).await?.job else { return Ok(()) };
        result_of(&self.calls.follow(&self.acp, owner, id).await?)
    }

    async fn backup(&self) -> Result<Outcome, Failure> {
        let repositories = self.acp.objects().list(Kind::Repository, Vec::new()).await?;
        let can_delete =
            |spec: &Value| spec["append_only"] != true && spec["read_only"] != true && spec["immutable_s"].is_null();
        let Some(found) = repositories.iter().find(|one| !self.test.status(one).is_null() && can_delete(&one.spec))
        else {
            let reason =
                "the node has no repository in which a test backup could be deleted; see: acpctl backup setup --help";
            return Ok(Outcome::Skip(reason.to_owned()));
        };
        let (repository, system, copy) = (to_name(&found.name)?, self.vm.clone(), self.test.name("restored")?);
        if self.test.status(found)["state"] != "ready" {
            return Err(Failure::precondition(format!(
                "repository {repository}: {}",
                text(&self.test.status(found)["reason"])
            )));
        }
        self.calls.run.set_output(&self.test.repository_key(), &repository);
        self.calls.run.store_outputs()?;
        let before = self.count(&system, "found", 0).await?.max(1);
        let request = CreateBackupRequest {
            repository: repository.clone(),
            system: system.clone(),
            keep_ms: None,
            kind: None,
            snapshot: None,
        };
        self.job::<CreateBackup>("backup", request).await?;
        let (r#as, start, isolated) = (Some(copy.clone()), true, true);
        let request =
            RestoreBackupRequest { r#as, start, isolated, ..RestoreBackupRequest::new(repository.clone(), system) };
        self.job::<RestoreBackup>("backup", request).await?;
        if self.count(&copy, "found", 0).await? < before {
            return Err(Failure::precondition(format!(
                "a backup in {repository} lacks data that the guest had written"
            )));
        }
        Ok(Outcome::Pass(format!("a backup in {repository} was restored, and booted with its data")))
    }

    async fn migration(&self) -> Result<Outcome, Failure> {
        let Some(to) = self.test.next.clone() else { return Ok(Outcome::Skip("there is no second server".to_owned())) };
        if self.calls.acp.on(Some(&to)).timeout(ANSWER_LIMIT).objects().get(Kind::Node, to.as_str()).await.is_err() {
            return Ok(Outcome::Skip(format!("the next server, {to}, does not answer; see: acpctl node list")));
        }
        let request = MoveSystemRequest {
            name: self.vm.clone(),
            to: to.clone(),
            reason: Some("selftest".to_owned()),
            pause_max_ms: None,
        };
        self.job::<MoveSystem>(HYPERVISOR, request).await?;
        let node = System::read(&self.acp, &self.vm).await?.spec.node;
        if node != to {
            return Err(Failure::precondition(format!("the guest is on {node} after its migration to {to}")));
        }
        let count = self.count(&self.vm, "wrote", 1).await?;
        self.count(&self.vm, "wrote", count + 1).await?;
        Ok(Outcome::Pass(format!("the guest moved to {node} while it ran, and kept writing")))
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the value of the last complete line `selftest SUBJECT VALUE .` of a console.
fn last_value<'a>(console: &'a str, subject: &str) -> Option<&'a str> {
    let start = format!("selftest {subject} ");
    console.lines().rev().find_map(|line| line.split_once(&start)?.1.trim_end().strip_suffix(" ."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_counts_only_when_it_is_complete() {
        let console = "\x1b[0mselftest found 0 .\r\nselftest wrote 9 .\r\nselftest wrote 1";
        assert_eq!(
            ["found", "wrote", "disk"].map(|subject| last_value(console, subject)),
            [Some("0"), Some("9"), None]
        );
    }
}
