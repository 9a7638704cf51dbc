//! The schema of `acp-core-terraform`, in the messages of the plugin protocol.

pub(crate) use acp_core_terraform::*;

use acp_wire_model::format::Format;

use crate::protocol::{self, Block, Capabilities, LIST, MAP, NestedType, SINGLE, Schema, SchemaReply};

/// Returns the schema of the provider.
pub(crate) fn reply() -> SchemaReply {
    let named = |ty: BlockType| (ty.name, block(&ty.shape, ty.description));
    let versioned = |(name, schema)| (name, Schema { version: Format::NEWEST.number().into(), ..schema });
    SchemaReply {
        provider: Some(block(&settings(), "Objects of an ACP cluster.")),
        resources: resources().into_iter().map(named).map(versioned).collect(),
        data_sources: data_sources().into_iter().map(named).collect(),
        capabilities: Some(Capabilities { plan_destroy: true }),
    }
}

fn block(shape: &Shape, description: &str) -> Schema {
    let attributes = shape.attributes().iter().map(describe).collect();
    Schema { version: 0, block: Some(Block { attributes, description: description.trim().to_owned() }) }
}

fn describe(attribute: &Attribute) -> protocol::Attribute {
    let Attribute { shape, origin, .. } = attribute;
    let nested = |attributes: &[Attribute], nesting| NestedType {
        attributes: attributes.iter().map(describe).collect(),
        nesting,
    };
    let nested_type = match (shape, shape.element()) {
        (Shape::Object(attributes), _) => Some(nested(attributes, SINGLE)),
        (Shape::List(_), Some(Shape::Object(attributes))) => Some(nested(attributes, LIST)),
        (Shape::Map(_), Some(Shape::Object(attributes))) => Some(nested(attributes, MAP)),
        _ => None,
    };
    protocol::Attribute {
        name: attribute.name.clone(),
        json_type: if nested_type.is_some() { Vec::new() } else { shape.json_type().to_string().into_bytes() },
        description: attribute.about.clone(),
        required: *origin == Origin::Required,
        optional: matches!(origin, Origin::Optional | Origin::ServerSet),
        computed: matches!(origin, Origin::ServerSet | Origin::Computed),
        sensitive: attribute.is_secret,
        nested_type,
    }
}
