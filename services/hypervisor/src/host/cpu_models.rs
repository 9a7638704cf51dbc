//! Probe for the CPU features that guests can get on this node, and for the best CPU model that they make up.

use acp_core_system::{command_line::Accelerator, cpu};
use acp_io_command::Command;
use acp_wire_model::cpu_model::CpuModel;
use serde_json::{Value, json};

/// Time limit of the probe. It runs while the host boots, and without its result no running guest can move here.
const PROBE_LIMIT: std::time::Duration = std::time::Duration::from_secs(120);

/// Result of the probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BestModel {
    /// Highest supported level, or `host` if there is none.
    pub(crate) model: CpuModel,
    /// Why the next level is not supported; empty if there is no next level.
    pub(crate) reason: String,
    /// Names of all features that do not prevent a live migration.
    pub(crate) features: Vec<String>,
}

/// Returns the best model, or `None` if QEMU does not list the features.
pub(crate) async fn probe(qemu: &str, accelerator: Accelerator) -> Option<BestModel> {
    let query = json!({ "execute": "query-cpu-model-expansion", "arguments": { "type": "static", "model": { "name": "max" } } });
    let commands = [json!({ "execute": "qmp_capabilities" }), query, json!({ "execute": "quit" })]
        .map(|command| format!("{command}\n"));
    let output = Command::new(qemu)
        .args(["-name", "acp-probe", "-machine", "q35", "-accel", accelerator.name(), "-m", "32M", "-S"])
        .args(["-nodefaults", "-no-user-config", "-display", "none", "-qmp", "stdio"])
        .stdin(commands.concat())
        .time_limit(PROBE_LIMIT)
        .run_ok()
        .await;
    let text = output.inspect_err(|error| tracing::warn!(%error, "cannot list the CPU features")).ok()?.text();
    let properties = text
        .lines()
        .find_map(|line| serde_json::from_str::<Value>(line).ok()?["return"]["model"]["props"].as_object().cloned())?;
    let mut features: Vec<String> =
        properties.into_iter().filter(|(_name, value)| *value == true).map(|(name, _value)| name).collect();
    features.sort_unstable();
    Some(best(features))
}

fn best(features: Vec<String>) -> BestModel {
    let mut model = CpuModel::Host;
    for level in CpuModel::LEVELS {
        let missing: Vec<&str> =
            cpu::features(level).filter(|name| !features.iter().any(|feature| feature == name)).collect();
        if !missing.is_empty() {
            return BestModel { model, reason: format!("{level} also needs {}", missing.join(", ")), features };
        }
        model = level;
    }
    BestModel { model, reason: String::new(), features }
}
