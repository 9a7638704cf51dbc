//! Reads the Varlink methods that a key may call, from the reference of the Varlink API.

use std::{collections::BTreeSet, iter::Peekable, str::SplitWhitespace};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Map, Value, json};

use super::{
    Product,
    model::{Form, Interface, LIST, MAP, Members, OBJECT, OUTPUT, Record, STRING, Type},
};
use crate::{
    command::{cargo, output},
    docs,
};

type Tokens<'a> = Peekable<SplitWhitespace<'a>>;

/// Text that is valid as a name and as an ID.
const SAMPLE_TEXT: &str = "00000000-0000-0000-0000-000000000001";

/// Start of the section of an interface.
const HEADING: &str = "\n## ";

pub(super) fn read(product: &Product<'_>) -> Result<Interface> {
    let mut methods = Record::new();
    for section in reference(product)?.split(HEADING).skip(1) {
        methods.extend(parse_section(section)?);
    }
    ensure!(!methods.is_empty(), "the page has no methods");
    if product.is_checkout {
        for method in acp_wire_api::all().into_iter().flat_map(|interface| interface.methods) {
            if let Some(Type(forms)) = methods.get_mut(method.name) {
                mark_defaults(&mut forms[0], &|request| (method.reads)(&request.to_string()).is_ok());
            }
        }
    }
    Ok(methods.into())
}

/// Returns the reference as this version of ACP has it. A release either contains the whole page, or can print it.
fn reference(product: &Product<'_>) -> Result<String> {
    if product.is_checkout {
        return Ok(docs::varlink::sections());
    }
    let page = docs::read(&product.sources.join("docs/interfaces.md"))?;
    if page.contains(HEADING) {
        return Ok(page);
    }
    let mut print = cargo(&["run", "--locked", "--bin", "xtask", "--", "varlink"]);
    print.current_dir(product.sources).env_remove("RUSTC_WORKSPACE_WRAPPER");
    output(print.env("CARGO_TARGET_DIR", product.sources.join("target")))
}

/// Returns the public methods and the errors of one interface.
fn parse_section(section: &str) -> Result<Record> {
    let (table, definition) = section.split_once("```text\n").context("an interface has no definition")?;
    let interface = table.lines().next().unwrap_or_default();
    let rows = table.lines().map(|row| row.split('|').map(|cell| cell.trim_matches([' ', '`'])).collect::<Vec<_>>());
    let internal: BTreeSet<&str> = rows.filter(|cells| cells.get(3) == Some(&"internal")).map(|row| row[1]).collect();
    let code = definition.lines().map(|line| line.split('#').next().unwrap_or_default()).collect::<Vec<_>>().join(" ");
    let code = ["(", ")", ",", ":", "?"].iter().fold(code, |code, sign| code.replace(sign, &format!(" {sign} ")));
    let code = code.replace(']', "] ");
    let (mut tokens, mut found) = (code.split_whitespace().peekable(), Record::new());
    while let Some(keyword) = tokens.next() {
        if keyword != "method" && keyword != "error" {
            continue;
        }
        let name = next(&mut tokens)?;
        let fields = parse_type(&mut tokens).with_context(|| format!("cannot read {interface}.{name}"))?;
        if keyword == "error" {
            found.insert(format!("{interface}.{name} {OUTPUT}"), fields);
        } else if !internal.contains(name) {
            ensure!(next(&mut tokens)? == "->", "{interface}.{name} has no reply");
            found.insert(format!("{interface}.{name}"), fields);
            found.insert(format!("{interface}.{name} {OUTPUT}"), parse_type(&mut tokens)?);
        } else if tokens.next() == Some("->") {
            parse_type(&mut tokens)?;
        }
    }
    Ok(found)
}

fn next<'a>(tokens: &mut Tokens<'a>) -> Result<&'a str> {
    tokens.next().context("the definition is incomplete")
}

fn parse_type(tokens: &mut Tokens<'_>) -> Result<Type> {
    Ok(match next(tokens)? {
        "?" => parse_type(tokens)?.required_if(false),
        "[]" => parse_type(tokens)?.within(LIST),
        "[string]" => parse_type(tokens)?.within(MAP),
        "(" => parse_members(tokens)?,
        label => Type::plain(label),
    })
}

/// Parses a structure or an enumeration, after its opening parenthesis.
fn parse_members(tokens: &mut Tokens<'_>) -> Result<Type> {
    let (mut members, mut label) = (Record::new(), OBJECT);
    while tokens.next_if_eq(&")").is_none() {
        let name = next(tokens)?.to_owned();
        if tokens.next_if_eq(&":").is_some() {
            members.insert(name, parse_type(tokens)?);
        } else {
            members.insert(name, Type::default());
            label = STRING;
        }
        tokens.next_if_eq(&",");
    }
    Ok(Type::new(label, Members::Inline(members)))
}

/// Makes the fields of a request optional that its daemon does not need. Varlink cannot say that a field has a default.
fn mark_defaults(form: &mut Form, accepts: &dyn Fn(Value) -> bool) {
    let Form { label, members: Members::Inline(fields) } = form else { return };
    let accepts = |object: Map<String, Value>| match label.strip_suffix(OBJECT) {
        Some("") => accepts(object.into()),
        Some(LIST) => accepts(json!([object])),
        Some(MAP) => accepts(json!({ "a": object })),
        _ => false,
    };
    let complete = sample_fields(fields);
    for (name, field) in fields {
        if let Some(inner) = field.0.first_mut() {
            mark_defaults(inner, &|value| {
                accepts(complete.clone().into_iter().chain([(name.clone(), value)]).collect())
            });
        }
        let mut without = complete.clone();
        if without.remove(name).is_some() && accepts(without) {
            *field = std::mem::take(field).required_if(false);
        }
    }
}

/// Returns a value for each required field.
fn sample_fields(fields: &Record) -> Map<String, Value> {
    let sample = |Form { label, members }: &Form| match (label.as_str(), members) {
        (OBJECT, Members::Inline(fields)) => sample_fields(fields).into(),
        (STRING, Members::Inline(values)) => json!(values.keys().next()),
        (STRING, _) => json!(SAMPLE_TEXT),
        ("bool", _) => json!(false),
        ("int" | "float", _) => json!(1),
        (label, _) if label.starts_with(LIST) => json!([]),
        _ => json!({}),
    };
    let required = fields.iter().filter(|(_name, field)| field.is_required());
    required.map(|(name, Type(forms))| (name.clone(), sample(&forms[0]))).collect()
}

#[cfg(test)]
mod tests {
    use super::{super::text::render, *};

    const SECTION: &str = "acp.a\n| `Stop` | once | write | |\n| `Sync` | once | internal | hub |\n```text\n\
        method Sync() -> (error: string)\n# Stops (at once).\n\
        method Stop(name: string, force: bool, disks: [](name: string, keep: bool)) -> (state: ?(on, off))\n```";

    #[test]
    fn every_public_method_is_read_from_the_generated_reference() {
        let root = crate::command::workspace();
        let page = reference(&Product { sources: &root, programs: &root, is_checkout: true }).expect("generated");
        let found: Record = page.split(HEADING).skip(1).flat_map(|text| parse_section(text).expect("valid")).collect();
        for method in acp_wire_api::all().into_iter().flat_map(|interface| interface.methods) {
            let is_public = method.access.scope != acp_wire_api::Scope::Internal;
            assert_eq!(found.contains_key(method.name), is_public, "{}", method.name);
        }
    }

    #[test]
    fn only_public_methods_are_read_and_fields_with_a_default_are_optional() {
        let mut methods = parse_section(SECTION).expect("valid");
        let has_name = |object: &Value| object["name"].is_string();
        let accepts = |request: Value| {
            has_name(&request) && request["disks"].as_array().is_some_and(|all| all.iter().all(has_name))
        };
        mark_defaults(&mut methods.get_mut("acp.a.Stop").expect("public").0[0], &accepts);
        assert_eq!(
            render(&methods.into()).replace('\t', ": ").replace('\n', "; "),
            "acp.a.Stop: object@2; acp.a.Stop ->: object@4; @1; keep: bool | null; name: string; \
            @2; disks: []object@1; force: bool | null; name: string; @3; off; on; @4; state: string@3 | null; "
        );
    }
}
