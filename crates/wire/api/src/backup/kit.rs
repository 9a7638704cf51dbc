//! The kit of a repository.

use std::cell::RefCell;

use acp_base::{Failure, Name, Uid, lenient::LenientDeserializer};
use acp_wire_model::{format::Format, resource::Secret};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use serde_json::Value;
use zlink::introspect::Type;

/// Everything that a new host needs to recover a site from a repository. All of it is secret.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Type)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(remote = "Self")]
pub struct Kit {
    /// Instructions for people.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub instructions: Vec<String>,
    /// Its format. The kits of format 2 have the number 1.
    pub format: u32,
    /// ID of the cluster.
    pub cluster: Uid,
    /// Name of the repository.
    pub repository: Name,
    /// Its location.
    pub location: String,
    /// Login at its server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<Secret>,
    /// Its key, which is also its password for restic.
    pub key: Secret,
    /// Key of the backups of the configuration, 64 hexadecimal digits.
    pub site_key: Secret,
    /// Time for which its files are locked, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub immutable_s: Option<u32>,
}

impl Kit {
    /// Reads a kit. Its format is checked first, because a newer one may have other fields.
    ///
    /// # Errors
    /// If the kit is newer, lacks a field, or has an unknown one. The message never quotes a value.
    pub fn read(value: &Value) -> Result<Self, Failure> {
        if let Some(number) = value.get("format").and_then(Value::as_u64) {
            Format::read(number, &"the kit")?;
        }
        let unknown = RefCell::default();
        let read = Self::deserialize(LenientDeserializer { value, unknown: &unknown, hides_null: true });
        if let Some(field) = unknown.into_inner().first() {
            return Err(Failure::invalid(format!(
                "the kit has the unknown field {:?}: correct or remove it; the fields are {}",
                field.key,
                field.known.join(", ")
            )));
        }
        read.map_err(|_quoting| {
            Failure::invalid("the kit is not whole: a field is missing or invalid; use another copy of the kit")
        })
    }
}

impl Serialize for Kit {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Kit {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::read(&Value::deserialize(deserializer)?).map_err(|failure| D::Error::custom(failure.message))
    }
}
