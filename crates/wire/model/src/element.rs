//! An element: equipment outside the cluster, like a switch, a router or a UPS.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    resource::{NoStats, NoStatus, Resource},
};

/// Spec of an element.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ElementSpec {
    /// Type of the equipment, for example `switch` or `ups`.
    pub r#type: Name,
    /// Manufacturer and model.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub model: String,
    /// Serial number.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub serial: String,
    /// Location, for example `rack 2, unit 40`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub location: String,
    /// Address of its management interface, with `http://` or `https://`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub url: String,
    /// Last day of its support contract, for example `2028-03-31`. `health` warns 60 days before.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub support_until: String,
    /// The nodes that depend on it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependent_nodes: Vec<Name>,
    /// The source that reports its state, for example `ups@n1`. Problems of this source become problems of the element.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub source: String,
}

impl Resource for ElementSpec {
    const KIND: Kind = Kind::Element;
    const OWNER: &'static str = "monitor";
    type Status = NoStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] = &[
        ("TYPE", "/spec/type"),
        ("MODEL", "/spec/model"),
        ("LOCATION", "/spec/location"),
        ("NODES", "/spec/dependent_nodes"),
        ("SUPPORT", "/spec/support_until"),
    ];
}
