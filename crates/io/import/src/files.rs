//! Files of an import: in a directory or a tar archive, compressed or not, and temporary ones.
//!
//! **Invariant**: a path in a description never leads out of the archive, or out of the description's directory.
//! Temporary files have no name, so they vanish however the program ends.

use std::{
    fs::File,
    io::{self, Read, Seek as _, SeekFrom},
    os::unix::fs::{FileExt as _, FileTypeExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Arc,
};

use acp_base::Failure;
use acp_core_import::{DESCRIPTION_BYTES_MAX, ImportError, base_name, has_extension};
use acp_core_storage::{HEAD_BYTES, unpacker};
use rustix::fs::{Mode, OFlags, SeekFrom as Position};

/// Amount of data that is read at once.
const BUFFER_BYTES: usize = 256 << 10;

/// Maximum number of entries in an archive. A disk of 16 TiB in chunks of 2 GiB has half as many.
const ENTRIES_MAX: usize = 16_384;

/// Extensions of compressed files.
const COMPRESSED: [&str; 5] = ["gz", "zst", "xz", "bz2", "lzo"];

pub(crate) fn invalid(error: ImportError) -> Failure {
    Failure::invalid(error.to_string())
}

/// The directory for temporary files, and the display of the work on them.
#[derive(Debug)]
pub struct Scratch {
    directory: PathBuf,
    pub(crate) progress: Box<dyn crate::Progress>,
}

impl Scratch {
    /// Checks that files can be created in the directory.
    pub fn open(directory: &Path, progress: Box<dyn crate::Progress>) -> Result<Self, Failure> {
        let scratch = Self { directory: directory.to_owned(), progress };
        scratch.file().map(|_file| scratch)
    }

    /// Creates a file without a name.
    pub fn file(&self) -> Result<File, Failure> {
        tempfile::tempfile_in(&self.directory).map_err(|error| self.failure(&error))
    }

    /// Creates a private directory with an absolute path, for sockets.
    pub(crate) fn directory(&self) -> Result<tempfile::TempDir, Failure> {
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let made = self
            .directory
            .canonicalize()
            .and_then(|path| tempfile::Builder::new().permissions(private).tempdir_in(path));
        made.map_err(|error| self.failure(&error))
    }

    pub(crate) fn failure(&self, error: &dyn std::fmt::Display) -> Failure {
        let directory = self.directory.display();
        Failure::precondition(format!(
            "cannot write a temporary file in {directory}: {error}; choose another directory with --scratch"
        ))
    }

    /// Copies a stream to a temporary file, with holes for zeros.
    pub(crate) fn store(&self, name: &str, mut from: impl Read) -> Result<Part, Failure> {
        let (file, progress) = (self.file()?, &self.progress);
        let (mut buffer, zeros, mut length) = (vec![0; BUFFER_BYTES], vec![0; BUFFER_BYTES], 0);
        loop {
            let count = from.read(&mut buffer).map_err(|error| unreadable(name, &error))?;
            if count == 0 {
                file.set_len(length).map_err(|error| self.failure(&error))?;
                return Ok(Part::whole(name, file, length));
            }
            if buffer[..count] != zeros[..count] {
                file.write_all_at(&buffer[..count], length).map_err(|error| self.failure(&error))?;
            }
            length += count as u64;
            progress.say(&format!("unpacking {name}: {} MiB", length >> 20));
        }
    }

    /// Returns these parts as one file of its own. They are only copied if necessary.
    pub(crate) fn join(&self, name: &str, parts: &[Part]) -> Result<Part, Failure> {
        match parts {
            [part] if !part.is_in_archive => Ok(part.clone()),
            _ => self.store(name, Concatenation(parts.iter().rev().cloned().collect())),
        }
    }

    /// Decompresses a file. The result has its name without the extension for the compression.
    pub(crate) fn decompress(&self, program: &'static str, part: &Part) -> Result<Part, Failure> {
        let mut stream = Decompressor::start(program, &self.join(&part.name, std::slice::from_ref(part))?)?;
        let stem = part.name.rsplit_once('.').filter(|_| has_extension(&part.name, &COMPRESSED));
        self.store(stem.map_or(&part.name, |(stem, _extension)| stem), &mut stream)
    }
}

pub(crate) fn unreadable(name: &str, error: &io::Error) -> Failure {
    Failure::invalid(format!("cannot read {name}: {error}"))
}

/// A file, or an entry of an archive. Reading it as a stream consumes it from the front.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) name: String,
    pub(crate) file: Arc<File>,
    pub(crate) offset: u64,
    pub(crate) length: u64,
    pub(crate) is_in_archive: bool,
}

impl Part {
    pub(crate) fn whole(name: &str, file: File, length: u64) -> Self {
        Self { name: name.to_owned(), file: Arc::new(file), offset: 0, length, is_in_archive: false }
    }

    /// Opens a file or a block device that the user has named.
    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        Self::open_with(path, OFlags::empty())
    }

    fn open_with(path: &Path, flags: OFlags) -> Result<Self, Failure> {
        let failure = |error: io::Error| unreadable(&path.display().to_string(), &error);
        // Opening a pipe must not block.
        let opened = rustix::fs::open(path, flags | OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK, Mode::empty());
        let mut file = File::from(opened.map_err(|error| failure(error.into()))?);
        let kind = file.metadata().map_err(failure)?.file_type();
        if !kind.is_file() && !kind.is_block_device() {
            return Err(Failure::invalid(format!("{} is not a file or a block device", path.display())));
        }
        let length = file.seek(SeekFrom::End(0)).map_err(failure)?;
        Ok(Self::whole(&path.file_name().unwrap_or_default().to_string_lossy(), file, length))
    }

    fn bytes(&self, start: u64, count: u64) -> Result<Vec<u8>, Failure> {
        let mut bytes = Vec::new();
        let rest = Self { offset: self.offset + start, length: self.length - start, ..self.clone() };
        rest.take(count).read_to_end(&mut bytes).map_err(|error| unreadable(&self.name, &error))?;
        Ok(bytes)
    }

    pub(crate) fn head(&self) -> Result<Vec<u8>, Failure> {
        self.bytes(0, HEAD_BYTES as u64)
    }

    /// Returns the last sector.
    pub(crate) fn tail(&self) -> Result<Vec<u8>, Failure> {
        self.bytes(self.length.saturating_sub(512), 512)
    }

    /// Returns the content of a description or a manifest.
    pub(crate) fn text(&self) -> Result<Vec<u8>, Failure> {
        if self.length > DESCRIPTION_BYTES_MAX {
            return Err(invalid(ImportError::UnknownDescription));
        }
        self.bytes(0, self.length)
    }

    /// Returns the program that decompresses it, if it is compressed. A raw disk may begin with any bytes, so for such a
    /// file only the name counts.
    pub(crate) fn compression(&self, is_raw: bool) -> Result<Option<&'static str>, Failure> {
        if has_extension(&self.name, &["raw"]) || (is_raw && !has_extension(&self.name, &COMPRESSED)) {
            return Ok(None);
        }
        let head = self.head()?;
        Ok(unpacker(&head).or(head.starts_with(b"\x89LZO").then_some("lzop")))
    }
}

impl Read for Part {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = buffer.len().min(usize::try_from(self.length).unwrap_or(usize::MAX));
        self.file.read_exact_at(&mut buffer[..wanted], self.offset)?;
        self.offset += wanted as u64;
        self.length -= wanted as u64;
        Ok(wanted)
    }
}

/// Parts that are read one after the other, beginning with the last of the list.
struct Concatenation(Vec<Part>);

impl Read for Concatenation {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.0.pop_if(|part| part.length == 0).is_some() {}
        self.0.last_mut().map_or(Ok(0), |part| part.read(buffer))
    }
}

/// Output of a program that decompresses a file. The stream only ends without an error if the program has succeeded.
#[derive(Debug)]
pub(crate) struct Decompressor {
    program: &'static str,
    child: Child,
}

impl Decompressor {
    pub(crate) fn start(program: &'static str, whole: &Part) -> Result<Self, Failure> {
        let input = whole.file.try_clone().map_err(|error| unreadable(&whole.name, &error))?;
        rustix::fs::seek(&input, Position::Start(0)).map_err(|error| unreadable(&whole.name, &error.into()))?;
        let child = Command::new(program).arg("-dc").stdin(input).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let missing = |error| {
            let name = &whole.name;
            Failure::precondition(format!(
                "{name} is compressed, and {program} cannot be run: {error}; install {program}"
            ))
        };
        Ok(Self { program, child: child.map_err(missing)? })
    }
}

impl Read for Decompressor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.child.stdout.as_mut().map_or(Ok(0), |output| output.read(buffer))?;
        if count == 0 && !buffer.is_empty() && !self.child.wait()?.success() {
            let program = self.program;
            return Err(io::Error::other(format!("{program} finds it damaged or truncated; copy or export it again")));
        }
        Ok(count)
    }
}

impl Drop for Decompressor {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Place in which the files that a description refers to are looked up.
#[derive(Clone, Debug)]
pub(crate) enum Location {
    Directory(PathBuf),
    Archive(Vec<Part>),
}

impl Location {
    pub(crate) fn next_to(path: &Path) -> Self {
        Self::Directory(path.parent().unwrap_or(path).to_owned())
    }

    /// Lists the regular files of a tar archive without unpacking them.
    pub(crate) fn list_archive(whole: &Part) -> Result<Vec<Part>, Failure> {
        let damaged =
            |error: io::Error| invalid(ImportError::Damaged(format!("its tar archive is not valid ({error})")));
        let mut file = &*whole.file;
        file.rewind().map_err(damaged)?;
        let (mut archive, mut parts) = (tar::Archive::new(file), Vec::new());
        for (index, entry) in archive.entries_with_seek().map_err(damaged)?.enumerate() {
            if index == ENTRIES_MAX {
                let text =
                    format!("the archive has more than {ENTRIES_MAX} files; unpack it, and import its .ovf file");
                return Err(Failure::invalid(text));
            }
            let entry = entry.map_err(damaged)?;
            let name = String::from_utf8_lossy(&entry.path_bytes()).replace(char::is_control, "");
            let (kind, offset, length) = (entry.header().entry_type(), entry.raw_file_position(), entry.size());
            if kind.is_gnu_sparse() || name.contains("GNUSparseFile.") {
                let text =
                    format!("{name} is stored as a sparse file; unpack the archive with tar, and import its .ovf file");
                return Err(Failure::invalid(text));
            }
            if offset.saturating_add(length) > whole.length {
                return Err(invalid(ImportError::Truncated(format!("the archive ends within {name}"))));
            }
            // macOS adds a file with attributes for each file.
            if kind.is_file() && !base_name(&name).starts_with("._") {
                parts.push(Part { name, offset, length, is_in_archive: true, ..whole.clone() });
            }
        }
        Ok(parts)
    }

    /// Opens the file that an untrusted path refers to. Only its last component is used in a directory, and links and
    /// devices are not accepted there.
    pub(crate) fn find(&self, path: &str) -> Result<Option<Part>, Failure> {
        let name = base_name(path);
        match self {
            Self::Directory(directory) => {
                let path = directory.join(name);
                let is_file = path.symlink_metadata().is_ok_and(|found| found.is_file());
                is_file.then(|| Part::open_with(&path, OFlags::NOFOLLOW)).transpose()
            }
            Self::Archive(parts) => {
                let exact = parts.iter().find(|part| part.name.trim_start_matches("./") == path);
                Ok(exact.or_else(|| parts.iter().find(|part| base_name(&part.name) == name)).cloned())
            }
        }
    }
}
