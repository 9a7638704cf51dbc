//! Tests of the behaviour that users know from Docker: health checks, dependencies, and new images.

use std::{fs, path::PathBuf};

use acp_dev_testkit::{
    guard::{self, Options},
    wait_for,
};
use anyhow::{Result, ensure};

use super::{make_image, tool};
use crate::fixtures::world::{LIMIT, World};

cases! {
    slow {
        a_failing_health_check_does_not_stop_the_program: checks;
        a_container_waits_for_its_dependencies: dependencies;
        a_new_image_runs_no_old_code: new_images;
        a_container_on_hold_runs_no_program_until_its_restart: hold;
    }
}

/// Node with the image `box`, and a directory.
pub(super) struct Bench<'a> {
    pub(super) world: &'a World,
    pub(super) dir: PathBuf,
}

impl<'a> Bench<'a> {
    pub(super) fn new(world: &'a World) -> Result<Self> {
        let bench = Self { dir: world.scratch("bench")?, world };
        make_image(&bench.dir)?;
        bench.import("box", "")?;
        Ok(bench)
    }

    /// Changes the image in the directory with a script, and imports it.
    fn import(&self, name: &str, script: &str) -> Result<()> {
        tool(&self.dir, "sh", &["-ec", &format!("{script}\ntar -C image -cf {name}.tar .")])?;
        self.run(&format!("image import {name} DIR/{name}.tar"), 0, "")
    }

    /// Runs acpctl, and checks its exit status and its output. `DIR` stands for the directory. Quotes work as in a shell.
    pub(super) fn run(&self, line: &str, status: i32, expected: &str) -> Result<()> {
        let line = format!("--yes {}", line.replace("DIR", &self.dir.display().to_string()));
        let words = acp_wire_model::container::words(&line)?;
        let said = self.world.node.acpctl(&words.iter().map(String::as_str).collect::<Vec<_>>())?;
        let text = format!("{}{}", said.stdout, said.stderr);
        let is_expected = said.status == status && text.contains(expected);
        ensure!(is_expected, "{line} ended with {}, and should say {expected:?}: {text}", said.status);
        Ok(())
    }

    /// Runs a script in a container, and compares its output.
    pub(super) fn inside(&self, system: &str, script: &str, expected: &str) -> Result<()> {
        let said = self.world.node.run(&["system", "exec", system, "--", "sh", "-c", script])?;
        ensure!(said == expected, "{script} in {system} printed {said:?} instead of {expected:?}");
        Ok(())
    }

    /// Waits until the status of a system, as JSON, contains a text.
    pub(super) fn wait(&self, system: &str, expected: &str) -> Result<()> {
        wait_for(&format!("{expected} in the status of {system}"), LIMIT, || {
            let status = self.world.show(system).map_err(|error| format!("{error:#}"))?.status.to_string();
            if status.contains(expected) { Ok(()) } else { Err(status) }
        })
    }

    fn reboot(&self) -> Result<()> {
        self.world.node.shut_down()?;
        // Without this file, the hypervisor concludes that the host has booted.
        fs::remove_file(self.world.node.layout().state().join("hypervisor/boot"))?;
        // A node does not count as ready while a container waits.
        guard::ensure(self.world.node.layout(), &Options { node: "n1".to_owned(), host_network: false }).map(drop)
    }
}

/// Program that counts its starts. Its check counts its runs, and passes while the file `ready` exists.
const COUNTED: &str = "--image box --command \"sh -c 'echo >> /starts; exec busybox sleep 1000'\" \
    --check \"sh -c 'echo >> /checks; test -e /ready'\" --check-interval 1s --check-failures 1 --check-grace 1s";

fn checks(world: &World) -> Result<()> {
    let bench = Bench::new(world)?;
    // The program is still the first one after further failed checks.
    let survives = |name: &str| {
        bench.wait(name, "health check fails")?;
        let wait =
            "busybox rm /checks; until [ \"$(busybox wc -l < /checks)\" -ge 3 ]; do busybox usleep 100000; done 2>&-";
        bench.inside(name, &format!("{wait}; busybox wc -l < /starts"), "1\n")
    };
    let recovers_and_fails = |name: &str| {
        bench.inside(name, "busybox touch /ready", "")?;
        bench.wait(name, "\"healthy\":true")?;
        bench.inside(name, "busybox rm /ready", "")
    };
    bench.run(&format!("system create plain {COUNTED} --start"), 4, "health check fails")?;
    survives("plain")?;
    recovers_and_fails("plain")?;
    survives("plain")?;

    bench.run(&format!("system create healed {COUNTED} --restart-unhealthy --start"), 4, "health check fails")?;
    survives("healed")?;
    recovers_and_fails("healed")?;
    bench.wait("healed", "\"restarts\":1")
}

/// The database is ready when the file `ready` exists. The job takes longer than a program needs to count as running.
const STACK: &str = r#"
name: app
services:
  db:
    image: box
    restart: always
    command: sh -c 'busybox rm -f /v/ready; [ -e /v/slow ] || busybox touch /v/ready; exec busybox sleep 1000'
    healthcheck: {test: test -e /v/ready, interval: 1s, retries: 1000}
    volumes: ["data:/v"]
  job:
    image: box
    command: sh -c 'busybox sleep 4; echo job$$VERSION >> /v/log; exit STATUS'
    depends_on: {db: {condition: service_healthy}}
    volumes: ["data:/v"]
  web:
    image: box
    restart: always
    command: sh -c 'test -e /v/ready && echo web$$VERSION >> /v/log; exec busybox sleep 1000'
    depends_on: {db: {condition: service_healthy}, job: {condition: service_completed_successfully}}
    volumes: ["data:/v"]
volumes: {data: {}}
"#;

fn dependencies(world: &World) -> Result<()> {
    let bench = Bench::new(world)?;
    let apply = |job_status: &str, status, expected| {
        fs::write(bench.dir.join("compose.yaml"), STACK.replace("STATUS", job_status))?;
        bench.run("apply -f DIR/compose.yaml", status, expected)
    };
    let log = |expected| bench.inside("app-db", "echo $(busybox cat /v/log)", expected);
    apply("3", 4, "status 3")?;
    log("job\n")?;
    bench.run("system start app-web", 4, "waits for app-job to complete")?;
    bench.run("system restart app-web", 4, "waits for app-job to complete")?;
    bench.reboot()?;
    bench.wait("app-web", "waits for app-job to complete (its program has ended with status 3)")?;
    bench.wait("app-db", "\"healthy\":true")?;
    log("job\n")?;

    apply("0", 0, "job  completed")?;
    log("job job web\n")?;

    // The start order alone would release the application after a minute. The job is not repeated.
    bench.inside("app-db", "busybox touch /v/slow", "")?;
    bench.reboot()?;
    bench.wait("app-db", "\"healthy\":false")?;
    bench.inside("app-db", "busybox sleep 65", "")?;
    bench.wait("app-web", "waits for app-db to become healthy")?;
    bench.inside("app-db", "busybox touch /v/ready", "")?;
    bench.wait("app-web", "\"healthy\":true")?;
    log("job job web web\n")?;

    // An update runs the job of the new version before the application.
    bench.import("two", "umoci config --image image:1 --config.env VERSION=2")?;
    bench.run("system update app-job app-web --image two", 0, "app-job has completed with image two")?;
    log("job job web web job2 web2\n")?;
    bench.run("system rename app-job app-migrate", 4, "the compose file of stack app decides its name")
}

/// Script that gives the image the file `/app/version`, and a volume with a file.
fn version(number: u8) -> String {
    format!(
        "mkdir -p new/app new/data; echo {number} | tee new/app/version > new/data/seed
         umoci insert --image image:1 new /; umoci config --image image:1 --config.volume /data"
    )
}

fn new_images(world: &World) -> Result<()> {
    let bench = Bench::new(world)?;
    bench.import("one", &version(1))?;
    bench.import("two", &version(2))?;
    // Changing the owner copies the file to the upper layer.
    let program = "--command \"sh -c 'busybox chown -R 33 /app; exec busybox sleep 1000'\"";
    let state = "echo $(busybox cat /app/version /data/seed /data/rows /note 2>&-)";
    for (name, disk) in [("bare", ""), ("whole", "--disk own,size=32MiB,mount=/")] {
        bench.run(&format!("system create {name} --image one {program} {disk} --start"), 0, "")?;
        bench.inside(name, "echo rows > /data/rows; echo note > /note", "")?;
        bench.run(&format!("system update {name} --image two"), 0, "")?;
        bench.inside(name, state, "2 1 rows\n")?;
        bench.run(&format!("system log {name}"), 0, "set aside for 7 days")?;
        bench.run(&format!("system update {name} --rollback"), 0, "")?;
        bench.inside(name, state, "1 1 rows note\n")?;
    }
    // The same holds without `update`, and a new disk takes over the files of the volume.
    bench.run("system set bare --image two --disk data,size=32MiB,mount=/data", 0, "")?;
    bench.run("system restart bare", 0, "")?;
    bench.inside("bare", state, "2 1 rows\n")?;

    // A volume without a name is kept too.
    let apply = |image: &str| {
        let service = format!("{{image: {image}, command: busybox sleep 1000, volumes: [/cache]}}");
        fs::write(bench.dir.join("compose.yaml"), format!("{{name: app, services: {{web: {service}}}}}"))?;
        bench.run("apply -f DIR/compose.yaml", 0, "")
    };
    apply("one")?;
    bench.inside("app-web", "echo kept > /cache/file; echo note > /note", "")?;
    apply("two")?;
    bench.inside("app-web", &format!("{state}; busybox cat /cache/file"), "2 1\nkept\n")
}

fn hold(world: &World) -> Result<()> {
    let bench = Bench::new(world)?;
    let program = "--command \"sh -c 'echo ran > /note; exec busybox sleep 1000'\"";
    bench.run("system create held --image box --firmware uefi", 64, "vm.firmware: containers do not support")?;
    bench.run(&format!("system create held --image box {program} --anti-affinity group --stop-timeout 2s"), 0, "")?;
    let version = || Ok::<_, anyhow::Error>(world.node.json(&["system", "show", "held"])?["version"].clone());
    let declared = version()?;
    bench.run("system start held --hold", 0, "")?;
    bench.wait("held", r#""healthy":true"#)?;
    bench.inside("held", "busybox cat /note 2>&- || true", "")?;
    bench.run("system list --where hold=yes --where anti_affinity=group", 0, "held")?;
    bench.run("system start held", 4, "to start its program: acpctl system restart held")?;
    bench.run("system restart held", 0, "")?;
    bench.wait("held", r#""healthy":true"#)?;
    bench.inside("held", "busybox cat /note", "ran\n")?;
    bench.run("system start held --hold", 4, "it is running")?;
    bench.run("system forget-copy held root", 4, "has no unused copy")?;
    bench.run("event list", 0, "no longer on hold")?;
    ensure!(version()? == declared, "a hold has changed the version of the spec");
    Ok(())
}
