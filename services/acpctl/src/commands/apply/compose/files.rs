//! Reads the files of a compose project: replaces variables, and merges overrides.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use acp_base::{Failure, Name};
use serde_json::{Map, Value, json};

use super::super::{files::unreadable, yaml};

/// Usual names of a compose file in a directory, by priority.
const NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];

/// Keys of a service whose value is a mapping, or a list of `NAME=VALUE` or `NAME`.
const MAPPINGS: [&str; 5] = ["environment", "labels", "sysctls", "networks", "depends_on"];

/// Keys whose lists are replaced by an override. Other lists are extended.
const REPLACED: [&str; 3] = ["command", "entrypoint", "test"];

/// Maximum nesting of variables in default values.
const DEPTH_MAX: usize = 16;

pub(crate) type Variables = BTreeMap<String, String>;

/// The merged files of a project.
#[derive(Debug)]
pub(crate) struct Project {
    pub(crate) name: Name,
    /// Whether nobody has chosen the name.
    pub(super) is_named_after_directory: bool,
    /// Directory that relative paths begin in.
    pub(super) directory: PathBuf,
    pub(super) document: Value,
    pub(super) variables: Variables,
    pub(super) notes: Vec<String>,
}

/// Returns the compose files at these paths, or `None` if the first one is not a compose file. A file with a usual name
/// is followed by its override.
pub(crate) fn find(paths: &[PathBuf]) -> Result<Option<Vec<PathBuf>>, Failure> {
    let Some((first, rest)) = paths.split_first() else { return Ok(None) };
    let file = if first.is_dir() {
        NAMES.iter().map(|name| first.join(name)).find(|file| file.exists())
    } else {
        Some(first.clone())
    };
    let Some(file) = file else { return Ok(None) };
    let document = document(&file)?;
    if document.get("services").is_none() || document.get("kind").is_some() {
        return Ok(None);
    }
    let is_usual = rest.is_empty() && NAMES.iter().any(|name| file.ends_with(name));
    let overrides = ["override.yaml", "override.yml"].map(|end| file.with_extension(end));
    let overrides = overrides.into_iter().find(|file| is_usual && file.exists());
    Ok(Some([file].into_iter().chain(overrides).chain(rest.iter().cloned()).collect()))
}

fn document(file: &Path) -> Result<Value, Failure> {
    let text = fs::read_to_string(file).map_err(|error| unreadable(file, &error))?;
    let documents = yaml::read(&text).map_err(|reason| Failure::invalid(format!("{}: {reason}", file.display())))?;
    Ok(documents.into_iter().next().unwrap_or_default())
}

/// Reads a project. Variables come from the environment, and then from `.env` beside the first file.
pub(crate) fn read(files: &[PathBuf], name: Option<&Name>, environment: Variables) -> Result<Project, Failure> {
    let first = files.first().map_or(Path::new("."), PathBuf::as_path);
    let absolute = std::path::absolute(first).map_err(|error| unreadable(first, &error))?;
    let directory = absolute.parent().unwrap_or(&absolute).canonicalize().map_err(|error| unreadable(first, &error))?;
    let (dot_env, mut notes) = (directory.join(".env"), Vec::new());
    let mut variables =
        if dot_env.is_file() { env_file(&dot_env, &environment, &mut notes)? } else { Variables::new() };
    variables.extend(environment);
    let mut merged = json!({});
    for file in files {
        let mut document = document(file)?;
        let replaced = replace_all(&mut document, &variables, &mut notes);
        replaced.map_err(|reason| Failure::invalid(format!("{}: {reason}", file.display())))?;
        let services = document.get_mut("services").and_then(Value::as_object_mut);
        services.into_iter().flat_map(Map::values_mut).for_each(use_mappings);
        merge(&mut merged, document, "");
    }
    let given = name.map(Name::as_str).or(variables.get("COMPOSE_PROJECT_NAME").map(String::as_str));
    let given = given.or(merged["name"].as_str());
    let is_named_after_directory = given.is_none();
    let text = given.or(directory.file_name().and_then(|name| name.to_str()));
    let name = text.unwrap_or_default().to_ascii_lowercase().parse().map_err(|error| {
        Failure::invalid(format!(
            "{:?} cannot be the name of the stack: {error}; add --manifest NAME",
            text.unwrap_or_default()
        ))
    })?;
    notes.sort();
    notes.dedup();
    Ok(Project { name, is_named_after_directory, directory, document: merged, variables, notes })
}

/// Converts the lists of a service that stand for mappings.
fn use_mappings(service: &mut Value) {
    let pair = |item: &Value| {
        let text = item.as_str().unwrap_or_default();
        text.split_once('=')
            .map_or_else(|| (text.to_owned(), Value::Null), |(key, value)| (key.to_owned(), json!(value)))
    };
    for key in MAPPINGS {
        if let Some(value) = service.get_mut(key)
            && let Some(items) = value.as_array()
        {
            *value = Value::Object(items.iter().map(pair).collect());
        }
    }
}

fn merge(old: &mut Value, new: Value, key: &str) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            new.into_iter().for_each(|(key, value)| merge(old.entry(&key).or_insert(Value::Null), value, &key));
        }
        (Value::Array(old), Value::Array(new)) if !REPLACED.contains(&key) => {
            old.retain(|item| !new.contains(item));
            old.extend(new);
        }
        (Value::Object(_), Value::Null) => {}
        (old, new) => *old = new,
    }
}

/// Reads a file with lines like `NAME=value`. `known` are the variables that its values can use.
pub(super) fn env_file(file: &Path, known: &Variables, notes: &mut Vec<String>) -> Result<Variables, Failure> {
    let text = fs::read_to_string(file).map_err(|error| unreadable(file, &error))?;
    parse_env(&text, known, notes).map_err(|reason| Failure::invalid(format!("{}: {reason}", file.display())))
}

fn parse_env(text: &str, known: &Variables, notes: &mut Vec<String>) -> Result<Variables, String> {
    let (mut found, mut rest) = (Variables::new(), text.trim_start_matches('\u{feff}').replace("\r\n", "\n"));
    while let Some(line) = rest.trim_start().lines().next() {
        let (start, entry) = (rest.trim_start(), line.split_once('=').filter(|_| !line.starts_with('#')));
        let Some((name, value)) = entry else {
            found.extend(known.get_key_value(line.trim()).map(|(name, value)| (name.clone(), value.clone())));
            rest = start[line.len()..].to_owned();
            continue;
        };
        let from = &start[line.len() - value.trim_start().len()..];
        let name = name.trim_start_matches("export ").trim().to_owned();
        let all = found.clone().into_iter().chain(known.clone()).collect();
        let mut unset = Vec::new();
        let mut replace = |text: &str| replace(text, &all, &mut unset, DEPTH_MAX);
        let (value, after) = match from.chars().next() {
            Some(quote @ ('"' | '\'')) => {
                let (value, after) =
                    quoted(&from[1..], quote).ok_or_else(|| format!("{name}: a quote is not closed"))?;
                (
                    if quote == '"' { replace(&value)? } else { value },
                    after.split_once('\n').map_or("", |(_, next)| next),
                )
            }
            _ => (replace(value.split(" #").next().unwrap_or_default().trim())?, &start[line.len()..]),
        };
        // The name of the unset variable may be a part of a password.
        if !unset.is_empty() {
            notes.push(format!(
                "{name} refers to a variable that is not set; to keep a $, put the value in single quotes"
            ));
        }
        found.insert(name, value);
        rest = after.to_owned();
    }
    Ok(found)
}

/// Splits a text at the closing quote. In single quotes, only the quote itself can be escaped.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let (mut value, mut characters) = (String::new(), text.chars());
    loop {
        match characters.next()? {
            end if end == quote => return Some((value, characters.as_str())),
            '\\' if quote == '"' => match characters.next()? {
                'n' => value.push('\n'),
                't' => value.push('\t'),
                '$' => value.push_str("$$"),
                same @ ('"' | '\\') => value.push(same),
                other => value.extend(['\\', other]),
            },
            '\\' if characters.as_str().starts_with(quote) => value.extend(characters.next()),
            other => value.push(other),
        }
    }
}

fn replace_all(value: &mut Value, variables: &Variables, notes: &mut Vec<String>) -> Result<(), String> {
    match value {
        Value::String(text) => *text = replace(text, variables, notes, DEPTH_MAX)?,
        Value::Array(items) => items.iter_mut().try_for_each(|item| replace_all(item, variables, notes))?,
        Value::Object(fields) => fields.values_mut().try_for_each(|field| replace_all(field, variables, notes))?,
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    Ok(())
}

/// Replaces `$NAME`, `${NAME}`, and the forms with `-`, `?` and `+`. `$$` is a dollar sign.
fn replace(text: &str, variables: &Variables, notes: &mut Vec<String>, depth: usize) -> Result<String, String> {
    let depth = depth.checked_sub(1).ok_or("variables are nested too deeply")?;
    let name_end =
        |text: &str| text.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').unwrap_or(text.len());
    let (mut done, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        done.push_str(before);
        let inner;
        (inner, rest) = match after.strip_prefix('{') {
            Some(open) => braced(open).ok_or("a ${ is not closed; write $$ for a dollar sign")?,
            None if after.starts_with(|letter: char| letter.is_ascii_alphabetic() || letter == '_') => {
                after.split_at(name_end(after))
            }
            None => {
                done.push('$');
                rest = after.strip_prefix('$').unwrap_or(after);
                continue;
            }
        };
        let (name, form) = inner.split_at(name_end(inner));
        let value = variables.get(name).filter(|value| !(form.starts_with(':') && value.is_empty()));
        let mut other = form.strip_prefix(':').unwrap_or(form).chars();
        match (other.next(), value) {
            (None | Some('-' | '?'), Some(value)) => done.push_str(value),
            (None, None) => notes.push(format!("the variable {name} is not set, so it is empty")),
            (Some('-'), None) | (Some('+'), Some(_)) => {
                done.push_str(&replace(other.as_str(), variables, notes, depth)?)
            }
            (Some('+'), None) => {}
            (Some('?'), None) => return Err(format!("the variable {name} is required: {}", other.as_str())),
            (Some(_), _) => return Err(format!("${{{name}...}} has an unknown form; write $$ for a dollar sign")),
        }
    }
    Ok(done + rest)
}

/// Splits a text at the brace that closes an open one.
fn braced(text: &str) -> Option<(&str, &str)> {
    let mut open = 1;
    let end = text.find(|letter| {
        open += i32::from(letter == '{') - i32::from(letter == '}');
        open == 0
    })?;
    Some((&text[..end], &text[end + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(pairs: &[(&str, &str)]) -> Variables {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn variables_are_replaced_as_the_specification_says() {
        let known = variables(&[("A", "1"), ("EMPTY", "")]);
        let replaced = |text| replace(text, &known, &mut Vec::new(), DEPTH_MAX);
        for (text, expected) in [
            ("$A ${A}x $$A $ $1 5$", "1 1x $A $ $1 5$"),
            ("${B:-${C:-$A}} ${EMPTY:-a} ${EMPTY-a}|${B}|", "1 a ||"),
            ("${A:+yes}${EMPTY:+no}${EMPTY+set}${A?why}", "yesset1"),
        ] {
            assert_eq!(replaced(text).as_deref(), Ok(expected));
        }
        for wrong in ["${B:?why}", "${A", "${A/x/y}"] {
            replaced(wrong).expect_err(wrong);
        }
    }

    #[test]
    fn env_files_have_quotes_and_comments() {
        let text = "# c=d\nexport A=1 # one\r\nB=\"$A\\n\\$\" # x\nC='$A\n\\'b'\n\nD=a#b\nE=$x\nKNOWN\nOTHER";
        let expected = [("A", "1"), ("B", "1\n$"), ("C", "$A\n'b"), ("D", "a#b"), ("E", ""), ("KNOWN", "k")];
        let mut notes = Vec::new();
        assert_eq!(parse_env(text, &variables(&[("KNOWN", "k")]), &mut notes), Ok(variables(&expected)));
        assert!(matches!(notes.as_slice(), [note] if note.starts_with("E refers to a variable")), "{notes:?}");
    }
}
