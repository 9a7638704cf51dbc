//! Outdated processes: those that still run the previous version of a program after an upgrade.

use std::time::Duration;

use acp_base::{Code, Failure};
use acp_client::{home::CLUSTER, units};
use acp_io_rpc::until;
use acp_wire_api::{
    Empty,
    framework::{ListReplaced, OutdatedProcess, RestartFramework, RestartUnit, Role},
};
use acp_wire_model::unit::UnitState;
use tokio::time::Instant;

use super::FRAMEWORK;
use crate::{
    output::{Column, Style::Plain, to_value},
    session::Session,
};

const COLUMNS: &[Column] = &[
    Column("UNIT", "/unit", Plain),
    Column("ROLE", "/role", Plain),
    Column("PID", "/pid", Plain),
    Column("PROGRAM", "/program", Plain),
    Column("STAYS", "/keeps_program", Plain),
];

/// Timeout for a restart of the framework. Reading its records and adopting its units takes milliseconds each.
const RENEWAL_MAX: Duration = Duration::from_secs(30);
/// Interval of the checks whether it has restarted.
const LOOK_PAUSE: Duration = Duration::from_millis(50);

pub(super) async fn list(session: &mut Session) -> Result<u8, Failure> {
    let processes = replaced(session).await?;
    let processes = named(session, processes).await;
    let rows = processes.iter().map(to_value).collect::<Result<Vec<_>, _>>()?;
    session.out.list(&rows, COLUMNS)?;
    Ok(crate::DONE)
}

async fn replaced(session: &Session) -> Result<Vec<OutdatedProcess>, Failure> {
    Ok(session.call::<ListReplaced>(FRAMEWORK, Empty {}).await?.processes)
}

/// Replaces the IDs in the names of the units with the names of their objects, if those are available.
async fn named(session: &Session, mut processes: Vec<OutdatedProcess>) -> Vec<OutdatedProcess> {
    if let Ok(cluster) = session.service(CLUSTER) {
        let names: Vec<&str> = processes.iter().map(|process| process.unit.as_str()).collect();
        let names = units::in_words(cluster, &names.join("\n")).await;
        processes.iter_mut().zip(names.lines()).for_each(|(process, name)| name.clone_into(&mut process.unit));
    }
    processes
}

/// Restarts the framework first, because it defines how units are started, and then one unit after the other. Stops at
/// the first unit that does not become ready, so that a faulty program affects only one service.
pub(super) async fn restart(session: &mut Session) -> Result<u8, Failure> {
    let processes = replaced(session).await?;
    if processes.iter().any(is_framework) {
        renew(session).await?;
    }
    let mut names: Vec<String> = replaced(session)
        .await?
        .into_iter()
        .filter(|process| !process.keeps_program)
        .map(|process| process.unit)
        .collect();
    names.dedup();
    for name in names {
        let request = super::request(session, &name).await?;
        match session.call_patiently::<RestartUnit>(FRAMEWORK, request).await {
            // The service that started the unit was restarted itself, and has replaced or removed the unit in the
            // meantime. A unit whose program fails has another state.
            Err(failure) if failure.code == Code::NotFound => {}
            Ok(reply) if reply.unit.status.state == UnitState::Stopped => {}
            reply => drop(super::concluded(session, reply?, UnitState::Ready).await?),
        }
    }
    let kept = processes.into_iter().filter(|process| process.keeps_program && process.role == Role::Main).collect();
    for kept in named(session, kept).await {
        let line = format!("{} keeps the old program until its system is stopped and started", kept.unit);
        session.out.item(&line, &to_value(&kept)?)?;
    }
    Ok(crate::DONE)
}

fn is_framework(process: &OutdatedProcess) -> bool {
    process.unit == FRAMEWORK
}

/// Makes the guard restart the framework and itself, and waits for both.
async fn renew(session: &mut Session) -> Result<(), Failure> {
    match session.call::<RestartFramework>(FRAMEWORK, Empty {}).await {
        Ok(Empty {}) => {}
        // The framework may have stopped before it could answer.
        Err(failure) if failure.code == Code::Unavailable => {}
        Err(failure) => return Err(failure),
    }
    let old = Failure::new(
        Code::DeadlineExceeded,
        "the framework still runs its old program; see: acpctl service log framework",
    );
    let asked = &*session;
    let look = || async {
        let is_old = replaced(asked).await.is_ok_and(|processes| processes.iter().any(is_framework));
        if is_old { Err(old.clone()) } else { Ok(()) }
    };
    until(Instant::now() + RENEWAL_MAX, LOOK_PAUSE, "the new framework", look).await?;
    session.out.item("framework is ready", &serde_json::json!({ "name": FRAMEWORK, "state": "ready" }))
}
