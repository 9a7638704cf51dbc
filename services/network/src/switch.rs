//! Ports of Open vSwitch and VPP (ADR 0033). Each network on such a switch has an internal port, which is the uplink
//! of its own bridge. Each vhost-user interface has a port of its own.
//!
//! This is a separate reconciler, because the switch may hang. The helper `acp-switch-ports` runs only while there are ports.

mod ovs;
pub(crate) mod sockets;
mod vpp;

use std::{collections::BTreeMap, fs, io, path::PathBuf, time::Duration};

use acp_base::Failure;
use acp_io_daemon::{Context, Pace};
use acp_io_rpc::{Helper, Unit};
pub use ovs::switch_ports;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// Time limit of the helper, which runs up to four commands of Open vSwitch. Those of VPP take milliseconds.
const HELPER_LIMIT: Duration = ovs::COMMAND_LIMIT.saturating_mul(6);

/// Desired state of a port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Port {
    pub(crate) bridge: String,
    /// VLAN of the port. With 0, it gets only untagged frames.
    pub(crate) vlan: u32,
    pub(crate) mtu: u32,
    pub(crate) is_vhost_user: bool,
    /// Whether `bridge` is a bridge domain of VPP, or with a VLAN an interface of VPP.
    #[serde(default)]
    pub(crate) is_vpp: bool,
}

/// Ports by their names.
pub(crate) type Ports = BTreeMap<String, Port>;

/// Actual state of a port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PortReport {
    /// The settings that were tried.
    pub(crate) port: Port,
    pub(crate) problem: Option<String>,
    /// Whether its bridge can have vhost-user ports.
    pub(crate) has_dpdk: bool,
}

/// Reports by the names of their ports.
pub(crate) type PortReports = BTreeMap<String, PortReport>;

/// Channels to the reconciler.
#[derive(Debug)]
pub(crate) struct Switch {
    /// Desired ports, or `None` until the specs are known.
    pub(crate) wanted: watch::Sender<Option<Ports>>,
    pub(crate) reports: watch::Receiver<PortReports>,
}

impl Switch {
    pub(crate) fn start(context: &Context, interval: Duration) -> Self {
        let ((wanted, mut desired), (reporter, reports)) = (watch::channel(None), watch::channel(PortReports::new()));
        let mut reconciler = context.reconciler("switch", Pace::every(interval).retry(interval, interval));
        let helper = Helper::new(Unit::new(&context.client, "switch-ports", "all"));
        let mut switch = PortReconciler { helper, marker: context.paths.state.join("has-switch-ports") };
        context.spawn("switch", async move {
            while reconciler.due_for(&mut desired).await {
                let Some(ports): Option<Ports> = desired.borrow_and_update().clone() else {
                    reconciler.done(Ok::<(), Failure>(()));
                    continue;
                };
                let result = switch.apply(&ports).await;
                let now = result.unwrap_or_else(|failure| failed(ports, &failure.message));
                reporter.send_if_modified(|known| std::mem::replace(known, now) != *known);
                // The networks report the problems.
                reconciler.done(Ok::<(), Failure>(()));
            }
        });
        Self { wanted, reports }
    }

    /// Returns the state of a port, or `None` until its current settings were tried.
    pub(crate) fn report(&self, name: &str) -> Option<PortReport> {
        let wanted = self.wanted.borrow().as_ref()?.get(name).cloned()?;
        self.reports.borrow().get(name).filter(|report| report.port == wanted).cloned()
    }
}

#[derive(Debug)]
struct PortReconciler {
    helper: Helper,
    /// File that exists while the switch may have ports of ACP. The switch keeps them when the host reboots.
    marker: PathBuf,
}

impl PortReconciler {
    async fn apply(&mut self, ports: &Ports) -> Result<PortReports, Failure> {
        let unrecorded =
            |error: io::Error| Failure::unavailable(format!("cannot record the use of Open vSwitch: {error}"));
        match (ports.is_empty(), self.marker.exists()) {
            (true, false) => return Ok(PortReports::new()),
            (false, false) => fs::write(&self.marker, "").map_err(unrecorded)?,
            (_, true) => {}
        }
        let reports = self.helper.call(ports, HELPER_LIMIT).await?;
        if ports.is_empty() {
            self.helper.stop().await?;
            fs::remove_file(&self.marker).map_err(unrecorded)?;
        }
        Ok(reports)
    }
}

fn failed(ports: Ports, problem: &str) -> PortReports {
    let report = |port| PortReport { port, problem: Some(problem.to_owned()), has_dpdk: false };
    ports.into_iter().map(|(name, port)| (name, report(port))).collect()
}
