//! The program in the unit `backup-files@`. The share is mounted at `/mnt`, and the standard input is the connection to the worker.
//!
//! **Invariants**: it sees no file but those of the share, so no link of a guest leads anywhere else. A restore changes no file of
//! the share before all new ones are complete. A share that is one file is overwritten, after its backup was read once.

use std::{
    error::Error,
    ffi::OsString,
    fs::{self, File},
    io::{self, Read},
    os::{fd::AsFd as _, unix::fs::MetadataExt as _},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
};

use acp_base::Mutex;
use acp_wire_api::backup::worker::{RestoreTreeRequest, TreeRequest};
use bytes::Bytes;
use rustic_core::{
    BytesList, Credentials, ErrorKind, Excludes, FileType, Id, LocalDestination, LocalSource, LocalSourceFilterOptions,
    LocalSourceSaveOptions, LsOptions, OpenStatus, ReadBackend, ReadSource, ReadSourceEntry, ReadSourceOpen,
    Repository, RestoreOptions, RusticError, RusticResult, WriteBackend,
    repofile::{MasterKey, SnapshotFile},
};
use rustix::{
    fs::{Mode, OFlags},
    mount::MountFlags,
};

use super::{Channel, Message, Task};
use crate::{
    backup::{NewSnapshot, options},
    repository::locked,
    snapshot,
    tree::Entry,
};

/// Beginning of the names of the directories in which a restore prepares the files.
const STAGING: &str = ".acp-restoring-";
/// Directory of a file system that belongs to no guest.
const LOST_AND_FOUND: &str = "lost+found";
/// Owner of files whose real owner has no ID in this namespace.
pub(super) const NOBODY: u32 = 65_534;
/// Maximum number of unreadable files that a backup names.
const UNREADABLE_MAX: usize = 10;

pub(super) type Outcome<T> = Result<T, Box<dyn Error>>;

/// Does the tasks of the worker until it disconnects.
pub fn main() -> ExitCode {
    let serve = || -> Outcome<()> {
        let remote = Remote(Arc::new(Mutex::new(Channel::new(io::stdin().as_fd().try_clone_to_owned()?)?)));
        let mut is_confined = false;
        loop {
            let Ok(((key, task), _data)) = remote.0.lock().receive::<(MasterKey, Task)>() else { return Ok(()) };
            let name = if let Task::Store { new, .. } = &task { snapshot::system_name(new) } else { "share" };
            let root = Path::new("/").join(name);
            let mut work = |task| -> Outcome<Message> {
                if !std::mem::replace(&mut is_confined, true) {
                    confine(&root).map_err(|error| format!("cannot enter the share: {error}"))?;
                }
                let repository = locked(remote.clone())?.open(&Credentials::Masterkey(key.clone()))?;
                match task {
                    Task::Store { new, parents } => store(repository, &root, *new, parents),
                    Task::Restore(request) => restore(repository, &root, &request),
                }
            };
            let text = |error: Box<dyn Error>| {
                error.downcast_ref::<RusticError>().map_or_else(|| error.to_string(), RusticError::display_log)
            };
            let result = work(task).unwrap_or_else(|error| Message::Failed(text(error)));
            remote.0.lock().send(&result, &[])?;
        }
    };
    serve()
        .inspect_err(|error| eprintln!("acp-backup-worker: {error}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// Makes the share the only directory of this process.
fn confine(root: &Path) -> io::Result<()> {
    let inside = Path::new("/tmp").join(root.file_name().unwrap_or_default());
    rustix::mount::mount("tmpfs", "/tmp", "tmpfs", MountFlags::NOEXEC, c"size=64k")?;
    fs::create_dir(&inside)?;
    rustix::mount::mount_bind_recursive("/mnt", &inside)?;
    std::os::unix::fs::chroot("/tmp")?;
    std::env::set_current_dir("/")
}

/// The repository, through the worker.
#[derive(Clone, Debug)]
struct Remote(Arc<Mutex<Channel>>);

impl Remote {
    /// Ends the process if the worker has given up, because `rustic_core` would go on without the data.
    fn call(&self, message: &Message, data: &[Bytes]) -> Bytes {
        let mut channel = self.0.lock();
        let answer = channel.send(message, data).and_then(|()| channel.receive::<()>());
        answer.map_or_else(|_closed| give_up(), |((), data)| data)
    }
}

#[expect(clippy::disallowed_methods, reason = "the threads of rustic_core cannot be stopped")]
fn give_up() -> ! {
    std::process::exit(acp_wire_api::backup::worker::EXIT_FAILED_BACKUP)
}

impl ReadBackend for Remote {
    fn location(&self) -> String {
        "the worker".to_owned()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        let list = serde_json::from_slice(&self.call(&Message::List(kind), &[]));
        list.map_err(|error| RusticError::with_source(ErrorKind::Backend, "cannot read a list", error))
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        Ok(self.call(&Message::Read(kind, *id, None), &[]))
    }

    fn read_partial(&self, kind: FileType, id: &Id, _cacheable: bool, offset: u32, length: u32) -> RusticResult<Bytes> {
        Ok(self.call(&Message::Read(kind, *id, Some((offset, length))), &[]))
    }

    fn warmup_path(&self, _kind: FileType, _id: &Id) -> String {
        String::new()
    }
}

impl WriteBackend for Remote {
    fn create(&self) -> RusticResult<()> {
        Ok(())
    }

    fn write_bytes(&self, kind: FileType, id: &Id, _cacheable: bool, content: BytesList) -> RusticResult<()> {
        self.call(&Message::Write(kind, *id), content.slice());
        Ok(())
    }

    fn remove(&self, _kind: FileType, _id: &Id, _cacheable: bool) -> RusticResult<()> {
        Err(RusticError::new(ErrorKind::Backend, "only the worker deletes files"))
    }
}

/// Counts and errors of a backup so far.
#[derive(Debug, Default)]
struct Tally {
    files: usize,
    read_bytes: u64,
    data_bytes: u64,
    unreadable: Vec<String>,
}

impl Tally {
    /// Notes a file that is left out. One that a guest has deleted meanwhile is no problem.
    fn leave_out(&mut self, text: String) {
        if !text.contains("(os error 2)") && self.unreadable.len() < UNREADABLE_MAX {
            self.unreadable.push(text);
        }
    }
}

/// The files of a share. `rustic_core` only logs what it cannot read.
struct Files(LocalSource, Arc<Mutex<Tally>>);

/// A file that may have changed since the last backup.
struct LiveFile(PathBuf, Arc<Mutex<Tally>>);

/// Such a file while it is read.
struct OpenFile(File, LiveFile);

impl LiveFile {
    fn fail(&self, error: &io::Error) {
        let mut tally = self.1.lock();
        tally.files -= 1;
        tally.leave_out(format!("{}: {error}", self.0.display()));
    }
}

impl ReadSourceOpen for LiveFile {
    type Reader = OpenFile;

    fn open(self) -> RusticResult<OpenFile> {
        // A guest can replace the file by a link or a pipe at any time.
        match rustix::fs::open(
            &self.0,
            OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC,
            Mode::empty(),
        ) {
            Ok(file) => Ok(OpenFile(file.into(), self)),
            Err(error) => {
                self.fail(&error.into());
                Err(RusticError::new(ErrorKind::InputOutput, "cannot open a file"))
            }
        }
    }
}

impl Read for OpenFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer).inspect_err(|error| self.1.fail(error))?;
        self.1.1.lock().read_bytes += count as u64;
        Ok(count)
    }
}

impl ReadSource for Files {
    type Open = LiveFile;
    type Iter = Box<dyn Iterator<Item = RusticResult<ReadSourceEntry<LiveFile>>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let tally = Arc::clone(&self.1);
        Box::new(self.0.entries().filter_map(move |entry| {
            let cause = |error: &RusticError| {
                error.source().map(|source| format!("{source}: {}", chain(source))).unwrap_or_default()
            };
            let ReadSourceEntry { path, node, .. } =
                entry.map_err(|error| tally.lock().leave_out(cause(&error))).ok()?;
            if path.iter().nth(2).is_some_and(|top| is_internal(&top.to_string_lossy())) {
                return None;
            } else if node.is_file() {
                let mut tally = tally.lock();
                (tally.files, tally.data_bytes) = (tally.files + 1, tally.data_bytes + node.meta.size);
            }
            Some(Ok(ReadSourceEntry { open: Some(LiveFile(path.clone(), Arc::clone(&tally))), path, node }))
        }))
    }
}

fn chain(error: &dyn Error) -> String {
    std::iter::successors(error.source(), |error| (*error).source()).last().map(ToString::to_string).unwrap_or_default()
}

fn is_internal(name: &str) -> bool {
    name.starts_with(STAGING) || name == LOST_AND_FOUND
}

fn store(repository: Repository<OpenStatus>, root: &Path, new: SnapshotFile, parents: Vec<String>) -> Outcome<Message> {
    let mut excludes = Excludes::default();
    excludes.globs = vec![format!("!{}/{LOST_AND_FOUND}", root.display())];
    // The directory of the share is an entry too, with its owner and its mode.
    let source =
        LocalSource::new(LocalSourceSaveOptions::default(), &excludes, &LocalSourceFilterOptions::default(), &["/"])?;
    let tally = Arc::<Mutex<Tally>>::default();
    let snapshot = repository.to_indexed_ids()?.archive(
        &options(parents),
        &Files(source, Arc::clone(&tally)),
        new,
        &[root.to_owned()],
    )?;
    let Tally { files, read_bytes, data_bytes, unreadable } = std::mem::take(&mut *tally.lock());
    Ok(Message::Stored(Box::new(NewSnapshot { snapshot, files, read_bytes, data_bytes, unreadable })))
}

fn names(directory: &Path) -> io::Result<Vec<OsString>> {
    fs::read_dir(directory)?.map(|entry| entry.map(|entry| entry.file_name())).collect()
}

fn restore(repository: Repository<OpenStatus>, root: &Path, request: &RestoreTreeRequest) -> Outcome<Message> {
    let share =
        Entry::open(repository.to_indexed()?, &TreeRequest { backup: request.backup.clone(), path: String::new() })?;
    if let Some(result) = super::single::restore(&share, root, request.if_empty)? {
        return Ok(result);
    }
    let (Entry { repository, node }, is_content) = (&share, |name: &OsString| !is_internal(&name.to_string_lossy()));
    let staging = root.join(format!("{STAGING}{:.8}-{}", request.backup, u8::from(request.if_empty)));
    let (new, old) = (staging.join("new"), staging.join("old"));
    // If `old` exists, the files in the share are from an interrupted attempt.
    let is_taken = || names(root).map(|names| request.if_empty && names.iter().any(is_content) && !old.exists());
    if is_taken()? {
        return Ok(Message::NotEmpty);
    }
    for name in names(root)?.iter().filter(|name| name.to_string_lossy().starts_with(STAGING)) {
        let stale = if root.join(name) == staging { new.clone() } else { root.join(name) };
        crate::store::present(fs::remove_dir_all(stale))?;
    }
    fs::create_dir_all(&new).map_err(|error| format!("cannot write to the share: {error}"))?;
    let (mut options, entries) = (RestoreOptions::default(), repository.ls(node, &LsOptions::default())?);
    (options.numeric_id, options.sparse) = (true, serde_json::from_value("ByContent".into())?);
    let target = LocalDestination::new(&format!("{}/", new.display()), true, false)?;
    let plan = repository.prepare_restore(&options, entries.clone(), &target, false)?;
    repository.restore(plan, &options, entries.clone(), &target)?;
    // `rustic_core` only logs the metadata that it cannot set.
    for entry in entries {
        let (path, node) = entry?;
        let found = new
            .join(&path)
            .symlink_metadata()
            .map_err(|error| format!("{} was not restored: {error}", path.display()))?;
        if node.meta.uid.is_some_and(|uid| uid != found.uid() && uid != NOBODY) {
            fs::remove_dir_all(&new)?;
            return Err(format!(
                "the share is unchanged, because its file system refuses to set the owner of {}, as NFS and SMB do; to restore \
                 into a share of a local pool, add --as NAME --pool POOL",
                path.display()
            )
            .into());
        }
    }
    rustix::fs::syncfs(File::open(root)?)?;
    // A system may have started with the share meanwhile.
    if is_taken()? {
        fs::remove_dir_all(&staging)?;
        return Ok(Message::NotEmpty);
    }
    let aside = old.join(acp_io_daemon::new_uid().simple());
    fs::create_dir_all(&aside)?;
    names(root)?
        .iter()
        .filter(|name| is_content(name))
        .try_for_each(|name| fs::rename(root.join(name), aside.join(name)))?;
    names(&new)?.iter().try_for_each(|name| fs::rename(new.join(name), root.join(name)))?;
    rustix::fs::syncfs(File::open(root)?)?;
    fs::remove_dir_all(&staging)?;
    // The directory of a share belongs to the host, unless it has a size.
    if node.meta.uid != Some(NOBODY) && root.metadata()?.uid() != NOBODY {
        let (top, name) =
            (LocalDestination::new("/", false, false)?, PathBuf::from(root.file_name().unwrap_or_default()));
        let only_metadata = repository.prepare_restore(
            &options,
            std::iter::empty(),
            &LocalDestination::new("/empty/", true, false)?,
            true,
        )?;
        repository.restore(only_metadata, &options, std::iter::once(Ok((name, node.clone()))), &top)?;
    }
    Ok(Message::Restored)
}
