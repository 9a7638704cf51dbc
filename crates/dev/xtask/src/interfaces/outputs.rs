//! Samples the JSON output of commands on a node without guests, because that output has no schema.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::{MetadataExt as _, chown},
};

use acp_dev_testkit::{Node, node};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::{
    Product,
    model::{ANY, Interface, LIST, OUTPUT, Record, STRING, Type},
};
use crate::{command::workspace, docs};

/// The commands, in the checkout.
const COMMANDS: &str = "tests/contract/outputs.txt";

/// Name of the command that must fail.
const ERROR: &str = "error";

/// Fields whose content depends on the moment of the call. The schemas of the REST API describe those of objects.
const VOLATILE: [&str; 4] = ["spec", "runtime", "status", "stats"];

pub(super) fn read(product: &Product<'_>) -> Result<Interface> {
    let node = Node::start(product.programs)?;
    let directory = node.layout().dir().join("files");
    fs::create_dir(&directory)?;
    // A repository is created there.
    chown(&directory, Some(fs::metadata(node.layout().state().join("backup"))?.uid()), None)?;
    let mut outputs = Record::new();
    for line in docs::read(&workspace().join(COMMANDS))?.lines() {
        let Some((name, arguments)) = line.split_once(':').filter(|_parts| !line.starts_with('#')) else { continue };
        let (arguments, volatile) = arguments.split_once('!').unwrap_or((arguments, ""));
        let volatile: Vec<&str> = volatile.split_whitespace().chain(VOLATILE).collect();
        let arguments = arguments.replace("DIR", &directory.to_string_lossy());
        let line = format!("-o json --yes {} {arguments}", if name == ERROR { "" } else { name });
        let words: Vec<&str> = line.split_whitespace().collect();
        let mut command = node::acpctl_command(node.layout(), &words);
        // `acpctl` keeps its contexts and an SSH key below these.
        let said = command.current_dir(&directory).env("HOME", &directory).env_remove("XDG_CONFIG_HOME").output()?;
        let errors = String::from_utf8_lossy(&said.stderr);
        let text = if name == ERROR { &said.stderr } else { &said.stdout };
        // Commands like `health` print their result, and report problems with their exit status.
        ensure!(!text.is_empty(), "`acpctl {line}` of {COMMANDS} has printed no result: {errors}");
        let first = serde_json::Deserializer::from_slice(text).into_iter::<Value>().next().transpose();
        let first = first.with_context(|| format!("`acpctl {line}` has printed no JSON"))?.unwrap_or_default();
        outputs.insert(format!("{name} {OUTPUT}"), infer(&[&first], &volatile));
    }
    node.shut_down()?;
    Ok(outputs.into())
}

/// Returns the type of the values that were seen at one place. Null says nothing about it, nor does an object in a volatile field.
fn infer(samples: &[&Value], volatile: &[&str]) -> Type {
    match samples.iter().find(|sample| !sample.is_null()) {
        None | Some(Value::Null) => Type::plain(ANY),
        Some(Value::Bool(_)) => Type::plain("boolean"),
        Some(Value::Number(_)) => Type::plain("number"),
        Some(Value::String(_)) => Type::plain(STRING),
        Some(Value::Array(_)) => {
            let elements: Vec<&Value> = samples.iter().filter_map(|list| list.as_array()).flatten().collect();
            infer(&elements, volatile).within(LIST)
        }
        Some(Value::Object(_)) => {
            let mut fields: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
            for (name, value) in samples.iter().filter_map(|object| object.as_object()).flatten() {
                let is_volatile = value.is_object() && volatile.contains(&name.as_str());
                fields.entry(name).or_default().push(if is_volatile { &Value::Null } else { value });
            }
            Type::object(fields.iter().map(|(name, values)| ((*name).to_owned(), infer(values, volatile))).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{super::text::render, *};

    #[test]
    fn the_rows_of_a_list_give_one_type() {
        let rows = json!([{"age_ms": null, "status": {"pid": 1}, "tags": []}, {"age_ms": 3, "node": "n1"}]);
        let text = render(&Record::from([("list".to_owned(), infer(&[&rows], &VOLATILE))]).into());
        assert_eq!(text, "list\t[]object@1\n@1\nage_ms\tnumber\nnode\tstring\nstatus\tany\ntags\t[]any\n");
    }
}
