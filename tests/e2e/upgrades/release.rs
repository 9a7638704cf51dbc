//! A cluster of the last release gets this version node by node, and the release again.

use std::{fs, path::Path};

use acp_dev_fixtures::earlier;
use acp_dev_testkit::{node, wait_for};
use anyhow::{Result, ensure};

use crate::{
    backups::USER,
    containers,
    fixtures::{
        cluster::{Cluster, NodeId, plan_with},
        run_in, unique_path,
        world::{BOOT_LIMIT, programs},
    },
};

cases! {
    slow {
        the_last_release_reads_what_this_version_writes_until_the_level_is_raised: || run_in(released()?, forward_and_back);
    }
}

const NODES: [NodeId; 3] = [NodeId::N3, NodeId::N2, NodeId::N1];

/// Starts a cluster of the last release, in which each node has programs of its own.
fn released() -> Result<Cluster> {
    let (dir, old) = (unique_path("lab"), earlier::last_release()?);
    let plan = plan_with(&dir, 3, &old)?;
    NODES.iter().try_for_each(|node| node::install(&old, &plan.bin.join(node.name())))?;
    Cluster::start_in(dir, plan)
}

fn run(cluster: &Cluster, at: NodeId, line: &str) -> Result<String> {
    cluster.run(at, &line.split(' ').collect::<Vec<_>>())
}

/// Gives a node other programs, as the manual describes it.
fn install(cluster: &Cluster, at: NodeId, programs: &Path) -> Result<()> {
    node::install(programs, &cluster.bin().join(at.name()))?;
    run(cluster, at, "service restart --outdated")?;
    cluster.wait_united()
}

/// Returns the format of a new kit.
fn kit_format(cluster: &Cluster) -> Result<serde_json::Value> {
    Ok(serde_json::from_str::<serde_json::Value>(&run(cluster, NodeId::N1, "repository kit nas")?)?["format"].take())
}

fn forward_and_back(cluster: &Cluster) -> Result<()> {
    let (old, new, n1) = (earlier::last_release()?, programs(), NodeId::N1);
    let (nas, work) = (cluster.scratch("nas")?, cluster.scratch("work")?);
    std::os::unix::fs::chown(&nas, Some(USER), None)?;
    containers::make_image(&work)?;
    containers::tool(&work, "tar", &["-C", "image", "-cf", "box.tar", "."])?;
    run(cluster, n1, &format!("repository create nas --location {}", nas.display()))?;
    run(cluster, n1, &format!("image import box {}", work.join("box.tar").display()))?;
    let create = "system create wiki --on n1 --image box --memory 64MiB --start --command".split(' ');
    cluster.run(n1, &create.chain(["busybox sleep 9999"]).collect::<Vec<_>>())?;
    let write =
        |word: &str| cluster.run(n1, &["system", "exec", "wiki", "--", "sh", "-c", &format!("echo {word} >/word")]);
    let expect = |system: &str, word: &str| {
        let read = || run(cluster, n1, &format!("system exec {system} -- busybox cat /word"));
        let found = wait_for("the container to run", BOOT_LIMIT, || read().map_err(|error| format!("{error:#}")))?;
        ensure!(found.trim() == word, "{system} has {found:?} instead of {word:?}");
        Ok(())
    };
    write("old")?;
    run(cluster, n1, "snapshot create wiki old")?;

    for node in NODES {
        install(cluster, node, &new)?;
        // Changes of both versions reach both.
        for (at, other) in [(node, n1), (n1, node)] {
            let name = format!("from-{}-{}", at.name(), node.name());
            if run(cluster, other, &format!("firewall show {name}")).is_err() {
                run(cluster, at, &format!("firewall create {name}"))?;
            }
            let show = || run(cluster, other, &format!("firewall show {name}")).map_err(|error| format!("{error:#}"));
            wait_for("the change to arrive", BOOT_LIMIT, show)?;
        }
    }
    write("new")?;
    let archive = work.join("wiki.tar");
    for line in ["snapshot create wiki new", "backup create nas/wiki", &format!("export wiki {}", archive.display())] {
        run(cluster, n1, line)?;
    }
    ensure!(kit_format(cluster)? == 1, "the last release would refuse the kit");
    write("later")?;

    NODES.iter().try_for_each(|node| install(cluster, *node, &old))?;
    expect("wiki", "later")?;
    run(cluster, n1, "--yes snapshot restore wiki new")?;
    expect("wiki", "new")?;
    run(cluster, n1, "backup restore nas/wiki --as copy --on n1 --start")?;
    expect("copy", "new")?;
    run(cluster, n1, &format!("import {} imported --trust", archive.display()))?;

    install(cluster, n1, &new)?;
    let refused = cluster.acpctl(n1, &["--yes", "upgrade", "finish"])?;
    ensure!(refused.status != 0 && refused.stderr.contains("n2"), "two nodes are old: {refused:?}");
    [NodeId::N2, NodeId::N3].iter().try_for_each(|node| install(cluster, *node, &new))?;
    run(cluster, n1, "--yes upgrade finish")?;
    ensure!(kit_format(cluster)? == 3, "the level has not reached the writer of kits");
    run(cluster, n1, "--yes snapshot restore wiki old")?;
    expect("wiki", "old")?;
    fs::remove_dir_all(work)?;
    Ok(())
}
