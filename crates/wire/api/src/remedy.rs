//! Builds remedies from typed requests. The path and the command of a call come from the declaration of its method.

use acp_base::{Name, Remedy, RemedyType, RemedyView, Risk, Uid};
use acp_wire_model::{Kind, resource::KindInfo};
use serde_json::{Value, json};

use crate::{
    Method, MethodDescription,
    hypervisor::{RestartSystem, ShutdownSystemRequest, StartSystem, StartSystemRequest, StopSystem, SystemRequest},
    jobs::{Cancel, JobRequest},
    orchestrator::{AbandonJob, ResumeJob},
};

/// A request to the REST API, with its equivalent command.
#[derive(Clone, Debug)]
pub struct Request {
    /// ID of the operation.
    pub operation: String,
    /// HTTP method.
    pub method: &'static str,
    /// Path below `/v1`.
    pub path: String,
    /// The body; null if it has none.
    pub body: Value,
    /// Arguments of `acpctl`.
    pub command: String,
    /// Fields of the body that the user must fill in.
    pub inputs: &'static [&'static str],
}

impl Request {
    /// Describes a call of a method.
    ///
    /// # Panics
    /// If the method has no REST operation.
    pub fn of<M: Method>(request: &M::Request) -> Self {
        Self::described(&MethodDescription::of::<M>(), &json!(request))
    }

    /// Describes a call of a method whose request lacks some fields.
    pub fn with_inputs<M: Method>(request: &Value, inputs: &'static [&'static str]) -> Self {
        Self { inputs, ..Self::described(&MethodDescription::of::<M>(), request) }
    }

    fn described(method: &MethodDescription, request: &Value) -> Self {
        let verb = method.verb.expect("a remedy calls a method with a REST operation");
        let mut body = request.as_object().cloned().unwrap_or_default();
        let mut path = verb.path.to_owned();
        for (parameter, field) in method.path_fields() {
            path = path.replace(&format!("{{{parameter}}}"), &argument(&body.remove(field).unwrap_or_default()));
        }
        let body = if body.is_empty() { Value::Null } else { body.into() };
        Self {
            operation: verb.id.to_owned(),
            method: verb.http,
            path,
            body,
            command: command(method, request),
            inputs: &[],
        }
    }

    /// Describes a change of a spec with a merge patch. `options` are the equivalent options of `set`.
    pub fn patch(kind: Kind, name: &str, patch: Value, options: &str) -> Self {
        Self {
            operation: format!("patch{kind:?}"),
            method: "PATCH",
            path: format!("/{}/{name}", plural(kind)),
            body: patch,
            command: format!("{kind} set {name} {options}"),
            inputs: &[],
        }
    }

    /// Describes the creation of an object. `options` are the equivalent options of `create`.
    pub fn create(kind: Kind, name: &str, spec: &Value, options: &str) -> Self {
        Self {
            operation: format!("create{kind:?}"),
            method: "POST",
            path: format!("/{}", plural(kind)),
            body: json!({ "name": name, "spec": spec }),
            command: format!("{kind} create {name} {options}"),
            inputs: &[],
        }
    }

    /// Sends the request to a certain node.
    #[must_use]
    pub fn on(self, node: &Name) -> Self {
        Self { path: format!("/nodes/{node}{}", self.path), command: format!("--node {node} {}", self.command), ..self }
    }

    /// Sets the arguments of `acpctl`, for a method that declares no command.
    #[must_use]
    pub fn with_command(self, command: impl Into<String>) -> Self {
        Self { command: command.into(), ..self }
    }

    /// Converts the request into a remedy.
    pub fn remedy(self, label: &str, risk: Risk) -> Remedy {
        Remedy {
            r#type: RemedyType::Call,
            operation: Some(self.operation),
            method: Some(self.method.to_owned()),
            path: Some(format!("/v1{}", self.path)),
            body: Some(self.body).filter(|body| !body.is_null()),
            inputs: self.inputs.iter().map(|input| (*input).to_owned()).collect(),
            ..Remedy::host(label, risk, None, format!("acpctl {}", self.command))
        }
    }
}

fn plural(kind: Kind) -> &'static str {
    KindInfo::of(kind).map_or("objects", |info| info.plural)
}

/// Builds the command of a request. It keeps its confirmation.
fn command(method: &MethodDescription, request: &Value) -> String {
    let mut command = method.verb.map_or("", |verb| verb.command).trim_start_matches("--yes ").to_owned();
    let words = method.words();
    for word in &words {
        let parts: Vec<String> = word.split('/').map(|field| argument(&request[field])).collect();
        command.push_str(&format!(" {}", parts.join("/")));
    }
    let is_word = |field: &str| words.iter().any(|word| word.split('/').any(|part| part == field));
    for (field, value) in request.as_object().into_iter().flatten().filter(|(field, _)| !is_word(field)) {
        match value {
            Value::Null | Value::Bool(false) => {}
            Value::Bool(true) => command.push_str(&format!(" --{}", field.replace('_', "-"))),
            value => command.push_str(&format!(" --{} {}", field.replace('_', "-"), argument(value))),
        }
    }
    command
}

fn argument(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(argument).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// Creates a remedy that shows a part of an object, or of all objects of a kind. `command` are the arguments of `acpctl`.
pub fn view(label: &str, (kind, name): (Kind, Option<&str>), view: RemedyView, command: &str) -> Remedy {
    Remedy {
        r#type: RemedyType::View,
        kind: Some(kind.to_string()),
        name: name.map(str::to_owned),
        view: Some(view),
        ..Remedy::host(label, Risk::Safe, None, format!("acpctl {command}"))
    }
}

/// Starts a system.
pub fn start_system(name: &Name) -> Remedy {
    Request::of::<StartSystem>(&StartSystemRequest { name: name.clone(), hold: false }).remedy("Start", Risk::Safe)
}

/// Cuts the power of a system.
pub fn stop_system(name: &Name) -> Remedy {
    Request::of::<StopSystem>(&SystemRequest { name: name.clone() }).remedy("Stop", Risk::Destructive)
}

/// Restarts a system.
pub fn restart_system(name: &Name) -> Remedy {
    Request::of::<RestartSystem>(&ShutdownSystemRequest { name: name.clone(), within_ms: None, force: false })
        .remedy("Restart", Risk::Disruptive)
}

/// Shows the console log of a virtual machine, or the output of a container.
pub fn system_log(name: &str) -> Remedy {
    view("Show log", (Kind::System, Some(name)), RemedyView::Log, &format!("logs {name}"))
}

/// Continues a paused job.
pub fn resume_job(id: Uid) -> Remedy {
    Request::of::<ResumeJob>(&JobRequest { id }).with_command(format!("job resume {id}")).remedy("Resume", Risk::Safe)
}

/// Cancels a job, which undoes its steps.
pub fn cancel_job(id: Uid) -> Remedy {
    Request::of::<Cancel>(&JobRequest { id }).remedy("Roll back", Risk::Disruptive)
}

/// Ends a job without undoing its steps.
pub fn abandon_job(id: Uid) -> Remedy {
    let request = Request::of::<AbandonJob>(&JobRequest { id }).with_command(format!("job cancel {id} --force"));
    request.remedy("Give up", Risk::Destructive)
}
