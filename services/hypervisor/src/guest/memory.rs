//! Memory snapshots: the saved memory of a guest, and the description of the machine that can load it.
//!
//! When a system is reverted to a snapshot with memory, a file here names the snapshot until the next start. Then QEMU
//! starts with that memory.
//!
//! **Invariant**: memory is loaded once at most, and only if nobody has written to the disks since. The file is deleted
//! durably before the guest resumes.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read as _, Write as _},
    os::fd::OwnedFd,
    path::Path,
    time::Duration,
};

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_core_system::{additions::Additions, migrate};
use acp_io_failpoint::point;
use acp_io_rpc::Client;
use acp_wire_api::{
    Empty,
    hypervisor::MachineHost,
    storage::{OpenMemory, OpenMemoryRequest},
    vmm::{Apply, ApplyRequest, GetProgress},
};
use acp_wire_model::{
    cpu_model::CpuModel,
    machine_type::MachineType,
    system::{DiskBus, Firmware, NicModel, SystemSpec},
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{guest::subject::Subject, host::accelerator, names::VMM, persist};

/// Size of the header in front of the memory, which describes the machine. QEMU writes and reads the part after it.
const HEAD_BYTES: usize = 16 << 10;

/// Interval between two checks whether the memory is loaded.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Properties of a machine that are visible to its guest, and that must be the same when its memory is loaded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedMachine {
    accelerator: String,
    processor: String,
    /// CPU features that the guest has got at its start. The machine that loads the memory gets the same.
    #[serde(default)]
    cpu_features: Vec<String>,
    machine: Option<MachineType>,
    cpus: u32,
    pub(crate) memory_bytes: ByteSize,
    firmware: Firmware,
    /// Names of the optional features that it has.
    #[serde(default)]
    features: Vec<String>,
    /// IDs of its hot-plugged processors and memory modules. The machine that loads the memory gets the same.
    #[serde(default)]
    pub(crate) additions: Vec<String>,
    /// Whether there was a disk for cloud-init.
    seed: bool,
    /// Volumes with the IDs of their pools, MAC addresses and shares, by their slots.
    disks: BTreeMap<u32, String>,
    nics: BTreeMap<u32, String>,
    shares: BTreeMap<u32, String>,
}

impl SavedMachine {
    pub(crate) fn new(spec: &SystemSpec, host: MachineHost) -> Self {
        let is_kvm = host.accelerator == "kvm";
        let disks = spec.disks.0.values().filter_map(|disk| {
            let (pool, volume) = disk.place()?;
            let bus = match disk.bus.unwrap_or_default() {
                DiskBus::Virtio => "",
                DiskBus::Sata => ",sata",
                DiskBus::Scsi => ",scsi",
            };
            Some((disk.slot?.get(), format!("{pool}/{volume}{bus}")))
        });
        let nics = spec.nics.0.values().filter_map(|nic| {
            let model = match nic.model.unwrap_or_default() {
                NicModel::Virtio => "",
                NicModel::E1000e => ",e1000e",
                NicModel::VhostUser => ",vhost-user",
            };
            Some((nic.slot?.get(), format!("{}{model}", nic.mac.as_ref()?)))
        });
        let shares = spec.shares.0.iter().filter_map(|(name, share)| Some((share.slot?.get(), name.to_string())));
        let features = [
            ("windows", spec.is_windows()),
            ("secure-boot", spec.has_secure_boot()),
            ("tpm", spec.has_tpm()),
            ("hotplug", spec.vm.hotplug),
            ("hugepages", spec.vm.hugepages),
            ("watchdog", spec.vm.watchdog),
            ("pci-devices", spec.has_device(acp_wire_model::device::DeviceClass::Pci)),
        ];
        let counts = [
            ("hardware", spec.hardware()),
            ("drives", u32::try_from(spec.drives()).unwrap_or_default()),
            ("numa-nodes", spec.numa_nodes()),
            ("nic-queues", spec.vm.nic_queues.unwrap_or_default().get()),
        ];
        let counts =
            counts.into_iter().filter(|(_name, count)| *count > 1).map(|(name, count)| format!("{name}={count}"));
        Self {
            features: features
                .into_iter()
                .filter(|(_name, has)| *has)
                .map(|(name, _has)| name.to_owned())
                .chain(counts)
                .chain(
                    spec.vm
                        .boot
                        .iter()
                        .filter(|device| device.starts_with("nic."))
                        .map(|device| format!("boot={device}")),
                )
                .chain(spec.vm.cpu_features.iter().map(ToString::to_string))
                .collect(),
            additions: Vec::new(),
            accelerator: host.accelerator,
            processor: match spec.cpu_model() {
                // TCG emulates the same processor on every host.
                CpuModel::Host if !is_kvm => String::new(),
                CpuModel::Host => host.cpu_name,
                level if is_kvm => format!("{level} by {}", host.cpu_vendor),
                level => level.to_string(),
            },
            cpu_features: host.cpu_features,
            machine: spec.vm.machine,
            cpus: spec.cpus.get(),
            memory_bytes: spec.memory_bytes,
            firmware: spec.firmware(),
            seed: spec.is_seeded(),
            disks: disks.collect(),
            nics: nics.collect(),
            shares: shares.collect(),
        }
    }

    /// Returns all properties as text.
    fn words(&self) -> [(&'static str, String); 11] {
        let list = |parts: &BTreeMap<u32, String>| match parts.is_empty() {
            true => "none".to_owned(),
            // The pools are left out, because a disk can move to another one.
            false => parts.values().filter_map(|part| part.rsplit('/').next()).collect::<Vec<_>>().join(" "),
        };
        [
            ("accelerator", self.accelerator.clone()),
            ("processor", if self.processor.is_empty() { "host" } else { &self.processor }.to_owned()),
            ("machine", self.machine.map(|machine| machine.to_string()).unwrap_or_default()),
            ("cpus", self.cpus.to_string()),
            ("memory", self.memory_bytes.to_string()),
            ("firmware", if self.firmware.is_bios() { "bios" } else { "uefi" }.to_owned()),
            ("features", if self.features.is_empty() { "none".to_owned() } else { self.features.join(" ") }),
            ("disk for cloud-init", if self.seed { "one" } else { "none" }.to_owned()),
            ("disks", list(&self.disks)),
            ("interfaces", list(&self.nics)),
            ("shares", list(&self.shares)),
        ]
    }

    /// Lists the properties of this machine, from which the memory is, that differ in the machine `now`.
    fn differences(&self, now: &Self) -> Vec<String> {
        let both = self.words().into_iter().zip(now.words());
        let other = both.filter(|((_, then), (_, now))| then != now);
        other.map(|((what, then), (_, now))| format!("{what} {then} then, {now} now")).collect()
    }

    /// Writes the header.
    pub(crate) fn write_to(&self, file: &OwnedFd) -> Result<(), Failure> {
        let written = || {
            let mut head = serde_json::to_vec(self)?;
            if head.len() >= HEAD_BYTES {
                return Err(io::Error::other("its description is too long"));
            }
            head.resize(HEAD_BYTES, b' ');
            File::from(file.try_clone()?).write_all(&head)
        };
        written().map_err(|error| Failure::unavailable(format!("cannot save the description of the machine: {error}")))
    }

    /// Reads the header. The rest of the file is the memory.
    fn read_from(file: &OwnedFd) -> io::Result<Self> {
        let mut head = vec![0; HEAD_BYTES];
        File::from(file.try_clone()?).read_exact(&mut head)?;
        let saved: Self = serde_json::from_slice(&head)?;
        let processor =
            acp_core_formats::one::memory::processor(&saved.processor, &crate::host::cpu_flags()).to_owned();
        Ok(Self { processor, ..saved })
    }
}

/// Snapshot with whose memory a system is to continue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Memory {
    pub(crate) snapshot: Name,
    /// Disk with which the memory is stored.
    pub(crate) pool: Name,
    pub(crate) volume: Name,
}

impl Memory {
    /// Opens the memory. Returns `None` if the snapshot does not exist any more, and refuses if `now` is a different
    /// machine.
    pub(crate) async fn open(
        &self,
        client: &Client,
        (uid, system): (Uid, &Name),
        now: &SavedMachine,
    ) -> Result<Option<(OwnedFd, Additions)>, Failure> {
        let Self { snapshot, pool, volume } = self.clone();
        let request = OpenMemoryRequest { pool, volume, snapshot, system: uid };
        let file = match client.service("storage").call_fds::<OpenMemory>(request, Vec::new()).await {
            Err(failure) if failure.code == Code::NotFound => return Ok(None),
            opened => {
                opened?.1.pop().ok_or_else(|| Failure::internal("storage returned no descriptor for the memory"))?
            }
        };
        let unreadable =
            |error| Failure::unavailable(format!("the memory in {system}/{} cannot be read: {error}", self.snapshot));
        let saved = SavedMachine::read_from(&file).map_err(unreadable)?;
        let differences = saved.differences(now);
        if differences.is_empty() {
            let mut additions = Additions::from_ids(&saved.additions);
            additions.cpu_flags = saved.cpu_features;
            return Ok(Some((file, additions)));
        }
        let (snapshot, differences) = (&self.snapshot, differences.join("; "));
        Err(Failure::precondition(format!(
            "the memory in {system}/{snapshot} is from a different machine ({differences}): restore these settings, \
             or revert only the disks: acpctl snapshot restore {system} {snapshot} --no-memory"
        )))
    }

    /// Stores that the system's next QEMU starts with this memory.
    pub(crate) fn note(&self, path: &Path) -> Result<(), Failure> {
        let noted = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| persist::write(path, self));
        noted.map_err(|error| unwritable(path, &error))
    }

    fn noted(path: &Path) -> Result<Option<Self>, Failure> {
        persist::read(path).map_err(|error| unwritable(path, &error))
    }
}

pub(crate) fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::unavailable(format!("{} cannot be used: {error}", path.display()))
}

/// Durably forgets the memory, so that the system boots from its disks.
pub(crate) fn forget(path: &Path) -> Result<(), Failure> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        removed => removed.map_err(|error| unwritable(path, &error))?,
    }
    acp_io_state_file::sync_directory(path).map_err(|error| unwritable(path, &error))
}

/// Returns the additions of the saved machine, if the QEMU that is about to start has to load the memory of a snapshot.
pub(crate) async fn awaited(client: &Client, system: &Subject) -> Result<Option<Additions>, Failure> {
    let Some(memory) = Memory::noted(&system.memory)? else { return Ok(None) };
    let now = SavedMachine::new(&system.spec, accelerator::machine_host(&system.verdict, &system.spec).await?);
    if let Some((_file, additions)) = memory.open(client, (system.uid, &system.name), &now).await? {
        return Ok(Some(additions));
    }
    tracing::warn!(system = %system.name, snapshot = %memory.snapshot, "the memory snapshot to continue from does not exist any more; booting from the disks");
    forget(&system.memory).map(|()| None)
}

/// Loads the memory of a snapshot, if the system is to continue with one, and then forgets it. If the service has
/// restarted meanwhile, QEMU may be loading it already.
pub(crate) async fn load(client: &Client, system: &Subject) -> Result<(), Failure> {
    let Some(memory) = Memory::noted(&system.memory)? else { return Ok(()) };
    let vmm = client.instance(VMM, &system.uid.simple());
    if vmm.call::<GetProgress>(Empty {}).await?.migration.is_empty() {
        let now = SavedMachine::new(&system.spec, accelerator::machine_host(&system.verdict, &system.spec).await?);
        let file = memory.open(client, (system.uid, &system.name), &now).await?;
        let (file, _additions) =
            file.ok_or_else(|| Failure::unavailable("the snapshot with the memory was deleted"))?;
        vmm.call_fds::<Apply>(ApplyRequest { steps: migrate::load_memory() }, vec![file]).await?;
    }
    let (begun, limit) = (Instant::now(), acp_core_system::convergence::load_max(system.spec.memory_bytes));
    loop {
        let progress = vmm.call::<GetProgress>(Empty {}).await?;
        let (name, snapshot) = (&system.name, &memory.snapshot);
        let cure = format!("to boot from its disks: acpctl snapshot restore {name} {snapshot} --no-memory");
        match progress.migration.as_str() {
            "completed" => break,
            "failed" => {
                let reason = progress.migration_error;
                return Err(Failure::precondition(format!(
                    "the memory in {name}/{snapshot} cannot be loaded: {reason}; {cure}"
                )));
            }
            _ if begun.elapsed() >= limit => {
                let text = format!("the memory in {name}/{snapshot} was not loaded within {limit:?}; {cure}");
                return Err(Failure::new(Code::DeadlineExceeded, text));
            }
            _ => sleep(LOOK_EVERY).await,
        }
    }
    point("hypervisor.start.memory-loaded")?;
    forget(&system.memory)
}

#[cfg(test)]
mod tests {
    use acp_wire_model::{resource::BoundedU32, system::DiskSpec};

    use super::*;

    fn machine(cpus: u32) -> SavedMachine {
        let mut spec = SystemSpec::on("n1".parse().expect("a name"));
        spec.cpus = BoundedU32::new(cpus).expect("within");
        let part = |name: &str| Some(name.parse().expect("a name"));
        let disk = DiskSpec {
            slot: BoundedU32::new(1),
            pool: part("default"),
            volume: part("web-root"),
            ..DiskSpec::default()
        };
        spec.disks.0.insert("root".parse().expect("a name"), disk);
        SavedMachine::new(&spec, MachineHost::of(&acp_wire_model::node::NodeStatus::default(), &spec))
    }

    #[test]
    fn saved_memory_describes_its_machine_and_lists_differences() {
        let path = tempfile::NamedTempFile::new().expect("a file");
        let open = || OwnedFd::from(File::options().read(true).write(true).open(path.path()).expect("there"));
        let written = open();
        machine(2).write_to(&written).expect("written");
        File::from(written).write_all(b"memory").expect("behind it");
        let read = open();
        let saved = SavedMachine::read_from(&read).expect("it says so");
        assert_eq!(saved.differences(&machine(2)), Vec::<String>::new());
        assert_eq!(saved.differences(&machine(4)), ["cpus 2 then, 4 now"]);
        let mut rest = String::new();
        File::from(read).read_to_string(&mut rest).expect("readable");
        assert_eq!(rest, "memory", "QEMU reads on from there");
    }
}
