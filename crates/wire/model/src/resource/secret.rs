//! Secrets in specs, and how they are hidden.

use std::fmt;

use serde::Serialize;
use zlink::{idl, introspect::Type};

use super::Kind;

/// Replaces a secret for users who may not read it.
pub const CONCEALED: &str = "***";

/// Text in the log that only the owner's service and admins can read.
#[derive(Clone, Default, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Secret(String);

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl Secret {
    /// Returns the secret text.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(CONCEALED)
    }
}

/// Rejects the replacement text. Otherwise, a spec that was read without permission to see the secret would overwrite
/// it.
impl<'de> serde::Deserialize<'de> for Secret {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match String::deserialize(deserializer)? {
            text if text == CONCEALED => {
                let reason =
                    "*** is shown in place of a secret: give the secret itself, or leave the field out of a change";
                Err(serde::de::Error::custom(reason))
            }
            text => Ok(Self(text)),
        }
    }
}

impl Type for Secret {
    const TYPE: &'static idl::Type<'static> = &idl::Type::String;
}

/// Lists the secrets of a spec or a patch, as JSON pointers.
pub fn secret_pointers(kind: Kind, spec: &serde_json::Value) -> Vec<String> {
    fn find(value: &serde_json::Value, pointer: &str, keys: &[&str], found: &mut Vec<String>) {
        // A field with named parts has a secret in each of them.
        let (key, rest) = keys.split_first().map_or(("*", keys), |(key, rest)| (*key, rest));
        match value.as_object() {
            Some(fields) => {
                for (name, inner) in fields.iter().filter(|(name, _inner)| key == "*" || *name == key) {
                    find(inner, &format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1")), rest, found);
                }
            }
            None if keys.is_empty() && !value.is_null() => found.push(pointer.to_owned()),
            None => {}
        }
    }
    let mut found = Vec::new();
    kind.secrets().iter().for_each(|field| find(spec, "", &field.split('.').collect::<Vec<_>>(), &mut found));
    found
}

/// Whether a spec contains a secret or its replacement.
pub fn has_secrets(kind: Kind, spec: &serde_json::Value) -> bool {
    !secret_pointers(kind, spec).is_empty()
}

/// Replaces each secret of a spec or a patch with `***`.
pub fn conceal(kind: Kind, spec: &mut serde_json::Value) {
    for pointer in secret_pointers(kind, spec) {
        if let Some(secret) = spec.pointer_mut(&pointer) {
            *secret = CONCEALED.into();
        }
    }
}
