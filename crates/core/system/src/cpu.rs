//! Features of each CPU model, as QEMU's option `-cpu`.
//!
//! **Invariant**: the features of a model never change. A guest that is migrated or loaded from a snapshot must find
//! the processor that it was started with.

use acp_base::ByteSize;
use acp_wire_model::{cpu_feature::CpuFeature, cpu_model::CpuModel};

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

impl Vendor {
    /// Reads the name that processors report, like `GenuineIntel`.
    pub fn of(id: &str) -> Self {
        match id {
            "GenuineIntel" => Self::Intel,
            "AuthenticAMD" => Self::Amd,
            _ => Self::Other,
        }
    }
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

/// VMX with the controls that Intel processors have had since Westmere. With `vmx` alone, a guest gets none of them.
const VMX: &str = "vmx vmx-ins-outs vmx-true-ctls vmx-store-lma vmx-activity-hlt \
    vmx-intr-exit vmx-nmi-exit vmx-vnmi vmx-preemption-timer \
    vmx-vintr-pending vmx-tsc-offset vmx-hlt-exit vmx-invlpg-exit vmx-mwait-exit vmx-rdpmc-exit vmx-rdtsc-exit \
    vmx-cr3-load-noexit vmx-cr3-store-noexit vmx-cr8-load-exit vmx-cr8-store-exit vmx-flexpriority vmx-vnmi-pending \
    vmx-movdr-exit vmx-io-exit vmx-io-bitmap vmx-mtf vmx-msr-bitmap vmx-monitor-exit vmx-pause-exit vmx-secondary-ctls \
    vmx-apicv-xapic vmx-ept vmx-desc-exit vmx-rdtscp-exit vmx-apicv-x2apic vmx-vpid vmx-wbinvd-exit vmx-unrestricted-guest \
    vmx-exit-nosave-debugctl vmx-exit-ack-intr vmx-exit-save-pat vmx-exit-load-pat vmx-exit-save-efer vmx-exit-load-efer \
    vmx-exit-save-preemption-timer vmx-entry-noload-debugctl vmx-entry-ia32e-mode vmx-entry-load-pat vmx-entry-load-efer \
    vmx-ept-execonly vmx-page-walk-4 vmx-ept-2mb vmx-invept vmx-invept-single-context vmx-invept-all-context \
    vmx-invvpid vmx-invvpid-single-addr vmx-invvpid-all-context";

/// Returns the flags of QEMU that make up an additional feature.
pub fn flags(feature: CpuFeature, accelerator: Accelerator) -> impl Iterator<Item = &'static str> {
    let flags = match (feature.name(), accelerator) {
        ("vmx", _) => VMX,
        ("svm", Accelerator::Kvm) => "svm npt nrip-save",
        ("svm", _) => "svm npt",
        // Without the last one, Linux does not boot under the emulation of QEMU 7.2.
        ("avx", _) => "avx xsave xsaveopt",
        (name, _) => name,
    };
    flags.split(' ')
}

/// Returns the text that adds these features to the value of `-cpu`. The model `host` has all features of its node.
pub fn additions(model: CpuModel, features: &[CpuFeature], accelerator: Accelerator) -> String {
    let flags = features.iter().filter(|_| model != CpuModel::Host).flat_map(|feature| flags(*feature, accelerator));
    flags.flat_map(|flag| [",+", flag]).collect()
}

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
    // A report is like `CPUID.07H:EBX.avx512f [bit 16]` or `MSR(48BH).vmx-ept [bit 1]`. Some bits have no name.
    let names =
        reports.filter_map(|(_, report)| report.split_once("X.").or(report.split_once(")."))?.1.split(' ').next());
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
