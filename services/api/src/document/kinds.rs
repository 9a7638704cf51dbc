//! Hints for the pages and forms of declared kinds.
//!
//! Defaults and references are not listed anywhere: they are found by parsing small example specs, so they always match
//! the types.

use acp_base::Name;
use acp_wire_model::{
    Kind, merge,
    resource::{KindInfo, Resource},
    section::flat_fields,
};
use serde_json::{Value, json};
use utoipa::ToSchema;

use super::fields::{Property, definition, properties, title};

/// The name in an example whose use is tested. All other texts are [`FILLER`].
const PROBE: &str = "probe";
const FILLER: &str = "a";

/// Parses a spec, and returns it as it is stored, with the kind of which it names the object [`PROBE`].
type Parse = fn(&Value) -> Option<(Value, Option<Kind>)>;

fn parse<K: Resource>(spec: &Value) -> Option<(Value, Option<Kind>)> {
    let mut spec = spec.clone();
    // A request may leave it out, but the type needs it.
    if K::KIND == Kind::System && spec["node"].is_null() {
        spec["node"] = FILLER.into();
    }
    let mut spec = K::deserialize(spec).ok()?;
    let mut found = None;
    spec.names(&mut |kind, name: &mut Name| found = found.or((name.as_str() == PROBE).then_some(kind)));
    Some((serde_json::to_value(spec).ok()?, found))
}

/// The parts of a kind that depend on the type of its spec.
struct KindSchema {
    kind: Kind,
    /// Pointer to the schema of its spec.
    root: String,
    immutable: &'static [&'static str],
    read_only: &'static [&'static str],
    parse: Parse,
}

macro_rules! kinds {
    ($(#[doc = $about:literal] $kind:ident $name:literal $plural:literal $spec:ty;)*) => {
        fn kinds() -> Vec<KindSchema> {
            vec![$(KindSchema {
                kind: Kind::$kind,
                root: format!("/{}", <$spec as ToSchema>::name()),
                immutable: <$spec as Resource>::IMMUTABLE,
                read_only: <$spec as Resource>::READ_ONLY,
                parse: parse::<$spec>,
            }),*]
        }
    };
}

acp_wire_model::declared!(kinds);

/// Adds the hints to the specs of all declared kinds.
pub(super) fn annotate(schemas: &mut Value) {
    for kind in kinds() {
        let info = KindInfo::of(kind.kind).expect("the kind is declared");
        for property in properties(schemas, &kind.root, &[]) {
            let mut hints = property.hints(schemas);
            for (key, hint) in kind.hints(schemas, info, &property).into_iter().filter(|(_key, hint)| !hint.is_null()) {
                hints[key] = hint;
            }
            property.add(schemas, &hints);
        }
        let column = |(heading, pointer): &(&str, &str)| json!({ "title": title(heading), "pointer": pointer });
        let mut order: Vec<_> =
            flat_fields(info.spec).iter().filter_map(|field| field.path.split('.').next().map(str::to_owned)).collect();
        order.dedup();
        let hints = json!({
            "x-kind": info.kind,
            "x-plural": info.plural,
            "x-summary": info.description.trim(),
            "x-page": page(info.kind),
            "x-columns": info.columns.iter().map(column).collect::<Vec<_>>(),
            "x-leaves": info.leaves,
            "x-order": order,
        });
        schemas.pointer_mut(&kind.root).into_iter().for_each(|spec| merge(spec, &hints));
    }
}

/// Returns the page of the web interface that lists the objects of a kind.
fn page(kind: Kind) -> &'static str {
    match (kind, kind.owner().unwrap_or_default()) {
        (Kind::System | Kind::Manifest | Kind::Stack | Kind::TemplateList, _) => "systems",
        (Kind::Schedule, _) | (_, "backup") => "protection",
        (Kind::Alarm | Kind::Mute | Kind::Rule, _) => "alarms",
        (_, "network" | "dns" | "ingress") => "network",
        (_, "storage") => "storage",
        (_, "auth") => "access",
        _ => "nodes",
    }
}

/// Returns the smallest value of a schema that has `leaf` at `path`.
fn example(schemas: &Value, pointer: &str, path: &[String], leaf: Option<&Value>) -> Value {
    let pointer = definition(schemas, pointer);
    let schema = schemas.pointer(&pointer).unwrap_or(&Value::Null);
    if let (true, Some(leaf)) = (path.is_empty(), leaf) {
        return leaf.clone();
    }
    let mut value = match schema["type"].as_str().or(schema["type"][0].as_str()) {
        Some("object") => json!({}),
        Some("array") => json!([]),
        Some("boolean") => json!(false),
        Some("integer") => json!(schema["minimum"].as_u64().unwrap_or(0)),
        _ => schema["enum"].get(0).cloned().unwrap_or_else(|| json!(FILLER)),
    };
    for name in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        value[name] = example(schemas, &format!("{pointer}/properties/{name}"), &[], None);
    }
    match path.split_first() {
        Some((key, rest)) if key == "*" => {
            value[FILLER] = example(schemas, &format!("{pointer}/additionalProperties"), rest, leaf);
        }
        Some((key, rest)) => value[key] = example(schemas, &format!("{pointer}/properties/{key}"), rest, leaf),
        None => {}
    }
    value
}

impl KindSchema {
    /// Returns the hints for a field of the spec. Those that do not apply are null.
    fn hints(&self, schemas: &Value, info: &KindInfo, property: &Property) -> [(&'static str, Value); 7] {
        let path = property.path.join(".");
        let is_in = |fields: &[&str]| fields.contains(&path.as_str());
        let flag = |is_set: bool| json!(is_set.then_some(true));
        let column = format!("/spec/{}/", property.path.join("/"));
        let is_column = info.columns.iter().any(|(_heading, pointer)| format!("{pointer}/").starts_with(&column));
        let is_chosen = (is_in(self.immutable) || is_in(self.kind.secrets())) && !is_in(info.server_set);
        let referred = |leaf: Value| (self.parse)(&example(schemas, &self.root, &property.path, Some(&leaf)))?.1;
        let part = format!("{}/additionalProperties", definition(schemas, &property.pointer));
        // Other texts can contain names too, such as the peer of a firewall rule, but they need not.
        let is_name = definition(schemas, &property.pointer) == "/Name";
        let names = if is_name { json!(PROBE) } else { json!([PROBE]) };
        [
            ("default", if is_in(info.server_set) { Value::Null } else { json!(self.default_of(schemas, property)) }),
            ("readOnly", flag(is_in(self.read_only))),
            ("x-immutable", flag(is_in(self.immutable))),
            ("x-secret", flag(is_in(self.kind.secrets()))),
            ("x-group", json!((is_column || is_chosen).then_some("main"))),
            ("x-ref", json!(referred(names))),
            ("x-key-ref", json!(referred(json!({ PROBE: example(schemas, &part, &[], None) })))),
        ]
    }

    /// Returns the value that a field has if it is left out: the one that is stored then, or the one that is never stored.
    fn default_of(&self, schemas: &Value, property: &Property) -> Option<Value> {
        let (name, parent) = property.path.split_last()?;
        let pointer = format!("/{}", property.path.join("/").replace('*', FILLER));
        let stored = |spec: &Value| Some((self.parse)(spec)?.0.pointer(&pointer).cloned());
        let without = example(schemas, &self.root, parent, None);
        if without.pointer(&pointer).is_some() || name == acp_wire_model::notes::NOTES {
            return None;
        }
        let schema = schemas.pointer(&definition(schemas, &property.pointer))?;
        let choices = if schema["type"] == "boolean" { json!([false, true]) } else { schema["enum"].clone() };
        let is_omitted =
            |choice: &&Value| stored(&example(schemas, &self.root, &property.path, Some(choice))) == Some(None);
        let default = stored(&without)?.or_else(|| choices.as_array()?.iter().find(is_omitted).cloned())?;
        (default.is_boolean() || default.is_number() || default.as_str().is_some_and(|text| !text.is_empty()))
            .then_some(default)
    }
}
