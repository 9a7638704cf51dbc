//! Commands for nodes.

use std::{path::PathBuf, str::FromStr};

use acp_base::Name;
use acp_wire_model::node::NodeSpec;
use clap::{Args, Subcommand};
use serde_json::Value;

use super::{
    NamesArg, Span, Wait,
    notes::{NotesArgs, read_tag},
};

/// Commands for nodes.
#[derive(Clone, Debug, Subcommand)]
pub enum NodeVerb {
    /// List cluster members
    List(Box<NodeListArgs>),
    /// Show nodes, with this node's connections to them
    Show(NamesArg),
    /// Add this node to a cluster, with a token or with the approval of an operator there
    Join(JoinArgs),
    /// Return this node to its cluster after it was removed, restored from an old disk, or away for too long; its systems keep running
    Rejoin(RejoinArgs),
    /// Take this node out of its cluster; its systems, networks and volumes stay
    Leave {
        /// Leave even if the control plane does not answer; then also run `node remove` on another node
        #[arg(long)]
        force: bool,
    },
    /// Remove nodes without systems from the cluster
    Remove {
        /// The nodes.
        #[command(flatten)]
        nodes: NamesArg,
        /// Give up the systems that are still on them
        #[arg(long)]
        force: bool,
        /// Show what would happen and what prevents it, and change nothing
        #[arg(long)]
        plan: bool,
    },
    /// Move all systems of nodes to other nodes, with their disks, and place no new ones there; running guests keep running
    Drain {
        /// The nodes.
        #[command(flatten)]
        nodes: NamesArg,
        /// Show where each system would go and what prevents it, and change nothing
        #[arg(long)]
        plan: bool,
        /// Shut down systems that cannot be moved; `node undrain` starts them again
        #[arg(long, conflicts_with = "plan")]
        stop: bool,
        /// Whether to wait.
        #[command(flatten)]
        wait: Wait,
    },
    /// Allow systems on drained nodes again, and start those that the drain has shut down; also cancels a reboot or shutdown
    Undrain(NamesArg),
    /// Reboot hosts, one after the other; floating systems are migrated first, the others are shut down and start again
    Reboot(RebootArgs),
    /// Power off hosts; floating systems are migrated first, the others are shut down and start with their host
    Shutdown(RebootArgs),
    /// Show migrations that satisfy placement rules or relieve busy nodes, each with its reason
    Balance {
        /// Carry them out, one after the other
        #[arg(long)]
        apply: bool,
        /// Also migrate pinned systems, with their disks
        #[arg(long)]
        disks: bool,
    },
    /// Change the tags and settings of nodes; `node list --where zone=a` finds nodes by them
    #[command(override_usage = "acpctl node set [OPTIONS] <NAME>... [TAG=VALUE]...")]
    Set {
        /// The nodes, then tags; zone=a is short for --tag zone=a
        #[arg(value_name = "NAME|TAG=VALUE", required = true)]
        words: Vec<NodeOrTag>,
        /// Let running systems have more memory than the host, like 150%; a guest is killed if they really use more
        #[arg(long, value_name = "N%", value_parser = |text: &str| text.trim_end_matches('%').parse::<u32>())]
        overcommit: Option<u32>,
        /// Its address in a network for migrations and replicas; two nodes use it if both have one
        #[arg(long, value_name = "IP")]
        migration_address: Option<std::net::IpAddr>,
        /// Limit for the data that its migrations send per second, like 100MiB
        #[arg(long, value_name = "SIZE")]
        migration_rate: Option<acp_base::ByteSize>,
        /// The other settings.
        #[command(flatten)]
        notes: NotesArgs<NodeSpec>,
    },
    /// List and configure the network cards, bonds and VLANs of hosts
    #[command(subcommand)]
    Link(LinkVerb),
    /// Open ports in the firewall of hosts
    #[command(subcommand)]
    Firewall(FirewallVerb),
    /// Mark nodes as absent for a longer time: they do not vote, and nothing waits for them
    Park {
        /// The nodes.
        #[command(flatten)]
        nodes: NamesArg,
        /// Move their systems to other nodes first; a node is not parked if a system stays
        #[arg(long)]
        drain: bool,
        /// Shut down systems that cannot be moved
        #[arg(long, requires = "drain")]
        stop: bool,
    },
}

/// Options of a reboot or shutdown.
#[derive(Clone, Debug, Args)]
pub struct RebootArgs {
    /// The nodes.
    #[command(flatten)]
    pub nodes: NamesArg,
    /// Show what would happen to each system and what prevents it, and change nothing
    #[arg(long)]
    pub plan: bool,
    /// Also migrate running pinned virtual machines, with their disks; they return afterwards
    #[arg(long)]
    pub move_all: bool,
    /// Shut down systems that cannot be migrated, instead of giving up
    #[arg(long)]
    pub stop: bool,
    /// Continue even if the cluster loses its quorum, which stops all floating systems. Cut the power of guests that exceed their stop time
    #[arg(long)]
    pub force: bool,
    /// Whether to wait.
    #[command(flatten)]
    pub wait: Wait,
}

/// An argument of `node set`.
#[derive(Clone, Debug)]
pub enum NodeOrTag {
    /// Name of a node.
    Node(Name),
    /// A tag with its value, as a patch of the tags.
    Tag(Value),
}

impl FromStr for NodeOrTag {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.contains('=') {
            return read_tag(text).map(Self::Tag);
        }
        text.parse().map(Self::Node).map_err(|error| format!("{error}"))
    }
}

/// Selects members. The control plane is asked for everything but `--follow`.
#[derive(Clone, Debug, Args)]
pub struct NodeListArgs {
    /// List only nodes that are online, or with =no those that are not
    #[arg(long, value_name = "yes|no", num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = boolish())]
    pub online: Option<bool>,
    /// List only controllers, or with =no all other nodes
    #[arg(long, value_name = "yes|no", num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = boolish())]
    pub controller: Option<bool>,
    /// List only parked nodes, or with =no those that are not
    #[arg(long, value_name = "yes|no", num_args = 0..=1, require_equals = true, default_missing_value = "yes", value_parser = boolish())]
    pub parked: Option<bool>,
    /// List only nodes with this role
    #[arg(long, value_name = "ROLE")]
    pub role: Option<Name>,
    /// List only nodes that run this service
    #[arg(long, value_name = "SERVICE")]
    pub service: Option<Name>,
    /// List only matching nodes, like 'zone=a rack>=10 tag=ssd'
    #[arg(long = "where", value_name = "CONDITIONS")]
    pub conditions: Vec<String>,
    /// Group the list by a tag, like zone
    #[arg(long, value_name = "FIELD", conflicts_with = "follow")]
    pub by: Option<String>,
    /// Continue with every change until interrupted
    #[arg(short, long)]
    pub follow: bool,
}

fn boolish() -> clap::builder::BoolishValueParser {
    clap::builder::BoolishValueParser::new()
}

/// Options for joining a cluster.
#[derive(Clone, Debug, Args)]
pub struct JoinArgs {
    /// Address of any member of the cluster [default: those in the join code]
    #[arg(value_name = "IP[:PORT]")]
    pub member: Option<String>,
    /// The token; without one, an operator has to approve the request.
    #[command(flatten)]
    pub token: TokenSource,
    /// New name of this node [default: its present name]
    #[arg(long = "as", value_name = "NAME")]
    pub name: Option<Name>,
    /// Address at which other nodes reach this one [default: the one that this node uses to reach the member]
    #[arg(long, value_name = "IP[:PORT]")]
    pub address: Option<String>,
    /// Join as a witness: a third vote for two servers, on a small machine that runs no systems
    #[arg(long)]
    pub witness: bool,
    /// Show what would happen and what prevents it, and change nothing; needs a token
    #[arg(long)]
    pub plan: bool,
    /// Without a token: how long to wait for approval, at most 1h
    #[arg(long, value_name = "TIME", default_value = "10m", conflicts_with_all = ["token", "token_file"])]
    pub wait: Span,
    /// Without a token: the fingerprint of the cluster's certificate authority; any other cluster is rejected
    #[arg(long, value_name = "SHA256", value_parser = fingerprint, conflicts_with_all = ["token", "token_file"])]
    pub fingerprint: Option<String>,
}

/// Options for returning to a cluster.
#[derive(Clone, Debug, Args)]
pub struct RejoinArgs {
    /// Address of any member of the cluster
    #[arg(value_name = "IP[:PORT]")]
    pub member: String,
    /// The token.
    #[command(flatten)]
    pub token: TokenSource,
    /// Address at which other nodes reach this one [default: the one that this node uses to reach the member]
    #[arg(long, value_name = "IP[:PORT]")]
    pub address: Option<String>,
    /// Return as a witness, after the node was removed
    #[arg(long)]
    pub witness: bool,
}

/// Number of hexadecimal digits of a SHA-256 fingerprint.
const FINGERPRINT_DIGITS: usize = 64;

/// Parses a fingerprint with or without colons, in upper or lower case. Returns it in lower case without colons.
fn fingerprint(text: &str) -> Result<String, String> {
    let digits: String = text.chars().filter(|c| *c != ':').map(|c| c.to_ascii_lowercase()).collect();
    if digits.len() != FINGERPRINT_DIGITS || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(format!("{text:?} is not a fingerprint, which has 64 hexadecimal digits"));
    }
    Ok(digits)
}

/// A token.
#[derive(Clone, Debug, Args)]
pub struct TokenSource {
    /// The token from `node token create`; other users can see it in the list of processes, so prefer --token-file
    #[arg(long, env = "ACP_TOKEN", hide_env_values = true, value_name = "TOKEN", conflicts_with = "token_file")]
    pub token: Option<String>,
    /// File with the token in its first line; - reads standard input, or asks for it on a terminal
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
}

/// Commands for the links of a host.
#[derive(Clone, Debug, Subcommand)]
pub enum LinkVerb {
    /// List cards, bonds, VLANs and bridges with their addresses, managers and users
    List {
        /// The nodes [default: all]
        #[arg(value_name = "NODE")]
        nodes: Vec<Name>,
    },
    /// Set addresses, gateway, DNS servers or MTU, or create a bond or a VLAN; rolled back if the host loses its connection
    Set {
        /// The node and the link.
        #[command(flatten)]
        target: LinkArgs,
        /// Address like 10.9.0.1/24, or dhcp, or none; repeat it for several. They replace the present ones
        #[arg(long = "address", value_name = "CIDR|dhcp|none", value_delimiter = ',')]
        addresses: Vec<String>,
        /// Default gateway
        #[arg(long, value_name = "IP|none")]
        gateway: Option<String>,
        /// DNS server of the host; repeat it for several
        #[arg(long, value_name = "IP", value_delimiter = ',')]
        dns: Vec<String>,
        /// MTU in bytes [1280 to 9216]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1280..=9216))]
        mtu: Option<u32>,
        /// Mode of a new bond [default: active_backup]
        #[arg(long, value_name = "MODE", value_parser = ["active_backup", "lacp"])]
        bond: Option<String>,
        /// Copy the settings again from the card's file of systemd-networkd or netplan, after that was edited
        #[arg(long)]
        copy_again: bool,
    },
    /// Return a link to the program that managed it before, and delete its bond, VLAN or bridge
    Reset(LinkArgs),
    /// Keep a change of the node's cluster address or gateway, which is otherwise rolled back
    Confirm {
        /// The node
        #[arg(value_name = "NODE")]
        name: Name,
    },
}

/// A link of a node.
#[derive(Clone, Debug, Args)]
pub struct LinkArgs {
    /// The node
    #[arg(value_name = "NODE")]
    pub name: Name,
    /// A card like eno1, a bond like eno1+eno2, or a VLAN like eno1.40
    pub link: String,
    /// Show what would happen and what prevents it, and change nothing
    #[arg(long, id = super::plan::PLAN)]
    pub plan: bool,
    /// Whether to wait.
    #[command(flatten)]
    pub wait: Wait,
}

/// Commands for the firewall of a host.
#[derive(Clone, Debug, Subcommand)]
pub enum FirewallVerb {
    /// Allow the traffic of other nodes, overlays, VRRP and the web interface in ufw or firewalld
    Open {
        /// The nodes [default: this one]
        #[arg(value_name = "NODE")]
        nodes: Vec<Name>,
    },
}
