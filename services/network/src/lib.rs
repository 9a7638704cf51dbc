#![doc = include_str!("../README.md")]

mod address_probe;
mod cables;
mod config;
mod dhcp;
mod effects;
mod error;
mod faults;
mod filter;
mod flows;
mod forwarding;
mod guests;
mod handlers;
mod host_helper;
mod host_network;
mod lan_addresses;
mod links;
mod metrics;
mod observe;
mod overlay_paths;
mod protected_hosts;
mod rates;
mod report;
mod resolver_probe;
mod resolvers;
mod service;
mod shared_addresses;
mod snapshot;
mod switch;
mod taps;
mod tunnel;
mod uplinks;

use acp_io_daemon::{Context, Daemon, Fatal, Router};
use acp_io_netlink::{Monitor, Netlink};
use acp_io_rpc::Mirror;
use acp_wire_api::Interface;
use acp_wire_model::Kind;
pub use config::{Config, HostFirewall};
pub use host_helper::host_network_helper;
pub use switch::switch_ports;
use tokio::sync::{mpsc, watch};

/// Maximum number of waiting calls: more than a node has systems that start at the same time. Further calls wait in
/// their handlers.
const COMMANDS_MAX: usize = 64;

/// Object kinds that determine the bridges, taps, packet filters and DHCP servers, and the names of nodes in specs.
const KINDS: [Kind; 7] =
    [Kind::Firewall, Kind::Ingress, Kind::Network, Kind::Node, Kind::Pool, Kind::System, Kind::Zone];

/// The daemon `acp-network`.
#[derive(Debug)]
pub struct Network;

/// Runs the daemon until it is stopped.
pub fn main() -> std::process::ExitCode {
    acp_io_daemon::main::<Network>()
}

impl Daemon for Network {
    const NOUN: &'static str = "network";
    const INTERFACES: fn() -> Vec<Interface> =
        || vec![acp_wire_api::network::interface(), acp_wire_api::jobs::interface()];
    type Config = Config;

    fn check(config: &Config) -> Result<(), String> {
        config.check()
    }

    async fn run(config: Config, context: Context) -> Result<(), Fatal> {
        let open = |what: &str, error: std::io::Error| Fatal::temporary(format!("cannot open {what}: {error}"));
        let (netlink, driver) = Netlink::open().map_err(|error| open("a netlink connection", error))?;
        context.spawn("netlink", driver.run());
        let (monitor, driver) = Monitor::open().map_err(|error| open("a netlink monitor", error))?;
        context.spawn("monitor", driver.run());
        let reporter = context.reporter();

        let (wanted, wanted_seen) = watch::channel(None);
        let (dhcp_status, dhcp_seen) = watch::channel(dhcp::Status::default());
        let dhcp = dhcp::Dhcp::new(&config, &context, netlink.clone(), wanted_seen, dhcp_status);
        context.spawn("dhcp", dhcp.run());

        // Other users can enter the state directory.
        let jobs = context.paths.state.join("jobs");
        std::os::unix::fs::DirBuilderExt::mode(std::fs::DirBuilder::new().recursive(true), 0o700)
            .create(&jobs)
            .map_err(|error| acp_base::Failure::unavailable(format!("cannot create {}: {error}", jobs.display())))?;
        let jobs = acp_io_jobs::Jobs::open(&jobs, Self::NOUN, reporter.clone())?;
        let host = host_network::HostNetwork::start(&context, netlink.clone(), config.nft.clone(), jobs);
        let (uplinks_wanted, wanted_seen) = watch::channel(None);
        let (uplinks_status, uplinks_seen) = watch::channel(uplinks::Status::default());
        let uplinks =
            uplinks::Uplinks::new(&config, &context, (netlink.clone(), host.clone()), wanted_seen, uplinks_status);
        let uplinks =
            uplinks.map_err(|error| Fatal::temporary(format!("cannot read the records of uplinks: {error}")))?;
        context.spawn("uplinks", uplinks.run());

        let (need, need_seen) = watch::channel(overlay_paths::OverlayNeed::Nothing);
        let (ways, ways_seen) = watch::channel(overlay_paths::OverlayPaths::default());
        context
            .spawn("ways", overlay_paths::PathFinder::new(&config, &context, netlink.clone(), need_seen, ways).run());

        let (finder, protected) = protected_hosts::HostFinder::open(&config, &context);
        context.spawn("protected-hosts", finder.run());

        let (commands, commands_taken) = mpsc::channel(COMMANDS_MAX);
        let (snapshot, snapshot_seen) = watch::channel(None);
        let mut router = Router::new();
        handlers::routes(&mut router, handlers::Handlers::new(commands, snapshot_seen));
        router
            .with(&tunnel::Tunnels::new(&context))
            .upgrade::<acp_wire_api::network::OpenTunnel, _, _, _>(|own, call| own.open(call.caller, call.request));
        host.routes(&mut router);
        let host_monitor = host_network::monitor::HostMonitor::start(&host, &config, &mut router);
        let _server = context.serve(router)?;
        context.ready();

        let objects = Mirror::new(context.client.clone(), KINDS.to_vec()).on_node();
        let inputs = service::Inputs { monitor, commands: commands_taken, dhcp: dhcp_seen, ways: ways_seen };
        let outputs = service::Outputs {
            netlink,
            wanted,
            uplinks: uplinks_wanted,
            need,
            reporter,
            snapshot,
            host,
            monitor: host_monitor,
        };
        service::Service::new(&config, &context, objects, uplinks_seen, protected, outputs).run(inputs, &context).await
    }
}
