//! Start, health and end of a pool on this node.

use std::{
    collections::BTreeMap,
    fs, io,
    os::fd::OwnedFd,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use acp_base::{Mutex, Uid};

use crate::{
    files::OpenFile,
    session::Session,
    store::{CATALOG, Space, Store, is_evicted},
};

/// Number of heartbeat intervals without a result after which the storage counts as unresponsive.
const LATE_BEATS: u32 = 30;

/// Time for which the last failure is shown.
const WARNING_LIFETIME: Duration = Duration::from_secs(75);

/// File that exists while the devices of a session are being removed.
const LEAVING: &str = "leaving";

/// Configuration of a pool on a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// ID of the node.
    pub node: Uid,
    /// Name of the node, for messages of other nodes.
    pub node_name: String,
    /// Local directory for the number of the session, and for the list of volumes.
    pub state: PathBuf,
    /// Interval of the heartbeat. Other times are multiples of it, so all nodes need the same.
    pub heartbeat: Duration,
    /// Free space that a layer gets at a time, in bytes.
    pub growth_bytes: u64,
}

/// A pool in which this node has a session. All calls block.
#[derive(Debug)]
pub struct BlockPool {
    pub(crate) config: Config,
    pub(crate) session: Session,
    pub(crate) files: Mutex<BTreeMap<u64, Arc<OpenFile>>>,
    pub(crate) next_handle: AtomicU64,
    pub(crate) space: Mutex<Space>,
    /// Time and result of the last heartbeat.
    pub(crate) last_beat: Mutex<(Instant, Result<(), String>)>,
    last_failure: Mutex<Option<(Instant, String)>>,
    pub(crate) is_stopped: AtomicBool,
    mounted: Mutex<Option<OwnedFd>>,
}

impl BlockPool {
    /// Continues the session of an earlier process, or begins a new one. `store` gets the number of the session.
    ///
    /// # Errors
    /// A sentence with the remedy. Its kind is `WouldBlock` if another node has yet to create the pool.
    pub fn start(config: Config, store: &dyn Fn(u64) -> Box<dyn Store>, may_create: bool) -> io::Result<Arc<Self>> {
        let session = open_session(&config, store, may_create)?;
        let (files, next_handle, space, last_failure, is_stopped, mounted) = Default::default();
        let last_beat = Mutex::new((Instant::now(), Ok(())));
        let pool =
            Arc::new(Self { config, session, files, next_handle, space, last_beat, last_failure, is_stopped, mounted });
        let heartbeat = pool.spawn_heartbeat()?;
        let started = pool.session.prepare().and_then(|()| pool.adopt()).and_then(|()| pool.measure_space());
        if let Err(error) = started.and_then(|()| pool.spawn_upkeep()) {
            pool.stop();
            // The next attempt writes to the same slot.
            drop(heartbeat.map(JoinHandle::join));
            return Err(error);
        }
        Ok(pool)
    }

    /// Returns the root directory. All files belong to the user `owner` of the first call.
    pub fn mount(self: &Arc<Self>, owner: u32) -> io::Result<OwnedFd> {
        let mut mounted = self.mounted.lock();
        match &mut *mounted {
            Some(root) => root.try_clone(),
            none => none.insert(crate::fuse::mount(Arc::clone(self), owner)?).try_clone(),
        }
    }

    /// Returns a recent failure, or an empty text. Does not block.
    ///
    /// # Errors
    /// The reason why the heartbeat does not work.
    pub fn health(&self) -> Result<String, String> {
        let (time, result) = self.last_beat.lock().clone();
        result?;
        if time.elapsed() > self.config.heartbeat * LATE_BEATS {
            return Err("the storage does not answer".to_owned());
        }
        let recent = self.last_failure.lock().clone().filter(|(time, _text)| time.elapsed() < WARNING_LIFETIME);
        Ok(recent.map(|(_time, text)| text).unwrap_or_default())
    }

    /// Logs a failure, and shows it in [`Self::health`] unless it is a mere error number.
    pub(crate) fn report(&self, error: &io::Error) {
        if error.raw_os_error().is_some() || self.last_beat.lock().1.is_err() {
            return tracing::trace!(%error, "an operation on the pool has failed");
        }
        let last = self.last_failure.lock().replace((Instant::now(), error.to_string()));
        if last.is_none_or(|(time, text)| time.elapsed() > WARNING_LIFETIME || text != error.to_string()) {
            tracing::warn!(%error, "an operation on the pool has failed");
        }
    }

    /// Stops the heartbeat and all background work. The session remains for the next process.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Returns whether [`Self::stop`] was called, or other nodes have evicted this one.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// Stops, and ends the session unless guests still use volumes. Other nodes then need not fence this one.
    pub fn leave(&self) -> io::Result<()> {
        self.stop();
        for file in self.open_files() {
            self.detach_idle(&file, Duration::ZERO)?;
        }
        if self.session.store.attached()? == [CATALOG] { self.session.end() } else { Ok(()) }
    }
}

fn open_session(config: &Config, store: &dyn Fn(u64) -> Box<dyn Store>, may_create: bool) -> io::Result<Session> {
    // The file needs no sync: after a crash of the host, no device of a session is left.
    let path = config.state.join("session");
    let previous = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        text => text?.parse().ok(),
    };
    if let Some(previous) = previous {
        let attached = store(previous).attached()?;
        // Without volumes, a new session loses nothing, and finds a LUN that has another device by now.
        if attached.contains(&CATALOG) && attached.len() > 1 && !config.state.join(LEAVING).exists() {
            match Session::resume(store(previous)) {
                Err(error) if is_evicted(&error) => {
                    tracing::warn!("this node was evicted; its open disks fail from now on")
                }
                resumed => return resumed,
            }
        }
        // If this step is interrupted, the catalog is no longer readable through the old device.
        fs::write(config.state.join(LEAVING), "")?;
        store(previous).leave()?;
    }
    let number = getrandom::u64()?.max(1);
    fs::write(&path, number.to_string())?;
    fs::remove_file(config.state.join(LEAVING))
        .or_else(|error| if previous.is_none() { Ok(()) } else { Err(error) })?;
    Session::begin(store(number), config, may_create)
}
