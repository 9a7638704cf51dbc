//! A container whose lease ends during a slow start must not run. The end of a lease begins with the same pause as here.

use std::{fs, path::PathBuf};

use acp_dev_testkit::{process, wait_for};
use anyhow::{Context as _, Result};

use super::{REGISTRY, Registry};
use crate::fixtures::world::{LIMIT, World};

/// Script between Podman and `runc` that stays before and after `runc start`, until a file exists.
const SLOW_RUNTIME: &str = r#"#!/bin/sh
case " $* " in *" start "*) ;; *) exec /acp-container runtime "$@" ;; esac
stay() { touch /mnt/$1; until [ -e /mnt/$1.end ]; do sleep 0.05; done; rm /mnt/$1 /mnt/$1.end; }
stay before; /acp-container runtime "$@"; stay after
"#;

pub(super) fn pause(world: &World) -> Result<()> {
    let registry = Registry::start(world)?;
    let run = |arguments: &[&str]| world.node.run(arguments);
    run(&["image", "import", "tardy", &format!("docker://{REGISTRY}/box:1"), "--allow-local"])?;
    drop(registry);
    run(&["system", "create", "tardy", "--image", "tardy", "--command", "busybox sleep 1000", "--start"])?;
    run(&["system", "exec", "tardy", "--", "busybox", "true"])?;
    let files = PathBuf::from(format!("/proc/{}/root/mnt", world.show("tardy")?.status["pid"]));
    let reach = |step: &str| wait_for(step, LIMIT, || fs::metadata(files.join(step)).map(drop));
    let first = || -> Result<i32> { Ok(fs::read_to_string(files.join("first.pid"))?.trim().parse()?) };
    let state_is = |wanted: char| {
        wait_for("the state of the first process", LIMIT, || {
            let state = first().and_then(|pid| process::status(pid, "State")).map_err(|error| error.to_string())?;
            if state.starts_with(wanted) { Ok(()) } else { Err(state) }
        })
    };
    fs::write(files.join("runtime"), SLOW_RUNTIME)?;
    process::Identity::of(first()?).context("its program runs")?.signal(rustix::process::Signal::KILL)?;

    for step in ["before", "after"] {
        reach(step)?;
        run(&["system", "pause", "tardy"])?;
        state_is('T')?;
        run(&["system", "resume", "tardy"])?;
        state_is('S')?;
        fs::write(files.join(format!("{step}.end")), "")?;
    }
    wait_for("its program", LIMIT, || run(&["system", "exec", "tardy", "--", "busybox", "true"]))?;
    run(&["--yes", "system", "delete", "--purge", "--force", "tardy"])?;
    run(&["--yes", "image", "delete", "tardy"]).map(drop)
}
