//! Hot-plugging while the machine monitor is killed between any two steps.

use std::{fs, thread};

use acp_dev_testkit::{varlink, wait_for};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::{
    fixtures::{
        failpoints::{Failpoints, Mode},
        world::{LIMIT, World},
    },
    systems::install,
};

cases! {
    slow {
        hot_plugged_devices_survive_any_crash: whoever_dies;
    }
}

/// Failpoint after a step in QEMU.
const STEP: &str = "vmm.apply.stepped";

/// Change, the name that QEMU lists afterwards, and whether it must be listed or missing.
type Change = (&'static [&'static str], &'static str, bool);

/// Changes to test. Each row can be repeated as a whole.
const CHANGES: [&[Change]; 3] = [
    &[
        (&["system", "set", "steps", "--disk", "data,size=64MiB"], r#""id":"disk2""#, true),
        (&["system", "set", "steps", "--disk", "data,size=96MiB"], r#""size_bytes":100663296"#, true),
        (&["system", "set", "steps", "--unset", "disk.data"], "disk2", false),
        (&["--yes", "volume", "delete", "--purge", "default/steps-data"], "disk2", false),
    ],
    &[
        (&["system", "set", "steps", "--nic", "second,network=default"], r#""id":"nic2""#, true),
        (&["system", "set", "steps", "--unset", "nic.second"], "nic2", false),
    ],
    &[
        (&["system", "set", "steps", "--cd", "steps"], "cd.0=", true),
        (&["system", "set", "steps", "--unset", "cd"], "cd.0=", false),
    ],
];

/// After each failure of the monitor, the guest gets the requested hardware and keeps running.
fn whoever_dies(world: &World) -> Result<()> {
    let disc = world.scratch("plugging")?.join("disc.iso");
    fs::write(&disc, install::disc())?;
    world.node.run(&["image", "import", "steps", disc.to_str().context("UTF-8")?])?;
    world.create("steps")?;
    world.start_system("steps")?;
    world.wait_greeting("steps", 1)?;
    let pid = world.show("steps")?.status["pid"].clone();
    let points = Failpoints::open(world.node.layout())?;
    let mut died = 0;
    for changes in CHANGES {
        for step in 1.. {
            let mut did_die = false;
            for change in changes {
                points.arm(STEP, Mode::Kill, step)?;
                make(world, *change).with_context(|| format!("{:?}, killed at step {step}", change.0))?;
                did_die |= points.has_fired(STEP);
                died += usize::from(points.has_fired(STEP));
                points.disarm(STEP)?;
            }
            if !did_die {
                break;
            }
        }
    }
    drop(points);
    ensure!(died >= 20, "it died {died} times only");
    let status = world.show("steps")?.status;
    ensure!(status["pid"] == pid && status["reason"] == "", "the guest ran on: {status}");
    world.stop_system("steps")?;
    world.delete("steps")?;
    world.node.run(&["--yes", "image", "delete", "steps"]).map(drop)
}

/// Makes a change, and immediately restarts a monitor that has died, because after several failures the framework would
/// wait longer.
fn make(world: &World, (words, said, is_there): Change) -> Result<()> {
    let uid = world.show("steps")?.uid.replace('-', "");
    let has = || -> Result<Value> {
        let units = world.units()?;
        let monitor = units.iter().find(|unit| unit["name"] == format!("vmm@{uid}")).context("it has no monitor")?;
        if matches!(monitor["status"]["state"].as_str(), Some("backoff" | "failed")) {
            world.call("framework", "acp.framework.StartUnit", json!({ "name": monitor["name"] }))?;
        }
        varlink::call(&world.node.layout().run().join(format!("vmm/{uid}.sock")), "acp.vmm.Inspect", json!({}))
    };
    thread::scope(|scope| {
        let command = scope.spawn(|| world.node.run(words));
        let done = wait_for("the change to be made", LIMIT, || {
            let has = has().map_err(|error| format!("{error:#}"))?.to_string();
            if command.is_finished() && has.contains(said) == is_there { Ok(()) } else { Err(has) }
        });
        let said = command.join().map_err(|_panic| anyhow::anyhow!("the command panicked"))??;
        ensure!(!said.contains("next start"), "the change needs a restart: {said:?}");
        done
    })
}
