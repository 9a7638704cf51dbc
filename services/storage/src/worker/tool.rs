//! Calls to `qemu-img` and similar tools. They receive file descriptors, never names of files in the pool.

use std::{
    fs::File,
    io::Read as _,
    os::{
        fd::{OwnedFd, RawFd},
        unix::fs::FileExt as _,
    },
    time::Duration,
};

use acp_base::ByteSize;
use acp_core_storage::PoolFile;
use acp_io_command::{Command, ProcessError};
use acp_wire_model::{image::DiskFormat, volume::Extent};
use serde::Deserialize;

use super::{WorkerError, staged::StagedFile, store::is_device};

const PROGRAM: &str = "qemu-img";

/// Format of new layers. With subclusters of 4 KiB, the first write after a snapshot copies nothing from the layer below.
const SUBCLUSTERS: &str = "cluster_size=128k,extended_l2=on";

/// Format of a volume that QEMU fills with `block-stream`. Before version 8.2, that job aborts QEMU at a cluster of which only
/// the first subclusters are written (QEMU commit `fc6b211f92`).
const WHOLE_CLUSTERS: &str = "cluster_size=128k";

/// Creates an empty qcow2 disk of this size in the staged file, optionally with a backing file. The backing file is not opened.
pub(super) async fn create(
    staged: &StagedFile,
    size: ByteSize,
    backing: Option<&(PoolFile, DiskFormat)>,
) -> Result<(), WorkerError> {
    create_with(staged, size, backing, SUBCLUSTERS).await
}

/// Creates the empty qcow2 disk of an instant restore.
pub(super) async fn create_for_restore(staged: &StagedFile, size: ByteSize) -> Result<(), WorkerError> {
    create_with(staged, size, None, WHOLE_CLUSTERS).await
}

async fn create_with(
    staged: &StagedFile,
    size: ByteSize,
    backing: Option<&(PoolFile, DiskFormat)>,
    options: &str,
) -> Result<(), WorkerError> {
    // `qemu-img` locks and syncs the file dozens of times, which is slow on shared storage.
    let memory = rustix::fs::memfd_create("disk", rustix::fs::MemfdFlags::CLOEXEC)
        .map_err(WorkerError::errno("make the disk"))?;
    let mut command = Command::new(PROGRAM);
    let target = path(command.inherit(memory.try_clone().map_err(WorkerError::io("duplicate a descriptor"))?));
    command = command.args(["create", "-q", "-u", "-f", "qcow2", "-o", options]);
    if let Some((place, format)) = backing {
        command = command.arg("-b").arg(place.backing_name(*format)).arg("-F").arg(name(*format));
    }
    let run = command.arg(target).arg(size.bytes().to_string()).run_ok().await;
    run.map_err(|error| failed("making the disk", error))?;
    let (file, mut content) = (File::from(staged.descriptor()?), Vec::new());
    File::from(memory).read_to_end(&mut content).map_err(WorkerError::io("make the disk"))?;
    super::blocking(move || file.write_all_at(&content, 0).map_err(WorkerError::io("write the disk"))).await
}

/// Changes the name of the backing file in the header of a qcow2 file. The backing file is not opened.
pub(super) async fn set_backing(
    staged: &StagedFile,
    (place, format): &(PoolFile, DiskFormat),
) -> Result<(), WorkerError> {
    let mut command = Command::new(PROGRAM);
    let target = path(command.inherit(staged.descriptor()?));
    let command = command.args(["rebase", "-q", "-u", "-f", "qcow2", "-F", name(*format), "-b"]);
    let run = command.arg(place.backing_name(*format)).arg(target).run_ok().await;
    run.map(drop).map_err(|error| failed("linking the copied layers", error))
}

/// Creates a file system for a container in the staged file, whose length is already set. Space is allocated only when data is written.
pub(super) async fn make_files(staged: &StagedFile) -> Result<(), WorkerError> {
    let mut command = Command::new("mkfs.ext4");
    let target = path(command.inherit(staged.descriptor()?));
    let command = command.args(["-q", "-F", "-m", "0", "-E", "lazy_itable_init=1,lazy_journal_init=1"]).arg(target);
    command.run_ok().await.map(drop).map_err(|error| failed("making a file system", error))
}

/// Copies a file to the staged file. With `is_shared`, both files share their data, which only some file systems support.
pub(super) async fn copy(
    from: OwnedFd,
    staged: &StagedFile,
    is_shared: bool,
    limit: Duration,
) -> Result<(), WorkerError> {
    let mut command = Command::new("cp").time_limit(limit);
    let (source, target) = (path(command.inherit(from)), path(command.inherit(staged.descriptor()?)));
    let how = if is_shared { "--reflink=always" } else { "--sparse=always" };
    command.arg(how).arg(source).arg(target).run_ok().await.map(drop).map_err(|error| failed("copying the disk", error))
}

/// Copies the first bytes of a file or a volume to a new staged file, which has room for them. Zeros are left out.
pub(super) async fn copy_part(
    from: OwnedFd,
    bytes: u64,
    staged: &StagedFile,
    limit: Duration,
) -> Result<(), WorkerError> {
    let mut command = Command::new("dd").time_limit(limit);
    let (source, target) = (path(command.inherit(from)), path(command.inherit(staged.descriptor()?)));
    let command = command.args(["bs=1M", "iflag=count_bytes", "conv=sparse", "status=none"]);
    let run = command.args([format!("if={source}"), format!("of={target}"), format!("count={bytes}")]).run_ok().await;
    run.map(drop).map_err(|error| failed("copying the disk", error))
}

/// Enlarges a qcow2 disk, which is the first layer. `qemu-img` also needs the layers below, because the relative names in the headers
/// cannot be resolved from a descriptor.
pub(super) async fn resize(layers: Vec<(OwnedFd, DiskFormat)>, size: ByteSize) -> Result<(), ResizeError> {
    let mut command = Command::new(PROGRAM);
    let disk = chain_node(&mut command, layers);
    let run = command.args(["resize", "-q"]).arg(format!("json:{disk}")).arg(size.bytes().to_string()).run_ok().await;
    run.map(drop).map_err(|error| {
        let is_locked = error.stderr().contains("lock");
        if is_locked { ResizeError::InUse } else { ResizeError::Other(failed("enlarging the disk", error)) }
    })
}

/// Reason why a disk was not enlarged.
pub(super) enum ResizeError {
    /// Another process uses the disk.
    InUse,
    /// Any other error.
    Other(WorkerError),
}

/// Output format of a copy.
#[derive(Clone, Copy, Debug)]
pub(super) enum OutputFormat {
    /// Disk of this format.
    Disk(DiskFormat),
    /// Compressed qcow2, for read-only images.
    Image,
}

impl OutputFormat {
    const fn arguments(self) -> &'static [&'static str] {
        match self {
            Self::Disk(DiskFormat::Qcow2) => &["-O", "qcow2", "-o", SUBCLUSTERS],
            Self::Disk(DiskFormat::Raw | DiskFormat::Oci) => &["-O", "raw"],
            Self::Image => &["-c", "-O", "qcow2"],
        }
    }
}

/// Copies a chain, top layer first, to the staged file. Reports the progress in percent.
pub(super) async fn convert(
    layers: Vec<(OwnedFd, DiskFormat)>,
    staged: &StagedFile,
    packing: OutputFormat,
    limit: Duration,
    mut on_percent: impl FnMut(u32) + Send,
) -> Result<(), WorkerError> {
    let mut command = Command::new(PROGRAM).time_limit(limit);
    let target = path(command.inherit(staged.descriptor()?));
    let source = format!("json:{}", chain_node(&mut command, layers));
    let command = command.args(["convert", "-p"]).args(packing.arguments()).arg(source).arg(target);
    let run = command.run_lines(|line| percent(line).into_iter().for_each(&mut on_percent)).await;
    run.and_then(acp_io_command::Output::success).map(drop).map_err(|error| failed("copying the disk", error))
}

/// Lists the parts of the disk of the first layer in their order. `on_part` receives the number of layers above the one that contains the
/// part.
pub(super) async fn map(
    layers: Vec<(OwnedFd, DiskFormat)>,
    limit: Duration,
    mut on_part: impl FnMut(usize, Extent) + Send,
) -> Result<(), WorkerError> {
    let mut command = Command::new(PROGRAM).time_limit(limit);
    let disk = chain_node(&mut command, layers);
    let mut unclear = None;
    let on_line = |line: &str| match mapped(line) {
        Some(part) => on_part(part.depth, Extent { offset: part.start, bytes: part.length, is_zero: part.zero }),
        None => unclear = Some(line.to_owned()),
    };
    let run = command.args(["map", "--output=json"]).arg(format!("json:{disk}")).run_lines(on_line).await;
    run.and_then(acp_io_command::Output::success).map_err(|error| failed("comparing layers", error))?;
    match unclear {
        // A missing part could be one that has changed.
        Some(line) => Err(WorkerError::Defect(format!("{PROGRAM} map wrote {line:?}"))),
        None => Ok(()),
    }
}

/// Part of a disk, as `qemu-img map` describes it.
#[derive(Debug, Deserialize)]
struct MapEntry {
    start: u64,
    length: u64,
    depth: usize,
    zero: bool,
}

/// Parses a line, which contains one element of a list.
fn mapped(line: &str) -> Option<MapEntry> {
    let part: MapEntry = serde_json::from_str(line.trim_matches(['[', ']', ',', ' '])).ok()?;
    part.start.checked_add(part.length).map(|_end| part)
}

/// Writes the data of the first layer to the layer below it. The first layer does not change. Dropping the future stops the merge.
pub(super) async fn commit(layers: Vec<(OwnedFd, DiskFormat)>, limit: Duration) -> Result<(), WorkerError> {
    let mut command = Command::new(PROGRAM).time_limit(limit);
    let disk = chain_node(&mut command, layers);
    let run = command.args(["commit", "-q", "-d"]).arg(format!("json:{disk}")).run_ok().await;
    run.map(drop).map_err(|error| failed("merging two layers", error))
}

/// Checks a qcow2 file. The error [`WorkerError::Damaged`] contains the number of problems.
pub(super) async fn check(staged: &StagedFile, limit: Duration) -> Result<(), WorkerError> {
    let mut command = Command::new(PROGRAM).time_limit(limit);
    let target = path(command.inherit(staged.descriptor()?));
    let run = command.args(["check", "-q", "--output=json", "-f", "qcow2"]).arg(target).run().await;
    let output = run.map_err(|error| failed("checking the image", error))?;
    match output.status.code() {
        // Status 3 means leaked clusters, which waste space but do no harm.
        Some(0 | 3) => Ok(()),
        Some(2) => Err(WorkerError::Damaged(corruptions(&output.stdout))),
        _ => {
            tracing::info!(status = %output.status, said = output.stderr, "cannot check the image");
            Err(WorkerError::Damaged(1))
        }
    }
}

/// Reads the archive of a container image to its end.
pub(super) async fn check_archive(staged: &StagedFile, limit: Duration) -> Result<(), WorkerError> {
    let mut command = Command::new("tar").time_limit(limit);
    let source = path(command.inherit(staged.descriptor()?));
    let run = command.arg("--list").arg(format!("--file={source}")).run_ok().await;
    run.map(drop).map_err(|error| match error {
        ProcessError::Failed { .. } => {
            tracing::info!(said = error.stderr(), "cannot read an archive");
            WorkerError::Invalid("the archive of the container image is damaged or incomplete".into())
        }
        other => failed("checking the image", other),
    })
}

/// Reads the first bytes of the disk in a qcow2 file, or all of it if it is smaller. `bytes` must be a multiple of the sector size.
pub(super) async fn beginning(staged: &StagedFile, bytes: usize) -> Result<Vec<u8>, WorkerError> {
    let taken = rustix::fs::memfd_create("beginning", rustix::fs::MemfdFlags::CLOEXEC);
    let taken = taken.map_err(WorkerError::errno("create a temporary file for checking the image"))?;
    let mut command = Command::new(PROGRAM);
    let source = path(command.inherit(staged.descriptor()?));
    let target = path(command.inherit(taken.try_clone().map_err(WorkerError::io("look at the image"))?));
    let command = command.args(["dd", "-f", "qcow2", "-O", "raw", "bs=512"]).arg(format!("count={}", bytes / 512));
    let run = command.arg(format!("if={source}")).arg(format!("of={target}")).run_ok().await;
    run.map_err(|error| failed("looking at the image", error))?;
    super::inventory::head(&File::from(taken), bytes).map_err(WorkerError::io("look at the image"))
}

fn corruptions(report: &[u8]) -> u64 {
    let report: serde_json::Value = serde_json::from_slice(report).unwrap_or_default();
    report["corruptions"].as_u64().unwrap_or(1)
}

fn path(number: RawFd) -> String {
    format!("/proc/self/fd/{number}")
}

/// Describes a chain, top layer first, as a block device for QEMU.
pub(super) fn chain_node(command: &mut Command, layers: Vec<(OwnedFd, DiskFormat)>) -> serde_json::Value {
    let lowest_first = layers.into_iter().rev();
    lowest_first.fold(serde_json::Value::Null, |below, (file, format)| {
        let driver = if is_device(&file) { "host_device" } else { "file" };
        block_node((command.inherit(file), driver), format, below)
    })
}

fn block_node((number, driver): (RawFd, &str), format: DiskFormat, below: serde_json::Value) -> serde_json::Value {
    let file = serde_json::json!({ "driver": driver, "filename": path(number) });
    match format {
        // A container image is never a layer of a disk.
        DiskFormat::Raw | DiskFormat::Oci => serde_json::json!({ "driver": "raw", "file": file }),
        DiskFormat::Qcow2 => serde_json::json!({ "driver": "qcow2", "file": file, "backing": below }),
    }
}

const fn name(format: DiskFormat) -> &'static str {
    match format {
        DiskFormat::Qcow2 => "qcow2",
        DiskFormat::Raw | DiskFormat::Oci => "raw",
    }
}

/// Returns the whole percent in a line like `    (12.34/100%)`.
fn percent(line: &str) -> Option<u32> {
    let number = line.trim().strip_prefix('(')?.strip_suffix("/100%)")?;
    number.split('.').next()?.parse().ok().filter(|percent| *percent <= 100)
}

/// Wraps the error of a tool. A full file system is recognised by the error message, because the exit status does not show it.
pub(super) fn failed(doing: &'static str, source: ProcessError) -> WorkerError {
    let said = source.stderr();
    if said.contains("No space left on device") || said.contains("Disk quota exceeded") {
        return WorkerError::NoSpace { free: ByteSize(0), needed: None };
    }
    WorkerError::Tool { doing, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_read() {
        assert_eq!(percent("    (12.34/100%)"), Some(12));
        assert_eq!(percent("    (100.00/100%)"), Some(100));
        assert_eq!(percent("Image resized."), None);
    }

    #[test]
    fn the_parts_of_a_disk_are_read_line_by_line() {
        let line =
            r#"{ "start": 0, "length": 512, "depth": 1, "present": true, "zero": false, "data": true, "offset": 0}"#;
        for line in [format!("[{line},"), format!("{line},"), format!("{line}]")] {
            assert!(matches!(mapped(&line), Some(MapEntry { start: 0, length: 512, depth: 1, zero: false })), "{line}");
        }
        assert!(mapped("[").is_none());
    }

    #[test]
    fn a_chain_ends_at_the_lowest_layer() {
        let lowest = block_node((4, "file"), DiskFormat::Qcow2, serde_json::Value::Null);
        let top = block_node((3, "file"), DiskFormat::Qcow2, lowest);
        assert_eq!(top["file"]["filename"], "/proc/self/fd/3");
        assert_eq!(top["backing"]["file"]["filename"], "/proc/self/fd/4");
        assert!(top["backing"]["backing"].is_null());
        assert!(top["backing"].as_object().is_some_and(|node| node.contains_key("backing")));
    }

    #[test]
    fn any_output_of_qemu_img_is_parsed_safely() {
        acp_dev_fuzz::check(env!("CARGO_MANIFEST_DIR"), "qemu-img", |bytes| {
            let text = String::from_utf8_lossy(bytes);
            assert!(text.split(['\r', '\n']).filter_map(percent).all(|percent| percent <= 100), "{text}");
            let report: serde_json::Value = serde_json::from_slice(bytes).unwrap_or_default();
            assert_eq!(corruptions(bytes), report["corruptions"].as_u64().unwrap_or(1));
            let _any = text.lines().filter_map(mapped).count();
        });
    }
}
