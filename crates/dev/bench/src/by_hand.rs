//! Starts QEMU by hand: with the arguments of a running system, and newly opened files, taps and sockets.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io::{BufRead as _, BufReader, Write as _},
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::{
            fs::OpenOptionsExt as _,
            net::{UnixListener, UnixStream},
        },
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use rustix::io::{FdFlags, fcntl_setfd};
use serde_json::{Value, json};

use crate::{figure::millis, programs::ChildProcess};

/// The access mode in the flags of an open file, and the other flags that affect reading and writing.
const ACCESS_MODE: i32 = 0o3;
const KEPT_FLAGS: i32 = 0o2000 | 0o40000;
/// Prefix of a descriptor's number in QEMU's arguments.
const DESCRIPTOR: &str = "fd=";
/// Time limit for an answer of QEMU.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
/// Name of the in-memory file with a guest's seed.
const MEMORY: &str = "/memfd:seed";
/// Name of the tap device, unique in the namespace.
const TAP: &str = "acp-by-hand";

/// Type of a descriptor in the running QEMU.
#[derive(Clone, Debug, PartialEq, Eq)]
enum DescriptorKind {
    Tap,
    Listener,
    File { path: PathBuf, flags: i32 },
}

/// The arguments and files of a QEMU process, which can be started repeatedly.
#[derive(Debug)]
pub(crate) struct ByHand {
    directory: PathBuf,
    words: Vec<String>,
    descriptors: BTreeMap<i32, DescriptorKind>,
}

/// A started QEMU. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct QemuProcess {
    /// Connection to its monitor (QMP)
    pub(crate) monitor: Monitor,
    _process: ChildProcess,
    sockets: Vec<PathBuf>,
}

impl Drop for QemuProcess {
    fn drop(&mut self) {
        for socket in &self.sockets {
            drop(fs::remove_file(socket));
        }
    }
}

impl ByHand {
    /// Reads the arguments and files of a running QEMU. Puts the new sockets into `directory`.
    pub(crate) fn like(pid: i32, directory: &Path) -> Result<Self> {
        let line = fs::read(format!("/proc/{pid}/cmdline"))?;
        let words = line.split(|byte| *byte == 0).filter(|word| !word.is_empty());
        let mut words: Vec<String> = words.map(|word| String::from_utf8_lossy(word).into_owned()).collect();
        words[0] = fs::read_link(format!("/proc/{pid}/exe"))?.display().to_string();
        let mut descriptors = BTreeMap::new();
        for word in &words {
            for number in numbers(word) {
                // QEMU closes the descriptors of a set after it has copied them. Find the copies by their purpose.
                let at = match word.split_once("opaque=") {
                    Some((_, purpose)) => copy_for(pid, purpose)?,
                    None => number,
                };
                descriptors.insert(number, DescriptorKind::of(pid, at, directory)?);
            }
        }
        Ok(Self { directory: directory.to_owned(), words, descriptors })
    }

    /// Removes the option that makes the machine wait for a command before it runs.
    pub(crate) fn running_at_once(mut self) -> Self {
        self.words.retain(|word| word != "-S");
        self
    }

    /// Returns the file with the guest's console output.
    pub(crate) fn console(&self) -> Option<&Path> {
        self.descriptors.values().find_map(|what| match what {
            DescriptorKind::File { path, .. } if path.ends_with("console.log") => Some(path.as_path()),
            DescriptorKind::File { .. } | DescriptorKind::Tap | DescriptorKind::Listener => None,
        })
    }

    /// Starts QEMU. Returns the milliseconds until QMP reports that the machine runs.
    pub(crate) fn start(&self) -> Result<f64> {
        let started = Instant::now();
        let mut guest = self.spawn(&[])?;
        guest.monitor.run_machine()?;
        Ok(millis(started.elapsed()))
    }

    /// Starts QEMU with additional arguments. The machine does not run yet.
    pub(crate) fn spawn(&self, more: &[&str]) -> Result<QemuProcess> {
        let mut sockets = Vec::new();
        let mut opened: Vec<OwnedFd> = Vec::new();
        let mut renamed = BTreeMap::new();
        for (number, what) in &self.descriptors {
            let fd = what.open(&self.directory, &mut sockets)?;
            fcntl_setfd(&fd, FdFlags::empty())?;
            renamed.insert(*number, fd.as_raw_fd());
            opened.push(fd);
        }
        let words: Vec<String> = self.words.iter().map(|word| rename(word, &renamed)).collect();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(more).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::inherit());
        let process = ChildProcess::start(&mut command)?;
        drop(opened);
        Ok(QemuProcess { monitor: Monitor::among(&sockets)?, _process: process, sockets })
    }
}

impl DescriptorKind {
    /// Copies in-memory files into `directory`.
    fn of(pid: i32, number: i32, directory: &Path) -> Result<Self> {
        let file = format!("/proc/{pid}/fd/{number}");
        let link = fs::read_link(&file).with_context(|| format!("QEMU has no descriptor {number}"))?;
        if link == Path::new("/dev/net/tun") {
            return Ok(Self::Tap);
        }
        if link.display().to_string().starts_with("socket:") {
            return Ok(Self::Listener);
        }
        if link.display().to_string().starts_with(MEMORY) {
            let path = directory.join("seed");
            fs::write(&path, fs::read(&file)?)?;
            return Ok(Self::File { path, flags: 0 });
        }
        let information = fs::read_to_string(format!("/proc/{pid}/fdinfo/{number}"))?;
        let flags =
            information.lines().find_map(|line| line.strip_prefix("flags:")).context("a descriptor without flags")?;
        Ok(Self::File { path: link, flags: i32::from_str_radix(flags.trim(), 8)? })
    }

    fn open(&self, directory: &Path, sockets: &mut Vec<PathBuf>) -> Result<OwnedFd> {
        match self {
            Self::Tap => acp_io_netlink::open_tap(TAP).context("cannot make a tap"),
            Self::Listener => {
                let path = directory.join(format!("by-hand-{}.sock", sockets.len()));
                let listener = UnixListener::bind(&path).with_context(|| format!("cannot bind {}", path.display()))?;
                sockets.push(path);
                Ok(listener.into())
            }
            Self::File { path, flags } => {
                let (read, write) = (flags & ACCESS_MODE != 1, flags & ACCESS_MODE != 0);
                let mut options = OpenOptions::new();
                options.read(read).write(write).custom_flags(flags & KEPT_FLAGS);
                Ok(options.open(path).with_context(|| format!("cannot open {}", path.display()))?.into())
            }
        }
    }
}

/// Finds the descriptor for a purpose by the path of its file: the console's log, the disk's top volume, or the image
/// below it.
fn copy_for(pid: i32, purpose: &str) -> Result<i32> {
    // A disk is numbered by its slot, and its files from the top down. The text after `=` names the volume.
    let purpose = purpose.split('=').next().unwrap_or_default();
    let part = match (purpose, purpose.rsplit_once('.')) {
        ("consolelog", _) => "/console.log",
        ("seed.0", _) => MEMORY,
        (_, Some((_disk, "0"))) => "/volumes/",
        (_, Some((_disk, "1"))) => "/images/",
        (other, _) => bail!("unsupported descriptor for {other:?}"),
    };
    let entries = fs::read_dir(format!("/proc/{pid}/fd"))?.filter_map(Result::ok);
    let mut found =
        entries.filter(|entry| fs::read_link(entry.path()).is_ok_and(|file| file.display().to_string().contains(part)));
    let entry = found.next().with_context(|| format!("QEMU has no file open for {purpose}"))?;
    entry.file_name().to_str().and_then(|number| number.parse().ok()).context("a descriptor is a number")
}

/// Returns the numbers of the descriptors in an argument.
fn numbers(word: &str) -> Vec<i32> {
    let parts = word.split([',', ':']).filter_map(|part| part.strip_prefix(DESCRIPTOR));
    parts.filter_map(|number| number.parse().ok()).collect()
}

/// Replaces the numbers of the descriptors in an argument.
fn rename(word: &str, renamed: &BTreeMap<i32, i32>) -> String {
    let parts = word.split(',').map(|part| {
        let number = part.strip_prefix(DESCRIPTOR).and_then(|number| renamed.get(&number.parse().ok()?));
        number.map_or_else(|| part.to_owned(), |number| format!("{DESCRIPTOR}{number}"))
    });
    parts.collect::<Vec<_>>().join(",")
}

/// A connection to QEMU's monitor, with the commands that the benchmarks need.
#[derive(Debug)]
pub(crate) struct Monitor {
    reader: BufReader<UnixStream>,
}

impl Monitor {
    /// Connects to the socket that sends a QMP greeting.
    fn among(sockets: &[PathBuf]) -> Result<Self> {
        let connections = sockets.iter().map(|path| UnixStream::connect(path).map(BufReader::new));
        let mut connections: Vec<_> = connections.collect::<Result<_, _>>()?;
        let deadline = Instant::now() + ANSWER_LIMIT;
        while Instant::now() < deadline {
            for at in 0..connections.len() {
                connections[at].get_ref().set_read_timeout(Some(Duration::from_millis(1)))?;
                let greets = connections[at].fill_buf().is_ok_and(|bytes| bytes.starts_with(b"{\"QMP\""));
                if greets {
                    let mut monitor = Self { reader: connections.swap_remove(at) };
                    monitor.reader.get_ref().set_read_timeout(Some(ANSWER_LIMIT))?;
                    monitor.message()?;
                    monitor.execute("qmp_capabilities", json!({}))?;
                    return Ok(monitor);
                }
            }
        }
        bail!("no socket of QEMU sent a QMP greeting")
    }

    /// Starts the machine's processors.
    pub(crate) fn run_machine(&mut self) -> Result<()> {
        self.execute("cont", json!({}))?;
        let status = self.execute("query-status", json!({}))?;
        if status["running"] == true { Ok(()) } else { bail!("QEMU does not run the machine: {status}") }
    }

    pub(crate) fn execute(&mut self, command: &str, arguments: Value) -> Result<Value> {
        let mut line = serde_json::to_vec(&json!({ "execute": command, "arguments": arguments }))?;
        line.push(b'\n');
        self.reader.get_mut().write_all(&line)?;
        loop {
            let mut message = self.message()?;
            if message.get("error").is_some() {
                bail!("QEMU refused {command}: {message}");
            }
            if message.get("return").is_some() {
                return Ok(message["return"].take());
            }
        }
    }

    /// Waits for an event. Returns its time since the Unix epoch.
    pub(crate) fn wait_for_event(&mut self, event: &str) -> Result<Duration> {
        loop {
            let message = self.message()?;
            if message["event"] == event {
                let at = &message["timestamp"];
                let [seconds, micros] = [&at["seconds"], &at["microseconds"]].map(Value::as_u64);
                let (seconds, micros) = seconds.zip(micros).context("an event has a time")?;
                return Ok(Duration::from_secs(seconds) + Duration::from_micros(micros));
            }
        }
    }

    fn message(&mut self) -> Result<Value> {
        let mut line = String::new();
        if self.reader.read_line(&mut line).context("QEMU does not answer")? == 0 {
            bail!("QEMU ended");
        }
        serde_json::from_str(&line).with_context(|| format!("QEMU said {line:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_found_and_renamed() {
        let word = "socket,id=qmp,fd=5,server=on,wait=off";
        assert_eq!(numbers(word), [5]);
        assert_eq!(rename(word, &BTreeMap::from([(5, 17)])), "socket,id=qmp,fd=17,server=on,wait=off");
        assert_eq!(numbers("fd=9,set=2,opaque=x"), [9]);
        assert!(numbers("virtio-net-pci,netdev=n0").is_empty());
    }
}
