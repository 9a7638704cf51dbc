//! Features of each CPU model, as QEMU's option `-cpu`.
//!
//! **Invariant**: the features of a model never change. A guest that is migrated or loaded from a snapshot must find
//! the processor that it was started with.

use acp_base::ByteSize;
use acp_wire_model::{cpu_feature::CpuFeature, cpu_model::CpuModel};

use crate::command_line::Accelerator;

/// Features that each level adds to the one before it.
const LEVELS: [(CpuModel, &str); 3] = [
    (CpuModel::V2, "cx16 lahf-lm popcnt pni ssse3 sse4.1 sse4.2 aes pclmulqdq rdtscp"),
    (CpuModel::V3, "avx avx2 bmi1 bmi2 f16c fma abm movbe xsave xsaveopt fsgsbase smep"),
    (CpuModel::V4, "avx512f avx512bw avx512cd avx512dq avx512vl smap"),
];

/// Features that a guest under KVM gets at each start, if all nodes have them: paravirtualization, the protections against side
/// channels, the flags that say which protections are unnecessary, and features that make the others cheaper.
const OPTIONAL: &str = "kvm-pv-unhalt kvm-pv-tlb-flush kvm-pv-ipi tsc-deadline arat \
    spec-ctrl ibpb ibrs stibp ssbd amd-stibp amd-ssbd virt-ssbd amd-no-ssb md-clear flush-l1d \
    arch-capabilities rdctl-no ibrs-all skip-l1dfl-vmentry ssb-no mds-no pschange-mc-no taa-no sbdr-ssdp-no fbsdp-no psdp-no \
    fb-clear pbrsb-no gds-no rfds-no rfds-clear pcid invpcid rdrand erms pdpe1gb";

/// Most memory that fits safely into QEMU's default of 40 address bits, together with the devices.
const NARROW_MEMORY_MAX: ByteSize = ByteSize::gib(512);

/// Hyper-V interfaces for Windows under KVM, without which an idle guest keeps its host busy. Those that tie a guest to its
/// host are left out.
pub(crate) const HYPER_V: &str = "hv-relaxed=on,hv-vapic=on,hv-spinlocks=0x1fff,hv-vpindex=on,hv-runtime=on,hv-time=on,\
                                  hv-synic=on,hv-stimer=on,hv-stimer-direct=on,hv-tlbflush=on,hv-ipi=on,hv-frequencies=on,hv-reset=on";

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
pub fn flags(feature: &CpuFeature, accelerator: Accelerator) -> impl Iterator<Item = &str> {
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
    let flags = features.iter().filter(|_| model != CpuModel::Host).flat_map(|feature| flags(feature, accelerator));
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
pub fn option(model: CpuModel, accelerator: Accelerator, memory: ByteSize) -> String {
    let (is_kvm, base) = (accelerator == Accelerator::Kvm, base(model, accelerator));
    if model == CpuModel::Host {
        return base.to_owned();
    }
    let features: Vec<&str> = features(model).collect();
    let address_bits = if is_kvm && memory > NARROW_MEMORY_MAX { ",phys-bits=46" } else { "" };
    format!("{base},enforce,+{}{address_bits}", features.join(",+"))
}

/// Returns the features of a level.
pub fn features(model: CpuModel) -> impl Iterator<Item = &'static str> {
    LEVELS
        .into_iter()
        .filter(move |(level, _features)| *level <= model)
        .flat_map(|(_level, features)| features.split(' '))
}

/// Returns the optional features that all these nodes have.
pub fn common_features(nodes: &[&[String]]) -> Vec<String> {
    let is_common = |name: &&str| nodes.iter().all(|features| features.iter().any(|feature| feature == name));
    OPTIONAL.split_whitespace().filter(is_common).map(str::to_owned).collect()
}

/// Returns the flags for `-cpu` with which a guest gets these features in addition to its level. With the model `host`, it gets
/// exactly these, and none of the other features that the node `has`.
pub fn exact_flags(model: CpuModel, wanted: &[String], has: &[String]) -> Vec<String> {
    let is_exact = model == CpuModel::Host && !wanted.is_empty();
    let others =
        has.iter().filter(|feature| is_exact && !wanted.contains(feature)).map(|feature| format!("-{feature}"));
    wanted
        .iter()
        .map(|feature| format!("+{feature}"))
        .chain(others)
        .chain(is_exact.then(|| "enforce".to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<String> {
        text.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn a_level_is_only_an_instruction_set() {
        let v2 = "qemu64,enforce,+cx16,+lahf-lm,+popcnt,+pni,+ssse3,+sse4.1,+sse4.2,+aes,+pclmulqdq,+rdtscp";
        assert_eq!(option(CpuModel::V2, Accelerator::Kvm, ByteSize::gib(512)), v2);
        assert_eq!(option(CpuModel::V2, Accelerator::Kvm, ByteSize::gib(513)), format!("{v2},phys-bits=46"));
        assert_eq!(
            [Accelerator::Kvm, Accelerator::Tcg].map(|accelerator| option(CpuModel::Host, accelerator, ByteSize(0))),
            ["host", "max"]
        );
    }

    #[test]
    fn a_guest_gets_the_protections_that_all_nodes_have() {
        let (old, new) = (names("aes arat ssbd"), names("aes arat ssbd ibpb"));
        assert_eq!(common_features(&[&old, &new]), ["arat", "ssbd"]);
        assert_eq!(exact_flags(CpuModel::V2, &names("arat"), &new), ["+arat"]);
    }

    #[test]
    fn the_model_host_keeps_its_features_on_a_node_with_more() {
        assert_eq!(exact_flags(CpuModel::Host, &names("aes"), &names("aes ibpb")), ["+aes", "-ibpb", "enforce"]);
        assert!(exact_flags(CpuModel::Host, &[], &names("aes")).is_empty());
    }
}
