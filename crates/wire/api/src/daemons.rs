//! The daemons of a node: one row each, in the order in which they start.
//!
//! Generates from this table: unit templates, users, permissions for owners of objects, call routing, `acpctl status`,
//! callers of `acp.jobs`, `deploy/sysusers.d`, and the list of daemons in the docs. Units that daemons create on
//! request, like a pool's worker, are in `config/framework.toml`. The daemons' types are in `services/acp`.
//!
//! **Invariant**: each daemon follows all daemons that it depends on, and user numbers are never reused.

use crate::routing::Placement;

/// A daemon that the framework starts on every node. Its noun determines the program `acp-<noun>`, the user, the socket
/// `<run>/<noun>.sock`, the directory `<state>/<noun>` and the interface `acp.<noun>`.
#[derive(Clone, Copy, Debug)]
pub struct Daemon {
    /// Name of the daemon.
    pub noun: &'static str,
    /// Purpose, as half a sentence.
    pub purpose: &'static str,
    /// Number of the user above the framework's `uid_base`, for hosts without a user `acp-<noun>`. It never changes and
    /// is never reused, because files belong to it. 1, 6, 7 and 14 were used before, and systems begin at 1,000.
    pub user: u32,
    /// Nodes on which the daemon accepts calls.
    pub placement: Placement,
    /// Daemons that must be ready before this one starts, and are stopped after it.
    pub requires: &'static [&'static str],
    /// Daemons that start before this one and are stopped after it. If they fail, this one starts anyway.
    pub after: &'static [&'static str],
    /// Daemons that start after this one, but are also stopped after it.
    pub stops_before: &'static [&'static str],
    /// Linux capabilities.
    pub capabilities: &'static [&'static str],
    /// Devices that the daemon may open. It does not start without them.
    pub devices: &'static [&'static str],
    /// Devices that the daemon may open if they exist.
    pub optional_devices: &'static [&'static str],
    /// Names of additional sockets: `http` is `<run>/http.sock`.
    pub sockets: &'static [&'static str],
    /// Mode of the state directory.
    pub state_mode: &'static str,
    /// Whether the daemon owns objects: it reports their status, and may create units for them.
    pub has_objects: bool,
    /// Whether the daemon implements `acp.jobs`.
    pub has_jobs: bool,
    /// Whether the daemon runs on every node and applies roles itself, because nodes without the role have work for those
    /// with it.
    pub follows_roles: bool,
}

/// Defaults of a daemon: no privileges, no devices, started after the cluster service.
const PLAIN: Daemon = Daemon {
    noun: "",
    purpose: "",
    user: 0,
    placement: Placement::EveryNode,
    requires: &["cluster"],
    after: &[],
    stops_before: &[],
    capabilities: &[],
    devices: &[],
    optional_devices: &[],
    sockets: &[],
    state_mode: "0700",
    has_objects: false,
    has_jobs: false,
    follows_roles: false,
};

/// Every daemon, in start order.
pub const DAEMONS: &[Daemon] = &[
    Daemon {
        noun: "hub",
        purpose: "control plane: replicates the cluster log with Raft; manages members, join tokens, API keys, certificates and leases; idle on nodes that are not controllers",
        user: 8,
        placement: Placement::Single,
        requires: &[],
        // A stopping leader hands over to another node's hub, through the agent.
        stops_before: &["agent"],
        ..PLAIN
    },
    Daemon {
        noun: "cluster",
        purpose: "cluster database of this node: desired state of all objects, reported status, watches",
        user: 2,
        requires: &[],
        // The hub creates the log that this daemon follows. Without a local hub, this daemon answers reads, and another
        // node's hub takes writes.
        after: &["hub"],
        // The last writes of this daemon go through the agent.
        stops_before: &["agent"],
        ..PLAIN
    },
    Daemon {
        noun: "storage",
        purpose: "pools, volumes, images; one worker process per pool",
        user: 3,
        has_objects: true,
        has_jobs: true,
        ..PLAIN
    },
    Daemon {
        noun: "network",
        purpose: "bridges, network interfaces of systems, NAT, firewalls; one DHCP server per network",
        user: 4,
        // Raw sockets: to ask a physical network who has an address.
        capabilities: &["CAP_NET_ADMIN", "CAP_NET_RAW"],
        devices: &["/dev/net/tun"],
        // Lets dnsmasq reach its hosts files below this directory, but not list the directory.
        state_mode: "0711",
        has_objects: true,
        ..PLAIN
    },
    Daemon {
        noun: "dns",
        purpose: "DNS names of systems and nodes, for guests and for the node (dnsmasq)",
        user: 15,
        // Lets dnsmasq reach its files, but not list the directory.
        state_mode: "0711",
        has_objects: true,
        ..PLAIN
    },
    Daemon {
        noun: "ingress",
        purpose: "HTTP load balancer: configures nginx",
        user: 16,
        // Lets nginx reach its files, but not list the directory.
        state_mode: "0711",
        has_objects: true,
        follows_roles: true,
        ..PLAIN
    },
    Daemon {
        noun: "hypervisor",
        purpose: "runs the declared systems: virtual machines and containers",
        user: 5,
        requires: &["cluster", "network", "storage"],
        // For the tests whether KVM and vhost-net work.
        optional_devices: &["/dev/kvm", "/dev/vhost-net"],
        has_objects: true,
        has_jobs: true,
        ..PLAIN
    },
    Daemon {
        noun: "backup",
        purpose: "backups: repositories, backups, restores and replicas of systems; one worker process per repository",
        user: 17,
        state_mode: "0711",
        after: &["storage", "hypervisor"],
        has_objects: true,
        has_jobs: true,
        ..PLAIN
    },
    Daemon {
        noun: "agent",
        purpose: "connections between nodes with mutual TLS; authenticates callers from other nodes",
        user: 9,
        requires: &[],
        // The cluster database contains this node's name and domain.
        after: &["cluster"],
        ..PLAIN
    },
    Daemon {
        noun: "orchestrator",
        purpose: "procedures such as update, clone and the start of a stack, as jobs with the rights of their callers",
        user: 19,
        after: &["agent"],
        has_objects: true,
        has_jobs: true,
        ..PLAIN
    },
    Daemon {
        noun: "api",
        purpose: "REST API on loopback: OpenAPI, event streams",
        user: 10,
        requires: &["agent"],
        // For the socket of the web interface's server.
        sockets: &["http"],
        ..PLAIN
    },
    Daemon {
        noun: "webapi",
        purpose: "HTTPS server for browsers, REST clients and remote `acpctl`: sessions, WebSockets; forwards calls",
        user: 11,
        requires: &[],
        after: &["api"],
        ..PLAIN
    },
    Daemon {
        noun: "monitor",
        purpose: "on controllers: health score, alarms, and measurements over time",
        user: 12,
        placement: Placement::Single,
        has_objects: true,
        ..PLAIN
    },
    Daemon {
        noun: "auth",
        purpose: "on controllers: signs users in with passwords, second factors and identity providers",
        user: 18,
        placement: Placement::Single,
        has_objects: true,
        ..PLAIN
    },
    Daemon {
        noun: "telemetry",
        purpose: "receives messages and runs pipelines; one process per pipeline",
        user: 13,
        has_objects: true,
        ..PLAIN
    },
];

/// Nouns of a node's daemons: the framework, and the daemons that it starts.
pub const NOUNS: [&str; DAEMONS.len() + 1] = {
    let (mut nouns, mut at) = (["framework"; DAEMONS.len() + 1], 0);
    while at < DAEMONS.len() {
        nouns[at + 1] = DAEMONS[at].noun;
        at += 1;
    }
    nouns
};

/// Callers of a method that only daemons with objects may call: `Publish(...) -> ..., Internal, OWNERS;`.
pub const OWNERS: [&str; owners::<{ DAEMONS.len() }>().1] = owners().0;

/// Returns the first `N` daemons with objects, and their total number.
const fn owners<const N: usize>() -> ([&'static str; N], usize) {
    let (mut nouns, mut count, mut at) = ([""; N], 0, 0);
    while at < DAEMONS.len() {
        if DAEMONS[at].has_objects {
            nouns[count] = DAEMONS[at].noun;
            count += 1;
        }
        at += 1;
    }
    (nouns, count)
}

/// Returns the daemon with this name, or nothing for the framework and for units that are created on request.
pub fn find(noun: &str) -> Option<&'static Daemon> {
    DAEMONS.iter().find(|daemon| daemon.noun == noun)
}

/// Nouns of the daemons that implement `acp.jobs`.
pub fn with_jobs() -> impl Iterator<Item = &'static str> {
    DAEMONS.iter().filter(|daemon| daemon.has_jobs).map(|daemon| daemon.noun)
}
