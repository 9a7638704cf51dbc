//! Reads a value as the types of format 1 did: it checks the value, fills in defaults and leaves out unknown keys.

use std::{fmt::Display, str::FromStr};

use serde_json::{Map, Value};

use self::Field::{Default, Implicit, Optional, Required};
use super::json::{ensure, has};

/// Type of a field.
#[derive(Clone, Copy, Debug)]
pub(super) enum Type {
    Text,
    Bool,
    /// An integer from the first number to the second.
    Number(u64, u64),
    /// One of these words, which are separated by spaces.
    Word(&'static str),
    /// A text, which the function checks and brings into its canonical form.
    Form(fn(&str) -> Option<String>),
    /// Like [`Self::Form`], but a number counts as its digits.
    FormOrNumber(fn(&str) -> Option<String>),
    List(&'static Self),
    /// A map whose keys are names.
    Named(&'static Self),
    /// A map with any keys.
    Map(&'static Self),
    Struct(&'static [Field]),
}

/// A field of a struct, by the way in which it may be absent. Defaults are JSON texts.
#[derive(Clone, Copy, Debug)]
pub(super) enum Field {
    Required(&'static str, Type),
    Optional(&'static str, Type),
    /// The default is stored.
    Default(&'static str, Type, &'static str),
    /// The default is not stored.
    Implicit(&'static str, Type, &'static str),
}

/// Returns the canonical form of a text, as its type writes it.
pub(super) fn canonical<T: FromStr + Display>(text: &str) -> Option<String> {
    text.parse::<T>().ok().map(|parsed| parsed.to_string())
}

impl Type {
    /// Returns the value as format 1 wrote it after reading it, or `None` if it could not be read.
    pub(super) fn read(self, value: &Value) -> Option<Value> {
        match self {
            Self::Text => value.as_str().map(Value::from),
            Self::Bool => value.as_bool().map(Value::from),
            Self::Number(min, max) => value.as_u64().filter(|number| (min..=max).contains(number)).map(Value::from),
            Self::Word(words) => word(value).filter(|word| words.split(' ').any(|one| one == *word)).map(Value::from),
            Self::FormOrNumber(form) if value.is_number() => form(&value.to_string()).map(Value::from),
            Self::Form(form) | Self::FormOrNumber(form) => form(value.as_str()?).map(Value::from),
            Self::List(item) => value.as_array()?.iter().map(|one| item.read(one)).collect(),
            Self::Named(part) | Self::Map(part) => {
                let mut map = Map::new();
                for (key, value) in value.as_object()?.iter().filter(|(_key, value)| has(value)) {
                    ensure(matches!(self, Self::Map(_)) || key.parse::<acp_base::Name>().is_ok())?;
                    map.insert(key.clone(), part.read(value)?);
                }
                Some(map.into())
            }
            Self::Struct(fields) => read_struct(fields, value.as_object()?).map(Value::from),
        }
    }
}

/// Returns the variant of an enum. Serde also reads it from a map with one key.
fn word(value: &Value) -> Option<&str> {
    match value.as_object().filter(|map| map.len() == 1) {
        Some(map) => map.iter().find(|(_word, content)| !has(content)).map(|(word, _content)| word.as_str()),
        None => value.as_str(),
    }
}

fn read_struct(fields: &[Field], given: &Map<String, Value>) -> Option<Map<String, Value>> {
    let parse = |default: &str| serde_json::from_str::<Value>(default).expect("the defaults are JSON");
    let mut read = Map::new();
    for field in fields {
        let (Required(name, of) | Optional(name, of) | Default(name, of, _) | Implicit(name, of, _)) = *field;
        let value = match (given.get(name).filter(|value| has(value)), field) {
            (Some(value), _) => of.read(value)?,
            (None, Required(..)) => return None,
            (None, Default(_, _, default)) => parse(default),
            (None, Optional(..) | Implicit(..)) => continue,
        };
        if !matches!(field, Implicit(_, _, default) if value == parse(default)) {
            read.insert(name.to_owned(), value);
        }
    }
    Some(read)
}
