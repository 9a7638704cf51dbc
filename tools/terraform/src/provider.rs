//! The calls of Terraform.

use std::{
    error::Error,
    sync::{OnceLock, atomic::Ordering},
};

use acp_base::{Code, Failure};
use acp_wire_model::{Kind, resource::KindInfo};
use prost::Message as _;
use serde_json::{Value, json};

use crate::{
    api::Api,
    object::{Objects, defaults},
    protocol::{
        ApplyReply, ChangeRequest, ConfigureReply, ConfigureRequest, Diagnostic, ERROR, ImportReply, ImportRequest,
        ImportedResource, PlanReply, ReadReply, ReadRequest, TypedRequest, UpgradeRequest, WARNING,
    },
    schema::{self, ADDRESSES, BlockType, CHECKSUM, FROM, ID, NAME, PROTECTED, PURGE, RUNNING, Shape, own_field},
    settings,
    state::{self, Baseline},
    undeclared::UndeclaredKind,
    value::{decode, encode, has_unknown, unknown},
    wait::{self, Wait},
    warnings,
};

/// Error for a request that does not follow the protocol. Errors for users are diagnostics in replies.
pub(crate) type ProtocolError = Box<dyn Error + Send + Sync>;

/// A kind as a type of resources and data sources.
struct ResourceType {
    /// Name in Terraform, like `acp_system`.
    name: String,
    about: &'static KindInfo,
    shape: Shape,
}

/// The provider.
pub(crate) struct Provider {
    types: Vec<ResourceType>,
    api: OnceLock<Api>,
}

impl ResourceType {
    /// Returns the error for an object that cannot be read, changed or deleted.
    fn error(&self, verb: &str, object: &Value, failure: &Failure) -> Vec<Diagnostic> {
        let summary = format!("cannot {verb} {} {}", self.about.kind, object[NAME].as_str().unwrap_or_default());
        let remedy = match (verb, failure.code) {
            ("delete", Code::FailedPrecondition) => {
                "\n\nTerraform deletes an object before it changes those that use it: remove the references in an earlier run."
            }
            ("plan", Code::FailedPrecondition) => {
                "\n\nIf the object was changed by hand, write its present value into the configuration."
            }
            _ => "",
        };
        vec![Diagnostic::new(ERROR, summary, format!("{failure}{remedy}"))]
    }

    /// Reports a new object that its nodes could not apply. After an error, Terraform creates it again in the next run.
    /// Storage only gets a warning: its nodes keep trying, and a new repository would get another key.
    fn incomplete(&self, object: &Value, failure: &Failure) -> Vec<Diagnostic> {
        let is_storage = self.about.kind != Kind::System && !self.about.data_loss.is_empty();
        let summary =
            format!("{} {} is created, but not ready", self.about.kind, object[NAME].as_str().unwrap_or_default());
        vec![Diagnostic::new(if is_storage { WARNING } else { ERROR }, summary, failure)]
    }
}

impl Provider {
    pub(crate) fn new() -> Self {
        let types = schema::kinds().map(|about| {
            let BlockType { name, shape, .. } = BlockType::of_kind(about);
            ResourceType { name, about, shape }
        });
        Self { types: types.collect(), api: OnceLock::new() }
    }

    /// Returns the reply to a call, or `None` for a method that this provider does not have.
    pub(crate) async fn call(&self, method: &str, request: &[u8]) -> Result<Option<Vec<u8>>, ProtocolError> {
        if matches!(method, "ReadResource" | "ImportResourceState" | "PlanResourceChange" | "ApplyResourceChange")
            && let Some(ty) = UndeclaredKind::named(&TypedRequest::decode(request)?.type_name)
        {
            return ty.call(self.api.get().ok_or("not configured")?, method, request).await.map(Some);
        }
        Ok(Some(match method {
            "GetProviderSchema" => schema::reply().encode_to_vec(),
            // The cluster validates specs in the plan.
            "ValidateProviderConfig" | "ValidateResourceConfig" | "ValidateDataResourceConfig" => vec![],
            // Only waiting ends. Running requests are completed, so that the state has their results.
            "StopProvider" => {
                self.api.get().inspect(|api| api.is_stopping.store(true, Ordering::Relaxed));
                vec![]
            }
            "ConfigureProvider" => self.configure(&ConfigureRequest::decode(request)?).await?.encode_to_vec(),
            "UpgradeResourceState" => self.upgrade(UpgradeRequest::decode(request)?)?.encode_to_vec(),
            "ReadResource" => self.refresh(ReadRequest::decode(request)?).await?.encode_to_vec(),
            "ReadDataSource" => self.look_up(ReadRequest::decode(request)?).await?.encode_to_vec(),
            "ImportResourceState" => self.import(ImportRequest::decode(request)?).await?.encode_to_vec(),
            "PlanResourceChange" => self.plan(ChangeRequest::decode(request)?).await?.encode_to_vec(),
            "ApplyResourceChange" => self.apply(ChangeRequest::decode(request)?).await?.encode_to_vec(),
            _ => return Ok(None),
        }))
    }

    fn resource_type(&self, name: &str) -> Result<&ResourceType, ProtocolError> {
        Ok(self.types.iter().find(|known| known.name == name).ok_or("unknown type")?)
    }

    fn objects(&self, type_name: &str) -> Result<(&ResourceType, Objects<'_>), ProtocolError> {
        let ty = self.resource_type(type_name)?;
        Ok((ty, Objects { api: self.api.get().ok_or("not configured")?, about: ty.about }))
    }

    async fn configure(&self, request: &ConfigureRequest) -> Result<ConfigureReply, ProtocolError> {
        let configured = settings::connect(&decode(request.config.as_ref())?).await.map(|api| drop(self.api.set(api)));
        let error = configured
            .err()
            .map(|reason| Diagnostic::new(ERROR, "cannot configure the provider acp".to_owned(), reason));
        Ok(ConfigureReply { diagnostics: Vec::from_iter(error) })
    }

    fn upgrade(&self, request: UpgradeRequest) -> Result<ReadReply, ProtocolError> {
        let state: Value = serde_json::from_slice(&request.state.unwrap_or_default().json)?;
        let (kind, shape) = match UndeclaredKind::named(&request.type_name) {
            Some(ty) => (None, ty.shape()),
            None => self.resource_type(&request.type_name).map(|ty| (Some(ty.about.kind), ty.shape.clone()))?,
        };
        Ok(match acp_core_formats::terraform::state(kind, &shape, request.version, state) {
            Ok(state) => ReadReply { state: encode(&shape, &state), ..ReadReply::default() },
            Err(failure) => {
                let summary = format!("cannot read the state of a resource {}", request.type_name);
                ReadReply { diagnostics: vec![Diagnostic::new(ERROR, summary, failure)], ..ReadReply::default() }
            }
        })
    }

    async fn refresh(&self, request: ReadRequest) -> Result<ReadReply, ProtocolError> {
        let ((ty, objects), old) = (self.objects(&request.type_name)?, decode(request.value.as_ref())?);
        let found = match objects.read(old[ID].as_str().unwrap_or_default()).await {
            Ok(None) => objects.api.check_visible(old[NAME].as_str().unwrap_or_default()).await.map(|()| None),
            found => found,
        };
        let actual = match found {
            Ok(Some(actual)) => actual,
            Ok(None) => return Ok(ReadReply { state: encode(&ty.shape, &Value::Null), ..ReadReply::default() }),
            Err(failure) => {
                let diagnostics = ty.error("read", &old, &failure);
                return Ok(ReadReply { state: request.value, diagnostics, private: request.private });
            }
        };
        let imported = || Baseline { given: Value::Null, seen: defaults(ty.about.kind, &actual), planned: None };
        let Baseline { given, seen, .. } = Baseline::read(ty.about.kind, &request.private)?.unwrap_or_else(imported);
        let mut new = state::refresh(&ty.shape, &old, &given, &seen, &actual);
        // These only count if the configuration sets them, and the power only if the system's node has reported it.
        for name in [RUNNING, PROTECTED] {
            let now = &actual[own_field(name)];
            new[name] = if old[name].is_null() || now.is_null() { &old[name] } else { now }.clone();
        }
        let private = serde_json::to_vec(&Baseline { given, seen: actual, planned: None })?;
        Ok(ReadReply { state: encode(&ty.shape, &new), diagnostics: vec![], private })
    }

    async fn look_up(&self, request: ReadRequest) -> Result<ReadReply, ProtocolError> {
        let ((ty, objects), config) = (self.objects(&request.type_name)?, decode(request.value.as_ref())?);
        Ok(match objects.find(config[NAME].as_str().unwrap_or_default()).await {
            Ok(actual) => {
                let mut state = state::whole(&ty.shape, &actual);
                state[NAME] = config[NAME].clone();
                ReadReply { state: encode(&ty.shape, &state), ..ReadReply::default() }
            }
            Err(failure) => ReadReply { diagnostics: ty.error("read", &config, &failure), ..ReadReply::default() },
        })
    }

    async fn import(&self, ImportRequest { type_name, id }: ImportRequest) -> Result<ImportReply, ProtocolError> {
        let (ty, objects) = self.objects(&type_name)?;
        Ok(match objects.find(&id).await {
            Ok(actual) => {
                let state = encode(&ty.shape, &json!({ ID: actual[own_field(ID)], NAME: actual[own_field(NAME)] }));
                ImportReply { resources: vec![ImportedResource { type_name, state }], diagnostics: vec![] }
            }
            Err(failure) => {
                ImportReply { resources: vec![], diagnostics: ty.error("import", &json!({ NAME: id }), &failure) }
            }
        })
    }

    async fn plan(&self, request: ChangeRequest) -> Result<PlanReply, ProtocolError> {
        let (ty, objects) = self.objects(&request.type_name)?;
        let (config, prior) = (decode(request.config.as_ref())?, decode(request.prior.as_ref())?);
        let baseline = Baseline::read(ty.about.kind, &request.private)?.unwrap_or_default();
        let planned = (!has_unknown(&config)).then(|| state::fields(&ty.shape, &config));
        let replaced =
            if baseline.given.is_null() || config.is_null() { vec![] } else { sources(ty.about.kind, &prior, &config) };
        let private = serde_json::to_vec(&Baseline { planned, ..baseline })?;
        let reply = |may_change: &dyn Fn(&str) -> bool, diagnostics: Vec<Diagnostic>| {
            let mut planned = state::plan(&ty.shape, "", &config, &prior, may_change);
            if ty.about.kind == Kind::System && !planned.is_null() && wait::is_affected(&prior, &planned) {
                planned[ADDRESSES] = unknown();
            }
            PlanReply {
                planned: encode(&ty.shape, &planned),
                requires_replace: replaced.iter().copied().map(Into::into).collect(),
                private: private.clone(),
                diagnostics: diagnostics.into_iter().chain(warnings::of_states(ty.about, &prior, &planned)).collect(),
            }
        };
        if let Err(failure) = Wait::of(&config) {
            return Ok(reply(&|_path| true, ty.error("plan", &config, &failure)));
        }
        if config[PURGE] == true
            && prior[PURGE] != true
            && objects
                .api
                .send(hyper::Method::GET, "whoami", None)
                .await
                .is_ok_and(|caller| caller["rights"].is_object())
        {
            let failure = Failure::new(Code::PermissionDenied, format!("{PURGE} needs the scope admin; remove it"));
            return Ok(reply(&|_path| true, ty.error("plan", &config, &failure)));
        }
        // Terraform plans the second half of a replacement like a new object.
        let affected =
            if config.is_null() { prior[ID].as_str() } else { config[NAME].as_str().filter(|_| prior.is_null()) };
        if let Some(name_or_uid) = affected
            && let Err(failure) = objects.check_unprotected(name_or_uid).await
        {
            let (verb, object) = if config.is_null() { ("destroy", &prior) } else { ("create", &config) };
            return Ok(reply(&|_path| true, ty.error(verb, object, &failure)));
        }
        if config.is_null() || state::plan(&ty.shape, "", &config, &prior, &|_path| false) == prior {
            return Ok(reply(&|_path| false, vec![]));
        }
        // Terraform plans again just before the change, when all values are known and other objects are ready.
        // The cluster knows the spec of an image only after its import.
        if has_unknown(&config) || !replaced.is_empty() || (ty.about.kind == Kind::Image && prior.is_null()) {
            return Ok(reply(&|_path| true, vec![]));
        }
        let object = format!("{} {}", ty.about.kind, config[NAME].as_str().unwrap_or_default());
        let diagnostics = match objects.plan(prior[ID].as_str(), &state::fields(&ty.shape, &config)).await {
            Ok(plan) => {
                let changes = || plan["changes"].as_array().into_iter().flatten();
                return Ok(reply(
                    &|path| changes().any(|change| change["path"] == path),
                    warnings::of_plan(&object, &plan),
                ));
            }
            // An earlier step of the same run may create the missing object, or free a name or an address.
            Err(failure) if failure.code == Code::NotFound => vec![],
            Err(failure)
                if failure.code == Code::AlreadyExists
                    || (failure.code == Code::FailedPrecondition && prior.is_null()) =>
            {
                vec![Diagnostic::new(WARNING, format!("{object} fails unless another change comes first"), failure)]
            }
            Err(failure) => ty.error("plan", &config, &failure),
        };
        Ok(reply(&|_path| true, diagnostics))
    }

    async fn apply(&self, request: ChangeRequest) -> Result<ApplyReply, ProtocolError> {
        let (ty, objects) = self.objects(&request.type_name)?;
        let (prior, planned) = (decode(request.prior.as_ref())?, decode(request.planned.as_ref())?);
        let Baseline { seen, planned: given, given: last } =
            Baseline::read(ty.about.kind, &request.private)?.unwrap_or_default();
        let given = given.unwrap_or(state::fields(&ty.shape, &decode(request.config.as_ref())?));
        // The next refresh finds the parts of a failed change that were made.
        let failed =
            |diagnostics| ApplyReply { state: request.prior.clone(), private: request.private.clone(), diagnostics };
        let (mut actual, mut diagnostics) = match prior[ID].as_str() {
            Some(uid) if planned.is_null() => {
                return Ok(match destroy(objects, uid, &prior).await {
                    Ok(diagnostics) => ApplyReply { state: request.planned.clone(), diagnostics, private: vec![] },
                    Err(failure) => failed(ty.error("delete", &prior, &failure)),
                });
            }
            Some(uid) => match change(objects, uid, &prior, &seen, &with_template(&given, &last, &seen)).await {
                Ok(actual) => (actual, vec![]),
                Err(failure) => return Ok(failed(ty.error("change", &prior, &failure))),
            },
            None => match objects.create(&given).await {
                Ok(actual) => {
                    let failure = complete(objects, &actual, &given).await.err();
                    (actual, failure.map(|failure| ty.incomplete(&planned, &failure)).unwrap_or_default())
                }
                Err(failure) => return Ok(failed(ty.error("create", &planned, &failure))),
            },
        };
        if ty.about.kind == Kind::System && diagnostics.is_empty() && wait::is_affected(&prior, &planned) {
            match wait_for_addresses(objects, &actual, &planned).await {
                Ok(addresses) => actual[own_field(ADDRESSES)] = addresses,
                Err(failure) if prior.is_null() => diagnostics = ty.incomplete(&planned, &failure),
                Err(failure) => return Ok(failed(ty.error("wait for", &planned, &failure))),
            }
        }
        let state = encode(&ty.shape, &state::resolve(&planned, &state::whole(&ty.shape, &actual)));
        Ok(ApplyReply {
            state,
            private: serde_json::to_vec(&Baseline { given, seen: actual, planned: None })?,
            diagnostics,
        })
    }
}

/// Deletes an object. An image that only the recycle bin uses gets another name instead: only admins can empty the bin, and
/// the next run needs the name.
async fn destroy(objects: Objects<'_>, uid: &str, prior: &Value) -> Result<Vec<Diagnostic>, Failure> {
    match objects.delete(uid, prior[PURGE] == true).await {
        Err(failure) if objects.about.kind == Kind::Image && failure.message.contains("acpctl trash purge") => {
            let name = prior[NAME].as_str().unwrap_or_default();
            let kept = format!("deleted-{}.{name}", uid.rsplit('-').next().unwrap_or_default());
            objects.rename(uid, &json!(kept)).await.or(Err(failure))?;
            let detail = format!("Systems in the recycle bin use it. When they are gone: acpctl image delete {kept}");
            Ok(vec![Diagnostic::new(WARNING, format!("image {name} is kept as {kept}"), detail)])
        }
        deleted => deleted.map(|()| vec![]),
    }
}

/// Waits for a new object, and starts it if it is a system that should run.
async fn complete(objects: Objects<'_>, actual: &Value, given: &Value) -> Result<(), Failure> {
    let uid = actual[own_field(ID)].as_str().unwrap_or_default();
    objects.protect(given).await?;
    objects.settle(uid).await?;
    if given[own_field(RUNNING)] == true { objects.power(uid, true).await } else { Ok(()) }
}

/// Changes an object in place. A system shuts down before its spec changes, and starts afterwards.
async fn change(objects: Objects<'_>, uid: &str, prior: &Value, seen: &Value, given: &Value) -> Result<Value, Failure> {
    let (name, running) = (&given[own_field(NAME)], &given[own_field(RUNNING)]);
    let power = running.as_bool().filter(|_| *running != prior[RUNNING]);
    objects.check_unchanged(uid, seen, given).await?;
    if *name != prior[NAME] {
        objects.rename(uid, name).await?;
    }
    if power == Some(false) {
        objects.power(uid, false).await?;
    }
    // A protected system cannot lose a disk, so the protection is cleared first, and set last.
    let is_protected = given[own_field(PROTECTED)] == true;
    if !is_protected {
        objects.protect(given).await?;
    }
    let actual = objects.replace(uid, objects.check_unchanged(uid, seen, given).await?, given).await?;
    if is_protected {
        objects.protect(given).await?;
    }
    if power == Some(true) {
        objects.power(uid, true).await?;
    }
    Ok(actual)
}

/// Waits for the condition of a system, and returns the addresses that it has then.
async fn wait_for_addresses(objects: Objects<'_>, actual: &Value, planned: &Value) -> Result<Value, Failure> {
    let uid = actual[own_field(ID)].as_str().unwrap_or_default();
    if let Some(wait) = Wait::of(planned)? {
        wait.until_ready(objects.api, uid).await?;
    }
    Ok(objects.find(uid).await?[own_field(ADDRESSES)].take())
}

/// Returns the changed attributes for which an image must be imported again.
fn sources(kind: Kind, prior: &Value, config: &Value) -> Vec<&'static str> {
    [FROM, CHECKSUM].into_iter().filter(|name| kind == Kind::Image && config[name] != prior[name]).collect()
}

/// Keeps the template that an image has got from its import, unless this configuration or the `last` one gives another.
fn with_template(given: &Value, last: &Value, seen: &Value) -> Value {
    const TEMPLATE: &str = "template";
    let mut given = given.clone();
    if given[TEMPLATE].is_null() && last[TEMPLATE].is_null() && seen["sha256"].is_string() {
        given[TEMPLATE] = seen[TEMPLATE].clone();
    }
    given
}
