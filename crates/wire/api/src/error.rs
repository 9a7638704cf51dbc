//! `acp.error`: the fixed set of errors.

use acp_base::{Code, Failure};
use serde::{Deserialize, Serialize};
use zlink::{idl, introspect::Type};

use crate::Interface;

/// The interface's name.
pub const NAME: &str = "acp.error";

/// Parameters of every error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Type)]
pub struct Parameters {
    /// Message: what failed, why, and what to do.
    pub message: String,
    /// The party that must act: `caller`, `operator`, `transient` or `acp`.
    pub responsible: String,
    /// Whether anything has changed: `none`, `partial` or `unknown`.
    pub changed: String,
    /// Whether a retry can help: `never` or `later`.
    pub retry: String,
    /// The operation that keeps the object busy, like `leave`, if that is why the call was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub busy_with: Option<String>,
    /// The plan with all obstacles, if they are why the call was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<serde_json::Value>,
    /// JSON pointer to the field of the request that has caused the error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// Actions that remove the cause, repairs first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedies: Option<Vec<serde_json::Value>>,
}

/// Returns the error name for a code, for example `acp.error.NotFound`.
pub fn error_name(code: Code) -> String {
    format!("{NAME}.{}", code.name())
}

/// Converts an error name and its parameters to a failure. Errors of other interfaces become internal errors.
pub fn to_failure(name: &str, parameters: &serde_json::Value) -> Failure {
    let code = name.strip_prefix("acp.error.").and_then(Code::from_name);
    let message = parameters.get("message").and_then(|message| message.as_str()).map(str::to_owned);
    match code {
        Some(code) => {
            let mut failure = Failure::new(code, message.unwrap_or_default());
            let field = |key: &str| parameters.get(key).cloned().unwrap_or_default();
            failure.responsible = serde_json::from_value(field("responsible")).unwrap_or(failure.responsible);
            failure.changed = serde_json::from_value(field("changed")).unwrap_or(failure.changed);
            failure.retry = serde_json::from_value(field("retry")).unwrap_or(failure.retry);
            failure.busy_with = serde_json::from_value(field("busy_with")).unwrap_or_default();
            failure.plan = serde_json::from_value(field("plan")).unwrap_or_default();
            failure.field = serde_json::from_value(field("field")).unwrap_or_default();
            failure.remedies = serde_json::from_value(field("remedies")).unwrap_or_default();
            failure
        }
        None => {
            let code = match name {
                "org.varlink.service.InvalidParameter" => Code::InvalidArgument,
                "org.varlink.service.PermissionDenied" => Code::PermissionDenied,
                "org.varlink.service.MethodNotFound"
                | "org.varlink.service.MethodNotImplemented"
                | "org.varlink.service.InterfaceNotFound" => Code::Unimplemented,
                _ => Code::Internal,
            };
            Failure::new(code, message.unwrap_or_else(|| format!("{name} {parameters}")))
        }
    }
}

/// Returns the parameters for a failure.
pub fn parameters(failure: &Failure) -> serde_json::Value {
    let mut parameters = serde_json::json!(failure);
    parameters.as_object_mut().map(|fields| fields.remove("code"));
    parameters
}

/// Describes this interface.
pub fn interface() -> Interface {
    let fields = Parameters::TYPE.as_object().expect("it is a struct");
    let errors = Code::ALL
        .into_iter()
        .map(|code| {
            idl::Error::new_owned(code.name(), fields.iter().cloned().collect(), Vec::new())
                .expect("codes are valid names")
        })
        .collect();
    Interface {
        name: NAME,
        doc: &["The one closed set of errors that every method of every ACP interface answers with."],
        methods: Vec::new(),
        errors,
    }
}
