//! Converts JSON schemas, in which the REST API and the configuration files are described.

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{
    Product,
    model::{ANY, Interface, LIST, MAP, Members, OBJECT, Record, STRING, Type},
};
use crate::docs::configuration;

/// Reads the keys of all configuration files.
pub(super) fn read_configuration(product: &Product<'_>) -> Result<Interface> {
    let mut files = Record::new();
    for (noun, schema) in configuration::schemas(product.sources, product.programs)? {
        let keys = Document { root: &schema, keeps_names: false }.fields(&schema);
        files.insert(format!("{noun}.toml"), Type::object(keys));
    }
    ensure!(!files.is_empty(), "no daemon has a configuration");
    Ok(files.into())
}

/// A document with schemas that refer to each other.
#[derive(Clone, Copy)]
pub(super) struct Document<'a> {
    pub(super) root: &'a Value,
    /// Whether a reference to a schema with members stays a reference. The caller must then provide its record.
    pub(super) keeps_names: bool,
}

pub(super) fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

pub(super) fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the label of a schema that has members.
fn record_label(schema: &Value) -> Option<&'static str> {
    if schema["enum"].is_array() || schema["const"].is_string() {
        Some(STRING)
    } else {
        (schema["properties"].is_object() || schema["allOf"].is_array()).then_some(OBJECT)
    }
}

impl<'a> Document<'a> {
    /// Follows the reference of a value, if it is one.
    pub(super) fn resolve(self, value: &'a Value) -> &'a Value {
        let target = value["$ref"].as_str().and_then(|pointer| self.root.pointer(pointer.trim_start_matches('#')));
        target.unwrap_or(value)
    }

    /// Returns the members of a schema, if it has any.
    pub(super) fn record(self, schema: &'a Value) -> Option<Record> {
        let values = elements(&schema["enum"]).chain([&schema["const"]]).filter_map(Value::as_str);
        Some(if record_label(schema)? == STRING { super::model::names(values) } else { self.fields(schema) })
    }

    fn fields(self, schema: &'a Value) -> Record {
        let mut fields: Record = elements(&schema["allOf"]).flat_map(|part| self.fields(self.resolve(part))).collect();
        for (name, field) in entries(&schema["properties"]) {
            let is_required = elements(&schema["required"]).any(|required| required == name);
            fields.insert(name.clone(), self.convert(field).required_if(is_required));
        }
        fields
    }

    pub(super) fn convert(self, schema: &'a Value) -> Type {
        let name = schema["$ref"].as_str().and_then(|pointer| pointer.rsplit('/').next());
        let schema = self.resolve(schema);
        if let (Some(name), Some(label), true) = (name, record_label(schema), self.keeps_names) {
            return Type::new(label, Members::Reference(name.to_owned()));
        }
        let labels = elements(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str);
        let own = labels.chain(record_label(schema).filter(|_label| schema["type"].is_null()));
        let alternatives = elements(&schema["oneOf"]).chain(elements(&schema["anyOf"]));
        let types = own.map(|label| self.convert_as(label, schema)).chain(alternatives.map(|one| self.convert(one)));
        types.reduce(Type::or).unwrap_or_else(|| Type::plain(ANY))
    }

    /// Converts one of the types that a schema allows.
    fn convert_as(self, label: &str, schema: &'a Value) -> Type {
        let values = &schema["additionalProperties"];
        match (label, self.record(schema)) {
            (STRING | OBJECT, Some(record)) => Type::new(label, Members::Inline(record)),
            (OBJECT, None) if values.is_object() => self.convert(values).within(MAP),
            ("array", _) => self.convert(&schema["items"]).within(LIST),
            _ => Type::plain(label),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{super::text::render, *};

    #[test]
    fn references_alternatives_and_collections_are_converted() {
        let schema = json!({
            "$defs": {"Mode": {"oneOf": [{"type": "string", "const": "on"}, {"type": "string", "const": "off"}]}},
            "allOf": [{"properties": {"port": {"type": ["integer", "string"]}}, "required": ["port"]}],
            "properties": {
                "modes": {"type": "array", "items": {"$ref": "#/$defs/Mode"}},
                "tags": {"type": ["object", "null"], "additionalProperties": {"type": "string"}},
            },
        });
        let fields = Document { root: &schema, keeps_names: false }.fields(&schema);
        let expected = "modes\t[]string@1 | null\nport\tinteger | string\ntags\t{}string | null\n@1\noff\non\n";
        assert_eq!(render(&fields.into()), expected);
    }
}
