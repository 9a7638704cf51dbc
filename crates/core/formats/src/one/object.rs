//! The spec of a declared object.

use std::cell::RefCell;

use acp_base::lenient::LenientDeserializer;
use acp_wire_model::{
    Kind,
    message::ALARM,
    notes::{NOTES, Notes},
    runtime::Runtime,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{
    conditions,
    names::{Fields, renamed_value},
    system,
};
use crate::MigrationError;

/// An object in format 2.
#[derive(Clone, Debug, PartialEq)]
pub struct ConvertedObject {
    /// Kind of the object.
    pub kind: Kind,
    /// The spec with its notes, as the cluster stores it.
    pub spec: Value,
    /// The fields that have left the spec.
    pub runtime: Runtime,
}

/// Converts a whole spec. Its references stay as they are, names or IDs. Where a default has changed, the result has the old value.
///
/// # Errors
/// If format 1 has no such kind, field or value, and for a pool on a SAN or on RBD.
pub fn object(kind: &str, name: &str, spec: Value) -> Result<ConvertedObject, MigrationError> {
    convert(kind, spec).map_err(|reason| MigrationError { what: format!("{kind} {name}"), reason })
}

/// Returns whether a spec has a field or a value that only format 1 has. Many specs are valid in both formats, so `false` proves
/// nothing.
pub fn is_format_1(kind: &str, spec: &Value) -> bool {
    let Ok((kind, fields)) = declared(kind) else { return false };
    let has_leftover =
        || spec["disks"].as_object().into_iter().flatten().any(|(_, disk)| !disk["leftover_in"].is_null());
    fields.moved().any(|(old, _path)| !spec[old].is_null())
        || match kind {
            Kind::System => has_leftover(),
            Kind::Pipeline => spec["start"].as_str().is_some_and(|start| renamed_value(kind, "start", start) != start),
            Kind::Upgrade => !spec["work"]["back"].is_null(),
            Kind::Node => !spec["maintenance"]["turn"]["work"]["back"].is_null(),
            _ => false,
        }
}

pub(super) fn declared(kind: &str) -> Result<(Kind, Fields), String> {
    let known = kind.parse().ok().and_then(|kind| Some((kind, Fields::of(kind)?)));
    known.ok_or_else(|| "that format has no such kind".to_owned())
}

fn convert(kind: &str, spec: Value) -> Result<ConvertedObject, String> {
    let (kind, fields) = declared(kind)?;
    let (mut spec, runtime) = rename(kind, fields, spec)?;
    if kind == Kind::Pool && (spec["driver"] == "lvm" || spec["driver"] == "rbd") {
        return Err(
            "pools on a SAN or on RBD have another layout now; with the old version, move its disks to another pool, and delete it: \
            acpctl system move-disk SYSTEM DISK POOL"
                .to_owned(),
        );
    }
    keep_defaults(kind, &mut spec);
    let notes = spec.as_object_mut().and_then(|fields| fields.remove(NOTES));
    let mut spec = stored_form(kind, &spec)?;
    if let Some(mut notes) = notes {
        read::<Notes>(&notes)?;
        if kind == Kind::Share && !notes["tags"]["stack"].is_null() {
            // A stack would look for the files of its volume in a directory of the share.
            notes["tags"]["files-at-top"] = json!("");
        }
        spec[NOTES] = notes;
    }
    Ok(ConvertedObject { kind, spec, runtime: read(&runtime)? })
}

/// Gives the fields of a spec their new paths, types and values. Returns the spec and the runtime state.
pub(super) fn rename(kind: Kind, fields: Fields, spec: Value) -> Result<(Value, Value), String> {
    let Value::Object(old) = spec else { return Err("its spec is not an object".to_owned()) };
    let mut new = json!({ "spec": {}, "runtime": {} });
    for (field, value) in old.into_iter().filter(|(_field, value)| !value.is_null()) {
        let path = fields.path(&field).ok_or_else(|| unknown_field(&field))?;
        let renamed = value.as_str().map(|text| json!(renamed_value(kind, &field, text)));
        *path.split('.').fold(&mut new, |part, key| &mut part[key]) = renamed.unwrap_or(value);
    }
    let (mut spec, mut runtime) = (new["spec"].take(), new["runtime"].take());
    let takes_alarms = spec["inputs"].as_array().is_some_and(|inputs| inputs.contains(&json!(ALARM)));
    match kind {
        Kind::System => system::convert_types(&mut spec, &mut runtime),
        Kind::Firewall => convert_ports(&mut spec),
        Kind::Schedule => change_text(&mut spec, "systems", |text| conditions::on_objects(Kind::System, text)),
        Kind::Rule => {
            let checked: Kind = read(&spec["object_kind"])?;
            change_text(&mut spec, "condition", |text| conditions::on_objects(checked, text));
        }
        Kind::Mute => change_text(&mut spec, "filter", conditions::on_alarms),
        Kind::Pipeline if takes_alarms => change_text(&mut spec, "filter", conditions::on_alarms),
        Kind::Upgrade => convert_work(spec.get_mut("work")),
        Kind::Node => convert_work(spec.pointer_mut("/maintenance/turn/work")),
        _ => {}
    }
    Ok((spec, runtime))
}

/// Writes the old value of each default that has changed.
fn keep_defaults(kind: Kind, spec: &mut Value) {
    match kind {
        Kind::System => system::keep_defaults(spec),
        // Other networks could connect to the guests behind NAT.
        Kind::Network if !spec["address"].is_null() && spec["nat"] != false => spec["reachable"] = json!(true),
        // A new window would get the time zone of its node.
        Kind::Window => spec["time_zone"] = json!("UTC"),
        // No copies of systems were started to test their backups.
        Kind::Schedule if !spec["backup"].is_null() => spec["test_every_s"] = json!(0),
        _ => {}
    }
}

/// Lists the named parts in a field, like the disks of a system.
pub(super) fn parts<'a>(
    spec: &'a mut Value,
    field: &str,
) -> impl Iterator<Item = (&'a String, &'a mut Value)> + use<'a> {
    spec.get_mut(field).and_then(Value::as_object_mut).into_iter().flatten()
}

fn convert_ports(firewall: &mut Value) {
    for port in
        parts(firewall, "rules").filter_map(|(_name, rule)| rule.get_mut("port")).filter(|port| port.is_number())
    {
        *port = json!(port.to_string());
    }
}

fn convert_work(work: Option<&mut Value>) {
    if let Some(work) = work.and_then(Value::as_object_mut)
        && let Some(is_rollback) = work.remove("back")
    {
        work.insert("rollback".to_owned(), is_rollback);
    }
}

fn change_text(spec: &mut Value, field: &str, change: impl Fn(&str) -> String) {
    if let Some(Value::String(text)) = spec.get_mut(field) {
        *text = change(text);
    }
}

/// Reads a value, in which null means absent. Fails for an unknown field at any depth.
fn read<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
    let unknown = RefCell::default();
    let read = serde_path_to_error::deserialize(LenientDeserializer { value, unknown: &unknown, hides_null: true });
    match unknown.into_inner().first() {
        Some(unknown) => Err(unknown_field(&unknown.key)),
        None => read.map_err(|error| error.to_string()),
    }
}

fn unknown_field(field: &str) -> String {
    format!("that format has no field {field:?}")
}

macro_rules! stored_form {
    ($(#[doc = $about:literal] $kind:ident $name:literal $plural:literal $spec:ty;)*) => {
        /// Reads a spec with the type of its kind, and returns it as that type writes it.
        fn stored_form(kind: Kind, spec: &Value) -> Result<Value, String> {
            match kind {
                $(Kind::$kind => read::<$spec>(spec).map(|spec| json!(spec)),)*
                _ => Err("objects of that kind have no spec".to_owned()),
            }
        }
    };
}

acp_wire_model::declared!(stored_form);
