//! The job `mirror-verify`, which lets DRBD compare both copies.

use std::time::Duration;

use acp_base::{ByteSize, Code, Failure};
use acp_io_jobs::JobHandle;
use acp_io_rpc::Helper;
use acp_wire_api::{jobs::StartedJob, storage::VerifyMirrorRequest};
use acp_wire_model::Kind;
use serde_json::json;
use tokio::time::interval;

use super::{
    DeclaredMirror,
    copy::{MirrorCopy, helper_of},
    helper::{Devices, Operation},
};
use crate::api::Api;

/// Verb of the job.
pub(crate) const VERIFY: &str = "mirror-verify";

/// Interval at which the job looks at DRBD.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Interval of the regular comparisons, in milliseconds.
const VERIFY_EVERY_MS: u64 = 30 * 24 * 3_600_000;

/// Interval at which a node checks whether one is due.
const DUE_PACE: Duration = Duration::from_secs(60);

/// Compares the copies once a month, one mirror of this node at a time. Differences make the mirror `degraded`.
pub(super) async fn run_monthly(copy: &MirrorCopy) {
    while let Some(declared) = copy.declared() {
        let (now, last, api) = (acp_io_daemon::wall_now().0, copy.record.lock().verified_ms, &copy.api);
        let is_due = now.abs_diff(last) >= VERIFY_EVERY_MS && declared.system.mirror.owner == copy.here;
        let pools =
            api.look(|view| view.mirrors.values().map(|one| one.system.mirror.pool.clone()).collect::<Vec<_>>());
        if is_due
            && pools.iter().all(|pool| api.jobs.running_on(Kind::Pool, pool.as_str()).is_none())
            && begin(api, &declared, false).is_ok()
        {
            copy.note("comparison", &copy.save(|record| record.verified_ms = now));
        }
        copy.pause(DUE_PACE).await;
    }
}

pub(crate) async fn start(
    api: Api,
    VerifyMirrorRequest { name, repair }: VerifyMirrorRequest,
) -> Result<StartedJob, Failure> {
    let missing = || Failure::not_found(format!("there is no system {name}"));
    let declared = DeclaredMirror::of(&api.find_here(Kind::System, &name).await?.ok_or_else(missing)?);
    let declared = declared.ok_or_else(|| {
        Failure::precondition(format!(
            "system {name} has one copy; for a second one: acpctl system set {name} --copies 2"
        ))
    })?;
    begin(&api, &declared, repair)
}

fn begin(api: &Api, declared: &DeclaredMirror, repair: bool) -> Result<StartedJob, Failure> {
    let (name, mirror) = (declared.system.name.clone(), &declared.system.mirror);
    let devices = Devices { mirror: mirror.uid, number: mirror.number };
    let device = devices.state();
    if !device.is_in_sync() || !device.is_primary {
        return Err(Failure::precondition(format!(
            "the copies of {name} are not both current; see: acpctl mirror list"
        )));
    }
    let job = api.jobs.begin(VERIFY, Kind::Pool, mirror.pool.as_str(), json!(null), true)?;
    let (started, mut helper) = (StartedJob::new(job.id()), helper_of(api, mirror.uid, "verify"));
    api.context.spawn("verification of a mirror", async move {
        let result = verify(devices, &mut helper, &job, repair).await.and_then(|differing| match differing {
            ByteSize(0) => Ok(()),
            size if repair => {
                job.set_result(json!({ "note": format!("{size} differed, and were copied again") }));
                Ok(())
            }
            size => Err(Failure::precondition(format!(
                "the copies of {name} differ in {size}; to copy that from its node: acpctl mirror verify {name} --repair"
            ))),
        });
        job.finish(helper.stop().await.and(result));
    });
    Ok(started)
}

/// Returns the size of the differences.
async fn verify(devices: Devices, helper: &mut Helper, job: &JobHandle, repairs: bool) -> Result<ByteSize, Failure> {
    let lost = || Failure::unavailable("the copies were disconnected meanwhile; see: acpctl mirror list");
    let mut looks = interval(LOOK_EVERY);
    job.step("comparing the copies", None);
    if !devices.state().is_verifying {
        devices.call(helper, Operation::Verify).await?;
    }
    let differing = loop {
        looks.tick().await;
        match devices.state() {
            device if !device.is_in_sync() => return Err(lost()),
            device if !device.is_verifying => break device.out_of_sync,
            _verifying if job.is_cancelled() => {
                devices.call(helper, Operation::StopVerifying).await?;
                return Err(Failure::new(Code::Cancelled, "the comparison was cancelled"));
            }
            _verifying => {}
        }
    };
    job.set_cancellable(false);
    if repairs && differing.0 > 0 {
        job.step("copying the differences", None);
        // The next connection copies all blocks that are marked.
        devices.call(helper, Operation::Disconnect).await?;
        while !devices.state().is_in_sync() {
            looks.tick().await;
            if !devices.state().is_primary {
                return Err(lost());
            }
        }
    }
    Ok(differing)
}
