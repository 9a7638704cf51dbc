//! Probe for the best CPU model of this node: QEMU is started with each level, and says which features are missing.

use acp_base::ByteSize;
use acp_core_system::{
    command_line::Accelerator,
    cpu::{self, Vendor},
};
use acp_io_command::Command;
use acp_wire_model::{cpu_feature::CpuFeature, cpu_model::CpuModel};

/// Protections that a processor only has with current microcode.
const FROM_MICROCODE: [&str; 5] = ["spec-ctrl", "ssbd", "md-clear", "ibpb", "virt-ssbd"];

/// Result of the probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BestModel {
    /// Highest supported level, or `host` if there is none.
    pub(crate) model: CpuModel,
    /// Why the next level is not supported; empty if there is no next level.
    pub(crate) reason: String,
    /// Names of the features that can be added to it.
    pub(crate) features: Vec<String>,
}

/// Returns the best model, or `None` if QEMU fails for another reason than a missing feature.
pub(crate) async fn probe(qemu: &str, accelerator: Accelerator, vendor: Vendor) -> Option<BestModel> {
    let start = |level, features: &[CpuFeature]| {
        let option =
            cpu::option(level, accelerator, vendor, ByteSize(0)) + &cpu::additions(level, features, accelerator);
        Command::new(qemu)
            .args(["-name", "acp-probe", "-machine", "q35", "-accel", accelerator.name(), "-m", "32M", "-S"])
            .args(["-cpu", &option])
            .args(["-nodefaults", "-no-user-config", "-display", "none", "-monitor", "stdio"])
            .stdin("quit\n")
            .run_ok()
    };
    let mut next = String::new();
    for model in CpuModel::LEVELS.into_iter().rev() {
        let Err(error) = start(model, &[]).await else {
            let mut features: Vec<_> = CpuFeature::all().filter(|feature| feature.model_min() <= model).collect();
            // Only the end of a long error output is kept, so one attempt may not show all missing features.
            while let Err(error) = start(model, &features).await {
                let (missing, before) = (cpu::missing(error.stderr()), features.len());
                features.retain(|feature| !cpu::flags(*feature, accelerator).any(|flag| missing.contains(&flag)));
                if features.len() == before {
                    tracing::warn!(%error, "cannot test the additional CPU features");
                    features.clear();
                    break;
                }
            }
            return Some(BestModel {
                model,
                reason: next,
                features: features.iter().map(ToString::to_string).collect(),
            });
        };
        let missing = cpu::missing(error.stderr());
        if missing.is_empty() {
            tracing::warn!(%error, %model, "cannot test a CPU model");
            return None;
        }
        next = reason(model, &missing, vendor);
    }
    Some(BestModel { model: CpuModel::Host, reason: next, features: Vec::new() })
}

fn reason(level: CpuModel, missing: &[&str], vendor: Vendor) -> String {
    let needs = format!("{level} also needs {}", missing.join(", "));
    if !missing.iter().all(|feature| FROM_MICROCODE.contains(feature)) {
        return needs;
    }
    let package = if vendor == Vendor::Amd { "amd64-microcode" } else { "intel-microcode" };
    format!("{needs}: install {package} and reboot the host")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[ignore = "needs QEMU; run `cargo xtask test`"]
    async fn emulation_lacks_only_avx_512_and_a_missing_qemu_proves_nothing() {
        let best = probe("qemu-system-x86_64", Accelerator::Tcg, Vendor::Intel).await.expect("QEMU answers");
        assert_eq!(best.model, CpuModel::V3, "{best:?}");
        assert!(best.reason.starts_with("x86-64-v4 also needs avx512f, "), "{best:?}");
        assert_eq!(best.features[..3], ["svm", "avx", "pdpe1gb"], "QEMU knows all flags, and does not emulate vmx");
        assert_eq!(probe("acp-no-such-qemu", Accelerator::Tcg, Vendor::Intel).await, None);
    }

    #[test]
    fn microcode_is_suggested_only_if_it_helps() {
        assert!(reason(CpuModel::V2, &["md-clear"], Vendor::Intel).contains("install intel-microcode"));
        assert!(!reason(CpuModel::V2, &["aes", "md-clear"], Vendor::Intel).contains("install"));
    }
}
