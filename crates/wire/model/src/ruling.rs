//! The leader's decision about a log entry, which is stored in the entry.
//!
//! Replicas follow the ruling instead of their own rules. So a replay, and a replica of another version, get the state
//! that was acknowledged.

use acp_base::{Code, Name};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Decision about a log entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ruling {
    /// The entry takes effect. The list has the result of each admission of an object, in their order; `None` for one
    /// that has failed without refusing the entry.
    Accepted(Vec<Option<Admission>>),
    /// The entry changes nothing.
    Refused {
        /// Error code for the caller.
        code: Code,
        /// The reason.
        message: String,
    },
}

/// Difference between the object that an entry asks for and the stored one, such as defaults and allocated addresses.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Admission {
    /// The name; absent: as asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// Change of the spec; absent: as asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<Delta>,
    /// Change of the runtime state; absent: as before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runtime: Option<Delta>,
}

/// Change of a JSON value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Delta {
    /// A merge patch (RFC 7396).
    Patch(Value),
    /// The new value, if it has a null, which a merge patch cannot set.
    Whole(Value),
}
