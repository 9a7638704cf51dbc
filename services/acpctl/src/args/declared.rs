//! Common commands of all declared kinds. Their options are generated from the spec of the kind.
//!
//! `memory_bytes` becomes `--memory` and accepts `1GiB`. Named parts are given one at a time, as in `--disk
//! data,size=20GiB`. The field `node` of a system is `--on`, because `--node` selects where a command runs. Required
//! fields and limits come from the schema of the spec.

use acp_base::{ByteSize, Name};
use acp_wire_model::{
    Kind,
    notes::{NOTES, Notes},
    resource::KindInfo,
    section::{FlatField, flat_fields},
};
use clap::{Arg, ArgAction, ArgMatches, Args as _, Command, FromArgMatches as _, error::ErrorKind, value_parser};
use serde_json::{Map, Value, json};
use zlink::{
    idl::{Field, Type},
    introspect::Type as _,
};

use super::{ListFilter, Span, duration::as_given, limits::Limits, notes, short, verbs::Verb};
use crate::output::now_ms;

/// Removes the full stop, because clap's help texts have none.
pub(super) fn sentence(text: &str) -> String {
    text.trim().trim_end_matches('.').to_owned()
}

/// Returns the commands `create` and `set`, whose options are the fields of the spec.
pub(super) fn with_spec(about: &'static KindInfo) -> Vec<Command> {
    let limits = Limits::of(about);
    let flags = |is_new: bool| {
        spec_fields(about).map(|field| spec_flag(&field, is_new, &limits)).chain(notes::flags()).collect::<Vec<_>>()
    };
    let no_wait = || {
        let help = "Return at once, without waiting for the nodes to apply it";
        Arg::new("no_wait").long("no-wait").action(ArgAction::SetTrue).help(help)
    };
    let create = Command::new("create")
        .about(format!("Create {}", about.kind.one()))
        .arg(one_name(about))
        .args(flags(true))
        .arg(no_wait());
    let set =
        Command::new("set").about(format!("Change {}", about.plural)).arg(several_names(about)).args(flags(false));
    let set = set.arg(notes::unset()).arg(no_wait());
    if about.kind != Kind::System {
        return vec![create, set];
    }
    let run = short::run().args(flags(true)).arg(no_wait());
    let create = create.args(short::only_create());
    let [run, create] = [run, create].map(|new| new.args(short::forms()));
    [run, create, set.arg(short::newer_image())].map(short::with_common_options).into()
}

/// Returns the commands `rename`, `list`, `show` and `delete`.
pub(super) fn without_spec(about: &KindInfo) -> [Command; 4] {
    let plural = about.plural;
    let leaves = if about.leaves.is_empty() { String::new() } else { format!("; {}", about.leaves) };
    let all = Arg::new("all").long("all").action(ArgAction::SetTrue).help("Show every field");
    let to = Arg::new("to").value_name("NEW").required(true).value_parser(value_parser!(Name)).help("The new name");
    [
        Command::new("rename").about(format!("Rename {}", about.kind.one())).arg(one_name(about)).arg(to),
        ListFilter::augment_args(Command::new("list")).about(format!("List {plural}")),
        Command::new("show")
            .about(format!("Show {plural}"))
            .arg(several_names(about))
            .args((about.kind == Kind::System).then_some(all)),
        Command::new("delete").about(format!("Delete unused {plural}{leaves}")).arg(several_names(about)),
    ]
}

fn one_name(about: &KindInfo) -> Arg {
    name_arg().help(format!("The {}", about.kind.name()))
}

fn several_names(about: &KindInfo) -> Arg {
    name_arg().help(format!("The {}", about.plural)).num_args(1..).action(ArgAction::Append)
}

fn name_arg() -> Arg {
    Arg::new("name").value_name("NAME").required(true).value_parser(value_parser!(Name))
}

/// Fields without a generated option, because ACP or other options set them.
const NOT_GIVEN: [&str; 14] = [
    "project",
    "builder",
    "root_keys",
    "restoring",
    "moving_to",
    "if_uploaded_for",
    "slot",
    "class",
    "started_ms",
    "cloud_init",
    "only_check",
    "maintenance",
    "has_files",
    "system",
];

pub(super) fn is_given(field: &Field<'_>) -> bool {
    !NOT_GIVEN.contains(&field.name().as_ref())
}

/// Phrases in the descriptions of specs, with their replacements in help texts.
const IN_PEOPLES_WORDS: [(&str, &str); 7] = [
    ("; absent: ", "; default: "),
    ("End time in milliseconds since 1970", "How long, for example 2h"),
    (", in milliseconds", ""),
    (" in milliseconds", ""),
    (", in seconds", ""),
    (", in bytes", ""),
    (" in bytes,", ","),
];

/// Name of fields with an end time. Their options accept a duration.
const UNTIL: &str = "until_ms";

/// Name of the field with tags. A tag needs no value.
const TAGS: &str = "tags";

/// Name of the field with environment variables, whose names are not those of objects.
const ENV: &str = "env";

pub(super) fn fields(ty: &'static Type<'static>) -> impl Iterator<Item = &'static Field<'static>> {
    ty.as_object().expect("a spec is a struct").iter().filter(|field| is_given(field))
}

/// Returns the fields of a spec and of its sections that have an option.
fn spec_fields(about: &KindInfo) -> impl Iterator<Item = FlatField> + use<> {
    flat_fields(about.spec).into_iter().filter(|flat| is_given(flat.field))
}

/// Returns the option for a field of a spec, under the heading of its section.
fn spec_flag(flat: &FlatField, is_new: bool, limits: &Limits) -> Arg {
    let arg = named_flag(flat.name.clone(), flat.field, is_new, limits);
    match flat.path.split_once('.') {
        Some(("placement", _)) => arg.help_heading("Placement"),
        Some(("vm", _)) => arg.help_heading("Virtual machines"),
        Some(_) => arg.help_heading("Containers"),
        None => arg,
    }
}

fn bare<'a>(ty: &'a Type<'a>) -> &'a Type<'a> {
    match ty {
        Type::Optional(inner) => bare(inner.inner()),
        other => other,
    }
}

/// Returns the name of the option for a field: without its unit, and in the singular for named parts.
fn flag_name(field: &Field<'_>) -> String {
    long_name(field.name().as_ref(), field)
}

fn long_name(name: &str, field: &Field<'_>) -> String {
    let name = ["_bytes", "_s", "_ms"].iter().find_map(|unit| name.strip_suffix(unit)).unwrap_or(name);
    let name =
        if matches!(bare(field.ty()), Type::Map(_)) && name != "tmpfs" { name.trim_end_matches('s') } else { name };
    match name {
        "node" => "on".to_owned(),
        "until" => "for".to_owned(),
        "cpu_max_percent" | "cpu_reserve_percent" | "provision_max_percent" | "overcommit_percent" => {
            name.trim_end_matches("_percent").replace('_', "-")
        }
        "aliases" => "alias".to_owned(),
        _ => name.replace('_', "-"),
    }
}

/// Returns the help text of a field. Options accept times and sizes with any unit, so it does not name the unit.
pub(super) fn help(field: &Field<'_>) -> String {
    let about: Vec<&str> = field.comments().map(|comment| comment.text().trim()).collect();
    IN_PEOPLES_WORDS.iter().fold(sentence(&about.join(" ")), |help, (exact, plain)| help.replace(exact, plain))
}

pub(super) fn flag(field: &'static Field<'static>, is_new: bool, limits: &Limits) -> Arg {
    named_flag(field.name().to_string(), field, is_new, limits)
}

fn named_flag(id: String, field: &'static Field<'static>, is_new: bool, limits: &Limits) -> Arg {
    let ty = bare(field.ty());
    let mut help = help(field);
    if let Type::Map(part) = ty
        && bare(part.inner()).as_object().is_some()
    {
        let keys: Vec<String> = part_fields(part.inner()).map(|key| flag_name(key)).collect();
        help.push_str(&format!(". KEY is one of {}", keys.join(", ")));
    }
    if choices(bare(ty)).len() > CHOICES_IN_USAGE_MAX {
        help.push_str(&format!(". One of {}", choices(bare(ty)).join(", ")));
    }
    let bounds = limits.bounds.get(&id).cloned();
    let words = bounds.as_ref().map(|(least, most)| [least, most].map(|bound| as_given(&id, bound)));
    if let Some([least, most]) = &words {
        help.push_str(&format!(" [{least} to {most}]"));
    }
    let long = long_name(&id, field);
    let arg = Arg::new(id.clone()).long(long.clone()).value_name(value_name(&id, ty)).help(help);
    let arg = match ty {
        Type::Bool => arg.num_args(0..=1).require_equals(true).default_missing_value("yes"),
        Type::Array(_) | Type::Map(_) => arg.action(ArgAction::Append),
        _ => arg,
    };
    let arg = arg.required(is_new && limits.required.contains(&id));
    arg.value_parser(move |text: &str| {
        let value = read(field.name().as_ref(), field.ty(), text)?;
        match (&bounds, &words) {
            (Some((least, most)), Some([low, high]))
                if value.as_u64() < least.as_u64() || value.as_u64() > most.as_u64() =>
            {
                Err(format!("this is not between {low} and {high}"))
            }
            _ => Ok(value),
        }
    })
}

/// Returns the fields of a part that have an option. A part that is a single value has none.
pub(super) fn part_fields<'a>(part: &'a Type<'a>) -> impl Iterator<Item = &'a Field<'a>> {
    let fields = bare(part).as_object().into_iter().flat_map(|fields| fields.iter());
    fields.filter(|field| is_given(field))
}

/// Maximum number of values that are shown beside their option. More would leave no space for the help text.
const CHOICES_IN_USAGE_MAX: usize = 6;

fn value_name(name: &str, ty: &Type<'_>) -> String {
    match bare(ty) {
        Type::Int if name.ends_with("_bytes") => "SIZE".to_owned(),
        Type::Int if name.ends_with("_s") || name.ends_with("_ms") => "TIME".to_owned(),
        Type::Int if name.ends_with("_percent") => "N%".to_owned(),
        Type::Int | Type::Float => "N".to_owned(),
        Type::Bool => "yes|no".to_owned(),
        Type::Enum(_) if choices(bare(ty)).len() <= CHOICES_IN_USAGE_MAX => choices(bare(ty)).join("|"),
        Type::Array(_) => "A,B,...".to_owned(),
        Type::Map(_) if name == TAGS => "TAG[=VALUE]".to_owned(),
        Type::Map(part) if matches!(part.inner(), Type::Array(_)) => "NODE=DEVICE,...".to_owned(),
        Type::Map(part) if bare(part.inner()).as_object().is_none() => "NAME=VALUE".to_owned(),
        Type::Map(_) => "NAME,KEY=VALUE,...".to_owned(),
        _ => name.to_ascii_uppercase(),
    }
}

/// Returns the values of an enum that users can choose. No API key can have the scope `internal`.
fn choices(ty: &Type<'_>) -> Vec<String> {
    let Type::Enum(variants) = ty else { return Vec::new() };
    variants.iter().map(|variant| variant.name().to_string()).filter(|name| name != "internal").collect()
}

/// Parses a value of this type.
pub(super) fn read(name: &str, ty: &Type<'_>, text: &str) -> Result<Value, String> {
    match ty {
        Type::Optional(inner) => read(name, inner.inner(), text),
        Type::Bool => match text {
            "true" | "yes" | "on" => Ok(json!(true)),
            "false" | "no" | "off" => Ok(json!(false)),
            _ => Err("use yes or no".to_owned()),
        },
        Type::Int if name.ends_with("_bytes") => {
            text.parse::<ByteSize>().map(|size| json!(size)).map_err(|error| error.to_string())
        }
        Type::Int if name.ends_with("_s") => match text.parse::<Span>()?.0 {
            time if time.subsec_millis() == 0 => Ok(json!(time.as_secs())),
            _ => Err("use whole seconds, like 30s or 5m".to_owned()),
        },
        Type::Int if name == UNTIL => Ok(json!(now_ms().saturating_add(text.parse::<Span>()?.millis()))),
        Type::Int if name.ends_with("_ms") => Ok(json!(text.parse::<Span>()?.millis())),
        Type::Int if name.ends_with("_percent") => {
            let percent = text.strip_suffix('%').unwrap_or(text).parse::<u64>();
            percent.map(Value::from).map_err(|_error| "use whole percent, like 150%".to_owned())
        }
        Type::Int if name == "hardware" && text == "latest" => Ok(json!(0)),
        Type::Int => text.parse::<u64>().map(Value::from).map_err(|_error| "this is not a whole number".to_owned()),
        Type::Enum(_) => {
            let known = choices(ty);
            match known.iter().any(|known| known == text) {
                true => Ok(json!(text)),
                false => Err(format!("use one of {}", known.join(", "))),
            }
        }
        Type::Array(item) => {
            let items = text.split(',').filter(|item| !item.is_empty());
            items.map(|one| read(name, item.inner(), one.trim())).collect::<Result<Vec<_>, _>>().map(Value::from)
        }
        Type::Map(_) if name == TAGS => notes::read_tag(text),
        Type::Map(_) if name == ENV => {
            let (variable, value) = text.split_once('=').ok_or("use the form NAME=VALUE")?;
            Ok(json!({ variable: value }))
        }
        Type::String if name == "ca" && text.starts_with('@') => short::read(&text[1..]).map(Value::from),
        Type::Map(part) if bare(part.inner()).as_object().is_none() => {
            let (named, value) =
                text.split_once('=').ok_or_else(|| format!("use the form {}", value_name(name, ty)))?;
            let named: Name = named.parse().map_err(|error| format!("begin with a name: {error}"))?;
            Ok(json!({ named.as_str(): read("", part.inner(), value)? }))
        }
        Type::Map(part) => {
            let (named, keys) = text.split_once(',').unwrap_or((text, ""));
            let named: Name = named.parse().map_err(|error| format!("begin with a name: {error}"))?;
            let value = read_part(part.inner(), keys)?;
            Ok(json!({ named.as_str(): value }))
        }
        _ => Ok(json!(text)),
    }
}

pub(super) fn read_part(part: &Type<'_>, text: &str) -> Result<Value, String> {
    let mut object = Map::new();
    let mut words: Vec<String> = Vec::new();
    for word in text.split(',').filter(|word| !word.is_empty()) {
        match words.last_mut() {
            // A list of ports contains commas too.
            Some(ports) if ports.starts_with("port=") && !word.contains('=') => *ports += &format!(",{word}"),
            _ => words.push(word.to_owned()),
        }
    }
    for word in &words {
        let (key, value) = word.split_once('=').ok_or_else(|| format!("{word:?} is not KEY=VALUE"))?;
        if let Some((field, name, inner)) = part_of(part, key) {
            let name: Name = name.parse().map_err(|error| format!("{key}: {error}"))?;
            let value = read(key, inner, value).map_err(|error| format!("{key}: {error}"))?;
            acp_wire_model::merge(object.entry(field).or_insert_with(|| json!({})), &json!({ name.as_str(): value }));
            continue;
        }
        let Some(field) = part_fields(part).find(|field| flag_name(field) == key) else {
            let known: Vec<String> = part_fields(part).map(flag_name).collect();
            return Err(format!("there is no {key:?}: KEY is one of {}", known.join(", ")));
        };
        let value = read(field.name().as_ref(), field.ty(), value).map_err(|error| format!("{key}: {error}"))?;
        object.insert(field.name().to_string(), value);
    }
    Ok(Value::Object(object))
}

/// Returns the field, the name and the type of a nested part for a key such as `forward.ssh`.
fn part_of<'a>(part: &'a Type<'a>, key: &'a str) -> Option<(String, &'a str, &'a Type<'a>)> {
    let (flag, name) = key.split_once('.')?;
    let field = part_fields(part).find(|field| flag_name(field) == flag)?;
    let Type::Map(inner) = bare(field.ty()) else { return None };
    Some((field.name().to_string(), name, inner.inner()))
}

pub(super) fn read_verb(about: &'static KindInfo, matches: &ArgMatches) -> Result<Verb, clap::Error> {
    let (verb, matches) = matches.subcommand().ok_or_else(|| clap::Error::new(ErrorKind::MissingSubcommand))?;
    let names = || matches.get_many::<Name>("name").into_iter().flatten().cloned().collect::<Vec<_>>();
    let name = || matches.get_one::<Name>("name").cloned().expect("clap requires it");
    let is_set = |flag: &str| matches.try_get_one::<bool>(flag).ok().flatten() == Some(&true);
    Ok(match verb {
        "run" => short::read_run(given(about, matches, true), matches)?,
        "show" if about.kind == Kind::System && !is_set("all") => Verb::Summarize(names()),
        "create" => {
            let mut spec = given(about, matches, true);
            short::place_nics(&mut spec, matches)?;
            let (is_waiting, is_started) = (!is_set("no_wait"), is_set("start"));
            Verb::Create {
                name: name(),
                spec,
                is_waiting,
                is_started,
                count: matches.try_get_one("count").ok().flatten().copied(),
            }
        }
        "set" => {
            let mut patch = given(about, matches, false);
            for field in matches.get_many::<String>("unset").into_iter().flatten() {
                unset_field(about, &mut patch, field)?;
            }
            if patch.as_object().is_none_or(Map::is_empty) {
                return Err(wrong(ErrorKind::MissingRequiredArgument, "nothing to change: give a setting, or --unset"));
            }
            Verb::Set { names: names(), patch, is_waiting: !is_set("no_wait") }
        }
        "list" => Verb::List(ListFilter::from_arg_matches(matches)?),
        "show" => Verb::Show(names().iter().map(Name::to_string).collect()),
        "rename" => {
            Verb::Rename { name: name(), to: matches.get_one::<Name>("to").cloned().expect("clap requires it") }
        }
        _ => Verb::Delete(names()),
    })
}

pub(super) fn wrong(kind: ErrorKind, text: impl std::fmt::Display) -> clap::Error {
    clap::Error::raw(kind, format!("{text}\n"))
}

/// Sets a field or a part to null in the patch, which removes it.
pub(super) fn unset_field(about: &'static KindInfo, patch: &mut Value, wanted: &str) -> Result<(), clap::Error> {
    let (head, part) = wanted.split_once('.').map_or((wanted, None), |(head, part)| (head, Some(part)));
    let is_note = fields(Notes::TYPE).any(|field| flag_name(field) == head);
    let patch = if is_note { &mut patch[NOTES] } else { patch };
    let all =
        || spec_fields(about).chain(flat_fields(Notes::TYPE)).map(|flat| (long_name(&flat.name, flat.field), flat));
    let Some((_name, flat)) = all().find(|(name, _flat)| name == head) else {
        let known: Vec<String> = all().map(|(name, _flat)| name).collect();
        let text = format!("--unset {wanted}: {} has no {head:?}; it has {}", about.kind.one(), known.join(", "));
        return Err(wrong(ErrorKind::ValueValidation, text));
    };
    let (field, value) = (flat.field, flat.value_in(patch));
    let is_of_parts = matches!(bare(field.ty()), Type::Map(_));
    match part {
        Some(part) if is_of_parts => {
            if let Some((part, inner, named)) = inner_part(field, part) {
                value[part][inner][named] = Value::Null;
                return Ok(());
            }
            match part.rsplit_once('.').and_then(|(part, key)| Some((part, key_of(field, key)?))) {
                Some((part, key)) => value[part][key] = Value::Null,
                None => value[part] = Value::Null,
            }
        }
        None if !is_of_parts => *value = Value::Null,
        Some(_) => return Err(wrong(ErrorKind::ValueValidation, format!("--unset {wanted}: {head} has no parts"))),
        None => {
            let text = format!("--unset {wanted}: say which one, like {head}.NAME");
            return Err(wrong(ErrorKind::ValueValidation, text));
        }
    }
    Ok(())
}

/// Returns the part, the field and the name of the nested part for a text such as `lan.forward.ssh`.
fn inner_part<'a>(parts: &'static Field<'static>, wanted: &'a str) -> Option<(&'a str, String, &'a str)> {
    let Type::Map(part) = bare(parts.ty()) else { return None };
    let (named, key) = wanted.split_once('.')?;
    part_of(part.inner(), key).map(|(field, name, _)| (named, field, name))
}

/// Returns the field of a map's parts for this option. The names of parts may also contain dots.
fn key_of(parts: &'static Field<'static>, flag: &str) -> Option<String> {
    let Type::Map(part) = bare(parts.ty()) else { return None };
    // The cluster says why a field without an option cannot be removed.
    bare(part.inner()).as_object()?.iter().find(|key| flag_name(key) == flag).map(|key| key.name().to_string())
}

/// Returns the fields that were given on the command line.
pub(super) fn given_fields(fields: impl Iterator<Item = &'static Field<'static>>, matches: &ArgMatches) -> Value {
    let mut spec = json!({});
    for field in fields {
        let id = field.name().to_string();
        for value in matches.get_many::<Value>(&id).into_iter().flatten() {
            add(&mut spec[&id], value);
        }
    }
    if let Some(spec) = spec.as_object_mut() {
        spec.retain(|_, value| !value.is_null());
    }
    spec
}

/// Adds the value of a repeated option. Lists are joined, also within parts.
fn add(all: &mut Value, more: &Value) {
    match (all, more) {
        (Value::Array(all), Value::Array(more)) => all.extend(more.iter().cloned()),
        (all @ Value::Object(_), Value::Object(more)) => more.iter().for_each(|(key, value)| add(&mut all[key], value)),
        (all, more) => all.clone_from(more),
    }
}

/// Returns the fields of the spec that were given on the command line.
fn given(about: &'static KindInfo, matches: &ArgMatches, is_new: bool) -> Value {
    let mut spec = json!({});
    for flat in spec_fields(about) {
        for value in matches.get_many::<Value>(&flat.name).into_iter().flatten() {
            add(flat.value_in(&mut spec), value);
        }
    }
    short::take(&mut spec, matches, is_new);
    notes::take(&mut spec, matches);
    spec
}

#[cfg(test)]
mod tests;
