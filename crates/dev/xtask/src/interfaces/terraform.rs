//! Reads the schema of the Terraform provider.
//!
//! That of a release comes from its provider, through Terraform. The gate does not build the provider, so it takes the schema of the
//! checkout from the library that the provider serves it from.

use std::path::Path;

use acp_core_terraform::{Attribute, Origin, Shape};
use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::{
    Product,
    json_schema::entries,
    model::{ANY, Interface, LIST, MAP, OUTPUT, Record, Type},
};
use crate::{
    command::{command, exists, output},
    docs,
};

pub(super) const PROVIDER: &str = "terraform-provider-acp";

/// Source address of the provider.
const SOURCE: &str = "acp.internal/acp/acp";

pub(super) fn read(product: &Product<'_>) -> Result<Interface> {
    let schema = if product.is_checkout { linked_schema() } else { ask_terraform(product.programs)? };
    let mut blocks = vec![("provider".to_owned(), &schema["provider"])];
    for (keyword, group) in [("resource", "resource_schemas"), ("data", "data_source_schemas")] {
        blocks.extend(entries(&schema[group]).map(|(name, block)| (format!("{keyword} {name}"), block)));
    }
    let mut root = Record::new();
    for (name, described) in blocks {
        root.insert(format!("{name} {OUTPUT}"), convert_object(&described["block"], false));
        root.insert(name, convert_object(&described["block"], true));
    }
    Ok(root.into())
}

/// Converts the attributes that a configuration can set, or those that it can read.
fn convert_object(object: &Value, is_input: bool) -> Type {
    let is_settable = |attribute: &Value| attribute["required"] == true || attribute["optional"] == true;
    let attributes = entries(&object["attributes"]).filter(|(_name, attribute)| !is_input || is_settable(attribute));
    let converted = attributes.map(|(name, attribute)| {
        let nested = &attribute["nested_type"];
        let converted = match nested["nesting_mode"].as_str() {
            Some(mode) => convert_object(nested, is_input).within(prefix(mode)),
            None => convert_value(&attribute["type"]),
        };
        // Terraform can read each attribute, but any of them may be null.
        (name.clone(), converted.required_if(is_input && attribute["required"] == true))
    });
    Type::object(converted.collect())
}

/// Converts a type like `"bool"` or `["list", "string"]`.
fn convert_value(described: &Value) -> Type {
    match described[0].as_str() {
        Some(collection) => convert_value(&described[1]).within(prefix(collection)),
        None => Type::plain(described.as_str().unwrap_or(ANY)),
    }
}

fn prefix(collection: &str) -> &str {
    match collection {
        "list" => LIST,
        "map" => MAP,
        _ => "",
    }
}

/// Returns the schema of the provider in this directory.
fn ask_terraform(programs: &Path) -> Result<Value> {
    let program = ["tofu", "terraform"].into_iter().find(|program| exists(program));
    let mut terraform =
        command(program.context("neither `tofu` nor `terraform` is in PATH")?, &["providers", "schema", "-json"]);
    let directory = tempfile::tempdir()?;
    let (settings, main) = (directory.path().join("settings.tfrc"), directory.path().join("main.tf"));
    docs::write(&settings, format!("provider_installation {{\ndev_overrides {{\n{SOURCE:?} = {programs:?}\n}}\n}}\n"))?;
    docs::write(&main, format!("terraform {{\nrequired_providers {{\nacp = {{ source = {SOURCE:?} }}\n}}\n}}\n"))?;
    terraform.current_dir(directory.path()).env("TF_CLI_CONFIG_FILE", settings).env("CHECKPOINT_DISABLE", "1");
    let mut schemas: Value = serde_json::from_str(&output(&mut terraform)?)?;
    schemas["provider_schemas"].get_mut(SOURCE).map(Value::take).context("Terraform has not found the provider")
}

/// Returns the schema of the checkout in the form in which Terraform prints it.
fn linked_schema() -> Value {
    let block = |shape: &Shape| json!({ "block": { "attributes": describe_all(shape.attributes()) } });
    let [resources, data_sources] = [acp_core_terraform::resources(), acp_core_terraform::data_sources()]
        .map(|types| types.iter().map(|one| (one.name.clone(), block(&one.shape))).collect::<Value>());
    json!({
        "provider": block(&acp_core_terraform::settings()),
        "resource_schemas": resources,
        "data_source_schemas": data_sources,
    })
}

fn describe_all(attributes: &[Attribute]) -> Value {
    let describe = |Attribute { name, shape, origin, .. }: &Attribute| {
        let mut described = match (shape, shape.element()) {
            (Shape::Object(all), _) => nested(all, "single"),
            (Shape::List(_), Some(Shape::Object(all))) => nested(all, "list"),
            (Shape::Map(_), Some(Shape::Object(all))) => nested(all, "map"),
            _ => json!({ "type": shape.json_type() }),
        };
        described["required"] = json!(*origin == Origin::Required);
        described["optional"] = json!(matches!(origin, Origin::Optional | Origin::ServerSet));
        (name.clone(), described)
    };
    attributes.iter().map(describe).collect()
}

fn nested(attributes: &[Attribute], mode: &str) -> Value {
    json!({ "nested_type": { "attributes": describe_all(attributes), "nesting_mode": mode } })
}
