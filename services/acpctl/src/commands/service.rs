//! `acpctl service`. The units are read from the framework itself, so that they are visible even if the cluster service
//! is down. That service only provides the names of the objects that the units belong to.

mod outdated;
mod reconcilers;

use acp_base::Failure;
use acp_client::{home::CLUSTER, units};
use acp_wire_api::{
    Empty, Method,
    framework::{
        GetUnit, ListUnits, ReadLog, ReadLogRequest, RestartUnit, StartUnit, StopUnit, Unit, UnitReply, UnitRequest,
    },
};
use acp_wire_model::{Kind, unit::UnitState};
use serde_json::{Value, json};

use super::in_turn;
use crate::{args::ServiceVerb, columns, output::to_value, session::Session};

/// Service that manages the units.
pub(super) const FRAMEWORK: &str = "framework";

pub(super) async fn run(session: &mut Session, verb: ServiceVerb) -> Result<u8, Failure> {
    let result = run_verb(session, verb).await;
    match (result, session.service(CLUSTER)) {
        (Err(failure), Ok(cluster)) => {
            let message = units::in_words(cluster, &failure.message).await;
            Err(Failure { message, ..failure })
        }
        (result, _) => result,
    }
}

async fn run_verb(session: &mut Session, verb: ServiceVerb) -> Result<u8, Failure> {
    match verb {
        ServiceVerb::List => {
            let mut units = session.call::<ListUnits>(FRAMEWORK, Empty {}).await?.units;
            name_units(session, &mut units).await;
            let rows = units.iter().map(view).collect::<Result<Vec<_>, _>>()?;
            session.out.list(&rows, &columns::of(Kind::Service))?;
            Ok(crate::DONE)
        }
        ServiceVerb::Show(units) => {
            in_turn(session, "service", &units.names, async |session, one| show(session, one).await).await
        }
        ServiceVerb::Start(units) => act::<StartUnit>(session, &units.names, UnitState::Ready).await,
        ServiceVerb::Stop(units) => act::<StopUnit>(session, &units.names, UnitState::Stopped).await,
        ServiceVerb::Restart { names, outdated: false } => act::<RestartUnit>(session, &names, UnitState::Ready).await,
        ServiceVerb::Restart { outdated: true, .. } => outdated::restart(session).await,
        ServiceVerb::Outdated => outdated::list(session).await,
        ServiceVerb::Reconcilers => reconcilers::list(session).await,
        ServiceVerb::Log { unit, lines, follow } => log(session, &unit.name, lines, follow).await,
    }
}

async fn show(session: &mut Session, name: &str) -> Result<u8, Failure> {
    let mut unit = session.call::<GetUnit>(FRAMEWORK, request(session, name).await).await?.unit;
    name_units(session, std::slice::from_mut(&mut unit)).await;
    session.out.object(&view(&unit)?)?;
    Ok(crate::DONE)
}

/// Starts, stops or restarts units, which are then in the state `wanted`.
async fn act<M>(session: &mut Session, names: &[String], wanted: UnitState) -> Result<u8, Failure>
where
    M: Method<Request = UnitRequest, Reply = UnitReply>,
{
    let act = async |session: &mut Session, name: &String| {
        let request = request(session, name).await;
        let reply = session.call_patiently::<M>(FRAMEWORK, request).await?;
        concluded(session, reply, wanted).await
    };
    in_turn(session, "service", names, act).await
}

async fn request(session: &Session, name: &str) -> UnitRequest {
    let name = match session.service(CLUSTER) {
        Ok(cluster) => units::identify(cluster, name).await,
        Err(_absent) => name.to_owned(),
    };
    UnitRequest { name }
}

/// Replaces the IDs in the names of units with the names of their objects, if those are available.
pub(super) async fn name_units(session: &Session, units: &mut [Unit]) {
    if let Ok(cluster) = session.service(CLUSTER) {
        units::name_units(cluster, units).await;
    }
}

/// Returns a unit in the common format of objects. It has no age, because it is read directly from its reporter.
pub(super) fn view(unit: &Unit) -> Result<Value, Failure> {
    Ok(json!({
        "kind": Kind::Service,
        "name": unit.name,
        "uid": unit.uid,
        "version": 0,
        "spec": {},
        "status": to_value(&unit.status)?,
        "stats": to_value(&unit.stats)?,
        "reporter": FRAMEWORK,
        "age_ms": 0,
    }))
}

async fn concluded(session: &mut Session, reply: UnitReply, wanted: UnitState) -> Result<u8, Failure> {
    let mut unit = reply.unit;
    name_units(session, std::slice::from_mut(&mut unit)).await;
    let state = to_value(&unit.status.state)?;
    let state = state.as_str().unwrap_or_default();
    if unit.status.state != wanted {
        let reason = if unit.status.reason.is_empty() { String::new() } else { format!(": {}", unit.status.reason) };
        return Err(Failure::precondition(format!(
            "{} is {state}{reason}; see: {}",
            unit.name,
            session.advice(&format!("service log {}", unit.name))
        )));
    }
    session.out.done(&format!("{} is {state}", unit.name), &view(&unit)?)?;
    Ok(crate::DONE)
}

/// Prints the end of a unit's log. The log remains after the unit has ended.
pub(super) async fn log(session: &mut Session, name: &str, lines: u32, follow: bool) -> Result<u8, Failure> {
    let name = request(session, name).await.name;
    let request = ReadLogRequest { name, lines, follow, log: None };
    let replies = session.service(FRAMEWORK)?.stream::<ReadLog>(request).await?;
    let mut replies = if follow { replies } else { replies.bounded() };
    while let Some(reply) = replies.next().await {
        for line in reply?.lines {
            session.out.item(&line, &json!({ "line": line }))?;
        }
    }
    Ok(crate::DONE)
}
