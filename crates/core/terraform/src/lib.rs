//! The schema of the Terraform provider: its settings, resources and data sources, with their attributes.
//!
//! The provider in `tools/terraform` serves it. It is a crate of this workspace, so that the gate can compare it with the last
//! release without building the provider.

mod shape;

use acp_wire_model::{
    Kind,
    resource::{ABOUT, KindInfo},
};

pub use self::shape::{
    ADDRESSES, Attribute, CHECKSUM, FROM, ID, NAME, OWN_PREFIX, Origin, PROTECTED, PURGE, RUNNING, Shape, VERSION,
    WAIT_FOR, WAIT_TIMEOUT, own_field,
};

/// Types of the resources that are not declared kinds.
pub const VOLUME_TYPE: &str = "acp_volume";
pub const KEY_TYPE: &str = "acp_key";

/// Attribute with the size of a volume.
pub const SIZE: &str = "size_bytes";
/// Attribute with the secret of a key.
pub const SECRET: &str = "secret";

/// Name, description, shape and origin of an attribute.
pub type Row = (&'static str, &'static str, Shape, Origin);

/// Attributes of a key, which are also the fields of the request that creates it.
pub const KEY: [Row; 4] = [
    (NAME, "Name of the key.", Shape::Text, Origin::Required),
    ("scope", "`read`, `operate`, `exec`, `write` or `admin`.", Shape::Text, Origin::Required),
    ("user", "Its owner, such as a service account. Default: the caller.", Shape::Text, Origin::Optional),
    (
        "lifetime_ms",
        "Its lifetime. Default: 90 days for a person, otherwise no limit.",
        Shape::Number,
        Origin::Optional,
    ),
];

/// Settings of the provider, each with its description. The environment variable is `ACP_` and the name in capitals.
const SETTINGS: [(&str, &str); 6] = [
    ("context", "Context from `acpctl login`. Default: ACP_CONTEXT; without url, the current one."),
    ("url", "Address of a node, like https://n1:9943, in place of a context. Default: ACP_URL."),
    ("key", "API key. Default: ACP_KEY, or the credentials of the context."),
    ("key_file", "File with the API key. Default: ACP_KEY_FILE."),
    ("fingerprint", "With url: SHA-256 of the node's certificate. Default: ACP_FINGERPRINT."),
    ("ca_file", "With url: file with the authorities that may sign the node's certificate. Default: ACP_CA_FILE."),
];

/// A type of resources or data sources.
#[derive(Debug)]
pub struct BlockType {
    /// Name in Terraform, like `acp_system`.
    pub name: String,
    pub description: &'static str,
    pub shape: Shape,
}

impl BlockType {
    /// Returns the type of resources for a declared kind.
    pub fn of_kind(about: &KindInfo) -> Self {
        Self { name: format!("acp_{}", about.kind), description: about.description, shape: Shape::of_kind(about) }
    }

    fn of_rows(name: &str, description: &'static str, rows: impl IntoIterator<Item = Row>) -> Self {
        let attribute = |(name, about, shape, origin): Row| Attribute {
            is_secret: name == SECRET,
            ..Attribute::new(name, about, shape, origin)
        };
        Self { name: name.to_owned(), description, shape: Shape::Object(rows.into_iter().map(attribute).collect()) }
    }
}

/// Returns the kinds that have a data source. All but nodes are resources too.
pub fn kinds() -> impl Iterator<Item = &'static KindInfo> {
    ABOUT.iter().filter(|about| about.kind.is_created_by_tools() || [Kind::Image, Kind::Node].contains(&about.kind))
}

/// Returns the settings of the provider.
pub fn settings() -> Shape {
    let setting = |(name, about)| Attribute {
        is_secret: name == "key",
        ..Attribute::new(name, about, Shape::Text, Origin::Optional)
    };
    Shape::Object(SETTINGS.map(setting).into())
}

/// Returns all types of resources.
pub fn resources() -> Vec<BlockType> {
    kinds().filter(|about| about.kind != Kind::Node).map(BlockType::of_kind).chain([volume(), key()]).collect()
}

/// Returns all types of data sources.
pub fn data_sources() -> Vec<BlockType> {
    kinds().map(BlockType::of_kind).map(|ty| BlockType { shape: ty.shape.read_only(), ..ty }).collect()
}

/// Returns the type of volumes.
pub fn volume() -> BlockType {
    let rows = [
        (ID, "POOL/NAME.", Shape::Text, Origin::Computed),
        (NAME, "Name in the pool.", Shape::Text, Origin::Required),
        ("pool", "The pool. Default: `default`.", Shape::Text, Origin::ServerSet),
        (
            "node",
            "Its node, unless the pool is shared. Default: the node that answers.",
            Shape::Text,
            Origin::ServerSet,
        ),
        (SIZE, "Size, which can only be increased. Default: that of the image.", Shape::Size, Origin::ServerSet),
        ("image", "Image for the initial content. Default: an empty disk.", Shape::Text, Origin::Optional),
        ("has_files", "Whether it gets a file system, for a container.", Shape::Bool, Origin::Optional),
        (
            PURGE,
            "Whether destroying it skips the recycle bin, which needs the scope admin.",
            Shape::Bool,
            Origin::Optional,
        ),
    ];
    BlockType::of_rows(VOLUME_TYPE, "A disk that outlives the systems that use it.", rows)
}

/// Returns the type of API keys.
pub fn key() -> BlockType {
    let rows = KEY.into_iter().chain([
        (ID, "The uid.", Shape::Text, Origin::Computed),
        (SECRET, "The secret, which only the state keeps.", Shape::Text, Origin::Computed),
    ]);
    BlockType::of_rows(KEY_TYPE, "An API key.", rows)
}
