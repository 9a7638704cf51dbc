//! Receives `sd_notify(3)` messages on a datagram socket. The guard reads them without an async runtime, the framework
//! with one.

use std::{
    fs, io,
    mem::MaybeUninit,
    os::{fd::OwnedFd, unix::fs::PermissionsExt as _},
    path::Path,
};

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SocketAddrUnix, SocketFlags,
    SocketType, bind, recvmsg, socket_with, sockopt,
};

#[cfg(feature = "supervise")]
use crate::readiness;

/// Maximum size of a message in bytes. Usual messages are much smaller. Larger ones are ignored.
const MESSAGE_BYTES_MAX: usize = 4096;

/// State that a process reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notification {
    /// Process ID of the sender, as reported by the kernel.
    pub pid: u32,
    /// The message contains `READY=1`.
    pub ready: bool,
    /// The message contains `WATCHDOG=1`.
    pub watchdog: bool,
    /// The message contains `STOPPING=1`.
    pub stopping: bool,
    /// Text of `STATUS=`: a sentence about the state of the process.
    pub status: Option<String>,
    /// Value of `EXTEND_TIMEOUT_USEC=`: the time that the process still needs to stop.
    pub extension: Option<std::time::Duration>,
}

/// Creates a non-blocking socket with this mode under a temporary name and renames it, so that the path always exists.
///
/// # Errors
/// Errors of the operating system.
pub fn bind_notify(path: &Path, mode: u32) -> io::Result<OwnedFd> {
    let aside = path.with_extension("new");
    match fs::remove_file(&aside) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::UNIX, SocketType::DGRAM, flags, None)?;
    sockopt::set_socket_passcred(&socket, true)?;
    bind(&socket, &SocketAddrUnix::new(&aside)?)?;
    fs::set_permissions(&aside, fs::Permissions::from_mode(mode))?;
    fs::rename(&aside, path)?;
    Ok(socket)
}

/// Datagram socket to which all units may write.
#[cfg(feature = "supervise")]
#[derive(Debug)]
pub struct NotifySocket {
    socket: tokio::io::unix::AsyncFd<OwnedFd>,
}

#[cfg(feature = "supervise")]
impl NotifySocket {
    /// Creates the socket under a temporary name and renames it, so that the path always exists.
    ///
    /// # Errors
    /// Errors of the operating system.
    pub fn bind(path: &Path) -> io::Result<Self> {
        // Every user may write to the socket, because the kernel reports the process ID of the sender.
        Ok(Self { socket: readiness::watch(bind_notify(path, 0o666)?)? })
    }

    /// Returns the next message. Cancel-safe.
    ///
    /// # Errors
    /// The socket cannot be read.
    pub async fn receive(&self) -> io::Result<Notification> {
        loop {
            let mut ready = self.socket.readable().await?;
            match ready.try_io(|socket| receive_notification(socket.get_ref())) {
                Ok(Ok(Some(notification))) => return Ok(notification),
                Ok(Err(error)) => return Err(error),
                Ok(Ok(None)) | Err(_) => {}
            }
        }
    }
}

/// Receives one message; `None` if it has no sender or was truncated. File descriptors in the message are closed
/// immediately.
///
/// # Errors
/// The socket cannot be read; `WouldBlock` if there is no message.
pub fn receive_notification(socket: &OwnedFd) -> io::Result<Option<Notification>> {
    let mut bytes = [0_u8; MESSAGE_BYTES_MAX];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(8), ScmCredentials(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let message = recvmsg(socket, &mut [io::IoSliceMut::new(&mut bytes)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let sender = control.drain().find_map(|part| match part {
        RecvAncillaryMessage::ScmCredentials(sender) => u32::try_from(sender.pid.as_raw_nonzero().get()).ok(),
        _other => None,
    });
    if message.flags.contains(ReturnFlags::TRUNC) {
        return Ok(None);
    }
    let bytes = bytes.get(..message.bytes).unwrap_or_default();
    Ok(sender.map(|pid| parse(pid, bytes)))
}

fn parse(pid: u32, bytes: &[u8]) -> Notification {
    let mut notification = Notification { pid, ..Notification::default() };
    for line in bytes.split(|byte| *byte == b'\n') {
        match line {
            b"READY=1" => notification.ready = true,
            b"WATCHDOG=1" => notification.watchdog = true,
            b"STOPPING=1" => notification.stopping = true,
            _other => {
                let status = line.strip_prefix(b"STATUS=").map(|text| String::from_utf8_lossy(text).into_owned());
                notification.status = status.or(notification.status);
                let digits = line.strip_prefix(b"EXTEND_TIMEOUT_USEC=").map(String::from_utf8_lossy);
                let extension = digits.and_then(|digits| digits.parse().ok()).map(std::time::Duration::from_micros);
                notification.extension = extension.or(notification.extension);
            }
        }
    }
    notification
}

#[cfg(all(test, feature = "supervise"))]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use super::*;

    #[tokio::test]
    async fn notifications_carry_the_sender_pid_also_after_a_rebind() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("notify");
        let first = NotifySocket::bind(&path).expect("bound");
        let sender = UnixDatagram::unbound().expect("a socket");
        sender.send_to(b"READY=1\nSTATUS=fine\nWATCHDOG=1", &path).expect("sent");
        let pid = std::process::id();
        let said = first.receive().await.expect("received");
        assert_eq!(
            said,
            Notification {
                pid,
                ready: true,
                watchdog: true,
                status: Some("fine".to_owned()),
                ..Notification::default()
            }
        );
        let second = NotifySocket::bind(&path).expect("bound again");
        sender.send_to(b"STOPPING=1", &path).expect("sent");
        let said = second.receive().await.expect("received");
        assert_eq!(said, Notification { pid, stopping: true, ..Notification::default() });
    }
}
