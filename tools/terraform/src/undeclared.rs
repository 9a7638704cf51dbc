//! Volumes and API keys. They have no spec, so their own operations create and delete them.
//!
//! **Invariant**: a plan never replaces a volume, and a new one never takes over the data of another.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use acp_base::{ByteSize, Code, Failure, Name};
use hyper::Method;
use prost::Message as _;
use serde_json::{Value, json};

use crate::{
    api::Api,
    protocol::{
        ApplyReply, ChangeRequest, Diagnostic, ERROR, ImportReply, ImportRequest, ImportedResource, PlanReply,
        ReadReply, ReadRequest, WARNING,
    },
    provider::ProtocolError,
    schema::{self, ID, KEY, NAME, PURGE, SECRET, SIZE, Shape},
    state,
    value::{decode, encode, is_unknown},
};

/// Attributes of a volume that only its creation sets, other than its pool and its name.
const VOLUME_CONTENT: [&str; 2] = ["image", "has_files"];

/// A type of resources that is not a declared kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UndeclaredKind {
    Volume,
    Key,
}

impl UndeclaredKind {
    pub(crate) fn named(type_name: &str) -> Option<Self> {
        match type_name {
            schema::VOLUME_TYPE => Some(Self::Volume),
            schema::KEY_TYPE => Some(Self::Key),
            _ => None,
        }
    }

    pub(crate) fn shape(self) -> Shape {
        match self {
            Self::Volume => schema::volume().shape,
            Self::Key => schema::key().shape,
        }
    }

    /// Returns the reply to a call that reads, imports, plans or applies.
    pub(crate) async fn call(self, api: &Api, method: &str, request: &[u8]) -> Result<Vec<u8>, ProtocolError> {
        let shape = self.shape();
        Ok(match method {
            "ReadResource" => {
                let old = decode(ReadRequest::decode(request)?.value.as_ref())?;
                let mut warnings = Vec::new();
                let (state, mut diagnostics) = self.outcome("read", self.read(api, &old, &mut warnings).await, &old);
                diagnostics.append(&mut warnings);
                ReadReply { state: encode(&shape, &state), diagnostics, private: vec![] }.encode_to_vec()
            }
            "ImportResourceState" => {
                let ImportRequest { type_name, id } = ImportRequest::decode(request)?;
                let (state, diagnostics) = self.outcome("import", self.import(&id), &json!({ NAME: id }));
                let resources = vec![ImportedResource { type_name, state: encode(&shape, &state) }];
                ImportReply { resources, diagnostics }.encode_to_vec()
            }
            "PlanResourceChange" => {
                let request = ChangeRequest::decode(request)?;
                self.plan(&decode(request.config.as_ref())?, &decode(request.prior.as_ref())?).encode_to_vec()
            }
            _ => {
                let request = ChangeRequest::decode(request)?;
                let (prior, planned) = (decode(request.prior.as_ref())?, decode(request.planned.as_ref())?);
                let (state, diagnostics) = match self.apply(api, &prior, &planned).await {
                    Ok(actual) => (state::resolve(&planned, &actual), vec![]),
                    Err(failure) if prior.is_null() => (prior, self.error("create", &planned, &failure)),
                    failed => self.outcome(if planned.is_null() { "delete" } else { "change" }, failed, &prior),
                };
                ApplyReply { state: encode(&shape, &state), diagnostics, private: vec![] }.encode_to_vec()
            }
        })
    }

    fn error(self, verb: &str, object: &Value, failure: &Failure) -> Vec<Diagnostic> {
        let noun = if self == Self::Key { "key" } else { "volume" };
        vec![Diagnostic::new(ERROR, format!("cannot {verb} {noun} {}", text(&object[NAME])), failure)]
    }

    /// Returns the new state, or the old one with the error.
    fn outcome(self, verb: &str, result: Result<Value, Failure>, old: &Value) -> (Value, Vec<Diagnostic>) {
        result.map_or_else(|failure| (old.clone(), self.error(verb, old, &failure)), |new| (new, vec![]))
    }

    fn import(self, id: &str) -> Result<Value, Failure> {
        match (self, id.split_once('/')) {
            (Self::Key, _) => Err(Failure::invalid("nobody can read its secret; let Terraform create a new key")),
            (Self::Volume, None) => Err(Failure::invalid("write POOL/NAME, as `acpctl volume list` prints it")),
            (Self::Volume, Some((pool, name))) => Ok(json!({ ID: id, NAME: name, "pool": pool })),
        }
    }

    /// Returns the present state, which is null if the object is gone.
    async fn read(self, api: &Api, old: &Value, warnings: &mut Vec<Diagnostic>) -> Result<Value, Failure> {
        if self == Self::Key {
            let Some(key) = find_key(api, old).await? else { return Ok(Value::Null) };
            if key["expires_ms"]
                .as_u64()
                .is_some_and(|end_ms| UNIX_EPOCH + Duration::from_millis(end_ms) < SystemTime::now())
            {
                let remedy = "To get a new secret, run the plan with -replace and the address of this resource.";
                warnings.push(Diagnostic::new(WARNING, format!("key {} has expired", text(&old[NAME])), remedy));
            }
            return Ok(old.clone());
        }
        let Some(actual) = find_volume(api, old).await? else {
            return api.check_visible(old[NAME].as_str().unwrap_or_default()).await.map(|()| Value::Null);
        };
        let mut new = old.clone();
        new["node"] = actual["node"].clone();
        if size(old) != actual[SIZE].as_u64() {
            new[SIZE] = state::whole(&Shape::Size, &actual[SIZE]);
        }
        Ok(new)
    }

    fn plan(self, config: &Value, prior: &Value) -> PlanReply {
        let shape = self.shape();
        let planned = state::plan(&shape, "", config, prior, &|_path| false);
        let mut reply = PlanReply { planned: encode(&shape, &planned), ..PlanReply::default() };
        if prior.is_null() || planned.is_null() {
            return reply;
        }
        let differs = |name: &&str| planned[name] != prior[name];
        if self == Self::Key {
            reply.requires_replace = KEY.map(|(name, ..)| name).into_iter().filter(differs).map(Into::into).collect();
            return reply;
        }
        let fixed = [NAME, "pool", "node"].into_iter().chain(VOLUME_CONTENT);
        let reason = match fixed.filter(differs).find(|name| !is_unknown(&planned[name])) {
            Some(name) => format!("{name} cannot be changed; keep {}, or add another volume", prior[name]),
            None if size(&planned).is_some_and(|size_bytes| Some(size_bytes) < size(prior)) => {
                format!("a volume can only grow; give at least {}", text(&prior[SIZE]))
            }
            None => return reply,
        };
        PlanReply { diagnostics: self.error("plan", prior, &Failure::invalid(reason)), ..reply }
    }

    /// Creates, changes or deletes an object. Returns the values that the plan did not know.
    async fn apply(self, api: &Api, prior: &Value, planned: &Value) -> Result<Value, Failure> {
        match self {
            Self::Key if prior.is_null() => {
                let created =
                    api.send(Method::POST, "keys", Some(&given(planned, &KEY.map(|(name, ..)| name)))).await?;
                Ok(json!({ ID: created["key"]["uid"], SECRET: created[SECRET] }))
            }
            Self::Key => match find_key(api, prior).await?.filter(|_key| planned.is_null()) {
                Some(key) => api.send(Method::DELETE, &format!("keys/{}", text(&key[NAME])), None).await,
                None => Ok(Value::Null),
            },
            Self::Volume if prior.is_null() => create_volume(api, planned).await,
            Self::Volume => match find_volume(api, prior).await? {
                None if planned.is_null() => Ok(Value::Null),
                None => Err(Failure::not_found("it was deleted after the plan was made; plan again")),
                Some(actual) if planned.is_null() => {
                    api.send(Method::DELETE, &volume_path(&actual, &format!("?purge={}&", prior[PURGE] == true)), None)
                        .await
                }
                Some(actual) if size(planned) == size(prior) => Ok(actual),
                Some(actual) => {
                    api.send(Method::POST, &volume_path(&actual, "/expand?"), Some(&given(planned, &[SIZE]))).await
                }
            },
        }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn size(volume: &Value) -> Option<u64> {
    text(&volume[SIZE]).parse().ok().map(|ByteSize(bytes)| bytes)
}

/// Returns those of these attributes that the configuration gives.
fn given(planned: &Value, names: &[&str]) -> Value {
    let known = names.iter().filter(|name| !planned[name].is_null() && !is_unknown(&planned[name]));
    known.map(|name| (*name, planned[name].clone())).collect()
}

async fn find_key(api: &Api, state: &Value) -> Result<Option<Value>, Failure> {
    let mut query = String::new();
    loop {
        let page = api.send(Method::GET, &format!("keys?limit=1000{query}"), None).await?;
        let found = page["items"].as_array().into_iter().flatten().find(|key| key["uid"] == state[ID]);
        match page["next"].as_str() {
            Some(next) if found.is_none() => query = format!("&after={next}"),
            _ => return Ok(found.cloned()),
        }
    }
}

/// Returns the path of a volume on its node. `rest` ends where a parameter can follow.
fn volume_path(volume: &Value, rest: &str) -> String {
    let node = volume["node"].as_str().map(|node| format!("node={node}")).unwrap_or_default();
    format!("volumes/{}{rest}{node}", text(&volume[ID])).trim_end_matches(['?', '&']).to_owned()
}

/// Returns the volumes of all nodes that have this ID.
async fn list_volumes(api: &Api, id: &str) -> Result<Vec<Value>, Failure> {
    let list = api.send(Method::GET, &format!("volumes?where=name%3D{id}"), None).await?;
    Ok(list["items"].as_array().into_iter().flatten().map(volume_fields).collect())
}

fn volume_fields(volume: &Value) -> Value {
    let status = &volume["status"];
    json!({ ID: volume[NAME], "pool": status["pool"], "node": volume["node"], SIZE: status[SIZE] })
}

/// Returns a volume, which may have moved with a system. Only its own node can say that it is gone.
async fn find_volume(api: &Api, state: &Value) -> Result<Option<Value>, Failure> {
    let failure = match api.send(Method::GET, &volume_path(state, "?"), None).await {
        Ok(volume) => return Ok((volume["status"]["is_deleted"] != true).then(|| volume_fields(&volume))),
        Err(failure) => failure,
    };
    match <[Value; 1]>::try_from(list_volumes(api, text(&state[ID])).await?) {
        Ok([volume]) => Ok(Some(volume)),
        Err(all) if all.is_empty() && failure.code == Code::NotFound => Ok(None),
        Err(all) if all.is_empty() => Err(failure),
        Err(_several) => {
            Err(Failure::precondition("several nodes have a volume of this name; see: acpctl volume list"))
        }
    }
}

async fn create_volume(api: &Api, planned: &Value) -> Result<Value, Failure> {
    let pool = planned["pool"].as_str().unwrap_or("default");
    for name in [pool, text(&planned[NAME])].into_iter().chain(planned["node"].as_str()) {
        name.parse::<Name>().map_err(|error| Failure::invalid(format!("{name:?}: {error}")))?;
    }
    let id = format!("{pool}/{}", text(&planned[NAME]));
    if !list_volumes(api, &id).await?.is_empty() {
        let text =
            format!("it exists already; choose another name, or adopt it with an import block that has the id {id}");
        return Err(Failure::new(Code::AlreadyExists, text));
    }
    let mut request = given(planned, &[&VOLUME_CONTENT[..], &[SIZE]].concat());
    (request["pool"], request["volume"]) = (json!(pool), planned[NAME].clone());
    let node = planned["node"].as_str().map(|node| format!("?node={node}")).unwrap_or_default();
    api.send(Method::POST, &format!("volumes{node}"), Some(&request)).await.map_err(|mut failure| {
        if failure.message.contains("recycle bin") {
            failure.message += &format!("; choose another name, or import it after: acpctl undelete {id}");
        }
        failure
    })?;
    let mut created = volume_fields(&api.send(Method::GET, &format!("volumes/{id}{node}"), None).await?);
    created[SIZE] = state::whole(&Shape::Size, &created[SIZE]);
    Ok(created)
}
