//! The program `acp-device-bind`, and the call that runs it. It is a separate unit because it needs root, and because a
//! driver can hang while it releases its device.
//!
//! Its arguments are `take` or `return`, and the name of a device. Its standard output is a socket, to which it sends one
//! message: [`DONE`] or a reason. For a USB device, the message carries the locked descriptor.
//!
//! **Invariant**: it accepts no path, and checks by itself that the host does not use the device.

use std::{
    fs::{self, File},
    io::{self, IoSlice, IoSliceMut, Write as _},
    mem::MaybeUninit,
    os::fd::{AsFd as _, OwnedFd},
    path::Path,
    process::{Command, ExitCode},
    time::Duration,
};

use acp_base::Failure;
use acp_io_rpc::{Client, Unit};
use acp_wire_api::framework::SpawnUnitRequest;
use acp_wire_model::device::DeviceClass;
use rustix::{
    fs::{FlockOperation, Mode, OFlags, flock},
    io::Errno,
    net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
        recvmsg, sendmsg,
    },
};
use tokio::{io::Interest, net::UnixStream, sync::Mutex, time::timeout};

use super::{
    host_use::{HostUse, disk_in_use},
    sysfs::{self, HostDevice, VFIO, driver, file_name},
};

pub(crate) const TAKE: &str = "take";
pub(crate) const RETURN: &str = "return";

/// Answer after a success.
const DONE: &str = "done";

/// Maximum size of an answer.
const ANSWER_BYTES_MAX: usize = 1024;

/// Time limit of the program. Drivers of disk controllers need several seconds to shut down.
const TIME_LIMIT: Duration = Duration::from_secs(45);

/// Held while the unit exists, because it has only one instance.
static RUNNING: Mutex<()> = Mutex::const_new(());

/// Runs the program. Returns the descriptor of a USB device that it has taken.
pub(crate) async fn run(client: &Client, verb: &str, device: &str) -> Result<Option<OwnedFd>, Failure> {
    let broken = |error: io::Error| Failure::unavailable(format!("acp-device-bind has not answered: {error}"));
    let (_running, unit) = (RUNNING.lock().await, Unit::new(client, "device-bind", "all"));
    let (ours, theirs) = UnixStream::pair().map_err(broken)?;
    let (arguments, fds) = (vec![verb.to_owned(), device.to_owned()], vec!["answer".to_owned()]);
    // An interrupted call may have left the unit.
    unit.remove().await?;
    let answer = async {
        let request = SpawnUnitRequest { arguments, fds, ..SpawnUnitRequest::default() };
        unit.spawn_fds(request, vec![theirs.into_std().map_err(broken)?.into()]).await?;
        let answer = timeout(TIME_LIMIT, ours.async_io(Interest::READABLE, || receive(&ours))).await;
        let hangs = "its driver does not release it; end the programs that use it, or reboot the host";
        answer.map_err(|_elapsed| Failure::precondition(hangs))?.map_err(broken)
    };
    let (answer, removed) = (answer.await, unit.remove().await);
    let (text, fd) = answer?;
    if text == DONE { removed.map(|()| fd) } else { Err(Failure::precondition(text)) }
}

fn receive(socket: &UnixStream) -> io::Result<(String, Option<OwnedFd>)> {
    let (mut text, mut space) = ([0; ANSWER_BYTES_MAX], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))]);
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let bytes = recvmsg(socket, &mut [IoSliceMut::new(&mut text)], &mut control, RecvFlags::CMSG_CLOEXEC)?.bytes;
    let fd = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut fds) => fds.next(),
        _ => None,
    });
    match bytes {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok((String::from_utf8_lossy(&text[..bytes]).into_owned(), fd)),
    }
}

/// Entry point of `acp-device-bind`.
pub fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let answered = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [TAKE, name] => answer(&take(name)),
        [RETURN, name] => answer(&give_back(name).map(|()| None)),
        ["--version"] => writeln!(io::stdout(), "acp-device-bind {}", env!("CARGO_PKG_VERSION")),
        _ => Err(io::Error::other("only the hypervisor service runs this program")),
    };
    // The hypervisor may have ended. A failed unit would raise an alarm until the next call.
    let Some(error) = answered.err().filter(|error| error.kind() != io::ErrorKind::BrokenPipe) else {
        return ExitCode::SUCCESS;
    };
    eprintln!("acp-device-bind: {error}");
    ExitCode::FAILURE
}

fn answer(result: &Result<Option<File>, String>) -> io::Result<()> {
    let fds: Vec<_> = result.iter().flatten().map(|file| file.as_fd()).collect();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&fds));
    let text = result.as_ref().map_or_else(String::as_str, |_file| DONE);
    Ok(sendmsg(io::stdout(), &[IoSlice::new(text.as_bytes())], &mut control, SendFlags::empty()).map(drop)?)
}

fn take(name: &str) -> Result<Option<File>, String> {
    let devices = sysfs::scan(Path::new("/"));
    let device = sysfs::find(&devices, name)?;
    let disks = HostUse::read(Path::new("/")).disks_of(device);
    // This finds users that sysfs does not show, and keeps new ones out.
    let _exclusive = disks.iter().map(|disk| open_exclusively(disk)).collect::<Result<Vec<_>, _>>()?;
    if device.class == DeviceClass::Usb {
        return open_usb(device).map(Some);
    }
    let is_loaded = || Path::new("/sys/bus/pci/drivers").join(VFIO).exists();
    if !is_loaded() && (Command::new("modprobe").arg(VFIO).output().is_err() || !is_loaded()) {
        return Err(format!("cannot load its driver; to see why, run on the host: modprobe {VFIO}"));
    }
    let mut unbound = device.functions.iter().filter(|function| driver(function) != VFIO);
    let bound = unbound.try_for_each(|function| rebind(function, VFIO));
    if device.is_bound() {
        return Ok(None);
    }
    give_back(name)?;
    bound.and(Err(format!("the driver {VFIO} rejects it; to see why, run on the host: dmesg")))
}

fn open_exclusively(disk: &str) -> Result<OwnedFd, String> {
    let flags = OFlags::RDONLY | OFlags::EXCL | OFlags::NONBLOCK | OFlags::CLOEXEC;
    rustix::fs::open(format!("/dev/{disk}"), flags, Mode::empty()).map_err(|errno| match errno {
        Errno::BUSY => disk_in_use(disk),
        other => format!("cannot check whether the host uses its disk {disk}: {other}"),
    })
}

fn open_usb(device: &HostDevice) -> Result<File, String> {
    let file = File::options().read(true).write(true).open(&device.node);
    let file = file.map_err(|error| format!("cannot open {}: {error}", device.node))?;
    flock(&file, FlockOperation::NonBlockingLockExclusive).map_err(|_locked| "another system uses it")?;
    Ok(file)
}

/// Returns a PCI device to its usual driver. A missing device is not an error.
fn give_back(name: &str) -> Result<(), String> {
    let devices = sysfs::scan(Path::new("/"));
    let is_it = |device: &&HostDevice| device.class == DeviceClass::Pci && device.has_name(name);
    let Some(device) = devices.iter().find(is_it) else { return Ok(()) };
    // Only one process can open an IOMMU group.
    if File::open(&device.node).is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy) {
        return Err("a program still uses it".to_owned());
    }
    for function in &device.functions {
        match driver(function).as_str() {
            VFIO | "" => rebind(function, "\n")?,
            _of_host => write(&function.join("driver_override"), "\n")?,
        }
    }
    Ok(())
}

/// Binds a PCI function to this driver, or to its usual one if the name is an empty line.
fn rebind(function: &Path, to: &str) -> Result<(), String> {
    write(&function.join("driver_override"), to)?;
    if !driver(function).is_empty() {
        write(&function.join("driver/unbind"), &file_name(function))?;
    }
    write(Path::new("/sys/bus/pci/drivers_probe"), &file_name(function))
}

fn write(file: &Path, text: &str) -> Result<(), String> {
    fs::write(file, text).map_err(|error| format!("cannot write to {}: {error}", file.display()))
}
