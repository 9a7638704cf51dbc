//! A list of templates for applications.

use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

use crate::{
    Kind,
    resource::{NoStats, NoStatus, Resource},
};

/// Spec of a template list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TemplateListSpec {
    /// Address of a JSON file in Portainer's format, version 2 or 3. Nodes fetch it when it is used, at most once an hour.
    pub url: String,
}

impl Resource for TemplateListSpec {
    const KIND: Kind = Kind::TemplateList;
    const OWNER: &'static str = "orchestrator";
    type Status = NoStatus;
    type Stats = NoStats;
    const COLUMNS: &'static [(&'static str, &'static str)] = &[("URL", "/spec/url")];
}
