//! The daemons that this program contains.

use std::process::ExitCode;

/// Entry point of a daemon. It has no type parameters, so each service compiles its own code, once for this program and
/// for its tests.
type Main = fn() -> ExitCode;

/// The program name of each daemon, and its `main`.
pub(crate) const DAEMONS: &[(&str, Main)] = &[
    ("acp-agent", acp_agent::main),
    ("acp-api", acp_api::main),
    ("acp-auth", acp_auth::main),
    ("acp-backup", acp_backup::main),
    ("acp-block-store", acp_storage::block_store::main),
    ("acp-cluster", acp_cluster::main),
    ("acp-compose", acp_orchestrator::compose::main),
    ("acp-container", acp_container::main),
    ("acp-device-bind", acp_hypervisor::bind_device),
    ("acp-dns", acp_dns::main),
    ("acp-framework", acp_framework::main),
    ("acp-host-network", acp_network::host_network_helper),
    ("acp-hub", acp_hub::main),
    ("acp-hypervisor", acp_hypervisor::main),
    ("acp-import", acp_io_import::main),
    ("acp-ingress", acp_ingress::main),
    ("acp-mirror", acp_storage::mirrors::helper::main),
    ("acp-monitor", acp_monitor::main),
    ("acp-network", acp_network::main),
    ("acp-orchestrator", acp_orchestrator::main),
    ("acp-pipeline", acp_telemetry::worker::main),
    ("acp-storage", acp_storage::main),
    ("acp-storage-worker", acp_storage::worker::main),
    ("acp-switch-ports", acp_network::switch_ports),
    ("acp-telemetry", acp_telemetry::main),
    ("acp-thin-pool", acp_storage::thin_pool::main),
    ("acp-tpm", acp_hypervisor::run_tpm),
    ("acp-usb-server", acp_hypervisor::serve_usb),
    ("acp-vmm", acp_vmm::main),
    ("acp-webapi", acp_webapi::main),
];
