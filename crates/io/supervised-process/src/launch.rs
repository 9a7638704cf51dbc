//! Launch description of a unit's process, which the framework passes to a shim.
//!
//! The description is passed in an inherited anonymous file, not on the command line: the environment may contain
//! secrets. The format consists of `key=value` records that end with NUL, which neither a path nor an argument can
//! contain. A list is a repeated key.

use std::path::PathBuf;

use crate::capability::Capability;

/// Maximum number of file descriptors that can be passed to a unit. It is below the kernel's limit of 253 for one
/// message (`unix(7)`, SCM_MAX_FD).
pub const DESCRIPTORS_MAX: usize = 128;

/// Maximum size of a description in bytes: the maximum size of command line and environment on Linux.
pub const BYTES_MAX: usize = 2 << 20;

/// Number of user and group IDs in the namespaces of a unit. Images that were built in a Windows domain have IDs far above 65,535.
pub const IDS: u32 = 1 << 20;

/// The ID that root of a guest has in files on the host. Neither distributions nor other container managers assign this range
/// (systemd's `UIDS-GIDS.md` lists it as unused), so no guest can leave a setuid program for a user of the host.
pub const STORED_IDS: u32 = 0x7000_0000;

/// Mount point of the directory for a unit with its own namespaces.
pub const MOUNT: &str = "/mnt";

/// Variable with the ID of the process whose namespaces a unit has entered.
pub const JOINED: &str = "ACP_JOINED";

const HEADER: &str = "acp-launch=1";

/// A directory of the host that a unit with a private root sees below [`MOUNT`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bind {
    /// Its name there.
    pub name: String,
    /// Its path on the host.
    pub path: PathBuf,
    /// Whether it is read-only.
    pub read_only: bool,
}

/// A path of the host that a unit sees with the owners that it has there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostBind {
    /// The granted path.
    pub path: PathBuf,
    /// A relative path below it, which a guest may have replaced by a link.
    pub subpath: PathBuf,
    /// File that remembers the mount point of the granted path; absent: everybody may read the path.
    pub record: Option<PathBuf>,
    /// Whether it is read-only.
    pub read_only: bool,
    /// Whether its first use creates a file instead of a directory.
    pub is_file: bool,
    /// Whether only root can enter the missing directories above it. A restore does not know who could enter the lost ones.
    pub has_private_parents: bool,
}

/// Program and credentials that a shim uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Launch {
    /// Name of the unit.
    pub unit: String,
    /// Program: a path, or a name that is searched in the path.
    pub program: String,
    /// Arguments of the program.
    pub arguments: Vec<String>,
    /// Complete environment of the program. The shim adds `LISTEN_PID`.
    pub environment: Vec<(String, String)>,
    /// User ID.
    pub uid: u32,
    /// Group ID.
    pub gid: u32,
    /// Supplementary groups.
    pub groups: Vec<u32>,
    /// Additional capabilities: permitted, effective, inheritable and ambient. All others are removed from the bounding
    /// set.
    pub capabilities: Vec<Capability>,
    /// First of the [`IDS`] host IDs for a unit with its own namespaces, in which it is root. With `None`, the unit
    /// uses the namespaces of the host and runs as the user above.
    pub namespaced_ids: Option<u32>,
    /// Process whose user and network namespaces the unit enters. `namespaced_ids` are then those of that process.
    pub joins: Option<u32>,
    /// Index of the descriptor, starting at 0, that is mounted at [`MOUNT`] in the unit's namespaces. It is a
    /// directory, or a file that contains a file system.
    pub mount: Option<usize>,
    /// Whether this mount is read-only.
    pub mount_read_only: bool,
    /// Indexes of descriptors for directories, or files with a file system. Each of them is mounted, and the program receives
    /// the mount instead of the file.
    pub disks: Vec<usize>,
    /// Directories of the cgroups to which the process is moved.
    pub cgroups: Vec<PathBuf>,
    /// Directories for a unit with a private root. Without any, it sees the file system of the host.
    pub binds: Vec<Bind>,
    /// Paths of the host: below [`MOUNT`] as `host0` and so on with a private root, and otherwise the first one at [`MOUNT`].
    pub host_binds: Vec<HostBind>,
    /// Directories of the cgroups to which a unit with a private root can move processes.
    pub program_cgroups: Vec<PathBuf>,
    /// Character devices, or directories of them, of which a unit with a private root gets copies in `devices` below [`MOUNT`].
    pub devices: Vec<PathBuf>,
    /// Maximum number of open files.
    pub open_files_max: Option<u64>,
    /// Maximum size of locked memory in bytes.
    pub locked_bytes_max: Option<u64>,
    /// Value of `oom_score_adj`; `None`: that of the framework.
    pub oom_score: Option<u16>,
    /// Number of file descriptors that are passed over the socket. They become 3, 4, ...
    pub descriptors: usize,
    /// Number of these descriptors, from the first one, that are announced as `LISTEN_FDS`.
    pub listeners: usize,
    /// Directory in which the shim writes its records.
    pub records: PathBuf,
    /// File for the output of the program.
    pub log: PathBuf,
    /// Size in bytes at which the log file is rotated.
    pub log_bytes_max: u64,
    /// Number of rotated log files that are kept.
    pub log_files: u32,
    /// User ID of the shim itself.
    pub shim_uid: u32,
    /// Group ID of the shim itself.
    pub shim_gid: u32,
}

/// A launch description cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The description is not UTF-8.
    #[error("the launch description is not valid UTF-8")]
    NoText,
    /// The description has another header: it was written by another version.
    #[error("the launch description does not begin with {HEADER}")]
    Header,
    /// The description ends within a record.
    #[error("the launch description is incomplete")]
    CutOff,
    /// A record is invalid. Contains its key.
    #[error("the launch description has an invalid record {0:?}")]
    Record(String),
}

impl Launch {
    /// Encodes the description.
    pub fn encode(&self) -> Vec<u8> {
        let mut text = Encoder(format!("{HEADER}\0"));
        text.push("unit", &self.unit);
        text.push("program", &self.program);
        self.arguments.iter().for_each(|argument| text.push("argument", argument));
        self.environment.iter().for_each(|(name, value)| text.push("environment", format!("{name}={value}")));
        text.push("uid", self.uid);
        text.push("gid", self.gid);
        self.groups.iter().for_each(|group| text.push("group", group));
        self.capabilities.iter().for_each(|capability| text.push("capability", capability));
        self.namespaced_ids.iter().for_each(|first| text.push("namespaced_ids", first));
        self.joins.iter().for_each(|pid| text.push("joins", pid));
        self.mount.iter().for_each(|number| text.push("mount", number));
        text.push("mount_read_only", self.mount_read_only);
        self.disks.iter().for_each(|number| text.push("disk", number));
        self.cgroups.iter().for_each(|cgroup| text.push("cgroup", cgroup.display()));
        for Bind { name, path, read_only } in &self.binds {
            text.push(if *read_only { "read_only_bind" } else { "bind" }, format!("{name}={}", path.display()));
        }
        for HostBind { path, subpath, record, read_only, is_file, has_private_parents } in &self.host_binds {
            text.push(if *read_only { "read_only_host_bind" } else { "host_bind" }, path.display());
            text.push("host_subpath", subpath.display());
            record.iter().for_each(|record| text.push("host_record", record.display()));
            if *is_file {
                text.push("host_is_file", is_file);
            }
            if *has_private_parents {
                text.push("host_has_private_parents", has_private_parents);
            }
        }
        self.program_cgroups.iter().for_each(|cgroup| text.push("program_cgroup", cgroup.display()));
        self.devices.iter().for_each(|device| text.push("device", device.display()));
        self.open_files_max.iter().for_each(|count| text.push("open_files_max", count));
        self.locked_bytes_max.iter().for_each(|bytes| text.push("locked_bytes_max", bytes));
        self.oom_score.iter().for_each(|score| text.push("oom_score", score));
        text.push("descriptors", self.descriptors);
        text.push("listeners", self.listeners);
        text.push("records", self.records.display());
        text.push("log", self.log.display());
        text.push("log_bytes_max", self.log_bytes_max);
        text.push("log_files", self.log_files);
        text.push("shim_uid", self.shim_uid);
        text.push("shim_gid", self.shim_gid);
        text.0.into_bytes()
    }

    /// Parses a description.
    ///
    /// # Errors
    /// The description was not created by [`Launch::encode`] of this version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let text = std::str::from_utf8(bytes).map_err(|_source| DecodeError::NoText)?;
        let text = text.strip_suffix('\0').ok_or(DecodeError::CutOff)?;
        let mut records = text.split('\0');
        if records.next() != Some(HEADER) {
            return Err(DecodeError::Header);
        }
        let mut launch = Self::default();
        for record in records {
            let known = record.split_once('=').is_some_and(|(key, value)| launch.take(key, value).is_some());
            if !known {
                // Leave out the value, because it may be a secret.
                return Err(DecodeError::Record(record.split('=').next().unwrap_or_default().to_owned()));
            }
        }
        Ok(launch)
    }

    /// Parses one record. Returns `None` if its key is unknown or its value is invalid.
    fn take(&mut self, key: &str, value: &str) -> Option<()> {
        match key {
            "unit" => self.unit = value.to_owned(),
            "program" => self.program = value.to_owned(),
            "argument" => self.arguments.push(value.to_owned()),
            "environment" => {
                let (name, value) = value.split_once('=')?;
                self.environment.push((name.to_owned(), value.to_owned()));
            }
            "uid" => self.uid = value.parse().ok()?,
            "gid" => self.gid = value.parse().ok()?,
            "group" => self.groups.push(value.parse().ok()?),
            "capability" => self.capabilities.push(value.parse().ok()?),
            "namespaced_ids" => self.namespaced_ids = Some(value.parse().ok()?),
            "joins" => self.joins = Some(value.parse().ok()?),
            "mount" => self.mount = Some(value.parse().ok()?),
            "mount_read_only" => self.mount_read_only = value.parse().ok()?,
            "disk" => self.disks.push(value.parse().ok()?),
            "cgroup" => self.cgroups.push(value.into()),
            "bind" | "read_only_bind" => {
                let (name, path) = value.split_once('=')?;
                self.binds.push(Bind { name: name.to_owned(), path: path.into(), read_only: key != "bind" });
            }
            "host_bind" | "read_only_host_bind" => {
                self.host_binds.push(HostBind {
                    path: value.into(),
                    read_only: key != "host_bind",
                    ..HostBind::default()
                });
            }
            "host_subpath" => self.host_binds.last_mut()?.subpath = value.into(),
            "host_record" => self.host_binds.last_mut()?.record = Some(value.into()),
            "host_has_private_parents" => self.host_binds.last_mut()?.has_private_parents = value.parse().ok()?,
            "host_is_file" => self.host_binds.last_mut()?.is_file = value.parse().ok()?,
            "program_cgroup" => self.program_cgroups.push(value.into()),
            "device" => self.devices.push(value.into()),
            "open_files_max" => self.open_files_max = Some(value.parse().ok()?),
            "oom_score" => self.oom_score = Some(value.parse().ok()?),
            "locked_bytes_max" => self.locked_bytes_max = Some(value.parse().ok()?),
            "descriptors" => self.descriptors = value.parse().ok().filter(|count| *count <= DESCRIPTORS_MAX)?,
            "listeners" => self.listeners = value.parse().ok()?,
            "records" => self.records = value.into(),
            "log" => self.log = value.into(),
            "log_bytes_max" => self.log_bytes_max = value.parse().ok()?,
            "log_files" => self.log_files = value.parse().ok()?,
            "shim_uid" => self.shim_uid = value.parse().ok()?,
            "shim_gid" => self.shim_gid = value.parse().ok()?,
            _ => return None,
        }
        Some(())
    }
}

struct Encoder(String);

impl Encoder {
    /// Removes NUL characters from the value, because they would start a new record. They cannot occur in paths or
    /// arguments.
    fn push(&mut self, key: &str, value: impl std::fmt::Display) {
        let value = value.to_string().replace('\0', "");
        self.0.push_str(&format!("{key}={value}\0"));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample() -> Launch {
        Launch {
            unit: "network".into(),
            program: "/bin/acp-network".into(),
            arguments: vec!["--a=b".into(), String::new(), "two words\n".into()],
            environment: vec![("A".into(), "x=y".into()), ("B".into(), String::new())],
            uid: 61_004,
            gid: 61_004,
            groups: vec![61_000, 61_007],
            capabilities: vec!["CAP_NET_ADMIN".parse().expect("known")],
            namespaced_ids: Some(0x7000_0000),
            joins: Some(7),
            mount: Some(1),
            mount_read_only: true,
            disks: vec![0],
            cgroups: vec!["/sys/fs/cgroup/memory/acp/network".into()],
            binds: vec![Bind { name: "images".into(), path: "/var/lib/a=b".into(), read_only: true }],
            program_cgroups: vec!["/sys/fs/cgroup/acp/network/program".into()],
            devices: vec!["/dev/dri".into()],
            open_files_max: Some(65_536),
            host_binds: vec![HostBind {
                path: "/srv".into(),
                subpath: "a".into(),
                record: Some("/r".into()),
                read_only: true,
                is_file: true,
                has_private_parents: true,
            }],
            locked_bytes_max: Some(1 << 30),
            oom_score: Some(0),
            descriptors: 2,
            listeners: 1,
            records: "/run/acp/units/network".into(),
            log: "/var/log/acp/network.log".into(),
            log_bytes_max: 1 << 20,
            log_files: 4,
            shim_uid: 61_001,
            shim_gid: 61_000,
        }
    }

    #[test]
    fn launch_round_trips() {
        assert_eq!(Launch::decode(&sample().encode()), Ok(sample()));
        assert_eq!(Launch::decode(&Launch::default().encode()), Ok(Launch::default()));
    }

    #[test]
    fn invalid_input_is_rejected_with_specific_errors() {
        assert_eq!(Launch::decode(b""), Err(DecodeError::CutOff));
        assert_eq!(Launch::decode(b"acp-launch=2\0"), Err(DecodeError::Header));
        assert_eq!(Launch::decode(b"acp-launch=1\0secret=x\0"), Err(DecodeError::Record("secret".into())));
        assert_eq!(Launch::decode(b"acp-launch=1\0uid=-1\0"), Err(DecodeError::Record("uid".into())));
        assert_eq!(Launch::decode(b"acp-launch=1\0descriptors=9999\0"), Err(DecodeError::Record("descriptors".into())));
        let cut = &sample().encode()[..40];
        assert_eq!(Launch::decode(cut), Err(DecodeError::CutOff));
    }

    proptest! {
        #[test]
        fn arbitrary_arguments_round_trip(arguments in prop::collection::vec("[^\0]{0,20}", 0..8)) {
            let launch = Launch { arguments, ..sample() };
            prop_assert_eq!(Launch::decode(&launch.encode()), Ok(launch));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            drop(Launch::decode(&bytes));
        }
    }

    #[test]
    fn decoded_input_round_trips_and_errors_hide_values() {
        acp_dev_fuzz::check(env!("CARGO_MANIFEST_DIR"), "launch", |bytes| match Launch::decode(bytes) {
            Ok(launch) => {
                assert!(launch.descriptors <= DESCRIPTORS_MAX);
                assert_eq!(Launch::decode(&launch.encode()), Ok(launch));
            }
            Err(error) => assert!(!error.to_string().contains("hunter2"), "a value is told: {error}"),
        });
    }
}
