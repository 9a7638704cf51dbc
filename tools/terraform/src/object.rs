//! Requests about the objects of one kind. They accept and return fields, see [`crate::state`].

use acp_base::{Code, Failure, Name};
use acp_wire_model::{Kind, notes::without_notes, resource::KindInfo};
use hyper::Method;
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::{
    api::Api,
    schema::{ADDRESSES, CHECKSUM, FROM, ID, NAME, OWN_PREFIX, PROTECTED, RUNNING, VERSION, own_field},
    state::overwritten,
    wait::addresses,
};

/// The objects of one kind in a cluster.
#[derive(Clone, Copy)]
pub(crate) struct Objects<'a> {
    pub(crate) api: &'a Api,
    pub(crate) about: &'static KindInfo,
}

/// Returns the spec in the fields of an object.
fn spec(fields: &Value) -> Value {
    let all = fields.as_object().into_iter().flatten();
    all.filter(|(key, _value)| !key.starts_with(OWN_PREFIX)).map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Returns the fields of an object in a response.
fn fields(object: &Value) -> Value {
    let mut fields = spec(&object["spec"]);
    fields[own_field(ID)] = object["uid"].clone();
    fields[own_field(NAME)] = object["name"].clone();
    fields[own_field(VERSION)] = object["version"].clone();
    fields[own_field(PROTECTED)] = json!(object["runtime"]["protected"] == true);
    fields[own_field(RUNNING)] = json!(object["status"]["intent"].as_str().map(|intent| intent == "on"));
    fields[own_field(ADDRESSES)] = json!(addresses(object));
    fields
}

impl Objects<'_> {
    fn path(self, name_or_uid: &str, rest: &str) -> Result<String, Failure> {
        let name: Name = name_or_uid.parse().map_err(|error| Failure::invalid(format!("{name_or_uid:?}: {error}")))?;
        Ok(format!("{}/{name}{rest}", self.about.plural))
    }

    /// Returns an object, or `None` if a quorum confirms that it does not exist. A node that lags behind must not make
    /// Terraform forget an object.
    pub(crate) async fn read(self, name_or_uid: &str) -> Result<Option<Value>, Failure> {
        let read = async |path: &str| match self.api.send(Method::GET, path, None).await {
            Err(failure) if failure.code == Code::NotFound => Ok(None),
            other => other.map(|object| Some(fields(&object))),
        };
        match read(&self.path(name_or_uid, "")?).await? {
            None => read(&format!("objects/{}/{name_or_uid}?consistent=true", self.about.kind)).await,
            found => Ok(found),
        }
    }

    /// Returns the cluster's plan for a new object, or for the object with this uid.
    pub(crate) async fn plan(self, uid: Option<&str>, given: &Value) -> Result<Value, Failure> {
        let mut plan = match uid {
            Some(uid) => self.api.send(Method::PUT, &self.path(uid, "?plan=true")?, Some(&spec(given))).await?,
            None => self.post("plan=true", given).await?,
        };
        Ok(plan.pointer_mut("/changes/0").map(Value::take).unwrap_or_default())
    }

    async fn post(self, query: &str, given: &Value) -> Result<Value, Failure> {
        let body = json!({ "name": given[own_field(NAME)], "spec": spec(given) });
        self.api.send(Method::POST, &format!("{}?{query}", self.about.plural), Some(&body)).await
    }

    /// Creates an object without waiting for its nodes, so that its uid is known even if they fail.
    pub(crate) async fn create(self, given: &Value) -> Result<Value, Failure> {
        if self.about.kind == Kind::Image {
            return self.import_image(given).await;
        }
        self.post("wait=false", given).await.map(|object| fields(&object))
    }

    /// Imports an image, and then sets the fields that are given.
    async fn import_image(self, given: &Value) -> Result<Value, Failure> {
        let (name, from) = (given[own_field(NAME)].as_str().unwrap_or_default(), given[own_field(FROM)].as_str());
        // An import of the same content would succeed, as another copy.
        if self.read(name).await?.is_some() {
            return Err(Failure::new(
                Code::AlreadyExists,
                "it exists already; choose another name, or adopt it with an import block",
            ));
        }
        let mut words = vec!["image", "import"];
        for (option, value) in [("--pool", &given["pool"]), ("--checksum", &given[own_field(CHECKSUM)])] {
            words.extend(value.as_str().into_iter().flat_map(|value| [option, value]));
        }
        // A URL can contain a password, which must not be in the list of processes.
        let url = from.filter(|from| from.contains("://"));
        words.extend(["--", name].into_iter().chain(url.map(|_url| "-").or(from)));
        self.api.acpctl.run(&words, url.unwrap_or_default()).await?;
        let uid = self.find(name).await?[own_field(ID)].take();
        let uid = uid.as_str().unwrap_or_default();
        match self.api.send(Method::PATCH, &self.path(uid, "?wait=false")?, Some(&spec(given))).await {
            Ok(image) => Ok(fields(&image)),
            Err(failure) => self.delete(uid, false).await.and(Err(failure)),
        }
    }

    /// Returns an object that must exist.
    pub(crate) async fn find(self, name_or_uid: &str) -> Result<Value, Failure> {
        let kind = self.about.kind;
        let missing = || Failure::not_found(format!("it does not exist; to list the objects: acpctl {kind} list"));
        self.read(name_or_uid).await?.ok_or_else(missing)
    }

    /// Waits until the nodes have applied an object. An empty patch changes nothing, but waits like any other.
    pub(crate) async fn settle(self, uid: &str) -> Result<(), Failure> {
        self.api.send(Method::PATCH, &self.path(uid, "")?, Some(&json!({}))).await.map(drop)
    }

    pub(crate) async fn rename(self, uid: &str, name: &Value) -> Result<(), Failure> {
        self.api.send(Method::POST, &self.path(uid, "/rename")?, Some(&json!({ "name": name }))).await.map(drop)
    }

    /// Returns the version of an object. Fails if the `given` spec would overwrite a change that was made since it was `seen`.
    pub(crate) async fn check_unchanged(self, uid: &str, seen: &Value, given: &Value) -> Result<u64, Failure> {
        let now = fields(&self.api.send(Method::GET, &self.path(uid, "")?, None).await?);
        if let Some(path) = overwritten(&spec(seen), &spec(&now), given).filter(|_path| !seen.is_null()) {
            return Err(Failure::new(
                Code::Conflict,
                format!("spec{path} was changed after the plan was made; plan again"),
            ));
        }
        Ok(now[own_field(VERSION)].as_u64().unwrap_or_default())
    }

    /// Replaces the spec of an object, if it still has this version.
    pub(crate) async fn replace(self, uid: &str, version: u64, given: &Value) -> Result<Value, Failure> {
        let path = self.path(uid, &format!("?if_version={version}"))?;
        self.api.send(Method::PUT, &path, Some(&spec(given))).await.map(|object| fields(&object))
    }

    /// Sets or clears the protection of an object, if its fields say which.
    pub(crate) async fn protect(self, given: &Value) -> Result<(), Failure> {
        let Some(is_protected) = given[own_field(PROTECTED)].as_bool() else { return Ok(()) };
        let body = json!({ "kind": self.about.kind, "name": given[own_field(NAME)] });
        self.api.send(Method::POST, if is_protected { "protect" } else { "unprotect" }, Some(&body)).await.map(drop)
    }

    /// Fails if an object exists and is protected against deletion.
    pub(crate) async fn check_unprotected(self, name_or_uid: &str) -> Result<(), Failure> {
        match self.read(name_or_uid).await? {
            Some(object) if object[own_field(PROTECTED)] == true => {
                let (kind, name) = (self.about.kind, object[own_field(NAME)].as_str().unwrap_or_default());
                Err(Failure::precondition(format!(
                    "{kind} {name} exists and is protected against deletion; to keep it under another address, use a moved \
                     block; to allow its deletion, apply protected = false, or: acpctl unprotect {kind}/{name}"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Starts a system, or asks its guest to shut down.
    pub(crate) async fn power(self, uid: &str, is_on: bool) -> Result<(), Failure> {
        self.api.send(Method::POST, &self.path(uid, if is_on { "/start" } else { "/shutdown" })?, None).await.map(drop)
    }

    /// Deletes an object, if it still exists. A system is powered off, and moved to the recycle bin unless it is purged.
    pub(crate) async fn delete(self, uid: &str, is_purged: bool) -> Result<(), Failure> {
        let query =
            if self.about.kind == Kind::System { format!("?force=true&purge={is_purged}") } else { String::new() };
        let path = self.path(uid, &query)?;
        match self.api.send(Method::DELETE, &path, None).await {
            Err(failure) if failure.code == Code::NotFound && self.read(uid).await?.is_none() => Ok(()),
            other => other.map(drop),
        }
    }
}

/// Returns the fields that an imported object would also have if its configuration omitted them.
pub(crate) fn defaults(kind: Kind, fields: &Value) -> Value {
    let spec = without_notes(&spec(fields)).into_owned();
    let all = spec.as_object().cloned().unwrap_or_default();
    let is_default = |(key, _value): &(String, Value)| {
        let mut without = all.clone();
        without.remove(key);
        is_same(kind, &spec, &without.into())
    };
    all.clone().into_iter().filter(is_default).collect()
}

macro_rules! is_same {
    ($(#[doc = $about:literal] $kind:ident $name:literal $plural:literal $spec:ty;)*) => {
        /// Whether two values are the same valid spec.
        fn is_same(kind: Kind, one: &Value, other: &Value) -> bool {
            match kind {
                $(Kind::$kind => <$spec>::deserialize(one).is_ok_and(|one| <$spec>::deserialize(other).ok() == Some(one)),)*
                _reported => false,
            }
        }
    };
}

acp_wire_model::declared!(is_same);
