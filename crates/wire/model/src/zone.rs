//! A zone: DNS names of a domain.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    host_name::HostName,
    resource::{Claim, Home, Named, NoStats, Resource},
};

/// Name of the zone with the names of systems and nodes.
pub const DEFAULT: &str = "default";

/// Address of the DNS server for the node itself.
pub const RESOLVER: &str = "127.0.0.99";

/// Label in the default zone that only ACP's resolvers answer, with [`RESOLVER`]. It is used to test whether a resolver
/// works at an address. No system can have this name.
pub const PROBE: &str = "_resolver";

/// Label below which the aliases of each network are: `ALIAS.NETWORK.net.DOMAIN`.
pub const NETWORKS: &str = "net";

/// Spec of a zone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ZoneSpec {
    /// The nodes that answer queries. Default: every node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<Name>>,
    /// The domain. Default: `acp.internal`. The names of systems and nodes are in the zone `default`.
    #[serde(default = "internal")]
    pub domain: HostName,
    /// Whether the nodes also answer queries from outside, at their own addresses.
    #[serde(default)]
    pub public: bool,
    /// Additional names.
    #[serde(default)]
    pub records: Named<Record>,
}

/// Value of a DNS record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Record {
    /// An address, or the name of a system for its addresses.
    pub to: String,
}

fn internal() -> HostName {
    "acp.internal".parse().expect("it is a host name")
}

/// Status of a zone on a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ZoneStatus {
    /// Why some names are not answered, as a sentence; empty if all are.
    #[serde(default)]
    pub reason: String,
    /// Latest applied version of the spec.
    #[serde(default)]
    pub observed: u64,
    /// Number of names.
    pub names: u32,
}

impl Resource for ZoneSpec {
    const KIND: Kind = Kind::Zone;
    const OWNER: &'static str = "dns";
    type Status = ZoneStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("DOMAIN", "/spec/domain"),
        ("PUBLIC", "/spec/public"),
        ("NAMES", "/status/names"),
        ("RECORDS", "/spec/records"),
        ("NODES", "/spec/nodes"),
        ("REASON", "/status/reason"),
    ];

    fn home(&mut self) -> Home<'_> {
        Home::Nodes(&mut self.nodes)
    }

    fn claims(&self, name: &Name) -> Vec<Claim> {
        let beside_systems = self.records.0.keys().filter(|_| name.as_str() == DEFAULT);
        let records = beside_systems.map(|record| Claim::HostName(record.host_name()));
        std::iter::once(Claim::Domain(self.domain.clone())).chain(records).collect()
    }
}
