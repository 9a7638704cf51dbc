//! Files that are uploaded for an import. Each is a file in the state directory that grows by parts.
//!
//! **Invariants**: a part is on disk when it is confirmed, and never changes afterwards. An upload leaves [`RESERVE`] free, because
//! the cluster log is usually on the same file system.

use std::{
    fs::{self, File, Permissions},
    io::{self, Read as _},
    os::unix::fs::{FileExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use acp_base::{ByteSize, Code, Failure, Name};
use acp_io_daemon::{Context, Pace};
use acp_io_rpc::UpgradedStream;
use acp_wire_api::{
    Empty,
    orchestrator::import::{ImportMachineRequest, ImportPartEnd, ImportPartRequest, UploadProgress},
};
use rustix::fs::{Mode, OFlags};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

/// Directory of the uploads, in the state directory.
const DIRECTORY: &str = "uploads";

/// Maximum size of a part, and the length of the beginning from which the description is read.
const PART_BYTES_MAX: u64 = 1 << 20;

/// Maximum time for a part to arrive.
const PART_LIMIT: Duration = Duration::from_secs(60);

/// Maximum number of uploads on a node.
const UPLOADS_MAX: usize = 64;

/// Maximum length of the name of a file, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// Time after its last part at which an upload is deleted, and the interval of the checks.
const IDLE_MAX: Duration = Duration::from_secs(24 * 3600);
const PERIOD: Duration = Duration::from_secs(3600);

/// Space that uploads and conversions leave free.
const RESERVE: ByteSize = ByteSize::mib(1024);

/// The uploads of this node, and the units that read them.
#[derive(Clone, Debug)]
pub(crate) struct Uploads {
    pub(crate) context: Context,
    /// Held while the unit `import@plan` reads a description.
    pub(crate) surveying: Arc<tokio::sync::Mutex<()>>,
    /// Held while the unit `import@convert` converts disks.
    pub(crate) converting: Arc<tokio::sync::Mutex<()>>,
    /// Held while a part is compared and stored.
    storing: Arc<acp_base::Mutex<()>>,
}

impl Uploads {
    /// Creates the directory if it is missing.
    pub(crate) fn open(context: &Context) -> Result<Self, Failure> {
        let uploads = Self {
            context: context.clone(),
            surveying: Arc::default(),
            converting: Arc::default(),
            storing: Arc::default(),
        };
        fs::create_dir_all(directory(&uploads)).map(|()| uploads).map_err(failed)
    }
}

/// Gives each caller who is no admin names of their own, so that nobody can read or replace the upload of another project.
pub(crate) fn confine(caller: &acp_io_daemon::Caller, upload: &mut Name) {
    if let Some(uid) =
        caller.principal().filter(|principal| principal.rights.is_some()).and_then(|principal| principal.uid)
    {
        let end = &upload.as_str()[upload.as_str().len().saturating_sub(Name::LEN_MAX - 13)..];
        *upload = format!("{}-{end}", uid.tail(12)).parse().expect("it is a short name");
    }
}

fn directory(uploads: &Uploads) -> PathBuf {
    uploads.context.paths.state.join(DIRECTORY)
}

fn failed(error: impl Into<io::Error>) -> Failure {
    Failure::unavailable(format!("the upload cannot be stored or read: {}", error.into()))
}

/// Fails unless this many bytes can be written to a directory.
pub(crate) fn ensure_room(directory: &Path, bytes: u64) -> Result<(), Failure> {
    let found = rustix::fs::statvfs(directory).map_err(failed)?;
    let (free, needed) = (found.f_bavail.saturating_mul(found.f_frsize), bytes.saturating_add(RESERVE.0));
    if free >= needed {
        return Ok(());
    }
    let text = format!(
        "{} has {} free, and the import needs at least {}; make room there, or copy the file to the node and use `acpctl \
         system import FILE --scratch DIRECTORY`",
        directory.display(),
        ByteSize(free >> 20 << 20),
        ByteSize(needed >> 20 << 20)
    );
    Err(Failure::new(Code::ResourceExhausted, text))
}

/// The exchange on a connection after the reply.
type Exchange = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Receives a part, and sends the result.
pub(crate) fn receive(
    uploads: Uploads,
    request: ImportPartRequest,
) -> Result<(Empty, impl FnOnce(UpgradedStream) -> Exchange + Send + use<>), Failure> {
    let (length, end) = (request.part_bytes.0, request.offset.saturating_add(request.part_bytes.0));
    if !(1..=PART_BYTES_MAX).contains(&length) || end > request.file_bytes.0 {
        return Err(Failure::invalid("a part has 1 byte to 1 MiB, and ends within the file"));
    }
    let exchange = async move |mut stream: UpgradedStream| {
        let mut part = Vec::new();
        if (&mut stream).take(length).read_to_end(&mut part).await? as u64 != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let stored = tokio::task::spawn_blocking(move || store(&uploads, &request, &part)).await?;
        let end: ImportPartEnd = stored.map_err(|failure| (&failure).into());
        stream.write_all(&serde_json::to_vec(&end)?).await?;
        stream.flush().await
    };
    let rest = move |stream| -> Exchange {
        Box::pin(async move {
            if let Err(error) = timeout(PART_LIMIT, exchange(stream)).await.unwrap_or_else(|late| Err(late.into())) {
                tracing::debug!(%error, "a part of an upload did not arrive");
            }
        })
    };
    Ok((Empty {}, rest))
}

fn store(uploads: &Uploads, request: &ImportPartRequest, part: &[u8]) -> Result<UploadProgress, Failure> {
    let _turn = uploads.storing.lock();
    let (directory, ImportPartRequest { upload, offset, .. }) = (directory(uploads), request);
    let path = directory.join(upload.as_str());
    let received = path.metadata().map_or(0, |found| found.len());
    let conflict = |reason: String| Failure::new(Code::Conflict, format!("upload {upload}: {reason}"));
    if *offset > received {
        return Err(conflict(format!("the node has only {received} bytes; continue at that offset")));
    }
    ensure_room(&directory, request.file_bytes.0.saturating_sub(received))?;
    if !path.exists() && fs::read_dir(&directory).map_err(failed)?.count() >= UPLOADS_MAX {
        let text = format!("this node has {UPLOADS_MAX} uploads; discard one, or wait a day until they expire");
        return Err(Failure::new(Code::ResourceExhausted, text));
    }
    let file = File::options().read(true).write(true).create(true).truncate(false).open(&path).map_err(failed)?;
    let (old, new) =
        part.split_at(usize::try_from(received - offset).map_or(part.len(), |count| count.min(part.len())));
    let mut stored = vec![0; old.len()];
    file.read_exact_at(&mut stored, *offset).map_err(failed)?;
    if stored != old || received > request.file_bytes.0 {
        return Err(conflict("the node has parts of another file under this name; discard that upload".to_owned()));
    }
    file.write_all_at(new, received).and_then(|()| file.sync_data()).map_err(failed)?;
    if received == 0 {
        // The reader opens the file again, as another user. The directory is private.
        file.set_permissions(Permissions::from_mode(0o644)).map_err(failed)?;
        File::open(&directory).and_then(|directory| directory.sync_all()).map_err(failed)?;
    }
    Ok(UploadProgress { received_bytes: received + new.len() as u64 })
}

/// Deletes an upload, if it exists. A job that has opened it continues.
pub(crate) fn remove(uploads: &Uploads, upload: &Name) -> Result<Empty, Failure> {
    acp_io_state_file::remove(&directory(uploads).join(upload.as_str())).map(|_removed| Empty {}).map_err(failed)
}

/// Deletes idle uploads, until the daemon shuts down.
pub(crate) async fn expire(uploads: Uploads) {
    let mut rounds = uploads.context.reconciler("idle uploads", Pace::every(PERIOD).retry(PERIOD, PERIOD));
    while rounds.due().await {
        let sweep = || {
            for entry in fs::read_dir(directory(&uploads))? {
                let entry = entry?;
                if entry.metadata()?.modified()?.elapsed().is_ok_and(|idle| idle > IDLE_MAX) {
                    acp_io_state_file::remove(&entry.path())?;
                }
            }
            Ok::<_, io::Error>(())
        };
        rounds.done(sweep().map_err(failed));
    }
}

/// An upload that is open for reading.
#[derive(Debug)]
pub(crate) struct Upload {
    file: File,
    received_bytes: u64,
    file_bytes: u64,
    pub(crate) directory: PathBuf,
}

impl Upload {
    pub(crate) fn open(uploads: &Uploads, request: &ImportMachineRequest) -> Result<Self, Failure> {
        let ImportMachineRequest { upload, file_name, file_bytes, .. } = request;
        if !(1..=NAME_BYTES_MAX).contains(&file_name.len()) || file_name.contains(char::is_control) {
            return Err(Failure::invalid("file_name: give the name of the file, like box.ova"));
        }
        Self::named(uploads, upload, *file_bytes)
    }

    /// Opens an upload that will have this length.
    pub(crate) fn named(uploads: &Uploads, upload: &Name, ByteSize(file_bytes): ByteSize) -> Result<Self, Failure> {
        let directory = directory(uploads);
        let file = File::open(directory.join(upload.as_str())).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Failure::not_found(format!("there is no upload {upload}; send its parts first")),
            _ => failed(error),
        })?;
        let received_bytes = file.metadata().map_err(failed)?.len();
        if received_bytes > file_bytes {
            return Err(Failure::invalid(format!("file_bytes: upload {upload} already has {received_bytes} bytes")));
        }
        ensure_room(&directory, file_bytes - received_bytes)?;
        Ok(Self { file, received_bytes, file_bytes, directory })
    }

    pub(crate) const fn is_complete(&self) -> bool {
        self.received_bytes == self.file_bytes
    }

    pub(crate) fn ensure_complete(&self) -> Result<(), Failure> {
        let (received, all) = (self.received_bytes, self.file_bytes);
        let text = format!("only {received} of {all} bytes have arrived; send the other parts first");
        if self.is_complete() { Ok(()) } else { Err(Failure::precondition(text)) }
    }

    /// Returns the file. If it is not complete, returns a copy of its beginning that has the full length.
    pub(crate) fn for_reader(&self) -> Result<File, Failure> {
        if self.is_complete() {
            return self.file.try_clone().map_err(failed);
        }
        let mut head = self.new_file()?;
        io::copy(&mut (&self.file).take(PART_BYTES_MAX), &mut head).map_err(failed)?;
        head.set_len(self.file_bytes).map(|()| head).map_err(failed)
    }

    /// Creates a file without a name, which the reader can open again.
    pub(crate) fn new_file(&self) -> Result<File, Failure> {
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(&self.directory, flags, Mode::empty()).map_err(failed)?);
        file.set_permissions(Permissions::from_mode(0o666)).map(|()| file).map_err(failed)
    }
}
