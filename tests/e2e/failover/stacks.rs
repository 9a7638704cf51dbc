//! A compose stack fails over with its data, and no disk of a container has two writers.

use std::{fs, os::unix::fs::PermissionsExt as _};

use acp_dev_testkit::{objects, process, wait_for};
use anyhow::{Context as _, Result, ensure};

use crate::{
    containers,
    fixtures::{
        cluster::{Cluster, NodeId},
        world::{BOOT_LIMIT, LIMIT},
    },
};

cases! {
    slow {
        stacks_fail_over_when_the_old_node_cannot_write: fails_over;
    }
}

const COMPOSE: &str = "
name: fleet
x-acp: {pool: boxes, floating: true}
services:
  db: {image: barge, restart: always, command: httpd -f -p 5491 -h /data, volumes: ['data:/data']}
  web: {image: barge, restart: always, command: httpd -f -h /srv, depends_on: [db]}
networks: {default: {x-acp: {encrypt: false}}}
volumes: {data: }
";

fn fails_over(cluster: &Cluster) -> Result<()> {
    let (dir, pool) = (cluster.scratch("fleet")?, cluster.scratch("boxes")?);
    fs::set_permissions(&pool, fs::Permissions::from_mode(0o777))?;
    containers::make_image(&dir)?;
    containers::tool(&dir, "tar", &["-C", "image", "-cf", "box.tar", "."])?;
    fs::write(dir.join("compose.yaml"), COMPOSE)?;
    let (dir, pool) = (dir.display(), pool.display());
    let run = |at, line: &str| cluster.run(at, &format!("--yes {line}").split(' ').collect::<Vec<_>>());
    let inside = |system, script| cluster.run(NodeId::N1, &["system", "exec", system, "--", "sh", "-c", script]);
    let web_reads = |expected: &str| {
        wait_for("web to read the data of db", BOOT_LIMIT, || {
            let read = inside("fleet-web", "busybox timeout 2 busybox wget -q -O - http://db:5491/rows");
            read.map_err(|error| format!("{error:#}"))
                .and_then(|read| if read == expected { Ok(()) } else { Err(read) })
        })
    };
    run(NodeId::N1, &format!("pool create boxes --source {pool} --shared"))?;
    run(NodeId::N1, &format!("image import barge {dir}/box.tar --pool boxes"))?;
    run(NodeId::N2, &format!("apply -f {dir}"))?;
    inside("fleet-db", "echo first > /data/rows")?;

    // An open directory keeps the file system mounted after the container's end, as slow writes of cached data do.
    let program = program()?.context("db runs")?;
    let mounted = fs::File::open(format!("/proc/{program}/root/data"))?;
    cluster.cut("n1,n3|n2")?;
    wait_for("another node to find the disk in use", BOOT_LIMIT, || {
        let shown = objects::find(cluster.layout(NodeId::N1), "system", "fleet-db");
        let status = &shown.map_err(|error| format!("{error:#}"))?.unwrap_or_default()["status"];
        let is_waiting = status["reason"].as_str().is_some_and(|reason| reason.contains("in use"));
        if is_waiting && status["node"] != "n2" { Ok(()) } else { Err(status.to_string()) }
    })?;
    ensure!(self::program()?.is_none(), "db runs although its disk is mounted on a node without a lease");
    drop(mounted);
    web_reads("first\n")?;
    cluster.heal()?;
    cluster.wait_united()?;
    let plan = run(NodeId::N2, &format!("apply -f {dir} --plan"))?;
    ensure!(plan.contains("no changes"), "{plan}");

    // A container moves while it is off, and the overlay connects it with the others.
    let refused = cluster.acpctl(NodeId::N1, &["system", "move", "fleet-db", "n2"])?;
    ensure!(refused.stderr.contains("acpctl system stop fleet-db"), "{refused:?}");
    run(NodeId::N1, "snapshot create fleet-db first")?;
    inside("fleet-db", "echo second > /data/rows")?;
    for line in ["system shutdown fleet-db", "system move fleet-db n2", "system start fleet-db"] {
        run(NodeId::N1, line)?;
    }
    web_reads("second\n")?;
    run(NodeId::N1, "snapshot restore fleet-db first")?;
    web_reads("first\n")?;

    run(NodeId::N1, "stack down fleet --volumes")?;
    for line in ["image delete barge", "pool delete boxes"] {
        wait_for(line, LIMIT, || run(NodeId::N1, line).map_err(|error| format!("{error:#}")))?;
    }
    Ok(())
}

/// Returns the process of the service `db`.
fn program() -> Result<Option<i32>> {
    let is_db = |pid: &i32| {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        process::name(*pid) == "httpd" && line.split(|byte| *byte == 0).any(|word| word == b"5491")
    };
    Ok(fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).find(is_db))
}
