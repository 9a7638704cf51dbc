//! Transfer of images and volumes between nodes.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use acp_dev_testkit::wait_for;
use anyhow::{Context as _, Result, ensure};

use crate::{
    containers,
    fixtures::{
        cluster::{Cluster, NodeId},
        failpoints::{Failpoints, Mode},
        world::LIMIT,
    },
    migration::volume,
};

cases! {
    slow {
        an_image_is_copied_once_to_a_node_that_needs_it: comes_once;
        a_container_starts_on_a_node_without_its_image: container;
        a_disc_moves_with_the_system_that_has_it_in_its_drive: disc;
        a_volume_is_copied_moved_uploaded_and_downloaded: volumes;
    }
}

/// Amount of incompressible data on the disk of these cases.
const DATA_MIB: u64 = 24;

/// Part of an image at which its source is killed.
const DEADLY_PIECE: usize = 7;

fn disc(cluster: &Cluster) -> Result<()> {
    let file = cluster.scratch("disc")?.join("disc.iso");
    let mut bytes = vec![0; 64 * 2048];
    bytes[32_769..32_774].copy_from_slice(b"CD001");
    fs::write(&file, bytes)?;
    cluster.run(NodeId::N1, &["image", "import", "disc", file.to_str().context("UTF-8")?])?;
    cluster
        .run(NodeId::N1, &["system", "create", "reader", "--on", "n1", "--disk", "root,size=32MiB", "--cd", "disc"])?;
    cluster.run(NodeId::N1, &["system", "move", "reader", "n2"])?;
    let nodes = cluster.json(NodeId::N1, &["image", "show", "disc"])?["spec"]["nodes"].clone();
    ensure!(nodes == serde_json::json!(["n1", "n2"]), "the disc is on {nodes}");
    cluster.run(NodeId::N1, &["--yes", "system", "delete", "--purge", "reader"])?;
    cluster.run(NodeId::N1, &["--yes", "image", "delete", "disc"]).map(drop)
}

fn comes_once(cluster: &Cluster) -> Result<()> {
    let disk = random_disk(&cluster.scratch("travel")?)?;
    cluster.run(NodeId::N1, &["image", "import", "travel", disk.to_str().context("UTF-8")?])?;
    let points = Failpoints::open(cluster.layout(NodeId::N1))?;
    points.arm("storage-worker.read.piece-sent", Mode::Kill, DEADLY_PIECE)?;
    let create = |name: &str, to: &str, more: &[&str]| {
        cluster.run(NodeId::N1, &[&["system", "create", name, "--on", to, "--image", "travel"], more].concat())
    };
    create("first", "n2", &[])?;
    ensure!(points.has_fired("storage-worker.read.piece-sent"), "the source lived");
    points.disarm("storage-worker.read.piece-sent")?;
    let said = cluster.log(NodeId::N2, "storage")?;
    let broke_off = said.lines().find(|line| line.contains("a source has failed")).context("nothing broke off")?;
    ensure!(
        !broke_off.contains("at=0 ") && !broke_off.contains("\"at\":0,"),
        "the first source has sent nothing: {broke_off}"
    );
    same_file(cluster, NodeId::N2)?;

    for name in ["second", "third", "fourth"] {
        create(name, "n3", &["--no-wait"])?;
    }
    wait_for("the disks on n3", LIMIT, || {
        let made = ["second-root", "third-root", "fourth-root"].iter().map(|name| volume(cluster, NodeId::N3, name));
        let made = made.collect::<Result<Vec<_>>>().map_err(|error| format!("{error:#}"))?;
        if made.iter().all(Option::is_some) { Ok(()) } else { Err(format!("{made:?}")) }
    })?;
    same_file(cluster, NodeId::N3)?;
    let jobs = cluster.call(NodeId::N3, "storage", "acp.jobs.List", serde_json::json!({}))?;
    let fetched = jobs["jobs"].as_array().into_iter().flatten().filter(|job| job["verb"] == "image-fetch");
    ensure!(fetched.count() == 1, "the image was copied more than once: {jobs}");
    let nodes = cluster.json(NodeId::N2, &["image", "show", "travel"])?["spec"]["nodes"].clone();
    ensure!(nodes == serde_json::json!(["n1", "n2", "n3"]), "the log contains the nodes {nodes}");

    let said = cluster.acpctl(NodeId::N1, &["image", "set", "travel", "--nodes", "n1,n2"])?;
    ensure!(said.status != 0 && said.stderr.contains("still uses this object on n3"), "{said:?}");
    for name in ["first", "second", "third", "fourth"] {
        cluster.run(NodeId::N1, &["--yes", "system", "delete", "--purge", name])?;
    }
    cluster.run(NodeId::N1, &["image", "set", "travel", "--nodes", "n1,n2"])?;
    let gone = |at: NodeId| match image(cluster, at, "travel") {
        Ok(None) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait_for("the copy on n3 to go", LIMIT, || gone(NodeId::N3))?;
    // Assign the image to a node that does not have it, and remove it from the others.
    cluster.run(NodeId::N1, &["image", "set", "travel", "--nodes", "n3"])?;
    wait_for("the copies on n1 and n2 to go", LIMIT, || gone(NodeId::N1).and_then(|()| gone(NodeId::N2)))?;
    cluster.run(NodeId::N1, &["image", "set", "travel", "--nodes", "n1,n2,n3"])?;
    same_file(cluster, NodeId::N3)?;
    let files = NodeId::ALL.into_iter().map(|at| image(cluster, at, "travel")).collect::<Result<Vec<_>>>()?;
    ensure!(files.iter().all(Option::is_some), "not every node has a copy: {files:?}");
    cluster.run(NodeId::N2, &["--yes", "image", "delete", "travel"])?;
    wait_for("the copies of all nodes to go", LIMIT, || match files.iter().flatten().find(|file| file.exists()) {
        Some(file) => Err(file.display().to_string()),
        None => Ok(()),
    })
}

fn container(cluster: &Cluster) -> Result<()> {
    let dir = cluster.scratch("box")?;
    containers::make_image(&dir)?;
    containers::tool(&dir, "tar", &["-C", "image", "-cf", "box.tar", "."])?;
    cluster.run(NodeId::N1, &["image", "import", "crate", dir.join("box.tar").to_str().context("UTF-8")?])?;
    let create = ["system", "create", "crate", "--on", "n2", "--image", "crate", "--memory", "64MiB"];
    cluster.run(NodeId::N3, &[&create[..], &["--command", "sh -c 'exec httpd -f -h /srv'", "--start"]].concat())?;
    wait_for("its program to run", LIMIT, || {
        let said = cluster.acpctl(NodeId::N3, &["system", "exec", "crate", "--", "hostname"]);
        let said = said.map_err(|error| format!("{error:#}"))?;
        if said.stdout.trim() == "crate" { Ok(()) } else { Err(format!("{said:?}")) }
    })?;
    cluster.run(NodeId::N3, &["--yes", "system", "stop", "--force", "crate"])?;
    cluster.run(NodeId::N3, &["--yes", "system", "delete", "--purge", "crate"])?;
    cluster.run(NodeId::N1, &["--yes", "image", "delete", "crate"]).map(drop)
}

fn volumes(cluster: &Cluster) -> Result<()> {
    let dir = cluster.scratch("volumes")?;
    let disk = random_disk(&dir)?;
    let (path, back) = (disk.to_str().context("UTF-8")?, dir.join("back.qcow2"));
    cluster.run(NodeId::N1, &["--node", "n2", "volume", "upload", path, "default/parcel"])?;
    cluster.run(NodeId::N2, &["volume", "copy", "default/parcel", "default/twin", "--to", "n3"])?;
    let again = cluster.acpctl(NodeId::N2, &["volume", "copy", "default/parcel", "default/twin", "--to", "n3"])?;
    ensure!(again.stderr.contains("n3: volume default/twin already exists"), "{again:?}");
    cluster.run(NodeId::N2, &["volume", "move", "default/parcel", "--to", "n1"])?;
    ensure!(volume(cluster, NodeId::N2, "parcel")?.is_none(), "the moved volume is still on n2");
    for (at, name) in [(NodeId::N3, "twin"), (NodeId::N1, "parcel")] {
        let file = volume(cluster, at, name)?.with_context(|| format!("no {name} on {}", at.name()))?;
        containers::tool(&dir, "qemu-img", &["compare", path, file.to_str().context("UTF-8")?])?;
    }
    cluster.run(NodeId::N1, &["volume", "clone", "default/parcel", "default/above", "--linked"])?;
    cluster
        .run(NodeId::N2, &["--node", "n1", "volume", "download", "default/above", back.to_str().context("UTF-8")?])?;
    containers::tool(&dir, "qemu-img", &["compare", path, back.to_str().context("UTF-8")?])?;
    for (at, name) in [(NodeId::N3, "default/twin"), (NodeId::N1, "default/above"), (NodeId::N1, "default/parcel")] {
        cluster.run(at, &["--yes", "volume", "delete", "--purge", name])?;
    }
    Ok(())
}

/// Creates a disk of 1 GiB with some MiB of random data in the middle.
fn random_disk(dir: &Path) -> Result<PathBuf> {
    let disk = dir.join("disk.qcow2");
    let script = format!(
        "rm -f disk.raw disk.qcow2; truncate -s 1G disk.raw && \
         dd if=/dev/urandom of=disk.raw bs=1M count={DATA_MIB} seek=300 conv=notrunc status=none && \
         qemu-img convert -O qcow2 disk.raw disk.qcow2 && rm disk.raw"
    );
    containers::tool(dir, "sh", &["-c", &script])?;
    Ok(disk)
}

/// Returns the file of an image in the pool `default`, if the node has it.
fn image(cluster: &Cluster, at: NodeId, name: &str) -> Result<Option<PathBuf>> {
    let uid = cluster.json(NodeId::N1, &["image", "show", name])?["uid"].as_str().context("a uid")?.replace('-', "");
    let pools = cluster.layout(at).state().join("storage/pools");
    let files = fs::read_dir(&pools)?.map(|pool| Ok(pool?.path().join("images").join(format!("{uid}.qcow2"))));
    Ok(files.collect::<Result<Vec<_>>>()?.into_iter().find(|file| file.exists()))
}

/// Checks that the node's copy is identical to the one on n1.
fn same_file(cluster: &Cluster, at: NodeId) -> Result<()> {
    let both = [NodeId::N1, at].map(|at| image(cluster, at, "travel").and_then(|file| file.context("it has no file")));
    let [ours, theirs] = both;
    let status = Command::new("cmp").arg(ours?).arg(theirs?).status()?;
    ensure!(status.success(), "the copy on {} differs", at.name());
    Ok(())
}
