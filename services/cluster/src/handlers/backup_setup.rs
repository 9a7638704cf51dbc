//! Declares a repository, and a schedule that backs everything up there. This is no job, because jobs must not reach the keys of
//! repositories.
//!
//! **Invariant**: a repository gets another location only if no node has ever opened it.

use std::sync::Arc;

use acp_base::{Change, Code, Failure, Name};
use acp_core_cdb::Key;
use acp_io_daemon::{Call, PreparedCall, boot_now};
use acp_wire_api::{
    backup::{SetUpBackupsReply, SetUpBackupsRequest},
    cluster::{CreateRequest, PlanAction, PlanStep, SetUpBackups},
    plan::Plan,
};
use acp_wire_model::{Kind, Object, entry::Action};
use serde_json::{Value, json};

use super::App;

pub(super) async fn set_up(
    app: Arc<App>,
    call: Call<SetUpBackups>,
) -> Result<PreparedCall<SetUpBackupsReply>, Failure> {
    let SetUpBackupsRequest { location, login, repository, schedule, at, time_zone, keep } = call.request.clone();
    let [repository, schedule]: [Name; 2] = [(repository, "backup"), (schedule, "nightly")]
        .map(|(given, usual)| given.unwrap_or_else(|| usual.parse().expect("a name")));
    app.reach(Some(app.hubs.read_index().await?)).await?;
    let (old, old_schedule) =
        (app.named(Kind::Repository, &repository).await?, app.named(Kind::Schedule, &schedule).await?);
    let has_failed = old.iter().flat_map(|old| &old.slots).any(|slot| slot.data["state"] == "failed");
    let was_opened = old.iter().flat_map(|old| &old.slots).any(|slot| slot.data["id"].is_string());
    let is_moved = old.as_ref().is_some_and(|old| old.spec["location"] != location);
    let taken = |kind: Kind, name: &Name| {
        Failure::new(Code::AlreadyExists, format!("{kind}: {kind} {name} exists already; choose another name"))
    };
    if is_moved && (was_opened || !has_failed) {
        return Err(taken(Kind::Repository, &repository));
    }
    let is_own = |old: &Object| old.spec["backup"] == repository.as_str() && old.spec["systems"] == "*";
    if old_schedule.as_ref().is_some_and(|old| !is_own(old) || !has_failed) {
        return Err(taken(Kind::Schedule, &schedule));
    }
    // The correction of a login must not shorten the retention.
    let earlier = |field: &str| old_schedule.as_ref()?.spec[field].as_str().map(str::to_owned);
    let at = at.or_else(|| earlier("at")).unwrap_or_else(|| "02:30".to_owned());
    let zone = time_zone.or_else(|| earlier("time_zone")).unwrap_or_else(|| "UTC".to_owned());
    let keep = keep.or_else(|| earlier("keep")).unwrap_or_else(|| "daily=7,weekly=4".to_owned());
    let mut spec = json!({ "location": location });
    // An earlier login must not be sent to another server.
    if login.is_some() || is_moved {
        spec["login"] = json!(login);
    }
    let daily = json!({ "systems": "*", "backup": repository, "at": at, "time_zone": zone, "keep": keep });
    super::fields::check_time_zone(Kind::Schedule, &daily)?;
    let actions = [
        app.declaration(Kind::Repository, &repository, old, spec).await?,
        app.declaration(Kind::Schedule, &schedule, old_schedule, daily).await?,
    ];
    let steps = actions.each_ref().map(|action| match action.clone() {
        Action::Create { kind, name, spec, .. } => {
            PlanStep { spec: Some(spec), ..PlanStep::new(PlanAction::Create, kind, name) }
        }
        Action::Update { kind, patch, .. } => {
            let name = if kind == Kind::Repository { &repository } else { &schedule };
            PlanStep { spec: Some(patch), ..PlanStep::new(PlanAction::Update, kind, name.clone()) }
        }
        _ => unreachable!("a declaration creates or changes an object"),
    });
    app.database.look(move |state| state.plan(&steps)).await?.map_err(|(_at, refusal)| refusal)?;
    let effects = vec![
        format!("repository {repository} stores encrypted backups in {location}"),
        format!("schedule {schedule} backs up all present and future systems at {at} {zone}, and keeps {keep}"),
        "the first backups begin at once".to_owned(),
    ];
    let warning = format!("unless {location} is a mounted share, the backups of each node are lost with that node");
    let plan =
        Plan { effects, warnings: Vec::from_iter(location.starts_with('/').then_some(warning)), ..Plan::default() };
    Ok(PreparedCall::new(plan.without_checking("whether each node can write there"), async move {
        let written = app.propose(&call, &actions[0]).await?;
        app.propose(&call, &actions[1]).await.map_err(|failure| failure.changed(Change::Partial))?;
        Ok(SetUpBackupsReply { repository, uid: written.uid, version: written.index })
    }))
}

impl App {
    async fn named(&self, kind: Kind, name: &Name) -> Result<Option<Object>, Failure> {
        match self.database.get(kind, Key::Name(name.to_string())).await {
            Err(failure) if failure.code == Code::NotFound => Ok(None),
            found => Ok(Some(found?.view.to_object(boot_now()))),
        }
    }

    /// Returns the entry that creates an object, or changes these fields of it.
    async fn declaration(
        &self,
        kind: Kind,
        name: &Name,
        old: Option<Object>,
        mut spec: Value,
    ) -> Result<Action, Failure> {
        let Some(Object { uid, version, .. }) = old else {
            return Ok(self.complete_new(CreateRequest::new(kind, name.clone(), None, spec), false).await?.0);
        };
        if kind == Kind::Repository {
            self.check_repository(uid, &mut spec).await?;
        }
        Ok(Action::Update { kind, uid, patch: spec, runtime: None, if_version: Some(version) })
    }
}
