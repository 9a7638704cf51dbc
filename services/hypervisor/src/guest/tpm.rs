//! The program `acp-tpm`, which runs `swtpm` for one guest. `swtpm` cannot change its file, so a new process takes over the state.
//!
//! The standard input is QEMU's control channel, which is forwarded. The standard output is a listening socket. Each client sends a state
//! file, and gets a reason, or nothing if the TPM now uses that file. The protocol is in `swtpm_ioctls(3)`.
//!
//! **Invariant**: the guest is paused whenever the file changes.

use std::{
    io::{self, IoSlice, IoSliceMut, Write as _},
    mem::MaybeUninit,
    os::fd::{AsFd as _, OwnedFd},
    process::ExitCode,
    time::Duration,
};

use acp_base::Failure;
use acp_io_command::{Command, Process};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, Interest},
    net::{UnixListener, UnixStream},
    time::timeout,
};

/// The emulator.
pub(super) const SWTPM: &str = "/usr/bin/swtpm";

/// Commands of the control channel.
const INIT: u32 = 2;
const GET_STATE: u32 = 12;
const SET_STATE: u32 = 13;
const SET_DATA_CHANNEL: u32 = 16;

/// Parts of the state: permanent, volatile, and saved for a suspend.
const PARTS: [u32; 3] = [1, 2, 3];

/// Bit in the result of [`GET_STATE`] for a part that does not exist.
const IS_ABSENT: u32 = 0x800;

/// Flag of [`INIT`], without which the next boot would continue from the volatile state too.
const DELETE_VOLATILE: u32 = 1;

/// Maximum size of a part.
const PART_BYTES_MAX: u32 = 1 << 20;

/// Time limit for a change of the file. The TPM first completes a command, which may generate a key.
const SWITCH_LIMIT: Duration = Duration::from_secs(60);

/// A running `swtpm`.
struct Emulator {
    /// Dropping it kills the process.
    _process: Process,
    control: UnixStream,
    /// Device and inode of its file.
    file: (u64, u64),
}

/// Makes the TPM that listens at this socket store its state in this file.
pub(super) async fn use_file(socket: &std::path::Path, file: OwnedFd) -> Result<(), Failure> {
    let ask = async {
        let (mut stream, mut reason) = (UnixStream::connect(socket).await?, String::new());
        send(&stream, b"\n", Some(&file)).await?;
        stream.read_to_string(&mut reason).await?;
        match reason.strip_suffix('\n') {
            Some("") => Ok(()),
            reason => Err(io::Error::other(reason.unwrap_or("it has ended"))),
        }
    };
    let asked = timeout(SWITCH_LIMIT, ask).await.unwrap_or_else(|late| Err(late.into()));
    asked.map_err(|error| Failure::unavailable(format!("its TPM cannot use its file: {error}")))
}

/// Entry point of `acp-tpm`.
pub fn main() -> ExitCode {
    let ended = if std::env::args().any(|argument| argument == "--version") {
        writeln!(io::stdout(), "acp-tpm {}", env!("CARGO_PKG_VERSION"))
    } else {
        tokio::runtime::Builder::new_current_thread().enable_all().build().and_then(|runtime| runtime.block_on(serve()))
    };
    let Err(error) = ended else { return ExitCode::SUCCESS };
    drop(writeln!(io::stderr(), "acp-tpm: {error}"));
    ExitCode::FAILURE
}

/// Runs until QEMU or `swtpm` ends.
async fn serve() -> io::Result<()> {
    let (guest, listener) = (io::stdin().as_fd().try_clone_to_owned()?, io::stdout().as_fd().try_clone_to_owned()?);
    [&guest, &listener].into_iter().try_for_each(|socket| rustix::io::ioctl_fionbio(socket, true))?;
    let (mut guest, listener) = (UnixStream::from_std(guest.into())?, UnixListener::from_std(listener.into())?);
    let (mut emulator, mut data_channel) = (None::<Emulator>, None);
    loop {
        let control = emulator.as_ref().map(|emulator| &emulator.control);
        tokio::select! {
            client = listener.accept() => {
                let (mut client, _address) = client?;
                let switched = switch(&client, &mut emulator, data_channel.as_ref()).await;
                let reason = switched.err().map(|error| error.to_string()).unwrap_or_default();
                // The client may have given up.
                drop(client.write_all(format!("{reason}\n").as_bytes()).await);
            }
            command = receive(&guest), if control.is_some() => {
                let (bytes, fd) = command?;
                let Some(control) = control.filter(|_| !bytes.is_empty()) else { return Ok(()) };
                send(control, &bytes, fd.as_ref()).await?;
                data_channel = fd.or(data_channel);
            }
            Some(reply) = async { Some(receive(control?).await) } => match reply?.0 {
                bytes if bytes.is_empty() => return Ok(()),
                bytes => guest.write_all(&bytes).await?,
            },
        }
    }
}

/// Starts an emulator on the file of a client, with the state of the present one. That one stays if the new one rejects the state.
async fn switch(client: &UnixStream, present: &mut Option<Emulator>, data_channel: Option<&OwnedFd>) -> io::Result<()> {
    let file = receive(client).await?.1.ok_or_else(|| io::Error::other("no file was sent"))?;
    let found = rustix::fs::fstat(&file)?;
    if present.as_ref().is_some_and(|present| present.file == (found.st_dev, found.st_ino)) {
        return Ok(());
    }
    let mut new = Emulator::start(file, (found.st_dev, found.st_ino)).await?;
    if let Some(old) = present {
        for part in PARTS {
            let Some((flags, bytes)) = old.state(part).await? else { continue };
            let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
            new.call(&[SET_STATE, flags, part, length], &bytes, None).await?;
        }
        new.call(&[INIT, DELETE_VOLATILE], &[], None).await?;
        new.call(&[SET_DATA_CHANNEL], &[], data_channel).await?;
    }
    *present = Some(new);
    Ok(())
}

impl Emulator {
    async fn start(state: OwnedFd, file: (u64, u64)) -> io::Result<Self> {
        // Versions from 0.8 on would write their state again when they end, although the guest may run on another node by then.
        const NO_SHUTDOWN: &str = "disable-auto-shutdown";
        let help = Command::new(SWTPM).args(["socket", "--help"]).run().await.map_err(io::Error::other)?;
        let knows_flag = String::from_utf8_lossy(&help.stdout).contains(NO_SHUTDOWN);
        let (control, theirs) = std::os::unix::net::UnixStream::pair()?;
        let mut command = Command::new(SWTPM).args(["socket", "--tpm2", "--seccomp", "action=kill"]).log_errors();
        let (channel, state) = (command.inherit(theirs.into()), command.inherit(state));
        let command = command
            .args(["--ctrl", &format!("type=unixio,clientfd={channel}")])
            .args(["--tpmstate", &format!("backend-uri=file:///proc/self/fd/{state}")])
            .args(["--flags", NO_SHUTDOWN].into_iter().filter(|_| knows_flag));
        control.set_nonblocking(true)?;
        Ok(Self { _process: command.start().map_err(io::Error::other)?, control: control.try_into()?, file })
    }

    /// Sends a command whose reply is only a result.
    async fn call(&mut self, words: &[u32], rest: &[u8], fd: Option<&OwnedFd>) -> io::Result<()> {
        send(&self.control, &message(words, rest), fd).await?;
        match self.control.read_u32().await? {
            0 => Ok(()),
            result => Err(io::Error::other(format!("swtpm has answered command {} with {result:#x}", words[0]))),
        }
    }

    /// Returns a part of the state with its flags, if it exists.
    async fn state(&mut self, part: u32) -> io::Result<Option<(u32, Vec<u8>)>> {
        send(&self.control, &message(&[GET_STATE, 0, part, 0], &[]), None).await?;
        let mut header = [0; 4];
        for word in &mut header {
            *word = self.control.read_u32().await?;
        }
        let [result, flags, length, _first_length] = header;
        if (result != 0 && result & IS_ABSENT == 0) || length > PART_BYTES_MAX {
            return Err(io::Error::other(format!("swtpm does not give its state: {result:#x}")));
        }
        let mut bytes = vec![0; length as usize];
        self.control.read_exact(&mut bytes).await?;
        Ok((length > 0).then_some((flags, bytes)))
    }
}

fn message(words: &[u32], rest: &[u8]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes()).chain(rest.iter().copied()).collect()
}

/// Receives the next bytes, and a descriptor that comes with them. Cancel-safe.
async fn receive(socket: &UnixStream) -> io::Result<(Vec<u8>, Option<OwnedFd>)> {
    let read = || {
        let (mut bytes, mut space) = (vec![0; 4_096], [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))]);
        let (mut control, flags) = (RecvAncillaryBuffer::new(&mut space), RecvFlags::CMSG_CLOEXEC);
        let count = rustix::net::recvmsg(socket, &mut [IoSliceMut::new(&mut bytes)], &mut control, flags)?.bytes;
        let fd = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut fds) => fds.next(),
            _ => None,
        });
        bytes.truncate(count);
        Ok((bytes, fd))
    };
    socket.async_io(Interest::READABLE, read).await
}

async fn send(socket: &UnixStream, mut bytes: &[u8], mut fd: Option<&OwnedFd>) -> io::Result<()> {
    while !bytes.is_empty() {
        let fds: Vec<_> = fd.take().map(OwnedFd::as_fd).into_iter().collect();
        let write = || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            if !fds.is_empty() {
                control.push(SendAncillaryMessage::ScmRights(&fds));
            }
            Ok(rustix::net::sendmsg(socket, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)?)
        };
        bytes = &bytes[socket.async_io(Interest::WRITABLE, write).await?..];
    }
    Ok(())
}
