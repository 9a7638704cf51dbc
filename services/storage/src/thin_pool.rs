//! Pools with the driver `lvm_thin`: XFS on one thin volume (ADR 0032). The helper `acp-thin-pool` runs the commands of
//! LVM, which need root. The pool's monitor calls it before each scan.

mod setup;

use std::{path::Path, process::ExitCode, time::Duration};

use acp_base::{Uid, sentence};
use acp_io_command::{Command, ProcessError};
use acp_wire_model::pool::split_thin_pool;
use serde::{Deserialize, Serialize};

use crate::worker::Pool;

/// Template of the helper.
pub(crate) const TEMPLATE: &str = "thin-pool";

/// Time limit of the helper. LVM checks the metadata when it activates a thin pool, which can take many minutes.
pub(crate) const LIMIT: Duration = Duration::from_secs(3_600);

/// Use of the metadata from which it is extended, in percent.
const METADATA_HIGH: u64 = 70;

/// Use of the metadata from which the pool counts as full, in percent. A thin pool without free metadata needs a repair.
const METADATA_FULL: u64 = 90;

/// Reply of the helper.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ThinSpace {
    /// Space that the thin pool can still allocate.
    pub(crate) free_bytes: u64,
    /// Problem with its remedy; empty if there is none.
    pub(crate) warning: String,
}

/// Names of a pool in LVM.
#[derive(Debug)]
pub(crate) struct ThinPool {
    pub(crate) group: String,
    name: String,
    /// Device on which ACP creates the volume group.
    disk: Option<String>,
}

impl ThinPool {
    pub(crate) fn of(pool: &Pool) -> Self {
        let source = pool.path.to_string_lossy();
        match split_thin_pool(&source) {
            Some((group, name)) => Self { group: group.to_owned(), name: name.to_owned(), disk: None },
            None => {
                Self { group: format!("acp{}", pool.uid.tail(10)), name: "data".to_owned(), disk: Some(source.into()) }
            }
        }
    }

    /// Returns the name of the thin volume with the file system.
    fn volume(&self) -> String {
        format!("{}_acp", self.name)
    }

    /// Returns the device with the file system.
    pub(crate) fn device(&self) -> String {
        format!("/dev/mapper/{}", self.mapped(&self.volume()))
    }

    /// Returns the name of a logical volume in the device mapper.
    fn mapped(&self, volume: &str) -> String {
        format!("{}-{}", self.group.replace('-', "--"), volume.replace('-', "--"))
    }

    /// Asks the kernel for the usage. Unlike `lvs`, this reads no disk.
    async fn usage(&self) -> Result<Usage, String> {
        let status = run("dmsetup", &["status", "--noflush", &format!("{}-tpool", self.mapped(&self.name))]).await?;
        Usage::parse(&status).ok_or_else(|| {
            format!(
                "the thin pool {self} has failed (see `dmesg`): check its disks, deactivate its volumes, and run: \
                 lvconvert --repair {self}"
            )
        })
    }

    fn space(&self, usage: Usage) -> ThinSpace {
        let Usage { free_bytes, metadata_percent, .. } = usage;
        let warning = format!(
            "the metadata of the thin pool {self} is over {METADATA_HIGH}% full and cannot be extended; guests are paused \
             at {METADATA_FULL}%: delete volumes, or add a disk with: vgextend {} DEVICE",
            self.group
        );
        ThinSpace {
            free_bytes: if metadata_percent < METADATA_FULL { free_bytes } else { 0 },
            warning: if metadata_percent < METADATA_HIGH { String::new() } else { warning },
        }
    }
}

impl std::fmt::Display for ThinPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.group, self.name)
    }
}

/// Usage of a thin pool by all its volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Usage {
    size_bytes: u64,
    free_bytes: u64,
    metadata_bytes: u64,
    metadata_percent: u64,
}

impl Usage {
    /// Parses the status of the kernel's target `thin-pool`. Returns `None` if the pool has failed or is read-only.
    fn parse(status: &str) -> Option<Self> {
        let words: Vec<&str> = status.split_whitespace().collect();
        let [_start, sectors, "thin-pool", _transaction, metadata, data, _root, "rw" | "out_of_data_space", ..] =
            words[..]
        else {
            return None;
        };
        let blocks = |text: &str| {
            let (used, all) = text.split_once('/')?;
            used.parse::<u64>().ok().zip(all.parse::<u64>().ok().filter(|all| *all > 0))
        };
        let ((used, chunks), (metadata_used, metadata)) = (blocks(data)?, blocks(metadata)?);
        let size_bytes = sectors.parse::<u64>().ok()? * 512;
        Some(Self {
            size_bytes,
            free_bytes: size_bytes / chunks * chunks.saturating_sub(used),
            metadata_bytes: metadata * 4096,
            metadata_percent: metadata_used * 100 / metadata,
        })
    }
}

/// Entry point of `acp-thin-pool`.
pub fn main() -> ExitCode {
    let mut fitted_bytes = None;
    acp_io_daemon::helper_main("acp-thin-pool", async |(pool, node)| reconcile(&pool, node, &mut fitted_bytes).await)
}

/// `fitted_bytes` is the size of the thin pool when the file system was last fitted to it.
async fn reconcile(pool: &Pool, node: Uid, fitted_bytes: &mut Option<u64>) -> Result<ThinSpace, String> {
    let thin = ThinPool::of(pool);
    if fitted_bytes.is_none() || !Path::new(&thin.device()).exists() {
        thin.activate(node, pool.is_prepared).await?;
    }
    let mut usage = thin.usage().await?;
    if usage.metadata_percent >= METADATA_HIGH && thin.extend_metadata(usage.metadata_bytes / 2).await.is_ok() {
        usage = thin.usage().await?;
    }
    let mut space = thin.space(usage);
    if *fitted_bytes != Some(usage.size_bytes) {
        match thin.grow(usage.size_bytes).await {
            Ok(()) => *fitted_bytes = Some(usage.size_bytes),
            Err(reason) if space.warning.is_empty() => {
                space.warning = format!("cannot grow with the thin pool {thin}: {reason}")
            }
            Err(_consequence) => {}
        }
    }
    Ok(space)
}

/// Runs a tool, and returns its output.
pub(crate) async fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let command = Command::new(program).args(arguments).env("LVM_SUPPRESS_FD_WARNINGS", "1").time_limit(LIMIT);
    command.run_ok().await.map(|output| output.text()).map_err(|error| match error {
        ProcessError::Failed { .. } => {
            format!("{program} has failed: {}", error.stderr().split_whitespace().collect::<Vec<_>>().join(" "))
        }
        other => sentence(&other),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thin_pool_counts_as_full_before_its_metadata_is() {
        let thin = ThinPool::of(&Pool::for_test("my-vg/data".into()));
        assert_eq!(thin.device(), "/dev/mapper/my--vg-data_acp");
        let space = |metadata: u32, mode: &str| {
            let status =
                format!("0 2048 thin-pool 3 {metadata}/100 4/16 - {mode} discard_passdown queue_if_no_space - 25");
            Usage::parse(&status)
                .map(|usage| thin.space(usage))
                .map(|space| (space.free_bytes, !space.warning.is_empty()))
        };
        assert_eq!(space(69, "rw"), Some((12 << 16, false)));
        assert_eq!(space(70, "rw"), Some((12 << 16, true)));
        assert_eq!(space(90, "rw"), Some((0, true)));
        assert_eq!((space(10, "ro"), Usage::parse("0 2048 thin-pool Fail")), (None, None));
    }
}
