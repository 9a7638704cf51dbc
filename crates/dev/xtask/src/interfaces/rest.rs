//! Reads the REST API from its OpenAPI document. A test of the service `api` keeps that file up to date.

use anyhow::Result;
use serde_json::Value;

use super::{
    Product,
    json_schema::{Document, elements, entries},
    model::{Interface, OUTPUT, Record, Type},
};
use crate::docs;

pub(super) fn read(product: &Product<'_>) -> Result<Interface> {
    Ok(convert(&serde_json::from_str(&docs::read(&product.sources.join("services/webapi/ui/openapi.json"))?)?))
}

fn convert(root: &Value) -> Interface {
    let document = Document { root, keeps_names: true };
    let mut interface = Interface::default();
    for (path, methods) in entries(&root["paths"]) {
        for (method, described) in entries(methods) {
            let name = format!("{} {path}", method.to_uppercase());
            interface.root.insert(name, Type::object(operation(document, described)));
        }
    }
    for (name, response) in entries(&root["components"]["responses"]) {
        interface.root.insert(format!("{OUTPUT} {name}"), content(document, response));
    }
    let schemas = entries(&root["components"]["schemas"]);
    interface.records = schemas.filter_map(|(name, schema)| Some((name.clone(), document.record(schema)?))).collect();
    interface
}

fn operation<'a>(document: Document<'a>, described: &'a Value) -> Record {
    let parameters = elements(&described["parameters"]).map(|one| document.resolve(one)).map(|one| {
        let name = one["name"].as_str().unwrap_or_default().to_owned();
        (name, document.convert(&one["schema"]).required_if(one["required"] == true))
    });
    let mut members = Record::from([("parameter".to_owned(), Type::object(parameters.collect()))]);
    // Generated clients name their functions after it.
    members.extend(described["operationId"].as_str().map(|id| (format!("id {id}"), Type::default())));
    if let Some(body) = described.get("requestBody") {
        members.insert("body".to_owned(), content(document, body).required_if(body["required"] == true));
    }
    // Shared responses are entry points of their own.
    for (status, response) in entries(&described["responses"]).filter(|(_, response)| response["$ref"].is_null()) {
        let headers = entries(&response["headers"]);
        members.extend(headers.map(|(name, _header)| (format!("{OUTPUT} {status} {name}"), Type::default())));
        members.insert(format!("{OUTPUT} {status}"), content(document, response));
    }
    members
}

/// Returns the type of a body. Its labels begin with the media type, unless that is JSON.
fn content<'a>(document: Document<'a>, body: &'a Value) -> Type {
    let types = entries(&body["content"]).map(|(media_type, described)| {
        let converted = document.convert(&described["schema"]);
        if media_type == "application/json" { converted } else { converted.within(&format!("{media_type} ")) }
    });
    types.fold(Type::default(), Type::or)
}

#[cfg(test)]
mod tests {
    use super::{super::comparison::breaks, *};
    use crate::command::workspace;

    #[test]
    fn a_renamed_field_and_a_newly_required_parameter_are_breaks() {
        let text = docs::read(&workspace().join("services/webapi/ui/openapi.json")).expect("the document");
        let mut document: Value = serde_json::from_str(&text).expect("JSON");
        let old = convert(&document);
        let fields = document["components"]["schemas"]["ZoneSpec"]["properties"].as_object_mut().expect("fields");
        let domain = fields.remove("domain").expect("a field of zones");
        fields.insert("suffix".to_owned(), domain);
        let parameters = document["paths"]["/v1/zones"]["get"]["parameters"].as_array_mut().expect("parameters");
        parameters.push(serde_json::json!({"name": "scope", "required": true}));
        let found: Vec<String> = breaks(&old, &convert(&document)).into_keys().collect();
        assert_eq!(found, ["GET /v1/zones parameter scope", "ZoneSpec domain"]);
    }
}
