//! The mainboard of a machine: chipset, processors, memory, clock and TPM.

use acp_base::{ByteSize, Uid};
use acp_wire_model::system::{Clock, Firmware, SystemSpec};

use super::{Accelerator, FD_TPM, FDS_FIRMWARE, Line, Machine, TRANSLATION_BUFFER_MIB};
use crate::{additions::SLOTS, cpu, memory};

/// ID of the memory object of a machine that cannot use QEMU's default memory.
const MEMORY: &str = "ram";

impl Line {
    pub(super) fn board(&mut self, machine: &Machine<'_>) {
        let smm = if machine.spec.has_secure_boot() { ",smm=on" } else { "" };
        let [code, variables] = FDS_FIRMWARE;
        let flash = match machine.spec.firmware() {
            Firmware::Bios => String::new(),
            Firmware::Uefi => format!(",pflash0={code},pflash1={variables}{smm}"),
        };
        let is_one_file = memory::is_file(machine.spec) && machine.spec.numa_nodes() == 1;
        let memory = if is_one_file { format!(",memory-backend={MEMORY}") } else { String::new() };
        let board = machine.spec.vm.machine.map_or_else(|| "q35".to_owned(), |board| board.to_string());
        self.option("-machine", format!("{board},usb=off,vmport=off,hpet=off,graphics=off{flash}{memory}"));
        match machine.accelerator {
            Accelerator::Kvm => self.option("-accel", "kvm"),
            Accelerator::Tcg | Accelerator::Native => {
                let threads = if machine.additions.has_one_thread { "single" } else { "multi" };
                self.option("-accel", format!("tcg,thread={threads},tb-size={TRANSLATION_BUFFER_MIB}"));
            }
        }
        if machine.spec.has_secure_boot() {
            // Only the firmware may write to its variables.
            self.option("-global", "driver=cfi.pflash01,property=secure,value=on");
        }
        self.processors_and_memory(machine);
        self.option("-display", "none");
        self.option("-vga", "none");
        // QMP passes the connections of viewers to QEMU.
        self.option("-vnc", "none");
        self.option("-msg", "timestamp=on");
        self.clock(machine);
        self.option("-boot", "strict=on");
        self.option("-global", "ICH9-LPC.disable_s3=1");
        self.option("-global", "ICH9-LPC.disable_s4=1");
        // After a panic, the guest does what it is configured to do.
        self.option("-device", "pvpanic");
        self.option("-action", "panic=none");
        let generation = u128::from(machine.additions.disk_generation) << 64 | 1;
        self.option("-device", format!("vmgenid,guid={}", Uid::from_u128(machine.uid.as_u128() ^ generation)));
        self.flag("-S");
    }

    fn processors_and_memory(&mut self, machine: &Machine<'_>) {
        let Machine { spec, accelerator, additions, .. } = *machine;
        let ((cpus, cpus_max), (memory, memory_max)) = (additions.cpu_range(spec), additions.memory_range(spec));
        let mut model = cpu::option(spec.cpu_model(), accelerator, memory_max);
        model += &cpu::additions(spec.cpu_model(), &spec.vm.cpu_features, accelerator);
        model.extend(additions.cpu_flags.iter().flat_map(|flag| [",", flag]));
        if spec.is_windows() && accelerator == Accelerator::Kvm {
            model = format!("{model},{}", cpu::HYPER_V);
        }
        self.option("-cpu", model);
        let (more_cpus, more_memory) = match spec.vm.hotplug {
            true => (format!(",maxcpus={cpus_max}"), format!(",slots={SLOTS},maxmem={}M", memory_max.0 >> 20)),
            false => Default::default(),
        };
        let (sockets, cores) = (spec.numa_nodes(), cpus_max / spec.numa_nodes());
        self.option("-smp", format!("cpus={cpus},sockets={sockets},cores={cores},threads=1{more_cpus}"));
        self.option("-m", format!("size={}M{more_memory}", memory.0 >> 20));
        if sockets > 1 {
            self.numa_nodes(spec);
        } else if memory::is_file(spec) {
            self.option("-object", memory::object(spec, MEMORY, memory).to_string());
        }
        for (name, value) in additions.options(spec, accelerator) {
            self.option(name, value.to_string());
        }
    }

    /// Divides the memory among the sockets. Nothing is bound to a node of the host, because that would switch off the
    /// kernel's automatic NUMA balancing.
    fn numa_nodes(&mut self, spec: &SystemSpec) {
        let size = ByteSize(spec.memory_bytes.0 / u64::from(spec.numa_nodes()));
        for node in 0..spec.numa_nodes() {
            self.option("-object", memory::object(spec, &format!("{MEMORY}{node}"), size).to_string());
            self.option("-numa", format!("node,nodeid={node},memdev={MEMORY}{node}"));
            self.option("-numa", format!("cpu,node-id={node},socket-id={node}"));
        }
    }

    fn clock(&mut self, machine: &Machine<'_>) {
        let base =
            if machine.spec.vm.clock == Some(Clock::Local) { machine.local_time.unwrap_or("localtime") } else { "utc" };
        // Windows counts the interrupts of the clock, so those that it has missed are repeated.
        let counts_ticks = machine.spec.is_windows() && machine.accelerator == Accelerator::Kvm;
        self.option("-rtc", format!("base={base}{}", if counts_ticks { ",driftfix=slew" } else { "" }));
    }

    pub(super) fn tpm(&mut self) {
        self.option("-chardev", format!("socket,id={FD_TPM},fd={{fd:{FD_TPM}}}"));
        self.option("-tpmdev", format!("emulator,id=tpm0,chardev={FD_TPM}"));
        self.option("-device", "tpm-crb,tpmdev=tpm0");
    }
}
