//! A project: the objects of one team, with their quotas.
//!
//! The project of an object is the last part of its name, like `shop` in `web.shop`. All other names are in [`DEFAULT`].

use std::ops::RangeInclusive;

use acp_base::{ByteSize, Name};
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    resource::{NoStatus, Resource},
};

/// The project of all names without another one. It is no object, has no quotas, and uses all pools and repositories.
pub const DEFAULT: &str = "default";

/// Kinds of the objects that an admin can share with projects.
pub const SHARED_KINDS: [Kind; 7] =
    [Kind::Pool, Kind::Network, Kind::Image, Kind::Repository, Kind::Registry, Kind::Mapping, Kind::Issuer];

/// Returns the last part of a name, which is its project if there is one of that name.
pub fn suffix(name: &str) -> Option<&str> {
    name.rsplit_once('.').map(|(_short, suffix)| suffix)
}

/// Returns the full name of an object of a project.
pub fn qualify(name: &str, project: &str) -> String {
    if project == DEFAULT || suffix(name) == Some(project) { name.to_owned() } else { format!("{name}.{project}") }
}

/// Returns a name without its project.
pub fn short<'a>(name: &'a str, project: &str) -> &'a str {
    name.rsplit_once('.')
        .filter(|(_short, suffix)| *suffix == project && project != DEFAULT)
        .map_or(name, |(short, _)| short)
}

impl Kind {
    /// Whether the names of this kind end with their project.
    pub const fn is_in_project(self) -> bool {
        !self.open_fields().is_empty() || matches!(self, Self::Volume | Self::Proposal)
    }
}

/// Spec of a project.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ProjectSpec {
    /// Quota for the number of its systems, running or not. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub systems: Option<u32>,
    /// Quota for the processors of its systems. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpus: Option<u32>,
    /// Quota for the memory of its systems. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<ByteSize>,
    /// Quota for its disks, volumes, shares, images, snapshots and replicas. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_bytes: Option<ByteSize>,
    /// Pools, networks, images, repositories, registries, mappings and issuers that it can use, like `pool/fast`. It can always use
    /// the pool `default`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uses: Vec<String>,
    /// Host names for its ingresses, like `*.shop.example.org`. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// Ports of the nodes that only its systems can forward, like `8000-8099`. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<String>,
    /// Address ranges for its networks, like `10.80.0.0/20`. Default: a free range of this size.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subnets: Vec<String>,
}

/// Parses an entry of `uses`.
pub fn read_use(text: &str) -> Option<(Kind, Name)> {
    let (kind, name) = text.split_once('/')?;
    kind.parse().ok().filter(|kind| SHARED_KINDS.contains(kind)).zip(name.parse().ok())
}

/// Parses an entry of `ports`.
pub fn read_ports(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(first.parse().ok()?..=last.parse().ok()?).filter(|ports| !ports.is_empty())
}

impl ProjectSpec {
    /// Whether it has this port of the nodes.
    pub fn has_port(&self, port: u16) -> bool {
        self.ports.iter().filter_map(|text| read_ports(text)).any(|ports| ports.contains(&port))
    }

    /// Whether it has this host name. A star stands for one or more labels.
    pub fn has_host(&self, host: &str) -> bool {
        self.hosts.iter().any(|pattern| pattern.strip_prefix('*').map_or(pattern == host, |end| host.ends_with(end)))
    }
}

/// The resources that a project uses.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProjectUsage {
    /// Number of its declared objects.
    pub objects: u64,
    /// Number of its systems.
    pub systems: u64,
    /// Processors of its systems.
    pub cpus: u64,
    /// Memory of its systems, in bytes.
    pub memory_bytes: u64,
    /// Size of its disks, shares and images, in bytes. With a quota, also that of its other volumes, snapshots and replicas.
    pub disk_bytes: u64,
    /// Size of the disks of its systems in the recycle bin, in bytes.
    pub deleted_bytes: u64,
}

impl Resource for ProjectSpec {
    const KIND: Kind = Kind::Project;
    // No daemon has this name, and nothing waits for a status.
    const OWNER: &'static str = "acpctl";
    type Status = NoStatus;
    type Stats = ProjectUsage;
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("SYSTEMS", "/stats/systems"),
        ("CPUS", "/stats/cpus"),
        ("MEMORY", "/stats/memory_bytes"),
        ("DISK", "/stats/disk_bytes"),
        ("MAX-MEMORY", "/spec/memory_bytes"),
        ("MAX-DISK", "/spec/disk_bytes"),
    ];
    const SERVER_SET: &'static [&'static str] = &["subnets"];

    fn names(&mut self, each: &mut dyn FnMut(Kind, &mut Name)) {
        for text in &mut self.uses {
            if let Some((kind, mut name)) = read_use(text) {
                each(kind, &mut name);
                *text = format!("{kind}/{name}");
            }
        }
    }
}
