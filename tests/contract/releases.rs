//! Fast checks of the stored sites in `tests/releases`: they are unchanged and complete, and today's types keep each field of
//! format 2.

#[path = "releases/examples.rs"]
mod examples;

use std::{collections::BTreeSet, fs, path::PathBuf, process::Command};

use acp_wire_model::{
    notes::{NOTES, Notes, without_notes},
    runtime::Runtime,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

fn releases() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../releases")
}

fn read(path: &str) -> String {
    fs::read_to_string(releases().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the lines of a table as their columns, without comments.
fn rows(path: &str) -> Vec<Vec<String>> {
    let text = read(path);
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| line.split('\t').map(str::to_owned).collect())
        .collect()
}

fn formats() -> Vec<String> {
    rows("commits.tsv").into_iter().map(|row| row[0].clone()).collect()
}

fn objects(format: &str) -> Vec<Value> {
    serde_json::from_str(&read(&format!("{format}/objects.json"))).expect("a list of objects")
}

/// Returns the JSON pointers of all values that are neither lists nor objects.
fn pointers(value: &Value) -> Vec<String> {
    let below = |key: String, part| pointers(part).into_iter().map(move |rest| format!("/{key}{rest}"));
    match value {
        Value::Object(parts) => {
            parts.iter().flat_map(|(key, part)| below(key.replace('~', "~0").replace('/', "~1"), part)).collect()
        }
        Value::Array(all) => all.iter().enumerate().flat_map(|(at, one)| below(at.to_string(), one)).collect(),
        Value::Null => Vec::new(),
        _ => vec![String::new()],
    }
}

/// Whether a pointer is at or below a path of a schema, in which a star stands for any key.
fn is_below(pointer: &str, path: &str) -> bool {
    let mut keys = pointer.split('/');
    path.split('/').all(|wanted| keys.next().is_some_and(|key| wanted == "*" || wanted == key))
}

/// Finds an object that has a field of `fields.tsv`, and the pointer to the field.
fn find<'a>(objects: &'a [Value], field: &[String]) -> Option<(&'a Value, String)> {
    let mut of_kind = objects.iter().filter(|object| field[0] == "*" || object["kind"] == field[0]);
    of_kind.find_map(|one| Some((one, pointers(one).into_iter().find(|pointer| is_below(pointer, &field[1]))?)))
}

fn rewrite<T: Serialize + DeserializeOwned>(value: &Value) -> serde_json::Result<Value> {
    serde_json::to_value(T::deserialize(value)?)
}

macro_rules! rewrite_spec {
    ($(#[doc = $about:literal] $kind:ident $name:literal $plural:literal $spec:ty;)*) => {
        fn rewrite_spec(kind: &str, spec: &Value) -> serde_json::Result<Value> {
            match kind {
                $($name => rewrite::<$spec>(spec),)*
                _ => Err(serde::de::Error::custom("the kind is gone")),
            }
        }
    };
}
acp_wire_model::declared!(rewrite_spec);

/// Reads an object with today's types, and writes it again.
fn rewrite_object(object: &Value) -> serde_json::Result<Value> {
    let mut result = object.clone();
    result["spec"] = rewrite_spec(object["kind"].as_str().unwrap_or_default(), &without_notes(&object["spec"]))?;
    if let Some(notes) = object["spec"].get(NOTES) {
        result["spec"][NOTES] = rewrite::<Notes>(notes)?;
    }
    if let Some(runtime) = object.get("runtime") {
        result["runtime"] = rewrite::<Runtime>(runtime)?;
    }
    Ok(result)
}

#[test]
fn stored_sites_are_never_written_again() {
    let check = Command::new("sha256sum").args(["--check", "--strict", "SHA256SUMS"]).current_dir(releases()).output();
    let check = check.expect("sha256sum runs");
    assert!(check.status.success(), "restore these files from Git: {}", String::from_utf8_lossy(&check.stdout));
    let sums = read("SHA256SUMS");
    for format in formats() {
        let mut bytes = 0;
        for entry in fs::read_dir(releases().join(&format)).expect("each format has a site") {
            let entry = entry.expect("an entry");
            let name = format!("{format}/{}", entry.file_name().display());
            assert!(sums.lines().any(|line| line.ends_with(&format!("  {name}"))), "{name} has no digest");
            bytes += entry.metadata().expect("a file").len();
        }
        assert!(bytes < 2_000_000, "the site of format {format} has {bytes} bytes");
    }
}

#[test]
fn each_site_has_every_kind_and_field_of_its_format() {
    let mut wrong = Vec::new();
    for format in formats() {
        let (objects, fields) = (objects(&format), rows(&format!("{format}/fields.tsv")));
        let exceptions = rows("exceptions.tsv");
        let exceptions: Vec<_> = exceptions.iter().filter(|row| row[0] == format).collect();
        assert!(exceptions.iter().all(|row| row.len() == 4 && !row[3].is_empty()), "an exception has no reason");
        let covers = |row: &[String], field: &[String]| row[1] == field[0] && is_below(&field[1], &row[2]);
        let missing: Vec<_> = fields.iter().filter(|field| find(&objects, field).is_none()).collect();
        let unexplained = missing.iter().filter(|field| !exceptions.iter().any(|row| covers(row, field)));
        wrong.extend(unexplained.map(|field| format!("format {format} lacks {} {}", field[0], field[1])));
        let needless = exceptions.iter().filter(|row| !missing.iter().any(|field| covers(row, field)));
        wrong.extend(needless.map(|row| format!("format {format} needs no exception for {} {}", row[1], row[2])));
        let kinds: BTreeSet<&String> = fields.iter().map(|field| &field[0]).filter(|kind| *kind != "*").collect();
        let absent = kinds.into_iter().filter(|kind| !objects.iter().any(|object| object["kind"] == **kind));
        wrong.extend(absent.map(|kind| format!("format {format} has no {kind}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn todays_types_keep_each_field_and_value_of_format_2() {
    let objects = [objects("2"), examples::of_format_2()].concat();
    let mut wrong = Vec::new();
    for object in &objects {
        let name = format!("{} {}", object["kind"], object["name"]);
        match rewrite_object(object) {
            Ok(today) => {
                let lost = pointers(object).into_iter().filter(|at| today.pointer(at) != object.pointer(at));
                wrong.extend(lost.map(|at| format!("{name} loses {at}")));
            }
            Err(error) => wrong.push(format!("{name}: {error}")),
        }
    }
    for field in rows("2/fields.tsv") {
        let Some((object, pointer)) = find(&objects, &field) else {
            wrong.push(format!("no object and no example has {} {}", field[0], field[1]));
            continue;
        };
        for value in field.get(2).into_iter().flat_map(|values| values.split(',')) {
            let mut variant = object.clone();
            *variant.pointer_mut(&pointer).expect("the object has the field") = json!(value);
            wrong.extend(rewrite_object(&variant).err().map(|error| format!("{} {pointer}: {error}", field[0])));
        }
    }
    assert!(wrong.is_empty(), "stored data needs a new format with a migration:\n{}", wrong.join("\n"));
}
