//! Attributes of resources, derived from the specs of the kinds.

use acp_wire_model::{
    Kind,
    notes::{NOTES, Notes},
    resource::KindInfo,
    section::SECTIONS,
};
use serde_json::{Value, json};
use zlink::{idl::Type, introspect::Type as _};

/// Attributes that are not fields of the spec.
pub const ID: &str = "id";
pub const NAME: &str = "name";
pub const RUNNING: &str = "running";
pub const PROTECTED: &str = "protected";
pub const PURGE: &str = "purge_on_destroy";
pub const ADDRESSES: &str = "addresses";
pub const WAIT_FOR: &str = "wait_for";
pub const WAIT_TIMEOUT: &str = "wait_timeout_s";
pub const FROM: &str = "from";
pub const CHECKSUM: &str = "checksum";
/// Not an attribute, because it would change with every apply.
pub const VERSION: &str = "version";

/// Names that a field of a spec cannot have in a resource. Such a field gets its kind as a prefix.
const RESERVED: [&str; 10] =
    [ID, NAME, RUNNING, PROTECTED, "connection", "count", "depends_on", "for_each", "lifecycle", "provider"];

/// Type of a value.
#[derive(Clone, Debug)]
pub enum Shape {
    Bool,
    Number,
    Text,
    /// Bytes as a text, so that both `"2GiB"` and a number are accepted.
    Size,
    List(Box<Self>),
    Map(Box<Self>),
    Object(Vec<Attribute>),
}

/// Origin of the value of an attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The configuration must give it.
    Required,
    /// The configuration may give it. If it does not, the field has its default.
    Optional,
    /// The configuration may give it. If it does not, the cluster sets it once.
    ServerSet,
    /// Only the cluster sets it.
    Computed,
}

/// An attribute of a resource or of a nested object.
#[derive(Clone, Debug)]
pub struct Attribute {
    /// Name in Terraform.
    pub name: String,
    /// Key in the fields of an object: the spec, together with the attributes that are not part of it.
    pub field: String,
    pub about: String,
    pub shape: Shape,
    pub origin: Origin,
    pub is_secret: bool,
}

impl Attribute {
    /// Creates an attribute that is not part of a spec.
    pub fn new(name: &str, about: &str, shape: Shape, origin: Origin) -> Self {
        Self { name: name.to_owned(), field: own_field(name), about: about.to_owned(), shape, origin, is_secret: false }
    }
}

/// Returns the key of an attribute that is not part of the spec. No field of a spec begins with this character.
pub fn own_field(name: &str) -> String {
    format!("{OWN_PREFIX}{name}")
}

/// Beginning of the keys that [`own_field`] returns.
pub const OWN_PREFIX: char = '@';

impl Shape {
    /// Returns the shape of a resource of this kind.
    pub fn of_kind(about: &KindInfo) -> Self {
        let mut all = vec![
            Attribute::new(ID, "The uid, which never changes.", Self::Text, Origin::Computed),
            Attribute::new(NAME, "Name of the object.", Self::Text, Origin::Required),
        ];
        if about.kind == Kind::System {
            let about = "Whether the system should run. Default: it is neither started nor shut down.";
            all.push(Attribute::new(RUNNING, about, Self::Bool, Origin::Optional));
            let about = "Whether destroying the system also deletes its disks, which needs the scope admin. Default: it is \
                moved to the recycle bin.";
            all.push(Attribute::new(PURGE, about, Self::Bool, Origin::Optional));
            let about = "Its assigned addresses, then those that the guest was seen to use; IPv4 before IPv6.";
            all.push(Attribute::new(ADDRESSES, about, Self::List(Box::new(Self::Text)), Origin::Computed));
            let about = "What to wait for after a start: `address`, `port:NUMBER`, or `healthy` for a container.";
            all.push(Attribute::new(WAIT_FOR, about, Self::Text, Origin::Optional));
            all.push(Attribute::new(
                WAIT_TIMEOUT,
                "How long to wait, in seconds. Default: 1200.",
                Self::Number,
                Origin::Optional,
            ));
        }
        if about.kind == Kind::Image {
            let about = "A local file, or a URL with http, https or docker. Default: the entry of the catalogue with this name.";
            all.push(Attribute::new(FROM, about, Self::Text, Origin::Optional));
            let about = "Expected SHA-256 or SHA-512 of the uncompressed file. Another one replaces the image.";
            all.push(Attribute::new(CHECKSUM, about, Self::Text, Origin::Optional));
        }
        let protected = "Whether the object is protected against deletion. Default: its protection is left as it is.";
        all.push(Attribute::new(PROTECTED, protected, Self::Bool, Origin::Optional));
        for mut attribute in attributes(about, "", about.spec) {
            if RESERVED.contains(&attribute.name.as_str()) {
                attribute.name = format!("{}_{}", about.kind, attribute.name);
            }
            all.push(attribute);
        }
        let notes = Attribute::new(NOTES, "Description and tags.", shape(about, NOTES, Notes::TYPE), Origin::Optional);
        all.push(Attribute { field: NOTES.to_owned(), ..notes });
        Self::Object(all)
    }

    /// Returns the attributes of an object.
    pub fn attributes(&self) -> &[Attribute] {
        if let Self::Object(attributes) = self { attributes } else { &[] }
    }

    /// Returns the shape of the elements of a list or a map.
    pub fn element(&self) -> Option<&Self> {
        if let Self::List(element) | Self::Map(element) = self { Some(element) } else { None }
    }

    /// Returns the shape of a data source, in which a configuration sets only the required attributes.
    pub(crate) fn read_only(self) -> Self {
        let read_only = |attribute: Attribute| Attribute {
            origin: if attribute.origin == Origin::Required { Origin::Required } else { Origin::Computed },
            shape: attribute.shape.read_only(),
            ..attribute
        };
        match self {
            Self::List(element) => Self::List(Box::new(element.read_only())),
            Self::Map(element) => Self::Map(Box::new(element.read_only())),
            Self::Object(attributes) => Self::Object(attributes.into_iter().map(read_only).collect()),
            Self::Bool | Self::Number | Self::Text | Self::Size => self,
        }
    }

    /// Returns the type in Terraform's JSON notation.
    pub fn json_type(&self) -> Value {
        match self {
            Self::Bool => json!("bool"),
            Self::Number => json!("number"),
            Self::Text | Self::Size => json!("string"),
            Self::List(element) => json!(["list", element.json_type()]),
            Self::Map(element) => json!(["map", element.json_type()]),
            Self::Object(all) => {
                json!(["object", all.iter().map(|one| (one.name.clone(), one.shape.json_type())).collect::<Value>()])
            }
        }
    }
}

/// Returns the shape of the field at a path such as `disks.*.size_bytes`.
fn shape(about: &KindInfo, path: &str, ty: &Type<'_>) -> Shape {
    let element = |ty: &Type<'_>| Box::new(shape(about, &format!("{path}.*"), ty));
    match ty {
        Type::Optional(inner) => shape(about, path, inner.inner()),
        Type::Bool => Shape::Bool,
        Type::Int if path.ends_with("_bytes") => Shape::Size,
        Type::Int | Type::Float => Shape::Number,
        Type::Array(item) => Shape::List(element(item.inner())),
        Type::Map(part) => Shape::Map(element(part.inner())),
        Type::Object(_) => Shape::Object(attributes(about, &format!("{path}."), ty)),
        _ => Shape::Text,
    }
}

fn attributes(about: &KindInfo, prefix: &str, ty: &Type<'_>) -> Vec<Attribute> {
    let fields = ty.as_object().into_iter().flat_map(|fields| fields.iter());
    let attributes = fields.map(|field| {
        let (name, path) = (field.name().to_string(), format!("{prefix}{}", field.name()));
        let comments: Vec<&str> = field.comments().map(|comment| comment.text().trim()).collect();
        let is_section = |set: &str| SECTIONS.contains(&path.as_str()) && set.starts_with(&format!("{path}."));
        Attribute {
            field: name.clone(),
            name,
            about: comments.join(" "),
            shape: shape(about, &path, field.ty()),
            origin: if about.server_set.iter().any(|set| *set == path || is_section(set)) {
                Origin::ServerSet
            } else {
                Origin::Optional
            },
            is_secret: about.kind.secrets().contains(&path.as_str()),
        }
    });
    attributes.collect()
}
