//! Images in a pool of Ceph, through the kernel's client.
//!
//! All devices of a session share one client, so one entry in Ceph's blocklist fences them. Images have no exclusive
//! lock, which a live client would hand over on request anyway.

use std::{fs, io, path::PathBuf, sync::OnceLock};

use acp_base::Uid;
use acp_io_command::{Command, Output};
use rustix::io::Errno;
use serde_json::{Value, json};

use super::{
    CATALOG, CATALOG_BYTES, Space, Store, attribute, entries, evicted, failure, require, run, stdout, volume_name,
};

const BUS: &str = "/sys/bus/rbd";

/// Key in the metadata of the catalog that names its pool.
const OWNER: &str = "acp_pool";

/// Time limits of Ceph's tools, in seconds.
const TIME_LIMITS: [&str; 3] = ["--client-mount-timeout=20", "--rados-mon-op-timeout=30", "--rados-osd-op-timeout=30"];

/// Sends a command in JSON to the monitors. The tool `ceph` would first parse the descriptions of all commands, which takes
/// most of the time of a fence.
const MONITOR_SCRIPT: &str = "
import rados, sys
try:
    client = rados.Rados(rados_id='acp', conffile='')
    client.conf_parse_argv(sys.argv[2:])
    with client:
        status, output, error = client.mon_command(sys.argv[1], b'')
except rados.Error as failure:
    sys.exit(str(failure))
sys.stdout.buffer.write(output)
sys.stderr.write(error)
sys.exit(-status)
";

/// Time for which a client stays fenced, in seconds: five years. After Ceph's default of an hour, a frozen host could write again.
const BLOCKLIST_S: f64 = 157_680_000.0;

/// Returns the addresses of the monitors, separated by commas, and the key of `client.acp`, for a source.
pub type CephAccess = fn(&str) -> Result<(String, String), String>;

/// Session of a node on a pool of Ceph.
#[derive(Debug)]
pub struct Rbd {
    pool: Uid,
    /// `POOL` or `POOL/NAMESPACE`.
    source: String,
    session: u64,
    access: CephAccess,
    /// Pool with the data of the images. With erasure coding, it is not that of the source.
    data_pool: OnceLock<String>,
}

impl Rbd {
    /// Selects `POOL` or `POOL/NAMESPACE`.
    pub const fn new(pool: Uid, source: String, session: u64, access: CephAccess) -> Self {
        Self { pool, source, session, access, data_pool: OnceLock::new() }
    }

    fn location(&self) -> (&str, &str) {
        self.source.split_once('/').unwrap_or((&self.source, ""))
    }

    fn image(&self, volume: u64) -> String {
        format!("{}/{}", self.source, volume_name(volume))
    }

    /// Returns the end of the options of this session's devices, with the pool. The kernel shares a client between all
    /// devices with equal options, so a harmless one differs: the time after which an idle connection is closed.
    fn options(&self) -> String {
        let (pool, namespace) = self.location();
        let namespace = if namespace.is_empty() { String::new() } else { format!(",_pool_ns={namespace}") };
        format!(",osd_idle_ttl={}{namespace} {pool} acp.", 600 + self.session % 2_000_000)
    }

    /// Lists the volumes of this session with the numbers of their devices.
    fn devices(&self) -> io::Result<Vec<(u64, String)>> {
        let (options, mut devices) = (self.options(), Vec::new());
        for device in entries(format!("{BUS}/devices"))? {
            let configuration = attribute(format!("{BUS}/devices/{device}/config_info"))?;
            let volume = configuration.split_once(&options).and_then(|(_client, volume)| volume.parse().ok());
            devices.extend(volume.map(|volume| (volume, device)));
        }
        Ok(devices)
    }

    fn find(&self, volume: u64) -> io::Result<Option<String>> {
        Ok(self.devices()?.into_iter().find(|(found, _device)| *found == volume).map(|(_volume, device)| device))
    }

    fn file(&self, volume: u64, name: &str) -> io::Result<String> {
        let device =
            self.find(volume)?.ok_or_else(|| io::Error::other(format!("{} is not mapped", self.image(volume))))?;
        Ok(format!("{BUS}/devices/{device}/{name}"))
    }

    fn map(&self, volume: u64) -> io::Result<()> {
        let options = self.options();
        let client = if volume == CATALOG {
            let (monitors, key) = (self.access)(&self.source).map_err(io::Error::other)?;
            format!("{monitors} name=acp,secret={key},ms_mode=prefer-crc,mount_timeout=20")
        } else {
            // The files of Ceph may have changed since, which would result in another client.
            attribute(self.file(CATALOG, "config_info")?)?.split(&options).next().unwrap_or_default().to_owned()
        };
        fs::write(format!("{BUS}/add_single_major"), format!("{client}{options}{volume}"))
    }

    fn create(&self, volume: u64, bytes: u64) -> io::Result<Output> {
        // The catalog is a single object, so the OSD that has seen a fence rejects all writes to it.
        let object = if volume == CATALOG { "--object-size=32M" } else { "--object-size=4M" };
        rbd(&["create", "--image-feature=layering", object, &format!("--size={bytes}B"), &self.image(volume)])
    }
}

impl Store for Rbd {
    fn join(&self, may_create: bool) -> io::Result<()> {
        require("rbd", "ceph-common")?;
        (self.access)(&self.source).map_err(io::Error::other)?;
        stdout("modprobe", &run(Command::new("modprobe").arg("rbd"))?)?;
        let (catalog, own, source) = (self.image(CATALOG), self.pool.to_string(), &self.source);
        let mut owner = rbd(&["image-meta", "get", &catalog, OWNER])?;
        if has_status(&owner, Errno::NOENT) && may_create {
            let created = self.create(CATALOG, CATALOG_BYTES)?;
            if has_status(&created, Errno::NOENT) {
                return failure(format!(
                    "Ceph has no pool or namespace {source}: create it, or see `ceph osd pool ls`"
                ));
            }
            if !has_status(&created, Errno::EXIST) {
                stdout("rbd", &created)?;
            }
            stdout("rbd", &rbd(&["image-meta", "set", &catalog, OWNER, &own])?)?;
            owner = rbd(&["image-meta", "get", &catalog, OWNER])?;
        }
        if has_status(&owner, Errno::ACCESS) || has_status(&owner, Errno::PERM) {
            return failure(format!(
                "Ceph refuses this node's key for {source}: compare it with `ceph auth get client.acp`"
            ));
        }
        if stdout("rbd", &owner)?.trim() != own {
            return failure(format!(
                "{source} belongs to another pool; if no node uses that pool any more, take over its volumes with: \
                 rbd --id acp image-meta set {catalog} {OWNER} {own}"
            ));
        }
        // Find out before the first failover whether this node may fence. No client has an address for documentation.
        blocklist("192.0.2.1:0/1", 1.0)
    }

    fn key(&self) -> io::Result<String> {
        attribute(self.file(CATALOG, "client_addr")?)
    }

    fn fence(&self, key: &str) -> io::Result<()> {
        blocklist(key, BLOCKLIST_S)?;
        // An OSD learns the blocklist from clients too. The kernel fetches the latest one before it looks for an image.
        self.map(u64::MAX).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }

    fn renew(&self, check: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        // The kernel waits for Ceph as long as necessary. So a read fails only if Ceph rejects this client.
        check().map_err(|error| if Errno::from_io_error(&error) == Some(Errno::IO) { evicted() } else { error })
    }

    fn leave(&self) -> io::Result<()> {
        let remove = |(_volume, device)| fs::write(format!("{BUS}/remove_single_major"), format!("{device} force"));
        self.devices()?.into_iter().try_for_each(remove)
    }

    fn allocate(&self, volume: u64, bytes: u64, is_new: bool) -> io::Result<()> {
        if is_new {
            let created = self.create(volume, bytes)?;
            if !has_status(&created, Errno::EXIST) {
                return stdout("rbd", &created).map(drop);
            }
        }
        let image = self.image(volume);
        let resized = rbd(&["resize", "--no-progress", &format!("--size={bytes}B"), &image])?;
        stdout("rbd", &resized)
            .map(drop)
            .or_else(|error| if info(&image)?["size"].as_u64() >= Some(bytes) { Ok(()) } else { Err(error) })
    }

    fn remove(&self, volume: u64) -> io::Result<()> {
        let removed = rbd(&["remove", "--no-progress", &self.image(volume)])?;
        if has_status(&removed, Errno::NOENT) { Ok(()) } else { stdout("rbd", &removed).map(drop) }
    }

    fn attach(&self, volume: u64) -> io::Result<PathBuf> {
        let image = self.image(volume);
        if self.find(volume)?.is_none() {
            self.map(volume).map_err(|error| io::Error::other(format!("cannot map {image}: {error}; see `dmesg`")))?;
        }
        if attribute(self.file(volume, "client_addr")?)? != self.key()? {
            self.detach(volume)?;
            return failure(format!(
                "the kernel has mapped {image} with a client that cannot be fenced: reboot this node"
            ));
        }
        Ok(format!("/dev/rbd{}", self.find(volume)?.unwrap_or_default()).into())
    }

    fn refresh(&self, volume: u64) -> io::Result<()> {
        fs::write(self.file(volume, "refresh")?, "1")
    }

    fn detach(&self, volume: u64) -> io::Result<()> {
        let removed =
            self.find(volume)?.map_or(Ok(()), |device| fs::write(format!("{BUS}/remove_single_major"), device));
        removed.map_err(|error| io::Error::other(format!("cannot unmap {}: {error}", self.image(volume))))
    }

    fn attached(&self) -> io::Result<Vec<u64>> {
        Ok(self.devices()?.into_iter().map(|(volume, _device)| volume).collect())
    }

    fn space(&self) -> io::Result<Space> {
        let name = match self.data_pool.get() {
            Some(name) => name.as_str(),
            None => {
                let catalog = info(&self.image(CATALOG))?;
                self.data_pool.get_or_init(|| catalog["data_pool"].as_str().unwrap_or(self.location().0).to_owned())
            }
        };
        let usage = monitor(&json!({ "prefix": "df", "detail": "detail", "format": "json" }))?;
        let usage: Value = serde_json::from_str(&stdout("ceph df", &usage)?)?;
        let pool = usage["pools"].as_array().into_iter().flatten().find(|pool| pool["name"] == name);
        let figure = |key: &str| pool.and_then(|pool| pool["stats"][key].as_u64());
        let Some((stored, available)) = figure("stored").zip(figure("max_avail")) else {
            return failure(format!("`ceph df` does not list the pool {name}: check that a manager of Ceph runs"));
        };
        let quota = figure("quota_bytes").filter(|quota| *quota > 0).unwrap_or(u64::MAX);
        let free = available.min(quota.saturating_sub(stored));
        Ok(Space { capacity_bytes: stored + free, thin_free_bytes: Some(free), ..Space::default() })
    }
}

fn blocklist(address: &str, seconds: f64) -> io::Result<()> {
    let added =
        monitor(&json!({ "prefix": "osd blocklist", "blocklistop": "add", "addr": address, "expire": seconds }))?;
    if has_status(&added, Errno::ACCESS) {
        return failure(
            "client.acp may not fence lost nodes: give it mon 'profile rbd' with `ceph auth caps`".to_owned(),
        );
    }
    stdout("ceph", &added).map(drop)
}

fn monitor(command: &Value) -> io::Result<Output> {
    run(Command::new("/usr/bin/python3").args(["-I", "-c", MONITOR_SCRIPT, &command.to_string()]).args(TIME_LIMITS))
}

fn rbd(arguments: &[&str]) -> io::Result<Output> {
    run(Command::new("rbd").arg("--id=acp").args(TIME_LIMITS).args(arguments))
}

fn info(image: &str) -> io::Result<Value> {
    Ok(serde_json::from_str(&stdout("rbd", &rbd(&["info", image, "--format=json"])?)?)?)
}

/// The exit status of Ceph's tools is an error number.
fn has_status(output: &Output, errno: Errno) -> bool {
    output.status.code() == Some(errno.raw_os_error())
}
