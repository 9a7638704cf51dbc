//! Faults in procedures whose outcome depends on a real service: the restart of the orchestrator, and the checks with which
//! storage deletes only the volumes of a job. `services/orchestrator/tests/procedures` fails every step against fakes.

use std::time::{Duration, Instant};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::{start_job, wait_for_job, words};
use crate::{
    containers::{REGISTRY, Registry},
    fixtures::{
        failpoints::{Failpoints, Mode},
        world::{LIMIT, World},
    },
    import::Upload,
};

cases! {
    slow {
        an_update_continues_after_a_crash_and_obeys_a_stop: update;
        a_rebuild_survives_faults_at_each_step: rebuild;
        an_import_survives_faults_at_each_step: import;
        an_import_whose_client_is_gone_deletes_only_its_own_volumes: abandoned_import;
    }
}

/// Program of the containers. It writes the version of its image to its disk.
const PROGRAM: &str = "sh -c 'echo v$VERSION > /data/version; echo ready; exec httpd -f -h /data'";

/// A procedure with the states that it may leave.
struct Case<'a> {
    command: &'a str,
    /// Starts the job and returns its ID, for a procedure that no single command starts.
    start: Option<&'a dyn Fn() -> Result<String>>,
    /// Creates the state before the command.
    reset: &'a dyn Fn() -> Result<()>,
    /// Checks the state after a success (`true`) or a rollback.
    check: &'a dyn Fn(bool) -> Result<()>,
}

fn run(world: &World, line: &str) -> Result<String> {
    world.node.run(&words(line))
}

/// Returns the names of the objects of a kind.
fn names(world: &World, kind: &str) -> Result<Vec<String>> {
    let all = world.node.json(&["object", "list", kind])?;
    Ok(all.as_array().into_iter().flatten().filter_map(|object| Some(object["name"].as_str()?.to_owned())).collect())
}

/// Waits until the names of a kind that contain `part` are exactly these.
fn expect(world: &World, kind: &str, part: &str, wanted: &[&str]) -> Result<()> {
    wait_for(&format!("the {kind}s {wanted:?}"), LIMIT, || {
        let mut found = names(world, kind).map_err(|error| format!("{error:#}"))?;
        found.retain(|name| name.contains(part));
        if found == wanted { Ok(()) } else { Err(format!("{found:?}")) }
    })
}

fn delete_all(world: &World, kind: &str, part: &str) -> Result<()> {
    let force = match kind {
        "system" => " --force --purge",
        "volume" => " --purge",
        _ => "",
    };
    let found = names(world, kind)?;
    found
        .iter()
        .filter(|name| name.contains(part))
        .try_for_each(|name| run(world, &format!("{kind} delete {name}{force}")).map(drop))
}

fn sweep(world: &World, case: &Case<'_>) -> Result<()> {
    let points = Failpoints::open(world.node.layout())?;
    let steps = attempt(world, &points, case, &[])?["steps"].as_array().map_or(0, Vec::len);
    ensure!(steps > 0, "`{}` has no steps", case.command);
    for faults in (1..=steps).flat_map(|step| faults_at(step, steps)) {
        attempt(world, &points, case, &faults).with_context(|| format!("`{}` with {faults:?}", case.command))?;
    }
    Ok(())
}

/// Returns the faults at one of a job's steps, each as the failpoints that cause it.
pub(super) fn faults_at(step: usize, steps: usize) -> [Vec<(&'static str, Mode, usize)>; 5] {
    [
        vec![("jobs.step.recorded", Mode::Kill, step)],
        vec![("jobs.step.ran", Mode::Kill, step)],
        vec![("jobs.step.checked", Mode::Error, step)],
        vec![("jobs.step.ran", Mode::Errors, step)],
        vec![("jobs.step.checked", Mode::Error, steps), ("jobs.undo.ran", Mode::Kill, step)],
    ]
}

/// Runs a case with faults, and returns its job. A step that keeps failing is cancelled.
fn attempt(world: &World, points: &Failpoints, case: &Case<'_>, faults: &[(&str, Mode, usize)]) -> Result<Value> {
    (case.reset)()?;
    faults.iter().try_for_each(|(point, mode, pass)| points.arm(point, *mode, *pass))?;
    let id = match case.start {
        Some(start) => start()?,
        None => world.node.json(&[words(case.command), vec!["--no-wait"]].concat())?["job"]
            .as_str()
            .context("no job")?
            .to_owned(),
    };
    let mut end = "succeeded";
    for (point, mode, _pass) in faults {
        wait_for(point, LIMIT, || if points.has_fired(point) { Ok(()) } else { Err("it was not reached") })?;
        match mode {
            Mode::Error => end = "failed",
            Mode::Errors => end = run(world, &format!("job cancel {id}")).map(|_said| "cancelled")?,
            // This resets the pause that the framework makes after each crash.
            Mode::Kill | Mode::Stop => drop(run(world, "service restart orchestrator")?),
        }
    }
    let job = wait_for_job(world, &id, end, LIMIT)?;
    faults.iter().try_for_each(|(point, _mode, _pass)| points.disarm(point))?;
    (case.check)(end == "succeeded").with_context(|| job.to_string())?;
    Ok(job)
}

/// Creates the running container `db` with the first version of its image.
fn create_container(world: &World) -> Result<Registry> {
    let registry = Registry::start(world)?;
    run(world, &format!("registry create own --host {REGISTRY} --insecure"))?;
    let line = format!(
        "system create db --image {REGISTRY}/box:1 --disk data,size=64MiB,mount=/data --check hostname --tag stack=shop --start"
    );
    world.node.run(&[words(&line), vec!["--check-interval", "1s", "--command", PROGRAM]].concat())?;
    Ok(registry)
}

fn update(world: &World) -> Result<()> {
    let registry = create_container(world)?;
    registry.publish(world, "VERSION=2")?;
    // The orchestrator restarts by itself, and continues at once.
    let points = Failpoints::open(world.node.layout())?;
    run(world, "service restart orchestrator")?;
    points.arm("jobs.step.ran", Mode::Kill, 1)?;
    let started = world.node.json(&words("system update db --image box-1 --no-wait"))?;
    let began = Instant::now();
    wait_for_job(world, started["job"].as_str().context("no job")?, "succeeded", Duration::from_secs(5))?;
    ensure!(points.has_fired("jobs.step.ran"), "it was not killed");
    eprintln!("the job has ended {:?} after its crash", began.elapsed());

    // If an operator stops the container while its new image runs, the undo does not start it.
    run(world, "system set db --check no-such-program --check-grace 10m")?;
    let started = world.node.json(&words("system update db --no-wait"))?;
    let id = started["job"].as_str().context("no job")?;
    wait_for("the start of the new image", LIMIT, || {
        let reply =
            world.call("orchestrator", "acp.jobs.Get", json!({ "id": id })).map_err(|error| format!("{error:#}"))?;
        let is_waiting = reply["job"]["step"].as_str().is_some_and(|step| step.ends_with("to become healthy"));
        if is_waiting { Ok(()) } else { Err(reply.to_string()) }
    })?;
    run(world, "system shutdown db")?;
    let job = wait_for_job(world, id, "failed", LIMIT)?;
    let db = world.show("db")?;
    let is_noted = job["result"]["notes"].to_string().contains("stays off");
    ensure!(db.spec["disks"]["root"]["image"] == "box-1" && is_noted, "{job}");
    world.wait_state("db", "stopped", LIMIT).map(drop)
}

fn rebuild(world: &World) -> Result<()> {
    let reset = || {
        delete_all(world, "system", "web")?;
        delete_all(world, "volume", "web")?;
        world.create("web")
    };
    let check = |is_done: bool| {
        let volume = &world.show("web")?.spec["disks"]["root"]["volume"];
        ensure!(volume == if is_done { "web-root-2" } else { "web-root" }, "the system has {volume}");
        expect(world, "volume", "web", &["default/web-root", "default/web-root-2"][..=usize::from(is_done)])
    };
    sweep(world, &Case { command: "system rebuild web", start: None, reset: &reset, check: &check })?;
    world.start_system("web")
}

fn import(world: &World) -> Result<()> {
    let file = world.scratch("faults")?.join("box.qcow2");
    let created =
        std::process::Command::new("qemu-img").args(["create", "-q", "-f", "qcow2"]).arg(&file).arg("2M").status()?;
    ensure!(created.success(), "qemu-img has failed");
    let upload = Upload::new(world, &file)?;
    let reset = || {
        delete_all(world, "system", "boxed")?;
        upload.discard().and_then(|()| upload.send_all())
    };
    let start = || {
        let started = upload.ask("start?wait=false", &json!({ "as": "boxed", "keep_guest_unchanged": true }), 202)?;
        Ok(started["job"].as_str().context("no job")?.to_owned())
    };
    // A system that has been created stays, also if a later step fails.
    let check = |is_done: bool| {
        let exists = names(world, "system")?.contains(&"boxed".to_owned());
        ensure!(exists || !is_done, "the system is missing");
        expect(world, "volume", "boxed", if exists { &["default/boxed-root"] } else { &[] })
    };
    sweep(world, &Case { command: "import", start: Some(&start), reset: &reset, check: &check })?;
    delete_all(world, "system", "boxed")?;
    upload.discard()?;
    upload.end()
}

/// The client ends before it has sent its disk. Meanwhile, somebody else creates a volume with that name.
fn abandoned_import(world: &World) -> Result<()> {
    let disk = |id: &str| json!({ "id": id, "limits": {}, "is_empty": false, "size_bytes": 1 << 20, "files": [] });
    let uid = "01a00000-0000-7000-8000-000000000076";
    let survey = json!({
        "name": "half", "clock": "utc", "disks": [disk("a")], "nics": [], "omitted": [], "is_complete": true,
        "has_guestfish": false, "settings": {}, "machines": [], "differences": [],
    });
    let conversion = json!({ "sizes_bytes": {}, "interfaces": {} });
    let request =
        json!({ "uid": uid, "file_name": "half.ova", "survey": survey, "options": {}, "conversion": conversion });
    let id = start_job(&world.node.socket("agent"), None, "ImportConverted", request)?;
    run(world, "volume create default/half-root --size 1MiB")?;
    let job = wait_for_job(world, &id, "failed", LIMIT + Duration::from_secs(60))?;
    ensure!(job.to_string().contains("has not sent volume default/half-root"), "{job}");
    expect(world, "volume", "half", &["default/half-root"])?;
    expect(world, "system", "half", &[])?;
    delete_all(world, "volume", "half")
}
