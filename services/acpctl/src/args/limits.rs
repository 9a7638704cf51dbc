//! Limits of the options of declared objects.

use std::collections::BTreeMap;

use acp_wire_model::{
    resource::KindInfo,
    section::{FlatField, flat_fields},
};
use serde_json::Value;

/// Limits of a spec that are in its schema, but not in its type.
#[derive(Default)]
pub(super) struct Limits {
    pub(super) required: Vec<String>,
    /// Minimum and maximum by field.
    pub(super) bounds: BTreeMap<String, (Value, Value)>,
}

impl Limits {
    pub(super) fn of(about: &KindInfo) -> Self {
        let mut known = Vec::new();
        let schema = (about.schema)(&mut known);
        let to_json = |schema| serde_json::to_value(schema).expect("a schema is JSON");
        let schema = to_json(schema);
        let known: BTreeMap<String, Value> = known.into_iter().map(|(name, schema)| (name, to_json(schema))).collect();
        let required = schema["required"].as_array().into_iter().flatten();
        let referenced = |property: &Value| {
            let reference = property["$ref"].as_str().or_else(|| {
                let any = property["oneOf"].as_array()?;
                any.iter().find_map(|one| one["$ref"].as_str())
            })?;
            known.get(reference.rsplit('/').next()?)
        };
        let bounds = |flat: FlatField| {
            let named = flat.path.split('.').try_fold(&schema, |outer, key| referenced(&outer["properties"][key]))?;
            Some((flat.name, (named.get("minimum")?.clone(), named.get("maximum")?.clone())))
        };
        Self {
            required: required.filter_map(|name| name.as_str().map(str::to_owned)).collect(),
            bounds: flat_fields(about.spec).into_iter().filter_map(bounds).collect(),
        }
    }
}
