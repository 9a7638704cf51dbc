//! The helper `acp-mirror`, which runs the tools of DRBD and XFS as root. It holds no data, so its end disturbs no guest.
//!
//! After the loss of its partner, the kernel suspends I/O and asks `drbdadm` to fence it. The handler fails at once, so I/O waits for
//! [`Operation::GoOnAlone`].

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::{
        fd::AsRawFd as _,
        unix::fs::{MetadataExt as _, PermissionsExt as _},
    },
    path::Path,
    process::ExitCode,
    time::Duration,
};

use acp_base::{ByteSize, Failure, Uid, sentence};
use acp_core_network::{TUNNEL_LINK, tunnel_address};
use acp_core_storage::mirror::{
    Connection, DiskState,
    device::{DeviceState, progress_while_busy},
};
use acp_io_command::Command;
use acp_io_rpc::Helper;
use acp_wire_model::mirror::{MIRRORS_MAX, MOUNT_POINTS, PORT_BASE};
use rustix::mount::{MountFlags, UnmountFlags};
use serde::{Deserialize, Serialize};

use super::files::has_file_system;
use crate::thin_pool::run;

/// Template of the helper.
pub(super) const TEMPLATE: &str = "mirror";

/// Endings of the names of a mirror's helpers.
pub(super) const PARTS: [&str; 4] = ["attach", "device", "files", "verify"];

/// The tool for the module of Debian's kernel.
pub(super) const DRBDSETUP: &str = "/lib/drbd/drbdsetup-84";

/// File with the states of all devices.
pub(super) const STATES: &str = "/proc/drbd";

/// File through which `drbdadm` finds the mirrors.
const INCLUDE_FILE: &str = "/etc/drbd.d/acp.res";

/// Major number of DRBD's devices.
const MAJOR: u32 = 147;

/// Number to which that of a mirror is added. It leaves room for the devices of the operator.
const FIRST_MINOR: u32 = 4_000;

/// Part of a file system that is trimmed at once. It cannot be unmounted meanwhile.
pub(super) const TRIM_STEP: ByteSize = ByteSize::gib(16);

/// Time limit of an operation. One on the file system lasts as long as I/O is suspended.
const LIMIT: Duration = Duration::from_secs(3_600);

/// Options of the disk. With `rs-discard-granularity`, a resync keeps the file sparse. Its rate adapts to the link, and a busy guest
/// slows it to 20 MiB/s.
const DISK_OPTIONS: &str = "--fencing=resource-and-stonith --on-io-error=detach --rs-discard-granularity=65536 --c-min-rate=20480 --c-max-rate=1048576 --c-fill-target=2048";

/// Options of the connection. A dead partner is noticed within 3 s, and one whose disk hangs within 12 s.
const NET_OPTIONS: &str = "--protocol=C --ping-int=2 --ping-timeout=10 --timeout=15 --ko-count=8 --connect-int=2 --verify-alg=crc32c \
    --csums-alg=sha256 --csums-after-crash-only=yes";

/// An operation of the helper. Each one can be repeated.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Operation {
    Nothing,
    /// Gives DRBD the two files in the directory that is the argument of the helper. The data gets at least this size.
    Attach(ByteSize),
    /// Enlarges the data in that directory, and its loop device.
    Enlarge(ByteSize),
    Connect {
        here: Uid,
        peer: Uid,
        discards: bool,
    },
    /// Loads the packet filter again.
    Filter,
    Disconnect,
    Flush,
    SkipFirstSync,
    /// Overwrites the whole copy of the partner.
    CopyAll,
    Promote,
    /// Becomes the primary without a partner, and resumes I/O.
    GoOnAlone,
    Resume,
    Demote,
    /// Makes the device of DRBD as large as the loop device.
    Resize {
        is_alone: bool,
    },
    Verify,
    StopVerifying,
    /// Creates the file system, unless there is one. A restored log can call a mirror new that has data.
    Format,
    /// Mounts the file system, with a directory for this user.
    Mount {
        user: u32,
    },
    Unmount,
    Grow,
    /// Returns the free space in the next [`TRIM_STEP`] from this offset to the local pools.
    Trim(ByteSize),
    /// Removes all devices. The files stay.
    Remove,
}

/// The devices of a mirror on this node. Reading their state needs no privileges.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Devices {
    pub(super) mirror: Uid,
    pub(super) number: u32,
}

/// Content of the file that says which mirror has the devices of a number.
#[derive(Debug, Serialize, Deserialize)]
struct DeviceClaim {
    mirror: Uid,
    /// This node and the other one in the last connection.
    ends: Option<(Uid, Uid)>,
}

/// Entry point of `acp-mirror`.
pub fn main() -> ExitCode {
    acp_io_daemon::helper_main("acp-mirror", async |(devices, operation): (Devices, Operation)| {
        devices.perform(operation).await
    })
}

impl Devices {
    pub(super) async fn call(self, helper: &mut Helper, operation: Operation) -> Result<(), Failure> {
        helper.call(&(self, operation), LIMIT).await
    }

    pub(super) fn state(self) -> DeviceState {
        let text = self.is_claimed().then(|| fs::read_to_string(STATES).ok()).flatten();
        text.map_or(DeviceState::ABSENT, |text| self.state_in(&text))
    }

    /// Finds the device with this mirror's number in the text of [`STATES`].
    pub(super) fn state_in(self, states: &str) -> DeviceState {
        DeviceState::parse(states, self.minor())
    }

    /// Returns the node to which DRBD was last told to connect.
    pub(super) fn peer(self) -> Option<Uid> {
        Some(self.claim()?.ends?.1)
    }

    pub(super) fn is_mounted(self) -> bool {
        let device = format!(" {MAJOR}:{} / {} ", self.minor(), self.mount_point());
        self.is_claimed() && fs::read_to_string("/proc/self/mountinfo").is_ok_and(|mounts| mounts.contains(&device))
    }

    /// Returns whether this node has its address in the tunnel.
    pub(super) fn has_tunnel(here: Uid) -> bool {
        let address = format!("{:032x} ", tunnel_address(here).to_bits());
        let all = fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
        all.lines().any(|line| line.starts_with(&address) && line.ends_with(TUNNEL_LINK))
    }

    /// Returns the size of the device of DRBD.
    pub(super) fn size(self) -> ByteSize {
        self.size_of(&self.device())
    }

    /// Returns the size of the loop device with the data.
    pub(super) fn file_size(self) -> ByteSize {
        self.size_of(&self.loops()[0])
    }

    /// Returns the number of completed requests of the local copy, if others are waiting for it.
    pub(super) fn progress_while_busy(self) -> Option<u64> {
        let stat = |device: &String| {
            fs::read_to_string(format!("{}/stat", device.replace("/dev/", "/sys/block/"))).unwrap_or_default()
        };
        progress_while_busy(self.loops().iter().map(stat))
    }

    fn size_of(self, device: &str) -> ByteSize {
        let sectors = fs::read_to_string(format!("{}/size", device.replace("/dev/", "/sys/block/")))
            .ok()
            .filter(|_| self.is_claimed());
        ByteSize(sectors.and_then(|text| text.trim().parse::<u64>().ok()).unwrap_or_default() * 512)
    }

    const fn minor(self) -> u32 {
        FIRST_MINOR + self.number
    }

    fn device(self) -> String {
        format!("/dev/drbd{}", self.minor())
    }

    /// Returns the loop devices of the data and the metadata.
    fn loops(self) -> [String; 2] {
        [0, 1].map(|part| format!("/dev/loop{}", self.minor() * 2 + part))
    }

    fn mount_point(self) -> String {
        format!("{MOUNT_POINTS}/{}", self.number)
    }

    fn claim_file(self) -> String {
        format!("{}.json", self.mount_point())
    }

    fn claim(self) -> Option<DeviceClaim> {
        serde_json::from_slice(&fs::read(self.claim_file()).ok()?).ok()
    }

    fn is_claimed(self) -> bool {
        self.claim().is_some_and(|claim| claim.mirror == self.mirror)
    }

    fn set_claim(self, ends: Option<(Uid, Uid)>) -> Result<(), String> {
        let write = || {
            fs::create_dir_all(MOUNT_POINTS)?;
            fs::set_permissions(MOUNT_POINTS, fs::Permissions::from_mode(0o755))?;
            let file = self.claim_file();
            acp_io_state_file::replace(
                Path::new(&file),
                &serde_json::to_vec(&DeviceClaim { mirror: self.mirror, ends })?,
                0o644,
            )?;
            fs::set_permissions(file, fs::Permissions::from_mode(0o644))
        };
        write().map_err(failed("record its devices"))
    }

    /// Returns the name of the resource in DRBD, and of the table in nftables.
    fn resource(self) -> String {
        format!("acp_mirror_{}", self.number)
    }

    fn addresses(self, (here, peer): (Uid, Uid)) -> String {
        let [here, peer] =
            [here, peer].map(|node| format!("ipv6:[{}]:{}", tunnel_address(node), PORT_BASE + self.number));
        format!("{here} {peer}")
    }

    async fn perform(self, operation: Operation) -> Result<(), String> {
        let (minor, state, [data, _meta]) = (self.minor(), self.state(), self.loops());
        if !(1..=MIRRORS_MAX).contains(&self.number) {
            return Err("the mirror has an invalid number".to_owned());
        }
        match operation {
            Operation::Nothing => Ok(()),
            Operation::Remove if !self.is_claimed() => Ok(()),
            Operation::Attach(size) if self.claim().is_none() => self.attach(size).await,
            _ if !self.is_claimed() => {
                Err(format!("{} belongs to an earlier mirror; if that lasts, reboot the node", self.device()))
            }
            Operation::Attach(size) => self.attach(size).await,
            Operation::Enlarge(size) => {
                self.open_files(size)?;
                tool(&format!("losetup --set-capacity {data}")).await
            }
            Operation::Connect { .. } if state.connection != Connection::StandAlone => Ok(()),
            Operation::Connect { here, peer, discards } => {
                self.set_claim(Some((here, peer)))?;
                self.configure((here, peer)).map_err(failed("write the configuration of DRBD"))?;
                self.filter().await?;
                let (addresses, discards) = (self.addresses((here, peer)), if discards { "yes" } else { "no" });
                setup(&format!("connect {} {addresses} {NET_OPTIONS} --discard-my-data={discards}", self.resource()))
                    .await
            }
            Operation::Filter => self.filter().await,
            Operation::Disconnect => self.disconnect().await,
            Operation::Flush => File::open(data).and_then(|file| file.sync_all()).map_err(failed("flush its copy")),
            Operation::SkipFirstSync => setup(&format!("new-current-uuid {minor} --clear-bitmap")).await,
            Operation::CopyAll => setup(&format!("invalidate-remote {minor}")).await,
            Operation::Promote => setup(&format!("primary {minor}")).await,
            // `--force` would accept any copy.
            Operation::GoOnAlone
                if state.connection != Connection::StandAlone || state.disk <= DiskState::Inconsistent =>
            {
                Err("its copy is not complete".to_owned())
            }
            Operation::GoOnAlone if !state.is_primary => setup(&format!("primary {minor} --force")).await,
            Operation::GoOnAlone | Operation::Resume => self.resume().await,
            Operation::Demote => setup(&format!("secondary {minor}")).await,
            Operation::Resize { is_alone } => {
                setup(&format!(
                    "resize {minor} --assume-clean{}",
                    if is_alone { " --assume-peer-has-space" } else { "" }
                ))
                .await
            }
            Operation::Verify => setup(&format!("verify {minor} --start=0")).await,
            Operation::StopVerifying => setup(&format!("verify {minor} --stop=0")).await,
            Operation::Format if has_file_system(&self.device()).map_err(failed("read its device"))? => Ok(()),
            Operation::Format => tool(&format!("mkfs.xfs -f -q -K {}", self.device())).await,
            Operation::Mount { user } => self.mount(user).await,
            Operation::Unmount => self.unmount(),
            Operation::Grow => tool(&format!("xfs_growfs -d {}", self.mount_point())).await,
            Operation::Trim(offset) => {
                tool(&format!("fstrim --offset {} --length {} {}", offset.0, TRIM_STEP.0, self.mount_point())).await
            }
            Operation::Remove => self.remove().await,
        }
    }

    fn open_files(self, size: ByteSize) -> Result<[File; 2], String> {
        let number =
            std::env::args().nth(1).and_then(|number| number.parse::<u32>().ok()).ok_or("it has no directory")?;
        let directory = File::open(format!("/proc/self/fd/{number}/."));
        directory
            .and_then(|directory| super::files::open(&directory, self.mirror, size))
            .map_err(failed("open its files"))
    }

    async fn attach(self, size: ByteSize) -> Result<(), String> {
        if self.state().disk != DiskState::Diskless {
            return Ok(());
        }
        // A failover must not wait for the module of XFS.
        tool("modprobe --all drbd xfs").await?;
        let (minor, resource, [data, meta]) = (self.minor(), self.resource(), self.loops());
        if self.claim().is_none() {
            if Path::new(&self.device().replace("/dev/", "/sys/block/")).exists() {
                return Err(format!("{} belongs to another program; give that a lower number", self.device()));
            }
            self.set_claim(None)?;
        }
        if !Path::new(&self.device()).exists() {
            setup(&format!("new-resource {resource} --on-no-data-accessible=suspend-io")).await?;
            setup(&format!("new-minor {resource} {minor} 0")).await?;
        }
        // After the failure of a disk, they refer to files of the old file system.
        self.detach_loops().await?;
        for (device, file) in self.loops().iter().zip(&self.open_files(size)?) {
            tool(&format!("losetup {device} /proc/{}/fd/{}", std::process::id(), file.as_raw_fd())).await?;
            // Not every file system supports it with sectors of 512 bytes.
            drop(tool(&format!("losetup --direct-io=on {device}")).await);
            // The disk of the pool already throttles writeback. Not every kernel has this setting.
            drop(fs::write(format!("{}/queue/wbt_lat_usec", device.replace("/dev/", "/sys/block/")), "0"));
        }
        let mut start = [0; 4_096];
        File::open(&meta).and_then(|mut file| file.read_exact(&mut start)).map_err(failed("read its metadata"))?;
        let action = if start.iter().all(|byte| *byte == 0) { "create-md" } else { "apply-al" };
        tool(&format!("drbdmeta --force {minor} v08 {meta} flex-external {action}")).await?;
        setup(&format!("attach {minor} {data} {meta} flexible {DISK_OPTIONS}")).await
    }

    /// Makes the resource known to `drbdadm`, which the kernel asks before each resync. The file is gone after a boot.
    fn configure(self, (here, peer): (Uid, Uid)) -> io::Result<()> {
        let include = format!("# The mirrors of ACP.\ninclude \"{MOUNT_POINTS}/*.res\";\n");
        if fs::read_to_string(INCLUDE_FILE).ok().as_ref() != Some(&include) {
            acp_io_state_file::replace(Path::new(INCLUDE_FILE), include.as_bytes(), 0o644)?;
        }
        let [disk, net] = [DISK_OPTIONS, NET_OPTIONS].map(|options| {
            options
                .split_whitespace()
                .map(|option| format!(" {};", option.trim_start_matches('-').replace('=', " ")))
                .collect::<String>()
        });
        let (resource, minor, port, [data, meta]) =
            (self.resource(), self.minor(), PORT_BASE + self.number, self.loops());
        let [here, peer] = [here, peer].map(tunnel_address);
        let text = format!(
            "resource {resource} {{
                device minor {minor}; disk {data}; meta-disk {meta};
                floating ipv6 [{here}]:{port}; floating ipv6 [{peer}]:{port};
                options {{ on-no-data-accessible suspend-io; }}
                disk {{{disk} }}
                net {{{net} }}
                handlers {{ fence-peer /bin/false; before-resync-source /bin/true; before-resync-target /bin/true; }}
            }}\n"
        );
        acp_io_state_file::replace(Path::new(&format!("{}.res", self.mount_point())), text.as_bytes(), 0o644)
    }

    /// Admits only the partner to the port, only through the tunnel, and no program of a user on this node. DRBD checks none of that.
    async fn filter(self) -> Result<(), String> {
        let Some((here, peer)) = self.claim().and_then(|claim| claim.ends) else { return Ok(()) };
        let (table, port, here, peer) =
            (self.resource(), PORT_BASE + self.number, tunnel_address(here), tunnel_address(peer));
        let rules = format!(
            "table inet {table}
            delete table inet {table}
            table inet {table} {{
                chain input {{
                    type filter hook input priority 0;
                    ip6 daddr {here} tcp dport {port} iifname != {TUNNEL_LINK} drop
                    ip6 daddr {here} tcp dport {port} ip6 saddr != {peer} drop
                }}
                chain output {{
                    type filter hook output priority 0;
                    ip6 daddr {peer} oifname != {TUNNEL_LINK} drop
                    ip6 daddr {peer} tcp dport {port} meta skuid > 0 drop
                    ip6 daddr {peer} tcp sport {port} meta skuid > 0 drop
                }}
                chain forward {{
                    type filter hook forward priority 0;
                    ip6 daddr {peer} drop
                }}
            }}\n"
        );
        Command::new("nft").args(["-f", "-"]).stdin(rules).run_ok().await.map(drop).map_err(|error| sentence(&error))
    }

    /// Without `--force`, DRBD would mark one copy as outdated, which the rules do not expect.
    async fn disconnect(self) -> Result<(), String> {
        match self.claim().and_then(|claim| claim.ends).filter(|_| self.state().connection != Connection::StandAlone) {
            Some(ends) => setup(&format!("disconnect {} --force", self.addresses(ends))).await,
            None => Ok(()),
        }
    }

    async fn resume(self) -> Result<(), String> {
        if self.state().is_suspended { setup(&format!("resume-io {}", self.minor())).await } else { Ok(()) }
    }

    async fn mount(self, user: u32) -> Result<(), String> {
        // Without `LAZYTIME`, most writes to a disk would start a transaction for the time of its file.
        let times = MountFlags::NOATIME | MountFlags::LAZYTIME;
        let (top, flags) = (self.mount_point(), MountFlags::NODEV | MountFlags::NOSUID | MountFlags::NOEXEC | times);
        if !self.is_mounted() {
            fs::create_dir_all(&top).map_err(failed("create its mount point"))?;
            let mounted = rustix::mount::mount(self.device(), &top, "xfs", flags, None);
            mounted.map_err(|errno| format!("cannot mount {}: {errno}; see `dmesg`", self.device()))?;
        }
        let directory = format!("{top}/acp");
        if fs::symlink_metadata(&directory).is_err() {
            rustix::fs::mkdir(&directory, rustix::fs::Mode::RWXU)
                .map_err(|errno| failed("create its directory")(errno.into()))?;
        }
        // The storage service may have another user ID than on the other node. `chown` changes the top directory last.
        match fs::symlink_metadata(&directory).map_err(failed("read its directory"))? {
            found if !found.is_dir() => Err(format!("{directory} is not a directory")),
            found if found.uid() == user => Ok(()),
            _other => tool(&format!("chown --recursive --no-dereference {user} {directory}")).await,
        }
    }

    fn unmount(self) -> Result<(), String> {
        if self.is_mounted() {
            let unmounted = rustix::mount::unmount(self.mount_point(), UnmountFlags::NOFOLLOW);
            unmounted.map_err(|errno| format!("cannot unmount {}: {errno}", self.mount_point()))?;
        }
        // This also unmounts it in the namespaces that units have copied from this one.
        match fs::remove_dir(self.mount_point()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("remove its mount point")(error)),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    async fn detach_loops(self) -> Result<(), String> {
        for device in self.loops().iter().filter(|device| self.size_of(device).0 > 0) {
            tool(&format!("losetup --detach {device}")).await?;
        }
        Ok(())
    }

    async fn remove(self) -> Result<(), String> {
        self.disconnect().await?;
        self.resume().await?;
        self.unmount()?;
        if Path::new(&self.device()).exists() {
            setup(&format!("down {}", self.resource())).await?;
        }
        self.detach_loops().await?;
        tool(&format!("nft add table inet {0} ; delete table inet {0}", self.resource())).await?;
        // A mirror that has never connected has none.
        drop(fs::remove_file(format!("{}.res", self.mount_point())));
        fs::remove_file(self.claim_file()).map_err(failed("release its devices"))
    }
}

/// Runs a command whose words are separated by spaces. None of them comes from a user.
async fn tool(line: &str) -> Result<(), String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    run(words[0], &words[1..]).await.map(drop)
}

async fn setup(arguments: &str) -> Result<(), String> {
    tool(&format!("{DRBDSETUP} {arguments}")).await
}

fn failed(doing: &str) -> impl FnOnce(io::Error) -> String {
    move |error| format!("cannot {doing}: {error}")
}
