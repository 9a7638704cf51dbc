//! The node's store of images. Only the units `pull@` and `forget@` write to it; containers share its layers.
//!
//! **Invariant**: an image has a record in `ready` only while all of it is on the disk. A container locks that record, and
//! the image stays meanwhile. Otherwise it can be deleted at any time, because the next start unpacks it again.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    os::{
        fd::OwnedFd,
        unix::{fs::MetadataExt as _, net::UnixStream},
    },
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, SystemTime},
};

use rustix::{
    fs::{Mode, OFlags, open, syncfs},
    mount::mount_bind,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    children,
    disks::remove_leftover,
    inherited::rewound,
    paths::{DIRECTORY, IMAGES},
    podman::{self, CALL_MAX},
};

/// Time for which an unused image is kept. Unpacking it again takes seconds, but keeping it needs disk space.
const UNUSED_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Time limit for unpacking one image.
const UNPACK_MAX: Duration = Duration::from_secs(3600);

/// Maximum size of a record, and the interval in which a container that waits for it checks whether it should end.
const RECORD_BYTES_MAX: u64 = 2 << 20;
const WAIT_PERIOD: Duration = Duration::from_millis(500);

/// An image in the store.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Image {
    /// Name of its record.
    record: String,
    /// Hash of its configuration, which is the same on every node.
    pub(crate) id: String,
    /// Its own settings, such as `Entrypoint` and `Healthcheck`.
    pub(crate) settings: Value,
}

fn path(name: &str) -> PathBuf {
    Path::new(IMAGES).join(name)
}

/// The work of `pull@`: adds the image in an archive, and answers with one line.
pub(crate) fn pull(archive: &OwnedFd, answer: OwnedFd) {
    let result = add(archive).map_err(|error| error.to_string());
    // The container may have been stopped.
    drop(serde_json::to_string(&result).map(|line| writeln!(UnixStream::from(answer), "{line}")));
}

/// The work of `forget@`: removes the record of a deleted archive, and the layers that no other image needs.
pub(crate) fn forget(record: &str) -> io::Result<()> {
    children::reap();
    let (turn, record) = (File::create(path("turn.lock"))?, path("ready").join(record));
    turn.lock()?;
    // A container can still run with the image that it had before a change. Then the record expires later.
    let Some(_unused) = File::open(&record).ok().filter(|file| file.try_lock().is_ok()) else { return Ok(()) };
    fs::remove_file(record)?;
    podman::configure(IMAGES, &[])?;
    sweep()
}

/// Waits for the answer of `pull@` while `goes_on`. Returns the image, and a lock that keeps it.
pub(crate) fn receive(answer: OwnedFd, goes_on: impl FnMut() -> bool) -> io::Result<Option<(Image, File)>> {
    receive_record(answer, goes_on)?.map(|found| use_private_locks().map(|()| found)).transpose()
}

/// Does the same for one of several images. [`use_private_locks`] has to follow the last one.
pub(crate) fn receive_record(answer: OwnedFd, mut goes_on: impl FnMut() -> bool) -> io::Result<Option<(Image, File)>> {
    let (answer, mut line) = (UnixStream::from(answer), Vec::new());
    answer.set_read_timeout(Some(WAIT_PERIOD))?;
    let mut answer = BufReader::new(answer.take(RECORD_BYTES_MAX));
    while answer.read_until(b'\n', &mut line).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
        if !goes_on() {
            return Ok(None);
        }
    }
    let ended = |_error| io::Error::other("the unit that unpacks it was killed; it may need more than 1 GiB of memory");
    let image = serde_json::from_slice::<Result<Image, String>>(&line).map_err(ended)?.map_err(io::Error::other)?;
    let record = File::open(path("ready").join(&image.record))?;
    record.lock_shared()?;
    Ok(Some((image, record)))
}

/// With the real locks, unpacking another image would delay every start. The lists are replaced in one step anyway.
pub(crate) fn use_private_locks() -> io::Result<()> {
    for (number, lock) in ["overlay-layers/layers.lock", "overlay-images/images.lock"].into_iter().enumerate() {
        let private = format!("{DIRECTORY}/lock{number}");
        fs::copy(path(lock), &private)?;
        mount_bind(&private, path(lock))?;
    }
    Ok(())
}

/// Returns an image that is ready, and notes its use.
fn find(record: &str) -> Option<Image> {
    let file = File::open(path("ready").join(record)).ok()?;
    file.lock_shared().and_then(|()| file.set_modified(SystemTime::now())).ok()?;
    file.metadata().ok().filter(|found| found.nlink() > 0)?;
    serde_json::from_reader(BufReader::new(file)).ok()
}

fn add(archive: &OwnedFd) -> io::Result<Image> {
    // Archives never change, so the inode and the modification time identify one. The inode of a device changes.
    // The storage service forms the same name.
    let found = rewound(archive)?.metadata()?;
    let record =
        format!("{:x}-{:x}-{:x}", if found.is_file() { found.ino() } else { 0 }, found.mtime(), found.mtime_nsec());
    if let Some(image) = find(&record) {
        return Ok(image);
    }
    let turn = File::create(path("turn.lock"))?;
    turn.lock()?;
    if let Some(image) = find(&record) {
        return Ok(image);
    }
    podman::configure(IMAGES, &[])?;
    fs::create_dir_all(path("ready"))?;
    sweep()?;
    let unpacked = unpack(archive, record);
    // The node's disk may be full.
    let swept = remove_leftover(&path("layout")).and_then(|()| if unpacked.is_ok() { Ok(()) } else { sweep() });
    unpacked.and_then(|image| swept.map(|()| image))
}

fn unpack(archive: &OwnedFd, record: String) -> io::Result<Image> {
    let layout = path("layout");
    remove_leftover(&layout).and_then(|()| fs::create_dir(&layout))?;
    // Podman copies each layer there.
    mount_bind(&layout, "/var/tmp")?;
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--no-same-owner", "--file=-", "--directory"]).arg(&layout).stdin(rewound(archive)?);
    children::check(tar)?;
    let pulled = podman::run(&["pull", "--quiet", &format!("oci:{}", layout.display())], UNPACK_MAX)?;
    let id = pulled.lines().last().unwrap_or_default().to_owned();
    // `podman image inspect` leaves out the health check of an image in OCI's format.
    let mut fields: Value = serde_json::from_slice(&fs::read(layout.join("blobs/sha256").join(&id))?)?;
    if let Some(other) = fields["architecture"].as_str().filter(|name| !["amd64", "386", ""].contains(name)) {
        return Err(io::Error::other(format!("it is for {other} processors; import the one for amd64")));
    } else if fields["rootfs"]["diff_ids"] != Value::Array(layer_hashes(&id)?) {
        // It would take the place of the real image with this ID.
        return Err(io::Error::other("its layers are not those that its configuration names; build it again"));
    }
    try_out(&id)?;
    // Otherwise `syncfs` would write this copy of the archive to the disk.
    remove_leftover(&layout)?;
    let (image, new) = (Image { record, id, settings: fields["config"].take() }, path("record.new"));
    fs::write(&new, serde_json::to_vec(&image)?)?;
    syncfs(open(IMAGES, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?)?;
    fs::rename(new, path("ready").join(&image.record)).map(|()| image)
}

/// Mounts an image, and reads the files at which Podman and `runc` would hang if they were pipes.
fn try_out(id: &str) -> io::Result<()> {
    if layer_hashes(id)?.is_empty() {
        return Ok(());
    }
    let tried = crate::users::User::find(&podman::run(&["image", "mount", id], CALL_MAX)?, "0");
    podman::run(&["image", "unmount", id], CALL_MAX).and(tried).map(drop)
}

/// Deletes the images that have not been used for a long time, and all that an interrupted attempt has left.
fn sweep() -> io::Result<()> {
    let mut ready = BTreeSet::new();
    for entry in fs::read_dir(path("ready"))? {
        let (file, path) = entry.and_then(|entry| Ok((File::open(entry.path())?, entry.path())))?;
        let is_old = || {
            file.metadata()
                .and_then(|found| found.modified())
                .is_ok_and(|used| used.elapsed().is_ok_and(|time| time > UNUSED_MAX))
        };
        if is_old() && file.try_lock().is_ok() && is_old() {
            fs::remove_file(path)?;
        } else {
            ready.extend(serde_json::from_reader::<_, Image>(BufReader::new(&file)).map(|image| image.id));
        }
    }
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    for id in list("images")?.iter().map(|image| text(&image["id"])).filter(|id| !ready.contains(id)) {
        podman::run(&["rmi", "--force", "--no-prune", &id], CALL_MAX)?;
    }
    // Podman would use such a layer again, although its files may be empty after a power failure.
    let (mut layers, mut used) = (list("layers")?, BTreeSet::new());
    let mut next: Vec<String> = list("images")?.iter().map(|image| text(&image["layer"])).collect();
    while let Some(id) = next.pop() {
        next.extend(
            layers.iter().filter(|layer| layer["id"] == id && !used.contains(&id)).map(|layer| text(&layer["parent"])),
        );
        used.insert(id);
    }
    let unused: Vec<Value> = layers.extract_if(.., |layer| !used.contains(&text(&layer["id"]))).collect();
    if !unused.is_empty() {
        let mut new = File::create(path("layers.new"))?;
        new.write_all(&serde_json::to_vec(&layers)?).and_then(|()| new.sync_all())?;
        fs::rename(path("layers.new"), path("overlay-layers/layers.json"))?;
    }
    let directories = fs::read_dir(path("overlay")).into_iter().flatten().flatten();
    let is_unused = |name: &str| name != "l" && !used.contains(name);
    directories
        .filter(|entry| entry.path().is_dir() && is_unused(&entry.file_name().to_string_lossy()))
        .try_for_each(|entry| remove_leftover(&entry.path()))
}

/// Returns the hashes of an image's layers, from the lowest one.
fn layer_hashes(id: &str) -> io::Result<Vec<Value>> {
    let (images, layers) = (list("images")?, list("layers")?);
    let layer = |id: &Value| layers.iter().find(|layer| layer["id"] == *id);
    let top = images.iter().find(|image| image["id"] == id).and_then(|image| layer(&image["layer"]));
    let chain = std::iter::successors(top, |above| layer(&above["parent"])).take(layers.len());
    let mut hashes: Vec<Value> = chain.map(|layer| layer["diff-digest"].clone()).collect();
    hashes.reverse();
    Ok(hashes)
}

/// Reads Podman's list of `images` or `layers`.
fn list(kind: &str) -> io::Result<Vec<Value>> {
    match fs::read(path(&format!("overlay-{kind}/{kind}.json"))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        read => Ok(serde_json::from_slice::<Option<_>>(&read?)?.unwrap_or_default()),
    }
}
