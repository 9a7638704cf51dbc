//! Creates listening sockets for units.

use std::{
    fs, io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::{ffi::OsStrExt as _, fs::PermissionsExt as _},
    },
    path::{Path, PathBuf},
};

use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, bind as bind_socket, listen, socket_with};

use crate::Ownership;

/// Maximum length of the path of a Unix socket in bytes, from `sockaddr_un` (`unix(7)`), without the terminating NUL.
pub const PATH_BYTES_MAX: usize = 107;

/// Maximum number of connections that wait while their daemon starts or restarts. There are fewer local clients than
/// that.
const BACKLOG: i32 = 512;

/// A socket could not be created.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// The path is too long for a socket address.
    #[error("the socket path {} has more than {PATH_BYTES_MAX} bytes with its suffix; use a shorter run directory", .0.display())]
    TooLong(PathBuf),
    /// The operating system has reported an error. The path is unchanged.
    #[error("cannot listen at {}", .path.display())]
    System {
        /// Path of the socket.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
}

/// Creates a listening stream socket under a temporary name and renames it, so that the path always exists.
///
/// # Errors
/// The path is too long, or the operating system reports an error.
pub fn bind(path: &Path, ownership: Ownership) -> Result<OwnedFd, ListenError> {
    let aside = aside(path);
    if aside.as_os_str().len() > PATH_BYTES_MAX {
        return Err(ListenError::TooLong(path.to_owned()));
    }
    let bound = bind_at(&aside, ownership).and_then(|socket| fs::rename(&aside, path).map(|()| socket));
    bound.map_err(|source| ListenError::System { path: path.to_owned(), source })
}

fn bind_at(aside: &Path, ownership: Ownership) -> io::Result<OwnedFd> {
    match fs::remove_file(aside) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let socket = socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    bind_socket(&socket, &SocketAddrUnix::new(aside)?)?;
    std::os::unix::fs::chown(aside, Some(ownership.uid), Some(ownership.gid))?;
    fs::set_permissions(aside, fs::Permissions::from_mode(ownership.mode))?;
    listen(&socket, BACKLOG)?;
    Ok(socket)
}

/// Returns whether the socket was created by [`bind`] for this path. Its address contains the temporary name, because
/// renaming does not change it.
pub fn is_bound_to(socket: impl AsFd, path: &Path) -> bool {
    let Ok(address) = rustix::net::getsockname(&socket) else { return false };
    let Ok(address) = SocketAddrUnix::try_from(address) else { return false };
    let is_same = address.path_bytes() == Some(aside(path).as_os_str().as_bytes());
    is_same && rustix::net::sockopt::socket_acceptconn(&socket).unwrap_or(false)
}

fn aside(path: &Path) -> PathBuf {
    let mut aside = path.as_os_str().to_owned();
    aside.push(".new");
    aside.into()
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    fn own(mode: u32) -> Ownership {
        Ownership { uid: rustix::process::getuid().as_raw(), gid: rustix::process::getgid().as_raw(), mode }
    }

    #[test]
    fn a_second_bind_takes_over_the_path() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("x.sock");
        let first = bind(&path, own(0o660)).expect("bound");
        let second = bind(&path, own(0o660)).expect("bound again");
        assert!(is_bound_to(&first, &path) && is_bound_to(&second, &path));
        assert!(!is_bound_to(&first, &directory.path().join("y.sock")));
        drop(first);
        UnixStream::connect(&path).expect("the second one listens");
        assert_eq!(fs::metadata(&path).expect("there").permissions().mode() & 0o777, 0o660);
    }

    #[test]
    fn a_path_that_does_not_fit_is_refused() {
        let path = Path::new("/tmp").join("x".repeat(PATH_BYTES_MAX));
        assert!(matches!(bind(&path, own(0o660)), Err(ListenError::TooLong(_))));
    }
}
