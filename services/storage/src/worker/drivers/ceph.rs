//! Pools on CephFS, with the kernel's client. The node needs two files of Ceph, and none of its programs.
//!
//! Ceph blocklists a client before it gives that client's locks to another one. The kernel then reconnects by itself, but
//! files that were open for writing stay unusable. So a node that returns cannot write to a disk that it has lost.

use std::{
    fs,
    net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs as _},
    os::fd::OwnedFd,
    time::Duration,
};

use rustix::io::Errno;

use super::mount::own_directory;
use crate::worker::{Pool, WorkerError};

const CONFIGURATION: &str = "/etc/ceph/ceph.conf";
const KEYRING: &str = "/etc/ceph/ceph.client.acp.keyring";

/// Ports of a monitor for versions 1 and 2 of Ceph's protocol.
const PORT_V1: u16 = 6789;
const PORT_V2: u16 = 3300;

/// Maximum length of a mount option. The kernel learns further monitors from those that fit.
const OPTION_BYTES_MAX: usize = 255;

/// Time limit for a monitor to accept a connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);

/// Options of every mount. An attempt ends before the time limit of a scan, so that its error is reported.
const OPTIONS: [(&str, &str); 4] =
    [("name", "acp"), ("ms_mode", "prefer-crc"), ("recover_session", "clean"), ("mount_timeout", "8")];

/// Mounts the file system, and returns the pool's directory in it.
pub(crate) fn mount(pool: &Pool) -> Result<OwnedFd, WorkerError> {
    let source = pool.path.to_string_lossy();
    let (file_system, directory) = source.split_once('/').unwrap_or((&source, ""));
    let authorize = format!("ceph fs authorize {file_system} client.acp /{directory} rw");
    let (mut monitors, key) = access(&authorize)?;
    let location = |monitors: &[String]| format!("{}:/{directory}", monitors.join(","));
    while location(&monitors).len() > OPTION_BYTES_MAX && monitors.pop().is_some() {}
    let failed = |errno| {
        let reason = match errno {
            Errno::NODEV => "this node's kernel has no Ceph client: boot the distribution's kernel".to_owned(),
            // The kernel has one error for everything that happens before it knows a metadata server.
            Errno::HOSTUNREACH => format!(
                "the file system does not exist (`ceph fs ls`), no metadata server is up, or the key in {KEYRING} is wrong (`dmesg`)"
            ),
            Errno::NOENT => format!("the file system has no directory /{directory}: create it, or see `ceph fs ls`"),
            Errno::ACCESS | Errno::PERM => format!("Ceph refuses the key in {KEYRING}: use that of `{authorize}`"),
            other => format!("{other}; see `dmesg`"),
        };
        WorkerError::Mount(format!("{source} cannot be mounted: {reason}"))
    };
    let location = location(&monitors);
    let options = [("source", location.as_str()), ("mds_namespace", file_system), ("secret", &key)];
    own_directory(
        &acp_io_linux::mount::attach("ceph", &[&options[..], &OPTIONS].concat()).map_err(failed)?,
        &source,
        failed,
    )
}

/// Returns the monitors, separated by commas, and the key for a pool on RBD.
pub(crate) fn rbd_access(source: &str) -> Result<(String, String), String> {
    let scope = source.replacen('/', " namespace=", 1);
    let authorize = format!("ceph auth get-or-create client.acp mon 'profile rbd' osd 'profile rbd pool={scope}'");
    access(&authorize).map(|(monitors, key)| (monitors.join(","), key)).map_err(|error| error.to_string())
}

/// Returns the monitors and the key, which the command `authorize` prints. Fails if no monitor answers.
fn access(authorize: &str) -> Result<(Vec<String>, String), WorkerError> {
    let monitors = monitors(&setting(CONFIGURATION, "mon_host", "ceph config generate-minimal-conf")?);
    let key = setting(KEYRING, "key", authorize)?;
    if monitors.is_empty() {
        let text =
            format!("mon_host in {CONFIGURATION} has no usable address: name monitors that listen on port {PORT_V2}");
        return Err(WorkerError::Mount(text));
    }
    let answers =
        |monitor: &String| monitor.parse().is_ok_and(|at| TcpStream::connect_timeout(&at, CONNECT_LIMIT).is_ok());
    if !monitors.iter().any(answers) {
        let text = format!("Ceph does not answer at {}: check `ceph status` and the network", monitors.join(", "));
        return Err(WorkerError::Mount(text));
    }
    Ok((monitors, key))
}

/// Reads a setting from a file whose content `command` prints.
fn setting(path: &str, name: &str, command: &str) -> Result<String, WorkerError> {
    let text = fs::read_to_string(path).unwrap_or_default();
    let mut settings = text.lines().filter_map(|line| line.split('#').next()?.split_once('='));
    let found = settings.find(|(key, _value)| key.trim().replace([' ', '-'], "_") == name);
    let missing =
        || WorkerError::Mount(format!("this node lacks {path} with a {name}: save the output of `{command}` there"));
    found.map(|(_key, value)| value.trim().trim_matches('"').to_owned()).ok_or_else(missing)
}

/// Returns the addresses in `mon_host` for version 2 of the protocol. Blocks while it resolves names.
fn monitors(setting: &str) -> Vec<String> {
    let address = |word: &str| {
        let word = if word.starts_with("[v") { &word[1..] } else { word };
        let word = word.split('/').next().filter(|word| !word.is_empty() && !word.starts_with("v1:"))?;
        let word = word.trim_start_matches("v2:").trim_end_matches(']');
        if let Ok(host) = word.trim_start_matches('[').parse::<IpAddr>() {
            return Some(SocketAddr::new(host, PORT_V2));
        }
        let found = word.to_socket_addrs().or_else(|_no_port| (word, PORT_V2).to_socket_addrs()).ok()?.next()?;
        Some(if found.port() == PORT_V1 { SocketAddr::new(found.ip(), PORT_V2) } else { found })
    };
    setting.split([' ', '\t', ',', ';']).filter_map(address).map(|address| address.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn monitors_are_found_in_each_notation() {
        for (setting, expected) in [
            (
                "[v2:10.0.0.1:3300/0,v1:10.0.0.1:6789/0] [v1:10.0.0.2:6789,v2:10.0.0.2:3301]",
                "10.0.0.1:3300 10.0.0.2:3301",
            ),
            ("10.0.0.1, 10.0.0.2:6789", "10.0.0.1:3300 10.0.0.2:3300"),
            ("[v2:[fd00::1]:3300/0] fd00::2;[fd00::3]", "[fd00::1]:3300 [fd00::2]:3300 [fd00::3]:3300"),
            ("v1:10.0.0.1:6789", ""),
        ] {
            assert_eq!(monitors(setting).join(" "), expected);
        }
    }
}
