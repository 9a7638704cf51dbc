//! Replaces `acp-block-store` in a lab whose kernel has neither the device mapper nor RBD, for tests that need speed. Volumes are files
//! in the lab's directory, and each node has its own loop devices for them. A takeover makes those of other nodes read-only.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    sync::Arc,
};

use acp_base::Uid;
use acp_io_daemon::{Context, Daemon, Fatal};
use acp_storage::block_store::{
    BlockStoreConfig, BlockStoreHelper, Engine, HEAD_BYTES, Lock, POOL_VOLUME, POOL_VOLUME_BYTES, device_number,
    encode_head,
};
use acp_wire_api::block_store::{CreateRequest, ListReply, ResizeRequest, SetMetadataRequest, Volume};
use serde::{Deserialize, Serialize};

const CAPACITY_BYTES: u64 = 16 << 30;

/// Content of the file `state`.
#[derive(Default, Serialize, Deserialize)]
struct State {
    list: ListReply,
    locks: Vec<Holder>,
}

#[derive(Serialize, Deserialize)]
struct Holder {
    volume: String,
    node: Uid,
    device: PathBuf,
    is_exclusive: bool,
    is_fenced: bool,
}

#[derive(Debug)]
struct LoopEngine {
    directory: PathBuf,
    node: Uid,
}

fn run(program: &str, arguments: &[&str], path: &Path) -> io::Result<String> {
    let output = Command::new(program).args(arguments).arg(path).output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned();
    if output.status.success() { Ok(text) } else { Err(io::Error::other(text)) }
}

impl LoopEngine {
    /// Changes the state atomically.
    fn with<T>(&self, change: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        fs::create_dir_all(&self.directory)?;
        let (lock, path) = (File::create(self.directory.join("lock"))?, self.directory.join("state"));
        // A frozen node would keep the lock for good.
        let (limit, pause) = (std::time::Duration::from_secs(3), std::time::Duration::from_millis(10));
        if acp_storage::polling::poll(limit, pause, || io::Result::Ok(lock.try_lock().ok()))?.is_none() {
            drop(fs::remove_file(self.directory.join("lock")));
        }
        let mut state =
            fs::read(&path).map_or_else(|_new| Ok(State::default()), |text| serde_json::from_slice(&text))?;
        let result = change(&mut state)?;
        fs::write(path.with_extension("new"), serde_json::to_vec(&state)?)?;
        fs::rename(path.with_extension("new"), path).map(|()| result)
    }

    /// Returns whether the helper of a node has looked at its locks in the last seconds.
    fn is_alive(&self, node: Uid) -> bool {
        let seen = fs::metadata(self.directory.join(node.to_string())).and_then(|found| found.modified());
        seen.is_ok_and(|seen| seen.elapsed().unwrap_or_default().as_secs() < 6)
    }

    fn set_size(&self, state: &mut State, volume: &str, bytes: u64) -> io::Result<()> {
        let file = File::options().write(true).create(true).truncate(false).open(self.directory.join(volume))?;
        let (old, size_bytes) = (file.metadata()?.len(), bytes.next_multiple_of(512));
        file.set_len(size_bytes)?;
        // Like a new logical volume, the space contains other data.
        let garbage =
            vec![0xee; usize::try_from(size_bytes.saturating_sub(old).min(8 << 20)).map_err(io::Error::other)?];
        file.write_all_at(&garbage, old)?;
        let found = state.list.volumes.entry(volume.to_owned()).or_default();
        (found.size_bytes, found.allocated_bytes) = (size_bytes, size_bytes);
        Ok(())
    }

    fn detach(&self, state: &mut State, is_gone: impl Fn(&Holder) -> bool) -> io::Result<()> {
        for holder in state.locks.extract_if(.., |holder| holder.node == self.node && is_gone(holder)) {
            // The flag protects the volume from the present user of the device, and would stay for the next one.
            run("losetup", &["--detach"], &holder.device)?;
            let is_detached = run("losetup", &[], &holder.device).is_err();
            if is_detached {
                run("blockdev", &["--setrw"], &holder.device)?;
            }
        }
        Ok(())
    }
}

impl Engine for LoopEngine {
    fn join(&self, _may_create: bool, on_lost: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        self.with(|state| self.set_size(state, POOL_VOLUME, POOL_VOLUME_BYTES))?;
        if self.has_lost_locks()? {
            on_lost().and_then(|()| self.with(|state| self.detach(state, |_holder| true)))
        } else {
            Ok(())
        }
    }

    fn has_lost_locks(&self) -> io::Result<bool> {
        File::create(self.directory.join(self.node.to_string()))?.set_modified(std::time::SystemTime::now())?;
        self.with(|state| Ok(state.locks.iter().any(|holder| holder.node == self.node && holder.is_fenced)))
    }

    fn leave(&self) -> io::Result<()> {
        Ok(())
    }

    fn list(&self) -> io::Result<ListReply> {
        self.with(|state| {
            let mut list = ListReply { identity: "loop".into(), capacity_bytes: CAPACITY_BYTES, ..state.list.clone() };
            list.free_bytes =
                CAPACITY_BYTES.saturating_sub(list.volumes.values().map(|volume| volume.size_bytes).sum());
            for (name, volume) in &mut list.volumes {
                let mut head = Vec::new();
                File::open(self.directory.join(name))?.take(HEAD_BYTES as u64).read_to_end(&mut head)?;
                volume.head = encode_head(&head);
            }
            Ok(list)
        })
    }

    fn create(&self, request: &CreateRequest) -> io::Result<Option<Lock>> {
        self.with(|state| {
            let metadata = [("file".to_owned(), request.record.clone())].into();
            state.list.volumes.insert(request.volume.clone(), Volume { metadata, ..Volume::default() });
            self.set_size(state, &request.volume, request.size_bytes).map(|()| None)
        })
    }

    fn set_metadata(&self, request: &SetMetadataRequest) -> io::Result<()> {
        self.with(|state| {
            let is_fenced = state.locks.iter().any(|holder| holder.node == self.node && holder.is_fenced);
            let volume = state
                .list
                .volumes
                .get_mut(&request.volume)
                .filter(|_volume| !is_fenced)
                .ok_or(io::ErrorKind::NotFound)?;
            // LVM would keep both values, unless they are equal.
            let present = volume.metadata.remove(&request.key);
            let is_same_mark = request.key == "format" && present == request.new;
            assert!(present == request.old || request.key == "wanted" || is_same_mark, "{request:?}");
            volume.metadata.extend(request.new.clone().map(|new| (request.key.clone(), new)));
            Ok(())
        })
    }

    fn resize(&self, request: &ResizeRequest) -> io::Result<()> {
        self.with(|state| self.set_size(state, &request.volume, request.size_bytes))?;
        self.device(&request.volume, 0).map(drop)
    }

    fn remove(&self, volume: &str) -> io::Result<()> {
        self.with(|state| {
            if state.locks.iter().any(|holder| holder.volume == volume && !holder.is_fenced) {
                return Err(io::ErrorKind::ResourceBusy.into());
            }
            state.list.volumes.remove(volume);
            run("rm", &["-f"], &self.directory.join(volume)).map(drop)
        })
    }

    fn lock(&self, volume: &str, lock: Lock, _takeover: acp_storage::block_store::Takeover<'_>) -> io::Result<bool> {
        let is_exclusive = lock == Lock::Exclusive;
        self.with(|state| {
            let others = state
                .locks
                .iter()
                .filter(|holder| holder.volume == volume && holder.node != self.node && !holder.is_fenced);
            let others: Vec<Uid> =
                others.filter(|holder| is_exclusive || holder.is_exclusive).map(|holder| holder.node).collect();
            if others.iter().any(|node| self.is_alive(*node)) {
                return Ok(false);
            }
            for holder in state.locks.iter_mut().filter(|holder| others.contains(&holder.node)) {
                holder.is_fenced = run("blockdev", &["--setro"], &holder.device).map(|_text| true)?;
            }
            if let Some(own) = state.locks.iter_mut().find(|holder| holder.volume == volume && holder.node == self.node)
            {
                own.is_exclusive = is_exclusive;
                return Ok(!own.is_fenced);
            }
            let device =
                PathBuf::from(run("losetup", &["--find", "--show"], &self.directory.join(volume).canonicalize()?)?);
            run("blockdev", &["--setrw"], &device)?;
            state.locks.push(Holder { volume: volume.into(), node: self.node, device, is_exclusive, is_fenced: false });
            Ok(true)
        })
    }

    fn device(&self, volume: &str, _size_bytes: u64) -> io::Result<u64> {
        self.with(|state| {
            let own = state
                .locks
                .iter()
                .find(|holder| holder.volume == volume && holder.node == self.node)
                .ok_or(io::ErrorKind::NotFound)?;
            run("losetup", &["--set-capacity"], &own.device)?;
            device_number(&own.device.file_name().unwrap_or_default().to_string_lossy())
        })
    }

    fn unlock(&self, volume: &str) -> io::Result<()> {
        self.with(|state| self.detach(state, |holder| holder.volume == volume && !holder.is_fenced))
    }

    fn attached(&self) -> io::Result<Vec<String>> {
        self.with(|state| {
            Ok(state
                .locks
                .iter()
                .filter(|holder| holder.node == self.node)
                .map(|holder| holder.volume.clone())
                .collect())
        })
    }
}

struct LoopPool;

impl Daemon for LoopPool {
    const NOUN: &'static str = BlockStoreHelper::NOUN;
    const INTERFACES: fn() -> Vec<acp_wire_api::Interface> = BlockStoreHelper::INTERFACES;
    type Config = BlockStoreConfig;

    async fn run(_config: BlockStoreConfig, context: Context) -> Result<(), Fatal> {
        BlockStoreHelper::serve(context, |pool, node| {
            let state = PathBuf::from(std::env::var_os("ACP_STATE_DIR").unwrap_or_default());
            Arc::new(LoopEngine { directory: state.join("../..").join(format!("lun-{}", pool.uid)), node })
        })
        .await
    }
}

fn main() -> ExitCode {
    acp_io_daemon::main::<LoopPool>()
}
