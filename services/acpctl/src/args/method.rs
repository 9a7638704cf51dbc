//! Commands that `interface!` declares with a method: its arguments are the fields of the request. A command that is
//! written here takes precedence.

use acp_base::{Name, Uid};
use acp_wire_api::{Method, MethodDescription, Target};
use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Args as _, Command, FromArgMatches as _, error::ErrorKind};
use serde_json::{Map, Value, json};
use zlink::idl::{Field, Type};

use super::{
    Selection, Wait,
    declared::{flag, given_fields, help, is_given, read as read_value, sentence, wrong},
    limits::Limits,
};

/// Hidden argument of the declared commands with the name of the method.
const METHOD: &str = "called-method";

/// Argument of the commands for several systems that selects them by conditions.
const WHERE: &str = "conditions";

/// Groups that only have declared commands, with their help texts.
const GROUPS: [(&str, &str); 6] = [
    ("key", "Manage API keys, which are valid on every node"),
    ("lease", "Show which node may run each floating system"),
    ("role", "Manage roles: sets of services, and the nodes that run them"),
    ("session", "List and end the sessions of users"),
    ("template", "Show the applications of a template list"),
    ("token", "Manage tokens for joining nodes"),
];

/// Calls of a method, one for each object.
#[derive(Clone, Debug)]
pub struct MethodCalls {
    /// The method.
    pub method: MethodDescription,
    /// The requests, by the names of the objects; one with an empty name if the method needs none, or if only `conditions`
    /// select the objects.
    pub requests: Vec<(String, Map<String, Value>)>,
    /// Conditions that the systems must meet.
    pub conditions: Vec<String>,
    /// Whether to wait for their jobs.
    pub wait: Wait,
}

impl MethodCalls {
    /// Calls a method for each of these objects. The request contains its name, and the same `fields` for all.
    pub(crate) fn of<M: Method>(names: &[Name], fields: &Map<String, Value>, wait: Wait) -> Self {
        let request = |name: &Name| {
            let mut request = fields.clone();
            request.insert("name".to_owned(), json!(name));
            (name.to_string(), request)
        };
        let requests =
            if names.is_empty() { vec![(String::new(), fields.clone())] } else { names.iter().map(request).collect() };
        Self { method: MethodDescription::of::<M>(), requests, conditions: Vec::new(), wait }
    }
}

/// Returns the methods with a command, and its words.
fn methods() -> impl Iterator<Item = (MethodDescription, Vec<&'static str>)> {
    acp_wire_api::all().into_iter().flat_map(|interface| interface.methods).filter_map(|method| {
        let words: Vec<_> = method.verb?.command.trim_start_matches("--yes ").split_whitespace().collect();
        // A command with an option is written by hand.
        (!words.is_empty() && words.iter().all(|word| !word.starts_with("--"))).then_some((method, words))
    })
}

/// Whether the objects of a method have IDs instead of names. The beginning or end of an ID is sufficient.
pub(crate) fn has_ids(method: &MethodDescription) -> bool {
    matches!(method.target, Target::Object { kind: "request" | "session" | "token", .. })
}

/// Adds the declared commands.
pub(super) fn add(command: Command, is_selected: Selection<'_>) -> Command {
    let selected = methods().filter(|(_method, words)| words.iter().all(|word| is_selected(word)));
    selected.fold(command, |command, (method, words)| put(command, &words, &method))
}

/// Creates a group of commands.
pub(super) fn group(name: &'static str, about: &str) -> Command {
    Command::new(name).about(about.to_owned()).subcommand_required(true).arg_required_else_help(true)
}

fn put(command: Command, words: &[&'static str], method: &MethodDescription) -> Command {
    match words {
        [verb] if command.find_subcommand(verb).is_none() => command.subcommand(describe(verb, method)),
        [name, rest @ ..] if !rest.is_empty() => {
            let command = match GROUPS.iter().find(|(group, _about)| group == name) {
                Some((_group, about)) if command.find_subcommand(name).is_none() => {
                    command.subcommand(group(name, about))
                }
                _ => command,
            };
            command.mut_subcommand(name, |group| put(group, rest, method))
        }
        _ => command,
    }
}

/// Returns the fields of the request that are options.
fn options(method: &MethodDescription) -> impl Iterator<Item = &'static Field<'static>> + use<> {
    let words: Vec<String> = method.words().iter().flat_map(|word| word.split('/')).map(str::to_owned).collect();
    method.fields().filter(move |field| {
        let is_struct = match field.ty() {
            Type::Optional(inner) => inner.inner().as_object().is_some(),
            ty => ty.as_object().is_some(),
        };
        is_given(field)
            && !is_struct
            && !is_backup_kind(field)
            && !words.iter().any(|word| field.name() == word.as_str())
    })
}

fn is_optional(field: &Field<'_>) -> bool {
    matches!(field.ty(), Type::Optional(_) | Type::Bool | Type::Array(_) | Type::Map(_))
}

fn describe(verb: &'static str, method: &MethodDescription) -> Command {
    let doc = method.doc.concat();
    let (about, details) = doc.trim().split_once(". ").unwrap_or((doc.trim(), ""));
    // `Revokes an API key.` becomes `Revoke an API key`.
    let about = sentence(about);
    let ending = if about.split(' ').next().is_some_and(|verb| verb.ends_with("ches")) { "es " } else { "s " };
    let about = about.replacen(ending, " ", 1);
    let (words, target) = (method.words(), method.target.fields().join("/"));
    let is_several = is_several(method, &words);
    let positional = words.iter().map(|word| {
        let field = method.fields().find(|field| field.name() == word.as_str());
        let arg = Arg::new(word.clone()).value_name(word.to_ascii_uppercase());
        let arg = match has_where(method) {
            true => arg.required_unless_present(WHERE),
            false => arg.required(*word == target || field.is_none_or(|field| !is_optional(field))),
        };
        match (method.target, field) {
            (Target::Object { kind, .. }, _) if is_several => arg.num_args(1..).help(format!("The {kind}s")),
            (_, Some(field)) => arg.help(help(field)),
            (_, None) => arg,
        }
    });
    let flags = options(method).map(|field| flag(field, false, &Limits::default()).required(!is_optional(field)));
    let flags = flags.map(|flag| if flag.get_id() == "force" { flag.short('f') } else { flag });
    let name = Arg::new(METHOD).long(METHOD).hide(true).default_value(method.name);
    let command = Command::new(verb).args(positional).args(flags).arg(name);
    let command = if method.has_plan { command.arg(super::plan::flag()) } else { command };
    let command = if details.is_empty() { command } else { command.after_help(details.to_owned()) };
    let conditions = Arg::new(WHERE).long("where").value_name("CONDITIONS").action(ArgAction::Append);
    let conditions = conditions.help("All matching systems, like 'state=running node=n2'");
    let command = if has_where(method) { command.arg(conditions) } else { command };
    let command = match verb {
        "set" => {
            let ids = options(method).map(|field| field.name().to_string());
            command.group(ArgGroup::new("changes").args(ids).required(true).multiple(true))
        }
        _ => command,
    };
    // `augment_args` replaces the help text of the command.
    if method.starts_job() { Wait::augment_args(command) } else { command }.about(about)
}

/// Whether a command accepts several objects: if it has no other positional arguments.
fn is_several(method: &MethodDescription, words: &[String]) -> bool {
    words.len() == 1 && !method.target.fields().is_empty()
}

/// Whether a command accepts conditions instead of names.
fn has_where(method: &MethodDescription) -> bool {
    matches!(method.target, Target::Object { kind: "system", .. }) && is_several(method, &method.words())
}

/// Returns the calls of a declared command, if the command line contains one.
pub(super) fn read(mut matches: &ArgMatches) -> Result<Option<MethodCalls>, clap::Error> {
    while let Some((_verb, inner)) = matches.subcommand() {
        matches = inner;
    }
    let name = matches.try_get_one::<String>(METHOD).ok().flatten();
    let Some((method, _words)) = name.and_then(|name| methods().find(|(method, _)| method.name == name)) else {
        return Ok(None);
    };
    let words = method.words();
    let given = |word: &String| matches.get_many::<String>(word).into_iter().flatten().cloned().collect::<Vec<_>>();
    let mut common = given_fields(options(&method), matches);
    let (several, single) = words.split_at(usize::from(is_several(&method, &words)));
    for word in single {
        given(word).iter().try_for_each(|text| fill(&method, &mut common, word, text))?;
    }
    let name = |request: &Value| {
        let parts = method.target.fields().iter().filter_map(|field| request[*field].as_str());
        parts.collect::<Vec<_>>().join("/")
    };
    let mut requests = vec![common.clone()];
    if let [word] = several {
        let request = |text: &String| {
            let mut request = common.clone();
            fill(&method, &mut request, word, text).map(|()| request)
        };
        let named = given(word).iter().map(request).collect::<Result<Vec<_>, _>>()?;
        requests = if named.is_empty() { requests } else { named };
    }
    let checked = requests.into_iter().map(|request| {
        check(&method, request.clone())?;
        Ok((name(&request), request.as_object().cloned().unwrap_or_default()))
    });
    let requests = checked.collect::<Result<_, clap::Error>>()?;
    let conditions = matches.try_get_many(WHERE).ok().flatten().into_iter().flatten().cloned().collect();
    let wait = if method.starts_job() { Wait::from_arg_matches(matches)? } else { Wait::default() };
    Ok(Some(MethodCalls { method, requests, conditions, wait }))
}

/// Adds the fields of a positional argument to a request.
fn fill(method: &MethodDescription, request: &mut Value, word: &str, text: &str) -> Result<(), clap::Error> {
    let fields: Vec<&str> = word.split('/').collect();
    let mut parts: Vec<&str> = text.splitn(fields.len(), '/').collect();
    // A backup can be named like `nas/share/media`.
    if let Some((kind, name)) =
        parts.get(1).and_then(|part| part.split_once('/')).filter(|_| method.fields().any(is_backup_kind))
    {
        (request["kind"], parts[1]) = (kind.into(), name);
    }
    if parts.len() < fields.len() {
        let form = format!("{text}: use the form {}", word.to_ascii_uppercase());
        return Err(wrong(ErrorKind::ValueValidation, form));
    }
    for field in method.fields() {
        if let Some(at) = fields.iter().position(|name| field.name() == name) {
            let value = read_value(field.name().as_ref(), field.ty(), parts[at]);
            let value = value.map_err(|reason| wrong(ErrorKind::ValueValidation, format!("{text}: {reason}")))?;
            request[fields[at]] = value;
        }
    }
    Ok(())
}

/// Checks a request as the service would.
fn check(method: &MethodDescription, mut request: Value) -> Result<(), clap::Error> {
    // The backups of a stack have calls of their own.
    if request["kind"] == "stack" && method.fields().any(is_backup_kind) {
        request["kind"] = Value::Null;
    }
    // The complete IDs, and the names of the systems that meet conditions, are found later.
    match method.target.fields() {
        [field] if has_ids(method) => request[*field] = json!(Uid::from_u128(0)),
        [field] if request[*field].is_null() => request[*field] = json!("any"),
        _ => {}
    }
    (method.reads)(&request.to_string()).map_err(|error| {
        // The position in the JSON text says nothing to people.
        let reason = error.to_string().split(" at line ").next().unwrap_or_default().to_owned();
        wrong(ErrorKind::ValueValidation, reason)
    })
}

/// Returns whether a field has the kind of a backup, which is part of its name on the command line.
fn is_backup_kind(field: &Field<'_>) -> bool {
    field.name() == "kind" && field.ty().to_string().contains("share") && !field.ty().to_string().contains("pool")
}
