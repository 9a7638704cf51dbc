//! Stores uploaded packages of ACP by their SHA-256, for this node and for the others. Whether a package can be trusted is
//! decided by the framework.
//!
//! **Invariants**: a file with the extension `deb` has the SHA-256 in its name. There are at most two packages: that of
//! the upgrade in the log, and the newest one.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Seek as _, SeekFrom},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use acp_base::{ByteSize, Failure, from_base64, to_base64};
use acp_wire_api::cluster::{PACKAGE_PART_BYTES_MAX, PackagePart};
use tokio::{sync::Mutex, task::spawn_blocking};

/// Maximum size of a package.
const PACKAGE_BYTES_MAX: ByteSize = ByteSize::mib(512);

/// The uploaded packages. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Packages {
    dir: PathBuf,
    /// Held while a package is copied from another node.
    pub(crate) fetching: Arc<Mutex<()>>,
}

impl Packages {
    pub(crate) fn new(state: &Path) -> Self {
        Self { dir: state.join("packages"), fetching: Arc::default() }
    }

    pub(crate) fn open(&self, sha256: &str) -> Result<File, Failure> {
        File::open(self.path(sha256)?).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Failure::not_found(format!("this node has no package with SHA-256 {sha256}")),
            _ => self.failed(&error),
        })
    }

    pub(crate) async fn read(&self, sha256: &str, offset: u64) -> Result<PackagePart, Failure> {
        let mut file = self.open(sha256)?;
        let part = spawn_blocking(move || {
            let mut bytes = Vec::new();
            file.seek(SeekFrom::Start(offset))?;
            (&file).take(PACKAGE_PART_BYTES_MAX as u64).read_to_end(&mut bytes)?;
            Ok(PackagePart { data: to_base64(&bytes), file_bytes: file.metadata()?.len() })
        });
        part.await.map_err(|error| Failure::internal(error.to_string()))?.map_err(|error| self.failed(&error))
    }

    /// Stores a part. The first one deletes all other packages except `keep`. Returns the offset of the next part, or
    /// `None` if the package is complete.
    pub(crate) async fn write(
        &self,
        sha256: &str,
        offset: u64,
        part: PackagePart,
        keep: Option<String>,
    ) -> Result<Option<u64>, Failure> {
        let (own, sha256) = (self.clone(), sha256.to_owned());
        let written = spawn_blocking(move || own.write_part(&sha256, offset, &part, keep.as_deref())).await;
        written.map_err(|error| Failure::internal(error.to_string()))?
    }

    fn write_part(
        &self,
        sha256: &str,
        offset: u64,
        part: &PackagePart,
        keep: Option<&str>,
    ) -> Result<Option<u64>, Failure> {
        let (path, failed) = (self.path(sha256)?, |error| self.failed(&error));
        let bytes = from_base64(&part.data).filter(|bytes| (1..=PACKAGE_PART_BYTES_MAX).contains(&bytes.len()));
        let bytes = bytes.ok_or_else(|| Failure::invalid("a part of a package has 1 byte to 256 KiB, in Base64"))?;
        let end = offset.saturating_add(bytes.len() as u64);
        if part.file_bytes > PACKAGE_BYTES_MAX.0 || end > part.file_bytes {
            let text = format!("the part ends after the file, or the file has more than {PACKAGE_BYTES_MAX}");
            return Err(Failure::invalid(text));
        }
        if path.exists() {
            return Ok(None);
        }
        if offset == 0 {
            self.clear(keep).map_err(failed)?;
        }
        let partial = path.with_extension("part");
        if offset > fs::metadata(&partial).map_or(0, |metadata| metadata.len()) {
            return Err(Failure::precondition(
                "an earlier part is missing, or another upload has begun; upload it again",
            ));
        }
        let stored = || -> io::Result<bool> {
            let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&partial)?;
            file.write_all_at(&bytes, offset)?;
            if end < part.file_bytes {
                return Ok(true);
            }
            let is_intact = acp_io_pki::sha256(&file)? == sha256;
            if is_intact {
                file.sync_all()?;
                fs::rename(&partial, &path)?;
            }
            Ok(is_intact)
        };
        let failure = match stored() {
            Ok(true) => return Ok((end < part.file_bytes).then_some(end)),
            Ok(false) => Failure::invalid(format!("the file does not have the SHA-256 {sha256}")),
            Err(error) => failed(error),
        };
        // The cluster log needs the space more.
        drop(fs::remove_file(&partial));
        Err(failure)
    }

    fn clear(&self, keep: Option<&str>) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        let keep = keep.and_then(|sha256| self.path(sha256).ok());
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            if Some(&path) != keep.as_ref() {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    fn path(&self, sha256: &str) -> Result<PathBuf, Failure> {
        if sha256.len() != 64 || !sha256.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
            return Err(Failure::invalid("sha256: give 64 hexadecimal digits in lower case"));
        }
        Ok(self.dir.join(format!("{sha256}.deb")))
    }

    fn failed(&self, error: &io::Error) -> Failure {
        Failure::precondition(format!("cannot use the packages in {}: {error}", self.dir.display()))
    }
}
