//! Usage of a node after placing a system, and reasons why a node is not suitable, as text.

use std::fmt;

use acp_base::{ByteSize, Name};
use acp_wire_model::{
    Kind, cpu_feature::CpuFeature, cpu_model::CpuModel, entry::NodeVerdict, machine_type::MachineType,
};

/// Resources used by all systems of a node, including the one to be placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// Number of systems in the same anti-affinity group on the node.
    pub apart: usize,
    /// Number of systems in the same affinity group on the node.
    pub together: usize,
    /// Whether the processors would be emulated, which is many times slower.
    pub is_emulated: bool,
    /// Memory of all systems, whether they run or not. For a system with huge pages, only huge pages count.
    pub memory: ByteSize,
    /// Memory of the node for systems.
    pub memory_most: ByteSize,
    /// Processors of all systems.
    pub cpus: u64,
    /// Processors of the node.
    pub cpus_most: u32,
}

impl Share {
    /// Returns the usage of memory or processors, whichever is higher, in millionths.
    pub fn fullness(&self) -> u64 {
        let share = |part: u64, of: u64| u64::try_from(u128::from(part) * 1_000_000 / u128::from(of.max(1)));
        let memory = share(self.memory.0, self.memory_most.0);
        memory.unwrap_or(u64::MAX).max(share(self.cpus, self.cpus_most.into()).unwrap_or(u64::MAX))
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { apart, together, is_emulated, memory, memory_most, cpus, cpus_most } = self;
        let processors = if *cpus == 1 { "processor" } else { "processors" };
        write!(
            f,
            "its systems would have {memory} of {memory_most} memory, and {cpus} {processors} on a host with {cpus_most}"
        )?;
        if *is_emulated {
            f.write_str(", which are emulated")?;
        }
        for (count, flag) in [(apart, "--anti-affinity"), (together, "--affinity")] {
            match count {
                0 => {}
                1 => write!(f, ", and it has 1 system of the same {flag} group")?,
                more => write!(f, ", and it has {more} systems of the same {flag} group")?,
            }
        }
        Ok(())
    }
}

/// Reason why a node is not suitable. Its text follows the name of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RejectReason {
    /// The node only votes.
    Witness,
    /// The node is not online.
    Away(NodeVerdict),
    /// The node is parked. Contains its name for the command that ends this.
    Parked(Name),
    /// The node is drained. Contains its name for the command that ends this.
    Drained(Name),
    /// The host is being upgraded, rebooted or shut down.
    GoingDown,
    /// The disks of the system are on this other node, which is offline.
    Disks(Name),
    /// The files of a share of the system are in a local pool of another node.
    ShareElsewhere {
        /// Name of the share.
        share: Name,
        /// The node with its files.
        home: Name,
    },
    /// The tags of the node do not match the field `only` of the system. Contains the text.
    Tags(String),
    /// The node can take the system only while that is off. Contains the difference between the two nodes.
    NotLive(String),
    /// KVM does not work on the node, although its processor supports it.
    NoKvm,
    /// The node has not reported its resources.
    Silent,
    /// The node does not have an object that the system refers to.
    Lacks(Kind, Name),
    /// An object that the system refers to does not work on the node.
    Broken(Kind, Name, String),
    /// The node's QEMU does not support the machine type of the system.
    Machine {
        /// Type of the system.
        wants: MachineType,
        /// Oldest and newest type of the node.
        has: [MachineType; 2],
    },
    /// The node's ACP does not know this version of the virtual hardware.
    Hardware(u32),
    /// The node has this version of QEMU, which is too old for vhost-user.
    VhostUser(String),
    /// The node has no processor with this number, which is in the CPU set of the system.
    NoProcessor(u32),
    /// The node does not support the CPU model of the system.
    CpuModel {
        /// Best model of the node.
        has: CpuModel,
        /// Model of the system.
        wants: CpuModel,
    },
    /// The node lacks a CPU feature of the system.
    CpuFeature(CpuFeature),
    /// The node has fewer processors than the system.
    Processors {
        /// Processors of the node.
        has: u32,
        /// Processors of the system.
        wants: u32,
    },
    /// The running systems on the node have reserved too much processor time.
    CpuReserve {
        /// Processor time that can still be reserved, in percent of one processor.
        free: u64,
        /// Reservation of the system.
        wants: u32,
    },
    /// The running systems on the node leave too little memory.
    Memory {
        /// Free memory.
        free: ByteSize,
        /// Memory of the system, including its overhead.
        takes: ByteSize,
    },
    /// The node has too few free devices in a mapping.
    Devices {
        /// Name of the mapping.
        mapping: Name,
        /// Devices that no running system uses.
        free: usize,
        /// Devices of the system.
        wants: usize,
    },
    /// The node has too few huge pages.
    HugePages {
        /// Free huge pages.
        free: ByteSize,
        /// Memory of the system.
        takes: ByteSize,
    },
}

impl RejectReason {
    /// Returns the field of the spec that a hardware obstacle is about.
    pub const fn field(&self) -> &'static str {
        match self {
            Self::Machine { .. } => "vm.machine",
            Self::Hardware(_) => "vm.hardware",
            Self::CpuModel { .. } => "vm.cpu_model",
            Self::CpuFeature(_) => "vm.cpu_features",
            Self::Processors { .. } => "cpus",
            Self::NoProcessor(_) => "cpu_set",
            _ => "node",
        }
    }

    /// Returns its text, with the command that changes the system so that it fits, if there is one.
    pub fn with_remedy(&self, system: &str) -> String {
        let options = match self {
            Self::Machine { has: [_oldest, newest], .. } => format!("--machine {newest}"),
            Self::CpuModel { has, .. } => format!("--cpu-model {has}"),
            Self::CpuFeature(_) => "--unset cpu-features".to_owned(),
            Self::Processors { has, .. } => format!("--cpus {has}"),
            Self::NoProcessor(_) => "--unset cpu-set".to_owned(),
            _ => return self.to_string(),
        };
        let command = ["acpctl", "system", "set", system, &options].join(" ");
        format!("{self}; to change that from the next start: {command}")
    }
}

impl fmt::Display for RejectReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Witness => f.write_str("is a witness, which only votes"),
            Self::Away(standing) => write!(f, "is {}", standing.word()),
            Self::Parked(node) => write!(f, "is parked (acpctl node unpark {node})"),
            Self::GoingDown => f.write_str("is being upgraded, rebooted or shut down"),
            Self::Drained(node) => write!(f, "is drained (acpctl node undrain {node})"),
            Self::Disks(node) => write!(f, "does not have its disks, which are on {node}, and {node} is offline"),
            Self::ShareElsewhere { share, home } => {
                write!(f, "does not have the files of share {share}, which are in a local pool of {home}")
            }
            Self::NotLive(difference) => write!(f, "{difference}, so it can take the system only while that is off"),
            Self::NoKvm => f.write_str("has no working KVM (acpctl health)"),
            Self::Tags(reason) => f.write_str(reason),
            Self::Silent => f.write_str("has not reported its resources: its hypervisor is starting or not running"),
            Self::Lacks(kind, name) => write!(f, "has no {kind} {name}"),
            Self::Broken(kind, name, reason) => write!(f, "cannot use {kind} {name}: {reason}"),
            Self::Machine { wants, has: [oldest, newest] } => {
                write!(f, "has a QEMU version that does not support {wants}, only {oldest} to {newest}")
            }
            Self::Hardware(version) => {
                write!(f, "has an ACP version that does not support the virtual hardware {version}")
            }
            Self::VhostUser(qemu) => {
                write!(f, "has QEMU {qemu}, and vhost-user needs QEMU 10: use Debian 13 or the backports of Debian 12")
            }
            Self::NoProcessor(number) => write!(f, "has no processor {number}"),
            Self::CpuModel { has, wants } => f.write_str(&has.lacks(*wants)),
            Self::CpuFeature(feature) => write!(f, "lacks the CPU feature {feature}"),
            Self::Processors { has, wants } => write!(f, "has {has} processors, but the system needs {wants}"),
            Self::CpuReserve { free, wants } => {
                write!(f, "has {free}% of processor time left to reserve, but this system reserves {wants}%")
            }
            Self::Devices { mapping, free: 0, .. } => write!(f, "has no free device in mapping {mapping}"),
            Self::Devices { mapping, free, wants } => {
                write!(f, "has only {free} of the {wants} devices that this system needs from mapping {mapping}")
            }
            Self::HugePages { free, takes } => {
                write!(f, "has {free} of huge pages left (sysctl vm.nr_hugepages), but this system needs {takes}")
            }
            Self::Memory { free, takes } => write!(f, "has {free} free for systems, but this system needs {takes}"),
        }
    }
}
