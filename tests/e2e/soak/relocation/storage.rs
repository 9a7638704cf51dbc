//! The shared pool of these soak tests: a directory, or block storage on loop devices.

use std::{fs, os::unix::fs::PermissionsExt as _};

use acp_dev_testkit::wait_for;
use anyhow::Result;

use crate::{
    fixtures::{
        cluster::{Cluster, NodeId, plan},
        unique_path,
        world::{BOOT_LIMIT, World},
    },
    pools::{LoopDevices, use_loop_pool},
    soak::records,
};

/// Options of a floating guest in that pool.
pub(super) const FLOATING: [&str; 5] =
    ["--floating", "--disk", "root,image=demo-nas,pool=nas", "--disk", "data,size=8MiB,pool=nas"];

/// Starts a cluster that can have the pool.
pub(super) fn start(is_block: bool) -> Result<(Cluster, LoopDevices)> {
    let dir = unique_path("lab");
    let plan = plan(&dir, 3)?;
    if is_block {
        use_loop_pool(&plan.bin)?;
    }
    Ok((Cluster::start_in(dir.clone(), plan)?, LoopDevices(dir)))
}

/// Creates the pool, with an image.
pub(super) fn share(cluster: &Cluster, is_block: bool) -> Result<()> {
    let (directory, image) = (cluster.scratch("nas")?, fs::canonicalize(World::image_path())?);
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o777))?;
    let path = directory.to_string_lossy();
    let source = if is_block {
        ["--driver=lvm", "--source=wwn-0x1", "--nodes=n1,n2,n3"]
    } else {
        ["--shared", "--source", &path]
    };
    cluster.run(NodeId::N1, &[["pool", "create", "nas"], source].concat())?;
    cluster.run(NodeId::N1, &["image", "import", "demo-nas", &image.to_string_lossy(), "--pool", "nas"]).map(drop)
}

/// Returns the unit that provides the disks.
pub(super) fn unit(cluster: &Cluster, is_block: bool) -> Result<String> {
    if !is_block {
        return Ok("storage".to_owned());
    }
    let pool = cluster.json(NodeId::N1, &["pool", "show", "nas"])?;
    Ok(format!("block-store@{}", pool["uid"].to_string().replace(['-', '"'], "")))
}

/// Checks the records of a stopped guest in the pool. Returns the number of its boots.
pub(super) fn check(cluster: &Cluster, at: NodeId, name: &str, printed: u64) -> Result<u64> {
    let (volume, file) = (format!("nas/{name}-data"), cluster.scratch("disks")?.join(name));
    let download = || cluster.run(at, &["volume", "download", &volume, &file.to_string_lossy()]);
    // A merge may still use the disk.
    wait_for("the disk", BOOT_LIMIT, || download().map_err(|error| format!("{error:#}")))?;
    records::check(&file, printed)
}
