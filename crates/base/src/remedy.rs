//! Remedies: the actions that a problem or an error offers.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Name;

/// An action that fixes or examines a problem. `type` determines which of the optional fields are set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "introspect", derive(zlink::introspect::Type))]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Remedy {
    /// Text of its button, like `Start`.
    pub label: String,
    /// How it is carried out.
    pub r#type: RemedyType,
    /// The harm that it can do.
    pub risk: Risk,
    /// The equivalent command. The user replaces words in capitals.
    pub command: String,
    /// Of a call: ID of the REST operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// Of a call: the HTTP method.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// Of a call: the path, beginning with `/v1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Of a call: the body; absent: it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub body: Option<Value>,
    /// Of a call: the fields of the body that the user must fill in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<String>,
    /// Of a view: the kind of the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Of a view: the name of the object; absent: all objects of the kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Of a view: the part of the object to show.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view: Option<RemedyView>,
    /// The node on whose host the command must run, or that has the object of a view; absent: any node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
}

/// How a remedy is carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "introspect", derive(zlink::introspect::Type), zlink(rename_all = "snake_case"))]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RemedyType {
    /// With a request to the REST API.
    Call,
    /// By looking at something. It changes nothing.
    View,
    /// With a command in a shell.
    Host,
}

/// The harm that a remedy can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "introspect", derive(zlink::introspect::Type), zlink(rename_all = "snake_case"))]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Risk {
    /// None. It needs no confirmation.
    Safe,
    /// Guests are interrupted, or a protection is weakened.
    Disruptive,
    /// Data can be lost.
    Destructive,
}

/// The part of an object that a remedy shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "introspect", derive(zlink::introspect::Type), zlink(rename_all = "snake_case"))]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RemedyView {
    /// The log of a system, a service or a pipeline.
    Log,
    /// The volumes of a pool.
    Volumes,
    /// The systems of a node.
    Systems,
    /// The nodes that can run a system.
    Placement,
    /// The voters among the nodes.
    Quorum,
    /// The roles of the nodes.
    Roles,
    /// The packet loss between the nodes.
    Connectivity,
    /// The network cards of a node.
    Ports,
    /// The compose file of a stack.
    Compose,
}

impl Remedy {
    /// Creates a remedy that is a command in a shell on the host of this node, or of any node.
    pub fn host(label: &str, risk: Risk, node: Option<&Name>, command: impl Into<String>) -> Self {
        Self {
            label: label.to_owned(),
            r#type: RemedyType::Host,
            risk,
            command: command.into(),
            operation: None,
            method: None,
            path: None,
            body: None,
            inputs: Vec::new(),
            kind: None,
            name: None,
            view: None,
            node: node.cloned(),
        }
    }

    /// Returns the command, with its host if it must run on a certain one. On another host it might do harm.
    pub fn instruction(&self) -> String {
        match self.node.as_ref().filter(|_| self.r#type == RemedyType::Host) {
            Some(node) => format!("on the host {node}: {}", self.command),
            None => self.command.clone(),
        }
    }
}
