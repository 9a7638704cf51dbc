//! Terraform's values as JSON values, and their encoding in MessagePack.

use rmpv::Value as Packed;
use serde_json::{Value, json};

use crate::{protocol::DynamicValue, schema::Shape};

/// Returns the marker for a value that is only known after the apply. No attribute or part has an empty name.
pub(crate) fn unknown() -> Value {
    json!({ "": null })
}

pub(crate) fn is_unknown(value: &Value) -> bool {
    value.get("").is_some_and(Value::is_null)
}

/// Whether a value or a part of it is unknown.
pub(crate) fn has_unknown(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_unknown),
        Value::Object(fields) => is_unknown(value) || fields.values().any(has_unknown),
        _ => false,
    }
}

/// Decodes a value. A missing one is null.
pub(crate) fn decode(value: Option<&DynamicValue>) -> Result<Value, rmpv::decode::Error> {
    let Some(value) = value.filter(|value| !value.msgpack.is_empty()) else { return Ok(Value::Null) };
    rmpv::decode::read_value(&mut value.msgpack.as_slice()).map(|packed| unpack(&packed))
}

fn unpack(packed: &Packed) -> Value {
    match packed {
        Packed::Nil | Packed::Binary(_) => Value::Null,
        Packed::Boolean(value) => json!(value),
        Packed::Integer(number) => number.as_u64().map_or_else(|| json!(number.as_i64()), Value::from),
        Packed::F32(_) | Packed::F64(_) => json!(packed.as_f64()),
        Packed::String(text) => json!(text.as_str()),
        Packed::Array(items) => items.iter().map(unpack).collect(),
        Packed::Map(fields) => {
            fields.iter().map(|(key, value)| (key.as_str().unwrap_or_default(), unpack(value))).collect()
        }
        Packed::Ext(..) => unknown(),
    }
}

/// Encodes a value with exactly the attributes of its shape.
pub(crate) fn encode(shape: &Shape, value: &Value) -> Option<DynamicValue> {
    let mut msgpack = Vec::new();
    rmpv::encode::write_value(&mut msgpack, &pack(shape, value)).ok().map(|()| DynamicValue { msgpack })
}

fn pack(shape: &Shape, value: &Value) -> Packed {
    match (shape, value) {
        _ if is_unknown(value) => Packed::Ext(0, vec![0]),
        (Shape::Object(all), Value::Object(_)) => {
            Packed::Map(all.iter().map(|one| (one.name.as_str().into(), pack(&one.shape, &value[&one.name]))).collect())
        }
        (Shape::Map(part), Value::Object(parts)) => {
            Packed::Map(parts.iter().map(|(name, value)| (name.as_str().into(), pack(part, value))).collect())
        }
        (Shape::List(item), Value::Array(items)) => items.iter().map(|value| pack(item, value)).collect(),
        (_, Value::Bool(value)) => (*value).into(),
        (_, Value::String(text)) => text.as_str().into(),
        (_, Value::Number(number)) => {
            let whole = number.as_u64().map(Packed::from).or_else(|| number.as_i64().map(Packed::from));
            whole.or_else(|| number.as_f64().map(Packed::from)).unwrap_or(Packed::Nil)
        }
        _ => Packed::Nil,
    }
}
