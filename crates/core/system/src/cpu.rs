//! Features of each CPU model, as QEMU's option `-cpu`.
//!
//! **Invariant**: the features of a model never change. A guest that is migrated or loaded from a snapshot must find
//! the processor that it was started with.

use acp_base::ByteSize;
use acp_wire_model::cpu_model::CpuModel;

use crate::command_line::Accelerator;

/// Maker of a host's processors. Under KVM, guests see it whatever their model is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vendor {
    /// Intel.
    Intel,
    /// AMD.
    Amd,
    /// Another one.
    Other,
}

/// Features that a level adds to the one before it.
struct Level {
    model: CpuModel,
    all: &'static str,
    /// Protections against side channels. With PCID, they cost much less.
    intel: &'static str,
    amd: &'static str,
}

const LEVELS: [Level; 3] = [
    Level {
        model: CpuModel::V2,
        all: "cx16 lahf-lm popcnt sse3 ssse3 sse4.1 sse4.2 aes pclmulqdq rdtscp",
        intel: "pcid spec-ctrl ssbd md-clear",
        amd: "ibpb virt-ssbd",
    },
    Level {
        model: CpuModel::V3,
        all: "avx avx2 bmi1 bmi2 f16c fma abm movbe xsave xsaveopt fsgsbase smep",
        intel: "invpcid",
        amd: "",
    },
    Level { model: CpuModel::V4, all: "avx512f avx512bw avx512cd avx512dq avx512vl smap", intel: "", amd: "" },
];

/// Most memory that fits safely into QEMU's default of 40 address bits, together with the devices.
const NARROW_MEMORY_MAX: ByteSize = ByteSize::gib(512);

/// Hyper-V interfaces for Windows under KVM, without which an idle guest keeps its host busy. Those that tie a guest to its
/// host are left out.
pub(crate) const HYPER_V: &str = "hv-relaxed=on,hv-vapic=on,hv-spinlocks=0x1fff,hv-vpindex=on,hv-runtime=on,hv-time=on,\
                                  hv-synic=on,hv-stimer=on,hv-tlbflush=on,hv-ipi=on,hv-frequencies=on,hv-reset=on";

/// Returns QEMU's name of the processor on which a model is based.
pub(crate) const fn base(model: CpuModel, accelerator: Accelerator) -> &'static str {
    match (model, accelerator) {
        (CpuModel::Host, Accelerator::Kvm) => "host",
        (CpuModel::Host, _) => "max",
        _ => "qemu64",
    }
}

/// Returns the value of `-cpu` for a guest with this much memory. QEMU does not start if the host lacks a feature.
pub fn option(model: CpuModel, accelerator: Accelerator, vendor: Vendor, memory: ByteSize) -> String {
    let (is_kvm, base) = (accelerator == Accelerator::Kvm, base(model, accelerator));
    if model == CpuModel::Host {
        return base.to_owned();
    }
    let features = LEVELS.iter().filter(|level| level.model <= model).flat_map(|level| {
        let of_vendor = match vendor {
            Vendor::Intel if is_kvm => level.intel,
            Vendor::Amd if is_kvm => level.amd,
            _ => "",
        };
        level.all.split_whitespace().chain(of_vendor.split_whitespace())
    });
    let features: Vec<&str> = features.collect();
    let address_bits = if is_kvm && memory > NARROW_MEMORY_MAX { ",phys-bits=46" } else { "" };
    format!("{base},enforce,+{}{address_bits}", features.join(",+"))
}

/// Returns the features that QEMU has reported as missing.
pub fn missing(stderr: &str) -> Vec<&str> {
    let reports = stderr.lines().filter_map(|line| line.split_once("support requested feature: "));
    // A report is like `CPUID.07H:EBX.avx512f [bit 16]`: the name follows the register. Some bits have no name.
    let names = reports.filter_map(|(_, report)| report.split_once("X.")?.1.split(' ').next());
    names.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_features_of_a_model_never_change() {
        let v2 = "qemu64,enforce,+cx16,+lahf-lm,+popcnt,+sse3,+ssse3,+sse4.1,+sse4.2,+aes,+pclmulqdq,+rdtscp";
        let v3 = "+avx,+avx2,+bmi1,+bmi2,+f16c,+fma,+abm,+movbe,+xsave,+xsaveopt,+fsgsbase,+smep";
        let v4 = "+avx512f,+avx512bw,+avx512cd,+avx512dq,+avx512vl,+smap";
        let kvm = |model, vendor, gib| option(model, Accelerator::Kvm, vendor, ByteSize::gib(gib));
        assert_eq!(option(CpuModel::V3, Accelerator::Tcg, Vendor::Intel, ByteSize::gib(1)), format!("{v2},{v3}"));
        assert_eq!(kvm(CpuModel::V2, Vendor::Amd, 1024), format!("{v2},+ibpb,+virt-ssbd,phys-bits=46"));
        assert_eq!(
            kvm(CpuModel::V4, Vendor::Intel, 512),
            format!("{v2},+pcid,+spec-ctrl,+ssbd,+md-clear,{v3},+invpcid,{v4}")
        );
        assert_eq!(kvm(CpuModel::Host, Vendor::Intel, 1), "host");
    }

    #[test]
    fn missing_features_are_read_from_the_warnings() {
        let stderr = "qemu: warning: host doesn't support requested feature: CPUID.01H:ECX.sse4.1 [bit 19]\n\
                      qemu: warning: host doesn't support requested feature: CPUID.0DH:EAX [bit 5]\n\
                      qemu: warning: TCG doesn't support requested feature: CPUID[eax=07h,ecx=00h].EBX.avx512f [bit 16]\n\
                      qemu: Host doesn't support requested features";
        assert_eq!(missing(stderr), ["sse4.1", "avx512f"]);
    }
}
