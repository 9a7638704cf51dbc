//! Checks the objects that a call names.
//!
//! **Invariant**: a method or a text field that is not listed here needs the scope `admin`.

use acp_base::{Code, Name};
use acp_core_cdb::{Record, Refusal, Spec};
use acp_wire_api::{MethodDescription, Scope, Target, cluster::PlanStep};
use acp_wire_model::{Kind, registry::RegistrySpec, snapshot::FrozenVolume};
use serde_json::Value;

use super::{Place, Tenant, denied, missing};

/// Methods that make all their changes with the rights of the caller, or check each one themselves.
const CHECKED_LATER: &str = "ApplyBatch CheckStack DiscardUpload ImportConverted PlanBatch PruneImages StartImport Undo UndoChanges UploadImportPart";

/// Text fields that name no object, or only a part of the call's object. The orchestrator reads the fields of the second line with
/// the rights of the caller.
const HARMLESS: &str = "args at checksum disk dockerfile dockerfile_inline expect fields filesystem firmware format intent job kind log \
    passphrase path reason source if_uploaded_for from_image on \
    from_replica network spec uid upload";

/// Methods whose changes `undo` reverses, or that add something without changing anything else.
const UNDOABLE: &str = "CheckStack CloneSystem Create CreateBackup CreateVolume Delete DeleteSystem DeleteVolume FetchImage ImportImage \
    LaunchSystem ListFiles Plan PlanBatch Protect ReadFiles Rename Replace RequestPower RestartStack RestartSystem ShutdownSystem StartStack \
    StartSystem StopStack StopSystem TakeSnapshot Undelete Unprotect Update UploadImage UploadPart";

/// Methods before which the system gets a snapshot. So do its `vmm` and changes of a container.
const AFTER_SNAPSHOT: &str = "OpenTunnel RevertSystem UpdateSystem";

/// Beginning of the names of these snapshots.
pub(crate) const UNDO_SNAPSHOT: &str = "undo-";

fn has(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|one| one == word)
}

/// How the effect of a call can be reversed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reversible {
    ByLog,
    BySnapshot,
    No,
}

/// A call and its parameters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request<'a> {
    pub(crate) method: &'a MethodDescription,
    pub(crate) parameters: &'a Value,
}

impl Request<'_> {
    pub(crate) fn text(&self, field: &str) -> &str {
        self.parameters[field].as_str().unwrap_or_default()
    }

    pub(crate) fn kind(&self) -> Option<Kind> {
        self.text("kind").parse().ok()
    }

    /// Returns the steps of a plan.
    pub(crate) fn steps(&self) -> Vec<PlanStep> {
        serde_json::from_value(self.parameters["steps"].clone()).unwrap_or_default()
    }

    /// Whether it lets a system write to a volume or a share that no snapshot from before contains.
    fn attaches_data(&self, system: Option<&Record>) -> bool {
        let old = system.map_or(&Value::Null, |system| &*system.value);
        ["spec", "patch"].into_iter().map(|field| &self.parameters[field]).any(|new| {
            let parts =
                |field: &str| new[field].as_object().into_iter().flatten().filter(|(_name, part)| !part.is_null());
            let is_new = |name: &str, disk: &Value, field: &str| {
                !disk[field].is_null() && disk[field] != old["disks"][name][field]
            };
            parts("disks").any(|(name, disk)| {
                is_new(name, disk, "volume") || (!old["disks"][name].is_null() && is_new(name, disk, "pool"))
            }) || parts("shares").any(|(_name, share)| share["read_only"] != true)
        })
    }

    /// Returns how its effect on this object can be reversed.
    pub(crate) fn reversible(&self, place: Option<&Place<'_>>) -> Reversible {
        let (name, owner) = (self.method.short_name(), place.and_then(|place| place.owner));
        let is_container = owner.is_some_and(|owner| matches!(&owner.spec, Spec::System(spec) if spec.is_container()));
        match (name, self.kind()) {
            // A schedule deletes the snapshots and backups that it no longer keeps, also those of an earlier one with its name.
            ("Create" | "Rename" | "Update" | "Replace", Some(Kind::Schedule)) => Reversible::No,
            ("Delete", Some(Kind::Share | Kind::Image | Kind::Stack | Kind::Proposal)) => Reversible::No,
            _ if self.attaches_data(owner) => Reversible::No,
            ("TakeSnapshot", _) if self.text("snapshot").starts_with(UNDO_SNAPSHOT) => Reversible::No,
            ("Update" | "Replace", _) if is_container => Reversible::BySnapshot,
            _ if has(AFTER_SNAPSHOT, name) => Reversible::BySnapshot,
            _ if has(UNDOABLE, name) || acp_wire_api::is_question(self.method.name, self.method.access) => {
                Reversible::ByLog
            }
            _ => Reversible::No,
        }
    }
}

impl<'a> Tenant<'a> {
    /// Checks a call. Returns the place of its object, if it has one.
    pub(crate) fn check_call(&self, request: Request<'_>) -> Result<Option<Place<'a>>, Refusal> {
        let (method, text) = (request.method, |field| request.text(field));
        let (name, scope) = (method.short_name(), method.access.scope);
        let place = match (method.target, request.kind()) {
            _ if has(CHECKED_LATER, name) => return Ok(None),
            _ if method.service() == "cluster" && method.target.system_field().is_none() => {
                return self.check_change(request);
            }
            (Target::Object { kind: "service", .. }, _) => {
                let guest =
                    text("name").split_once('@').filter(|(template, _uid)| ["qemu", "container"].contains(template));
                let (_template, uid) = guest.ok_or_else(|| self.needs_admin("the log of a daemon"))?;
                self.require(scope, Kind::System, uid)?
            }
            (Target::Object { kind: "object", .. }, Some(kind)) => self.require(scope, kind, text("name"))?,
            _ if name == "UploadPart" && request.parameters["is_volume"] == true => self.require_new(
                Kind::Volume,
                &format!("{}/{}", request.parameters["pool"].as_str().unwrap_or("default"), text("name")),
            )?,
            _ if has("BuildImage ImportImage UploadImage UploadPart", name) => {
                self.require_new(Kind::Image, text("name"))?
            }
            _ if has("ImportArchive LaunchSystem", name) => self.require_new(Kind::System, text("name"))?,
            _ if name == "UpStack" => self.require_new(Kind::Stack, text("name"))?,
            _ if has("CreateVolume WriteVolume", name) => {
                self.require_new(Kind::Volume, &format!("{}/{}", text("pool"), text("volume")))?
            }
            (Target::Object { kind: "backup", .. }, _) => self.require_backups(request)?,
            _ if has("ListFiles ReadFiles", name) && !text("repository").is_empty() => self.require_backups(request)?,
            (Target::Object { kind, fields }, _)
                if let Ok(kind) = kind.parse::<Kind>()
                    && !kind.is_admins() =>
            {
                self.require(scope, kind, &fields.iter().map(|field| text(field)).collect::<Vec<_>>().join("/"))?
            }
            _ => return Err(self.needs_admin("this")),
        };
        for (field, value) in request.parameters.as_object().into_iter().flatten() {
            if !matches!(value, Value::Null | Value::Bool(_) | Value::Number(_)) {
                self.check_field(request, &place, field)
                    .map_err(|refusal| Refusal::new(refusal.code, format!("{field}: {}", refusal.message)))?;
            }
        }
        Ok(Some(place))
    }

    fn require_backups(&self, request: Request<'_>) -> Result<Place<'a>, Refusal> {
        let kind =
            Some(request.text("kind")).filter(|kind| !["", "system"].contains(kind)).map(|kind| format!("{kind}/"));
        let name = format!("{}/{}{}", request.text("repository"), kind.unwrap_or_default(), request.text("system"));
        self.require(request.method.access.scope, Kind::Backup, &name)
    }

    /// Checks one more field of a call whose object is in `own`.
    fn check_field(&self, request: Request<'_>, own: &Place<'_>, field: &str) -> Result<(), Refusal> {
        let (method, text, state) = (request.method, request.text(field), self.state);
        let uses = |kind, name: &str| {
            let name: Name = name.parse().map_err(|_invalid| missing(kind, name))?;
            // The daemon does not complete short names.
            let found =
                state.find(kind, name.as_str()).filter(|found| state.may_use(&own.project, kind, found.name.as_str()));
            state.check_use(&own.project, kind, found.map_or(&name, |found| &found.name))
        };
        let pool = ["target_pool", "pool"]
            .into_iter()
            .map(|field| request.text(field))
            .find(|pool| !pool.is_empty())
            .unwrap_or("default");
        let same_project = |kind, name: &str| match self.require_new(kind, name)?.project == own.project {
            true => Ok(()),
            false => Err(Refusal::new(
                Code::InvalidArgument,
                format!("the copy must be in the same project, {}", own.project),
            )),
        };
        match (method.short_name(), field) {
            (_, "pool" | "target_pool") | ("MoveDisk", "to") => uses(Kind::Pool, text),
            (_, "repository") => uses(Kind::Repository, text),
            _ if method.target.fields().contains(&field) || field == "name" || has(HARMLESS, field) => Ok(()),
            ("MoveSystem" | "CopyVolume", "to")
            | ("BuildImage", "target")
            | ("UpdateSystem" | "RebuildSystem", "image") => Ok(()),
            ("CreateVolume", "image") => uses(Kind::Image, text),
            ("PublishSystem", "image") => same_project(Kind::Image, text),
            ("CloneSystem", "to") | ("RestoreBackup", "as") => {
                same_project(request.kind().unwrap_or(Kind::System), text)
            }
            ("CloneVolume" | "CopyVolume", "target") => same_project(Kind::Volume, &format!("{pool}/{text}")),
            ("CreateVolume", "snapshot") | ("ImportImage", "volume") => {
                let source =
                    text.parse::<FrozenVolume>().map(|frozen| format!("{pool}/{}", frozen.volume)).unwrap_or_default();
                self.require(Scope::Write, Kind::Volume, &source).map(drop)
            }
            (_, "snapshot") | ("SnapshotStack" | "RevertStack" | "BackUpStack" | "RestoreStack", "system") => Ok(()),
            // The volume gets this mark, and the system may not exist yet.
            ("CreateVolume" | "WriteVolume", "system") => Ok(()),
            ("ImportImage", "url") => {
                let host = text.strip_prefix("docker://").and_then(|rest| rest.split('/').next()).unwrap_or_default();
                let has_login = |spec: &RegistrySpec| spec.host.eq_ignore_ascii_case(host) && spec.password.is_some();
                let mut registries = state
                    .objects(Kind::Registry)
                    .filter(|one| matches!(&one.spec, Spec::Registry(spec) if has_login(spec)));
                match registries.all(|registry| state.may_use(&own.project, Kind::Registry, registry.name.as_str())) {
                    true => Ok(()),
                    false => Err(denied(format!(
                        "{host} has a login that project {} cannot use; an admin can add it to its uses",
                        own.project
                    ))),
                }
            }
            _ => Err(self.needs_admin("this")),
        }
    }

    /// Checks a change of declared objects. The log checks their references.
    fn check_change(&self, request: Request<'_>) -> Result<Option<Place<'a>>, Refusal> {
        let declares = |kind: Kind| match kind.is_admins() {
            true => Err(self.needs_admin(&format!("changing {}", kind.one()))),
            false => Ok(kind),
        };
        let (kind, text) = (request.kind().unwrap_or(Kind::Node), |field| request.text(field));
        Ok(Some(match request.method.short_name() {
            "Create" => self.require_new(declares(kind)?, text("name"))?,
            "Update" | "Replace" | "Delete" => self.require(Scope::Write, declares(kind)?, text("uid"))?,
            "Rename" => self
                .require(Scope::Write, declares(kind)?, text("uid"))
                .and_then(|old| self.require_new(kind, text("name")).and(Ok(old)))?,
            "Protect" | "Unprotect" => self.require(Scope::Write, declares(kind)?, text("name"))?,
            "Undelete" => {
                let absent = || {
                    Refusal::new(
                        Code::NotFound,
                        format!("{:?} is not in the recycle bin; see: acpctl trash list", text("name")),
                    )
                };
                let entry = self.state.find_in_trash(text("name")).map_err(|_any| absent())?;
                let (kind, name) = if entry.volume.is_some() {
                    (Kind::Volume, entry.name)
                } else {
                    (Kind::System, entry.uid.to_string())
                };
                let found = self
                    .require(Scope::Write, kind, &name)
                    .map_err(|refusal| if refusal.code == Code::NotFound { absent() } else { refusal })?;
                self.state.check_space(&found.project, self.state.reserved_bytes(&found.project, &name))?;
                Some(text("as"))
                    .filter(|name| !name.is_empty())
                    .map_or(Ok(found), |name| self.require_new(Kind::System, name))?
            }
            "Plan" | "ProposeChanges" => {
                for step in request.steps() {
                    let (kind, name) = (declares(step.kind)?, step.name.as_str());
                    let is_id = name.parse::<acp_base::Uid>().is_ok();
                    if is_id {
                        self.require(Scope::Write, kind, name)?
                    } else {
                        self.require_new(kind, name)?
                    };
                    step.to.iter().try_for_each(|to| self.require_new(kind, to.as_str()).map(drop))?;
                }
                return Ok(None);
            }
            _ => return Err(self.needs_admin("this")),
        }))
    }
}
