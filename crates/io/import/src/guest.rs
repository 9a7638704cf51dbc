//! Keeps the names of the network interfaces of a Linux guest, with `guestfish`.
//!
//! **Invariants**: the host never mounts the disks; libguestfs does that in a virtual machine. Only the converted copies change,
//! and only if the guest gets a rule.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    path::Path,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    time::Duration,
};

use acp_base::Failure;
use acp_core_import::{
    guest_network::{GuestInterface, PATTERNS, RULE_PATH, assign, rule},
    reader::GuestOrder,
};
use acp_io_rpc::until;
use tokio::time::Instant;

use crate::files::Scratch;

/// Name of this step for users.
pub(crate) const STEP: &str = "reading the network configuration of the guest";

/// Time limit for `guestfish`, in seconds. The first start builds the appliance of libguestfs.
const LIMIT_S: &str = "900";

/// Time limit for `qemu-nbd` to start or to end, and the interval of the checks.
const SERVER_LIMIT: Duration = Duration::from_secs(60);
const SERVER_PERIOD: Duration = Duration::from_millis(20);

/// Limits for what is read from the guest: all output of `guestfish`, and the files for one pattern.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;
const FILES_MAX: usize = 64;

/// Interfaces that keep their names, or the reason why none does.
type Outcome = Result<BTreeMap<usize, GuestInterface>, String>;

pub(crate) fn is_installed(program: &str) -> bool {
    std::env::var_os("PATH").is_some_and(|path| std::env::split_paths(&path).any(|dir| dir.join(program).is_file()))
}

/// Writes the udev rule to the guest on these qcow2 files.
pub(crate) async fn keep_names(
    files: &[File],
    order: &GuestOrder,
    by_slot: &[Option<String>],
    scratch: &Scratch,
) -> Result<Outcome, Failure> {
    let (progress, directory, mut messages) = (&scratch.progress, scratch.directory()?, scratch.file()?);
    progress.say(STEP);
    let work = async {
        let (mut servers, mut commands) = (Vec::new(), "set-backend direct\n".to_owned());
        for (index, file) in files.iter().enumerate() {
            // libguestfs cannot open a file without a name.
            let socket = directory.path().join(index.to_string());
            servers.push(serve(file, &socket, &messages).await?);
            let server = quoted(&format!("server:unix:{}", socket.display()));
            commands.extend(["add-drive \"\" protocol:nbd ", &server, " format:raw\n"]);
        }
        commands.push_str(if order.has_kvm { "run" } else { "set-backend-settings force_tcg\nrun" });
        let mut fish = Guestfish::start(&messages)?;
        fish.run(&commands)?;
        let outcome = adjust(&mut fish, &order.macs, by_slot)?;
        fish.run("shutdown")?;
        for Process(server) in &mut servers {
            wait_until(|| Ok(server.try_wait()?.is_some())).await?;
            if !server.wait()?.success() {
                return Err(io::Error::other("qemu-nbd has failed"));
            }
        }
        Ok(outcome)
    };
    work.await.map_err(|error: io::Error| {
        let mut text = String::new();
        drop(io::Seek::rewind(&mut messages).and_then(|()| messages.take(1 << 16).read_to_string(&mut text)));
        let reason = text.lines().rfind(|line| line.contains("error")).map_or_else(|| error.to_string(), str::to_owned);
        let reason = reason.replace(char::is_control, "");
        Failure::precondition(format!(
            "{STEP} failed: {reason}; to import the disks unchanged, add --keep-guest-unchanged"
        ))
    })
}

fn adjust(fish: &mut Guestfish, macs: &[Option<String>], by_slot: &[Option<String>]) -> io::Result<Outcome> {
    if fish.run("-list-filesystems")?.iter().any(|line| line.ends_with(": swsuspend")) {
        return Ok(Err("it is hibernated".to_owned()));
    }
    let root = match fish.run("-inspect-os")?.as_slice() {
        [root] => quoted(root),
        [] => return Ok(Err("no operating system was found; its disks may be encrypted".to_owned())),
        _ => return Ok(Err("it has several operating systems".to_owned())),
    };
    if fish.run(&format!("inspect-get-type {root}"))? != ["linux"] {
        return Ok(Err("it is not Linux".to_owned()));
    }
    fish.run(&format!("mount-ro {root} /"))?;
    let mut files = Vec::new();
    for pattern in PATTERNS {
        for path in fish.run(&format!("-glob-expand {}", quoted(pattern)))?.into_iter().take(FILES_MAX) {
            let lines = fish.run(&format!("-head-n 500 {}", quoted(&path)))?;
            files.push((path, lines));
        }
    }
    let mut interfaces = match assign(&files, by_slot) {
        Ok(interfaces) => interfaces,
        Err(reason) => return Ok(Err(reason)),
    };
    let mac = |position: &usize| macs.get(*position)?.as_deref();
    interfaces.retain(|position, _interface| mac(position).is_some());
    if interfaces.is_empty() {
        return Ok(Ok(interfaces));
    }
    let lines = rule(interfaces.iter().filter_map(|(position, found)| Some((mac(position)?, found.name.as_str()))));
    let text: String = lines.iter().flat_map(|line| [line.replace('"', "\\\""), "\\n".to_owned()]).collect();
    fish.run(&format!("umount-all\nmount {root} /\nmkdir-p /etc/udev/rules.d\nwrite {RULE_PATH} \"{text}\""))?;
    if fish.run("is-file /etc/selinux/config")? == ["true"] {
        // Without a label, udev may not read the file.
        let label = "system_u:object_r:udev_rules_t:s0";
        fish.run(&format!("-lsetxattr security.selinux {label} {} {RULE_PATH}", label.len()))?;
    }
    fish.run("umount-all").map(|_nothing| Ok(interfaces))
}

/// Serves a qcow2 file to one client.
async fn serve(file: &File, socket: &Path, messages: &File) -> io::Result<Process> {
    let mut command = Command::new("qemu-nbd");
    command.args(["--format=qcow2", "/proc/self/fd/0", "--socket"]).arg(socket);
    let mut server =
        Process(command.stdin(file.try_clone()?).stdout(Stdio::null()).stderr(messages.try_clone()?).spawn()?);
    wait_until(|| Ok(socket.exists() || server.0.try_wait()?.is_some())).await.map(|()| server)
}

async fn wait_until(mut is_done: impl FnMut() -> io::Result<bool>) -> io::Result<()> {
    let silent = || io::Error::other("qemu-nbd does not respond");
    let check = || std::future::ready(is_done().and_then(|is_done| is_done.then_some(()).ok_or_else(silent)));
    until(Instant::now() + SERVER_LIMIT, SERVER_PERIOD, "qemu-nbd", check).await
}

/// Quotes an argument of a command.
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// A process that is killed when this value is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// A running `guestfish`. It ends when its input is closed.
struct Guestfish {
    input: ChildStdin,
    output: io::Take<BufReader<ChildStdout>>,
    /// Line that marks the end of a command's output. The guest cannot know it.
    end: String,
    _process: Process,
}

impl Guestfish {
    fn start(messages: &File) -> io::Result<Self> {
        let mut command = Command::new("timeout");
        command.args(["--foreground", LIMIT_S, "guestfish", "--rw"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Process(command.stderr(messages.try_clone()?).spawn()?);
        let pipes = process.0.stdin.take().zip(process.0.stdout.take());
        let (input, output) = pipes.ok_or_else(|| io::Error::other("guestfish has no pipes"))?;
        let (output, end) = (BufReader::new(output).take(OUTPUT_BYTES_MAX), uuid::Uuid::now_v7().to_string());
        Ok(Self { input, output, end, _process: process })
    }

    /// Runs commands, and returns their output. `guestfish` ends if one fails, unless it begins with a dash.
    fn run(&mut self, commands: &str) -> io::Result<Vec<String>> {
        writeln!(self.input, "{commands}\necho {}", self.end)?;
        let mut lines = Vec::new();
        for line in (&mut self.output).split(b'\n') {
            let line = String::from_utf8_lossy(&line?).replace(char::is_control, " ");
            if line == self.end {
                return Ok(lines);
            }
            lines.push(line);
        }
        Err(io::Error::other(format!("guestfish has ended, or took more than {LIMIT_S} s")))
    }
}
