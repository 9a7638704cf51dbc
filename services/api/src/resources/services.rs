//! Services: the units that a node's framework manages.

use acp_base::Failure;
use acp_client::{home::CLUSTER, units};
use acp_wire_api::{
    Empty, Method,
    daemon::{GetHealth, ReconcilerRun, SetLogLevel, SetLogLevelReply, SetLogLevelRequest},
    framework::{
        GetUnit, ListUnits, ReadLog, ReadLogRequest, RestartUnit, StartUnit, StopUnit, Unit, UnitReply, UnitRequest,
    },
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{
    call::Call,
    limits::{LINES_DEFAULT, LINES_MAX},
    operation::Operation,
    parameter,
    response::{List, OkResponse},
};

pub(super) fn operations() -> Vec<Operation> {
    let all = vec![
        Operation::get("/services", "listServices", "Lists the units of a node.", list).paged().calls::<ListUnits>(),
        Operation::get(
            "/reconcilers",
            "listReconcilers",
            "Lists what the daemons of a node keep in its desired state, with the last run and its result.",
            reconcilers,
        )
        .paged()
        .calls::<GetHealth>(),
        Operation::of::<GetUnit, _, _, _>(|call, _unit| about::<GetUnit>(call)),
        Operation::of::<StartUnit, _, _, _>(|call, _unit| about::<StartUnit>(call)),
        Operation::of::<StopUnit, _, _, _>(|call, _unit| about::<StopUnit>(call)),
        Operation::of::<RestartUnit, _, _, _>(|call, _unit| about::<RestartUnit>(call)),
        Operation::get("/services/{unit}/log", "getServiceLog", "Returns the last lines of a unit's log.", log)
            .takes(&[&parameter::LINES, &parameter::LOG])
            .calls::<ReadLog>(),
        Operation::post(
            "/services/{unit}/log-level",
            "setServiceLogLevel",
            "Changes the log level of a daemon without a restart.",
            log_level,
        )
        .calls::<SetLogLevel>(),
    ];
    all.into_iter().map(Operation::of_node).collect()
}

/// The end of a unit's log.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct LogTail {
    /// The lines, oldest first.
    lines: Vec<String>,
}

impl LogTail {
    /// Reads the lines that `is_wanted` selects.
    pub(super) async fn read(
        call: &Call,
        request: ReadLogRequest,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Self, Failure> {
        let mut replies = call.service("framework").stream::<ReadLog>(request).await?.bounded();
        let mut lines = Vec::new();
        while let Some(reply) = replies.next().await {
            lines.extend(reply?.lines.into_iter().filter(|line| is_wanted(line)));
        }
        Ok(Self { lines })
    }
}

async fn list(call: Call) -> Result<OkResponse<List<Unit>>, Failure> {
    let mut units = call.ask::<ListUnits>(Empty {}).await?.units;
    units::name_units(call.service(CLUSTER), &mut units).await;
    Ok(OkResponse(List::part(&call, units, |unit| unit.name.clone())?))
}

async fn reconcilers(call: Call) -> Result<OkResponse<List<ReconcilerRun>>, Failure> {
    let runs = call.acp().reconcilers().await?;
    Ok(OkResponse(List::part(&call, runs, |run| format!("{}/{}", run.service, run.name))?))
}

/// Returns the number of lines that a request for a log asks for.
pub(super) fn lines(call: &Call) -> Result<u32, Failure> {
    let wanted = call.query("lines")?.unwrap_or(LINES_DEFAULT);
    if !(1..=LINES_MAX).contains(&wanted) {
        return Err(Failure::invalid(format!("lines: {wanted} is not between 1 and {LINES_MAX}")));
    }
    Ok(wanted)
}

async fn log(call: Call) -> Result<OkResponse<LogTail>, Failure> {
    let request =
        ReadLogRequest { lines: lines(&call)?, name: unit(&call).await?.name, follow: false, log: call.query("log")? };
    LogTail::read(&call, request, |_line| true).await.map(OkResponse)
}

async fn log_level(call: Call, request: SetLogLevelRequest) -> Result<OkResponse<SetLogLevelReply>, Failure> {
    call.acp().set_log_level(&call.path::<String>("unit")?, request).await.map(OkResponse)
}

async fn unit(call: &Call) -> Result<UnitRequest, Failure> {
    let name: String = call.path("unit")?;
    Ok(UnitRequest { name: units::identify(call.service(CLUSTER), &name).await? })
}

/// Calls a method of the framework for the unit in the path.
async fn about<M>(call: Call) -> Result<OkResponse<Unit>, Failure>
where
    M: Method<Request = UnitRequest, Reply = UnitReply>,
{
    let mut reply = call.ask::<M>(unit(&call).await?).await?;
    units::name_units(call.service(CLUSTER), std::slice::from_mut(&mut reply.unit)).await;
    Ok(OkResponse(reply.unit))
}
