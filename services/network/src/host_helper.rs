//! The program `acp-host-network`. It runs as root, because it writes the files of systemd-networkd, changes the host's
//! firewall, and creates network namespaces for the probe.
//!
//! Its argument is a file that only the package installs. Without that file, it changes nothing of the host. With `--recover`, it
//! only completes or rolls back an interrupted change.
//!
//! **Invariant**: it takes typed requests, and no files or commands.

mod firewall;
mod inspect;
mod links;
mod probe;

use std::{collections::BTreeMap, path::Path, process::ExitCode};

use acp_base::sentence;
use acp_core_network::host_links::{self, Manager};
use acp_io_command::Command;
pub(crate) use firewall::{BlockedTraffic, ProbeRequest};
pub(crate) use links::ROLLBACK_AFTER;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A request of the network service.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Returns a [`Summary`].
    Inspect,
    /// Returns the [`host_links::Change`] for a request.
    Plan(host_links::Request),
    /// Arms the rollback, makes the change until the next boot, and returns it.
    Try(host_links::Request),
    /// Makes the change on trial permanent.
    Commit,
    /// Undoes the change on trial, if there is one.
    RollBack,
    /// Probes the host's firewall, and returns what stays [`BlockedTraffic`].
    Probe(ProbeRequest),
    /// Opens the ports of the cluster, given this node's own port. Returns a sentence.
    OpenFirewall(u16),
}

/// State of the host's links.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// Names of the managers, by link.
    pub(crate) managers: BTreeMap<String, String>,
    /// Paths of the files that were edited after ACP had copied them, by link.
    pub(crate) edited: BTreeMap<String, String>,
}

/// Entry point of `acp-host-network`.
pub fn host_network_helper() -> ExitCode {
    let argument = std::env::args().nth(1).unwrap_or_default();
    if argument == links::RECOVER {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string());
        let Err(reason) = runtime.and_then(|runtime| runtime.block_on(links::roll_back())) else {
            return ExitCode::SUCCESS;
        };
        eprintln!("acp-host-network: {reason}");
        return ExitCode::FAILURE;
    }
    if let Some(run) = std::env::var_os("ACP_RUN_DIR") {
        acp_io_failpoint::watch(Path::new(&run).join("failpoints"));
    }
    let may_change = Path::new(&argument).exists();
    acp_io_daemon::helper_main("acp-host-network", async |request| answer(request, may_change).await)
}

async fn answer(request: Request, may_change: bool) -> Result<Value, String> {
    Ok(match request {
        Request::Inspect => {
            let host = inspect::host().await?;
            let others = host
                .links
                .iter()
                .filter(|(_name, link)| link.manager != Manager::Nobody)
                .map(|(name, link)| (name, link.manager.name()));
            let all = others.chain(host.files.networks.keys().map(|name| (name, "acp")));
            json!(Summary {
                managers: all.map(|(name, manager)| (name.clone(), manager.to_owned())).collect(),
                edited: host.edited_sources().map(|(name, path)| (name.clone(), path.clone())).collect(),
            })
        }
        Request::Probe(request) => json!(firewall::probe_and_register(&request, may_change).await?),
        _ if !may_change => {
            return Err("ACP changes the network only of hosts on which it is installed as a package".to_owned());
        }
        Request::Plan(request) => json!(inspect::host().await?.change(&request)?),
        Request::Try(request) => json!(links::try_change(&request).await?),
        Request::Commit => json!(links::commit().await?),
        Request::RollBack => json!(links::roll_back().await?),
        Request::OpenFirewall(port) => json!(firewall::open(port).await?),
    })
}

/// Runs a command whose words are separated by single spaces. Returns its output.
pub(crate) async fn run(line: &str) -> Result<String, String> {
    let mut words = line.split(' ');
    let output = Command::new(words.next().unwrap_or_default()).args(words).run_ok().await;
    output.map(|output| output.text()).map_err(|error| sentence(&error))
}

/// Runs a command that prints a JSON array.
pub(crate) async fn rows(line: &str) -> Result<Vec<Value>, String> {
    serde_json::from_str(&run(line).await?).map_err(|error| format!("cannot read the output of {line}: {error}"))
}
