//! Servers of pools and repositories, with the ports that are closed to guests.

use std::net::IpAddr;

use acp_wire_model::{
    pool::{PoolDriver, PoolSpec},
    repository::Location,
};

pub(crate) const NFS_PORT: u16 = 2049;

/// Ports of rpcbind, NFS and mountd.
const NFS_PORTS: [u16; 3] = [111, NFS_PORT, 20_048];

/// Ports of Ceph's monitors. A client needs them before it can use other daemons.
const CEPH_PORTS: [u16; 2] = [3_300, 6_789];

/// Ports of iSCSI and of NVMe over TCP.
const SAN_PORTS: [u16; 2] = [3_260, 4_420];

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// A server that stores disks or backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageServer {
    /// Name or address without brackets; `None` if only the configuration of the host names the server.
    pub host: Option<String>,
    /// Ports of its storage protocol.
    pub ports: Vec<u16>,
    /// Whether it may be a public object store.
    may_be_public: bool,
}

impl StorageServer {
    /// Returns the servers of a pool on all nodes.
    pub fn of_pool(pool: &PoolSpec) -> Vec<Self> {
        let unknown = |ports: &[u16]| vec![Self { host: None, ports: ports.to_vec(), may_be_public: false }];
        match pool.driver {
            PoolDriver::Nfs => {
                let sources = pool.at.0.values().filter_map(|at| at.source.as_ref()).chain(&pool.source);
                sources.filter_map(|source| Self::of_export(source)).collect()
            }
            PoolDriver::Cephfs | PoolDriver::Rbd => unknown(&CEPH_PORTS),
            PoolDriver::Lvm => unknown(&SAN_PORTS),
            PoolDriver::Directory | PoolDriver::Mirror | PoolDriver::Btrfs | PoolDriver::Zfs | PoolDriver::LvmThin => {
                Vec::new()
            }
        }
    }

    /// Returns the server of a repository, if it has one.
    pub fn of_repository(location: &Location) -> Option<Self> {
        match location {
            Location::Directory(_) => None,
            Location::Nfs(source) => Self::of_export(source),
            Location::Sftp(sftp) => Some(Self::at(&sftp.host, &[sftp.port])),
            Location::Rest(url) => Self::of_url(url),
            Location::S3(s3) => Self::of_url(&s3.endpoint).map(|server| Self { may_be_public: true, ..server }),
        }
    }

    /// Returns whether the ports are closed at this address of the server. A public object store stays open: it trusts
    /// no address, and guests have their own buckets there.
    pub fn is_closed_at(&self, address: IpAddr) -> bool {
        let is_private = match address {
            IpAddr::V4(address) => address.is_private() || address.is_link_local(),
            IpAddr::V6(address) => address.is_unique_local(),
        };
        is_private || !self.may_be_public || self.ports != [HTTPS_PORT]
    }

    fn at(host: &str, ports: &[u16]) -> Self {
        Self { host: Some(host.trim_matches(['[', ']']).to_owned()), ports: ports.to_vec(), may_be_public: false }
    }

    fn of_export(source: &str) -> Option<Self> {
        source.split_once(":/").map(|(host, _path)| Self::at(host, &NFS_PORTS))
    }

    fn of_url(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        let server = rest.split('/').next()?;
        let given = server.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = given.unwrap_or((server, if scheme == "https" { HTTPS_PORT } else { HTTP_PORT }));
        Some(Self::at(host, &[port]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(location: &str) -> StorageServer {
        StorageServer::of_repository(&location.parse().expect("a location")).expect("it has a server")
    }

    #[test]
    fn host_and_ports_are_derived_from_each_location() {
        for (location, host, ports) in [
            ("nfs:[fd00::5]:/backup", "fd00::5", &NFS_PORTS[..]),
            ("sftp:u@nas:23/srv", "nas", &[23]),
            ("rest:http://[fd00::5]/a", "fd00::5", &[80]),
            ("rest:https://[fd00::5]:8000/a", "fd00::5", &[8000]),
            ("s3:https://nas/bucket", "nas", &[443]),
        ] {
            let server = server(location);
            assert_eq!((server.host.as_deref(), &server.ports[..]), (Some(host), ports), "{location}");
        }
    }

    #[test]
    fn only_a_public_object_store_is_not_blocked() {
        let (public, private) = (IpAddr::from([198, 51, 100, 1]), IpAddr::from([10, 0, 0, 1]));
        let closed = |location| [public, private].map(|address| server(location).is_closed_at(address));
        assert_eq!(closed("s3:https://store/bucket"), [false, true]);
        assert_eq!(closed("s3:https://store:9000/bucket"), [true, true]);
        assert_eq!(closed("rest:https://store/path"), [true, true]);
    }
}
