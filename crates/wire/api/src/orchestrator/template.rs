//! Requests and replies for the templates of applications.

use acp_base::Name;
use serde::{Deserialize, Serialize};
use zlink::introspect::Type;

/// See [`ListTemplates`](super::ListTemplates).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ListTemplatesRequest {
    /// The template list.
    pub list: Name,
}

/// See [`ListTemplates`](super::ListTemplates).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ListTemplatesReply {
    /// The templates.
    pub templates: Vec<TemplateSummary>,
}

/// An entry of a template list. Its texts are plain text.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TemplateSummary {
    /// A name that is unique in its list, and valid for a stack.
    pub name: String,
    /// Name of the application.
    pub title: String,
    /// Why it cannot be deployed; empty if it can.
    pub reason: String,
    /// Purpose of the application.
    pub description: String,
}

/// See [`GetTemplate`](super::GetTemplate).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct GetTemplateRequest {
    /// The template list.
    pub list: Name,
    /// Name of the template in it.
    pub template: String,
}

/// A template as a compose file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApplicationTemplate {
    /// Text of `compose.yaml`.
    pub compose: String,
    /// The variables of that file.
    pub variables: Vec<TemplateVariable>,
    /// Advice of its author, and the differences from the template, as plain text.
    pub notes: Vec<String>,
}

/// A variable of a template.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TemplateVariable {
    /// Its name.
    pub name: String,
    /// Its meaning.
    pub description: String,
    /// The suggested value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The possible values; empty if it is any text.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<String>,
    /// Whether the client has to generate a password, because the template has one that everybody knows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_password: bool,
}
