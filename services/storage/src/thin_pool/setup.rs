//! Creates, activates and grows the thin volume of a pool.
//!
//! **Invariants**: the volume gets its name after it was formatted, and is never formatted again. Nothing is removed. A
//! pool that was prepared before is not created again. Each step can be interrupted and repeated. Only the node
//! in the tag of a volume activates it, because two hosts on one LUN would destroy the thin pool.

use std::path::Path;

use acp_base::{ByteSize, Uid, sentence};
use acp_io_command::Command;
use serde::Deserialize;

use super::{ThinPool, run};

/// Beginning of the tag of the volumes that ACP has created. The ID of the node follows.
const TAG: &str = "acp_node=";

/// Minimum size of a thin pool. XFS needs 300 MiB.
const SIZE_MIN: ByteSize = ByteSize::mib(400);

/// Tools, by their packages.
const TOOLS: [(&str, &str); 3] = [("lvm2", "lvm"), ("thin-provisioning-tools", "thin_check"), ("xfsprogs", "mkfs.xfs")];

/// Logical volume, as `lvs` reports it.
#[derive(Debug, Deserialize)]
struct LogicalVolume {
    lv_name: String,
    lv_size: String,
    lv_tags: String,
    segtype: String,
    pool_lv: String,
}

impl LogicalVolume {
    fn size_bytes(&self) -> u64 {
        self.lv_size.parse().unwrap_or_default()
    }
}

/// Returns the size of the volume. If it is the only one, its file system is full before the thin pool is.
const fn volume_mib(pool_bytes: u64) -> u64 {
    (pool_bytes >> 20) * 97 / 100
}

impl ThinPool {
    /// Activates the volume. Creates what is missing, unless the pool was prepared before.
    pub(super) async fn activate(&self, node: Uid, is_prepared: bool) -> Result<(), String> {
        let missing = TOOLS.iter().filter(|(_package, tool)| !Path::new("/usr/sbin").join(tool).exists());
        let missing: Vec<&str> = missing.map(|(package, _tool)| *package).collect();
        if !missing.is_empty() {
            return Err(format!("this node lacks tools for LVM: apt install {}", missing.join(" ")));
        }
        let (volume, volumes, tag) = (self.volume(), self.volumes().await?, format!("{TAG}{node}"));
        if !self.has_own(&volumes, &volume, &tag)? {
            if is_prepared {
                return Err(format!(
                    "the logical volume {} is missing: attach its disks, or rename it back",
                    self.qualified(&volume)
                ));
            }
            self.create(volumes, &tag).await?;
            // Another node may have done the same on this LUN.
            self.has_own(&self.volumes().await?, &volume, &tag)?;
        }
        self.activate_volume(&volume).await
    }

    /// Enlarges the volume and its file system to fit a thin pool of this size.
    pub(super) async fn grow(&self, pool_bytes: u64) -> Result<(), String> {
        let (device, wanted_mib) = (self.device(), volume_mib(pool_bytes));
        let size = run("blockdev", &["--getsize64", &device]).await?;
        if size.trim().parse::<u64>().is_ok_and(|bytes| bytes >> 20 < wanted_mib) {
            run("lvextend", &["--size", &format!("{wanted_mib}m"), &self.qualified(&self.volume())]).await?;
        }
        // XFS grows only through a mount point. The worker shares the options of the first mount.
        let script = r#"mount -t xfs -o discard,nodev,nosuid "$0" /mnt && xfs_growfs -d /mnt"#;
        run("unshare", &["--mount", "sh", "-c", script, &device]).await.map(drop)
    }

    pub(super) async fn extend_metadata(&self, bytes: u64) -> Result<(), String> {
        run("lvextend", &["--poolmetadatasize", &format!("+{bytes}b"), &self.to_string()]).await.map(drop)
    }

    async fn create(&self, mut volumes: Vec<LogicalVolume>, tag: &str) -> Result<(), String> {
        if let Some(disk) = self.disk.as_ref().filter(|_| volumes.is_empty()) {
            self.create_thin_pool(disk).await?;
            volumes = self.volumes().await?;
        }
        let pool = volumes.iter().find(|found| found.lv_name == self.name && found.segtype == "thin-pool");
        let missing = || format!("this node has no thin pool {self}; to list them: lvs --select segtype=thin-pool");
        let (pool_bytes, new) = (pool.ok_or_else(missing)?.size_bytes(), format!("{}_new", self.volume()));
        if pool_bytes < SIZE_MIN.0 {
            return Err(format!("the thin pool {self} is smaller than {SIZE_MIN}: enlarge it with lvextend"));
        }
        if !self.has_own(&volumes, &new, tag)? {
            let size = format!("--virtualsize={}m", volume_mib(pool_bytes));
            run("lvcreate", &["--thin", &size, "--name", &new, "--addtag", tag, &self.to_string()]).await?;
        }
        self.activate_volume(&new).await?;
        run("mkfs.xfs", &["-q", "-f", &format!("/dev/mapper/{}", self.mapped(&new))]).await?;
        run("lvrename", &[&self.group, &new, &self.volume()]).await.map(drop)
    }

    /// Creates a volume group with a thin pool. A twentieth stays free, so that the metadata can grow.
    async fn create_thin_pool(&self, disk: &str) -> Result<(), String> {
        if run("vgs", &[&self.group]).await.is_err() {
            check_empty(disk).await?;
            run("vgcreate", &["--setautoactivation=n", &self.group, disk]).await?;
        }
        // XFS never reads blocks that it has not written, so new chunks need no zeros.
        let options = ["--type=thin-pool", "--extents=95%FREE", "--zero=n", "--name", &self.name];
        run("lvcreate", &[&options[..], &[&self.group]].concat()).await?;
        run("lvchange", &["--errorwhenfull=y", &self.to_string()]).await.map(drop)
    }

    async fn activate_volume(&self, volume: &str) -> Result<(), String> {
        run("lvchange", &["--activate", "y", &self.qualified(volume)]).await.map(drop)
    }

    /// Returns whether a volume exists. Fails unless this node has created it in this thin pool.
    fn has_own(&self, volumes: &[LogicalVolume], name: &str, own_tag: &str) -> Result<bool, String> {
        let Some(found) = volumes.iter().find(|found| found.lv_name == name) else { return Ok(false) };
        let volume = self.qualified(name);
        match found.lv_tags.split(',').find(|tag| tag.starts_with(TAG) && found.pool_lv == self.name) {
            Some(tag) if tag == own_tag => Ok(true),
            Some(tag) => Err(format!(
                "the logical volume {volume} belongs to another node, and nodes cannot share a thin pool; if no other host can \
                 reach its disks, run: lvchange --deltag {tag} --addtag {own_tag} {volume}"
            )),
            None => Err(format!("the logical volume {volume} does not belong to ACP: rename it with lvrename")),
        }
    }

    async fn volumes(&self) -> Result<Vec<LogicalVolume>, String> {
        let (fields, group) =
            ("--options=lv_name,lv_size,lv_tags,segtype,pool_lv", format!("vg_name=\"{}\"", self.group));
        let report =
            run("lvs", &["--reportformat=json", "--units=b", "--nosuffix", fields, "--select", &group]).await?;
        let report = serde_json::from_str::<serde_json::Value>(&report);
        let volumes = report.and_then(|report| Vec::deserialize(&report["report"][0]["lv"]));
        volumes.map_err(|error| format!("cannot read the report of lvs: {error}"))
    }

    fn qualified(&self, volume: &str) -> String {
        format!("{}/{volume}", self.group)
    }
}

/// Returns an error unless this is a device on which `blkid` recognises nothing.
async fn check_empty(disk: &str) -> Result<(), String> {
    if !disk.starts_with("/dev/") || !Path::new(disk).exists() {
        return Err(format!("{disk} does not exist: attach it, or choose another device"));
    }
    let probe = Command::new("blkid").args([
        "--probe",
        "--no-part-details",
        "--output=value",
        "--match-tag=TYPE",
        "--match-tag=PTTYPE",
        disk,
    ]);
    let found = probe.run().await.map_err(|error| sentence(&error))?;
    if crate::worker::finds_nothing(&found) {
        return crate::worker::check_size(disk, SIZE_MIN);
    }
    Err(match found.success().map_err(|error| sentence(&error))?.text().lines().next().unwrap_or("something") {
        "LVM2_member" => format!("{disk} already belongs to LVM: name its thin pool as GROUP/POOL, which `lvs` lists"),
        what => sentence(&crate::worker::WorkerError::Holds { device: disk.to_owned(), what: what.to_owned() }),
    })
}
