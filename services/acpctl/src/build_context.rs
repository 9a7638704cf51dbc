//! Packs the context of an image build, and sends it to the node.

mod ignore;

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use acp_base::{ByteSize, Failure, Name, to_hex};
use acp_io_platform::{FileExt as _, MetadataExt as _};
use acp_wire_api::orchestrator::{
    ORCHESTRATOR, UploadImportPart,
    import::{ImportPartEnd, ImportPartRequest},
};
use sha2::{Digest as _, Sha256};
use tar::{Builder, EntryType, Header};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use self::ignore::Rules;
use crate::{progress::Progress, session::Session};

/// Name in the archive of a Dockerfile that is no part of the context. The builder deletes it.
const OUTER_DOCKERFILE: &str = ".acp.Dockerfile";

/// Size of the parts of an upload: the maximum of the node.
const PART_BYTES: usize = 1 << 20;

/// A build context as a tar archive.
#[derive(Debug)]
pub(crate) struct PackedContext {
    pub(crate) file: File,
    pub(crate) file_bytes: ByteSize,
    /// Hash of the names, modes and content of its files. Their times do not count.
    pub(crate) sha256: String,
    /// Path of the Dockerfile in the archive, unless that is the default.
    pub(crate) dockerfile: Option<String>,
}

/// Packs a directory without the files that `.dockerignore` names. The path of the Dockerfile is relative to that directory.
pub(crate) fn pack(directory: &Path, dockerfile: Option<&str>) -> Result<PackedContext, Failure> {
    let unreadable =
        |error: io::Error| Failure::invalid(format!("cannot pack the build context {}: {error}", directory.display()));
    let usual = ["Dockerfile", "Containerfile"].into_iter().find(|name| directory.join(name).exists());
    let name = dockerfile.or(usual);
    let lists = name.map(|name| format!("{name}.dockerignore")).into_iter().chain([".dockerignore".to_owned()]);
    let list = lists.map(|list| directory.join(list)).find(|list| list.exists());
    let rules = Rules::parse(&list.map(fs::read_to_string).transpose().map_err(unreadable)?.unwrap_or_default());
    let archive = Builder::new(io::BufWriter::new(tempfile::tempfile().map_err(unreadable)?));
    let mut packer = Packer { directory, rules, archive, hash: Sha256::new(), files: Vec::new() };
    packer.add_directory(Path::new(""), &mut Vec::new()).map_err(unreadable)?;
    let mut dockerfile = dockerfile.map(str::to_owned);
    if let Some(name) =
        name.filter(|name| !packer.files.iter().any(|file| file == Path::new(name.trim_start_matches("./"))))
    {
        let source = directory
            .join(name)
            .canonicalize()
            .map_err(|error| unreadable(io::Error::other(format!("{name}: {error}"))))?;
        packer.add(&source, OUTER_DOCKERFILE.as_ref()).map_err(unreadable)?;
        dockerfile = Some(OUTER_DOCKERFILE.to_owned());
    }
    let file = packer
        .archive
        .into_inner()
        .and_then(|writer| writer.into_inner().map_err(io::Error::from))
        .map_err(unreadable)?;
    let file_bytes = ByteSize(file.metadata().map_err(unreadable)?.len());
    Ok(PackedContext { file, file_bytes, sha256: to_hex(&packer.hash.finalize()), dockerfile })
}

struct Packer<'a, W: Write> {
    directory: &'a Path,
    rules: Rules,
    archive: Builder<W>,
    hash: Sha256,
    /// The regular files in the archive.
    files: Vec<PathBuf>,
}

impl<W: Write> Packer<'_, W> {
    /// Adds the entries of a directory. `parents` are the ignored directories above them, which are only added if an entry is.
    fn add_directory(&mut self, below: &Path, parents: &mut Vec<PathBuf>) -> io::Result<()> {
        let named = |path: &Path, error: io::Error| io::Error::other(format!("{}: {error}", path.display()));
        let entries = fs::read_dir(self.directory.join(below)).map_err(|error| named(below, error))?;
        let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let (path, is_directory) = (below.join(entry.file_name()), entry.file_type()?.is_dir());
            let is_ignored = self.rules.ignores(&path.to_string_lossy());
            parents.push(path.clone());
            for path in if is_ignored { Vec::new() } else { std::mem::take(parents) } {
                self.add(&self.directory.join(&path), &path).map_err(|error| named(&path, error))?;
            }
            if is_directory && (!is_ignored || self.rules.may_keep_below(&path.to_string_lossy())) {
                self.add_directory(&path, parents)?;
            }
            parents.pop();
        }
        Ok(())
    }

    /// Adds a file, a link or an empty directory, with root as its owner. Sockets and devices are left out.
    fn add(&mut self, source: &Path, path: &Path) -> io::Result<()> {
        let (found, mut header) = (source.symlink_metadata()?, Header::new_gnu());
        header.set_metadata(&found);
        header.set_uid(0);
        header.set_gid(0);
        let length = header.size()?;
        self.hash.update(
            [path.as_os_str().as_encoded_bytes(), b"\0", &found.mode().to_be_bytes(), &length.to_be_bytes()].concat(),
        );
        match header.entry_type() {
            EntryType::Directory => self.archive.append_data(&mut header, path, io::empty()),
            EntryType::Symlink => {
                let target = fs::read_link(source)?;
                self.hash.update([target.as_os_str().as_encoded_bytes(), b"\0"].concat());
                self.archive.append_link(&mut header, path, target)
            }
            EntryType::Regular => {
                self.files.push(path.to_owned());
                let mut content = HashingReader(File::open(source)?.take(length), &mut self.hash);
                self.archive.append_data(&mut header, path, &mut content)?;
                if content.0.limit() == 0 {
                    Ok(())
                } else {
                    Err(io::Error::other("it has changed meanwhile; try again"))
                }
            }
            _ => Ok(()),
        }
    }
}

struct HashingReader<'a>(io::Take<File>, &'a mut Sha256);

impl Read for HashingReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|count| self.1.update(&buffer[..*count]))
    }
}

/// Sends a context to the node of the session. Returns the name of the upload.
pub(crate) async fn upload(
    session: &Session,
    PackedContext { file, file_bytes, sha256, .. }: &PackedContext,
) -> Result<Name, Failure> {
    let broken = |error: io::Error| Failure::unavailable(format!("cannot send the build context: {error}"));
    let random = getrandom::u32().map_err(|error| Failure::internal(error.to_string()))?;
    let upload: Name =
        format!("context-{sha256:.12}-{random:08x}").parse().map_err(|error| Failure::internal(format!("{error}")))?;
    let (progress, mut part, mut offset) = (Progress::new(), vec![0; PART_BYTES], 0);
    while let count @ 1.. = file.read_at(&mut part, offset).map_err(broken)? {
        let request = ImportPartRequest {
            upload: upload.clone(),
            offset,
            part_bytes: ByteSize(count as u64),
            file_bytes: *file_bytes,
        };
        let ((_empty, mut stream), mut end) =
            (session.service(ORCHESTRATOR)?.upgrade::<UploadImportPart>(request).await?, Vec::new());
        stream.write_all(&part[..count]).await.and(stream.flush().await).map_err(broken)?;
        stream.read_to_end(&mut end).await.map_err(broken)?;
        serde_json::from_slice::<ImportPartEnd>(&end)
            .map_err(|error| broken(error.into()))?
            .map_err(|error| error.to_failure())?;
        offset += count as u64;
        progress.count("upload the build context", offset, file_bytes.0);
    }
    Ok(upload)
}

#[cfg(test)]
mod tests {
    use std::io::Seek as _;

    use super::*;

    #[test]
    fn ignored_files_stay_out_and_only_content_changes_the_hash() {
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().expect("it has one"))
                .and_then(|()| fs::write(path, text))
                .expect("written");
        };
        ["Dockerfile", "app/main", "app/.env", "cache/a/keep", "cache/b/other"]
            .into_iter()
            .for_each(|name| write(name, "1"));
        write(".dockerignore", "Dockerfile\n**/.*\ncache\n!cache/*/keep\n");
        let mut packed = pack(directory.path(), None).expect("packed");
        packed.file.rewind().expect("a file");
        let mut archive = tar::Archive::new(&packed.file);
        let names = archive
            .entries()
            .expect("an archive")
            .map(|entry| entry.expect("whole").path().expect("valid").display().to_string());
        assert_eq!(
            names.collect::<Vec<_>>(),
            ["app", "app/main", "cache", "cache/a", "cache/a/keep", OUTER_DOCKERFILE]
        );
        assert_eq!(packed.dockerfile.as_deref(), Some(OUTER_DOCKERFILE));
        for (name, text, is_same) in [("app/.env", "2", true), ("app/main", "1", true), ("Dockerfile", "2", false)] {
            write(name, text);
            assert_eq!(pack(directory.path(), None).expect("packed").sha256 == packed.sha256, is_same, "{name}");
        }
    }
}
