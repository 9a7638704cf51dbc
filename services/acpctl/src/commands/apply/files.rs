//! Reads the objects in the files of `acpctl apply`.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use acp_base::{ByteSize, Failure, Name};
use acp_wire_model::{
    Kind,
    notes::{NOTES, Notes},
    resource::{KindInfo, secret_pointers},
};
use serde_json::{Map, Value, json};
use zlink::{idl::Type, introspect::Type as _};

use acp_core_compose::yaml;

/// Maximum depth of directories. It also ends a loop of symbolic links.
const DEPTH_MAX: usize = 8;

/// Keys that `show` prints in addition to kind, name and spec. They are ignored.
const IGNORED_KEYS: [&str; 8] = ["uid", "version", "runtime", "status", "stats", "reporter", "age_ms", "may"];

/// The specs in the files, by kind and name.
pub(super) type DesiredObjects = BTreeMap<(Kind, Name), Value>;

/// Reads these files and directories. Also returns a line for the plan about each field that comes from another file.
pub(super) fn read(paths: &[PathBuf]) -> Result<(DesiredObjects, Vec<String>), Failure> {
    let (mut objects, mut origins, mut notes) = (DesiredObjects::new(), BTreeMap::new(), Vec::new());
    for file in paths.iter().map(|path| files(path)).collect::<Result<Vec<_>, _>>()?.concat() {
        let text = crate::text_file::read(&file).map_err(|error| unreadable(&file, &error))?;
        let found = objects_in(&text).map_err(|failure| failure.context(file.display().to_string()))?;
        for (kind, name, mut spec) in found {
            if let Some(first) = origins.insert((kind, name.clone()), file.clone()) {
                let (first, second) = (first.display(), file.display());
                return Err(Failure::invalid(format!("{kind} {name} is in {first} and again in {second}: remove one")));
            }
            let included = include_files(kind, &mut spec, file.parent().unwrap_or(&file));
            let included = included.map_err(|failure| failure.context(format!("{kind} {name}")))?;
            notes.extend(included.into_iter().map(|note| format!("{kind} {name}: {note}")));
            objects.insert((kind, name), spec);
        }
    }
    Ok((objects, notes))
}

/// Replaces each `{file: PATH}` in place of a text with the content of that file, and describes what it has read.
///
/// No stored spec has this form, so the output of `show` cannot make its reader send a file to the cluster.
fn include_files(kind: Kind, spec: &mut Value, directory: &Path) -> Result<Vec<String>, Failure> {
    let (mut found, mut notes) = (Vec::new(), Vec::new());
    KindInfo::of(kind).into_iter().for_each(|about| find_files("", about.spec, spec, &mut found));
    let secrets = secret_pointers(kind, spec);
    for (pointer, path) in found {
        let path = directory.join(path);
        let is_verbatim = pointer.starts_with("/container/files/");
        let text = if is_verbatim { fs::read_to_string(&path) } else { crate::text_file::read(&path) };
        let text = text.map_err(|error| unreadable(&path, &error))?;
        // Editors end a password with a line break. The file of a container stays as it is.
        let is_password = secrets.contains(&format!("{pointer}/file")) && !is_verbatim;
        if let Some(value) = spec.pointer_mut(&pointer) {
            *value = json!(if is_password { text.trim_end_matches('\n') } else { &text });
        }
        notes.push(format!("{} is read from {}", pointer[1..].replace('/', "."), path.display()));
    }
    Ok(notes)
}

/// Lists the JSON pointers of the fields that are `{file: PATH}`, with their paths. The type decides, because a variable
/// can have the name `file` too.
fn find_files(pointer: &str, ty: &Type<'_>, value: &Value, found: &mut Vec<(String, String)>) {
    let Some(fields) = value.as_object() else { return };
    let below = |key: &str| format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"));
    match ty {
        Type::Optional(inner) => find_files(pointer, inner.inner(), value, found),
        Type::Map(part) => fields.iter().for_each(|(key, value)| find_files(&below(key), part.inner(), value, found)),
        Type::Object(known) => {
            for field in known.iter() {
                let key: &str = field.name();
                find_files(&below(key), field.ty(), &value[key], found);
            }
        }
        Type::String if fields.len() == 1 => {
            found.extend(value["file"].as_str().map(|path| (pointer.to_owned(), path.to_owned())));
        }
        _ => {}
    }
}

pub(super) fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::invalid(format!("cannot read {}: {error}", path.display()))
}

/// Lists the files at a path. A directory without any is an error, because `--prune` would delete everything.
fn files(path: &Path) -> Result<Vec<PathBuf>, Failure> {
    let found = if path.is_dir() { files_below(path, DEPTH_MAX)? } else { vec![path.to_owned()] };
    if found.is_empty() {
        return Err(Failure::invalid(format!("{} contains no .yaml, .yml or .json file", path.display())));
    }
    Ok(found)
}

fn files_below(directory: &Path, depth_left: usize) -> Result<Vec<PathBuf>, Failure> {
    let too_deep = || Failure::invalid(format!("{} is more than {DEPTH_MAX} directories deep", directory.display()));
    let depth_left = depth_left.checked_sub(1).ok_or_else(too_deep)?;
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(|error| unreadable(directory, &error))? {
        let entry = entry.map_err(|error| unreadable(directory, &error))?;
        let (path, is_hidden) = (entry.path(), entry.file_name().as_encoded_bytes().starts_with(b"."));
        if !is_hidden && path.is_dir() {
            found.extend(files_below(&path, depth_left)?);
        } else if !is_hidden && path.extension().is_some_and(|end| end == "yaml" || end == "yml" || end == "json") {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

/// Returns the objects of a file. Each document is an object or a list of objects.
pub(crate) fn objects_in(text: &str) -> Result<Vec<(Kind, Name, Value)>, Failure> {
    let mut documents = yaml::read(text).map_err(Failure::invalid)?;
    documents.retain(|document| !document.is_null());
    if documents.is_empty() {
        // A template that has failed often leaves an empty file, and `--prune` would delete its objects.
        return Err(Failure::invalid("the file is empty: remove it, or write [] for no objects"));
    }
    let listed = |document| if let Value::Array(objects) = document { objects } else { vec![document] };
    documents.into_iter().flat_map(listed).map(object).collect()
}

fn object(mut document: Value) -> Result<(Kind, Name, Value), Failure> {
    let Some((kind, name)) = document["kind"].as_str().zip(document["name"].as_str()) else {
        return Err(Failure::invalid("each object needs the keys kind and name"));
    };
    let kind: Kind = kind.parse()?;
    let name: Name = name.parse().map_err(|error| Failure::invalid(format!("{kind} {name:?}: {error}")))?;
    let wrong = |reason: String| Failure::invalid(format!("{kind} {name}: {reason}"));
    let about = KindInfo::of(kind).filter(|_| kind.is_created_by_tools() || kind == Kind::Image);
    let about = about.ok_or_else(|| wrong("objects of this kind cannot be applied from files".to_owned()))?;
    // `show` also prints the reports of the nodes. A list of names under this key is a setting with a wrong indentation.
    let has_reports = document["nodes"].as_array().is_some_and(|nodes| nodes.iter().all(Value::is_object));
    let is_known = |key: &&String| {
        ["kind", "name", "spec"].iter().chain(&IGNORED_KEYS).any(|known| known == key)
            || (*key == "nodes" && has_reports)
    };
    if let Some(key) = document.as_object().into_iter().flat_map(Map::keys).find(|key| !is_known(key)) {
        return Err(wrong(format!("{key} is not a key of an object; its settings belong below spec")));
    }
    let mut spec = typed("spec", about.spec, document["spec"].take()).map_err(wrong)?;
    if let Some(notes) = spec.get_mut(NOTES) {
        *notes = typed("spec.notes", Notes::TYPE, notes.take()).map_err(wrong)?;
    }
    Ok((kind, name, spec))
}

/// Converts the texts in a value to the type of their field. The cluster reports unknown fields and other mistakes.
pub(super) fn typed(path: &str, ty: &Type<'_>, value: Value) -> Result<Value, String> {
    let field = |key: String, ty: Option<&Type<'_>>, value| match ty {
        Some(ty) => typed(&format!("{path}.{key}"), ty, value).map(|value| (key, value)),
        None => Ok((key, value)),
    };
    match (ty, value) {
        (Type::Optional(inner), value) => typed(path, inner.inner(), value),
        // A part or a tag needs no value.
        (Type::Object(_), Value::Null) => Ok(json!({})),
        (Type::String, Value::Null) => Ok(json!("")),
        (Type::Object(known), Value::Object(fields)) => {
            let ty = |key: &str| known.iter().find(|field| *field.name() == *key).map(|field| field.ty());
            let given = fields.into_iter().filter(|(_key, value)| !value.is_null());
            given.map(|(key, value)| field(key.clone(), ty(&key), value)).collect()
        }
        (Type::Map(part), Value::Object(parts)) => {
            parts.into_iter().map(|(name, value)| field(name, Some(part.inner()), value)).collect()
        }
        (Type::Array(item), Value::Array(items)) => {
            items.into_iter().map(|one| typed(path, item.inner(), one)).collect()
        }
        (Type::Int, Value::String(text)) if path.ends_with("_bytes") => {
            text.parse::<ByteSize>().map(|size| json!(size)).map_err(|error| format!("{path}: {error}"))
        }
        (Type::Int | Type::Float, Value::String(text)) => {
            text.parse().map(Value::Number).map_err(|_error| format!("{path}: {text:?} is not a number"))
        }
        (Type::Bool, Value::String(text)) => match text.as_str() {
            "true" | "yes" => Ok(json!(true)),
            "false" | "no" => Ok(json!(false)),
            _ => Err(format!("{path}: write true or false, not {text:?}")),
        },
        (_, value) => Ok(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalars_are_parsed_according_to_the_field_type() {
        let text = "kind: system\nname: 7\nuid: x\nspec:\n  cpus: 2\n  memory_bytes: 1GiB\n  autostart: yes\n  cd:\n  \
                    nics: {lan: }\n  notes: {tags: {prod: , rack: 010, eu: no}}\n";
        let notes = json!({"tags": {"prod": "", "rack": "010", "eu": "no"}});
        let spec = json!({"cpus": 2, "memory_bytes": 1 << 30, "autostart": true, "nics": {"lan": {}}, "notes": notes});
        assert_eq!(objects_in(text), Ok(vec![(Kind::System, "7".parse().expect("a name"), spec)]));
        assert_eq!(objects_in("[]"), Ok(vec![]));
        objects_in("{kind: pool, name: a, spec: {}, nodes: [{node: n1}]}").expect("as `pool show` prints it");
    }

    #[test]
    fn only_an_explicit_reference_reads_a_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let (secret, file) = (directory.path().join("secret"), directory.path().join("c.yaml"));
        fs::write(&secret, "hush\n").expect("written");
        let applied = |spec: &Value| {
            fs::write(&file, json!({"kind": "system", "name": "c", "spec": spec}).to_string()).expect("written");
            let (objects, notes) = read(std::slice::from_ref(&file)).expect("valid");
            (objects.into_values().next().expect("one object"), notes)
        };
        let at = format!("@{}", secret.display());
        for env in [json!({"LOGO": at, "ROOM": "@channel", "TWO": "@@x"}), json!({"file": secret})] {
            let stored = json!({"container": {"env": env, "files": {"file": {"path": "a", "content": at}}}});
            assert_eq!(applied(&stored), (stored, vec![]));
        }
        let from = json!({"file": "secret"});
        let (spec, notes) =
            applied(&json!({"container": {"env": {"KEY": from}, "files": {"a": {"path": "a", "content": from}}}}));
        assert_eq!(
            spec,
            json!({"container": {"env": {"KEY": "hush"}, "files": {"a": {"path": "a", "content": "hush\n"}}}})
        );
        assert_eq!(notes[0], format!("system c: container.env.KEY is read from {}", secret.display()));
    }

    #[test]
    fn mistakes_are_refused() {
        for (text, reason) in [
            ("# nothing\n", "the file is empty"),
            ("name: web", "needs the keys kind and name"),
            ("{kind: system, name: web, cpus: 2}", "system web: cpus is not a key"),
            ("{kind: system, name: web, spec: {cpus: two}}", "spec.cpus: \"two\" is not a number"),
            ("{kind: pool, name: a, nodes: [n1]}", "pool a: nodes is not a key"),
            ("{kind: node, name: n1}", "cannot be applied"),
        ] {
            let message = objects_in(text).expect_err(text).message;
            assert!(message.contains(reason), "{text}: {message}");
        }
    }
}
