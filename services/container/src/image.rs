//! Files of the container: its image, which is unpacked once per node, and an overlay with the files that the container
//! has written.
//!
//! **Invariant**: an unpacked image is complete or does not exist, and is never deleted while it is in use. It can be
//! deleted at any other time: the files of the container do not need it before the next start, which unpacks the image
//! again.

use std::{
    ffi::CString,
    fs::{self, File},
    io,
    os::{fd::OwnedFd, unix::fs::MetadataExt as _},
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, SystemTime},
};

use rustix::{
    fs::{FlockOperation, flock, syncfs},
    mount::{MountFlags, mount},
};
use serde_json::{Value, json};

use crate::{
    children,
    console::Console,
    disks::ensure_directory,
    error::{ContainerError, ErrorContext as _},
    inherited::rewound,
    layer,
    scratch::ROOT,
};

/// Directory of unpacked images, below the directory of all containers.
const IMAGES: &str = "images";

/// Time for which an unused unpacked image is kept. Unpacking it again takes seconds, but keeping it needs disk space.
const UNUSED_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// An unpacked image, which is kept while this value exists.
#[derive(Debug)]
pub(crate) struct Image {
    directory: PathBuf,
    _in_use: File,
}

impl Image {
    /// Returns the unpacked image. Unpacks it if necessary. Other containers wait meanwhile, because they may use the
    /// same image.
    pub(crate) fn open(archive: &OwnedFd, console: &Console) -> Result<Self, ContainerError> {
        let name = name(archive).trying("check its image")?;
        let directory = Path::new(IMAGES).join(name);
        let turn = File::create(Path::new(IMAGES).join(".lock")).trying("lock the directory of images")?;
        flock(&turn, FlockOperation::LockExclusive).trying("lock the directory of images")?;
        sweep();
        let half = Path::new(IMAGES).join(".half");
        // This directory may exist after an interrupted attempt. Only the holder of the lock uses it.
        drop(fs::remove_dir_all(&half));
        if !directory.exists() {
            console.say("unpacking its image");
            unpack(archive, &half, &directory)?;
        }
        let in_use = File::open(&directory).trying("use its unpacked image")?;
        flock(&in_use, FlockOperation::LockShared).trying("use its unpacked image")?;
        in_use.set_modified(SystemTime::now()).trying("mark its image as used")?;
        Ok(Self { directory, _in_use: in_use })
    }

    /// Returns the configuration of the image for `runc`.
    pub(crate) fn description(&self) -> Result<Value, ContainerError> {
        read_json(&self.directory.join("bundle/config.json")).trying("read the configuration of its image")
    }

    /// Returns the image's own settings, such as `Entrypoint`.
    pub(crate) fn settings(&self) -> Result<Value, ContainerError> {
        let mut all = read_json(&self.directory.join("image.json")).trying("read the settings of its image")?;
        Ok(all["config"].take())
    }

    /// Mounts the image's files, with an overlay for the files that this container writes. These are in the directory
    /// `own`.
    pub(crate) fn mount(&self, own: &str, console: &Console) -> Result<(), ContainerError> {
        let identity = fs::read(self.directory.join("image.json")).trying("read the settings of its image")?;
        let layer = layer::select(Path::new(own), &identity, SystemTime::now(), |text| console.say(text));
        let layer = layer.trying("create the directory for its changes")?;
        let files = self.directory.join("bundle/rootfs");
        ensure_directory(&files).trying("use its unpacked image")?;
        let (files, layer) = (files.display(), layer.display());
        let layers = format!("userxattr,lowerdir={files},upperdir={layer}/written,workdir={layer}/work");
        let layers = CString::new(layers).map_err(io::Error::from).trying("prepare the mount of its files")?;
        mount("container", ROOT, "overlay", MountFlags::empty(), layers.as_c_str()).trying("mount its files")
    }
}

/// Returns the directory name for an archive. Archives never change, so the inode and the modification time identify
/// one.
fn name(archive: &OwnedFd) -> io::Result<String> {
    let metadata = rewound(archive)?.metadata()?;
    Ok(format!("{:x}-{:x}-{:x}", metadata.ino(), metadata.mtime(), metadata.mtime_nsec()))
}

/// Unpacks an archive into `half`, and moves that to its final path. After a failure, everything is deleted, because
/// the node's disk may be full.
fn unpack(archive: &OwnedFd, half: &Path, directory: &Path) -> Result<(), ContainerError> {
    let unpacked = unpack_into(half, archive);
    let placed = unpacked.and_then(|()| fs::rename(half, directory).trying("rename its unpacked image"));
    placed.inspect_err(|_problem| drop(fs::remove_dir_all(half)))
}

fn unpack_into(half: &Path, archive: &OwnedFd) -> Result<(), ContainerError> {
    let layout = half.join("layout");
    fs::create_dir_all(&layout).trying("create the directory for its image")?;
    let archive = rewound(archive).trying("read its image")?;
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--no-same-owner", "--file=-", "--directory"]).arg(&layout).stdin(archive);
    run(tar).trying("unpack its image")?;
    check_plain(&layout).trying("unpack its image")?;
    name_it(&layout).trying("find the image in its archive")?;
    let mut umoci = Command::new("umoci");
    umoci.arg("unpack").arg("--image").arg(format!("{}:image", layout.display())).arg(half.join("bundle"));
    run(umoci).trying("unpack its image")?;
    keep_settings(&layout, &half.join("image.json")).trying("keep the settings of its image")?;
    fs::remove_dir_all(&layout).trying("delete the archive of its image")?;
    // Otherwise a power failure could leave the directory with empty files.
    File::open(half).and_then(|half| Ok(syncfs(half)?)).trying("write its unpacked image to the disk")
}

/// Rejects everything except files and directories. A link could lead to files of other containers, and reading a pipe
/// would block forever, together with all containers that wait for the lock.
fn check_plain(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            check_plain(&entry.path())?;
        } else if !kind.is_file() {
            return Err(io::Error::other("the archive contains something other than files"));
        }
    }
    Ok(())
}

/// Sets the name of the first image in a layout to the one used for unpacking. Archives have other names, or none.
fn name_it(layout: &Path) -> io::Result<()> {
    let path = layout.join("index.json");
    let mut index = read_json(&path)?;
    let mut first = index["manifests"][0].take();
    if !first.is_object() {
        return Err(io::Error::other("it contains no image"));
    }
    first["annotations"] = json!({ "org.opencontainers.image.ref.name": "image" });
    index["manifests"] = json!([first]);
    fs::write(path, index.to_string())
}

/// Moves the configuration of the image in a layout to a file. `umoci` does not keep the entry point apart from the
/// arguments.
fn keep_settings(layout: &Path, file: &Path) -> io::Result<()> {
    let blob = |descriptor: &Value| {
        let digest = descriptor["digest"].as_str().and_then(|digest| digest.strip_prefix("sha256:"));
        let digest = digest.filter(|digest| digest.bytes().all(|byte| byte.is_ascii_hexdigit()));
        digest
            .map(|digest| layout.join("blobs/sha256").join(digest))
            .ok_or_else(|| io::Error::other("a digest is invalid"))
    };
    let manifest = read_json(&blob(&read_json(&layout.join("index.json"))?["manifests"][0])?)?;
    fs::rename(blob(&manifest["config"])?, file)
}

fn read_json(path: &Path) -> io::Result<Value> {
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

/// Deletes unpacked images that have not been used for a long time.
fn sweep() {
    for entry in fs::read_dir(IMAGES).into_iter().flatten().flatten() {
        let path = entry.path();
        let is_old = |used: SystemTime| used.elapsed().is_ok_and(|unused| unused > UNUSED_MAX);
        let Ok(directory) = File::open(&path) else { continue };
        let used = directory.metadata().ok().filter(fs::Metadata::is_dir).and_then(|data| data.modified().ok());
        if used.is_some_and(is_old) && flock(&directory, FlockOperation::NonBlockingLockExclusive).is_ok() {
            // The next call deletes the remaining files.
            drop(fs::remove_dir_all(path));
        }
    }
}

pub(crate) fn run(command: Command) -> io::Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    let (status, said) = children::run(command).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            io::Error::other(format!("{program} is not installed on this node: apt install {program}"))
        }
        _ => error,
    })?;
    let said = said.lines().last().unwrap_or_default().trim();
    if status == 0 { Ok(()) } else { Err(io::Error::other(format!("{program}: {said}"))) }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn an_image_that_cannot_be_unpacked_leaves_nothing() {
        children::reap();
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (source, half) = (directory.path().join("oci-layout"), directory.path().join("half"));
        File::create(&source).and_then(|mut file| file.write_all(&[1; 4096])).expect("written");
        let archive = directory.path().join("archive");
        let mut tar = Command::new("tar");
        tar.arg("--create").arg("--file").arg(&archive).arg("--directory").arg(directory.path()).arg("oci-layout");
        run(tar).expect("packed");
        let archive = OwnedFd::from(File::open(archive).expect("there"));
        let problem = unpack(&archive, &half, &directory.path().join("image")).expect_err("there is no image in it");
        assert!(problem.to_string().starts_with("cannot find the image in its archive"), "{problem}");
        assert!(!half.exists(), "what was unpacked is still there");
    }
}
