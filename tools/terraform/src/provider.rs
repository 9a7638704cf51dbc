//! The calls of Terraform.

use std::{error::Error, sync::OnceLock};

use acp_base::{Code, Failure};
use acp_wire_model::{
    Kind,
    resource::{ABOUT, KindInfo},
};
use prost::Message as _;
use serde_json::{Value, json};

use crate::{
    api::{Api, SETTINGS},
    object::{Objects, defaults},
    protocol::{
        ApplyReply, Capabilities, ChangeRequest, ConfigureReply, ConfigureRequest, Diagnostic, ERROR, ImportReply,
        ImportRequest, ImportedResource, PlanReply, ReadReply, ReadRequest, SchemaReply, UpgradeRequest, WARNING,
    },
    schema::{Attribute, ID, NAME, Origin, PROTECTED, PURGE, RUNNING, Shape, own_field},
    state::{self, Baseline},
    value::{decode, encode, has_unknown},
};

/// Error for a request that does not follow the protocol. Errors for users are diagnostics in replies.
type ProtocolError = Box<dyn Error + Send + Sync>;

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

fn diagnostic(severity: i32, summary: String, detail: impl ToString) -> Diagnostic {
    Diagnostic { severity, summary, detail: detail.to_string() }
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
        vec![diagnostic(ERROR, summary, format!("{failure}{remedy}"))]
    }

    /// Reports a new object that its nodes could not apply. After an error, Terraform creates it again in the next run.
    /// Storage only gets a warning: its nodes keep trying, and a new repository would get another key.
    fn incomplete(&self, object: &Value, failure: &Failure) -> Vec<Diagnostic> {
        let is_storage = self.about.kind != Kind::System && !self.about.data_loss.is_empty();
        let summary =
            format!("{} {} is created, but not ready", self.about.kind, object[NAME].as_str().unwrap_or_default());
        vec![diagnostic(if is_storage { WARNING } else { ERROR }, summary, failure)]
    }
}

impl Provider {
    pub(crate) fn new() -> Self {
        let is_offered = |kind: Kind| kind.is_created_by_tools() || matches!(kind, Kind::Image | Kind::Node);
        let types = ABOUT.iter().filter(|about| is_offered(about.kind));
        let types = types.map(|about| ResourceType {
            name: format!("acp_{}", about.kind),
            about,
            shape: Shape::of_kind(about),
        });
        Self { types: types.collect(), api: OnceLock::new() }
    }

    /// Returns the reply to a call, or `None` for a method that this provider does not have.
    pub(crate) async fn call(&self, method: &str, request: &[u8]) -> Result<Option<Vec<u8>>, ProtocolError> {
        Ok(Some(match method {
            "GetProviderSchema" => self.schema().encode_to_vec(),
            // The cluster validates specs in the plan. Running requests are completed, so that the state has their results.
            "ValidateProviderConfig" | "ValidateResourceConfig" | "ValidateDataResourceConfig" | "StopProvider" => {
                vec![]
            }
            "ConfigureProvider" => self.configure(&ConfigureRequest::decode(request)?)?.encode_to_vec(),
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

    fn schema(&self) -> SchemaReply {
        let setting = |(name, about)| Attribute {
            is_secret: name == "key",
            ..Attribute::new(name, about, Shape::Text, Origin::Optional)
        };
        let schema =
            |ty: &ResourceType, is_read_only| (ty.name.clone(), ty.shape.schema(ty.about.description, is_read_only));
        let resources = self.types.iter().filter(|ty| ty.about.kind.is_created_by_tools());
        SchemaReply {
            provider: Some(Shape::Object(SETTINGS.map(setting).into()).schema("Objects of an ACP cluster.", false)),
            resources: resources.map(|ty| schema(ty, false)).collect(),
            data_sources: self.types.iter().map(|ty| schema(ty, true)).collect(),
            capabilities: Some(Capabilities { plan_destroy: true }),
        }
    }

    fn configure(&self, request: &ConfigureRequest) -> Result<ConfigureReply, ProtocolError> {
        let configured = Api::configure(&decode(request.config.as_ref())?).map(|api| drop(self.api.set(api)));
        let error =
            configured.err().map(|reason| diagnostic(ERROR, "cannot configure the provider acp".to_owned(), reason));
        Ok(ConfigureReply { diagnostics: Vec::from_iter(error) })
    }

    fn upgrade(&self, request: UpgradeRequest) -> Result<ReadReply, ProtocolError> {
        let state: Value = serde_json::from_slice(&request.state.unwrap_or_default().json)?;
        Ok(ReadReply { state: encode(&self.resource_type(&request.type_name)?.shape, &state), ..ReadReply::default() })
    }

    async fn refresh(&self, request: ReadRequest) -> Result<ReadReply, ProtocolError> {
        let ((ty, objects), old) = (self.objects(&request.type_name)?, decode(request.value.as_ref())?);
        let actual = match objects.read(old[ID].as_str().unwrap_or_default()).await {
            Ok(Some(actual)) => actual,
            Ok(None) => return Ok(ReadReply { state: encode(&ty.shape, &Value::Null), ..ReadReply::default() }),
            Err(failure) => {
                let diagnostics = ty.error("read", &old, &failure);
                return Ok(ReadReply { state: request.value, diagnostics, private: request.private });
            }
        };
        let imported = |_none| Baseline { given: Value::Null, seen: defaults(ty.about.kind, &actual), planned: None };
        let Baseline { given, seen, .. } = serde_json::from_slice(&request.private).unwrap_or_else(imported);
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
        Ok(match find(objects, config[NAME].as_str().unwrap_or_default()).await {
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
        Ok(match find(objects, &id).await {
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
        let baseline: Baseline = serde_json::from_slice(&request.private).unwrap_or_default();
        let planned = Some(state::fields(&ty.shape, &config)).filter(|_| !has_unknown(&config));
        let private = serde_json::to_vec(&Baseline { planned, ..baseline })?;
        let reply = |may_change: &dyn Fn(&str) -> bool, diagnostics| PlanReply {
            planned: encode(&ty.shape, &state::plan(&ty.shape, "", &config, &prior, may_change)),
            private: private.clone(),
            diagnostics,
        };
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
        if has_unknown(&config) {
            return Ok(reply(&|_path| true, vec![]));
        }
        let object = format!("{} {}", ty.about.kind, config[NAME].as_str().unwrap_or_default());
        let diagnostics = match objects.plan(prior[ID].as_str(), &state::fields(&ty.shape, &config)).await {
            Ok(plan) => {
                let changes = || plan["changes"].as_array().into_iter().flatten();
                return Ok(reply(&|path| changes().any(|change| change["path"] == path), warnings(&object, &plan)));
            }
            // An earlier step of the same run may create the missing object, or free a name or an address.
            Err(failure) if failure.code == Code::NotFound => vec![],
            Err(failure)
                if failure.code == Code::AlreadyExists
                    || (failure.code == Code::FailedPrecondition && prior.is_null()) =>
            {
                vec![diagnostic(WARNING, format!("{object} fails unless another change comes first"), failure)]
            }
            Err(failure) => ty.error("plan", &config, &failure),
        };
        Ok(reply(&|_path| true, diagnostics))
    }

    async fn apply(&self, request: ChangeRequest) -> Result<ApplyReply, ProtocolError> {
        let (ty, objects) = self.objects(&request.type_name)?;
        let (prior, planned) = (decode(request.prior.as_ref())?, decode(request.planned.as_ref())?);
        let Baseline { seen, planned: given, .. } = serde_json::from_slice(&request.private).unwrap_or_default();
        let given = given.unwrap_or(state::fields(&ty.shape, &decode(request.config.as_ref())?));
        // The next refresh finds the parts of a failed change that were made.
        let failed =
            |diagnostics| ApplyReply { state: request.prior.clone(), private: request.private.clone(), diagnostics };
        let (actual, diagnostics) = match prior[ID].as_str() {
            Some(uid) if planned.is_null() => {
                return Ok(match objects.delete(uid, prior[PURGE] == true).await {
                    Ok(()) => ApplyReply { state: request.planned.clone(), ..ApplyReply::default() },
                    Err(failure) => failed(ty.error("delete", &prior, &failure)),
                });
            }
            Some(uid) => match change(objects, uid, &prior, &seen, &given).await {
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
        let state = encode(&ty.shape, &state::resolve(&planned, &state::whole(&ty.shape, &actual)));
        Ok(ApplyReply {
            state,
            private: serde_json::to_vec(&Baseline { given, seen: actual, planned: None })?,
            diagnostics,
        })
    }
}

/// Returns an object that must exist.
async fn find(objects: Objects<'_>, name_or_uid: &str) -> Result<Value, Failure> {
    let kind = objects.about.kind;
    let missing = || Failure::not_found(format!("it does not exist; to list the objects: acpctl {kind} list"));
    objects.read(name_or_uid).await?.ok_or_else(missing)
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

/// Returns warnings for the restarts and the losses in a plan of the cluster.
fn warnings(object: &str, plan: &Value) -> Vec<Diagnostic> {
    let topics = [("restart", "gets some changes only with its next start"), ("data_loss", "is detached from data")];
    let warning = |(key, summary): (&str, &str)| {
        let items: Vec<&str> = plan[key].as_array()?.iter().filter_map(Value::as_str).collect();
        (!items.is_empty()).then(|| diagnostic(WARNING, format!("{object} {summary}"), items.join("; ")))
    };
    topics.into_iter().filter_map(warning).collect()
}
