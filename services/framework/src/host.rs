//! Reports measurements of the host. The framework does this because it runs on every node, whatever its roles are.

use std::{fs, path::Path, time::Duration};

use acp_io_daemon::every;
use acp_io_rpc::Reporter;
use acp_wire_model::{Kind, object::Facet};
use serde_json::{Value, json};
use tokio::{sync::watch, task::spawn_blocking};

use crate::node_assignment::NodeAssignment;

/// Time between two measurements.
const INTERVAL: Duration = Duration::from_secs(10);

/// Drivers of processor sensors. Other sensors are not read: that can wake up disks, and unconnected inputs of
/// mainboards report arbitrary values.
const PROCESSOR_SENSORS: [&str; 4] = ["coretemp", "k10temp", "zenpower", "cpu_thermal"];

/// Highest plausible temperature in degrees Celsius.
const CELSIUS_MAX: u32 = 150;

/// Reports the host as soon as the ID of the node is known. Never returns.
pub(crate) async fn report(reporter: Reporter, mut assignment: watch::Receiver<Option<NodeAssignment>>) {
    let (mut rounds, mut reported) = (every(INTERVAL), None);
    loop {
        tokio::select! {
            _instant = rounds.tick() => {}
            Ok(()) = assignment.changed() => {}
        }
        let Some(node) = assignment.borrow().as_ref().map(|assignment| assignment.node) else { continue };
        // A sensor that hangs must not delay the supervision of units.
        let Ok(stats) = spawn_blocking(|| measure(Path::new("/"))).await else { continue };
        if let Some(earlier) = reported.replace(node).filter(|earlier| *earlier != node) {
            reporter.remove(Kind::Node, earlier);
        }
        reporter.put(Kind::Node, node, None, Facet::Stats, &stats);
    }
}

/// Returns the framework's fields of `NodeStats`, from the files below `root`. Leaves out those that the host lacks.
fn measure(root: &Path) -> Value {
    let loads = text(&root.join("proc/loadavg"));
    let load = |position| loads.split_whitespace().nth(position).and_then(|word| word.parse::<f64>().ok());
    let mut stats = json!({
        "load_5": load(1),
        "load_15": load(2),
        "swap_used_bytes": swap_used(&text(&root.join("proc/meminfo"))),
        "io_pressure_percent": pressure(&text(&root.join("proc/pressure/io"))),
        "celsius": celsius(&root.join("sys/class/hwmon")),
        "acp_version": env!("CARGO_PKG_VERSION"),
        "reboot_needed": reboot_needed(root),
    });
    if let Some(fields) = stats.as_object_mut() {
        fields.retain(|_name, value| !value.is_null());
    }
    stats
}

/// Returns the content of a file, or nothing if it cannot be read.
fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

fn swap_used(meminfo: &str) -> Option<u64> {
    let kib =
        |key| meminfo.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse::<u64>().ok();
    let total = kib("SwapTotal:").filter(|total| *total > 0)?;
    Some(total.saturating_sub(kib("SwapFree:")?).saturating_mul(1024))
}

/// Parses the line `some avg10=0.00 avg60=0.00 ...`.
fn pressure(text: &str) -> Option<f64> {
    text.lines().next()?.split_whitespace().find_map(|word| word.strip_prefix("avg60="))?.parse().ok()
}

fn celsius(hwmon: &Path) -> Option<u32> {
    let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let chips = entries(hwmon).filter(|chip| PROCESSOR_SENSORS.contains(&text(&chip.join("name")).as_str()));
    let is_input = |name: &str| name.starts_with("temp") && name.ends_with("_input");
    let files = chips.flat_map(|chip| entries(&chip).collect::<Vec<_>>());
    let inputs = files.filter(|file| file.file_name().and_then(|name| name.to_str()).is_some_and(is_input));
    let millidegrees = inputs.filter_map(|input| text(&input).parse::<u32>().ok());
    millidegrees.map(|value| value / 1_000).filter(|degrees| (1..=CELSIUS_MAX).contains(degrees)).max()
}

/// Returns why the host needs a reboot. Debian's kernel packages do not create `/run/reboot-required` by themselves, but they
/// point the link `vmlinuz` to the kernel that was installed last.
pub(crate) fn reboot_needed(root: &Path) -> Option<String> {
    let running = text(&root.join("proc/sys/kernel/osrelease"));
    let link = ["vmlinuz", "boot/vmlinuz"].into_iter().find_map(|link| fs::read_link(root.join(link)).ok());
    let installed = link.as_deref().and_then(|link| link.file_name()?.to_str()?.strip_prefix("vmlinuz-"));
    match installed.filter(|installed| *installed != running) {
        Some(installed) => Some(format!("kernel {installed} is installed, but {running} is running")),
        None => {
            root.join("run/reboot-required").exists().then(|| "an update has created /run/reboot-required".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_stats_are_read_from_the_available_files() {
        let root = tempfile::tempdir().expect("a directory");
        let root = root.path();
        let version = env!("CARGO_PKG_VERSION");
        assert_eq!(measure(root), json!({ "acp_version": version }));
        let write = |path: &str, content: &str| {
            fs::create_dir_all(root.join(path).parent().expect("a folder")).expect("created");
            fs::write(root.join(path), content).expect("written");
        };
        write("proc/loadavg", "0.10 1.50 2.25 1/200 77\n");
        write("proc/meminfo", "SwapCached: 9 kB\nSwapTotal: 100 kB\nSwapFree: 96 kB\n");
        write("proc/pressure/io", "some avg10=9.00 avg60=4.50 avg300=1.00 total=5\nfull avg10=1.00 avg60=1.00\n");
        write("proc/sys/kernel/osrelease", "6.1.0-9-amd64\n");
        for (chip, driver, value) in
            [(0, "coretemp", "61000"), (1, "coretemp", "70500"), (2, "coretemp", "255000"), (3, "drivetemp", "90000")]
        {
            write(&format!("sys/class/hwmon/hwmon{chip}/name"), driver);
            write(&format!("sys/class/hwmon/hwmon{chip}/temp2_input"), value);
            write(&format!("sys/class/hwmon/hwmon{chip}/temp2_crit"), "100000");
        }
        std::os::unix::fs::symlink("boot/vmlinuz-6.1.0-10-amd64", root.join("vmlinuz")).expect("linked");
        let expected = json!({
            "load_5": 1.5, "load_15": 2.25, "swap_used_bytes": 4096, "io_pressure_percent": 4.5, "celsius": 70,
            "acp_version": version, "reboot_needed": "kernel 6.1.0-10-amd64 is installed, but 6.1.0-9-amd64 is running",
        });
        assert_eq!(measure(root), expected);
        write("proc/sys/kernel/osrelease", "6.1.0-10-amd64\n");
        assert_eq!(reboot_needed(root), None);
        write("run/reboot-required", "");
        assert!(reboot_needed(root).is_some());
    }
}
