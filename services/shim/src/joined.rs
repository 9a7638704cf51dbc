//! Enters the user and network namespaces of another unit.

use std::{
    fs::{self, File},
    io,
    os::fd::AsRawFd as _,
};

use acp_io_supervised_process::launch::{IDS, STORED_IDS};
use nix::sched::{CloneFlags, setns, unshare};
use rustix::{
    process::{Gid, Uid},
    thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid},
};

/// The namespaces of another unit.
#[derive(Debug)]
pub(crate) struct SharedNamespaces {
    user: File,
    network: File,
    /// ID of their root on the host.
    pub(crate) first: u32,
}

impl SharedNamespaces {
    /// Opens those of a process. The check of its IDs rejects another process that has got its number meanwhile.
    pub(crate) fn open(pid: u32, assigned: u32) -> io::Result<Self> {
        let process = File::open(format!("/proc/{pid}"))?;
        let path = |name: &str| format!("/proc/self/fd/{}/{name}", process.as_raw_fd());
        let (user, network) = (File::open(path("ns/user"))?, File::open(path("ns/net"))?);
        let map = fs::read_to_string(path("uid_map"))?;
        match map.split_whitespace().flat_map(str::parse).collect::<Vec<u32>>()[..] {
            [0, first, IDS] if [assigned, STORED_IDS].contains(&first) => Ok(Self { user, network, first }),
            _ => Err(io::Error::other("that container has ended")),
        }
    }

    /// Becomes root there. `first` is the ID for which the mounts of this unit were made.
    pub(crate) fn enter(self, first: u32) -> io::Result<()> {
        if first != self.first {
            return Err(io::Error::other(
                "one of its shares has no idmapped mounts; give that share to both containers",
            ));
        }
        set_thread_groups(&[])?;
        setns(self.network, CloneFlags::CLONE_NEWNET)?;
        setns(self.user, CloneFlags::CLONE_NEWUSER)?;
        // The kernel locks the flags of the mounts, because the new mount namespace has another owner.
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWUTS)?;
        set_thread_res_gid(Gid::ROOT, Gid::ROOT, Gid::ROOT)?;
        Ok(set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT)?)
    }
}
