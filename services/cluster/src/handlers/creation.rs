//! Completes the spec of a new object with what the log does not know: its node, its hardware and random keys.

use acp_base::{Failure, Name};
use acp_core_cdb::{State, check_spec_keys};
use acp_io_daemon::new_uid;
use acp_wire_api::cluster::CreateRequest;
use acp_wire_model::{Kind, deletion::is_reserved_name, entry::Action, project::DEFAULT, system::HARDWARE_NEWEST};
use serde_json::{Value, json};

use super::{
    App,
    conditions::check_conditions,
    fields::{check_first_boot, check_time_zone},
    objects::{check_size, random_key},
};

/// Confines the new schedule of a caller who is no admin to the project `default`. It would otherwise select all systems.
pub(super) fn limit_schedule<'a>(state: &State, kind: Kind, name: &Name, specs: impl Iterator<Item = &'a mut Value>) {
    if kind == Kind::Schedule && state.count(Kind::Project) > 0 && state.project_of(name.as_str()) == DEFAULT {
        specs
            .filter(|spec| spec.is_object() && spec["project"].is_null())
            .for_each(|spec| spec["project"] = json!(DEFAULT));
    }
}

impl App {
    /// Returns the entry that creates an object, and what `reassign` has given up. `is_limited`: the caller is no admin.
    pub(super) async fn complete_new(
        &self,
        request: CreateRequest,
        is_limited: bool,
    ) -> Result<(Action, Vec<String>), Failure> {
        let CreateRequest { kind, name, uid, mut spec, defaults, reassign } = request;
        if is_reserved_name(name.as_str()) {
            return Err(Failure::invalid(format!("{name} is reserved for the recycle bin: choose another name")));
        }
        check_spec_keys(kind, &spec)?;
        check_size(&spec)?;
        super::first_start::clean_keys(kind, &mut spec);
        if defaults {
            spec = self.with_defaults(kind, name.clone(), spec).await?;
        }
        if is_limited && kind == Kind::Schedule {
            let own = name.clone();
            spec = self
                .database
                .look(move |state| {
                    limit_schedule(state, kind, &own, [&mut spec].into_iter());
                    spec
                })
                .await?;
        }
        let mut conflicts = Vec::new();
        if reassign && kind == Kind::System {
            let own = name.clone();
            (conflicts, spec) = self
                .database
                .look(move |state| state.resolve_conflicts(&own, &mut spec).map(|found| (found, spec)))
                .await??;
        }
        self.check_only(kind, &spec).await?;
        let is_placed = kind == Kind::System && spec.is_object() && spec["node"].is_null();
        if is_placed {
            spec["node"] = json!(self.node_for(&name, &spec).await?);
        }
        self.wait_for_probe(kind, &spec).await?;
        let is_system = kind == Kind::System && spec.is_object();
        let (model, machine) = if is_system { self.placer.hardware(&name, &spec).await? } else { (None, None) };
        if let Some(model) = model {
            spec["vm"]["cpu_model"] = json!(model);
        }
        if kind == Kind::Repository && spec.is_object() && spec["key"].is_null() {
            spec["key"] = json!(random_key()?);
        }
        if kind == Kind::Window && spec.is_object() && spec["time_zone"].is_null() {
            spec["time_zone"] = json!(jiff::tz::TimeZone::system().iana_name().unwrap_or("UTC"));
        }
        if is_system && spec["vm"]["hardware"] == 0 {
            spec["vm"]["hardware"] = json!(HARDWARE_NEWEST);
        }
        check_conditions(kind, &spec)?;
        check_first_boot(kind, &spec)?;
        check_time_zone(kind, &spec)?;
        let host = self.check_host(kind, &spec).await?;
        if let Some((oldest, newest)) = host.and_then(|host| host.machine_oldest.zip(host.machine_newest))
            && spec["vm"]["machine"].is_null()
        {
            spec["vm"]["machine"] = json!(machine.unwrap_or(newest).min(newest).max(oldest));
        }
        Ok((Action::Create { kind, name, uid: uid.unwrap_or_else(new_uid), spec }, conflicts))
    }

    /// Selects the node of a new system whose spec does not name one. A single node gets every system.
    async fn node_for(&self, name: &Name, spec: &Value) -> Result<Name, Failure> {
        let is_alone = self.peers.borrow().is_alone();
        if is_alone { Ok(self.here()) } else { self.placer.place(name, spec).await }
    }
}
