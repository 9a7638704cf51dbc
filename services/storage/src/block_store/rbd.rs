//! Images in a pool of Ceph. The kernel's client provides the devices, so QEMU gets neither Ceph's key nor network access.
//!
//! A lock of RBD names the clients of its node. Another node puts them on Ceph's blocklist before it breaks the lock (`rbd.py`).

use std::{
    collections::BTreeMap,
    fs,
    io::{self, BufRead as _, BufReader, Write as _},
    process::{Child, ChildStdout, Command, Stdio},
    sync::atomic::{AtomicU64, Ordering},
};

use acp_base::{Mutex, Uid};
use acp_wire_api::block_store::{CreateRequest, ListReply, ResizeRequest, SetMetadataRequest};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Engine, Lock, POOL_VOLUME_BYTES, attribute, device_bytes, device_number, entries, failure, require, run};
use crate::{
    polling::poll,
    worker::{Pool, rbd_access},
};

const BUS: &str = "/sys/bus/rbd";

/// Sizes of images are multiples of this.
const SECTOR_BYTES: u64 = 512;

/// Time for which a busy device is tried again, and the pause between two attempts.
const UNMAP_LIMIT: std::time::Duration = std::time::Duration::from_secs(1);
const UNMAP_PAUSE: std::time::Duration = std::time::Duration::from_millis(200);

/// The images of a pool.
#[derive(Debug)]
pub(super) struct Rbd {
    pool: Uid,
    node: Uid,
    /// `POOL` or `POOL/NAMESPACE`.
    source: String,
    /// The kernel shares a client between all devices with equal options. To get a new one after a fence, a harmless option
    /// differs: the time after which an idle connection is closed, in seconds.
    idle_s: AtomicU64,
    library: Mutex<Option<Library>>,
}

/// A running `rbd.py`.
#[derive(Debug)]
struct Library(Child, BufReader<ChildStdout>);

impl Drop for Library {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

impl Rbd {
    pub(super) fn new(pool: &Pool, node: Uid) -> Self {
        Self {
            pool: pool.uid,
            node,
            source: pool.path.display().to_string(),
            idle_s: new_idle_s().into(),
            library: Mutex::default(),
        }
    }

    fn location(&self) -> (&str, &str) {
        self.source.split_once('/').unwrap_or((&self.source, ""))
    }

    fn call<T: DeserializeOwned>(&self, request: &Value) -> io::Result<T> {
        self.call_with(&mut self.library.lock(), request)
    }

    /// Calls a function of `rbd.py`. After an error the process is replaced, because Ceph may have fenced its client.
    fn call_with<T: DeserializeOwned>(&self, kept: &mut Option<Library>, request: &Value) -> io::Result<T> {
        let (mut library, mut line) = (kept.take().map_or_else(|| self.start_library(), Ok)?, String::new());
        library.0.stdin.iter_mut().try_for_each(|input| input.write_all(format!("{request}\n").as_bytes()))?;
        if library.1.read_line(&mut line)? == 0 {
            return failure(format!(
                "the client of Ceph has ended: see acpctl service log {}@{}",
                super::TEMPLATE,
                self.pool.simple()
            ));
        }
        let result = serde_json::from_str::<Result<T, String>>(&line)?.or_else(failure)?;
        *kept = Some(library);
        Ok(result)
    }

    fn start_library(&self) -> io::Result<Library> {
        let ((pool, namespace), mut command) = (self.location(), Command::new("/usr/bin/python3"));
        command.args(["-I", "-c", include_str!("rbd.py"), pool, namespace, &self.node.to_string()]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = child.stdout.take().expect("it is a pipe");
        Ok(Library(child, BufReader::new(output)))
    }

    /// Returns the numbers of the devices, by the names of their images.
    fn devices(&self) -> io::Result<BTreeMap<String, String>> {
        let mut devices = BTreeMap::new();
        for number in entries(format!("{BUS}/devices"))? {
            let name = property(&number, "name")?;
            if name.starts_with("acp.")
                && (&*property(&number, "pool")?, &*property(&number, "pool_ns")?) == self.location()
            {
                devices.insert(name, number);
            }
        }
        Ok(devices)
    }

    /// Maps an image. The kernel first fetches the latest map of the cluster, and with it the blocklist.
    fn map(&self, volume: &str) -> io::Result<()> {
        let ((monitors, key), (pool, namespace)) =
            (rbd_access(&self.source).map_err(io::Error::other)?, self.location());
        let namespace = if namespace.is_empty() { String::new() } else { format!(",_pool_ns={namespace}") };
        let options = format!(
            "name=acp,secret={key},ms_mode=prefer-crc,mount_timeout=20,osd_idle_ttl={}",
            self.idle_s.load(Ordering::Relaxed)
        );
        fs::write(format!("{BUS}/add_single_major"), format!("{monitors} {options}{namespace} {pool} {volume}"))
    }

    fn mapped(&self, volume: &str) -> io::Result<String> {
        if let Some(number) = self.devices()?.remove(volume) {
            return Ok(number);
        }
        self.map(volume)
            .or_else(|error| failure(format!("cannot map {}/{volume}: {error}; see `dmesg`", self.source)))?;
        self.devices()?.remove(volume).ok_or_else(|| io::Error::other("the kernel has not created a device"))
    }
}

impl Engine for Rbd {
    fn join(&self, may_create: bool, on_lost: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        require(&[("rbd", "ceph-common")])?;
        rbd_access(&self.source).map_err(io::Error::other)?;
        run("modprobe", &["rbd"])?;
        self.call::<()>(&json!(["join", self.pool, may_create, POOL_VOLUME_BYTES]))?;
        if self.has_lost_locks()? {
            on_lost()?;
            self.idle_s.store(new_idle_s(), Ordering::Relaxed);
            for (volume, number) in self.devices()? {
                fs::write(format!("{BUS}/remove_single_major"), format!("{number} force"))?;
                self.call::<()>(&json!(["unlock", volume]))?;
            }
        }
        Ok(())
    }

    fn has_lost_locks(&self) -> io::Result<bool> {
        let clients = self
            .devices()?
            .into_values()
            .map(|number| property(&number, "client_addr"))
            .collect::<io::Result<Vec<_>>>()?;
        Ok(!clients.is_empty()
            && self.call::<Vec<String>>(&json!(["fenced"]))?.iter().any(|fenced| clients.contains(fenced)))
    }

    fn leave(&self) -> io::Result<()> {
        Ok(())
    }

    fn list(&self) -> io::Result<ListReply> {
        self.call(&json!(["list_volumes"]))
    }

    fn create(&self, request: &CreateRequest) -> io::Result<Option<Lock>> {
        let size = request.size_bytes.next_multiple_of(SECTOR_BYTES);
        self.call(&json!(["create", request.volume, size, request.record])).map(|()| None)
    }

    fn set_metadata(&self, request: &SetMetadataRequest) -> io::Result<()> {
        self.call(&json!(["set_metadata", request.volume, request.key, request.new, request.needs_pool_lock]))
    }

    fn resize(&self, request: &ResizeRequest) -> io::Result<()> {
        self.call::<()>(&json!(["resize", request.volume, request.size_bytes.next_multiple_of(SECTOR_BYTES)]))?;
        self.device(&request.volume, request.size_bytes).map(drop)
    }

    fn remove(&self, volume: &str) -> io::Result<()> {
        self.call_with(&mut None, &json!(["remove", volume]))
    }

    fn lock(&self, volume: &str, lock: Lock, takeover: super::Takeover<'_>) -> io::Result<bool> {
        let mode = if lock == Lock::Exclusive { "exclusive" } else { "shared" };
        let client = property(&self.mapped(volume)?, "client_addr")?;
        let is_locked = self.call(&json!(["lock", volume, mode, client, takeover]))?;
        if is_locked && lock == Lock::Exclusive {
            // Otherwise an OSD could accept a write of a fenced client after one of this node.
            self.map("acp.none")
                .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
        }
        Ok(is_locked)
    }

    fn device(&self, volume: &str, size_bytes: u64) -> io::Result<u64> {
        let number = self.mapped(volume)?;
        if device_bytes(&format!("rbd{number}"))? < size_bytes {
            fs::write(format!("{BUS}/devices/{number}/refresh"), "1")?;
        }
        device_number(&format!("rbd{number}"))
    }

    /// A lock without a device would look like that of a dead node, so it goes first.
    fn unlock(&self, volume: &str) -> io::Result<()> {
        self.call::<()>(&json!(["unlock", volume]))?;
        let Some(number) = self.devices()?.remove(volume) else { return Ok(()) };
        let unmap = || fs::write(format!("{BUS}/remove_single_major"), &number);
        // udev opens a new device for a moment.
        let unmapped = poll(UNMAP_LIMIT, UNMAP_PAUSE, || io::Result::Ok(unmap().ok()))?.map_or_else(unmap, Ok);
        unmapped.or_else(|error| self.lock(volume, Lock::Shared, None).and(Err(error)))
    }

    fn attached(&self) -> io::Result<Vec<String>> {
        Ok(self.devices()?.into_keys().collect())
    }
}

fn property(number: &str, name: &str) -> io::Result<String> {
    attribute(format!("{BUS}/devices/{number}/{name}"))
}

fn new_idle_s() -> u64 {
    600 + u64::try_from(acp_io_daemon::new_uid().as_u128() % 2_000_000).unwrap_or_default()
}
