//! Connects `rustic_core` to the files of a repository.

use crate::{
    lock::{decrypt, encrypt, unpack},
    report::Lost,
};
use rustic_core::repofile::{IndexFile, MasterKey};
use std::sync::Arc;

use acp_io_failpoint::point;
use bytes::Bytes;
use rustic_core::{BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend};

use crate::{
    abort::Abort,
    error::{WorkerError, is_full},
    store::{Kind, Store},
};

/// Maximum size of an unpacked index file. Restic writes about 8 MiB at most.
const INDEX_BYTES_MAX: usize = 256 << 20;

/// Access of one operation to the repository.
#[derive(Debug)]
pub(crate) struct Backend {
    store: Arc<Store>,
    /// Stops the backup if a file cannot be written. Other operations return such errors.
    abort: Option<Abort>,
    /// Data that is left out of the index, with the key of the index files.
    lost: Option<(MasterKey, Lost)>,
}

impl Backend {
    pub(crate) const fn new(store: Arc<Store>, abort: Option<Abort>) -> Self {
        Self { store, abort, lost: None }
    }

    /// Hides damaged data that cannot be deleted, so that backups store it again.
    pub(crate) fn without(self, key: &MasterKey, lost: Lost) -> Self {
        Self { lost: (!lost.is_empty()).then(|| (key.clone(), lost)), ..self }
    }

    fn read(&self, kind: Kind, name: &str) -> std::io::Result<Vec<u8>> {
        let content = self.store.read(kind, name)?;
        let Some((key, lost)) = self.lost.as_ref().filter(|_| kind == Kind::Index) else { return Ok(content) };
        let plain = decrypt(key, &content).and_then(|plain| unpack(plain, INDEX_BYTES_MAX));
        let mut index: IndexFile = serde_json::from_slice(&plain.unwrap_or_default())?;
        for pack in &mut index.packs {
            if let Some(offsets) = lost.get(pack.id.to_hex().as_str()) {
                pack.size = Some(pack.pack_size());
                pack.blobs.retain(|blob| !offsets.contains(&blob.location.offset));
            }
        }
        encrypt(key, &serde_json::to_vec(&index)?)
    }

    fn write(&self, kind: Kind, name: &str, content: &[Bytes]) -> std::io::Result<()> {
        if kind == Kind::Pack && self.abort.is_some() {
            let bytes = content.iter().map(|part| part.len() as u64).sum();
            if self.store.space()?.is_some_and(|space| !space.has_room(bytes)) {
                return Err(std::io::ErrorKind::StorageFull.into());
            }
        }
        self.store.write(kind, name, content)?;
        match kind {
            Kind::Pack => point("backup-worker.write.pack")?,
            Kind::Index => point("backup-worker.write.index")?,
            Kind::Snapshot => point("backup-worker.write.snapshot")?,
            Kind::Config => point("backup-worker.write.config")?,
            Kind::Key | Kind::Lock => {}
        }
        Ok(())
    }
}

const fn kind(file_type: FileType) -> Kind {
    match file_type {
        FileType::Config => Kind::Config,
        FileType::Index => Kind::Index,
        FileType::Key => Kind::Key,
        FileType::Snapshot => Kind::Snapshot,
        FileType::Pack => Kind::Pack,
    }
}

fn name(id: &Id) -> String {
    id.to_hex().as_str().to_owned()
}

fn failed(doing: &str, file_type: FileType, error: std::io::Error) -> Box<RusticError> {
    let text = format!("cannot {doing} a file of the repository ({file_type})");
    RusticError::with_source(ErrorKind::Backend, text, error)
}

impl ReadBackend for Backend {
    fn location(&self) -> String {
        self.store.name.clone()
    }

    fn list_with_size(&self, file_type: FileType) -> RusticResult<Vec<(Id, u32)>> {
        let found = self.store.list(kind(file_type)).map_err(|error| failed("list", file_type, error))?;
        let files = found.into_iter().map(|(name, bytes)| {
            // The configuration has no id.
            let id = if file_type == FileType::Config { Id::default() } else { name.parse()? };
            Ok((id, u32::try_from(bytes).unwrap_or(u32::MAX)))
        });
        files.collect()
    }

    fn read_full(&self, file_type: FileType, id: &Id) -> RusticResult<Bytes> {
        let read = self.read(kind(file_type), &name(id));
        read.map(Bytes::from).map_err(|error| failed("read", file_type, error))
    }

    fn read_partial(
        &self,
        file_type: FileType,
        id: &Id,
        _cacheable: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        let read = self.store.read_part(kind(file_type), &name(id), offset, length);
        read.map(Bytes::from).map_err(|error| failed("read", file_type, error))
    }

    fn warmup_path(&self, _file_type: FileType, id: &Id) -> String {
        name(id)
    }
}

impl WriteBackend for Backend {
    fn create(&self) -> RusticResult<()> {
        // `Store::create` has already created the folders.
        Ok(())
    }

    fn write_bytes(&self, file_type: FileType, id: &Id, _cacheable: bool, content: BytesList) -> RusticResult<()> {
        let Err(error) = self.write(kind(file_type), &name(id), content.slice()) else { return Ok(()) };
        match &self.abort {
            Some(abort) if is_full(&error) => abort.fail(WorkerError::Full(self.store.name.clone())),
            Some(abort) => abort.fail(WorkerError::io("write to the repository")(error)),
            None => Err(failed("write", file_type, error)),
        }
    }

    fn remove(&self, file_type: FileType, id: &Id, _cacheable: bool) -> RusticResult<()> {
        self.store.remove(kind(file_type), &name(id)).map_err(|error| failed("delete", file_type, error))
    }
}
