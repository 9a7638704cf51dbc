//! Operations on systems other than declaring them.

use std::time::Duration;

use acp_base::{Failure, Name};
use acp_wire_api::{
    Method,
    hypervisor::{
        DeleteSystem, DeleteSystemRequest, MoveSystem, MoveSystemRequest, ReadOutput, ReadOutputRequest, StartSystem,
        StopSystem, SystemRequest,
    },
    jobs::StartedJob,
    vmm::TakeScreenshot,
};
use acp_wire_model::{Kind, output::OutputRecord};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{
    call::Call,
    derived::{Response, respond},
    limits::{WIDTH_MAX, WIDTH_MIN},
    operation::Operation,
    parameter, picture,
    response::{AcceptedResponse, DeleteResponse, OkResponse, Picture},
};

const HYPERVISOR: &str = "hypervisor";

/// Time to wait until a floating system starts on another node because its own does not answer. It is below the timeout
/// of the request.
const ELSEWHERE_MAX: Duration = Duration::from_secs(20);

pub(super) fn operations() -> Vec<Operation> {
    let all = vec![
        Operation::of::<DeleteSystem, _, _, _>(delete).takes(&[&parameter::FORCE, &parameter::PURGE]),
        Operation::of::<StartSystem, _, _, _>(power::<StartSystem>),
        Operation::of::<StopSystem, _, _, _>(power::<StopSystem>),
        Operation::of::<MoveSystem, _, _, _>(move_system),
        Operation {
            details: "With its ETag in the header If-None-Match, the response is 304 while the screen stays the same."
                .to_owned(),
            ..Operation::get(
                "/systems/{name}/screenshot",
                "getScreenshot",
                "Returns a screenshot of a running system.",
                screenshot,
            )
        }
        .takes(&[&parameter::WIDTH])
        .calls::<TakeScreenshot>(),
        Operation::get(
            "/systems/{name}/log",
            "getSystemLog",
            "Returns the last records of a container's log on its node.",
            log,
        )
        .takes(&[&parameter::LINES])
        .calls::<ReadOutput>(),
        super::exec::operation(),
    ];
    all.into_iter().map(Operation::of_node).collect()
}

/// Starts or stops a system. If it is floating and its node does not answer, the cluster does so on another node.
async fn power<M>(call: Call, request: M::Request) -> Result<AcceptedResponse, Failure>
where
    M: Method<Request: AsRef<Name> + Clone + Sync, Reply = StartedJob>,
{
    let (cluster, name) = (call.acp(), request.as_ref().clone());
    let hold = serde_json::json!(request)["hold"] == true;
    let (call, started) = call.ask_of_system::<M>(&name, request).await;
    let started = match started {
        Ok(started) => started,
        Err(failure) => {
            cluster.systems().request_power_in_log(&name, M::NAME, hold, ELSEWHERE_MAX, failure).await?;
            StartedJob::default()
        }
    };
    call.accepted(HYPERVISOR, &started).await
}

async fn move_system(call: Call, request: MoveSystemRequest) -> Result<Response<MoveSystem>, Failure> {
    call.acp().nodes().check_online(&request.to).await?;
    respond::<MoveSystem>(call, request).await
}

/// The end of a container's log.
#[derive(Debug, Serialize, ToSchema)]
struct SystemLog {
    /// The records, oldest first.
    records: Vec<OutputRecord>,
}

async fn log(call: Call) -> Result<OkResponse<SystemLog>, Failure> {
    let tail = Some(super::services::lines(&call)?);
    let (call, SystemRequest { name }) = at_home(call).await?;
    let request = ReadOutputRequest { name, since_us: None, until_us: None, tail, follow: false };
    let (mut replies, mut records) =
        (call.service(HYPERVISOR).stream::<ReadOutput>(request).await?.bounded(), Vec::new());
    while let Some(reply) = replies.next().await {
        records.extend(reply?.records);
    }
    Ok(OkResponse(SystemLog { records }))
}

async fn screenshot(call: Call) -> Result<Picture, Failure> {
    let width: Option<u32> = call.query("width")?;
    if width.is_some_and(|width| !(WIDTH_MIN..=WIDTH_MAX).contains(&width)) {
        return Err(Failure::invalid(format!("width: it is not between {WIDTH_MIN} and {WIDTH_MAX}")));
    }
    let (call, SystemRequest { name }) = at_home(call).await?;
    let png = call.acp().systems().screenshot(&name).await?;
    let Some(width) = width else { return Ok(Picture(png)) };
    let scaled = tokio::task::spawn_blocking(move || picture::scaled(png, width)).await;
    scaled.map_err(|error| Failure::unavailable(format!("the API is ending: {error}")))?.map(Picture)
}

async fn delete(call: Call, request: DeleteSystemRequest) -> Result<DeleteResponse, Failure> {
    let (name, wait) = (request.name.clone(), call.wait()?);
    let (force, purge) = (call.query("force")?.unwrap_or(request.force), call.query("purge")?.unwrap_or(request.purge));
    let request = DeleteSystemRequest { force, purge, ..request };
    let (call, started) = call.ask_of_system::<DeleteSystem>(&name, request).await;
    let started = started?;
    if !(wait && call.ended(HYPERVISOR, &started).await?) && started.job.is_some() {
        return Ok(DeleteResponse::Going(AcceptedResponse::new(&call, &started, false)));
    }
    // Wait until this node knows of the deletion, so that the next read does not return the system. An error is
    // ignored, because the system is deleted anyway.
    drop(call.acp().on(None).objects().get_consistent(Kind::System, name.as_str()).await);
    Ok(DeleteResponse::Done)
}

/// Returns the request for the node of the system.
pub(super) async fn at_home(call: Call) -> Result<(Call, SystemRequest), Failure> {
    let name: Name = call.path("name")?;
    Ok((call.at_system(&name).await, SystemRequest { name }))
}
