//! Calls: authenticated requests with their parameters, as the operations receive them.

use std::{str::FromStr, sync::Arc};

use acp_base::{ByteSize, Code, Failure, Name, Uid};
use acp_client::{Connection, Fields, JOB_LIMIT, conditions, home};
use acp_io_rpc::{Client, ServiceClient};
use acp_wire_api::{Method, MethodDescription, backup::ListBackups, cluster::Selector, jobs::StartedJob};
use acp_wire_model::{Kind, Object};
use axum::body::Bytes;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tokio::time::{Instant, timeout_at};

use crate::{
    access::Identity, app::App, derived::noun, json::Strict, limits, response::AcceptedResponse, serve::BusyGuard,
};

/// An authenticated request with its validated parameters.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) app: Arc<App>,
    /// Identity of the API key. `None` for operations that need none.
    pub(crate) identity: Option<Arc<Identity>>,
    /// Marks the connection as busy, so that it is not closed in favour of a newer one.
    pub(crate) working: Option<BusyGuard>,
    /// Client for the requested node, with the rights of the API key and the ID of the request.
    pub(crate) client: Client,
    pub(crate) node: Option<Name>,
    pub(crate) until: Instant,
    pub(crate) request_id: String,
    pub(crate) path: Vec<(String, String)>,
    pub(crate) query: Vec<(String, String)>,
    /// Expected version of the object that is changed, from the header If-Match.
    pub(crate) if_version: Option<u64>,
    pub(crate) last_event_id: Option<String>,
    pub(crate) body: Bytes,
}

impl Call {
    /// Returns a client of a service on the requested node. Its deadline is the remaining time of the request.
    pub(crate) fn service(&self, noun: &str) -> ServiceClient {
        self.client.service(noun).deadline(self.until.saturating_duration_since(Instant::now()))
    }

    /// Calls a method of the service that its interface is named after.
    pub(crate) async fn ask<M: Method>(&self, request: M::Request) -> Result<M::Reply, Failure> {
        self.service(noun::<M>()).call::<M>(request).await
    }

    /// Calls a method of a service on the node of a system. If the system has been migrated in the meantime, the call
    /// is repeated on the new node. Also returns the `Call` for the node that answered.
    pub(crate) async fn ask_of_system<M: Method<Request: Clone>>(
        self,
        name: &Name,
        request: M::Request,
    ) -> (Self, Result<M::Reply, Failure>) {
        let mut home = self.home(name).await;
        loop {
            match home.call.ask::<M>(request.clone()).await {
                Err(failure) if home.has_moved(&failure).await => {}
                asked => return (home.call, asked),
            }
        }
    }

    /// Returns the request for the node of a system. It can follow a migration.
    pub(crate) async fn home(self, name: &Name) -> Home {
        let is_free = self.node.is_none();
        Home { call: self.at_system(name).await, name: name.clone(), is_free }
    }

    /// Calls a method of the cluster service on a controller. Changes that affect several nodes are only accepted
    /// there.
    pub(crate) async fn order<M: Method>(&self, request: M::Request) -> Result<M::Reply, Failure> {
        self.service("cluster").of_controller().call::<M>(request).await
    }

    /// Returns a connection for several related calls, limited to the remaining time of the request.
    pub(crate) fn acp(&self) -> Connection {
        let node = self.node.clone().unwrap_or_else(|| self.app.context.node());
        Connection::over(self.client.clone(), node, self.until.saturating_duration_since(Instant::now()))
    }

    /// Waits until the nodes of a declared object have applied this version, and returns the object.
    pub(crate) async fn settled(&self, kind: Kind, uid: Uid, version: u64) -> Result<Object, Failure> {
        let within = self.until.saturating_duration_since(Instant::now()).saturating_sub(limits::ANSWER_RESERVE);
        Ok(self.acp().objects().settled(kind, uid, version, within).await?.object)
    }

    /// Waits for a job until shortly before the timeout of the request. Returns whether it has ended.
    pub(crate) async fn ended(&self, owner: &str, started: &StartedJob) -> Result<bool, Failure> {
        let Some(job) = started.job else { return Ok(true) };
        let until = self.until.checked_sub(limits::ANSWER_RESERVE).unwrap_or(self.until);
        match timeout_at(until, self.acp().jobs(owner).follow(job, JOB_LIMIT, |_news| {})).await {
            Ok(ended) => ended.map(|_job| true),
            Err(_elapsed) => Ok(false),
        }
    }

    /// Returns the response for a job, after waiting for it unless the request has `wait=false`. The job continues after
    /// the timeout of the request.
    pub(crate) async fn accepted(&self, owner: &str, started: &StartedJob) -> Result<AcceptedResponse, Failure> {
        let has_ended = self.wait()? && self.ended(owner, started).await?;
        Ok(AcceptedResponse::new(self, started, has_ended))
    }

    /// Returns the request for the node of the system, unless the request names a node. If that node cannot be
    /// determined, for example because the cluster service is down, the request stays on this node, and its hypervisor
    /// answers.
    pub(crate) async fn at_system(mut self, name: &Name) -> Self {
        if self.node.is_none()
            && let Ok(node) = home::of_system(&self.service(home::CLUSTER).deadline(limits::HOME_LIMIT), name).await
        {
            self.go_to(node);
        }
        self
    }

    /// Directs further calls to this node, if it is another one.
    pub(crate) fn go_to(&mut self, node: Name) {
        if node != self.app.context.node() {
            self.client = self.client.on(Some(&node));
            self.node = Some(node);
        }
    }

    /// Returns the URL of a path on the requested node.
    pub(crate) fn href(&self, path: &str) -> String {
        match &self.node {
            Some(node) => format!("/v1/nodes/{node}{path}"),
            None => format!("/v1{path}"),
        }
    }

    /// Returns a parameter of the path.
    pub(crate) fn path<T: FromStr<Err: std::fmt::Display>>(&self, name: &str) -> Result<T, Failure> {
        let text = value(&self.path, name).ok_or_else(|| Failure::internal(format!("the path has no {name}")))?;
        read(name, text)
    }

    /// Returns the validated request of a method: the body, with the parameters of the path that the method declares.
    pub(crate) fn request(&self, method: &MethodDescription) -> Result<Value, Failure> {
        let mut fields: Map<String, Value> = self.read_body()?;
        let in_path = method.path_fields();
        for (parameter, field) in &in_path {
            let text: String = self.path(parameter)?;
            if fields.insert((*field).to_owned(), text.into()).is_some() {
                return Err(Failure::invalid(format!("the body: {field}: the path contains it already")));
            }
        }
        if method.name == ListBackups::NAME {
            fields.extend(self.query::<String>("from")?.map(|from| ("from".to_owned(), from.into())));
        }
        let request = Value::Object(fields);
        let text = request.to_string();
        let Err(error) = (method.reads)(&text) else { return Ok(request) };
        let reason: String = acp_io_daemon::explain_json_error(&text, &error).chars().take(512).collect();
        let is_in_path = in_path.iter().any(|(_, field)| reason.starts_with(&format!("{field}: ")));
        Err(Failure::invalid(if is_in_path { reason } else { format!("the body: {reason}") }))
    }

    /// Returns a parameter of the query, if present.
    pub(crate) fn query<T: FromStr<Err: std::fmt::Display>>(&self, name: &str) -> Result<Option<T>, Failure> {
        value(&self.query, name).map(|text| read(name, text)).transpose()
    }

    /// Returns the page size and the position after which the page starts.
    pub(crate) fn page(&self) -> Result<(usize, Option<&str>), Failure> {
        let limit = self.query("limit")?.unwrap_or(limits::LIMIT_DEFAULT);
        if !(1..=limits::LIMIT_MAX).contains(&limit) {
            return Err(Failure::invalid(format!("limit: {limit} is not between 1 and {}", limits::LIMIT_MAX)));
        }
        Ok((limit, value(&self.query, "after")))
    }

    /// Returns the expected version of the object that is changed, from the header If-Match or from the query.
    pub(crate) fn if_version(&self) -> Result<Option<u64>, Failure> {
        match (self.if_version, self.query("if_version")?) {
            (Some(_), Some(_)) => Err(Failure::invalid("if_version: use either this parameter or the header If-Match")),
            (header, query) => Ok(header.or(query)),
        }
    }

    /// Returns the conditions of the parameter `where`.
    pub(crate) fn conditions(&self, kind: Option<Kind>) -> Result<Vec<Selector>, Failure> {
        match (value(&self.query, "where"), kind) {
            (Some(text), Some(kind)) => conditions(kind, text).map_err(|failure| failure.context("where")),
            _ => Ok(Vec::new()),
        }
    }

    /// Returns the fields of the parameter `fields`.
    pub(crate) fn fields(&self, kind: Kind) -> Result<Fields, Failure> {
        let fields = value(&self.query, "fields").map(|text| Fields::read(kind, text)).transpose();
        fields.map(Option::unwrap_or_default).map_err(|failure| failure.context("fields"))
    }

    /// Returns whether to wait until the nodes have applied the change.
    pub(crate) fn wait(&self) -> Result<bool, Failure> {
        self.query("wait").map(|wait| wait.unwrap_or(true))
    }

    /// Returns the kinds in the query.
    pub(crate) fn kinds(&self) -> Result<Vec<Kind>, Failure> {
        let text = value(&self.query, "kind").map_or(Ok(Vec::new()), |text| text.split(',').map(str::parse).collect());
        text.map_err(|failure: Failure| failure.context("kind"))
    }

    /// Parses the body. A missing body counts as an empty object.
    pub(crate) fn read_body<B: DeserializeOwned>(&self) -> Result<B, Failure> {
        read_body(&self.body)
    }
}

/// A request for the node of a system.
#[derive(Debug)]
pub(crate) struct Home {
    pub(crate) call: Call,
    name: Name,
    /// Whether the request did not name a node, so that it may follow the system.
    is_free: bool,
}

impl Home {
    /// Returns whether a call failed because the system has been migrated in the meantime. If so, the request now goes
    /// to the new node.
    pub(crate) async fn has_moved(&mut self, failure: &Failure) -> bool {
        if !self.is_free || failure.code != Code::NotFound {
            return false;
        }
        let call = &mut self.call;
        let cluster = call.client.on(None).service(home::CLUSTER).deadline(limits::HOME_LIMIT);
        let Ok(node) = home::of_system_now(&cluster, &self.name).await else { return false };
        let here = call.app.context.node();
        if node == *call.node.as_ref().unwrap_or(&here) {
            return false;
        }
        call.client = call.client.on(Some(&node));
        call.node = Some(node).filter(|node| *node != here);
        true
    }
}

/// Byte order mark, which some editors write at the beginning of a text.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

pub fn read_body<B: DeserializeOwned>(bytes: &[u8]) -> Result<B, Failure> {
    decode(read_object(bytes)?)
}

fn read_object(bytes: &[u8]) -> Result<Value, Failure> {
    let bytes = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes);
    let bytes = if bytes.is_empty() { b"{}".as_slice() } else { bytes };
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let Strict(body) = decode(&mut json)?;
    json.end().map_err(|_more| Failure::invalid("the body has text after the JSON object"))?;
    let body = with_sizes("", body)?;
    // Serde would accept a list as the fields of a struct in their order. The API does not support that.
    if !body.is_object() {
        return Err(Failure::invalid("the body must be a JSON object"));
    }
    Ok(body)
}

/// Converts sizes with a unit, such as `"64MiB"`, into numbers. The values of tags and of environment variables remain
/// texts.
fn with_sizes(path: &str, value: Value) -> Result<Value, Failure> {
    let inner = |key: &str| if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
    let has_texts = matches!(path.trim_start_matches("spec."), "notes.tags" | "env" | "environment");
    match value {
        Value::Object(fields) => {
            let read = |(key, value): (String, Value)| {
                let value = match &value {
                    Value::String(text) if key.ends_with("_bytes") && !has_texts => {
                        let size: ByteSize = text
                            .parse()
                            .map_err(|error| Failure::invalid(format!("the body: {}: {error}", inner(&key))))?;
                        size.bytes().into()
                    }
                    _ => with_sizes(&inner(&key), value)?,
                };
                Ok((key, value))
            };
            fields.into_iter().map(read).collect::<Result<_, _>>().map(Value::Object)
        }
        other => Ok(other),
    }
}

pub(crate) fn decode<'de, B: DeserializeOwned>(
    json: impl serde::Deserializer<'de, Error = serde_json::Error>,
) -> Result<B, Failure> {
    serde_path_to_error::deserialize(json).map_err(|error| {
        let path = error.path().to_string();
        let place = if path == "." { String::new() } else { format!("{path}: ") };
        let reason: String = error.into_inner().to_string().chars().take(512).collect();
        Failure::invalid(format!("the body: {place}{reason}"))
    })
}

fn value<'a>(values: &'a [(String, String)], name: &str) -> Option<&'a str> {
    values.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
}

fn read<T: FromStr<Err: std::fmt::Display>>(name: &str, text: &str) -> Result<T, Failure> {
    text.parse().map_err(|error| {
        let shown: String = text.chars().take(64).collect();
        Failure::invalid(format!("{name}: {shown:?}: {error}"))
    })
}
