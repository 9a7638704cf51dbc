//! Opens and creates repositories.

use crate::report::Report;
use acp_base::Mutex;
use rustic_core::WriteBackend;
use std::time::{Duration, Instant};
use std::{fs, path::Path, sync::Arc};

use acp_wire_api::backup::worker::OpenRequest;
use rustic_core::{
    ConfigOptions, Credentials, KeyOptions, OpenStatus, Repository, RepositoryBackends, RepositoryOptions,
    RusticResult, repofile::MasterKey,
};
use scrypt::Params;

use crate::{
    abort::Abort,
    backend::Backend,
    error::WorkerError,
    lock::Owner,
    store::{Kind, Store},
};

/// Salt for the master key of a new repository.
const SALT: &[u8] = b"ACP repository";

/// Interval of the test whether the server refuses deletions.
const TEST_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// An open repository.
#[derive(Debug)]
pub(crate) struct Access {
    pub(crate) store: Arc<Store>,
    pub(crate) key: MasterKey,
    pub(crate) owner: Owner,
    /// The call that has opened it.
    pub(crate) request: OpenRequest,
    /// Id that restic shows.
    pub(crate) id: String,
    /// The newest report that this process knows.
    pub(crate) report: Mutex<Report>,
    /// Held while the repository is checked.
    pub(crate) checking: Mutex<()>,
    /// Time and result of the last test whether the server refuses deletions.
    deletion_test: Mutex<Option<(Instant, bool)>>,
}

impl Access {
    /// Opens a repository, and creates it on request. Returns whether it is new.
    pub(crate) fn open(request: &OpenRequest, owner: Owner, state: &Path) -> Result<(Self, bool), WorkerError> {
        let password = request.key.reveal();
        if password.is_empty() {
            return Err(WorkerError::Invalid("key: it is empty".to_owned()));
        }
        let store = Arc::new(Store::new(request, state)?);
        let is_new = !store.exists()?;
        let begin = store.begin_file().filter(|file| is_new && file.exists());
        if is_new && (request.read_only || !request.create && begin.is_none()) {
            return Err(store.absent());
        }
        if is_new {
            create(&store, password)?;
            // It belongs to somebody else, but the directory does not.
            drop(begin.map(fs::remove_file));
        }
        let repository = unlock(&store, password)?;
        let (key, id) = (repository.key(), repository.config().id.to_string());
        let (report, checking, deletion_test) = Default::default();
        let access = Self { store, key, owner, request: request.clone(), id, report, checking, deletion_test };
        if let Some(bucket) = &access.store.bucket {
            bucket
                .lock(&[Kind::Config.path("")])
                .map_err(WorkerError::io(format!("lock the files in {}", access.store.name)))?;
        }
        Ok((access, is_new))
    }

    /// Returns whether ACP may delete and replace files.
    pub(crate) const fn may_delete(&self) -> bool {
        !self.request.append_only && !self.request.read_only
    }

    /// Returns whether the server refuses deletions. That is tested daily, and at each call while a wanted protection is missing.
    pub(crate) fn is_append_only(&self) -> Result<bool, WorkerError> {
        let is_valid = |(tested, holds): &(Instant, bool)| {
            tested.elapsed() < TEST_INTERVAL && (*holds || !self.request.append_only)
        };
        if let Some((_tested, holds)) = self.deletion_test.lock().filter(is_valid) {
            return Ok(holds);
        }
        let holds = self.store.is_append_only().map_err(WorkerError::io(format!("test {}", self.store.name)))?;
        *self.deletion_test.lock() = Some((Instant::now(), holds));
        Ok(holds)
    }

    /// Returns the files of the repository for one operation, without the data that the report declares as lost.
    pub(crate) fn backend(&self, abort: Option<Abort>) -> Backend {
        Backend::new(Arc::clone(&self.store), abort).without(&self.key, self.report.lock().lost.clone())
    }

    /// Returns whether a call opens the same repository in the same way, so that the key need not be derived again.
    pub(crate) fn is_open_for(&self, request: &OpenRequest) -> bool {
        self.request == OpenRequest { create: self.request.create, ..request.clone() }
    }

    /// Checks that the repository is still there. Its file system can be unmounted at any time.
    pub(crate) fn check_present(&self) -> Result<(), WorkerError> {
        if self.store.exists()? { Ok(()) } else { Err(self.store.absent()) }
    }

    /// Opens the repository for one operation. `abort` stops a backup that cannot be written.
    pub(crate) fn repository(&self, abort: Option<Abort>) -> RusticResult<Repository<OpenStatus>> {
        locked(self.backend(abort))?.open(&Credentials::Masterkey(self.key.clone()))
    }
}

pub(crate) fn locked(backend: impl WriteBackend) -> RusticResult<Repository<()>> {
    Repository::new(&RepositoryOptions::default().no_cache(true), &RepositoryBackends::new(Arc::new(backend), None))
}

/// Creates a repository without a key file, which [`unlock`] adds.
fn create(store: &Arc<Store>, password: &str) -> Result<(), WorkerError> {
    store.create()?;
    // Keys are written after the configuration, also by another node that creates the repository right now.
    if !store.list(Kind::Key).map_err(WorkerError::io(format!("read {}", store.name)))?.is_empty() {
        return if store.exists()? { Ok(()) } else { Err(WorkerError::NoConfig(store.name.clone())) };
    }
    let credentials = Credentials::Masterkey(derive(password)?);
    let created = locked(Backend::new(Arc::clone(store), None))?.init(
        &credentials,
        &KeyOptions::default(),
        &ConfigOptions::default(),
    );
    match created {
        Ok(_repository) => Ok(()),
        // Another node has created it at the same time.
        Err(_error) if store.exists().unwrap_or_default() => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Opens a repository with its password.
fn unlock(store: &Arc<Store>, password: &str) -> Result<Repository<OpenStatus>, WorkerError> {
    match locked(Backend::new(Arc::clone(store), None))?.open(&Credentials::password(password)) {
        Err(error) if error.is_incorrect_password() => {}
        opened => return Ok(opened?),
    }
    // Its creation was interrupted before it had a key file, or another node is just creating it.
    let wrong = || WorkerError::WrongKey(store.name.clone());
    let opened = locked(Backend::new(Arc::clone(store), None))?
        .open(&Credentials::Masterkey(derive(password)?))
        .map_err(|_undecipherable| wrong())?;
    opened.add_key(password, &KeyOptions::default())?;
    Ok(opened)
}

/// Derives the master key of a new repository from its password, so that two nodes that create it at the same time use the
/// same one. It is as strong as the password: its key files also contain it, encrypted with the password by the same
/// function.
fn derive(password: &str) -> Result<MasterKey, WorkerError> {
    let mut bytes = [0; 64];
    let derived = scrypt::scrypt(password.as_bytes(), SALT, &Params::RECOMMENDED, &mut bytes);
    derived.map_err(|error| WorkerError::Defect(format!("cannot derive a key: {error}")))?;
    let mut key = MasterKey::new();
    key.encrypt = bytes[..32].to_vec();
    key.mac.k = bytes[32..48].to_vec();
    key.mac.r = bytes[48..].to_vec();
    Ok(key)
}
