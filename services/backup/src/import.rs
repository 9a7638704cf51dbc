//! Imports an uploaded virtual machine of another platform.
//!
//! **Invariant**: this service never parses the file. The unit `import@` does that, as a user of its own. Nothing in the cluster
//! changes until all disks are verified and converted.

mod reader;
pub(crate) mod uploads;

use acp_base::{Code, Failure, Uid};
use acp_client::{
    Connection,
    import::{ConvertedSystem, check, reserve_addresses},
};
use acp_core_import::{
    plan::{macs_for_guest, remarks, spec},
    reader::GuestOrder,
};
use acp_io_daemon::PreparedCall;
use acp_io_daemon::{Call, new_uid};
use acp_io_jobs::JobHandle;
use acp_wire_api::plan::Plan;
use acp_wire_api::{
    Empty,
    backup::{
        StartImport,
        import::{ImportMachineRequest, ImportPlan},
    },
    hypervisor::GetNode,
    jobs::StartedJob,
};
use acp_wire_model::{Kind, notes::NOTES};
use serde_json::{Value, json};

use crate::{api::Api, new_system::DISKS_LIMIT, restore::start_system};
use uploads::Upload;

/// Verb of the job.
pub(crate) const VERB: &str = "import";

/// Maximum length of the description of a system, in bytes.
const DESCRIPTION_BYTES_MAX: usize = 1024;

fn connection(api: &Api) -> Connection {
    Connection::over(api.client().clone(), api.context.node(), DISKS_LIMIT)
}

async fn plan_upload(api: &Api, request: &ImportMachineRequest, upload: &Upload) -> Result<ImportPlan, Failure> {
    let planned = async {
        let survey = reader::survey(api, request, upload).await?;
        let mut plan = acp_core_import::plan::plan(&survey, &request.options, api.context.node())?;
        check(&connection(api), &mut plan).await.map(|()| plan)
    };
    planned.await.map_err(|failure| in_context(request, failure))
}

fn in_context(request: &ImportMachineRequest, failure: Failure) -> Failure {
    failure.context(format!("cannot import {}", request.file_name))
}

/// Prepares the job. A plan only needs the first part of the upload.
pub(crate) async fn start(api: Api, call: Call<StartImport>) -> Result<PreparedCall<StartedJob>, Failure> {
    let (by, request) = (call.caller.actor(), call.request);
    let (upload, mut planned) = (Upload::open(&api, &request)?, Plan::default());
    match upload.ensure_complete() {
        Err(_incomplete) if call.context.is_plan => planned.unchecked.push("the rest of the file".to_owned()),
        complete => complete?,
    }
    let plan = plan_upload(&api, &request, &upload).await?;
    planned.effects.push(format!("system {} is created on {}", plan.name, plan.node));
    (planned.obstacles, planned.warnings) = (
        plan.problems.iter().cloned().map(Into::into).collect(),
        plan.omitted.iter().map(|part| format!("not imported: {part}")).collect(),
    );
    let refusal = |all: &[String]| in_context(&request, Failure::precondition(all.join("\n  also: ")));
    let planned =
        planned.with_details::<StartImport>(&plan).without_checking("the content of the disks").check(refusal)?;
    Ok(PreparedCall::new(planned, async move {
        let uid = new_uid();
        let job = api.jobs.begin(VERB, Kind::System, plan.name.as_str(), json!(uid), true)?;
        let started = StartedJob::new(job.id());
        api.context.clone().spawn(VERB, async move {
            let result = perform(&api, &job, &request, &upload, (plan, uid), &by).await;
            job.finish(result);
        });
        Ok(started)
    }))
}

/// Ends a job that a restart of the service has interrupted. Its converted disks are gone, but the upload is still there.
pub(crate) async fn after_restart(api: &Api, detail: &Value) -> Result<(), Failure> {
    reader::stop_conversion(api).await;
    if api.exists(detail.as_str().unwrap_or_default()).await? {
        return Ok(());
    }
    Err(Failure::unavailable("the backup service was restarted; start the import again, the file is still on the node"))
}

async fn perform(
    api: &Api,
    job: &JobHandle,
    request: &ImportMachineRequest,
    upload: &Upload,
    (mut plan, uid): (ImportPlan, Uid),
    by: &str,
) -> Result<(), Failure> {
    let cancelled = || async {
        job.cancelled().await;
        Failure::new(Code::Cancelled, "the import was cancelled")
    };
    let has_kvm = api.service("hypervisor").call::<GetNode>(Empty {}).await?.status.accelerator == "kvm";
    let guest = GuestOrder { macs: macs_for_guest(&mut plan, &request.options, uid), has_kvm };
    let count = plan.disks.iter().filter(|disk| !disk.is_empty).count();
    let (conversion, files) = tokio::select! {
        failure = cancelled() => return Err(failure),
        converted = reader::convert(api, job, request, upload, guest, count) => {
            converted.map_err(|failure| in_context(request, failure))?
        }
    };
    let (acp, mut spec, mut remarks) = (connection(api), spec(&plan, &conversion), remarks(&plan, &conversion));
    remarks.extend(reserve_addresses(&acp, &mut spec).await?);
    let mut spec = json!(spec);
    spec[NOTES] = json!({ "description": description(&request.file_name, &remarks) });
    let cluster = api.service("cluster").by(by);
    let show = |step: &str, done: u64, all: u64| job.step(step, u32::try_from(done * 100 / all.max(1)).ok());
    let written = ConvertedSystem { plan: &plan, uid, spec, files }.create(&acp, &cluster, cancelled(), show).await?;
    job.set_cancellable(false);
    uploads::remove(api, &request.upload)?;
    let imported = |failure: Failure| failure.context(format!("system {} is imported, but not ready", plan.name));
    acp.objects().settled(Kind::System, uid, written.index, DISKS_LIMIT).await.map_err(imported)?;
    if request.start {
        job.step("starting the system", None);
        start_system(api, uid, by).await.map_err(imported)?;
    }
    Ok(())
}

/// Returns the description of the new system, which tells its users what was done inside the guest.
fn description(file_name: &str, remarks: &[String]) -> String {
    let parts = std::iter::once(format!("Imported from {file_name}")).chain(remarks.iter().cloned());
    let mut text = parts.collect::<Vec<_>>().join("; ").replace(char::is_control, "");
    text.truncate(text.floor_char_boundary(DESCRIPTION_BYTES_MAX));
    text
}
