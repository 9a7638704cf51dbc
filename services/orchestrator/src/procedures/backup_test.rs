//! Starts a copy of a backup without a network, and checks that its guest responds. The copy is always deleted.

use std::time::Duration;

use acp_base::{Code, Failure, Name, to_base64};
use acp_client::Connection;
use acp_io_daemon::wall_now;
use acp_wire_api::{
    backup::{RestoreBackup, RestoreBackupRequest, STEP_RUNNING},
    jobs::{JobRequest, Watch},
    orchestrator::TestBackupRequest,
};
use acp_wire_model::{Kind, job::JobState};
use serde::{Deserialize, Serialize};

use super::Procedure;
use crate::{
    calls::{StepCalls, System, result_of},
    steps::Step,
};

const BACKUP: &str = "backup";

/// Maximum time that the guest gets.
const WITHIN_MAX: Duration = Duration::from_secs(24 * 3600);

/// Maximum size of a screenshot in the result. The files of the last 256 jobs are kept.
const SCREENSHOT_BYTES_MAX: usize = 4 << 20;

/// Default time that the guest gets.
const WITHIN: Duration = Duration::from_secs(300);

pub(crate) async fn prepare(acp: Connection, request: TestBackupRequest) -> Result<Procedure, Failure> {
    let TestBackupRequest { repository, system, at, from, expect, within_ms, screenshot } = request;
    if within_ms.is_some_and(|within_ms| Duration::from_millis(within_ms) > WITHIN_MAX) {
        return Err(Failure::invalid("within_ms: the maximum is one day"));
    }
    let project = acp.objects().project_of(system.as_str()).await?;
    let copy = project.qualify(&format!("{}-test", acp_wire_model::project::short(system.as_str(), &project.name)))?;
    let name = format!("{repository}/{system}");
    let r#as = Some(copy.clone());
    let (start, isolated, uid) = (true, true, Some(acp_io_daemon::new_uid()));
    let mut restore =
        RestoreBackupRequest { at, from, r#as, start, isolated, uid, ..RestoreBackupRequest::new(repository, system) };
    let mut plan =
        acp.service(BACKUP)?.plan::<RestoreBackup>(restore.clone()).await.map_err(|failure| match failure.code {
            Code::AlreadyExists => {
                Failure::precondition(format!("the test needs the name {copy}: rename or delete that system"))
            }
            _ => failure,
        })?;
    restore.at = Some(plan.details::<RestoreBackup>()?.backup);
    plan.effects = vec![format!("system {copy} is created from the backup without networks, started, and deleted")];
    (plan.details, plan.warnings) = (None, Vec::new());
    let test = BackupTest { restore, copy, expect, within_ms, screenshot };
    let steps = [Step::RestoreCopy, Step::WaitForGuest, Step::DeleteCopy].map(|step| step(test.clone())).to_vec();
    Ok(Procedure { verb: "backup-test", object: (Kind::Backup, name), objects: Vec::new(), steps, undone: None, plan })
}

/// Parameters of all steps of a test.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BackupTest {
    restore: RestoreBackupRequest,
    copy: Name,
    expect: Option<String>,
    within_ms: Option<u64>,
    screenshot: bool,
}

impl BackupTest {
    /// Restores the copy until it runs. It fetches the rest of its data meanwhile.
    pub(crate) async fn restore(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let id = calls.start_child::<RestoreBackup>(&calls.acp, BACKUP, self.restore.clone()).await?;
        let mut states = calls.acp.service(BACKUP)?.stream::<Watch>(JobRequest { id }).await?;
        while let Some(state) = calls.run.wait(async { states.next().await.transpose() }).await? {
            if state.job.state.is_final() || state.job.step == STEP_RUNNING {
                return result_of(&state.job);
            }
            if let Some(reason) = state.job.step.strip_prefix("waiting: the restore continues when the system runs; ") {
                return Err(Failure::precondition(format!("the copy did not start: {reason}")));
            }
            calls.run.job.step(&state.job.step, state.job.percent);
        }
        Err(Failure::unavailable("the backup service has restarted"))
    }

    pub(crate) async fn wait_for_guest(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        if !self.is_copy(&System::read(&calls.acp, &self.copy).await?) {
            return Err(Failure::precondition(format!("{} is now the name of another system", self.copy)));
        }
        let sign = calls
            .run
            .wait(acp_client::sign_of_life(
                &calls.acp,
                &self.copy,
                self.expect.as_deref(),
                self.within_ms.map_or(WITHIN, Duration::from_millis),
            ))
            .await;
        let seconds = calls.run.job.job().map_or(0, |job| wall_now().0.saturating_sub(job.started_ms) / 1_000);
        if self.screenshot {
            match calls.acp.systems().screenshot(&self.copy).await {
                Ok(picture) if picture.len() <= SCREENSHOT_BYTES_MAX => {
                    calls.run.set_output("screenshot", to_base64(&picture))
                }
                Ok(_large) => calls.run.push_output("notes", "there is no screenshot: it is larger than 4 MiB"),
                Err(failure) => calls.run.push_output("notes", format!("there is no screenshot: {failure}")),
            }
        }
        calls.run.set_output("seconds", seconds);
        calls.summarize(format!(
            "backup {}/{} works: after {seconds} s, {}",
            self.restore.repository, self.restore.system, sign?
        ));
        Ok(())
    }

    /// Deletes the copy. A restore that fails deletes it itself.
    pub(crate) async fn delete_copy(&self, calls: &StepCalls<'_>) -> Result<(), Failure> {
        let Some(child) = calls.child(&calls.acp, BACKUP).await? else { return Ok(()) };
        let delete = async || match System::find(&calls.acp, &self.copy).await? {
            // Somebody may have created another system of this name since.
            Some(copy) if copy.spec.nics.0.is_empty() && self.is_copy(&copy) => calls.delete_system(&copy, true).await,
            _ => Ok(()),
        };
        if child.state == JobState::Running {
            delete().await?;
            calls.cancel(&calls.acp, &child).await?;
        }
        match calls.follow(&calls.acp, BACKUP, child.id).await?.state {
            JobState::Succeeded => delete().await,
            _ => Ok(()),
        }
    }

    fn is_copy(&self, system: &System) -> bool {
        Some(system.object.uid) == self.restore.uid
    }
}
