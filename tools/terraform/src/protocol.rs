//! Messages of Terraform's plugin protocol 6, with the fields that this provider uses. The protocol fixes their numbers.

use std::collections::BTreeMap;

use prost::Message;

/// Severities of a [`Diagnostic`].
pub(crate) const ERROR: i32 = 1;
pub(crate) const WARNING: i32 = 2;

/// Forms of a [`NestedType`]: one object, a list of objects, or objects by their names.
pub(crate) const SINGLE: i32 = 1;
pub(crate) const LIST: i32 = 2;
pub(crate) const MAP: i32 = 4;

/// A configuration or a state.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct DynamicValue {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) msgpack: Vec<u8>,
}

/// An error or a warning for the user.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Diagnostic {
    #[prost(int32, tag = "1")]
    pub(crate) severity: i32,
    #[prost(string, tag = "2")]
    pub(crate) summary: String,
    #[prost(string, tag = "3")]
    pub(crate) detail: String,
}

impl Diagnostic {
    pub(crate) fn new(severity: i32, summary: String, detail: impl ToString) -> Self {
        Self { severity, summary, detail: detail.to_string() }
    }
}

/// Schema of the provider, a resource or a data source.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Schema {
    /// For a resource: the format of its state.
    #[prost(uint64, tag = "1")]
    pub(crate) version: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) block: Option<Block>,
}

/// The attributes of a schema.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Block {
    #[prost(message, repeated, tag = "2")]
    pub(crate) attributes: Vec<Attribute>,
    #[prost(string, tag = "4")]
    pub(crate) description: String,
}

/// An attribute, with either a type in JSON or nested attributes.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Attribute {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) json_type: Vec<u8>,
    #[prost(string, tag = "3")]
    pub(crate) description: String,
    #[prost(bool, tag = "4")]
    pub(crate) required: bool,
    #[prost(bool, tag = "5")]
    pub(crate) optional: bool,
    #[prost(bool, tag = "6")]
    pub(crate) computed: bool,
    #[prost(bool, tag = "7")]
    pub(crate) sensitive: bool,
    #[prost(message, optional, tag = "10")]
    pub(crate) nested_type: Option<NestedType>,
}

/// Attributes within an attribute.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct NestedType {
    #[prost(message, repeated, tag = "1")]
    pub(crate) attributes: Vec<Attribute>,
    #[prost(int32, tag = "3")]
    pub(crate) nesting: i32,
}

/// Reply to `GetProviderSchema`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SchemaReply {
    #[prost(message, optional, tag = "1")]
    pub(crate) provider: Option<Schema>,
    #[prost(btree_map = "string, message", tag = "2")]
    pub(crate) resources: BTreeMap<String, Schema>,
    #[prost(btree_map = "string, message", tag = "3")]
    pub(crate) data_sources: BTreeMap<String, Schema>,
    #[prost(message, optional, tag = "6")]
    pub(crate) capabilities: Option<Capabilities>,
}

/// Optional parts of the protocol that the provider supports.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Capabilities {
    /// Terraform also asks for the plan of a deletion.
    #[prost(bool, tag = "1")]
    pub(crate) plan_destroy: bool,
}

/// Request of `ConfigureProvider`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ConfigureRequest {
    #[prost(message, optional, tag = "2")]
    pub(crate) config: Option<DynamicValue>,
}

/// Reply to `ConfigureProvider`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ConfigureReply {
    #[prost(message, repeated, tag = "1")]
    pub(crate) diagnostics: Vec<Diagnostic>,
}

/// A state as Terraform has stored it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct StoredState {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) json: Vec<u8>,
}

/// Request of `UpgradeResourceState`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct UpgradeRequest {
    #[prost(string, tag = "1")]
    pub(crate) type_name: String,
    /// Version of the schema with which the state was written.
    #[prost(uint64, tag = "2")]
    pub(crate) version: u64,
    #[prost(message, optional, tag = "3")]
    pub(crate) state: Option<StoredState>,
}

/// Request of `ReadResource` with a state, or of `ReadDataSource` with a configuration.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ReadRequest {
    #[prost(string, tag = "1")]
    pub(crate) type_name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) value: Option<DynamicValue>,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) private: Vec<u8>,
}

/// Reply to `ReadResource`, `ReadDataSource` and `UpgradeResourceState`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ReadReply {
    #[prost(message, optional, tag = "1")]
    pub(crate) state: Option<DynamicValue>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) diagnostics: Vec<Diagnostic>,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) private: Vec<u8>,
}

/// Request of `PlanResourceChange` and `ApplyResourceChange`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ChangeRequest {
    #[prost(string, tag = "1")]
    pub(crate) type_name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) prior: Option<DynamicValue>,
    #[prost(message, optional, tag = "3")]
    pub(crate) planned: Option<DynamicValue>,
    #[prost(message, optional, tag = "4")]
    pub(crate) config: Option<DynamicValue>,
    #[prost(bytes = "vec", tag = "5")]
    pub(crate) private: Vec<u8>,
}

/// The field that all requests about resources have in common.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TypedRequest {
    #[prost(string, tag = "1")]
    pub(crate) type_name: String,
}

/// Path of an attribute.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AttributePath {
    #[prost(message, repeated, tag = "1")]
    steps: Vec<PathStep>,
}

#[derive(Clone, PartialEq, Message)]
struct PathStep {
    #[prost(string, tag = "1")]
    attribute: String,
}

impl From<&str> for AttributePath {
    fn from(attribute: &str) -> Self {
        Self { steps: vec![PathStep { attribute: attribute.to_owned() }] }
    }
}

/// Reply to `PlanResourceChange`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PlanReply {
    #[prost(message, optional, tag = "1")]
    pub(crate) planned: Option<DynamicValue>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) requires_replace: Vec<AttributePath>,
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) private: Vec<u8>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) diagnostics: Vec<Diagnostic>,
}

/// Reply to `ApplyResourceChange`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ApplyReply {
    #[prost(message, optional, tag = "1")]
    pub(crate) state: Option<DynamicValue>,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) private: Vec<u8>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) diagnostics: Vec<Diagnostic>,
}

/// Request of `ImportResourceState`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ImportRequest {
    #[prost(string, tag = "1")]
    pub(crate) type_name: String,
    #[prost(string, tag = "2")]
    pub(crate) id: String,
}

/// An imported object, which Terraform reads next.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ImportedResource {
    #[prost(string, tag = "1")]
    pub(crate) type_name: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) state: Option<DynamicValue>,
}

/// Reply to `ImportResourceState`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ImportReply {
    #[prost(message, repeated, tag = "1")]
    pub(crate) resources: Vec<ImportedResource>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) diagnostics: Vec<Diagnostic>,
}
