//! `acp-dev-load RUN STATE LIFE SYSTEMS`: checks a restarted node, then sends requests to it until it dies. It prints a
//! line for each object found, each request and each reply. The output is flushed before the next call, so the lines
//! have left the machine over the serial port.

use std::{
    io::Write as _,
    path::PathBuf,
    process::ExitCode,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use acp_dev_testkit::{
    audit::Audit,
    ledger::Line,
    load::{self, Load},
    varlink, wait_for,
};
use anyhow::{Context as _, Result};
use serde_json::json;

/// Time limit for the daemons to answer. It allows for debug builds on an emulated processor.
const ANSWER_LIMIT: Duration = Duration::from_secs(60);

fn main() -> ExitCode {
    let out = Mutex::new(std::io::stdout());
    let say = |line: Line| {
        let mut out = out.lock().unwrap_or_else(PoisonError::into_inner);
        writeln!(out, "{line}").and_then(|()| out.flush()).expect("whoever reads is there as long as the machine");
        if rustix::termios::isatty(&*out) {
            rustix::termios::tcdrain(&*out).expect("a terminal drains");
        }
    };
    match work(&say) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(Line::Wrong(format!("{error:#}")));
            ExitCode::FAILURE
        }
    }
}

fn work(say: load::ReportSink<'_>) -> Result<()> {
    let mut arguments = std::env::args_os().skip(1).map(PathBuf::from);
    let mut next = || arguments.next().context("arguments: RUN STATE LIFE SYSTEMS");
    let (run, state, life, systems) = (next()?, next()?, next()?, next()?);
    let number = |text: PathBuf| text.to_str().and_then(|text| text.parse().ok()).context("LIFE, SYSTEMS: no number");
    let load = Load { run: run.clone(), life: number(life)?, networks: 3, volumes: 1, systems: number(systems)? };
    let audit = Audit { run: run.clone(), state, with_systems: load.systems > 0 };
    ready(&audit)?;
    let found = audit.run(say)?;
    load::clear(&run, &found, say)?;
    load.run(say);
    Ok(())
}

/// Waits until the daemons answer and the pool is ready. The pool is created in the first life.
fn ready(audit: &Audit) -> Result<()> {
    let socket = |daemon: &str| audit.run.join(format!("{daemon}.sock"));
    for daemon in audit.daemons() {
        wait_for(&format!("{daemon} to answer"), ANSWER_LIMIT, || {
            varlink::call(&socket(daemon), "acp.daemon.GetHealth", json!({})).map_err(|error| format!("{error:#}"))
        })?;
    }
    wait_for("the pool to be there", ANSWER_LIMIT, || {
        let pool = json!({ "kind": "pool", "name": "default", "spec": {} });
        let made = varlink::call(&socket("cluster"), "acp.cluster.Create", pool);
        match made {
            Err(error) if !format!("{error:#}").contains("AlreadyExists") => Err(format!("{error:#}")),
            _made_or_there if audit.volumes_dir().is_ok_and(|dir| dir.is_dir()) => Ok(()),
            _made_or_there => Err("storage has not made it ready".to_owned()),
        }
    })
}
